//! Redis with an RDB file of the same connections and topics.

use switchboard_test_kit::{RedisServer, cpu_seconds};
use tokio::time::Instant;

use super::cost::Cost;
use super::redis_copy::RedisCopy;
use crate::processes::Cluster;
use crate::realistic::servers::Rooms;
use crate::redis;

/// RDB file, and the server that runs only to load it.
pub(super) struct RdbFile {
    server: RedisServer,
    address: String,
    /// Answer to `DBSIZE` when the file was written.
    keys: String,
}

impl RdbFile {
    /// Writes the file; `None` if there is no `redis-server`.
    pub(super) async fn write(cluster: &Cluster, rooms: Rooms) -> Option<Self> {
        let address = redis::address(&cluster.host(99));
        let mut server = RedisServer::start(&cluster.file("redis"), Some(&address), "").await?;
        let mut copy = RedisCopy::connect(&address).await;
        copy.fill(rooms).await;

        let keys = copy.ask("SAVE\nDBSIZE\n").await;
        server.process.kill().await.expect("Redis can be killed");
        Some(Self {
            server,
            address,
            keys,
        })
    }

    /// Starts the server, and returns the cost until it answers with all keys.
    pub(super) async fn load(&mut self) -> Cost {
        let began = Instant::now();
        self.server.restart().await;
        let cost = Cost {
            cpu: cpu_seconds(self.server.process.pid().expect("Redis runs")),
            wait: began.elapsed().as_secs_f64(),
        };

        let mut copy = RedisCopy::connect(&self.address).await;
        assert_eq!(copy.ask("DBSIZE\n").await, self.keys);
        self.server
            .process
            .kill()
            .await
            .expect("Redis can be killed");
        cost
    }
}
