//! Route for pushing one message to a list of users. The users are resolved together, each gateway
//! gets the message once, and the answer contains a result for each user.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use switchboard_directory::{Role, scope};
use switchboard_push::{NotStored, PushRefused, PushRequest, PushResult, Target};
use switchboard_wire::http::{UserPushed, UsersPushAnswer};
use switchboard_wire::stored::StoreError;

use super::answers::{Outcome, is_stale, outcome_label, stored_fields};
use super::body::{PushAddress, PushId, UsersPushBody};
use super::{IDEMPOTENCY, send};
use crate::answer::RevisionHeaders;
use crate::extract::body_budget;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{self, JsonText, Query};
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, ApiLimits, Error};

/// Outcome for a user that the key of the caller does not reach.
const FORBIDDEN: &str = "forbidden";

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Push, Reach::Request),
    parameters: &[parameter::OF_PUSH, IDEMPOTENCY],
    body: Some(Content::borrowing::<UsersPushBody<'_>>(
        r#"{"users":["alice","bob"],"event":"news","data":{"title":"Doors open at 8"}}"#,
        |example| request::check::<UsersPushBody<'_>>(example),
    )),
    answers: &[Success::json::<UsersPushAnswer>(
        200,
        "Result for each user.",
    )],
    failures: &[failure::CONFLICT, failure::KEY_REUSED, failure::TIMEOUT],
    ..Route::new("POST", "/v1/users:push", |request, api| {
        to_users.call(request, api)
    })
    .named("pushToUsers", "Push to a list of users")
}];

/// `POST /v1/users:push`
async fn to_users(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let fresh = Freshness::of_push(&query, &api.limits)?;
    let id = PushId::of(request.headers(), &[&caller.tenant.stored("users")])?;
    let trace = request::trace(&request);

    let bytes_max = api.limits.push_bytes_max + api.limits.lookup_bytes_max;
    let body = request::json_text(request, bytes_max, &api.limits).await?;
    let (users, first) = parse(&body, &caller, id, &api.limits)?;

    let _room = body_budget::take_for_pushes(&api, &caller.tenant, users.len()).await?;
    let push = |user: &Arc<str>| PushRequest {
        target: Target::User(Arc::clone(user)),
        trace: trace.clone(),
        ..first.clone()
    };
    let mut pushes: Vec<_> = users
        .iter()
        .filter(|user| caller.reaches_user(user))
        .map(push)
        .collect();

    fresh.prepare(api.backend.view(), &mut pushes).await?;
    let answer = if users.is_empty() {
        let mut empty = UsersPushAnswer::default();
        empty.revision = api.backend.view().revision();
        empty
    } else {
        let results = send(&api, "users", &pushes).await;
        answer(first.message.id.to_string(), &users, &caller, &results)?
    };
    Ok(RevisionHeaders::revision(answer.revision).json(StatusCode::OK, &answer))
}

/// Reads the users, each once, and the push whose message they share.
fn parse(
    text: &JsonText,
    caller: &Caller,
    id: PushId,
    limits: &ApiLimits,
) -> Result<(Vec<Arc<str>>, PushRequest), Error> {
    let mut body: UsersPushBody<'_> = text.parse()?;
    let users = std::mem::take(&mut body.users);
    let body = body.into_body();
    if users.len() > limits.push_users_max {
        let why = format!(
            "users: {}; at most {} a push",
            users.len(),
            limits.push_users_max
        );
        return Err(Error::too_large(why).with_limit("push_users_max"));
    }
    body.check_size(limits)?;

    let mut users = caller.tenant.users(&users)?;
    let mut named = HashSet::new();
    users.retain(|user| named.insert(Arc::clone(user)));

    let address = PushAddress {
        target: Target::User(Arc::default()),
        id,
    };
    let push = body.request(&text.bytes, address, &caller.tenant, limits)?;
    Ok((users, caller.with_sender(push)))
}

/// Creates the answer. `pushed` has a result for each user that the caller reaches.
fn answer(
    id: String,
    users: &[Arc<str>],
    caller: &Caller,
    pushed: &[PushResult],
) -> Result<UsersPushAnswer, Error> {
    // A result for one user has no place for the reason.
    if let Some(Err(refused @ PushRefused::NotStored(why))) = pushed.first()
        && !matches!(why, NotStored::Store(StoreError::Unknown(_)))
        && pushed
            .iter()
            .all(|other| other.as_ref().err() == Some(refused))
    {
        return Err(refused.clone().into());
    }

    // An idempotency key belongs to one message, for all of its users.
    let is_reused = |pushed: &PushResult| matches!(pushed, Err(PushRefused::KeyReused { .. }));
    if pushed.iter().any(is_reused) {
        let partly = !pushed.iter().all(is_reused);
        return Err(PushRefused::KeyReused { partly }.into());
    }

    let revision = pushed.iter().filter_map(|pushed| match pushed {
        Ok(pushed) => Some(pushed.revision),
        Err(PushRefused::Offline { as_of, .. }) => Some(*as_of),
        Err(_) => None,
    });
    let revision = revision.min().unwrap_or(0);
    let stale = pushed.iter().any(is_stale);

    let mut pushed = pushed.iter();
    let mut outcomes = BTreeMap::new();
    let mut results = Vec::with_capacity(users.len());
    for user in users {
        let result = if caller.reaches_user(user) {
            let result = pushed
                .next()
                .expect("every user that the caller reaches has a result");
            user_result(user, Some(result))
        } else {
            user_result(user, None)
        };
        *outcomes.entry(result.outcome.clone()).or_default() += 1;
        results.push(result);
    }

    let mut answer = UsersPushAnswer::default();
    answer.id = id;
    answer.outcomes = outcomes;
    answer.results = results;
    answer.revision = revision;
    answer.stale = stale;
    Ok(answer)
}

/// Result for one user. `pushed` is `None` if the caller does not reach the user.
fn user_result(user: &str, pushed: Option<&PushResult>) -> UserPushed {
    let mut summary = UserPushed::default();
    summary.user = scope::bare(user).to_owned();
    summary.outcome = pushed.map_or(FORBIDDEN, outcome_label).to_owned();
    match pushed {
        Some(Ok(report)) => {
            let outcome = Outcome::of(report);
            summary.delivered = outcome.delivered;
            summary.failed = outcome.failed;
            summary.queued = outcome.queued;
            if report.is_offline && report.stored.is_some() {
                summary.as_of_revision = Some(report.revision);
            }
        }
        Some(Err(PushRefused::Offline { as_of, .. })) => summary.as_of_revision = Some(*as_of),
        Some(Err(_)) | None => {}
    }

    let report = pushed.and_then(|pushed| pushed.as_ref().ok());
    // This result has no place for replies, so each of them counts as lacking.
    let replies = report
        .iter()
        .flat_map(|report| &report.results)
        .filter_map(|result| result.reply.as_ref());
    summary.reply_errors = replies
        .filter(|reply| !matches!(reply, Ok(text) if &**text == "null"))
        .count() as u64;

    let stored = report.map(stored_fields).unwrap_or_default();
    summary.position = stored.position;
    summary.offline = stored.offline;
    summary
}
