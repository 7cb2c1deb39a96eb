//! Pushes of goim's services.
//!
//! goim answers as soon as a message is in its queue. Here the answer follows when the message is
//! in the queues of all sockets, so it also says that the receivers were found.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use switchboard_directory::Role;
use switchboard_push::trace::{Trace, log_traced};
use switchboard_push::{PushRefused, PushRequest, PushResult, Target};
use switchboard_wire::goim;
use switchboard_wire::peer::Ack;

use super::arguments::{integer, integers, require, text};
use super::envelope::Envelope;
use super::envelope::{Code, Refusal, done, failed};
use super::parameters;
use crate::extract::body_budget;
use crate::extract::caller::Caller;
use crate::extract::request::{self, Query};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, Success, failure};
use crate::routes::push::body::{PushAddress, PushBody, PushId, Text};
use crate::routes::push::{self, IDEMPOTENCY, Outcome};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

/// Parameter that asks for the outcome in `data`, which goim does not have.
const OUTCOME: &str = "outcome";

/// Message of a service.
struct Message {
    id: PushId,
    operation: i64,
    payload: Bytes,
    rate_per_s: u64,
    /// Whether the service asks for the outcome.
    wants_outcome: bool,
    /// Whether that outcome waits for the sockets.
    awaits_writes: bool,
    trace: Option<Arc<Trace>>,
}

/// Receiver in a list of keys or mids.
struct Receiver {
    /// Key or mid, as the request has it.
    name: String,
    user: Arc<str>,
}

/// Outcome of a push, in numbers of connections.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "GoimPushed")]
pub(crate) struct PushTotals {
    delivered: u64,
    failed: u64,
    /// Disconnected clients that get the message if they resume.
    queued: u64,
    /// Keys or mids without a connection.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    offline: Vec<String>,
    /// Keys or mids whose gateway has not answered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unknown: Vec<String>,
}

const PUSHED: &[Success] = &[Success::json::<Envelope<'_, PushTotals>>(
    200,
    "`code` 0 says that the message was sent.",
)];
const FAILURES: &[failure::Failure] = &[failure::KEY_REUSED, failure::UNAVAILABLE];

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Push, Reach::Request),
        parameters: &[parameters::OF_KEYS, IDEMPOTENCY],
        body: Some(Content::bytes()),
        answers: PUSHED,
        failures: FAILURES,
        ..Route::new("POST", "/goim/push/keys", |request, api| {
            to_keys.call(request, api)
        })
        .named("goimPushToKeys", "Push to keys")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::Request),
        parameters: &[parameters::OF_MIDS, IDEMPOTENCY],
        body: Some(Content::bytes()),
        answers: PUSHED,
        failures: FAILURES,
        ..Route::new("POST", "/goim/push/mids", |request, api| {
            to_mids.call(request, api)
        })
        .named("goimPushToMids", "Push to mids")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::Request),
        parameters: &[parameters::OF_ROOM, IDEMPOTENCY],
        body: Some(Content::bytes()),
        answers: PUSHED,
        failures: FAILURES,
        ..Route::new("POST", "/goim/push/room", |request, api| {
            to_room.call(request, api)
        })
        .named("goimPushToRoom", "Push to a room")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::All),
        parameters: &[parameters::OF_ALL, IDEMPOTENCY],
        body: Some(Content::bytes()),
        answers: PUSHED,
        failures: FAILURES,
        ..Route::new("POST", "/goim/push/all", |request, api| {
            to_all.call(request, api)
        })
        .named("goimPushToAll", "Push to all clients")
    },
];

/// `POST /goim/push/keys?operation=&keys=`
async fn to_keys(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    request: Request,
) -> Result<Response, Refusal> {
    let operation = integer(&query, "operation", 32)?;
    let keys: BTreeSet<&str> = query.values("keys").collect();
    let scope = caller.tenant.stored("users");
    let message = message(&api, &query, operation, &[&scope], request).await?;
    if keys.is_empty() {
        return Ok(failed(Code::RequestError, ""));
    }

    // A key that no client can have is nobody's, as in goim.
    let receiver = |key: &str| {
        Some(Receiver {
            name: key.to_owned(),
            user: caller.tenant.stored(&goim::user_of_key(key)?),
        })
    };
    let receivers = keys.into_iter().filter_map(receiver).collect();

    let pushed = to_users(&api, &caller, receivers, message).await?;
    // goim has no message for this failure.
    Ok(pushed.unwrap_or_else(|_| failed(Code::RequestError, "")))
}

/// `POST /goim/push/mids?operation=&mids=`
async fn to_mids(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    request: Request,
) -> Result<Response, Refusal> {
    let operation = integer(&query, "operation", 32)?;
    let mids: BTreeSet<i64> = integers(&query, "mids")?.into_iter().collect();
    let scope = caller.tenant.stored("users");
    let message = message(&api, &query, operation, &[&scope], request).await?;

    let receiver = |mid: i64| {
        Some(Receiver {
            name: mid.to_string(),
            user: caller.tenant.stored(&goim::user_of_mid(mid)?),
        })
    };
    let receivers = mids.into_iter().filter_map(receiver).collect();

    let pushed = to_users(&api, &caller, receivers, message).await?;
    Ok(pushed.unwrap_or_else(|refused| failed(Code::ServerError, &refused.to_string())))
}

/// `POST /goim/push/room?operation=&type=&room=`
async fn to_room(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    request: Request,
) -> Result<Response, Refusal> {
    let operation = integer(&query, "operation", 32)?;
    let kind = text(&query, "type");
    let room = text(&query, "room");
    require(&[
        ("Op", operation != 0),
        ("Type", !kind.is_empty()),
        ("Room", !room.is_empty()),
    ])?;

    let topic = goim::topic_of_room(kind, room);
    caller.check_subscribers(&topic)?;

    let scope = caller.tenant.stored("topic");
    let message = message(&api, &query, operation, &[&scope, &topic], request).await?;
    match caller.tenant.topic(&topic) {
        Ok(topic) => to_many(&api, "topic", Target::Topic(topic), message).await,
        // Nobody can be in such a room.
        Err(_) => Ok(done(message.wants_outcome.then(PushTotals::default))),
    }
}

/// `POST /goim/push/all?operation=&speed=`
async fn to_all(
    State(api): State<Api>,
    tenant: Tenant,
    query: Query,
    request: Request,
) -> Result<Response, Refusal> {
    let operation = integer(&query, "operation", 32)?;
    let speed = integer(&query, "speed", 32)?;
    require(&[("Op", operation != 0)])?;

    let mut message = message(&api, &query, operation, &[&tenant.stored("all")], request).await?;
    // goim takes a negative speed for none.
    message.rate_per_s = u64::try_from(speed).unwrap_or(0);

    to_many(&api, "all", tenant.everybody(), message).await
}

/// Reads the body, which is the message unchanged. `target` distinguishes messages with the same
/// `Idempotency-Key`.
async fn message(
    api: &Api,
    query: &Query,
    operation: i64,
    target: &[&str],
    request: Request,
) -> Result<Message, Refusal> {
    let id = PushId::of(request.headers(), target)?;
    let trace = request::trace(&request);

    // Base64 makes the message longer by a third.
    let bytes_max = api.limits.push_bytes_max / 4 * 3;
    let payload = request::raw(request, bytes_max, &api.limits).await;
    let payload = payload.map_err(Error::for_push_body)?;

    let wants_outcome = !matches!(text(query, OUTCOME), "" | "0" | "false");
    Ok(Message {
        id,
        operation,
        payload,
        rate_per_s: 0,
        wants_outcome,
        awaits_writes: wants_outcome && text(query, OUTCOME) != "queued",
        trace,
    })
}

impl Message {
    /// Push for the first receiver. Pushes for others can share its message.
    fn request(&self, target: Target, api: &Api) -> Result<PushRequest, Error> {
        let is_broadcast = target.is_broadcast();
        let tenant = if let Target::Topic(topic) = &target {
            Tenant::of(topic)
        } else {
            Tenant::default()
        };

        let body = PushBody {
            data_b64: Some(Text(STANDARD.encode(&self.payload).into())),
            event: Some(Text(self.operation.to_string().into())),
            ack: if self.awaits_writes && self.rate_per_s == 0 {
                Ack::Written
            } else {
                Ack::None
            },
            // The service does not learn about a missed message, so the message waits for clients
            // that are about to resume. Broadcasts always do.
            ttl_ms: (!is_broadcast).then_some(u64::MAX),
            rate_per_s: self.rate_per_s,
            ..PushBody::default()
        };

        let address = PushAddress {
            target,
            id: self.id.clone(),
        };
        let request = body.request(&self.payload, address, &tenant, &api.limits)?;
        Ok(PushRequest {
            trace: self.trace.clone(),
            ..request
        })
    }
}

/// Pushes to users. Each gateway gets the message once. The length of a request target limits their
/// number.
async fn to_users(
    api: &Api,
    caller: &Caller,
    receivers: Vec<Receiver>,
    message: Message,
) -> Result<Result<Response, PushRefused>, Refusal> {
    for receiver in &receivers {
        caller.check_user(&receiver.user)?;
    }
    let _room = body_budget::take_for_pushes(api, &caller.tenant, receivers.len()).await?;

    let first = message.request(Target::User(Arc::default()), api)?;
    let pushes = receivers.iter().map(|receiver| PushRequest {
        target: Target::User(Arc::clone(&receiver.user)),
        ..first.clone()
    });
    let pushed = send(api, "users", pushes.collect()).await?;

    let names = receivers.into_iter().map(|receiver| receiver.name);
    Ok(pushed.map(|pushed| done(message.wants_outcome.then(|| totals(names.zip(pushed))))))
}

/// Pushes to a room or to everybody.
async fn to_many(
    api: &Api,
    route: &'static str,
    target: Target,
    message: Message,
) -> Result<Response, Refusal> {
    let push = message.request(target, api)?;
    let pushed = send(api, route, vec![push]).await?;

    let without_names = |pushed: Results| {
        let totals = totals(std::iter::repeat(String::new()).zip(pushed));
        PushTotals {
            offline: Vec::new(),
            ..totals
        }
    };
    Ok(match pushed {
        Ok(pushed) => done(message.wants_outcome.then(|| without_names(pushed))),
        Err(refused) => failed(Code::ServerError, &refused.to_string()),
    })
}

/// Result of each push.
type Results = Vec<PushResult>;

/// Pushes, and returns the reason if the push failed as a whole.
async fn send(
    api: &Api,
    route: &'static str,
    pushes: Vec<PushRequest>,
) -> Result<Result<Results, PushRefused>, Refusal> {
    let pushed = push::send(api, route, &pushes).await.into_vec();
    let trace = pushes.first().and_then(|first| first.trace.as_deref());
    report(api, route, trace, &pushed);

    match failure(&pushed) {
        // The key comes from the caller, so the caller has to learn what is wrong with it.
        Some(reused @ PushRefused::KeyReused { .. }) => Err(Error::from(reused.clone()).into()),
        Some(refused) => Ok(Err(refused.clone())),
        None => Ok(Ok(pushed)),
    }
}

/// Reason why a push failed: the directory can't say where a receiver is, or no gateway has
/// answered. A single silent gateway is no reason, because a repeated push would reach the others
/// twice.
fn failure(pushed: &[PushResult]) -> Option<&PushRefused> {
    let is_timeout = |pushed: &PushResult| matches!(pushed, Err(PushRefused::Timeout));
    let is_silent = pushed.iter().all(is_timeout);
    pushed
        .iter()
        .filter_map(|pushed| pushed.as_ref().err())
        .find(|refused| match refused {
            PushRefused::Offline { .. } => false,
            PushRefused::Timeout => is_silent,
            _ => true,
        })
}

/// Logs failures, which the service may not see. Metrics count all of them.
fn report(api: &Api, route: &'static str, trace: Option<&Trace>, pushed: &[PushResult]) {
    let refused = pushed.iter().filter_map(|pushed| pushed.as_ref().err());
    let refused: Vec<_> = refused
        .filter(|refused| !matches!(refused, PushRefused::Offline { .. }))
        .collect();
    let failed: u64 = pushed
        .iter()
        .flatten()
        .map(|pushed| Outcome::of(pushed).failed)
        .sum();

    if (failed > 0 || !refused.is_empty()) && api.goim_failures.is_due() {
        let why = refused.first().map(ToString::to_string);
        let receivers = refused.len();
        log_traced!(
            WARN,
            trace,
            route,
            failed,
            receivers,
            why,
            "a push from a service of goim did not reach all of its clients"
        );
    }
}

fn totals(pushed: impl Iterator<Item = (String, PushResult)>) -> PushTotals {
    let mut totals = PushTotals::default();
    for (name, pushed) in pushed {
        match pushed {
            Ok(pushed) => {
                let outcome = Outcome::of(&pushed);
                totals.delivered += outcome.delivered;
                totals.failed += outcome.failed;
                totals.queued += outcome.queued;
            }
            Err(PushRefused::Offline { .. }) => totals.offline.push(name),
            Err(_) => totals.unknown.push(name),
        }
    }
    totals
}
