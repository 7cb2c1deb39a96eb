//! Routes for banned users.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use switchboard_directory::Role;
use switchboard_directory::limits::{TEXT_BYTES_MAX, is_user};
use switchboard_directory::{Ban, Directory, Revision, scope};
use switchboard_push::view::{AtRevision, View};
use switchboard_runtime::clock;
use switchboard_wire::http::{Applied, BanAnswer, BanBody, BanList, BannedBody, ErrorCode};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use super::control;
use crate::answer::RevisionHeaders;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

/// Default number of bans per page.
const PAGE: usize = 100;

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Control, Reach::All),
        parameters: &[parameter::OF_BANS, parameter::PAGE, parameter::OF_READS],
        answers: &[Success::json::<BanList>(
            200,
            "Page of bans, ordered by user.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/bans", |request, api| list.call(request, api))
            .named("listBans", "List bans")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::User).audited("user.ban"),
        parameters: &[parameter::USER],
        description: "Also disconnects the user. A new ban replaces an earlier one.",
        body: Some(
            Content::of::<BanBody>(r#"{"until":"2030-01-31T12:00:00Z","reason":"spam"}"#)
                .optional(),
        ),
        answers: &[Success::json::<BanAnswer>(200, "The new ban.")],
        failures: &[failure::TIMEOUT],
        ..Route::new("PUT", "/v1/bans/{user}", |request, api| {
            put.call(request, api)
        })
        .named("banUser", "Ban a user")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::User).audited("user.unban"),
        parameters: &[parameter::USER],
        answers: &[Success::empty(204, "The ban is lifted.")],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("DELETE", "/v1/bans/{user}", |request, api| {
            delete.call(request, api)
        })
        .named("unbanUser", "Lift a ban")
    },
];

/// `PUT /v1/bans/{user}`: bans a user, or replaces an existing ban.
async fn put(
    State(api): State<Api>,
    tenant: Tenant,
    user: Segment,
    request: Request,
) -> Result<Response, Error> {
    let user = tenant.user(user.text())?;
    let body: BanBody = request::json_or_default(request, &api.limits).await?;
    let wait = request::wait(body.timeout_ms, api.limits.disconnect_timeout, &api.limits)?;
    let ban = ban(body)?;

    let request = DirectoryRequest::Ban {
        user: Arc::clone(&user),
        ban: ban.clone(),
    };
    let (asked, revision) = control::ask(&api, request).await?;
    let disconnected = asked.len() as u64;
    let pending = control::until_closed(api.backend.view(), asked, revision, wait).await;

    let answer = BanAnswer {
        ban: body_of(&user, revision, &ban),
        disconnected,
        pending,
    };
    Ok(RevisionHeaders::revision(revision).json(StatusCode::OK, &answer))
}

fn ban(body: BanBody) -> Result<Ban, Error> {
    let BanBody {
        until,
        reason,
        timeout_ms: _,
    } = body;
    if reason
        .as_ref()
        .is_some_and(|reason| reason.len() > TEXT_BYTES_MAX || reason.chars().any(char::is_control))
    {
        let message =
            format!("reason: at most {TEXT_BYTES_MAX} bytes of text without control characters");
        return Err(Error::bad_request(message));
    }

    let until_ms = match until {
        None => None,
        Some(until) => {
            let refused = |why: &str| Error::bad_request(format!("until: {until:?} {why}"));
            let ms = clock::wall_ms_of(&until)
                .ok_or_else(|| refused("is not a time such as 2030-01-31T12:00:00Z"))?;
            if ms <= clock::wall_ms() {
                return Err(refused("is past; to lift a ban, delete it"));
            }
            Some(ms)
        }
    };

    Ok(Ban {
        until_ms,
        reason: reason.filter(|reason| !reason.is_empty()).map(Into::into),
    })
}

pub(super) fn body_of(user: &str, made: Revision, ban: &Ban) -> BannedBody {
    BannedBody {
        user: scope::bare(user).to_owned(),
        until: ban.until_ms.map(clock::rfc3339),
        reason: ban.reason.as_deref().map(str::to_owned),
        revision: made,
    }
}

/// `DELETE /v1/bans/{user}`
async fn delete(State(api): State<Api>, tenant: Tenant, user: Segment) -> Result<Response, Error> {
    let user = user.text();
    let unban = DirectoryRequest::Unban {
        user: tenant.user(user)?,
    };

    match api.ask(unban).await? {
        Answer::Unbanned {
            existed: true,
            revision,
        } => Ok(RevisionHeaders::revision(revision).add_to(StatusCode::NO_CONTENT.into_response())),
        Answer::Unbanned {
            existed: false,
            revision,
        } => {
            let error = Error::new(ErrorCode::NotFound, format!("{user} is not banned"))
                .applied(Applied::No);
            Err(error.with("as_of_revision", revision))
        }
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}

/// `GET /v1/bans?user=&limit=&cursor=`
async fn list(
    State(api): State<Api>,
    tenant: Tenant,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let limit = query.limit(PAGE, api.limits.page_max)?;
    let after = query.text("cursor").map(after).transpose()?;

    if !api.holds_state() {
        return api.pass_on(&uri, &fresh).await;
    }

    let look = |_: &dyn View| match query.text("user") {
        Some(user) => ban_of(&api.state(), &tenant, user),
        None => page(&api.state(), &tenant, after.as_deref(), limit),
    };
    let page = fresh.read(api.backend.view(), look).await?;

    let BanPage { bans, more } = page.value;
    let next_cursor = bans.last().filter(|_| more).map(|last| cursor(&last.user));
    let list = BanList {
        bans,
        next_cursor,
        revision: page.revision,
    };
    Ok(page.headers.json(StatusCode::OK, &list))
}

struct BanPage {
    bans: Vec<BannedBody>,
    /// Whether another page follows.
    more: bool,
}

/// Ban of one user, as a page.
fn ban_of(directory: &Directory, tenant: &Tenant, user: &str) -> AtRevision<BanPage> {
    let banned = tenant
        .user(user)
        .ok()
        .and_then(|user| directory.banned(&user));
    let ban = banned.map(|banned| body_of(banned.user, banned.made, banned.ban));

    AtRevision {
        value: BanPage {
            bans: ban.into_iter().collect(),
            more: false,
        },
        revision: directory.revision(),
    }
}

/// Page of the bans that follow the user `after`.
fn page(
    directory: &Directory,
    tenant: &Tenant,
    after: Option<&str>,
    limit: usize,
) -> AtRevision<BanPage> {
    let after = after.map_or_else(
        || scope::lower_bound(tenant.app()),
        |user| tenant.stored(user),
    );
    let mut bans = directory
        .bans_after(Some(&after))
        .take_while(|banned| tenant.owns(banned.user));

    let page = bans
        .by_ref()
        .take(limit)
        .map(|banned| body_of(banned.user, banned.made, banned.ban))
        .collect();
    AtRevision {
        value: BanPage {
            bans: page,
            more: bans.next().is_some(),
        },
        revision: directory.revision(),
    }
}

/// Creates the cursor for the page after a user.
pub(crate) fn cursor(user: &str) -> String {
    format!("1.{}", URL_SAFE_NO_PAD.encode(user))
}

/// Parses a cursor into the user before its page.
pub(crate) fn after(cursor: &str) -> Result<String, Error> {
    let user = cursor
        .strip_prefix("1.")
        .and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
    let user = user
        .and_then(|user| String::from_utf8(user).ok())
        .filter(|user| is_user(user));
    user.ok_or_else(|| {
        Error::bad_request(format!(
            "cursor: {cursor:?} can't be used: pass on an unchanged next_cursor"
        ))
    })
}
