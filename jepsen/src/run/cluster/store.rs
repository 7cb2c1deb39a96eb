//! Message store of a cluster: the embedded one, or a Redis on a host of its own.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{RedisServer, pause, poll};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::{Cluster, HarnessError, Process, READY_WITHIN, command};
use crate::limits::RULE_COUNT;

/// Engine of the message store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    /// File on every directory node.
    Embedded,
    /// One `redis-server` with an append-only file.
    Redis,
}

/// Streams of the senders, by their paths in the HTTP API.
pub const BUSY_STREAMS: [&str; 4] = ["topics/news-0", "topics/news-1", "users/ann", "users/bob"];

/// Stream in which no message follows one whose sender died.
pub const QUIET_STREAM: &str = "topics/quiet";

/// Name of the host with Redis.
pub const REDIS: &str = "redis";

/// Last byte of its address, and its port.
const REDIS_HOST: u64 = 50;
pub(super) const REDIS_PORT: u16 = 6390;

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

impl Cluster {
    pub(super) fn redis_ip(&self) -> String {
        self.base.ip(REDIS_HOST)
    }

    /// Flags of every node and gateway.
    pub(super) fn store_flags(&self) -> Option<String> {
        (self.plan.store == Some(Engine::Redis))
            .then(|| format!("--message-store=redis://{}:{REDIS_PORT}", self.redis_ip()))
    }

    /// Starts Redis for the first time, if the plan has one.
    pub(super) async fn add_redis(&mut self) -> Result<(), HarnessError> {
        if self.plan.store != Some(Engine::Redis) {
            return Ok(());
        }
        if !command::exists(RedisServer::PROGRAM) {
            return Err(HarnessError(
                "this workload needs the command redis-server, which is not installed".to_owned(),
            ));
        }
        if let Some(namespaces) = &mut self.namespaces {
            namespaces.add(REDIS, REDIS_HOST)?;
        }
        self.redis = Some(self.new_redis()?);
        self.bring_redis_back().await
    }

    /// Describes a server at the address of the store, and creates its folder.
    pub(super) fn new_redis(&self) -> Result<Process, HarnessError> {
        let (data, address) = (
            self.store_folder(REDIS),
            format!("{}:{REDIS_PORT}", self.redis_ip()),
        );
        std::fs::create_dir_all(&data)?;
        let server = RedisServer::new(
            self.base.dir(),
            Some(&address),
            &format!("dir {data:?}\nappendonly yes"),
        );
        let mut server = server.expect("the program was found before");
        let plain = server.process.launch();
        let launch = self.launch_at(REDIS, &plain.program, plain.arguments.clone());
        Ok(Process::new(launch))
    }

    /// Thaws or restarts Redis, and waits until it has loaded its data.
    pub(super) async fn bring_redis_back(&mut self) -> Result<(), HarnessError> {
        let redis = self.process(REDIS);
        redis.thaw()?;
        if !redis.runs() {
            redis.spawn()?;
        }
        let give_up = Instant::now() + READY_WITHIN;
        while self.ask_redis("PING").await.is_err() {
            if Instant::now() > give_up {
                return Err(HarnessError(format!(
                    "Redis does not answer: {}",
                    self.process(REDIS).last_message()
                )));
            }
            pause().await;
        }
        Ok(())
    }

    /// Sends a command to Redis.
    ///
    /// # Errors
    /// When the answer is no success, or does not come in time.
    pub async fn ask_redis(&self, command: &str) -> Result<(), HarnessError> {
        self.ask_redis_at(REDIS_PORT, command).await.map(drop)
    }

    /// Sends a command to the server at this port, and returns the text of its answer.
    pub(super) async fn ask_redis_at(
        &self,
        port: u16,
        command: &str,
    ) -> Result<String, HarnessError> {
        let (address, mut answer) = (format!("{}:{port}", self.redis_ip()), String::new());
        let asking = async {
            let mut stream = BufReader::new(TcpStream::connect(address).await?);
            stream
                .write_all(format!("{command}\r\n").as_bytes())
                .await?;
            stream.read_line(&mut answer).await?;
            let length = answer
                .strip_prefix('$')
                .and_then(|length| length.trim().parse().ok());
            stream
                .take(length.unwrap_or(0))
                .read_to_string(&mut answer)
                .await
        };
        match tokio::time::timeout(READY_WITHIN, asking).await {
            Ok(Ok(_)) if answer.starts_with(['+', ':', '$']) => Ok(answer),
            asked => Err(HarnessError(format!(
                "Redis, {command}: {answer} {asked:?}"
            ))),
        }
    }

    /// Creates the rule, and waits until every process reads from the store.
    pub(super) async fn open_store(&self) -> Result<(), HarnessError> {
        // No client stays away for long enough to meet the usual limits.
        let count = self.plan.limits.get(RULE_COUNT).unwrap_or(10_000);
        let (topics, users) = (
            ["news-*", "quiet", "unheard"],
            ["ann", "bob", "eve", "ida", "joe", "guest-*"],
        );
        let rule = json!({ "topics": topics, "users": users, "count": count, "bytes": 8 << 20 });
        self.insist(Method::PUT, "node-1", "/v1/message-rules/all", &rule)
            .await?;
        for name in self.names() {
            self.insist(
                Method::GET,
                &name,
                &format!("/v1/{QUIET_STREAM}/messages"),
                &Value::Null,
            )
            .await?;
        }
        Ok(())
    }

    async fn insist(
        &self,
        method: Method,
        name: &str,
        path: &str,
        body: &Value,
    ) -> Result<(), HarnessError> {
        let mut last = None;
        let succeeded = poll(READY_WITHIN, async || {
            last = self
                .ask(method.clone(), name, path, body, ANSWER_WITHIN)
                .await;
            matches!(last, Some((200, _))).then_some(())
        });
        succeeded
            .await
            .ok_or_else(|| HarnessError(format!("{method} {path} at {name}: {last:?}")))
    }

    /// Name of the process that serves the store; `None` without a leader.
    pub async fn store_host(&self) -> Option<String> {
        if self.plan.store? == Engine::Redis {
            return Some(REDIS.to_owned());
        }
        self.leader().await
    }

    /// Folder with the files of the store on this host.
    pub fn store_folder(&self, host: &str) -> PathBuf {
        if host == REDIS {
            self.base.file(REDIS)
        } else {
            self.data_dir(host).join("messages")
        }
    }
}
