//! Subscription of a bridge to a channel. Every bridge has one, so that it can take over from the
//! reader without a gap.
//!
//! Bridges talk on a control channel, to which the same connection subscribes: `mark TEXT` is a
//! mark, and `settled TEXT COUNT` is the reader's place. Without the right to that channel a
//! successor begins with the next message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use metrics::counter;
use redis::aio::{PubSub, PubSubSink};
use redis::{Msg, RedisError, RedisResult, Value, cmd};
use switchboard_deadline::Deadline;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::random;
use tokio::sync::Notify;

use super::backlog::{Backlog, BacklogPosition};
use super::glob;
use super::server::{ANSWER_TIMEOUT, Connection, RedisServer, late};
use crate::backoff::{self, BACKOFF};
use crate::delivery::{DeliveryLimits, Outcome};
use crate::error::explained;
use crate::health::PartHealth;
use crate::message::{Content, Message};

/// Interval of pings, which find a dead connection.
const PING_EVERY: Duration = Duration::from_secs(10);

/// Start of all control channels, and text between their group and their source.
const CONTROL_PREFIX: &str = "{switchboard:";
const CONTROL_INFIX: &str = "}:marks:";

/// Subscription to a channel, or to a pattern of channels.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) server: RedisServer,
    pub(super) name: String,
    control: String,
    /// Sources that get a message which this one gets, too.
    preferred: Vec<String>,
    pub(super) backlog: Lock<Backlog>,
    /// Signal for the reader that the backlog has changed.
    pub(super) arrival: Notify,
    /// Whether Redis has allowed the control channel.
    pub(super) has_marks: AtomicBool,
    /// Signal that the first attempt to subscribe has ended.
    pub(super) attempted: Notify,
    overload: LogThrottle,
}

impl Subscription {
    /// Prepares the subscription to one of `all` sources.
    pub(super) fn new(
        server: RedisServer,
        group: &str,
        name: &str,
        all: &[String],
        limits: DeliveryLimits,
    ) -> Self {
        Self {
            server,
            name: name.to_owned(),
            control: format!("{CONTROL_PREFIX}{group}{CONTROL_INFIX}{name}"),
            preferred: all
                .iter()
                .filter(|other| other.as_str() < name)
                .cloned()
                .collect(),
            backlog: Lock::new(Backlog::new(limits)),
            arrival: Notify::new(),
            has_marks: AtomicBool::new(false),
            attempted: Notify::new(),
            overload: LogThrottle::default(),
        }
    }

    /// Fills the backlog for ever.
    pub(super) async fn run(self: Arc<Self>, health: PartHealth) {
        let mut backoff = BACKOFF;
        loop {
            let subscribed = self.subscribe().await;
            self.attempted.notify_one();

            match subscribed {
                Ok(channel) => {
                    health.works();
                    backoff.reset();

                    let error = self.receive(channel).await;
                    counter!("switchboard_bridge_interruptions_total").increment(1);
                    health.fails(&format!(
                        "{error}; messages of {:?} are lost until the next connection",
                        self.name
                    ));
                }
                Err(error) => health.fails(&explained(&error)),
            }
            backoff::pause(&mut backoff).await;
        }
    }

    async fn subscribe(&self) -> RedisResult<PubSub> {
        let mut channel = self.server.subscribe(&self.name).await?;
        self.backlog.lock().mark(None);

        let marked = async {
            Deadline::after(ANSWER_TIMEOUT)
                .limit(channel.subscribe(&self.control))
                .await
                .map_err(late)??;
            self.mark(&self.server.connect().await?).await
        };
        match marked.await {
            Ok(_) => self.has_marks.store(true, Ordering::Relaxed),
            // Refusals have a code, and failures of the connection have none.
            Err(error) if error.code().is_some() => {
                self.has_marks.store(false, Ordering::Relaxed);
                let channel = &self.control;
                let error = error.to_string();
                tracing::warn!(
                    channel,
                    error,
                    "without this channel, messages are lost when another bridge takes over"
                );
            }
            Err(error) => return Err(error),
        }
        Ok(channel)
    }

    /// Publishes a new mark, and returns it.
    pub(super) async fn mark(&self, connection: &Connection) -> RedisResult<String> {
        let mark = random::nonce();
        connection
            .send::<Value>(
                cmd("PUBLISH")
                    .arg(&self.control)
                    .arg(format!("mark {mark}")),
            )
            .await?;
        Ok(mark)
    }

    /// Tells the other bridges that all messages before a place have an outcome.
    pub(super) async fn report(
        &self,
        connection: &Connection,
        BacklogPosition { mark, count }: &BacklogPosition,
    ) -> RedisResult<()> {
        connection
            .send::<Value>(
                cmd("PUBLISH")
                    .arg(&self.control)
                    .arg(format!("settled {mark} {count}")),
            )
            .await
            .map(drop)
    }

    /// Takes messages until the connection breaks. The client would queue them without a limit.
    async fn receive(&self, channel: PubSub) -> RedisError {
        let (control, mut messages) = channel.split();
        let received = async {
            while let Some(message) = messages.next().await {
                self.take(&message);
                self.arrival.notify_one();
            }
            std::io::Error::from(std::io::ErrorKind::ConnectionReset).into()
        };

        tokio::select! {
            biased;
            error = received => error,
            error = keep_pinging(control) => error,
        }
    }

    fn take(&self, received: &Msg) {
        let bytes: Vec<u8> = received.get_channel().unwrap_or_default();
        let channel = String::from_utf8_lossy(&bytes);
        let mut backlog = self.backlog.lock();

        if channel.starts_with(CONTROL_PREFIX) && channel.contains(CONTROL_INFIX) {
            // The pattern `*` matches all control channels.
            if !received.from_pattern() {
                apply_control(
                    &mut backlog,
                    &String::from_utf8_lossy(received.get_payload_bytes()),
                );
            }
            return;
        }
        if self
            .preferred
            .iter()
            .any(|other| glob::covers(other, &bytes))
        {
            backlog.skip();
            return;
        }

        let message = Message {
            channel: channel.into(),
            place: String::new(),
            identity: String::new(),
            key: None,
            headers: Vec::new(),
            content: Content::Payload(received.get_payload_bytes().to_vec()),
        };
        if !backlog.add(message) {
            self.count_dropped(1);
        }
    }

    /// Counts messages for which the backlog had no room.
    pub(super) fn count_dropped(&self, count: u64) {
        Outcome::Dropped.count(count);
        if self.overload.is_due() {
            tracing::warn!(
                channel = self.name,
                "messages arrive faster than they can be pushed, and are dropped"
            );
        }
    }
}

/// Applies a message of the control channel.
fn apply_control(backlog: &mut Backlog, text: &str) {
    match text.split(' ').collect::<Vec<_>>()[..] {
        ["mark", mark] => backlog.mark(Some(mark.to_owned())),
        ["settled", mark, count] => {
            backlog.settle_before(&BacklogPosition {
                mark: mark.to_owned(),
                count: count.parse().unwrap_or(0),
            });
        }
        _ => {}
    }
}

async fn keep_pinging(mut control: PubSubSink) -> RedisError {
    loop {
        tokio::time::sleep(PING_EVERY).await;
        let pong = Deadline::after(ANSWER_TIMEOUT)
            .limit(control.ping::<Value>())
            .await;
        if let Err(error) = pong.map_err(late).flatten() {
            return error;
        }
    }
}
