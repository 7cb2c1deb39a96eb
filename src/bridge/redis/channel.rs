//! Messages of Redis channels. Redis keeps none for a subscriber that is away, so a message is
//! pushed at most once.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use metrics::counter;
use redis::aio::PubSub;
use redis::{Msg, RedisResult};
use switchboard_deadline::Deadline;
use switchboard_runtime::chance;
use switchboard_runtime::net::LogThrottle;
use tokio_util::sync::CancellationToken;

use super::leases::LeaseEnd;
use super::server::{RedisServer, WITHIN, late};
use crate::backoff::Backoff;
use crate::delivery::Deliveries;
use crate::health::PartHealth;
use crate::message::{Content, Message};

/// Interval of pings, which find a dead connection.
const PING_EVERY: Duration = Duration::from_secs(10);

/// Channel, or pattern of channels, to read.
#[derive(Debug, Clone)]
pub(super) struct ChannelSource {
    pub(super) server: RedisServer,
    pub(super) name: String,
    /// End of the lease, after which another bridge may have subscribed.
    pub(super) lease: LeaseEnd,
}

/// Reads a channel until `stop`, and then settles all messages that arrived.
pub(super) async fn run(
    source: ChannelSource,
    mut deliveries: Deliveries<()>,
    health: PartHealth,
    stop: CancellationToken,
) {
    let (mut backoff, overload) = (Backoff::default(), LogThrottle::default());
    while !stop.is_cancelled() {
        let subscribed = tokio::select! {
            subscribed = source.server.subscribe(&source.name) => subscribed,
            () = settle(&mut deliveries) => continue,
        };
        let problem = match subscribed {
            Ok(channel) => {
                health.works();
                backoff = Backoff::default();
                match source.pass_on(channel, &mut deliveries, &overload, &stop).await {
                    Ok(()) => break,
                    Err(error) => format!("{error}; messages of {:?} are lost until the next connection", source.name),
                }
            }
            Err(error) => error.to_string(),
        };
        health.fails(&problem);
        tokio::select! {
            () = backoff.pause() => {}
            () = settle(&mut deliveries) => {}
        }
    }
    while deliveries.count() > 0 {
        deliveries.settled().await;
    }
}

/// Lets deliveries go on while something else is waited for.
async fn settle(deliveries: &mut Deliveries<()>) {
    loop {
        deliveries.settled().await;
    }
}

impl ChannelSource {
    /// Passes on messages until `stop` or the end of the lease.
    async fn pass_on(
        &self,
        channel: PubSub,
        deliveries: &mut Deliveries<()>,
        overload: &LogThrottle,
        stop: &CancellationToken,
    ) -> RedisResult<()> {
        let (mut control, mut messages) = channel.split();
        let mut pings = tokio::time::interval(PING_EVERY);
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = deliveries.settled() => {}
                // The client has no limit of its own, so messages are always taken.
                message = messages.next() => {
                    let Some(message) = message else { return Err(broken()) };
                    if !self.lease.is_ahead() {
                        return Err(std::io::Error::other("the lease of this bridge is over").into());
                    }
                    if deliveries.has_room() {
                        deliveries.add(received(&message), ());
                    } else {
                        counter!("switchboard_bridge_messages_total", "outcome" => "dropped").increment(1);
                        if overload.is_due() {
                            tracing::warn!(channel = self.name, "messages arrive faster than they can be pushed, and are dropped");
                        }
                    }
                }
                _ = pings.tick() => {
                    let pong = Deadline::after(WITHIN).limit(control.ping::<redis::Value>());
                    pong.await.map_err(late)??;
                }
            }
        }
    }
}

fn broken() -> redis::RedisError {
    std::io::Error::from(std::io::ErrorKind::ConnectionReset).into()
}

fn received(message: &Msg) -> Message {
    Message {
        channel: Arc::from(message.get_channel_name()),
        place: String::new(),
        // Nobody else repeats this message.
        identity: chance::nonce(),
        key: None,
        headers: Vec::new(),
        content: Content::Payload(message.get_payload_bytes().to_vec()),
    }
}
