//! Routes for pushes.

pub(crate) mod answers;
pub(crate) mod users;

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::on;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::TryFutureExt;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};
use switchboard_deadline::Deadline;
use switchboard_directory::Role;
use switchboard_directory::scope;
use switchboard_push::store::PAUSE_MAX;
use switchboard_push::view::View;
use switchboard_push::{PushRefused, PushReport, PushRequest, Replies, Storage, Target};
use switchboard_runtime::{clock, random};
use switchboard_wire::http::storing::{PushBatch, PushBody, PushItem};
use switchboard_wire::http::{PushAnswer, PushBatchAnswer, PushOutcome};
use switchboard_wire::peer::{Ack, KEYED_PREFIX, Message, Payload};
use tokio::time::Instant;

use crate::answer::{self, RevisionHeaders};
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::middleware::access;
use crate::pusher::cache;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, ApiLimits, Error};
pub(crate) use answers::Outcome;
use answers::{BatchResult, BatchResults, WithAge, answer, is_accepted, is_stale, outcome_label};

/// Maximum length of an `Idempotency-Key`, in bytes.
pub(crate) const KEY_BYTES_MAX: usize = 128;

/// Time for resolving the targets, twice in the worst case, in addition to the time limit of the
/// push. After that, the outcome is unknown.
pub(crate) const RESOLVE: Duration = Duration::from_secs(5);

const MESSAGE: Content = Content::of::<PushBody>(r#"{"event":"hello","data":"from a service"}"#);

const ANSWERS: &[Success] = &[
    Success::json::<PushAnswer>(200, "Result for each connection."),
    Success::json::<PushAnswer>(202, "The message is stored, or waits for the sockets or for disconnected clients."),
];

pub(super) const FAILURES: &[failure::Failure] =
    &[failure::OFFLINE, failure::CONFLICT, failure::KEY_REUSED, failure::TIMEOUT];

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Push, Reach::User),
        parameters: &[parameter::USER, parameter::OF_PUSH, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/v1/users/{user}/push", |method| on(method, to_user))
            .named("pushToUser", "Push to all connections of a user")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::Connection),
        parameters: &[parameter::CONNECTION, parameter::OF_PUSH, IDEMPOTENCY, parameter::IF_EPOCH],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: &[failure::OFFLINE, failure::FENCED, failure::KEY_REUSED, failure::TIMEOUT],
        ..Route::new("POST", "/v1/connections/{id}/push", |method| on(method, to_connection))
            .named("pushToConnection", "Push to one connection")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::Topic),
        parameters: &[parameter::TOPIC, parameter::OF_PUSH, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/v1/topics/{topic}/push", |method| on(method, to_topic))
            .named("pushToTopic", "Push to the subscribers of a topic")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::All),
        parameters: &[parameter::OF_PUSH, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/v1/broadcast", |method| on(method, to_all))
            .named("pushToAll", "Push to every connection")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::Request),
        description: "Each item has exactly one of `user`, `connection` and `topic`. The pushes to one connection \
                      arrive in order.",
        parameters: &[parameter::OF_PUSH, IDEMPOTENCY],
        body: Some(Content::of::<PushBatch>(r#"{"items":[{"user":"alice","data":1},{"topic":"room:7","data":2}]}"#)),
        answers: &[Success::json::<PushBatchAnswer>(200, "Result or error of each push.")],
        failures: &[failure::TIMEOUT],
        ..Route::new("POST", "/v1/push:batch", |method| on(method, batch))
            .named("pushBatch", "Send several pushes in order")
    },
];

/// `POST /v1/users/{user}/push`
async fn to_user(
    State(api): State<Api>,
    caller: Caller,
    user: Segment,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let user = caller.tenant.user(user.text())?;
    let fresh = Freshness::of_push(&query, &api.limits)?;
    let id = message_id(request.headers(), &["user", &user])?;
    let (trace, body) = (request::trace(&request), body(request, &api.limits).await?);
    let order = caller.sends(order(Target::User(user), body, id, &caller.tenant, &api.limits)?);
    push(&api, PushRequest { trace, ..order }, &fresh).await
}

/// `POST /v1/connections/{id}/push`
async fn to_connection(
    State(api): State<Api>,
    tenant: Tenant,
    connection: Segment,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let target = connection.connection()?;
    let fresh = Freshness::of_push(&query, &api.limits)?;
    let if_match = request::if_match(request.headers(), "epoch of the connection")?;
    let id = message_id(request.headers(), &["connection", connection.text()])?;
    let (trace, body) = (request::trace(&request), body(request, &api.limits).await?);
    let target = target.ok_or_else(|| no_such_connection(connection.text(), api.backend.view()))?;
    let order = order(Target::Connection(target), body, id, &tenant, &api.limits)?;
    push(&api, PushRequest { if_match, trace, ..order }, &fresh).await
}

/// `POST /v1/topics/{topic}/push`
async fn to_topic(
    State(api): State<Api>,
    caller: Caller,
    topic: Segment,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let topic = caller.tenant.topic(topic.text())?;
    to_many(api, &caller, Target::Topic(Arc::clone(&topic)), &["topic", &topic], query, request).await
}

/// `POST /v1/broadcast`
async fn to_all(State(api): State<Api>, caller: Caller, query: Query, request: Request) -> Result<Response, Error> {
    to_many(api, &caller, caller.tenant.everybody(), &[&caller.tenant.stored("all")], query, request).await
}

async fn to_many(
    api: Api,
    caller: &Caller,
    target: Target,
    named: &[&str],
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let fresh = Freshness::of_push(&query, &api.limits)?;
    let id = message_id(request.headers(), named)?;
    let (trace, body) = (request::trace(&request), body(request, &api.limits).await?);
    push(&api, PushRequest { trace, ..caller.sends(order(target, body, id, &caller.tenant, &api.limits)?) }, &fresh)
        .await
}

fn body(request: Request, limits: &ApiLimits) -> impl Future<Output = Result<PushBody, Error>> {
    let body = request::json(request, limits.push_bytes_max, limits);
    // Pushes have their own setting for the size of the body.
    body.map_err(|error| if error.is_too_large() { error.beyond("push_bytes_max") } else { error })
}

/// `POST /v1/push:batch`
async fn batch(State(api): State<Api>, caller: Caller, query: Query, request: Request) -> Result<Response, Error> {
    let fresh = Freshness::of_push(&query, &api.limits)?;
    let (headers, trace) = (request.headers().clone(), request::trace(&request));
    let PushBatch { items } = request::json(request, api.limits.push_batch_bytes_max, &api.limits).await?;
    if items.len() > api.limits.push_items_max {
        let why = format!("items: {}; at most {} a batch", items.len(), api.limits.push_items_max);
        return Err(Error::too_large(why).beyond("push_items_max"));
    }
    let (batch, mut orders) = (caller.tenant.stored("batch"), Vec::with_capacity(items.len()));
    let mut results = Vec::with_capacity(items.len());
    for (index, item) in items.into_iter().enumerate() {
        let id = message_id(&headers, &[&batch, itoa::Buffer::new().format(index)])?;
        let order = item_order(item, id, &caller.tenant, &api);
        let permitted = match order {
            Ok(order) => check_target(&api, &caller, &order.target).await.map(|()| order),
            Err(refused) => Err(refused),
        };
        results.push(permitted.map(|order| orders.push(PushRequest { trace: trace.clone(), ..caller.sends(order) })));
    }
    fresh.prepare(api.backend.view(), &mut orders).await?;
    let ids: Vec<_> = orders.iter().map(|order| (Arc::clone(&order.message.id), is_accepted(order))).collect();
    let longest = orders.iter().map(|order| order.message.timeout_ms).max().unwrap_or(0);
    let within = Duration::from_millis(longest.into()) + RESOLVE;
    let pushed = if orders.is_empty() { Vec::new() } else { within_or_timeout("batch", within, &api, orders).await };
    let (stale, mut pushed) = (is_stale(&pushed), ids.into_iter().zip(pushed));
    let result = |sent: Result<(), Error>| {
        let ((id, accepted), pushed) = sent.map(|()| pushed.next().expect("every order has an answer"))?;
        Ok::<_, Error>(answer(&id, pushed?, accepted))
    };
    let results = results
        .into_iter()
        .map(result)
        .map(|result| match result {
            Ok(answer) => BatchResult::Done(answer),
            Err(error) => BatchResult::Failed(error.into_body()),
        })
        .collect();
    Ok(answer::json(StatusCode::OK, &WithAge { answer: BatchResults { results }, stale }))
}

pub(crate) async fn within_or_timeout(
    route: &'static str,
    within: Duration,
    api: &Api,
    orders: Vec<PushRequest>,
) -> Vec<Result<PushReport, PushRefused>> {
    let (began, count, within) = (Instant::now(), orders.len(), within + wait_for_store(api, &orders));
    cache::remember(&*api.backend, &orders).await;
    let pushed = Deadline::after(within).limit(api.backend.push_many(orders)).await;
    let pushed = pushed.unwrap_or_else(|_| vec![Err(PushRefused::Timeout); count]);
    api.metrics.pushes(route, began.elapsed(), pushed.iter().map(outcome_label));
    pushed
}

/// Time that orders may wait for a message store that restarts.
fn wait_for_store(api: &Api, orders: &[PushRequest]) -> Duration {
    if orders.iter().any(|order| order.needs_store(api.backend.view())) { PAUSE_MAX } else { Duration::ZERO }
}

async fn push(api: &Api, mut order: PushRequest, fresh: &Freshness) -> Result<Response, Error> {
    fresh.prepare(api.backend.view(), std::slice::from_mut(&mut order)).await?;
    let route = match order.target {
        Target::User(_) => "user",
        Target::Connection(_) => "connection",
        Target::Topic(_) => "topic",
        Target::All => "all",
    };
    let (began, id, accepted) = (Instant::now(), Arc::clone(&order.message.id), is_accepted(&order));
    let within = Duration::from_millis(order.message.timeout_ms.into()) + RESOLVE;
    let within = within + wait_for_store(api, std::slice::from_ref(&order));
    cache::remember(&*api.backend, std::slice::from_ref(&order)).await;
    let pushed = Deadline::after(within).limit(api.backend.push(order)).await.unwrap_or(Err(PushRefused::Timeout));
    api.metrics.pushes(route, began.elapsed(), [outcome_label(&pushed)]);
    let (stale, answer) = (is_stale(std::slice::from_ref(&pushed)), answer(&id, pushed?, accepted));
    let status = if answer.answer.outcome == PushOutcome::Accepted { StatusCode::ACCEPTED } else { StatusCode::OK };
    Ok(RevisionHeaders::revision(answer.answer.revision).json(status, &WithAge { answer, stale }))
}

/// Checks that the caller reaches the target of an item.
async fn check_target(api: &Api, caller: &Caller, target: &Target) -> Result<(), Error> {
    match target {
        Target::User(user) => caller.check_user(user),
        Target::Topic(topic) => caller.check_subscribers(topic),
        Target::All => caller.check_all(),
        Target::Connection(id) if access::check_connection(api, caller, *id).await? => Ok(()),
        Target::Connection(id) => Err(no_such_connection(&id.to_string(), api.backend.view())),
    }
}

fn item_order(item: PushItem, id: Arc<str>, tenant: &Tenant, api: &Api) -> Result<PushRequest, Error> {
    let target = match (item.user, item.connection, item.topic) {
        (Some(user), None, None) => Target::User(tenant.user(&user)?),
        (None, Some(text), None) => match request::connection(&text)? {
            Some(connection) => Target::Connection(connection),
            None => return Err(no_such_connection(&text, api.backend.view())),
        },
        (None, None, Some(topic)) => Target::Topic(tenant.topic(&topic)?),
        _ => return Err(Error::bad_request("user, connection, topic: an item names exactly one of them")),
    };
    check_data(item.data.as_deref(), item.data_b64.as_deref(), &api.limits)?;
    let body = PushBody {
        data: item.data,
        data_b64: item.data_b64,
        event: item.event,
        ack: item.ack,
        timeout_ms: item.timeout_ms,
        devices: item.devices,
        except: item.except,
        ttl_ms: item.ttl_ms,
        rate_per_s: item.rate_per_s,
        store: item.store,
    };
    order(target, body, id, tenant, &api.limits)
}

/// Checks the size of a payload that is part of a larger body.
fn check_data(data: Option<&RawValue>, data_b64: Option<&str>, limits: &ApiLimits) -> Result<(), Error> {
    let bytes = data.map_or(0, |data| data.get().len()) + data_b64.map_or(0, str::len);
    if bytes <= limits.push_bytes_max {
        return Ok(());
    }
    let field = if data.is_some() { "data" } else { "data_b64" };
    let why = format!("{field}: {bytes} bytes; at most {} a message", limits.push_bytes_max);
    Err(Error::too_large(why).beyond("push_bytes_max"))
}

/// Converts the body of a push into an order.
pub(crate) fn order(
    target: Target,
    body: PushBody,
    id: Arc<str>,
    tenant: &Tenant,
    limits: &ApiLimits,
) -> Result<PushRequest, Error> {
    if body.rate_per_s != 0 && !(target.is_many() && body.ack == Ack::None) {
        let why = "rate_per_s: only with ack `none`, and only of a push to a topic or to all";
        return Err(Error::bad_request(why));
    }
    let rate_per_s =
        u32::try_from(body.rate_per_s).map_err(|_| request::not_within("rate_per_s", body.rate_per_s, 0, u32::MAX))?;
    let timeout_max = limits.timeout_max.as_millis();
    let timeout_ms = body.timeout_ms.map_or(limits.push_timeout.as_millis(), u128::from);
    if timeout_ms == 0 || timeout_ms > timeout_max {
        return Err(request::not_within("timeout_ms", timeout_ms, 1, timeout_max));
    }
    let event = body.event.map(|event| request::optional_name("event", &event)).transpose()?;
    // Broadcasts are streams, so detached clients should receive them later, and no caller learns
    // about missed ones. A push to one user reports the failure, so that the caller can reach the
    // user in another way.
    let ttl_ms = body.ttl_ms.or_else(|| limits.push_ttl.of(tenant.app()).map(clock::millis));
    let keep_ms = ttl_ms.unwrap_or(if target.is_many() { u64::MAX } else { 0 });
    let topic = match &target {
        Target::Topic(topic) => Some(Arc::clone(topic)),
        Target::User(_) | Target::Connection(_) | Target::All => None,
    };
    let target = if topic.as_deref().map(scope::bare) == Some("") { Target::All } else { target };
    if body.store == Some(true) && matches!(target, Target::Connection(_) | Target::All) {
        return Err(Error::bad_request("store: only a push to a user or to a topic can be stored"));
    }
    let message = Message {
        id,
        topic,
        event,
        data: payload(body.data, body.data_b64)?,
        ack: body.ack,
        timeout_ms: u32::try_from(timeout_ms).expect("checked against the longest timeout"),
        keep_ms: u32::try_from(keep_ms).unwrap_or(u32::MAX),
    };
    Ok(PushRequest {
        target,
        message: Arc::new(message),
        devices: request::devices(&body.devices)?,
        except: request::connections("except", &body.except)?,
        rate_per_s,
        may_wait: ttl_ms.is_some_and(|ttl_ms| ttl_ms > 0),
        replies: Replies::default(),
        if_match: None,
        is_cached: false,
        trace: None,
        storage: Storage {
            wish: body.store,
            key_memory_s: limits.key_memory.as_secs().try_into().unwrap_or(u32::MAX),
            sender: 0,
        },
    })
}

fn payload(data: Option<Box<RawValue>>, data_b64: Option<String>) -> Result<Payload, Error> {
    match (data, data_b64) {
        (Some(json), None) => Ok(Payload::Json(Bytes::from(String::from(Box::<str>::from(json))))),
        (None, Some(text)) if STANDARD.decode(&text).is_ok() => Ok(Payload::Base64(text.into())),
        (None, Some(_)) => Err(Error::bad_request("data_b64: not base64 of the standard alphabet with padding")),
        (Some(_), Some(_)) => Err(Error::bad_request("data, data_b64: only one of them is allowed")),
        (None, None) => Err(Error::bad_request("data: missing; send it, or data_b64")),
    }
}

/// A text that is not a valid id never named a connection at any revision.
fn no_such_connection(text: &str, view: &dyn View) -> Error {
    Error::offline(format!("there is no connection {text}"), view.revision())
}

/// Creates the id of a message: a new one, or one derived from the `Idempotency-Key` and the
/// target. The receiving gateway recognises repeated messages by it, and whether their body has
/// changed. A part of the target must be a stored name, so that apps share no ids.
pub(crate) fn message_id(headers: &HeaderMap, target: &[&str]) -> Result<Arc<str>, Error> {
    let Some(key) = headers.get("idempotency-key") else { return Ok(random::nonce_after("m-").into()) };
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(Error::bad_request(format!(
            "Idempotency-Key: {} bytes; 1 to {KEY_BYTES_MAX} are allowed",
            key.len()
        )));
    }
    let mut hash = Sha256::new();
    for part in target.iter().map(|part| part.as_bytes()).chain([key.as_bytes()]) {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let digest = hash.finalize();
    let id = digest[..16].iter().fold(String::from(KEYED_PREFIX), |mut id, byte| {
        write!(id, "{byte:02x}").expect("writing to a string can't fail");
        id
    });
    Ok(id.into())
}

/// Key of a push that can be repeated.
pub(crate) const IDEMPOTENCY: &[parameter::Parameter] = &[parameter::header(
    "Idempotency-Key",
    "A repeated push with the same key is written once.",
    |_| serde_json::json!({"type": "string", "minLength": 1, "maxLength": KEY_BYTES_MAX}),
)];
