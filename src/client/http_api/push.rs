//! Pushes to users, connections, topics and everybody.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::{HeaderMap, Method};
use serde::Serialize;
use serde_json::value::to_raw_value;

use super::streams::IDEMPOTENCY_KEY;
use super::{ApiRequest, Client, Error, Subject, encoded, header, json};
use crate::random;
use switchboard_wire::http::{
    Ack, PushAnswer, PushBody, ReplyError, UserPushed, UsersPushAnswer, UsersPushBody,
};

/// Path of a push to a list of users.
const TO_USERS: &str = "/v1/users:push";

/// Receivers of a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum To<'a> {
    /// All connections of a user. The owner of a name gets its messages in this way.
    User(&'a str),
    /// One connection.
    Connection(&'a str),
    /// All subscribers of a topic.
    Topic(&'a str),
    /// Every connection of the cluster.
    Everybody,
}

impl To<'_> {
    fn path(self, push: &Push) -> Result<String, Error> {
        if !matches!(self, Self::Connection(_)) {
            push.refuse_epoch()?;
        }

        Ok(match self {
            Self::User(user) => ["/v1/users/", &encoded(user), "/push"].concat(),
            Self::Connection(id) => ["/v1/connections/", &encoded(id), "/push"].concat(),
            Self::Topic(topic) => ["/v1/topics/", &encoded(topic), "/push"].concat(),
            Self::Everybody => "/v1/broadcast".to_owned(),
        })
    }
}

/// Message to push, with its options.
///
/// ```
/// use switchboard_client::Push;
///
/// # fn main() -> Result<(), switchboard_client::Error> {
/// let order = serde_json::json!({ "order": 7 });
/// let push = Push::json(&order)?.event("order.paid").wait_for_reply().idempotency_key("order-7");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct Push {
    pub(crate) body: PushBody,
    pub(crate) key: Option<String>,
    pub(crate) epoch: Option<u64>,
}

impl Push {
    /// Message with a JSON value.
    ///
    /// # Errors
    /// If the value has no JSON form.
    pub fn json(value: &impl Serialize) -> Result<Self, Error> {
        let data = to_raw_value(value)
            .map_err(|error| Error::argument(format!("data: no JSON form: {error}")))?;
        Ok(Self {
            body: PushBody {
                data: Some(data),
                ..PushBody::default()
            },
            ..Self::default()
        })
    }

    /// Message with a text, as a JSON string.
    #[expect(clippy::missing_panics_doc, reason = "no text fails")]
    pub fn text(text: &str) -> Self {
        Self::json(&text).expect("a text has a JSON form")
    }

    /// Message with binary data.
    pub fn bytes(data: impl AsRef<[u8]>) -> Self {
        let data_b64 = Some(STANDARD.encode(data));
        Self {
            body: PushBody {
                data_b64,
                ..PushBody::default()
            },
            ..Self::default()
        }
    }

    /// Names the message for the receiving program.
    #[must_use]
    pub fn event(mut self, event: impl Into<String>) -> Self {
        self.body.event = Some(event.into());
        self
    }

    /// Waits until the receivers have acknowledged the message. [`PushAnswer::results`] has their
    /// replies, and [`Client::push_checked`] says which replies are lacking.
    #[must_use]
    pub fn wait_for_reply(mut self) -> Self {
        self.body.ack = Ack::Client;
        self
    }

    /// Waits for no receiver: the answer comes when the message is in the queue of each socket.
    #[must_use]
    pub fn without_waiting(mut self) -> Self {
        self.body.ack = Ack::None;
        self
    }

    /// Sets the maximum wait for the receivers; default 2 s.
    #[must_use]
    pub fn wait_at_most(mut self, within: Duration) -> Self {
        self.body.timeout_ms = Some(millis(within));
        self
    }

    /// Keeps the message for clients that have lost their connection, for at most this time.
    #[must_use]
    pub fn keep_for(mut self, time: Duration) -> Self {
        self.body.ttl_ms = Some(millis(time));
        self
    }

    /// Says whether to store the message. By default a message to a user is not stored, and one to
    /// a topic is stored if a rule covers the topic. [`Client::push_stored`] returns the position.
    ///
    /// With `true` and without an [`idempotency_key`](Self::idempotency_key), each call has a
    /// random key, so the client repeats the push if an answer is lost.
    #[must_use]
    pub fn store(mut self, is_stored: bool) -> Self {
        self.body.store = Some(is_stored);
        self
    }

    /// Sends only to this device. Further calls add devices.
    #[must_use]
    pub fn device(self, device: impl Into<String>) -> Self {
        self.devices([device])
    }

    /// Sends only to these devices. If there is none, the push is refused.
    #[must_use]
    pub fn devices(mut self, devices: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let named = self.body.devices.get_or_insert_default();
        named.extend(devices.into_iter().map(Into::into));
        self
    }

    /// Leaves out this connection. Further calls leave out more.
    #[must_use]
    pub fn except(mut self, connection: impl Into<String>) -> Self {
        self.body.except.push(connection.into());
        self
    }

    /// Limits a message to a topic or to everybody to so many connections per second. Such a push
    /// waits for no receiver.
    #[must_use]
    pub fn rate(mut self, per_second: u32) -> Self {
        self.body.rate_per_s = per_second.into();
        self.without_waiting()
    }

    /// Makes the push repeatable: with the same key, the message arrives once. The client then
    /// repeats the push itself at the next API if an answer is lost.
    #[must_use]
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Refuses a connection of another epoch. Only for [`To::Connection`]: a push to other
    /// receivers is an error.
    #[must_use]
    pub fn epoch(mut self, epoch: u64) -> Self {
        self.epoch = Some(epoch);
        self
    }

    fn headers(&self) -> Result<HeaderMap, Error> {
        let is_stored = self.body.store == Some(true);
        let key = self.key.clone().or_else(|| is_stored.then(random::token));

        let mut headers = HeaderMap::new();
        if let Some(key) = key {
            headers.extend(header(IDEMPOTENCY_KEY, &key)?);
        }
        if let Some(epoch) = self.epoch {
            headers.extend(header("if-match", &format!("\"{epoch}\""))?);
        }
        Ok(headers)
    }

    /// Check for routes that know no epoch, and so would reach the connections of any epoch.
    fn refuse_epoch(&self) -> Result<(), Error> {
        if self.epoch.is_some() {
            return Err(Error::argument("epoch: only for messages to a connection"));
        }
        Ok(())
    }

    /// Body for a list of users.
    fn for_users<U: AsRef<str>>(&self, users: &[U]) -> Result<UsersPushBody, Error> {
        let PushBody {
            data,
            data_b64,
            event,
            ack,
            timeout_ms,
            devices,
            except,
            ttl_ms,
            rate_per_s,
            store,
        } = self.body.clone();

        self.refuse_epoch()?;
        if rate_per_s > 0 {
            return Err(Error::argument(
                "rate: only for messages to a topic or to everybody",
            ));
        }

        let users = users.iter().map(|user| user.as_ref().to_owned()).collect();
        Ok(UsersPushBody {
            users,
            data,
            data_b64,
            event,
            ack,
            timeout_ms,
            devices,
            except,
            ttl_ms,
            store,
        })
    }
}

/// Answer to a push, and whether it speaks for all receivers.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Checked<A> {
    /// Results for the known receivers.
    pub answer: A,
    /// The cluster had no majority, so the push may have missed new clients.
    pub is_stale: bool,
    /// Acknowledgements that lack their reply.
    pub reply_errors: ReplyErrors,
}

impl From<PushAnswer> for Checked<PushAnswer> {
    fn from(answer: PushAnswer) -> Self {
        let connections = answer
            .results
            .iter()
            .filter_map(|result| Some((result.connection.clone(), result.reply_error?)));
        let reply_errors = ReplyErrors {
            count: answer.reply_errors,
            connections: connections.collect(),
            users: BTreeMap::new(),
        };

        Self {
            is_stale: answer.stale,
            reply_errors,
            answer,
        }
    }
}

impl From<UsersPushAnswer> for Checked<UsersPushAnswer> {
    fn from(answer: UsersPushAnswer) -> Self {
        let mut reply_errors = ReplyErrors::default();
        for result in &answer.results {
            if result.reply_errors > 0 {
                reply_errors.count += result.reply_errors;
                reply_errors
                    .users
                    .insert(result.user.clone(), result.reply_errors);
            }
        }

        Self {
            is_stale: answer.stale,
            reply_errors,
            answer,
        }
    }
}

/// Receivers that have acknowledged a message, and whose reply is lacking.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplyErrors {
    /// Number of such connections.
    pub count: u64,
    /// Reasons, by the id of the connection. A broadcast names at most 100 connections.
    pub connections: BTreeMap<String, ReplyError>,
    /// For a list of users: number of such connections, by user.
    pub users: BTreeMap<String, u64>,
}

/// Answer to a push that was stored.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Stored {
    /// Position of the message in its stream.
    pub position: String,
    /// Whether nobody was connected, which is exact; `None` if that is unknown.
    pub offline: Option<bool>,
    /// Results for the connected receivers.
    pub answer: PushAnswer,
    /// The cluster had no majority, so the push may have missed new clients.
    pub is_stale: bool,
    /// Acknowledgements that lack their reply.
    pub reply_errors: ReplyErrors,
}

/// Result of a stored push for one of many users.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredForUser {
    /// Position of the message in the user's inbox. If `None`, the outcome says why.
    pub position: Option<String>,
    /// Whether the user was offline, which is exact; `None` if that is unknown.
    pub offline: Option<bool>,
    /// Number of connections that have acknowledged the message, and whose reply is lacking.
    pub reply_errors: u64,
    /// ID of the message, the same for all users.
    pub id: String,
    /// Revision at which the receivers were looked up, the same for all users.
    pub revision: u64,
    /// The cluster had no majority, so the push may have missed new clients.
    pub is_stale: bool,
    /// User and outcome.
    pub result: UserPushed,
}

impl Client {
    /// Pushes a message. Concurrent calls of a client and its clones share a stream; each has
    /// its own result, and none waits for another.
    ///
    /// # Errors
    /// [`Error::Offline`] if there is no receiver, which is exact. See [`Error`] for the others. A
    /// push that reached only some receivers, or none that is connected, is no error:
    /// [`PushAnswer::outcome`] tells.
    pub async fn push(&self, to: To<'_>, push: &Push) -> Result<PushAnswer, Error> {
        let call = self.push_call(to.path(push)?, push, &push.body)?;
        self.ask_about(Subject::Push(to), &call).await
    }

    /// Like [`push`](Self::push), and tells whether new clients may have been missed, and which
    /// replies are lacking.
    ///
    /// # Errors
    /// Those of [`push`](Self::push).
    pub async fn push_checked(
        &self,
        to: To<'_>,
        push: &Push,
    ) -> Result<Checked<PushAnswer>, Error> {
        Ok(self.push(to, push).await?.into())
    }

    /// Stores a message for a user or a topic, and pushes it. An offline user is no error here.
    ///
    /// # Errors
    /// [`Error::Refused`] with the code `conflict` if no rule covers the receiver. See [`Error`]
    /// for the others.
    pub async fn push_stored(&self, to: To<'_>, push: &Push) -> Result<Stored, Error> {
        let push = push.clone().store(true);
        let Checked {
            answer,
            is_stale,
            reply_errors,
        } = self.push_checked(to, &push).await?;

        let Some(position) = answer.position.clone() else {
            let why = String::from("the answer to a stored push has no position");
            return Err(Error::Unknown { why });
        };
        Ok(Stored {
            position,
            offline: answer.offline,
            answer,
            is_stale,
            reply_errors,
        })
    }

    /// Stores one message for up to 10,000 users, and pushes it. Each of them has a result.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn push_stored_to_users<U: AsRef<str>>(
        &self,
        users: &[U],
        push: &Push,
    ) -> Result<Vec<StoredForUser>, Error> {
        let push = push.clone().store(true);
        let answer = self.push_to_users(users, &push).await?;

        let results = answer.results.into_iter().map(|result| StoredForUser {
            position: result.position.clone(),
            offline: result.offline,
            reply_errors: result.reply_errors,
            id: answer.id.clone(),
            revision: answer.revision,
            is_stale: answer.stale,
            result,
        });
        Ok(results.collect())
    }

    /// Pushes one message to up to 10,000 users. The answer has a result for each of them.
    ///
    /// # Errors
    /// See [`Error`]. An offline user is no error here.
    pub async fn push_to_users<U: AsRef<str>>(
        &self,
        users: &[U],
        push: &Push,
    ) -> Result<UsersPushAnswer, Error> {
        let call = self.push_call(TO_USERS.to_owned(), push, &push.for_users(users)?)?;
        self.ask(&call).await
    }

    /// Like [`push_to_users`](Self::push_to_users), and tells whether new clients may have been
    /// missed.
    ///
    /// # Errors
    /// Those of [`push_to_users`](Self::push_to_users).
    pub async fn push_to_users_checked<U: AsRef<str>>(
        &self,
        users: &[U],
        push: &Push,
    ) -> Result<Checked<UsersPushAnswer>, Error> {
        Ok(self.push_to_users(users, push).await?.into())
    }

    fn push_call(
        &self,
        path: String,
        push: &Push,
        body: &impl Serialize,
    ) -> Result<ApiRequest, Error> {
        let headers = push.headers()?;
        let may_be_stored = push
            .body
            .store
            .unwrap_or_else(|| path.starts_with("/v1/topics/"));

        Ok(ApiRequest {
            method: Method::POST,
            path: self.with_freshness(path),
            body: json(body)?,
            within: self.within + Duration::from_millis(push.body.timeout_ms.unwrap_or(2000)),
            extra_wait: if may_be_stored {
                self.store_wait
            } else {
                Duration::ZERO
            },
            is_repeatable: headers.contains_key(IDEMPOTENCY_KEY),
            headers,
        })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
