//! Connections to a Redis server.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use redis::aio::PubSub;
use redis::{RedisResult, Value, cmd};
use switchboard_deadline::Deadline;
use switchboard_redis::{Address, ClientCertificateError, Dialer, Location};
pub(super) use switchboard_redis::{Connection, late};
use switchboard_runtime::net::attempts::{AttemptLimit, HeldBack};

use super::glob;

/// Longest wait for the answer to a command. A server that forks or writes its log to a slow disk
/// stands still for seconds.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Error codes with which a server refuses every command of the bridge.
const REFUSALS: [&str; 5] = ["BUSY", "LOADING", "MASTERDOWN", "MISCONF", "NOAUTH"];

/// Redis server. Clones share a limit for their attempts to connect.
#[derive(Clone)]
pub struct RedisServer {
    dialer: Dialer,
    attempts: Arc<AttemptLimit<String>>,
}

impl fmt::Debug for RedisServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.dialer.address().shown)
    }
}

impl fmt::Display for RedisServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.dialer.address().shown)
    }
}

impl FromStr for RedisServer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let address: Address = text.parse()?;
        if matches!(address.location, Location::Cluster(_)) {
            return Err(format!(
                "{}: the bridge takes a single server or Sentinels, not a Cluster",
                address.shown
            ));
        }

        Ok(Self {
            dialer: Dialer::new(address),
            attempts: Arc::default(),
        })
    }
}

impl RedisServer {
    /// Presents a certificate to the server. Each new connection reads the files again.
    ///
    /// # Errors
    /// When the files can't be used, or the connection is not encrypted.
    pub fn with_certificate(
        self,
        certificate: PathBuf,
        key: PathBuf,
    ) -> Result<Self, ClientCertificateError> {
        Ok(Self {
            dialer: self.dialer.with_certificate(certificate, key)?,
            ..self
        })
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
        self.connect_for(ANSWER_TIMEOUT).await
    }

    /// Connects for commands that answer within this time.
    pub(super) async fn connect_for(&self, within: Duration) -> RedisResult<Connection> {
        let connected = async {
            let connection = Connection::over(
                self.dialer.open().await?,
                &self.dialer.address().settings,
                Some(within),
            )
            .await?;

            // A server that refuses commands still accepts connections. Other errors do not count,
            // because the user may lack the right to ping.
            match connection.send::<Value>(&cmd("PING")).await {
                Err(error) if error.code().is_none_or(|code| REFUSALS.contains(&code)) => {
                    Err(error)
                }
                _ => Ok(connection),
            }
        };
        limited(&self.attempts, connected).await
    }

    /// Connects, and subscribes to a channel or to a pattern of channels.
    pub(super) async fn subscribe(&self, name: &str) -> RedisResult<PubSub> {
        let subscribed = async {
            let mut channel =
                PubSub::new(&self.dialer.address().settings, self.dialer.open().await?).await?;
            if glob::is_pattern(name) {
                channel.psubscribe(name).await?;
            } else {
                channel.subscribe(name).await?;
            }
            Ok(channel)
        };

        limited(&self.attempts, async {
            Deadline::after(ANSWER_TIMEOUT)
                .limit(subscribed)
                .await
                .map_err(late)?
        })
        .await
    }
}

/// Makes an attempt within a limit. A caller that is held back gets the error of another's attempt.
pub(super) async fn limited<T>(
    limit: &AttemptLimit<String>,
    attempt: impl Future<Output = RedisResult<T>>,
) -> RedisResult<T> {
    let held_back =
        |HeldBack(why)| std::io::Error::other(Option::unwrap_or(why, String::from("no answer")));
    let permission = limit.begin("Redis").await.map_err(held_back)?;

    let result = attempt.await;
    permission.end(result.as_ref().err().map(ToString::to_string));
    result
}
