//! Client events of the Pusher protocol from releases up to 0.4.0, which name no sender.
//!
//! Such an event leaves out exactly one connection, which is its sender. An event that a service
//! triggers at these releases with such a name and a `socket_id` looks the same, and gets a sender,
//! too: a receiver then trusts it too little, and not too much.

use std::sync::Arc;

use switchboard_directory::{ConnectionId, scope};

use crate::delivery::{Delivery, DeliveryBatch, PusherOrigin, Recipients};
use crate::receipt::Ack;

/// Timeout of all events of the Pusher protocol in these releases, in ms.
const TIMEOUT_MS: u32 = 500;

/// User of a sender in a private channel.
const UNKNOWN_USER: &str = "pusher:";

/// Gives the client events in a batch their senders.
pub(super) fn with_senders(mut batch: DeliveryBatch) -> DeliveryBatch {
    for delivery in &mut batch.deliveries {
        let Some(connection) = unnamed_sender(delivery) else {
            continue;
        };

        let message = Arc::make_mut(&mut delivery.message);
        message.pusher_origin = Some(PusherOrigin::Client);
        message.sender_connection = Some(connection);
        message.sender.get_or_insert_with(|| UNKNOWN_USER.into());
    }
    batch
}

fn unnamed_sender(Delivery { message, to, .. }: &Delivery) -> Option<ConnectionId> {
    let Recipients::Broadcast(filter) = to else {
        return None;
    };
    let [connection] = filter.except[..] else {
        return None;
    };
    let (app, channel) = scope::split(message.topic.as_deref()?);

    let is_unnamed = message.pusher_origin.is_none() && message.sender_connection.is_none();
    let is_event = app.is_some() && message.ack == Ack::None && message.timeout_ms == TIMEOUT_MS;
    let may_be_of_client = message.sender.is_some() || channel.starts_with("private-");
    let has_prefix = message.event.as_deref()?.starts_with("client-");
    (is_unnamed && is_event && may_be_of_client && has_prefix).then_some(connection)
}
