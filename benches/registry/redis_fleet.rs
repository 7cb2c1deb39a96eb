//! WebSocket servers with a registry in one Redis.

use redis::aio::MultiplexedConnection;
use redis::cmd;
use switchboard_test_kit::{Loopback, Process, RedisServer, Signal, cpu_seconds, poll};
use tempfile::TempDir;

use super::redis_registry::{
    ALL_SERVERS, Message, channel, connect, handled_key, publish, user_key,
};
use super::scale::Scale;
use super::upkeep::Cpu;
use super::{role, server};
use switchboard_test_support::patience;

/// Servers and their Redis.
pub(crate) struct RedisFleet {
    // Dropped before Redis, because the servers need it.
    servers: Vec<Server>,
    redis: Box<RedisServer>,
    connection: MultiplexedConnection,
    network: Loopback,
    dir: TempDir,
}

struct Server {
    process: Process,
    clients: String,
}

impl RedisFleet {
    /// Starts Redis and the servers, each with a number of entries without a socket.
    pub(crate) async fn start(
        is_careful: bool,
        servers: usize,
        entries: usize,
        scale: &Scale,
    ) -> Self {
        let dir = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory for the logs");
        let network = Loopback::reserve().expect("a free network");
        let address = format!("{}:6390", network.ip(1));
        let redis = Box::new(
            RedisServer::start(dir.path(), Some(&address), "")
                .await
                .expect("Redis is installed"),
        );
        let url = format!("redis://{address}");
        let connection = connect(&url).await.expect("Redis answers");
        let mut fleet = Self {
            servers: Vec::new(),
            redis,
            connection,
            network,
            dir,
        };
        for n in 0..servers {
            let settings = server::Settings {
                name: name(n),
                ip: fleet.network.ip(10 + n as u64),
                redis: url.clone(),
                is_careful,
                ttl_s: scale.ttl_s,
                renew_every: scale.renew_every,
                entries,
            };
            let log = fleet.dir.path().join(format!("{}.log", name(n)));
            let (process, ready) = role::start(server::ROLE, &settings, log).await;
            let clients = ready["clients"].as_str().expect("an address").to_owned();
            fleet.servers.push(Server { process, clients });
        }
        fleet
    }

    pub(super) fn clients(&self, server: usize) -> &str {
        &self.servers[server].clients
    }

    pub(super) fn signal(&self, server: usize, signal: Signal) {
        self.servers[server]
            .process
            .signal(signal)
            .expect("the process is there");
    }

    pub(super) async fn names(&self, user: &str, server: usize) -> bool {
        self.owner(user)
            .await
            .is_some_and(|owner| owner == name(server))
    }

    /// Sends a message to the server of the user.
    pub(super) async fn push(&self, user: &str) {
        let owner = self.owner(user).await.expect("the user is online");
        self.publish(&channel(&owner), &push(user)).await;
    }

    /// Sends a message to all servers, as a broker without a registry does.
    pub(super) async fn push_to_all(&self, user: &str) {
        self.publish(ALL_SERVERS, &push(user)).await;
    }

    pub(super) async fn handled(&self, server: usize) -> u64 {
        let key = handled_key(&name(server));
        cmd("DEL")
            .arg(&key)
            .exec_async(&mut self.connection.clone())
            .await
            .expect("Redis answers");
        // Follows all earlier messages on the way to the server.
        self.publish(&channel(&name(server)), &Message::Count).await;
        let reported = poll(patience(), async || {
            cmd("GET")
                .arg(&key)
                .query_async(&mut self.connection.clone())
                .await
                .expect("Redis answers")
        });
        reported.await.expect("the server answers")
    }

    /// CPU time of Redis and of the servers since their start, in seconds.
    pub(super) fn cpu(&self) -> Cpu {
        let servers = self
            .servers
            .iter()
            .filter_map(|server| server.process.pid())
            .map(cpu_seconds)
            .sum();
        Cpu {
            registry: cpu_seconds(self.redis.process.pid().expect("Redis runs")),
            servers,
        }
    }

    async fn owner(&self, user: &str) -> Option<String> {
        cmd("GET")
            .arg(user_key(user))
            .query_async(&mut self.connection.clone())
            .await
            .expect("Redis answers")
    }

    async fn publish(&self, channel: &str, message: &Message) {
        publish(channel, message)
            .exec_async(&mut self.connection.clone())
            .await
            .expect("Redis answers");
    }
}

fn push(user: &str) -> Message {
    Message::Push {
        user: user.to_owned(),
        text: "hello".to_owned(),
    }
}

fn name(server: usize) -> String {
    format!("server-{server}")
}
