//! Calls to custom gateways, by HTTP. A call that is given up closes its connection.
//!
//! To a gateway that knows only pushes, the request is a push to no connections. Its answer lacks
//! `call`, which shows that it has written nothing.

use axum::http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use switchboard_directory::Revision;
use switchboard_runtime::net::http::{Client, ClientError, Response, without_secrets};
use switchboard_wire::call::{Call, CallAnswer, CallOutcome, Interruption, Obstacle};
use switchboard_wire::delivery::Payload;

use crate::deliver_url::json_headers;
use crate::links::ANSWER_GRACE;
use crate::trace::log_traced;

/// Maximum size of an answer: the highest limit for a frame of a client, and its envelope.
const ANSWER_BYTES_MAX: usize = (16 << 20) + 1024;

#[derive(Serialize)]
struct RequestBody<'a> {
    id: &'a str,
    connections: [(); 0],
    data: (),
    call: CallFields<'a>,
}

#[derive(Deserialize)]
struct AnswerBody<'a> {
    #[serde(borrow)]
    call: Option<AnswerFields<'a>>,
}

#[derive(Serialize)]
struct CallFields<'a> {
    id: &'a str,
    connection: String,
    granted: Revision,
    event: Option<&'a str>,
    data: Option<&'a RawValue>,
    timeout_ms: u32,
}

#[derive(Deserialize)]
struct AnswerFields<'a> {
    status: Status,
    #[serde(borrow)]
    reply: Option<&'a RawValue>,
    #[serde(borrow)]
    error: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Status {
    Answered,
    Gone,
    Fenced,
    Unsupported,
    Busy,
    Timeout,
    Disconnected,
}

/// Posts a call for a connection with this grant, and waits for its outcome.
pub(super) async fn call(http: &Client, url: &str, call: &Call, granted: Revision) -> CallOutcome {
    let (message, trace) = (&call.message, call.trace.as_deref());
    let (Payload::Json(data) | Payload::Base64(data)) = &message.data;
    let fields = CallFields {
        id: &message.id,
        connection: call.to.to_string(),
        granted,
        event: message.event.as_deref(),
        data: serde_json::from_slice(data).ok(),
        timeout_ms: message.timeout_ms,
    };
    let body = RequestBody { id: &message.id, connections: [], data: (), call: fields };
    let body = serde_json::to_vec(&body).expect("the body has a JSON form");
    let (http, within) = (http.clone().answer_bytes_max(ANSWER_BYTES_MAX), call.answer_within() + ANSWER_GRACE);
    let error = match http.request(Method::POST, url, json_headers(trace), body.into(), within).await {
        Ok(response) => return outcome(&response),
        Err(error) => error,
    };
    log_traced!(DEBUG, trace, url = without_secrets(url), %error, "a deliver_url did not answer a call");
    match error {
        _ if error.not_sent() => Obstacle::Unreachable.into(),
        ClientError::Timeout { .. } => Interruption::Timeout.into(),
        ClientError::TooLarge { .. } => CallOutcome::Answered(CallAnswer::error("too_large", &error.to_string(), None)),
        _ => Interruption::GatewayLost.into(),
    }
}

fn outcome(Response { status, body, .. }: &Response) -> CallOutcome {
    match *status {
        StatusCode::TOO_MANY_REQUESTS => return Obstacle::Busy.into(),
        // A proxy may have passed the request on.
        StatusCode::REQUEST_TIMEOUT => return Interruption::GatewayLost.into(),
        _ if status.is_client_error() => return Obstacle::UnsupportedGateway.into(),
        _ if !status.is_success() => return Interruption::GatewayLost.into(),
        _ => {}
    }
    let AnswerFields { status, reply, error } = match serde_json::from_slice(body) {
        Ok(AnswerBody { call: Some(fields) }) => fields,
        Ok(AnswerBody { call: None }) => return Obstacle::UnsupportedGateway.into(),
        Err(_) if body.trim_ascii().is_empty() => return Obstacle::UnsupportedGateway.into(),
        Err(_) => return Interruption::GatewayLost.into(),
    };
    match status {
        Status::Answered => CallOutcome::Answered(CallAnswer::of(reply, error)),
        Status::Gone => Obstacle::Gone.into(),
        Status::Fenced => Obstacle::Fenced.into(),
        Status::Unsupported => Obstacle::UnsupportedClient.into(),
        Status::Busy => Obstacle::Busy.into(),
        Status::Timeout => Interruption::Timeout.into(),
        Status::Disconnected => Interruption::Disconnected.into(),
    }
}
