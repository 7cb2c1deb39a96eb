//! Routes for looking up users.

pub(crate) mod found;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use switchboard_deadline::Deadline;
use switchboard_directory::Directory;
use switchboard_directory::Role;
use switchboard_push::view::AtRevision;
use switchboard_wire::http::{
    ErrorCode, HistoryBody, LastEnd, OfflineCauses, UserBody, UsersBody, UsersQuery,
};

use super::{bans, logout};
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error, History, answer};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Read, Reach::User),
        parameters: &[parameter::USER, parameter::OF_READS],
        answers: &[Success::json::<UserBody>(
            200,
            "State of the user, also of one who never connected.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/users/{user}", |request, api| {
            get.call(request, api)
        })
        .named("getUser", "Look up a user")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::User),
        parameters: &[parameter::USER, parameter::OF_READS],
        answers: &[
            Success::empty(200, "The user is online."),
            Success::empty(404, "The user is offline."),
        ],
        failures: &[failure::TIMEOUT],
        ..Route::new("HEAD", "/v1/users/{user}", |request, api| {
            head.call(request, api)
        })
        .named("isUserOnline", "Check whether a user is online")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::Request),
        parameters: &[parameter::OF_READS],
        body: Some(Content::of::<UsersQuery>(r#"{"users":["alice","bob"]}"#)),
        answers: &[Success::json::<UsersBody>(200, "State of each user.")],
        failures: &[failure::TIMEOUT],
        ..Route::new("POST", "/v1/users:lookup", |request, api| {
            lookup.call(request, api)
        })
        .named("getUsers", "Look up several users")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::User),
        parameters: &[parameter::USER, parameter::OF_READS],
        answers: &[Success::json::<HistoryBody>(
            200,
            "Retained events of the user, the oldest first, with ban, logout and last end.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/users/{user}/history", |request, api| {
            history.call(request, api)
        })
        .named("getUserHistory", "List the latest events of a user")
    },
];

/// `GET /v1/users/{user}`
async fn get(
    State(api): State<Api>,
    tenant: Tenant,
    user: Segment,
    query: Query,
) -> Result<Response, Error> {
    let user = tenant.user(user.text())?;
    let fresh = Freshness::from_query(&query, &api.limits)?;

    let users = [user];
    let found = found::find(&*api.backend, &fresh, &users).await?;
    let body = found.value.user_body(0);
    Ok(found.headers.add_to(answer::encoded(StatusCode::OK, body)))
}

/// `HEAD /v1/users/{user}`
async fn head(
    State(api): State<Api>,
    tenant: Tenant,
    user: Segment,
    query: Query,
) -> Result<Response, Error> {
    let user = tenant.user(user.text())?;
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let view = api.backend.view();

    let found = fresh.read_found(view, view.user(&user)).await?;
    let status = if found.value.is_empty() {
        StatusCode::NOT_FOUND
    } else {
        StatusCode::OK
    };
    Ok(found.headers.add_to(status.into_response()))
}

/// `POST /v1/users:lookup`
async fn lookup(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;

    let UsersQuery { users } =
        request::json(request, api.limits.lookup_bytes_max, &api.limits).await?;
    let users = checked_list(&api, &caller, &users)?;

    let found = found::find(&*api.backend, &fresh, &users).await?;
    let body = found.value.list_body(0..users.len(), found.revision);
    Ok(found.headers.add_to(answer::encoded(StatusCode::OK, body)))
}

/// Checks the users of a lookup, and returns their stored names in order, each once.
pub(crate) fn checked_list(
    api: &Api,
    caller: &Caller,
    users: &[String],
) -> Result<Vec<Arc<str>>, Error> {
    if users.len() > api.limits.lookup_users_max {
        let why = format!(
            "users: {}; at most {} a lookup",
            users.len(),
            api.limits.lookup_users_max
        );
        return Err(Error::too_large(why).with_limit("lookup_users_max"));
    }

    let mut users = caller.tenant.users(users)?;
    for user in &users {
        caller.check_user(user)?;
    }

    users.sort_unstable();
    users.dedup();
    Ok(users)
}

/// `GET /v1/users/{user}/history`
async fn history(
    State(api): State<Api>,
    caller: Caller,
    user: Segment,
    query: Query,
) -> Result<Response, Error> {
    let user = caller.tenant.user(user.text())?;
    let fresh = Freshness::from_query(&query, &api.limits)?;

    let read = fresh
        .read(api.backend.view(), |view| AtRevision {
            value: (),
            revision: view.revision(),
        })
        .await?;
    let history = Deadline::after(fresh.within())
        .limit(api.backend.history(&user, read.revision))
        .await;
    let late = |_| Error::new(ErrorCode::Timeout, "the history could not be read in time");
    let History {
        lines,
        oldest_revision,
        mut causes,
    } = history.map_err(late)??;

    let events = lines
        .iter()
        .map(|line| serde_json::from_slice(line))
        .collect::<Result<_, _>>();
    let events = events.map_err(|_| {
        Error::new(
            ErrorCode::Unavailable,
            "the history has a line that can't be read",
        )
    })?;

    // The notes of moderators are for keys that may list bans.
    if let Some(ban) = &mut causes.ban
        && caller.check_role(Role::Control).is_err()
    {
        ban.reason = None;
    }

    let body = HistoryBody {
        events,
        oldest_revision,
        causes,
    };
    Ok(read.headers.json(StatusCode::OK, &body))
}

/// Joins the ban and the logout of a user with the end of the user's last connection.
pub fn offline_causes(
    directory: &Directory,
    user: &str,
    last_end: Option<LastEnd>,
) -> OfflineCauses {
    let banned = directory.banned(user);
    let revoked = directory.revocation_of(user);
    OfflineCauses {
        ban: banned.map(|banned| bans::body_of(user, banned.made, banned.ban)),
        logout: revoked.map(|(made, revocation)| logout::body_of(user, made, revocation)),
        last_end,
    }
}
