//! Route for pushing one message to a list of users. The users are resolved together, each gateway
//! gets the message once, and the answer contains a result for each user.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::on;
use serde::Serialize;
use switchboard_directory::Role;
use switchboard_directory::scope;
use switchboard_push::{NotStored, PushRefused, PushReport, PushRequest, Target};
use switchboard_wire::http::storing::{PushBody, UsersPushBody};
use switchboard_wire::http::{UserPushed, UsersPushAnswer};
use switchboard_wire::stored::StoreError;

use super::answers::{Outcome, WithAge, WithPosition, is_stale, is_zero, outcome_label};
use super::{RESOLVE, check_data, message_id, order, within_or_timeout};
use crate::answer::RevisionHeaders;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query};
use crate::route::{Content, Route, Success, failure, parameter};
use crate::routes::push::IDEMPOTENCY;
use crate::rule::{Reach, Rule};
use crate::{Api, ApiLimits, Error};

/// Outcome for a user that the key of the caller does not reach.
const FORBIDDEN: &str = "forbidden";

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Push, Reach::Request),
    parameters: &[parameter::OF_PUSH, IDEMPOTENCY],
    body: Some(Content::of::<UsersPushBody>(
        r#"{"users":["alice","bob"],"event":"news","data":{"title":"Doors open at 8"}}"#,
    )),
    answers: &[Success::json::<UsersPushAnswer>(200, "Result for each user.")],
    failures: &[failure::CONFLICT, failure::KEY_REUSED, failure::TIMEOUT],
    ..Route::new("POST", "/v1/users:push", |method| on(method, to_users))
        .named("pushToUsers", "Push to a list of users")
}];

/// A [`UsersPushAnswer`] with the positions of stored messages.
#[derive(Default, Serialize)]
struct UserResults {
    id: String,
    outcomes: BTreeMap<String, u64>,
    results: Vec<WithPosition<UserResult>>,
    revision: u64,
}

/// Result for one user. It has no place for replies, so each of them counts as lacking.
#[derive(Serialize)]
struct UserResult {
    #[serde(flatten)]
    told: UserPushed,
    #[serde(skip_serializing_if = "is_zero")]
    reply_errors: u64,
}

/// `POST /v1/users:push`
async fn to_users(State(api): State<Api>, caller: Caller, query: Query, request: Request) -> Result<Response, Error> {
    let fresh = Freshness::of_push(&query, &api.limits)?;
    let id = message_id(request.headers(), &[&caller.tenant.stored("users")])?;
    let trace = request::trace(&request);
    let bytes_max = api.limits.push_bytes_max + api.limits.lookup_bytes_max;
    let body: UsersPushBody = request::json(request, bytes_max, &api.limits).await?;
    let (users, mut orders) = orders(body, &caller, Arc::clone(&id), &api.limits)?;
    orders.retain(|order| matches!(&order.target, Target::User(user) if caller.reaches_user(user)));
    orders.iter_mut().for_each(|order| order.trace.clone_from(&trace));
    fresh.prepare(api.backend.view(), &mut orders).await?;
    let pushed = match orders.first() {
        None => Vec::new(),
        Some(first) => {
            let within = Duration::from_millis(first.message.timeout_ms.into()) + RESOLVE;
            within_or_timeout("users", within, &api, orders).await
        }
    };
    let stale = is_stale(&pushed);
    let answer = if users.is_empty() {
        UserResults { revision: api.backend.view().revision(), ..UserResults::default() }
    } else {
        answer(id.to_string(), &users, &caller, pushed)?
    };
    Ok(RevisionHeaders::revision(answer.revision).json(StatusCode::OK, &WithAge { answer, stale }))
}

/// Creates an order for each user. All orders share the message.
fn orders(
    body: UsersPushBody,
    caller: &Caller,
    id: Arc<str>,
    limits: &ApiLimits,
) -> Result<(Vec<Arc<str>>, Vec<PushRequest>), Error> {
    let UsersPushBody { users, data, data_b64, event, ack, timeout_ms, devices, except, ttl_ms, store } = body;
    if users.len() > limits.push_users_max {
        let why = format!("users: {}; at most {} a push", users.len(), limits.push_users_max);
        return Err(Error::too_large(why).beyond("push_users_max"));
    }
    check_data(data.as_deref(), data_b64.as_deref(), limits)?;
    let mut users = caller.tenant.users(&users)?;
    let mut named = HashSet::new();
    users.retain(|user| named.insert(Arc::clone(user)));
    let body = PushBody { data, data_b64, event, ack, timeout_ms, devices, except, ttl_ms, rate_per_s: 0, store };
    let first = caller.sends(order(Target::User(Arc::default()), body, id, &caller.tenant, limits)?);
    let orders = users.iter().map(|user| PushRequest { target: Target::User(Arc::clone(user)), ..first.clone() });
    let orders = orders.collect();
    Ok((users, orders))
}

/// Creates the answer. `pushed` has a result for each user that the caller reaches.
fn answer(
    id: String,
    users: &[Arc<str>],
    caller: &Caller,
    pushed: Vec<Result<PushReport, PushRefused>>,
) -> Result<UserResults, Error> {
    // A result for one user has no place for the reason.
    if let Some(Err(refused @ PushRefused::NotStored(why))) = pushed.first()
        && !matches!(why, NotStored::Store(StoreError::Unknown(_)))
        && pushed.iter().all(|other| other.as_ref().err() == Some(refused))
    {
        return Err(refused.clone().into());
    }
    // An idempotency key belongs to one message, for all of its users.
    let is_reused = |pushed: &Result<PushReport, PushRefused>| matches!(pushed, Err(PushRefused::KeyReused { .. }));
    if pushed.iter().any(is_reused) {
        return Err(PushRefused::KeyReused { partly: !pushed.iter().all(is_reused) }.into());
    }
    let revision = pushed.iter().filter_map(|pushed| match pushed {
        Ok(pushed) => Some(pushed.revision),
        Err(PushRefused::Offline { as_of, .. }) => Some(*as_of),
        Err(_) => None,
    });
    let revision = revision.min().unwrap_or(0);
    let mut outcomes = BTreeMap::new();
    let mut pushed = pushed.into_iter();
    let result = |user: &Arc<str>| {
        let pushed =
            caller.reaches_user(user).then(|| pushed.next().expect("every user that the caller reaches has a result"));
        let word = pushed.as_ref().map_or(FORBIDDEN, outcome_label);
        *outcomes.entry(word.to_owned()).or_default() += 1;
        let told = UserPushed { user: scope::bare(user).to_owned(), outcome: word.to_owned(), ..UserPushed::default() };
        let told = match &pushed {
            Some(Ok(pushed)) => {
                let Outcome { delivered, failed, queued, .. } = Outcome::of(pushed);
                let as_of_revision = (pushed.is_offline && pushed.stored.is_some()).then_some(pushed.revision);
                UserPushed { delivered, failed, queued, as_of_revision, ..told }
            }
            Some(Err(PushRefused::Offline { as_of, .. })) => UserPushed { as_of_revision: Some(*as_of), ..told },
            Some(Err(_)) | None => told,
        };
        let pushed = pushed.and_then(Result::ok);
        let replies = pushed.iter().flat_map(|pushed| &pushed.results).filter_map(|result| result.reply.as_ref());
        let reply_errors = replies.filter(|reply| !matches!(reply, Ok(text) if &**text == "null")).count() as u64;
        WithPosition::new(UserResult { told, reply_errors }, pushed.as_ref())
    };
    let results = users.iter().map(result).collect();
    Ok(UserResults { id, outcomes, results, revision })
}
