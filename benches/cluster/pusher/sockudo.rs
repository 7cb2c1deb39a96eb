//! Two nodes of sockudo over one Redis, with the default settings except for quotas and logs.

use std::process::Stdio;

use switchboard_test_kit::{RedisServer, poll};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::{APP, Server};
use crate::crowd::PATIENCE;
use crate::processes::Cluster;

const REDIS_PORT: &str = "6390";
const PORT: &str = "6001";

const SETTINGS: [(&str, &str); 14] = [
    ("PORT", PORT),
    ("DATABASE_REDIS_PORT", REDIS_PORT),
    ("ADAPTER_DRIVER", "redis"),
    ("CACHE_DRIVER", "redis"),
    ("QUEUE_DRIVER", "memory"),
    ("RATE_LIMITER_DRIVER", "memory"),
    ("RATE_LIMITER_ENABLED", "false"),
    ("RUST_LOG", "error"),
    ("SOCKUDO_DEFAULT_APP_ENABLED", "true"),
    ("SOCKUDO_DEFAULT_APP_ID", APP.id),
    ("SOCKUDO_DEFAULT_APP_KEY", APP.key),
    ("SOCKUDO_DEFAULT_APP_SECRET", APP.secret),
    // With a quota, each connection would cost a request to the other node.
    ("SOCKUDO_DEFAULT_APP_MAX_CONNECTIONS", "0"),
    (
        "SOCKUDO_DEFAULT_APP_MAX_BACKEND_EVENTS_PER_SECOND",
        "10000000",
    ),
];

/// Processes of the peer. Killed when dropped.
pub(super) struct Sockudo {
    nodes: [Child; 2],
    _redis: RedisServer,
    pub(super) server: Server,
}

impl Sockudo {
    /// Starts the processes in the loopback network of a cluster. An error names the program.
    pub(super) async fn start(cluster: &Cluster) -> Result<Self, String> {
        let spawn = |program: &str, arguments: &[&str], variables: &[(&str, &str)]| {
            let mut command = Command::new(program);
            // Variables such as `REDIS_URL` of the caller must not lead to another server.
            command
                .env_clear()
                .env("PATH", std::env::var_os("PATH").unwrap_or_default());
            command
                .args(arguments)
                .envs(variables.iter().copied())
                .current_dir(cluster.dir());
            command
                .stdout(Stdio::null())
                .kill_on_drop(true)
                .spawn()
                .map_err(|error| format!("{program}: {error}"))
        };
        let (store, hosts) = (cluster.host(50), [51, 52].map(|n| cluster.host(n)));
        let redis =
            RedisServer::start(cluster.dir(), Some(&format!("{store}:{REDIS_PORT}")), "").await;
        let redis = redis.ok_or("redis-server is not installed")?;
        let url = format!("redis://{store}:{REDIS_PORT}/");
        let node = |host: &str| {
            let own = [
                ("HOST", host),
                ("METRICS_HOST", host),
                ("DATABASE_REDIS_HOST", &store),
                ("REDIS_URL", &url),
            ];
            spawn("sockudo", &[], &[&SETTINGS[..], &own].concat())
        };
        let nodes = [node(&hosts[0])?, node(&hosts[1])?];
        let clients = hosts.map(|host| format!("{host}:{PORT}"));
        for address in &clients {
            poll(PATIENCE, async || TcpStream::connect(address).await.ok())
                .await
                .expect("sockudo listens");
        }
        let (node_pids, store_pids) = (
            nodes.iter().filter_map(Child::id).collect(),
            Vec::from_iter(redis.process.pid()),
        );
        let server = Server {
            api: clients[0].clone(),
            clients,
            node_pids,
            store_pids,
        };
        Ok(Self {
            nodes,
            _redis: redis,
            server,
        })
    }

    pub(super) fn kill_second_node(&mut self) {
        self.nodes[1]
            .start_kill()
            .expect("the process belongs to this benchmark");
    }
}
