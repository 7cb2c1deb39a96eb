//! Delivery by HTTP to custom gateways.

use std::collections::HashMap;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use switchboard_runtime::net::http::{Client, without_secrets};
use switchboard_wire::http::{DeliverAnswer, DeliverBody, DeliverManyAnswer};
use switchboard_wire::peer::{Deliver, Message, Payload, Pick, TargetStatus};

use crate::attempt::{Outcome, TargetAttempt, unreachable};
use crate::order::Replies;
use crate::view::LocatedConnection;

/// Reason why there is no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoAnswer {
    /// The message was not sent.
    NotSent,
    /// The message may have been written.
    Unknown,
}

/// Posts a message to `url`, and reads the results. A connection without a result counts as gone.
pub(super) async fn deliver(
    http: &Client,
    url: &str,
    delivery: Deliver,
    (group, replies): (Vec<LocatedConnection>, &Replies),
) -> Vec<TargetAttempt> {
    let body = DeliverBody {
        connections: group.iter().map(|found| found.id.to_string()).collect(),
        granted: group.iter().map(|found| found.connection.granted).max(),
        ..body(&delivery.message)
    };
    let answer: Option<DeliverAnswer> = match post(http, url, &delivery.message, &body).await {
        Ok(answer) => Some(answer),
        Err(NoAnswer::Unknown) => None,
        Err(NoAnswer::NotSent) => return unreachable(group),
    };
    let Some(answer) = answer else { return group.into_iter().map(|found| (found, Outcome::Unknown)).collect() };
    let results: HashMap<_, _> = answer.results.iter().map(|result| (&*result.connection, result)).collect();
    let outcome = |found: &LocatedConnection| {
        let Some(result) = results.get(&*found.id.to_string()) else { return Outcome::Status(TargetStatus::Gone) };
        if let Some(reply) = result.more.get("reply") {
            replies.add(found.id, reply.to_string().into());
        }
        Outcome::Status(result.status)
    };
    group.into_iter().map(|found| (found.clone(), outcome(&found))).collect()
}

/// Posts a broadcast to `url`. The custom gateway knows the recipients.
pub(super) async fn deliver_to_many(
    http: &Client,
    url: &str,
    message: &Message,
    pick: Pick,
) -> Result<DeliverManyAnswer, NoAnswer> {
    let Pick { devices, except, rate_per_s } = pick;
    let body = DeliverBody {
        topic: message.topic.as_deref().map(str::to_owned),
        all: message.topic.is_none(),
        devices: devices.iter().map(ToString::to_string).collect(),
        except: except.iter().map(ToString::to_string).collect(),
        rate_per_s: Some(rate_per_s).filter(|rate| *rate > 0),
        ..body(message)
    };
    post(http, url, message, &body).await
}

async fn post<A: DeserializeOwned>(
    http: &Client,
    url: &str,
    message: &Message,
    body: &DeliverBody,
) -> Result<A, NoAnswer> {
    let body = serde_json::to_vec(body).expect("the body has a JSON form");
    let within = Duration::from_millis(message.timeout_ms.into());
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    match http.request(Method::POST, url, headers, body.into(), within).await {
        Ok(answer) if answer.status.is_success() => serde_json::from_slice(&answer.body).map_err(|error| {
            tracing::debug!(url = without_secrets(url), %error, "a deliver_url gave an answer that can't be read");
            NoAnswer::Unknown
        }),
        Ok(answer) => {
            tracing::debug!(url = without_secrets(url), status = %answer.status, "a deliver_url refused a push");
            Err(NoAnswer::Unknown)
        }
        Err(error) if error.not_sent() => {
            tracing::debug!(url = without_secrets(url), %error, "a deliver_url can't be reached");
            Err(NoAnswer::NotSent)
        }
        Err(error) => {
            tracing::debug!(url = without_secrets(url), %error, "a deliver_url did not answer");
            Err(NoAnswer::Unknown)
        }
    }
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
