//! Routes for calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;
use switchboard_directory::Role;
use switchboard_push::view::Endpoint;
use switchboard_push::{CallFailure, CallReport, CallRequest};
use switchboard_runtime::net::http::ListenerInfo;
use switchboard_runtime::random;
use switchboard_wire::call::{CallAnswer, Interruption, Obstacle};
use switchboard_wire::delivery::{Message, Payload};
use switchboard_wire::http::{Applied, CallBody, CallResponse, ErrorCode};
use switchboard_wire::peer::Who;
use tokio::time::Instant;

use crate::extract::body_budget::BodyShare;
use crate::extract::caller::Caller;
use crate::extract::request::{self, Segment};
use crate::extract::validity::Validity;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error, answer};

/// Bytes of a request for which a call counts as one more, so that the limit bounds memory, too.
const BYTES_PER_PERMIT: usize = 16 << 10;

/// Connections that a conflict lists.
const CONNECTIONS_SHOWN: usize = 16;

const CALL: Route = Route {
    body: Some(Content::of::<CallBody>(
        r#"{"event":"status","data":{"verbose":true},"timeout_ms":5000}"#,
    )),
    answers: &[Success::json::<CallResponse>(
        200,
        "Answer of the client, with `reply` or `error`.",
    )],
    failures: &[failure::OFFLINE, failure::CONFLICT, failure::TIMEOUT],
    ..Route::new("POST", "/v1/users/{user}/call", |request, api| {
        to_user.call(request, api)
    })
};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Push, Reach::User).checking_validity(),
        parameters: &[parameter::USER],
        ..CALL.named(
            "callUser",
            "Call the one connection of a user, and get its answer",
        )
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::Connection).checking_validity(),
        parameters: &[parameter::CONNECTION],
        path: "/v1/connections/{id}/call",
        handler: |request, api| to_connection.call(request, api),
        ..CALL.named("callConnection", "Call a connection, and get its answer")
    },
];

/// `POST /v1/users/{user}/call`
async fn to_user(
    State(api): State<Api>,
    user: Segment,
    request: Request,
) -> Result<Response, Error> {
    let user = Caller::of(request.extensions())?.tenant.user(user.text())?;
    call(&api, Ok(Who::User(user)), request).await
}

/// `POST /v1/connections/{id}/call`
async fn to_connection(
    State(api): State<Api>,
    id: Segment,
    request: Request,
) -> Result<Response, Error> {
    let missing = || {
        let as_of = api.backend.view().revision();
        Error::from(CallFailure::Offline { as_of })
    };
    let to = id.connection()?.map(Who::Holder).ok_or_else(missing);
    call(&api, to, request).await
}

/// Carries out a call. An invalid body goes before an error in the place of the receiver.
async fn call(api: &Api, to: Result<Who, Error>, request: Request) -> Result<Response, Error> {
    let caller = Caller::of(request.extensions())?.clone();
    let large_body = request.extensions().get::<BodyShare>().cloned();
    let validity = Validity::of(&caller);
    let request = validity
        .limit(&*api.backend, Box::pin(read(api, to, request)))
        .await;
    let request = request.map_err(|ended| ended.applied(Applied::No))??;

    let mut tally = CallTally::begin(api, &request.to);
    let permits = (1 + request.bytes() / BYTES_PER_PERMIT).min(api.limits.calls_max());
    let Some(_permit) = api
        .calls
        .try_take(caller.tenant.app(), permits)
        .filter(|_| api.limits.has_headroom())
    else {
        tally.outcome = "rate_limited";
        let why = format!(
            "this process has its {} open calls, a quarter of the connections that --api-connections-max and its \
             limit of open files allow; use another one, or try again",
            api.limits.calls_max()
        );
        let refusal = Error::new(ErrorCode::RateLimited, why)
            .applied(Applied::No)
            .with_limit("open_calls");
        return Err(refusal.with("reason", Obstacle::Busy.word()));
    };

    // From here on, the permit of the call accounts for its memory.
    if let Some(share) = large_body {
        share.release();
    }

    let result = validity
        .limit(&*api.backend, api.backend.call(&request))
        .await
        .map_err(|ended| {
            ended.applied(if request.is_sent.load(Ordering::Relaxed) {
                Applied::Unknown
            } else {
                Applied::No
            })
        })?;

    tally.outcome = result
        .as_ref()
        .map_or_else(outcome_label, |report| report.answer.word());
    Ok(respond(&request.message.id, &result?))
}

async fn read(api: &Api, to: Result<Who, Error>, request: Request) -> Result<CallRequest, Error> {
    let has_key = request.headers().contains_key("idempotency-key");
    let trace = request::trace(&request);
    let stop = ListenerInfo::stop_of(request.extensions());
    let body: CallBody = request::json(request, api.limits.push_bytes_max, &api.limits)
        .await
        .map_err(Error::for_push_body)?;
    if has_key {
        return Err(Error::bad_request(
            "Idempotency-Key: a call takes none, and each request is a new call",
        ));
    }

    let wait_ms = body.wait_ms.unwrap_or(0);
    let timeout_ms = body.timeout_ms.unwrap_or(CallBody::TIMEOUT_MS);
    for (field, ms, min) in [("wait_ms", wait_ms, 0), ("timeout_ms", timeout_ms, 1)] {
        if !(min..=CallBody::MS_MAX).contains(&ms) {
            return Err(request::not_within(field, ms, min, CallBody::MS_MAX));
        }
    }

    let event = request::name("event", &body.event)?;
    let devices = request::devices(body.devices.as_deref())?;
    let to = to?;
    if wait_ms > 0 && matches!(to, Who::Holder(_)) {
        return Err(Error::bad_request(
            "wait_ms: a connection never returns; call its user to wait for the next one",
        ));
    }

    let data = body.data.map_or_else(Payload::default, |data| {
        Payload::Json(Box::<str>::from(data).into_boxed_bytes().into())
    });
    let id = random::nonce_after("call-");
    let timeout_ms = timeout_ms.try_into().expect("it is at most `MS_MAX`");
    let message = Arc::new(Message {
        id,
        event: Some(event),
        data,
        timeout_ms,
        ..Message::default()
    });

    Ok(CallRequest {
        to,
        devices,
        message,
        wait: Duration::from_millis(wait_ms),
        stop,
        trace,
        is_sent: AtomicBool::new(false),
    })
}

/// Encodes a [`CallResponse`]. The answer is JSON already.
fn respond(id: &str, report: &CallReport) -> Response {
    let field = report.answer.word();
    let (CallAnswer::Reply(text) | CallAnswer::Error(text)) = &report.answer;
    let connection = report.receiver.id;
    let gateway = json!(*report.receiver.session.gateway);
    let granted = report.receiver.granted;

    let body = format!(
        r#"{{"id":"{id}","{field}":{text},"connection":"{connection}","gateway":{gateway},"granted":{granted}}}"#
    );
    answer::encoded(StatusCode::OK, body.into_bytes())
}

/// Call that is counted when it ends, also if its caller has gone.
struct CallTally<'a> {
    api: &'a Api,
    route: &'static str,
    began: Instant,
    outcome: &'static str,
}

impl<'a> CallTally<'a> {
    fn begin(api: &'a Api, to: &Who) -> Self {
        api.metrics.open_calls.increment(1);
        let route = if matches!(to, Who::User(_)) {
            "user"
        } else {
            "connection"
        };
        Self {
            api,
            route,
            began: Instant::now(),
            outcome: "cancelled",
        }
    }
}

impl Drop for CallTally<'_> {
    fn drop(&mut self) {
        self.api.metrics.open_calls.decrement(1);
        self.api
            .metrics
            .call(self.route, self.began.elapsed(), self.outcome);
    }
}

fn outcome_label(failure: &CallFailure) -> &'static str {
    match (failure, code_of(failure)) {
        (CallFailure::Unknown(interruption, _), _) => interruption.word(),
        (_, ErrorCode::Offline) => "offline",
        (_, ErrorCode::Conflict) => "conflict",
        (_, ErrorCode::RateLimited) => "rate_limited",
        _ => "unavailable",
    }
}

fn code_of(failure: &CallFailure) -> ErrorCode {
    match failure {
        CallFailure::Offline { .. } => ErrorCode::Offline,
        CallFailure::Several(_)
        | CallFailure::NotSent(Obstacle::UnsupportedClient | Obstacle::UnsupportedGateway, _) => {
            ErrorCode::Conflict
        }
        CallFailure::NotSent(Obstacle::Busy, _) => ErrorCode::RateLimited,
        CallFailure::NotSent(..) | CallFailure::Unavailable(_) | CallFailure::Stopping => {
            ErrorCode::Unavailable
        }
        CallFailure::Unknown(..) => ErrorCode::Timeout,
    }
}

impl From<CallFailure> for Error {
    fn from(failure: CallFailure) -> Self {
        let new = |why: &str| Self::new(code_of(&failure), why);
        let at = |receiver: &Endpoint, why| {
            let id = receiver.id.to_string();
            let gateway = &*receiver.session.gateway;
            new(&format!("connection {id} at gateway {gateway}: {why}"))
                .with("connection", id)
                .with("gateway", gateway)
        };

        let error = match &failure {
            CallFailure::Offline { as_of } => {
                Self::offline(format!("not connected as of revision {as_of}"), *as_of)
            }
            CallFailure::Several(all) => {
                let describe = |receiver: &Endpoint| {
                    let connection = receiver.id.to_string();
                    json!({ "connection": connection, "device": *receiver.device })
                };
                let shown: Vec<_> = all.iter().take(CONNECTIONS_SHOWN).map(describe).collect();
                let why = format!(
                    "{} connections match; name one device in `devices`, or call a connection",
                    all.len()
                );
                new(&why).with("connections", shown)
            }
            CallFailure::Unavailable(stale) => new(&stale.to_string()),
            CallFailure::Stopping => new("this process stops; send the call to another one"),
            CallFailure::NotSent(obstacle, receiver) => at(receiver, explain_obstacle(*obstacle)),
            CallFailure::Unknown(interruption, receiver) => {
                at(receiver, explain_interruption(*interruption))
            }
        };

        let applied = if matches!(failure, CallFailure::Unknown(..)) {
            Applied::Unknown
        } else {
            Applied::No
        };
        error.applied(applied).with("reason", failure.reason())
    }
}

fn explain_obstacle(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Gone => "it is closing; try again, or wait for the next one with `wait_ms`",
        Obstacle::Fenced => "the gateway has no lease, and must not serve it; try again",
        Obstacle::Unreachable => "the gateway can't be reached; try again",
        Obstacle::UnsupportedClient => {
            "the client takes no calls; it has to connect with calls=true, by a protocol that can answer, or on a \
             server of your own have the method that answers calls"
        }
        Obstacle::UnsupportedGateway => {
            "the gateway takes no calls; let its deliver_url answer them"
        }
        Obstacle::Busy => "it has too many open calls or unwritten messages; try again",
        Obstacle::Stalled => "the call could not be written before its timeout",
    }
}

fn explain_interruption(interruption: Interruption) -> &'static str {
    match interruption {
        Interruption::Timeout => "no answer in time; the client may have carried out the call",
        Interruption::Disconnected => {
            "it ended before the answer; the client may have carried out the call"
        }
        Interruption::GatewayLost => {
            "the gateway was lost before the answer; the client may have carried out the call"
        }
    }
}
