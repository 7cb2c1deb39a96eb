//! Bodies of the requests to custom gateways, and of their answers. A `deliver_url` and a session
//! stream get the same fields. Names are those of the gateway's app.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde::ser::SerializeSeq;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;
use switchboard_directory::{ConnectionId, Epoch, Revision, scope};
use switchboard_wire::call::{Call, CallAnswer, CallOutcome, Interruption, Obstacle};
use switchboard_wire::delivery::{
    BroadcastFilter, BroadcastTotals, ClientReply, Delivery, DeliveryResult, Message, Payload,
    Publisher, Receipt, Recipients,
};
use switchboard_wire::legacy::EmptyPush;
use switchboard_wire::peer::{Ack, MissedPushes, ReplyError, TargetStatus};
use switchboard_wire::tagged::is_default;

/// Timeout that the libraries assume for a push that names none, in ms.
const USUAL_TIMEOUT_MS: u32 = 2000;

/// Kind of a delivery on a session stream. That of a push is the field with its receivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Connections,
    Topic,
    Topics,
    All,
    Session,
    Call,
    Missed,
    Release,
}

/// Delivery other than a push, with its kind.
#[derive(Serialize)]
pub(crate) struct WithKind<T> {
    pub(crate) kind: Kind,
    #[serde(flatten)]
    pub(crate) fields: T,
}

/// Push to connections, to topics, to all clients, or to the process.
#[derive(Default, Serialize)]
pub(crate) struct PushBody<'a> {
    #[serde(skip_serializing_if = "is_default")]
    kind: Option<Kind>,
    /// Whether the message may come again.
    #[serde(skip_serializing_if = "is_default")]
    keyed: bool,
    id: &'a str,
    #[serde(skip_serializing_if = "is_default", serialize_with = "as_texts")]
    connections: &'a [ConnectionId],
    #[serde(skip_serializing_if = "is_default")]
    topic: Option<&'a str>,
    #[serde(skip_serializing_if = "is_default")]
    topics: Vec<&'a str>,
    #[serde(skip_serializing_if = "is_default")]
    session: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    all: bool,
    #[serde(skip_serializing_if = "is_default")]
    devices: Vec<&'a str>,
    #[serde(skip_serializing_if = "is_default")]
    except: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    except_topics: Vec<&'a str>,
    #[serde(skip_serializing_if = "is_default")]
    rate_per_s: u32,
    #[serde(skip_serializing_if = "is_default")]
    event: Option<&'a str>,
    #[serde(skip_serializing_if = "is_default")]
    from: Option<Publisher<'a>>,
    #[serde(skip_serializing_if = "is_default")]
    volatile: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "is_default")]
    data_b64: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "is_default")]
    granted: Option<Revision>,
    /// Present if the sender waits for the acknowledgements of clients.
    #[serde(skip_serializing_if = "is_default")]
    ack: Option<Ack>,
    /// Time for the answer, without its way back.
    #[serde(skip_serializing_if = "is_default")]
    timeout_ms: Option<u32>,
}

impl<'a> PushBody<'a> {
    /// Creates the body of a delivery to the `deliver_url` of this session.
    pub(crate) fn for_url(epoch: Epoch, delivery: &'a Delivery) -> Self {
        Self {
            data_b64: delivery.message.data.base64(),
            ..Self::new(epoch, delivery)
        }
    }

    /// Creates the body of a delivery to this session, without a binary payload.
    pub(crate) fn new(epoch: Epoch, delivery: &'a Delivery) -> Self {
        let message = &*delivery.message;
        let content = Self::content(message);

        let Recipients::Broadcast(filter) = &delivery.to else {
            return Self {
                connections: delivery.connections(),
                granted: Some(delivery.granted),
                ..content
            };
        };
        if filter.is_for_process {
            return Self {
                session: Some(format!("s-{epoch}")),
                ..content
            };
        }

        let mut topics: Vec<_> = topics_of(message, filter).collect();
        let all = topics.is_empty();
        let topic = if topics.len() == 1 {
            topics.pop()
        } else {
            None
        };
        Self {
            topic,
            topics,
            all,
            devices: filter.devices.iter().map(|device| &**device).collect(),
            except: ids(&filter.except),
            except_topics: filter
                .except_topics
                .iter()
                .map(|topic| scope::bare(topic))
                .collect(),
            rate_per_s: filter.rate_per_s,
            ..content
        }
    }

    /// Adds `ack` and `timeout_ms` unless they are the usual ones, so that a process can answer in
    /// time when one client is slow. A `deliver_url` gets them only with `ack` `client`.
    pub(crate) fn with_ack_and_timeout(self, message: &Message) -> Self {
        let timeout_ms =
            (message.timeout_ms != USUAL_TIMEOUT_MS).then(|| answer_ms(message.timeout_ms));
        Self {
            ack: Some(message.ack).filter(|ack| *ack != Ack::Written),
            timeout_ms: self.timeout_ms.or(timeout_ms),
            ..self
        }
    }

    /// Adds the facts that a receiver of 0.4.0 derives from other fields.
    pub(crate) fn with_kind(self, message: &Message) -> Self {
        let kind = if self.session.is_some() {
            Kind::Session
        } else if self.topic.is_some() {
            Kind::Topic
        } else if !self.topics.is_empty() {
            Kind::Topics
        } else if self.all {
            Kind::All
        } else {
            Kind::Connections
        };

        Self {
            kind: Some(kind),
            keyed: message.is_keyed,
            ..self
        }
    }

    fn content(message: &'a Message) -> Self {
        // The data was read from JSON, so this can't fail. If it did, no data is better than wrong
        // data.
        let data = match &message.data {
            Payload::Json(json) => serde_json::from_slice(json).ok(),
            Payload::Base64(_) | Payload::Binary(_) => None,
        };
        let ack = Some(message.ack).filter(|ack| *ack == Ack::Client);
        let timeout_ms = ack.map(|_| answer_ms(message.timeout_ms));

        Self {
            id: &message.id,
            event: message.event.as_deref(),
            from: message.publisher(),
            volatile: message.is_volatile,
            data,
            ack,
            timeout_ms,
            ..Self::default()
        }
    }
}

/// Time for an answer, without its way back.
fn answer_ms(timeout_ms: u32) -> u32 {
    timeout_ms - (timeout_ms / 10).min(100)
}

/// Writes ids as [`ids`] has them, without an allocation.
fn as_texts<S: Serializer>(connections: &[ConnectionId], to: S) -> Result<S::Ok, S::Error> {
    let mut list = to.serialize_seq(Some(connections.len()))?;
    for id in connections {
        list.serialize_element(&format_args!("{id}"))?;
    }
    list.end()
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

/// Answer to a broadcast. A gateway may send any numbers, so each is cut before it is added.
#[derive(Deserialize)]
struct BroadcastAnswer {
    delivered: u64,
    #[serde(default)]
    acked: u64,
    #[serde(default)]
    failed: u64,
    #[serde(default)]
    excepted: u64,
    #[serde(default)]
    reply_errors: u64,
}

impl BroadcastAnswer {
    fn totals(&self, ack: Ack) -> BroadcastTotals {
        let cut = |count: u64| count.min(u32::MAX.into());
        let written = cut(self.delivered);
        let delivered = if ack == Ack::Client {
            self.acked.min(written)
        } else {
            written
        };

        BroadcastTotals {
            delivered,
            // A write without the acknowledgement that the sender wants counts as failed.
            failed: cut(self.failed) + written - delivered,
            excepted: cut(self.excepted),
            reply_errors: self.reply_errors.min(self.acked).min(delivered),
            ..BroadcastTotals::default()
        }
    }
}

/// Answer to a push to connections.
#[derive(Deserialize)]
struct PushAnswer<'a> {
    #[serde(borrow)]
    results: Vec<ConnectionResult<'a>>,
}

/// Result for one connection. Its reply stays text: a parser would refuse deep nesting or a large
/// number of one client, and with it the results of all.
#[derive(Deserialize)]
struct ConnectionResult<'a> {
    connection: String,
    status: TargetStatus,
    #[serde(default, borrow, deserialize_with = "also_null")]
    reply: Option<&'a RawValue>,
    #[serde(borrow)]
    reply_error: Option<&'a RawValue>,
}

/// Value of a field that is present, even if it is `null`.
fn also_null<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

/// Reads the answer to a [`PushBody`]. A connection without a result counts as gone.
pub(crate) fn result_of(delivery: &Delivery, answer: &[u8]) -> serde_json::Result<DeliveryResult> {
    if delivery.is_broadcast() {
        let answer: BroadcastAnswer = serde_json::from_slice(answer)?;
        return Ok(answer.totals(delivery.message.ack).into());
    }

    let PushAnswer { results } = serde_json::from_slice(answer)?;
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
fn reply_of(result: &ConnectionResult<'_>) -> Option<ClientReply> {
    let reply = result.reply.map(RawValue::get);
    if let Some(error) = result.reply_error
        && result.status == TargetStatus::Acked
        && reply.is_none_or(|reply| reply == "null")
    {
        let error = serde_json::from_str(error.get()).unwrap_or(ReplyError::Missing);
        return Some(Err(error));
    }

    reply.map(|reply| Ok(Arc::from(reply)))
}

/// Call to a connection.
#[derive(Serialize)]
pub(crate) struct CallBody<'a> {
    id: &'a str,
    connection: String,
    granted: Revision,
    event: Option<&'a str>,
    data: Option<&'a RawValue>,
    timeout_ms: u32,
}

impl<'a> CallBody<'a> {
    pub(crate) fn new(call: &'a Call) -> Self {
        let message = &call.message;
        let data = match &message.data {
            Payload::Json(json) => serde_json::from_slice(json).ok(),
            Payload::Base64(_) | Payload::Binary(_) => None,
        };

        Self {
            id: &message.id,
            connection: call.to.to_string(),
            granted: call.granted,
            event: message.event.as_deref(),
            data,
            timeout_ms: message.timeout_ms,
        }
    }

    /// Form for a receiver that has asked for no kinds.
    pub(crate) fn without_kind(self) -> EmptyPush<'a, Self> {
        EmptyPush::of_call(self.id, self)
    }
}

#[derive(Deserialize)]
struct CallAnswerBody<'a> {
    #[serde(borrow)]
    call: Option<CallAnswerFields<'a>>,
}

#[derive(Deserialize)]
struct CallAnswerFields<'a> {
    status: CallStatus,
    #[serde(borrow)]
    reply: Option<&'a RawValue>,
    #[serde(borrow)]
    error: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum CallStatus {
    Answered,
    Gone,
    Fenced,
    Unsupported,
    Busy,
    Timeout,
    Disconnected,
}

/// Reads the answer to a [`CallBody`]. One without `call` shows that nothing was written.
pub(crate) fn outcome_of(answer: &[u8]) -> CallOutcome {
    let fields = match serde_json::from_slice(answer) {
        Ok(CallAnswerBody { call: Some(fields) }) => fields,
        Ok(CallAnswerBody { call: None }) => return Obstacle::UnsupportedGateway.into(),
        Err(_) if answer.trim_ascii().is_empty() => return Obstacle::UnsupportedGateway.into(),
        Err(_) => return Interruption::GatewayLost.into(),
    };

    match fields.status {
        CallStatus::Answered => CallOutcome::Answered(CallAnswer::of(fields.reply, fields.error)),
        CallStatus::Gone => Obstacle::Gone.into(),
        CallStatus::Fenced => Obstacle::Fenced.into(),
        CallStatus::Unsupported => Obstacle::UnsupportedClient.into(),
        CallStatus::Busy => Obstacle::Busy.into(),
        CallStatus::Timeout => Interruption::Timeout.into(),
        CallStatus::Disconnected => Interruption::Disconnected.into(),
    }
}
