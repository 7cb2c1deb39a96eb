//! Servers for the common suite: one, or a Cluster with `SWITCHBOARD_TEST_REDIS_CLUSTER`.

use switchboard_push::storage::store::MessageStore;

use super::server::{Network, Server, store_at};
use crate::redis::RedisStore;
use crate::suite::Fixture;

pub(super) struct RedisFixture {
    store: RedisStore,
    servers: Vec<Server>,
    _network: Network,
}

impl RedisFixture {
    async fn run(&self, command: &str) {
        for server in &self.servers {
            server.run(command).await;
        }
    }

    fn copy(&self, from: &str, to: &str) {
        for Server { folder, .. } in &self.servers {
            std::fs::copy(folder.path().join(from), folder.path().join(to)).unwrap();
        }
    }
}

impl Fixture for RedisFixture {
    const RESTART_BEGINS_ERA: bool = true;

    async fn start() -> Option<Self> {
        let mut network = Network::reserve()?;
        let (scheme, servers) = match std::env::var_os("SWITCHBOARD_TEST_REDIS_CLUSTER") {
            Some(_) => ("redis+cluster", network.cluster().await),
            None => ("redis", vec![network.server("").await]),
        };
        Some(Self {
            store: store_at(&format!("{scheme}://{}", servers[0].address())),
            servers,
            _network: network,
        })
    }

    fn store(&self) -> &dyn MessageStore {
        &self.store
    }

    async fn stop(&mut self) {
        self.run("SAVE").await;
        for server in &mut self.servers {
            server.redis.process.kill().await.unwrap();
        }
    }

    async fn resume(&mut self) {
        for server in &mut self.servers {
            server.redis.restart().await;
        }
    }

    async fn save_copy(&mut self) {
        self.run("SAVE").await;
        self.copy("dump.rdb", "copy");
    }

    async fn roll_back(&mut self) {
        self.stop().await;
        self.copy("copy", "dump.rdb");
        self.resume().await;
    }

    async fn flush(&mut self) {
        self.run("FLUSHALL").await;
    }

    async fn limit_size(&mut self) {
        for server in &self.servers {
            let limit = server.figure("used_memory").await + (3 << 20) / self.servers.len() as u64;
            server.run(&format!("CONFIG SET maxmemory {limit}")).await;
        }
    }
}
