//! Address and credentials of a Redis server, and connections to it.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use redis::aio::{MultiplexedConnection, PubSub};
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionAddr, FromRedisValue, IntoConnectionInfo, ProtocolVersion,
    RedisConnectionInfo, RedisError, RedisResult, Value, cmd,
};
use switchboard_deadline::Deadline;
use switchboard_runtime::net;
use switchboard_runtime::net::attempts::{AttemptLimit, HeldBack};
use switchboard_runtime::net::http::{connect_encrypted, without_secrets};
use tokio::task::JoinSet;

/// Longest wait for the answer to a command. A server that forks or writes its log to a slow disk
/// stands still for seconds.
pub(super) const WITHIN: Duration = Duration::from_secs(10);

/// Error codes with which a server refuses every command of the bridge.
const REFUSALS: [&str; 5] = ["BUSY", "LOADING", "MASTERDOWN", "MISCONF", "NOAUTH"];

/// Redis server. Clones share a limit for their attempts to connect.
#[derive(Clone)]
pub struct RedisServer {
    host: String,
    /// `host:port`.
    address: String,
    is_encrypted: bool,
    settings: RedisConnectionInfo,
    /// URL without secrets.
    shown: String,
    attempts: Arc<AttemptLimit<String>>,
}

impl fmt::Debug for RedisServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

impl fmt::Display for RedisServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

impl FromStr for RedisServer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or(("redis", text));
        let shown = without_secrets(&format!("{scheme}://{rest}"));
        let refused = |why: &str| format!("{shown}: {why}; expected redis://USER:PASSWORD@HOST:PORT/DATABASE");
        let is_encrypted = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(refused("the scheme is redis, or rediss for an encrypted connection")),
        };
        if rest.contains('#') {
            return Err(refused(
                "nothing may follow after #; an authority for the certificate is named with --ca-file",
            ));
        }
        // The parser refuses encrypted URLs, because the connection is encrypted here.
        let info = format!("redis://{rest}").into_connection_info();
        let info = info.map_err(|error| refused(&error.to_string()))?;
        let ConnectionAddr::Tcp(host, port) = info.addr() else { return Err(refused("it names no host")) };
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP2);
        Ok(Self { host: host.clone(), address, is_encrypted, settings, shown, attempts: Arc::default() })
    }
}

/// Connection for commands. Dropping it closes the connection.
pub(super) struct Connection {
    commands: MultiplexedConnection,
    _driver: JoinSet<()>,
}

impl RedisServer {
    async fn open(&self) -> RedisResult<net::Stream> {
        match self.is_encrypted {
            true => Ok(connect_encrypted(&self.address, &self.host).await?),
            false => Ok(net::connect(&self.address).await?),
        }
    }

    /// Connects for commands that answer in time.
    pub(super) async fn connect(&self) -> RedisResult<Connection> {
        self.connect_for(WITHIN).await
    }

    /// Connects for commands that answer within this time.
    pub(super) async fn connect_for(&self, within: Duration) -> RedisResult<Connection> {
        let connected = async {
            let stream = self.open().await?;
            let config = AsyncConnectionConfig::new().set_response_timeout(Some(within));
            let setup = MultiplexedConnection::new_with_config(&self.settings, stream, config);
            let (commands, driver) = Deadline::after(WITHIN).limit(setup).await.map_err(late)??;
            let mut tasks = JoinSet::new();
            tasks.spawn(driver);
            let connection = Connection { commands, _driver: tasks };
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
            let mut channel = PubSub::new(&self.settings, self.open().await?).await?;
            match name.contains(['*', '?', '[']) {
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

impl Connection {
    /// Sends a command and waits for its answer.
    pub(super) async fn send<T: FromRedisValue>(&self, command: &Cmd) -> RedisResult<T> {
        command.query_async(&mut self.commands.clone()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_read_in_every_usual_form_and_never_shows_its_password() {
        for (url, address, is_encrypted) in [
            ("redis://host", "host:6379", false),
            (" host:7000\n", "host:7000", false),
            ("rediss://:hush@host:7000/2", "host:7000", true),
            ("VALKEY://user:hush@[::1]:7000", "[::1]:7000", false),
        ] {
            let server: RedisServer = url.parse().unwrap();
            assert_eq!((server.address.as_str(), server.is_encrypted), (address, is_encrypted), "{url}");
            assert!(!format!("{server} {server:?}").contains("hush"));
        }
        let server: RedisServer = "redis://ann:h%40sh@host/3".parse().unwrap();
        let settings = &server.settings;
        assert_eq!((settings.username(), settings.password(), settings.db()), (Some("ann"), Some("h@sh"), 3));
        for url in ["", "http://:hush@host", "redis://:hush@host/x", "rediss://:hush@host#insecure", "redis://:hush@"] {
            let refused = url.parse::<RedisServer>().unwrap_err();
            assert!(refused.contains("expected redis://") && !refused.contains("hush"), "{refused}");
        }
    }
}
