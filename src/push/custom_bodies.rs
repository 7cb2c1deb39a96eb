//! Bodies of the requests to custom gateways, and of their answers. A `deliver_url` and a session
//! stream get the same fields. Names are those of the gateway's app.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde::Serialize;
use serde_json::value::RawValue;
use switchboard_directory::{ConnectionId, Epoch, scope};
use switchboard_runtime::random;
use switchboard_wire::call::{Call, CallAnswer, CallOutcome, Interruption, Obstacle};
use switchboard_wire::delivery::{
    BroadcastFilter, BroadcastTotals, ClientReply, Delivery, DeliveryResult, Message, Payload,
    Receipt, Recipients,
};
use switchboard_wire::peer::{Ack, MissedPushes, TargetStatus};
use switchboard_wire::session_stream::{
    BroadcastResult, CallResultBody, CallStatus, ConnectionResult, ConnectionResults,
    Delivery as Body, DeliveryKind,
};

/// Timeout that the libraries assume for a push that names none, in ms.
const USUAL_TIMEOUT_MS: u32 = 2000;

/// Notice or release, with its kind.
#[derive(Serialize)]
pub(crate) struct WithKind<T> {
    pub(crate) kind: DeliveryKind,
    #[serde(flatten)]
    pub(crate) fields: T,
}

/// Call or notice for a `deliver_url`. It poses as a push to no connections, and so is harmless to
/// a gateway that knows only pushes.
#[derive(Serialize)]
pub(crate) struct EmptyPush<'a> {
    id: Box<str>,
    connections: [(); 0],
    data: (),
    #[serde(skip_serializing_if = "Option::is_none")]
    call: Option<Body<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    missed: Option<&'a MissedPushes>,
}

/// Body of a notice of missed pushes to a `deliver_url`.
pub(crate) fn notice_for_url(missed: &MissedPushes) -> EmptyPush<'_> {
    EmptyPush {
        id: random::nonce_after("m-"),
        connections: [],
        data: (),
        call: None,
        missed: Some(missed),
    }
}

/// Body of a push to the `deliver_url` of this session.
pub(crate) fn push_for_url(epoch: Epoch, delivery: &Delivery) -> Body<'_> {
    Body {
        data_b64: delivery.message.data.base64(),
        ..push(epoch, delivery)
    }
}

/// Body of a push on the stream of this session, without a binary payload.
///
/// It has `ack` and `timeout_ms` unless they are the usual ones, so that a process can answer in
/// time when one client is slow. A `deliver_url` gets them only with `ack` `client`.
pub(crate) fn push_for_stream(epoch: Epoch, delivery: &Delivery) -> Body<'_> {
    let message = &delivery.message;
    let mut body = push(epoch, delivery);
    body.ack = message.ack;
    if message.timeout_ms != USUAL_TIMEOUT_MS {
        body.timeout_ms = Some(answer_ms(message.timeout_ms));
    }

    body.kind = Some(body.kind_of_push());
    body.keyed = message.is_keyed;
    if let Recipients::Broadcast(filter) = &delivery.to {
        body.cutoff = filter.cutoff_ms;
    }
    body
}

/// Push to connections, to topics, to all clients, or to the process.
fn push(epoch: Epoch, delivery: &Delivery) -> Body<'_> {
    let message = &*delivery.message;
    let mut body = content(message);
    body.from = message.publisher();
    body.volatile = message.is_volatile;
    if message.ack == Ack::Client {
        body.ack = Ack::Client;
        body.timeout_ms = Some(answer_ms(message.timeout_ms));
    }

    match &delivery.to {
        Recipients::Broadcast(filter) if filter.is_for_process => {
            body.session = Some(format!("s-{epoch}"));
        }
        Recipients::Broadcast(filter) => add_audience(&mut body, message, filter),
        _ => {
            body.connections = ids(delivery.connections());
            body.granted = Some(delivery.granted);
        }
    }
    body
}

fn add_audience<'a>(body: &mut Body<'a>, message: &'a Message, filter: &'a BroadcastFilter) {
    body.topics = topics_of(message, filter).map(Cow::from).collect();
    body.all = body.topics.is_empty();
    if body.topics.len() == 1 {
        body.topic = body.topics.pop();
    }

    let except_topics = filter.except_topics.iter().map(|topic| scope::bare(topic));
    body.except_topics = except_topics.map(Cow::from).collect();
    body.except = ids(&filter.except);
    body.devices = filter.devices.iter().map(|d| Cow::from(&**d)).collect();
    body.rate_per_s = filter.rate_per_s;
}

/// Fields that pushes and calls have.
fn content(message: &Message) -> Body<'_> {
    // The data was read from JSON, so this can't fail. If it did, no data is better than wrong
    // data.
    let data: Option<&RawValue> = match &message.data {
        Payload::Json(json) => serde_json::from_slice(json).ok(),
        Payload::Base64(_) | Payload::Binary(_) => None,
    };

    Body {
        id: Cow::from(&*message.id),
        event: message.event.as_deref().map(Cow::from),
        data: data.map(Cow::Borrowed),
        ..Body::default()
    }
}

/// Time for an answer, without its way back.
fn answer_ms(timeout_ms: u32) -> u32 {
    timeout_ms - (timeout_ms / 10).min(100)
}

pub(crate) fn ids(connections: &[ConnectionId]) -> Vec<String> {
    connections.iter().map(ToString::to_string).collect()
}

/// Topics of a broadcast; none if it goes to all clients.
fn topics_of<'a>(
    message: &'a Message,
    filter: &'a BroadcastFilter,
) -> impl Iterator<Item = &'a str> {
    message
        .topic
        .iter()
        .chain(&filter.more_topics)
        .map(|topic| scope::bare(topic))
        .filter(|topic| !topic.is_empty())
}

/// Clients that miss a delivery which fails.
pub(crate) fn receivers(delivery: &Delivery) -> MissedPushes {
    match &delivery.to {
        Recipients::Broadcast(filter) => {
            let topics: BTreeSet<_> = topics_of(&delivery.message, filter)
                .map(Into::into)
                .collect();
            MissedPushes {
                all: topics.is_empty() && !filter.is_for_process,
                topics,
                ..MissedPushes::default()
            }
        }
        _ => MissedPushes {
            connections: ids(delivery.connections()).into_iter().collect(),
            ..MissedPushes::default()
        },
    }
}

/// Totals of a broadcast. A gateway may send any numbers, so each is cut before it is added.
fn totals_of(result: &BroadcastResult, ack: Ack) -> BroadcastTotals {
    let cut = |count: u64| count.min(u32::MAX.into());
    let written = cut(result.delivered);
    let delivered = if ack == Ack::Client {
        result.acked.min(written)
    } else {
        written
    };

    BroadcastTotals {
        delivered,
        // A write without the acknowledgement that the sender wants counts as failed.
        failed: cut(result.failed) + written - delivered,
        excepted: cut(result.excepted),
        reply_errors: result.reply_errors.min(result.acked).min(delivered),
        ..BroadcastTotals::default()
    }
}

/// Reads the answer to a push. A connection without a result counts as gone.
pub(crate) fn result_of(delivery: &Delivery, answer: &[u8]) -> serde_json::Result<DeliveryResult> {
    if delivery.is_broadcast() {
        let result = serde_json::from_slice(answer)?;
        return Ok(totals_of(&result, delivery.message.ack).into());
    }

    let ConnectionResults { results } = serde_json::from_slice(answer)?;
    let results: HashMap<ConnectionId, _> = results
        .iter()
        .filter_map(|result| Some((result.connection.parse().ok()?, result)))
        .collect();

    let receipt = |id: &ConnectionId| match results.get(id) {
        Some(result) => Receipt {
            reply: reply_of(result),
            ..Receipt::new(*id, result.status)
        },
        None => Receipt::new(*id, TargetStatus::Gone),
    };
    Ok(delivery.connections().iter().map(receipt).collect())
}

/// Reply in the result for one connection, or the reason why an acknowledgement lacks it.
fn reply_of(result: &ConnectionResult) -> Option<ClientReply> {
    let reply = result.reply.as_deref().map(RawValue::get);
    if let Some(error) = result.reply_error
        && result.status == TargetStatus::Acked
        && reply.is_none_or(|reply| reply == "null")
    {
        return Some(Err(error));
    }

    reply.map(|reply| Ok(Arc::from(reply)))
}

/// Body of a call on a session stream.
pub(crate) fn call_for_stream(call: &Call) -> Body<'_> {
    Body {
        kind: Some(DeliveryKind::Call),
        ..call_fields(call)
    }
}

/// Body of a call to a `deliver_url`.
pub(crate) fn call_for_url(call: &Call) -> EmptyPush<'_> {
    EmptyPush {
        id: (*call.message.id).into(),
        connections: [],
        data: (),
        call: Some(call_fields(call)),
        missed: None,
    }
}

fn call_fields(call: &Call) -> Body<'_> {
    let mut body = content(&call.message);
    body.data.get_or_insert(Cow::Borrowed(RawValue::NULL));
    body.connection = call.to.to_string();
    body.granted = Some(call.granted);
    body.timeout_ms = Some(call.message.timeout_ms);
    body
}

/// Reads the answer to a call. One without `call` shows that nothing was written.
pub(crate) fn outcome_of(answer: &[u8]) -> CallOutcome {
    let fields = match serde_json::from_slice(answer) {
        Ok(CallResultBody { call: Some(fields) }) => fields,
        Ok(CallResultBody { call: None }) => return Obstacle::UnsupportedGateway.into(),
        Err(_) if answer.trim_ascii().is_empty() => return Obstacle::UnsupportedGateway.into(),
        Err(_) => return Interruption::GatewayLost.into(),
    };

    match fields.status {
        CallStatus::Answered => CallOutcome::Answered(CallAnswer::of(
            fields.reply.as_deref(),
            fields.error.as_deref(),
        )),
        CallStatus::Gone => Obstacle::Gone.into(),
        CallStatus::Fenced => Obstacle::Fenced.into(),
        CallStatus::Unsupported => Obstacle::UnsupportedClient.into(),
        CallStatus::Busy => Obstacle::Busy.into(),
        CallStatus::Timeout => Interruption::Timeout.into(),
        CallStatus::Disconnected => Interruption::Disconnected.into(),
    }
}
