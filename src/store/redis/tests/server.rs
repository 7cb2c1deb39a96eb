//! Servers of a test, each at its own loopback address.

use redis::{FromRedisValue, RedisResult, Value};
use switchboard_redis::{Connection, Dialer};
use switchboard_test_kit::{Loopback, RedisServer, installed};
use switchboard_test_support::patience;
use tempfile::TempDir;

use crate::redis::{RedisAddress, RedisStore};
use crate::suite::wait_until;

/// Port of all servers. Unlike 6379, it is not taken by a server of the machine.
pub(super) const PORT: u16 = 6391;

/// Settings of a node of a Cluster.
pub(super) const CLUSTER_NODE: &str = "cluster-enabled yes\ncluster-node-timeout 3000";

/// Addresses for the servers of one test.
pub(super) struct Network {
    loopback: Loopback,
    servers: u64,
}

pub(super) struct Server {
    pub(super) ip: String,
    pub(super) redis: RedisServer,
    pub(super) folder: TempDir,
}

/// Store at a server that may keep nothing on disk.
pub(super) fn store_at(url: &str) -> RedisStore {
    let mut address: RedisAddress = url.parse().unwrap();
    address.accepts_loss = true;
    RedisStore::new(address)
}

impl Network {
    pub(super) fn reserve() -> Option<Self> {
        installed(RedisServer::PROGRAM).map(|_| Self {
            loopback: Loopback::reserve().unwrap(),
            servers: 0,
        })
    }

    /// Address of the next server.
    pub(super) fn next_ip(&self) -> String {
        self.loopback.ip(self.servers + 1)
    }

    /// Starts a server with these lines of configuration.
    pub(super) async fn server(&mut self, lines: &str) -> Server {
        let ip = self.next_ip();
        let folder = TempDir::new().unwrap();
        self.servers += 1;
        let redis = RedisServer::start(folder.path(), Some(&format!("{ip}:{PORT}")), lines)
            .await
            .unwrap();
        Server { ip, redis, folder }
    }

    /// Starts a Sentinel that watches a master under the name `main`.
    pub(super) async fn sentinel(&mut self, master: &Server, lines: &str) -> Server {
        self.server(&format!(
            "sentinel monitor main {} {PORT} 1\n{lines}",
            master.ip
        ))
        .await
    }

    /// Starts a Cluster of three masters.
    pub(super) async fn cluster(&mut self) -> Vec<Server> {
        let mut masters: Vec<Server> = Vec::new();
        for (index, slots) in ["0 5460", "5461 10922", "10923 16383"]
            .into_iter()
            .enumerate()
        {
            let master = self.server(CLUSTER_NODE).await;
            master.run(&format!("CLUSTER ADDSLOTSRANGE {slots}")).await;
            master
                .run(&format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1))
                .await;
            for other in &masters {
                master
                    .run(&format!("CLUSTER MEET {} {PORT}", other.ip))
                    .await;
            }
            masters.push(master);
        }
        for master in &masters {
            master.wait_for("CLUSTER INFO", "cluster_state:ok").await;
        }
        masters
    }
}

impl Server {
    pub(super) fn address(&self) -> String {
        format!("{}:{PORT}", self.ip)
    }

    pub(super) fn store(&self) -> RedisStore {
        store_at(&format!("redis://{}", self.address()))
    }

    async fn try_send<T: FromRedisValue>(&self, words: &[&[u8]]) -> RedisResult<T> {
        let dialer = Dialer::new(self.address().parse().unwrap());
        let connection = Connection::over(
            dialer.open().await?,
            &dialer.address().settings,
            Some(patience()),
        )
        .await?;
        connection.send(redis::Cmd::new().arg(words)).await
    }

    pub(super) async fn send<T: FromRedisValue>(&self, words: &[&[u8]]) -> T {
        self.try_send(words).await.unwrap()
    }

    /// Sends a command whose words are separated by spaces.
    pub(super) async fn ask<T: FromRedisValue>(&self, command: &str) -> T {
        self.send(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>())
            .await
    }

    pub(super) async fn run(&self, command: &str) {
        self.ask::<Value>(command).await;
    }

    /// Waits until the answer to a command contains a text. A Sentinel that promotes a server ends
    /// the connections of its clients.
    pub(super) async fn wait_for(&self, command: &str, text: &str) {
        let words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
        let contains = async || match self.try_send::<Value>(&words).await {
            Err(error) if error.is_io_error() => false,
            answer => format!("{:?}", answer.unwrap()).contains(text),
        };
        wait_until(&format!("{command} shows {text}"), contains).await;
    }

    /// Number in the answer to `INFO`.
    pub(super) async fn figure(&self, name: &str) -> u64 {
        let info: String = self.ask("INFO").await;
        info.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
            .unwrap()
    }

    /// Waits until this replica has all that its master has now.
    pub(super) async fn catch_up(&self, master: &Self) {
        self.wait_for("INFO", "master_link_status:up").await;
        let offset = master.figure("master_repl_offset").await;
        wait_until("the replica has all", async || {
            self.figure("slave_repl_offset").await >= offset
        })
        .await;
    }
}
