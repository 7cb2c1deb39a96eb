//! Calls to custom gateways, by HTTP. A call that is given up closes its connection.

use axum::http::{Method, StatusCode};
use switchboard_runtime::net::http::{Client, ClientError, Response, without_secrets};
use switchboard_wire::call::{Call, CallAnswer, CallOutcome, Interruption, Obstacle};

use crate::custom_bodies::{call_for_url, outcome_of};
use crate::deliver_url::json_headers;
use crate::links::ANSWER_GRACE;
use crate::trace::log_traced;

/// Maximum size of an answer: the highest limit for a frame of a client, and its envelope.
const ANSWER_BYTES_MAX: usize = (16 << 20) + 1024;

/// Posts a call, and waits for its outcome.
pub(super) async fn call(http: &Client, url: &str, call: &Call) -> CallOutcome {
    let trace = call.trace.as_deref();
    let body = serde_json::to_vec(&call_for_url(call)).expect("the body has a JSON form");
    let http = http.clone().answer_bytes_max(ANSWER_BYTES_MAX);
    let within = call.answer_within() + ANSWER_GRACE;

    let request = http.request(Method::POST, url, json_headers(trace), body.into(), within);
    let error = match request.await {
        Ok(response) => return outcome(&response),
        Err(error) => error,
    };

    log_traced!(
        DEBUG,
        trace,
        url = without_secrets(url),
        %error,
        "a deliver_url did not answer a call"
    );
    if error.not_sent() {
        return Obstacle::Unreachable.into();
    }

    match error {
        ClientError::Timeout { .. } => Interruption::Timeout.into(),
        ClientError::TooLarge { .. } => {
            CallOutcome::Answered(CallAnswer::error("too_large", &error.to_string(), None))
        }
        _ => Interruption::GatewayLost.into(),
    }
}

fn outcome(response: &Response) -> CallOutcome {
    match response.status {
        StatusCode::TOO_MANY_REQUESTS => Obstacle::Busy.into(),
        // A proxy may have passed the request on.
        StatusCode::REQUEST_TIMEOUT => Interruption::GatewayLost.into(),
        status if status.is_client_error() => Obstacle::UnsupportedGateway.into(),
        status if status.is_success() => outcome_of(&response.body),
        _ => Interruption::GatewayLost.into(),
    }
}
