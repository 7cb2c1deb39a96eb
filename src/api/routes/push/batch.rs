//! Route for several different pushes in one request.

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::response::Response;
use bytes::Bytes;
use switchboard_directory::Role;
use switchboard_push::{PushRequest, Target};
use switchboard_wire::http::PushBatchAnswer;

use super::answers::{self, CompletedPush, is_stale};
use super::body::{PushAddress, PushBatch, PushBody, PushId, PushItem, key_of};
use super::targets::{check_session, fallback_of, processes};
use super::{IDEMPOTENCY, no_such_connection, result_lines, send};
use crate::extract::body_budget::BodyShare;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query};
use crate::extract::sse::{self, NDJSON};
use crate::middleware::access;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Push, Reach::Request),
    description: "Each item has exactly one of `user`, `connection`, `topic` and `sessions_of`. The pushes to one \
                  connection arrive in order. With `independent` and `Accept: application/x-ndjson`, the \
                  response has one line for each result, with its `index`, as soon as it is known.",
    parameters: &[parameter::OF_PUSH, IDEMPOTENCY],
    body: Some(Content::borrowing::<PushBatch<'_>>(
        r#"{"items":[{"user":"alice","data":1},{"topic":"room:7","data":2}]}"#,
        |example| request::check::<PushBatch<'_>>(example),
    )),
    answers: &[Success::json::<PushBatchAnswer>(
        200,
        "Result or error of each push.",
    )],
    failures: &[failure::CONFLICT, failure::TIMEOUT],
    ..Route::new("POST", "/v1/push:batch", |request, api| {
        batch.call(request, api)
    })
    .named("pushBatch", "Send several pushes in order")
}];

/// `POST /v1/push:batch`
async fn batch(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let fresh = Freshness::of_push(&query, &api.limits)?;
    let key = key_of(request.headers()).map(<[u8]>::to_vec);
    let trace = request::trace(&request);
    let takes_lines = sse::accepts(request.headers(), NDJSON);
    let share = request.extensions().get::<BodyShare>().cloned();

    let body = request::json_text(request, api.limits.push_batch_bytes_max, &api.limits).await?;
    let BatchItems {
        items,
        is_independent,
    } = items_of(body.parse()?, key.is_some(), &api)?;

    if !is_independent && items.iter().any(|item| item.idempotency_key.is_some()) {
        return Err(Error::bad_request(
            "items: unknown field `idempotency_key`; only `independent` pushes have one",
        ));
    }

    // `checks` has an entry for each item, and `requests` one for each item that has passed.
    let mut requests = Vec::with_capacity(items.len());
    let mut checks = Vec::with_capacity(items.len());
    let of_batch = caller.tenant.stored("batch");
    for (index, item) in items.into_iter().enumerate() {
        // With the same key, a repeated batch gives each position the same id again.
        let id = if is_independent {
            None
        } else {
            let mut digits = itoa::Buffer::new();
            Some(PushId::new(
                key.as_deref(),
                &[&of_batch, digits.format(index)],
            )?)
        };

        // The request itself has paid for one push.
        if is_independent
            && index > 0
            && let Err(refused) = access::check_rate(&api, &caller)
        {
            checks.push(Err(refused));
            continue;
        }

        let request = match request_of(item, id, &body.bytes, &caller, &api) {
            Ok(request) => request,
            Err(refused) => {
                checks.push(Err(refused));
                continue;
            }
        };

        let checked = check_target(&api, &caller, &request.target).await;
        if checked.is_ok() {
            requests.push(PushRequest {
                trace: trace.clone(),
                ..caller.with_sender(request)
            });
        }
        checks.push(checked);
    }

    fresh.prepare(api.backend.view(), &mut requests).await?;
    if is_independent && takes_lines {
        // Boxed, so that the futures of other batches need no room for this one.
        return Ok(Box::pin(result_lines::send(api, requests, checks, share)).await);
    }

    Ok(send_whole(&api, &requests, checks, is_independent).await)
}

/// Sends the items that have passed their `checks`, and answers with all results.
async fn send_whole(
    api: &Api,
    requests: &[PushRequest],
    checks: Vec<Result<(), Error>>,
    is_independent: bool,
) -> Response {
    let results = send(api, "batch", requests).await;
    let mut pushes = requests.iter().zip(&results);
    let item = |checked: Result<(), Error>| {
        checked?;
        let (request, result) = pushes.next().expect("every push has a result");
        CompletedPush::of(request, result)
    };
    answers::batch(
        checks.into_iter().map(item),
        is_independent,
        results.iter().any(is_stale),
    )
}

struct BatchItems<'a> {
    items: Vec<PushItem<'a>>,
    /// Whether each item has its own idempotency key, and counts against the rate limit.
    is_independent: bool,
}

/// Selects the list of a batch, and checks its length.
fn items_of<'a>(batch: PushBatch<'a>, has_key: bool, api: &Api) -> Result<BatchItems<'a>, Error> {
    let is_independent = batch.independent.is_some();
    let items = match (batch.items, batch.independent) {
        (Some(items), None) => items,
        (None, Some(_)) if has_key => {
            return Err(Error::bad_request(
                "Idempotency-Key: independent pushes have a field `idempotency_key` each",
            ));
        }
        (None, Some(items)) => items,
        (None, None) => return Err(Error::bad_request("body: missing field `items`")),
        (Some(_), Some(_)) => {
            return Err(Error::bad_request(
                "items, independent: a batch has exactly one of them",
            ));
        }
    };

    if items.len() > api.limits.push_items_max {
        let name = if is_independent {
            "independent"
        } else {
            "items"
        };
        let why = format!(
            "{name}: {}; at most {} a batch",
            items.len(),
            api.limits.push_items_max
        );
        return Err(Error::too_large(why).with_limit("push_items_max"));
    }
    Ok(BatchItems {
        items,
        is_independent,
    })
}

/// Converts an item. Without an `id` it gets the one that the route of its target would give it.
fn request_of(
    item: PushItem<'_>,
    id: Option<PushId>,
    source: &Bytes,
    caller: &Caller,
    api: &Api,
) -> Result<PushRequest, Error> {
    let address = address_of(&item, id, caller, api)?;
    let body = PushBody {
        rate_per_s: item.rate_per_s,
        ..item.into_body()
    };
    body.check_size(&api.limits)?;
    body.request(source, address, &caller.tenant, &api.limits)
}

fn address_of(
    item: &PushItem<'_>,
    id: Option<PushId>,
    caller: &Caller,
    api: &Api,
) -> Result<PushAddress, Error> {
    let key = item.idempotency_key.as_deref().map(str::as_bytes);
    let fallback = fallback_of(item.fallback.as_deref(), item.sessions_of.as_deref())?;
    let target = match (&item.user, &item.connection, &item.topic, &item.sessions_of) {
        (None, None, None, Some(names)) => {
            let own = processes(&caller.tenant, names, fallback, Vec::new(), None, key)?;
            return Ok(PushAddress {
                target: own.target,
                id: id.unwrap_or(own.id),
            });
        }
        (Some(user), None, None, None) => Target::User(caller.tenant.user(user)?),
        (None, Some(text), None, None) => Target::Connection(
            request::connection(text)?
                .ok_or_else(|| no_such_connection(text, api.backend.view()))?,
        ),
        (None, None, Some(topic), None) => Target::Topic(caller.tenant.topic(topic)?),
        _ => {
            return Err(Error::bad_request(
                "user, connection, topic, sessions_of: an item names exactly one of them",
            ));
        }
    };

    if let Some(id) = id {
        return Ok(PushAddress { target, id });
    }

    let named = match &target {
        Target::User(user) => ["user", user],
        Target::Topic(topic) => ["topic", topic],
        _ => ["connection", item.connection.as_deref().unwrap_or_default()],
    };
    let id = PushId::new(key, &named)?;
    Ok(PushAddress { target, id })
}

/// Checks that the caller reaches the target of an item.
pub(crate) async fn check_target(api: &Api, caller: &Caller, target: &Target) -> Result<(), Error> {
    match target {
        Target::User(user) => caller.check_user(user),
        Target::Topic(topic) => caller.check_subscribers(topic),
        Target::Topics(topics) => topics
            .iter()
            .try_for_each(|topic| caller.check_subscribers(topic)),
        Target::All | Target::Processes(_) => caller.check_all(),
        Target::Session(epoch) => {
            caller.check_all()?;
            check_session(api.backend.view(), *epoch).await
        }
        Target::Connection(id) if access::check_connection(api, caller, *id).await? => Ok(()),
        Target::Connection(id) => Err(no_such_connection(&id.to_string(), api.backend.view())),
    }
}
