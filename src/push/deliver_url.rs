//! Delivery by HTTP to custom gateways.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Epoch};
use switchboard_runtime::net::http::{Client, ClientError, without_secrets};
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::delivery::{
    Batch, BroadcastFilter, BroadcastTotals, ClientReply, Delivery, DeliveryFailure, DeliveryResult, Message, Payload,
    Receipt, Recipients,
};
use switchboard_wire::http::{DeliverAnswer, DeliverBody, DeliverResult};
use switchboard_wire::peer::{Ack, ReplyError, TargetStatus};

use crate::recovery::backlog::Backlogs;
use crate::trace::{self, Trace, log_traced};
use crate::view::View;

/// Session and `deliver_url` of a custom gateway.
pub(super) type Destination<'a> = (Epoch, &'a str);

/// Reason why a request may not have reached its gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The URL can't be used, or leads to a refused destination.
    Unusable,
    /// There is no connection.
    Unreachable,
    /// No connection was accepted in time.
    Unaccepted,
    /// The connection broke, or a proxy has answered.
    Broken,
    /// No answer came in time.
    Silent,
}

impl Failure {
    /// Whether the request has taken all of its time.
    pub(crate) fn is_stall(self) -> bool {
        matches!(self, Self::Unaccepted | Self::Silent)
    }
}

/// Body of a request, with the terms of its answer.
#[derive(Serialize)]
struct DeliveryRequest<'a> {
    #[serde(flatten)]
    body: &'a DeliverBody,
    /// Present if the sender waits for the acknowledgements of clients.
    #[serde(flatten)]
    terms: Option<AckTerms>,
}

#[derive(Serialize)]
struct AckTerms {
    ack: Ack,
    /// Time for the answer, without its way back.
    timeout_ms: u32,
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

/// Client of all custom gateways.
#[derive(Debug)]
pub(super) struct CustomGateways {
    backlogs: Arc<Backlogs>,
    tasks: TaskSet,
}

impl CustomGateways {
    pub(super) fn new(http: Client, view: Arc<dyn View>, process: Arc<str>) -> Self {
        let tasks = TaskSet::new("notices of missed pushes");
        Self { backlogs: Arc::new(Backlogs::new(http, view, process)), tasks }
    }

    /// Posts messages to one gateway, and returns one result for each. Requests may overtake each
    /// other, so a message waits for the answers to earlier ones with the same recipients. After a
    /// broadcast without an answer no further one is sent.
    pub(super) async fn deliver(
        &self,
        to: Destination<'_>,
        deliveries: &[Delivery],
        trace: Option<&Arc<Trace>>,
    ) -> Batch<DeliveryResult> {
        let (trace, mut is_lost) = (trace.map(Arc::as_ref), false);
        let mut results = Batch::from_elem(DeliveryFailure::NotSent.into(), deliveries.len());
        for wave in waves(deliveries) {
            let posts = wave.iter().map(|position| &deliveries[*position]).map(async |delivery| match &delivery.to {
                Recipients::Broadcast(_) if is_lost => {
                    let body = broadcast(&delivery.message, DeliverBody::default());
                    self.backlogs.add(to, &body, trace, Failure::Unreachable, &self.tasks);
                    Err(DeliveryFailure::NotSent)
                }
                Recipients::Broadcast(filter) => self.broadcast(to, &delivery.message, filter, trace).await,
                _ => self.deliver_to_named(to, delivery, trace).await,
            });
            for (position, result) in wave.iter().zip(join_all(posts).await) {
                is_lost |= result.is_err();
                results[*position] = result.unwrap_or_else(DeliveryResult::from);
            }
        }
        results
    }

    /// Posts a message for connections. A connection without a result counts as gone.
    async fn deliver_to_named(
        &self,
        to: Destination<'_>,
        delivery: &Delivery,
        trace: Option<&Trace>,
    ) -> Result<DeliveryResult, DeliveryFailure> {
        let connections = delivery.connections().iter().map(ToString::to_string).collect();
        let body = DeliverBody { connections, granted: Some(delivery.granted), ..body(&delivery.message) };
        let answer: DeliverAnswer = self.post(to, &delivery.message, &body, trace).await?;
        let results: HashMap<_, _> = answer.results.iter().map(|result| (&result.connection, result)).collect();
        let receipt = |(id, text): (&ConnectionId, &String)| match results.get(text) {
            Some(result) => Receipt { reply: reply_of(result), ..Receipt::new(*id, result.status) },
            None => Receipt::new(*id, TargetStatus::Gone),
        };
        Ok(delivery.connections().iter().zip(&body.connections).map(receipt).collect())
    }

    /// Posts a broadcast. The gateway knows the recipients.
    async fn broadcast(
        &self,
        to: Destination<'_>,
        message: &Message,
        BroadcastFilter { devices, except, rate_per_s }: &BroadcastFilter,
        trace: Option<&Trace>,
    ) -> Result<DeliveryResult, DeliveryFailure> {
        let body = DeliverBody {
            devices: devices.iter().map(ToString::to_string).collect(),
            except: except.iter().map(ToString::to_string).collect(),
            rate_per_s: Some(*rate_per_s).filter(|rate| *rate > 0),
            ..broadcast(message, body(message))
        };
        let BroadcastAnswer { delivered, acked, failed, excepted, reply_errors } =
            self.post(to, message, &body, trace).await?;
        let [written, failed, excepted] = [delivered, failed, excepted].map(|told| told.min(u32::MAX.into()));
        let delivered = if message.ack == Ack::Client { acked.min(written) } else { written };
        let (failed, reply_errors) = (failed + written - delivered, reply_errors.min(acked).min(delivered));
        Ok(BroadcastTotals { delivered, failed, excepted, reply_errors, ..BroadcastTotals::default() }.into())
    }

    async fn post<A: DeserializeOwned>(
        &self,
        to @ (epoch, url): Destination<'_>,
        &Message { ack, timeout_ms: within, .. }: &Message,
        body: &DeliverBody,
        trace: Option<&Trace>,
    ) -> Result<A, DeliveryFailure> {
        let terms = (ack == Ack::Client).then_some(AckTerms { ack, timeout_ms: within - (within / 10).min(100) });
        let request = DeliveryRequest { body, terms };
        let answer = match self.backlogs.is_stalled(epoch).await {
            true => Err(Failure::Unreachable),
            false => post(&self.backlogs.http, url, &request, trace, Duration::from_millis(within.into())).await,
        };
        match answer {
            Ok(Some(answer)) => serde_json::from_slice(&answer).map_err(|error| {
                let url = without_secrets(url);
                log_traced!(DEBUG, trace, url, %error, "a deliver_url gave an answer that can't be read");
                DeliveryFailure::NoAnswer
            }),
            Ok(None) => Err(DeliveryFailure::NoAnswer),
            Err(failure) => {
                self.backlogs.add(to, body, trace, failure, &self.tasks);
                let is_unsent = matches!(failure, Failure::Unusable | Failure::Unreachable | Failure::Unaccepted);
                Err(if is_unsent { DeliveryFailure::NotSent } else { DeliveryFailure::NoAnswer })
            }
        }
    }
}

/// Positions of deliveries in groups whose members share no recipient. Each recipient has its
/// messages in the order of the groups.
fn waves(deliveries: &[Delivery]) -> Vec<Vec<usize>> {
    let (mut waves, mut next_of) = (Vec::<Vec<usize>>::new(), HashMap::new());
    for (position, delivery) in deliveries.iter().enumerate() {
        let after = delivery.connections().iter().map(|id| next_of.get(id).copied().unwrap_or(0)).max();
        let wave = after.unwrap_or(waves.len());
        next_of.extend(delivery.connections().iter().map(|id| (id, wave + 1)));
        waves.resize(waves.len().max(wave + 1), Vec::new());
        waves[wave].push(position);
    }
    waves
}

/// Reply in the result for one connection, or the reason why an acknowledgement lacks it.
fn reply_of(result: &DeliverResult) -> Option<ClientReply> {
    let reply = result.more.get("reply");
    let error = result.more.get("reply_error").filter(|error| !error.is_null() && result.status == TargetStatus::Acked);
    match error {
        Some(error) if reply.is_none_or(serde_json::Value::is_null) => {
            Some(Err(ReplyError::deserialize(error).unwrap_or(ReplyError::Missing)))
        }
        _ => reply.map(|reply| Ok(reply.to_string().into())),
    }
}

/// Posts JSON. Returns the body of the answer, or `None` if the gateway has refused the request.
pub(crate) async fn post(
    http: &Client,
    url: &str,
    body: &impl Serialize,
    trace: Option<&Trace>,
    within: Duration,
) -> Result<Option<Vec<u8>>, Failure> {
    const OF_PROXIES: [StatusCode; 3] =
        [StatusCode::BAD_GATEWAY, StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];
    let body = serde_json::to_vec(body).expect("the body has a JSON form");
    let deadline = Deadline::after(within);
    match http.request(Method::POST, url, json_headers(trace), body.into(), within).await {
        Ok(answer) if answer.status.is_success() => Ok(Some(answer.body.into())),
        Ok(answer) => {
            let url = without_secrets(url);
            log_traced!(DEBUG, trace, url, status = %answer.status, "a deliver_url refused a push");
            if OF_PROXIES.contains(&answer.status) { Err(Failure::Broken) } else { Ok(None) }
        }
        Err(error) => {
            log_traced!(DEBUG, trace, url = without_secrets(url), %error, "a deliver_url did not answer");
            match error {
                ClientError::TooLarge { .. } => Ok(None),
                ClientError::Url { .. } | ClientError::Forbidden { .. } => Err(Failure::Unusable),
                ClientError::Connect { .. } if deadline.has_passed() => Err(Failure::Unaccepted),
                ClientError::Connect { .. } => Err(Failure::Unreachable),
                ClientError::Broken { .. } => Err(Failure::Broken),
                ClientError::Timeout { .. } => Err(Failure::Silent),
            }
        }
    }
}

/// Headers of a request to a custom gateway.
pub(crate) fn json_headers(trace: Option<&Trace>) -> HeaderMap {
    let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    if let Some(trace) = trace {
        trace::add_headers(trace, &mut headers);
    }
    headers
}

/// Adds the audience of a broadcast to a body.
fn broadcast(message: &Message, body: DeliverBody) -> DeliverBody {
    DeliverBody { topic: message.topic.as_deref().map(str::to_owned), all: message.topic.is_none(), ..body }
}

fn body(message: &Message) -> DeliverBody {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (data, data_b64) = match &message.data {
        // The data was read from JSON, so this can't fail. If it did, no data is better than wrong
        // data.
        Payload::Json(json) => (RawValue::from_string(text(json)).ok(), None),
        Payload::Base64(base64) => (None, Some(text(base64))),
    };
    let event = message.event.as_deref().map(str::to_owned);
    DeliverBody { id: message.id.to_string(), event, data, data_b64, ..DeliverBody::default() }
}
