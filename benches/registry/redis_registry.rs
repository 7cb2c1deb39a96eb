//! Registry in Redis: a key with the server of each user, and a channel for each server.

use std::time::Duration;

use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncConnectionConfig, Client, Cmd, RedisResult, Script, cmd, pipe};
use serde::{Deserialize, Serialize};

/// Maximum wait for an answer. The default of the crate is half a second, too short for a busy
/// machine.
const ANSWER: Duration = Duration::from_secs(30);

/// Entries that are renewed with one request.
const BATCH: usize = 1000;

/// Channel of all servers.
pub(crate) const ALL_SERVERS: &str = "servers";

/// Deletes an entry of this server.
const DELETE_OWN: &str = "
if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end
return 0";

/// Renews the entries of this server. Returns the positions of keys that belong to another one.
const RENEW_OWN: &str = "
local lost = {}
for position, key in ipairs(KEYS) do
  local owner = redis.call('GET', key)
  if owner and owner ~= ARGV[1] then lost[#lost + 1] = position
  else redis.call('SET', key, ARGV[1], 'EX', ARGV[2]) end
end
return lost";

/// Message to a server.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// The user has logged in elsewhere.
    Close { user: String },
    /// Message for a user.
    Push { user: String, text: String },
    /// Asks for the number of pushes, as the value of [`handled_key`].
    Count,
}

/// Connects to Redis.
pub(crate) async fn connect(url: &str) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_response_timeout(Some(ANSWER))
        .set_connection_timeout(Some(ANSWER));
    Client::open(url)?
        .get_multiplexed_async_connection_with_config(&config)
        .await
}

/// Key whose value is the server of the user.
pub(crate) fn user_key(user: &str) -> String {
    format!("user:{user}")
}

/// Key whose value is the number of pushes that the server has handled.
pub(crate) fn handled_key(server: &str) -> String {
    format!("handled:{server}")
}

/// Channel of one server.
pub(crate) fn channel(server: &str) -> String {
    format!("server:{server}")
}

/// Publishes a message to a channel.
pub(crate) fn publish(channel: &str, message: &Message) -> Cmd {
    let mut publish = cmd("PUBLISH");
    publish
        .arg(channel)
        .arg(serde_json::to_string(message).expect("texts only"));
    publish
}

/// The registry, as one server uses it.
pub(crate) struct Registry {
    connection: MultiplexedConnection,
    server: String,
    ttl_s: u64,
    /// Scripts that check the owner: for the end of a connection, and for renewals.
    careful: Option<(Script, Script)>,
}

impl Registry {
    /// Connects the server of this name.
    pub(crate) async fn open(
        url: &str,
        server: &str,
        ttl_s: u64,
        is_careful: bool,
    ) -> RedisResult<Self> {
        let careful = is_careful.then(|| (Script::new(DELETE_OWN), Script::new(RENEW_OWN)));
        Ok(Self {
            connection: connect(url).await?,
            server: server.to_owned(),
            ttl_s,
            careful,
        })
    }

    /// Subscribes to the messages for this server.
    pub(crate) async fn subscribe(&self, url: &str) -> RedisResult<PubSub> {
        let mut messages = Client::open(url)?.get_async_pubsub().await?;
        messages
            .subscribe(&[channel(&self.server), ALL_SERVERS.to_owned()])
            .await?;
        Ok(messages)
    }

    /// Registers a user, and asks the previous server to close its connection.
    pub(crate) async fn login(&self, user: &str) -> RedisResult<()> {
        let mut connection = self.connection.clone();
        let previous: Option<String> = if self.careful.is_some() {
            self.set(user)
                .arg("GET")
                .query_async(&mut connection)
                .await?
        } else {
            let previous = cmd("GET")
                .arg(user_key(user))
                .query_async(&mut connection)
                .await?;
            self.set(user).exec_async(&mut connection).await?;
            previous
        };
        if let Some(previous) = previous.filter(|previous| *previous != self.server) {
            let close = Message::Close {
                user: user.to_owned(),
            };
            publish(&channel(&previous), &close)
                .exec_async(&mut connection)
                .await?;
        }
        Ok(())
    }

    /// Removes a user after the end of the connection.
    pub(crate) async fn logout(&self, user: &str) -> RedisResult<()> {
        let mut connection = self.connection.clone();
        match &self.careful {
            Some((delete, _)) => {
                delete
                    .key(user_key(user))
                    .arg(&self.server)
                    .invoke_async(&mut connection)
                    .await
            }
            None => {
                cmd("DEL")
                    .arg(user_key(user))
                    .exec_async(&mut connection)
                    .await
            }
        }
    }

    /// Renews the entries of these users. A careful registry returns those who have another server.
    pub(crate) async fn renew(&self, users: &[String]) -> RedisResult<Vec<String>> {
        let (mut connection, mut lost) = (self.connection.clone(), Vec::new());
        for batch in users.chunks(BATCH) {
            if let Some((_, renew)) = &self.careful {
                let keys: Vec<String> = batch.iter().map(|user| user_key(user)).collect();
                let mut renewal = renew.key(keys);
                let positions = renewal
                    .arg(&self.server)
                    .arg(self.ttl_s)
                    .invoke_async::<Vec<usize>>(&mut connection);
                lost.extend(
                    positions
                        .await?
                        .into_iter()
                        .map(|position| batch[position - 1].clone()),
                );
            } else {
                let mut renewals = pipe();
                for user in batch {
                    renewals.add_command(self.set(user)).ignore();
                }
                renewals.exec_async(&mut connection).await?;
            }
        }
        Ok(lost)
    }

    /// Reports the number of pushes that this server has handled.
    pub(crate) async fn report(&self, handled: u64) -> RedisResult<()> {
        let mut connection = self.connection.clone();
        cmd("SET")
            .arg(handled_key(&self.server))
            .arg(handled)
            .exec_async(&mut connection)
            .await
    }

    fn set(&self, user: &str) -> Cmd {
        let mut set = cmd("SET");
        set.arg(user_key(user))
            .arg(&self.server)
            .arg("EX")
            .arg(self.ttl_s);
        set
    }
}
