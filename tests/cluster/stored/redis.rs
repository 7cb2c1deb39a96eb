//! Redis servers for the message store of a cluster, and requests to its streams.

use std::path::{Path, PathBuf};

use axum::http::Method;
use redis::{AsyncConnectionConfig, Cmd, FromRedisValue, RedisResult};
use serde_json::{Value, json};
use switchboard_test_kit::RedisServer;

use crate::harness::{Cluster, Http, eventually, patience};

/// Port of the address that the processes know.
pub const PORT: u16 = 6391;

/// Rights that the manual of 0.3.0 names. They must stay enough.
const RIGHTS: &str = "~switchboard:messages:* +eval +evalsha +info +time +ping +select +get +set +del +unlink +pttl \
                      +pexpire +llen +lindex +lrange +ltrim +rpush";

/// Server with the users `sender`, `reader` and `admin`. All servers of a cluster share their IP
/// address.
pub struct Redis {
    pub ip: String,
    /// Place of its files and of its socket.
    pub folder: PathBuf,
    _server: RedisServer,
}

impl Redis {
    /// Starts a server with these lines of configuration, and with the data of a file; `None` if
    /// Redis is not installed.
    pub async fn start(
        cluster: &Cluster,
        port: u16,
        lines: &str,
        data: Option<&Path>,
    ) -> Option<Self> {
        let users = format!("user sender on >hush {RIGHTS}\nuser reader on >hush {RIGHTS}");
        Self::launch(cluster, port, &format!("{users}\n{lines}"), data).await
    }

    /// Starts a Sentinel with these lines of configuration.
    pub async fn sentinel(cluster: &Cluster, port: u16, lines: &str) -> Option<Self> {
        Self::launch(cluster, port, lines, None).await
    }

    async fn launch(
        cluster: &Cluster,
        port: u16,
        lines: &str,
        data: Option<&Path>,
    ) -> Option<Self> {
        let (ip, folder) = (
            cluster.gateway_ip("redis-102"),
            cluster.file(&format!("redis-{port}")),
        );
        let lines = format!("unixsocket socket\nuser admin on >root ~* &* +@all\n{lines}");
        let mut server = RedisServer::new(&folder, Some(&format!("{ip}:{port}")), &lines)?;
        if let Some(data) = data {
            std::fs::write(folder.join("dump.rdb"), std::fs::read(data).unwrap()).unwrap();
        }
        // The port may be closed, or take only TLS.
        server.process.spawn().unwrap();
        let redis = Self {
            ip,
            folder,
            _server: server,
        };
        eventually("Redis answers at its socket", async || {
            redis.try_send::<()>(&[b"PING"]).await.ok()
        })
        .await;
        Some(redis)
    }

    /// URL of the address for this user.
    pub fn url(&self, user: &str) -> String {
        format!("redis://{user}:hush@{}:{PORT}", self.ip)
    }

    /// Variable that makes a process use that URL, also if the server keeps nothing on disk.
    pub fn setting(&self, user: &str) -> (String, String) {
        let url = format!("{}?accept_loss=true", self.url(user));
        ("SWITCHBOARD_MESSAGE_STORE".to_owned(), url)
    }

    async fn try_send<T: FromRedisValue>(&self, words: &[&[u8]]) -> RedisResult<T> {
        let limit = Some(patience());
        let limits = AsyncConnectionConfig::new()
            .set_connection_timeout(limit)
            .set_response_timeout(limit);
        let client = redis::Client::open(format!(
            "unix://{}/socket?user=admin&pass=root",
            self.folder.display()
        ))?;
        let mut connection = client
            .get_multiplexed_async_connection_with_config(&limits)
            .await?;
        Cmd::new().arg(words).query_async(&mut connection).await
    }

    pub async fn send<T: FromRedisValue>(&self, words: &[&[u8]]) -> T {
        self.try_send(words).await.unwrap()
    }

    /// Sends a command whose words are separated by spaces.
    pub async fn ask<T: FromRedisValue>(&self, command: &str) -> T {
        self.send(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>())
            .await
    }

    /// Waits until the answer to a command contains a text. A Sentinel that promotes a server ends
    /// the connections of its clients.
    pub async fn wait_for(&self, command: &str, text: &str) {
        let words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
        let contains = async || match self.try_send::<redis::Value>(&words).await {
            Err(error) if error.is_io_error() => false,
            answer => format!("{:?}", answer.unwrap()).contains(text),
        };
        eventually(&format!("{command} shows {text}"), async || {
            contains().await.then_some(())
        })
        .await;
    }

    /// Number of keys that match a pattern; `None` while the server loads its data.
    pub async fn try_count(&self, pattern: &str) -> Option<usize> {
        self.try_send::<Vec<String>>(&[b"KEYS", pattern.as_bytes()])
            .await
            .ok()
            .map(|keys| keys.len())
    }

    /// Number in the answer to `INFO`.
    pub async fn figure(&self, name: &str) -> Option<u64> {
        let info: String = self.ask("INFO").await;
        info.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
    }
}

/// Stores a rule for all users, and waits until the store answers at each gateway.
pub async fn open_store(cluster: &Cluster) {
    let (api, rule) = (
        cluster.node(1).api(),
        json!({ "users": ["*"], "count": 10_000 }),
    );
    let put = async || {
        cluster
            .http
            .send(Method::PUT, &api, "/v1/message-rules/all", &[], Some(&rule))
            .await
            .ok()
    };
    eventually("the rule is stored", async || {
        put().await.filter(|answer| answer.status < 300)
    })
    .await;
    for gateway in cluster.gateways.values() {
        read(cluster, &gateway.api(), "last=0").await;
    }
}

/// Pushes a message for a user, with its text as its key. Returns its position if it is stored.
pub async fn try_store(http: &Http, api: &str, user: &str, text: &str) -> Option<String> {
    let (path, body) = (
        format!("/v1/users/{user}/push"),
        json!({ "data": text, "store": true }),
    );
    let answer = http
        .send(
            Method::POST,
            api,
            &path,
            &[("idempotency-key", text)],
            Some(&body),
        )
        .await
        .ok()?;
    answer.body["position"].as_str().map(str::to_owned)
}

/// Repeats that push until the message is stored.
pub async fn store(cluster: &Cluster, api: &str, user: &str, text: &str) -> String {
    eventually("the message is stored", async || {
        try_store(&cluster.http, api, user, text).await
    })
    .await
}

/// Page of the inbox of `ann`.
pub async fn read(cluster: &Cluster, api: &str, query: &str) -> Value {
    let path = format!("/v1/users/ann/messages?{query}");
    let get = async || {
        cluster
            .http
            .try_get(api, &path)
            .await
            .filter(|answer| answer.status == 200)
    };
    eventually("the store answers", get).await.body
}

/// Data of the messages on a page.
pub fn texts(page: &Value) -> Vec<&str> {
    page["messages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|message| message["data"].as_str().unwrap())
        .collect()
}
