//! Routes for pushes.

pub(crate) mod answers;
pub(crate) mod batch;
pub(crate) mod body;
pub(crate) mod missed;
mod result_lines;
pub(crate) mod targets;
pub(crate) mod users;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::response::Response;
use switchboard_directory::{Epoch, Role};
use switchboard_push::view::View;
use switchboard_push::{PushRequest, PushResult, Target};
use switchboard_wire::delivery::SmallList;
use switchboard_wire::http::PushAnswer;
use tokio::time::Instant;

use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::pusher::cache;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};
pub(crate) use answers::Outcome;
use answers::{CompletedPush, outcome_label};
use body::{KEY_BYTES_MAX, PushAddress, PushBody, PushId};

const MESSAGE: Content =
    Content::borrowing::<PushBody<'_>>(r#"{"event":"hello","data":"from a service"}"#, |example| {
        request::check::<PushBody<'_>>(example)
    });

const ANSWERS: &[Success] = &[
    Success::json::<PushAnswer>(200, "Result for each connection."),
    Success::json::<PushAnswer>(
        202,
        "The message is stored, or waits for the sockets or for disconnected clients.",
    ),
];

pub(super) const FAILURES: &[failure::Failure] = &[
    failure::OFFLINE,
    failure::CONFLICT,
    failure::KEY_REUSED,
    failure::TIMEOUT,
];

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Push, Reach::User),
        parameters: &[parameter::USER, parameter::OF_PUSH, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/v1/users/{user}/push", |request, api| {
            to_user.call(request, api)
        })
        .named("pushToUser", "Push to all connections of a user")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::Connection),
        parameters: &[
            parameter::CONNECTION,
            parameter::OF_PUSH,
            IDEMPOTENCY,
            parameter::IF_EPOCH,
        ],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: &[
            failure::OFFLINE,
            failure::FENCED,
            failure::KEY_REUSED,
            failure::TIMEOUT,
        ],
        ..Route::new("POST", "/v1/connections/{id}/push", |request, api| {
            to_connection.call(request, api)
        })
        .named("pushToConnection", "Push to one connection")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::Topic),
        parameters: &[parameter::TOPIC, parameter::OF_PUSH, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/v1/topics/{topic}/push", |request, api| {
            to_topic.call(request, api)
        })
        .named("pushToTopic", "Push to the subscribers of a topic")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::All),
        parameters: &[parameter::OF_PUSH, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/v1/broadcast", |request, api| {
            to_all.call(request, api)
        })
        .named("pushToAll", "Push to every connection")
    },
];

/// `POST /v1/users/{user}/push`
async fn to_user(
    State(api): State<Api>,
    user: Segment,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let user = Caller::of(request.extensions())?.tenant.user(user.text())?;
    let id = PushId::of(request.headers(), &["user", &user])?;
    push(&api, Ok(Target::User(user)), id, None, &query, request).await
}

/// `POST /v1/connections/{id}/push`
async fn to_connection(
    State(api): State<Api>,
    id: Segment,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let target = id
        .connection()?
        .map(Target::Connection)
        .ok_or_else(|| no_such_connection(id.text(), api.backend.view()));
    let if_match = request::if_match(request.headers(), "epoch of the connection")?;
    let id = PushId::of(request.headers(), &["connection", id.text()])?;
    push(&api, target, id, if_match, &query, request).await
}

/// `POST /v1/topics/{topic}/push`
async fn to_topic(
    State(api): State<Api>,
    topic: Segment,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let topic = Caller::of(request.extensions())?
        .tenant
        .topic(topic.text())?;
    let id = PushId::of(request.headers(), &["topic", &topic])?;
    push(&api, Ok(Target::Topic(topic)), id, None, &query, request).await
}

/// `POST /v1/broadcast`
async fn to_all(State(api): State<Api>, query: Query, request: Request) -> Result<Response, Error> {
    let tenant = &Caller::of(request.extensions())?.tenant;
    let id = PushId::of(request.headers(), &[&tenant.stored("all")])?;
    push(&api, Ok(tenant.everybody()), id, None, &query, request).await
}

/// Carries out a single push. `if_match` is the epoch that its connection must have. An error in
/// `target` is reported only if the body is valid.
fn push(
    api: &Api,
    target: Result<Target, Error>,
    id: PushId,
    if_match: Option<Epoch>,
    query: &Query,
    request: Request,
) -> impl Future<Output = Result<Response, Error>> {
    let trace = request::trace(&request);
    let caller = Caller::of(request.extensions()).cloned();
    let body = request::json_text(request, api.limits.push_bytes_max, &api.limits);

    async move {
        let caller = caller?;
        let fresh = Freshness::of_push(query, &api.limits)?;

        // The block keeps the body and its fields out of the rest of the future.
        let mut requests = {
            let body = body.await.map_err(Error::for_push_body)?;
            let fields: PushBody<'_> = body.parse().map_err(Error::for_push_body)?;
            let address = PushAddress {
                target: target?,
                id,
            };
            let request = fields.request(&body.bytes, address, &caller.tenant, &api.limits)?;
            [PushRequest {
                if_match,
                trace,
                ..caller.with_sender(request)
            }]
        };

        fresh.prepare(api.backend.view(), &mut requests).await?;
        let route = match requests[0].target {
            Target::User(_) => "user",
            Target::Connection(_) => "connection",
            Target::Topic(_) => "topic",
            Target::All => "all",
            Target::Topics(_) => "topics",
            Target::Session(_) | Target::Processes(_) => "session",
        };
        let results = send(api, route, &requests).await;

        let pushed = CompletedPush::of(&requests[0], &results[0])?;
        Ok(answers::single(pushed))
    }
}

/// Carries out the pushes of a request, and counts them under `route`.
pub(crate) async fn send(
    api: &Api,
    route: &'static str,
    requests: &[PushRequest],
) -> SmallList<PushResult> {
    if requests.is_empty() {
        return SmallList::new();
    }

    let began = Instant::now();
    cache::remember(&*api.backend, requests).await;
    let results = api.backend.push(requests).await;

    api.metrics
        .pushes(route, began.elapsed(), results.iter().map(outcome_label));
    results
}

/// A text that is not a valid id never named a connection at any revision.
pub(crate) fn no_such_connection(text: &str, view: &dyn View) -> Error {
    Error::offline(format!("there is no connection {text}"), view.revision())
}

/// Key of a push that can be repeated.
pub(crate) const IDEMPOTENCY: &[parameter::Parameter] = &[parameter::header(
    "Idempotency-Key",
    "A repeated push with the same key is written once.",
    |_| serde_json::json!({"type": "string", "minLength": 1, "maxLength": KEY_BYTES_MAX}),
)];
