//! Pushes to users, connections, topics and everybody.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::{HeaderMap, Method};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;

use super::{Call, Client, Error, encoded, header, json, query, read};
use switchboard_wire::http::{Ack, PushAnswer, PushBody, UsersPushAnswer, UsersPushBody};

/// Receivers of a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum To<'a> {
    /// All connections of a user. A [`Worker`](crate::Worker) gets messages for its names in this
    /// way.
    User(&'a str),
    /// One connection.
    Connection(&'a str),
    /// All subscribers of a topic.
    Topic(&'a str),
    /// Every connection of the cluster.
    Everybody,
}

impl To<'_> {
    fn path(self) -> String {
        match self {
            Self::User(user) => format!("/v1/users/{}/push", encoded(user)),
            Self::Connection(id) => format!("/v1/connections/{}/push", encoded(id)),
            Self::Topic(topic) => format!("/v1/topics/{}/push", encoded(topic)),
            Self::Everybody => "/v1/broadcast".to_owned(),
        }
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
    body: PushBody,
    key: Option<String>,
    epoch: Option<u64>,
}

impl Push {
    /// Message with a JSON value.
    ///
    /// # Errors
    /// If the value has no JSON form.
    pub fn json(value: &impl Serialize) -> Result<Self, Error> {
        let data = to_raw_value(value).map_err(|error| Error::argument(format!("data: no JSON form: {error}")))?;
        Ok(Self { body: PushBody { data: Some(data), ..PushBody::default() }, ..Self::default() })
    }

    /// Message with binary data.
    pub fn bytes(data: impl AsRef<[u8]>) -> Self {
        let data_b64 = Some(STANDARD.encode(data));
        Self { body: PushBody { data_b64, ..PushBody::default() }, ..Self::default() }
    }

    /// Names the message for the receiving program.
    #[must_use]
    pub fn event(mut self, event: impl Into<String>) -> Self {
        self.body.event = Some(event.into());
        self
    }

    /// Waits until the receivers have acknowledged the message. [`PushAnswer::results`] has their
    /// replies.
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

    /// Sends only to this device. Further calls add devices.
    #[must_use]
    pub fn device(mut self, device: impl Into<String>) -> Self {
        self.body.devices.push(device.into());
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

    /// Refuses a connection of another epoch. Only for [`To::Connection`].
    #[must_use]
    pub fn epoch(mut self, epoch: u64) -> Self {
        self.epoch = Some(epoch);
        self
    }

    fn headers(&self) -> Result<HeaderMap, Error> {
        let mut headers = HeaderMap::new();
        if let Some(key) = &self.key {
            headers.extend(header("idempotency-key", key)?);
        }
        if let Some(epoch) = self.epoch {
            headers.extend(header("if-match", &format!("\"{epoch}\""))?);
        }
        Ok(headers)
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
}

#[derive(Deserialize)]
struct StaleMark {
    #[serde(default)]
    stale: bool,
}

impl Client {
    /// Pushes a message.
    ///
    /// # Errors
    /// [`Error::Offline`] if there is no receiver, which is exact. See [`Error`] for the others. A
    /// push that reached only some receivers, or none that is connected, is no error:
    /// [`PushAnswer::outcome`] tells.
    pub async fn push(&self, to: To<'_>, push: &Push) -> Result<PushAnswer, Error> {
        Ok(self.push_checked(to, push).await?.answer)
    }

    /// Like [`push`](Self::push), and tells whether new clients may have been missed.
    ///
    /// # Errors
    /// Those of [`push`](Self::push).
    pub async fn push_checked(&self, to: To<'_>, push: &Push) -> Result<Checked<PushAnswer>, Error> {
        self.post(&to.path(), push, &push.body).await
    }

    /// Pushes one message to up to 10,000 users. The answer has a result for each of them.
    ///
    /// # Errors
    /// See [`Error`]. An offline user is no error here.
    pub async fn push_to_users<U: AsRef<str>>(&self, users: &[U], push: &Push) -> Result<UsersPushAnswer, Error> {
        Ok(self.push_to_users_checked(users, push).await?.answer)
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
        let PushBody { data, data_b64, event, ack, timeout_ms, devices, except, ttl_ms, rate_per_s } =
            push.body.clone();
        if rate_per_s > 0 {
            return Err(Error::argument("rate: only for messages to a topic or to everybody"));
        }
        let users = users.iter().map(|user| user.as_ref().to_owned()).collect();
        let body = UsersPushBody { users, data, data_b64, event, ack, timeout_ms, devices, except, ttl_ms };
        self.post("/v1/users:push", push, &body).await
    }

    async fn post<A: DeserializeOwned>(
        &self,
        path: &str,
        push: &Push,
        body: &impl Serialize,
    ) -> Result<Checked<A>, Error> {
        let fresh: Vec<_> = self.freshness.iter().map(|(name, value)| (*name, Some(value.as_str()))).collect();
        let call = Call {
            method: Method::POST,
            path: format!("{path}{}", query(&fresh)),
            body: json(body)?,
            headers: push.headers()?,
            within: self.within + Duration::from_millis(push.body.timeout_ms.unwrap_or(2000)),
            is_repeatable: push.key.is_some(),
        };
        let response = self.apis.send(&call).await?;
        Ok(Checked { answer: read(&call, &response)?, is_stale: read::<StaleMark>(&call, &response)?.stale })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
