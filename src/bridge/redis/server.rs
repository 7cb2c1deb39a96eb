//! Connections to a Redis server.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncConnectionConfig, Cmd, FromRedisValue, RedisConnectionInfo, RedisError, RedisResult, Value, cmd};
use switchboard_deadline::Deadline;
use switchboard_runtime::net;
use switchboard_runtime::net::attempts::{AttemptLimit, HeldBack};
use switchboard_runtime::net::http::connect_encrypted;
use switchboard_runtime::net::tls::Certificate;
use tokio::task::JoinSet;
use tokio_util::either::Either;

use super::address::{Address, Host, Location, Sentinels};
use super::glob;

/// Longest wait for the answer to a command. A server that forks or writes its log to a slow disk
/// stands still for seconds.
pub(super) const WITHIN: Duration = Duration::from_secs(10);

/// Error codes with which a server refuses every command of the bridge.
const REFUSALS: [&str; 5] = ["BUSY", "LOADING", "MASTERDOWN", "MISCONF", "NOAUTH"];

/// Redis server. Clones share a limit for their attempts to connect.
#[derive(Clone)]
pub struct RedisServer {
    address: Arc<Address>,
    /// Files with the certificate of this client, and with its key.
    identity: Option<Arc<(PathBuf, PathBuf)>>,
    attempts: Arc<AttemptLimit<String>>,
}

impl fmt::Debug for RedisServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address.shown)
    }
}

impl fmt::Display for RedisServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address.shown)
    }
}

impl FromStr for RedisServer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self { address: Arc::new(text.parse()?), identity: None, attempts: Arc::default() })
    }
}

type Transport = Either<net::Stream, net::LocalStream>;

/// Connection for commands. Dropping it closes the connection.
pub(super) struct Connection {
    commands: MultiplexedConnection,
    _driver: JoinSet<()>,
}

impl RedisServer {
    /// Presents a certificate to the server. Each new connection reads the files again.
    ///
    /// # Errors
    /// When the files can't be used, or the connection is not encrypted.
    pub fn with_certificate(self, certificate: PathBuf, key: PathBuf) -> Result<Self, String> {
        if !self.address.is_encrypted {
            return Err(format!("{self} is not encrypted; a certificate needs rediss://"));
        }
        Certificate::read(&certificate, &key).map_err(|error| error.to_string())?;
        Ok(Self { identity: Some(Arc::new((certificate, key))), ..self })
    }

    async fn open(&self) -> RedisResult<Transport> {
        match &self.address.location {
            Location::Tcp(host) => self.dial(host).await,
            Location::Unix(path) => Ok(Either::Right(net::LocalStream::connect(path).await?)),
            Location::Sentinels(sentinels) => self.dial(&self.master(sentinels).await?).await,
        }
    }

    async fn dial(&self, host: &Host) -> RedisResult<Transport> {
        if !self.address.is_encrypted {
            return Ok(Either::Left(net::connect(&host.address()).await?));
        }
        let identity = self.identity.as_deref().map(|(certificate, key)| Certificate::read(certificate, key));
        let identity = identity.transpose().map_err(std::io::Error::other)?;
        Ok(Either::Left(connect_encrypted(&host.address(), &host.name, identity.as_ref()).await?))
    }

    /// Master that the first Sentinel names. The client of the `redis` crate for Sentinel opens its
    /// own connections, without the authorities and limits of this process.
    async fn master(&self, sentinels: &Sentinels) -> RedisResult<Host> {
        let ask = async |host: &Host| {
            let connection = Connection::over(self.dial(host).await?, &sentinels.settings, WITHIN).await?;
            let question = cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(&sentinels.master).clone();
            let unknown = || std::io::Error::other(format!("Sentinel knows no master {:?}", sentinels.master));
            let (name, port) = connection.send::<Option<(String, u16)>>(&question).await?.ok_or_else(unknown)?;
            Ok(Host { name, port })
        };
        let mut answers = FuturesUnordered::new();
        for host in &sentinels.hosts {
            answers.push(ask(host));
        }
        loop {
            let answer = answers.next().await.expect("an address has a Sentinel");
            if answer.is_ok() || answers.is_empty() {
                return answer;
            }
        }
    }

    /// Takes an open connection, or connects. The caller puts it back after a success.
    pub(super) async fn reuse(&self, open: &mut Option<Connection>) -> RedisResult<Connection> {
        match open.take() {
            Some(connection) => Ok(connection),
            None => self.connect().await,
        }
    }

    /// Connects for commands that answer in time.
    pub(super) async fn connect(&self) -> RedisResult<Connection> {
        self.connect_for(WITHIN).await
    }

    /// Connects for commands that answer within this time.
    pub(super) async fn connect_for(&self, within: Duration) -> RedisResult<Connection> {
        let connected = async {
            let connection = Connection::over(self.open().await?, &self.address.settings, within).await?;
            // A server that refuses commands still accepts connections. Other errors do not count,
            // because the user may lack the right to ping.
            match connection.send::<Value>(&cmd("PING")).await {
                Err(error) if error.code().is_none_or(|code| REFUSALS.contains(&code)) => Err(error),
                _ => Ok(connection),
            }
        };
        limited(&self.attempts, connected).await
    }

    /// Connects, and subscribes to a channel or to a pattern of channels.
    pub(super) async fn subscribe(&self, name: &str) -> RedisResult<PubSub> {
        let subscribed = async {
            let mut channel = PubSub::new(&self.address.settings, self.open().await?).await?;
            match glob::is_pattern(name) {
                true => channel.psubscribe(name).await?,
                false => channel.subscribe(name).await?,
            }
            Ok(channel)
        };
        limited(&self.attempts, async { Deadline::after(WITHIN).limit(subscribed).await.map_err(late)? }).await
    }
}

/// Makes an attempt within a limit. A caller that is held back gets the error of another's attempt.
pub(super) async fn limited<T>(
    limit: &AttemptLimit<String>,
    attempt: impl Future<Output = RedisResult<T>>,
) -> RedisResult<T> {
    let held_back = |HeldBack(why)| std::io::Error::other(Option::unwrap_or(why, String::from("no answer")));
    let permission = limit.begin("Redis").await.map_err(held_back)?;
    let result = attempt.await;
    permission.end(result.as_ref().err().map(ToString::to_string));
    result
}

/// Error for a server that does not answer.
pub(super) fn late(late: switchboard_deadline::DeadlineExceeded) -> RedisError {
    std::io::Error::from(late).into()
}

/// Text of an error, with its usual cause.
pub(super) fn explained(error: &RedisError) -> String {
    let text = error.to_string();
    let cause = match error.code() {
        Some("NOPERM") => "the user also needs the keys ~{switchboard:GROUP}:*; see the rights in the manual",
        _ if text.contains("READONLY") || error.code() == Some("READONLY") => {
            "this is a replica; name the master, or its Sentinels with redis+sentinel://"
        }
        _ if text.contains("unknown command") => "the address of a Sentinel is redis+sentinel://HOST:PORT/MASTER",
        _ => return text,
    };
    format!("{text} ({cause})")
}

impl Connection {
    async fn over(stream: Transport, settings: &RedisConnectionInfo, within: Duration) -> RedisResult<Self> {
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(within));
        let setup = MultiplexedConnection::new_with_config(settings, stream, config);
        let (commands, driver) = Deadline::after(WITHIN).limit(setup).await.map_err(late)??;
        let mut tasks = JoinSet::new();
        tasks.spawn(driver);
        Ok(Self { commands, _driver: tasks })
    }

    /// Sends a command and waits for its answer.
    pub(super) async fn send<T: FromRedisValue>(&self, command: &Cmd) -> RedisResult<T> {
        command.query_async(&mut self.commands.clone()).await
    }
}
