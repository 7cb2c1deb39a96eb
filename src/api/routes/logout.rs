//! Route that logs a user out everywhere: it revokes tokens issued before a given time, and closes
//! the connections from before that time.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use switchboard_directory::Role;
use switchboard_directory::{ConnectionId, Disconnect, Release, Revision, Revocation, Whom, scope};
use switchboard_runtime::clock;
use switchboard_wire::close::CloseCode;
use switchboard_wire::http::{Applied, LogoutAnswer, LogoutBody};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use super::control;
use crate::answer::RevisionHeaders;
use crate::extract::request::{self, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

/// Default time for keeping a revocation: 400 days in milliseconds. No token is valid for longer.
pub const LOGOUT_KEPT_MS: u64 = 400 * 24 * 60 * 60 * 1000;

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Control, Reach::User).audited("user.logout"),
    parameters: &[parameter::USER],
    body: Some(Content::of::<LogoutBody>(r#"{"issued_before":"2030-01-31T12:00:00Z"}"#).optional()),
    answers: &[Success::json::<LogoutAnswer>(
        200,
        "The tokens are refused, and the connections are closed or will be.",
    )],
    failures: &[failure::TIMEOUT],
    ..Route::new("POST", "/v1/users/{user}/logout", |request, api| {
        post.call(request, api)
    })
    .named("logOutUser", "Invalidate the tokens of a user")
}];

/// `POST /v1/users/{user}/logout`
async fn post(
    State(api): State<Api>,
    tenant: Tenant,
    user: Segment,
    request: Request,
) -> Result<Response, Error> {
    let user = tenant.user(user.text())?;
    let body: LogoutBody = request::json_or_default(request, &api.limits).await?;
    let revocation = revocation(&body, clock::wall_ms())?;

    let revoke = DirectoryRequest::RevokeTokens {
        user: Arc::clone(&user),
        revocation,
    };
    let revision = match api.ask(revoke).await? {
        Answer::Changed(Ok(revision)) => revision,
        other => return Err(crate::unexpected(&other).applied(Applied::Unknown)),
    };

    let before_ms = body
        .issued_before
        .is_some()
        .then_some(revocation.issued_before_ms);
    let closed = disconnect(&api, &user, revision, before_ms).await;
    closed.map_err(|error| error.applied(Applied::Unknown))?;

    let answer = body_of(&user, revision, revocation);
    Ok(RevisionHeaders::revision(revision).json(StatusCode::OK, &answer))
}

/// Closes the connections that a user has at `revision`. With `before_ms`, closes only the older
/// ones at servers, because gateways know the tokens of their own.
async fn disconnect(
    api: &Api,
    user: &Arc<str>,
    revision: Revision,
    before_ms: Option<u64>,
) -> Result<(), Error> {
    let view = api.backend.view();
    let targets = match before_ms {
        Some(before_ms) => at_servers(api, user, revision, before_ms).await?,
        None => vec![Whom::User {
            user: Arc::clone(user),
            devices: Vec::new(),
            except: Vec::new(),
        }],
    };

    let mut closing = Vec::new();
    let mut asked_at = revision;
    for whom in targets {
        let release = Release {
            code: CloseCode::Unauthorized.code(),
            reason: Some("logged out".into()),
        };
        let request = DirectoryRequest::Disconnect(Disconnect { whom, release });
        let (asked, revision) = control::ask(api, request).await?;
        closing.extend(asked);
        asked_at = revision;
    }

    control::until_closed(view, closing, asked_at, api.limits.disconnect_timeout).await;
    Ok(())
}

/// Connections of a user at servers and custom gateways that began before a time.
async fn at_servers(
    api: &Api,
    user: &str,
    revision: Revision,
    before_ms: u64,
) -> Result<Vec<Whom>, Error> {
    let view = api.backend.view();
    view.reach(revision, api.limits.read_timeout).await?;

    let sessions = view.sessions().value;
    let is_at_gateway = |id: ConnectionId| {
        let mut gateways = sessions
            .iter()
            .filter(|live| live.session.addresses.peer.is_some());
        gateways.any(|live| live.epoch == id.epoch)
    };

    let found = view
        .users(&[user])
        .await?
        .into_iter()
        .flat_map(|at| at.value);
    let older = found.filter(|found| found.connection.connected_at_ms < before_ms);
    let ids = older.map(|found| found.id).filter(|id| !is_at_gateway(*id));
    Ok(ids.map(Whom::Connection).collect())
}

pub(super) fn body_of(user: &str, made: Revision, revocation: Revocation) -> LogoutAnswer {
    LogoutAnswer {
        user: scope::bare(user).to_owned(),
        issued_before: clock::rfc3339(revocation.issued_before_ms),
        until: clock::rfc3339(revocation.until_ms),
        revision: made,
    }
}

fn revocation(body: &LogoutBody, now_ms: u64) -> Result<Revocation, Error> {
    let time = |name: &str, text: &Option<String>, otherwise: u64| match text {
        None => Ok(otherwise),
        Some(text) => clock::wall_ms_of(text).ok_or_else(|| {
            Error::bad_request(format!(
                "{name}: {text:?} is not a time such as 2030-01-31T12:00:00Z"
            ))
        }),
    };

    let issued_before_ms = time("issued_before", &body.issued_before, now_ms)?;
    if issued_before_ms > now_ms {
        let why =
            "issued_before: it is in the future, so the user could not sign in again before that";
        return Err(Error::bad_request(why));
    }

    let until_ms = time("until", &body.until, now_ms.saturating_add(LOGOUT_KEPT_MS))?;
    if until_ms <= now_ms {
        let why = "until: it is past; give the time at which the last of these tokens has expired by itself";
        return Err(Error::bad_request(why));
    }

    Ok(Revocation {
        issued_before_ms,
        until_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_that_revoke_nothing_or_lock_the_user_out_are_refused_by_name() {
        let body = |before: Option<&str>, until: Option<&str>| LogoutBody {
            issued_before: before.map(str::to_owned),
            until: until.map(str::to_owned),
        };
        let now_ms = 1_700_000_000_000;
        let revoked = revocation(&body(None, None), now_ms).unwrap();
        assert_eq!(
            revoked,
            Revocation {
                issued_before_ms: now_ms,
                until_ms: now_ms + LOGOUT_KEPT_MS
            }
        );
        let revoked = revocation(
            &body(Some("2023-01-01T00:00:00Z"), Some("2024-01-01T00:00:00Z")),
            now_ms,
        )
        .unwrap();
        assert_eq!(
            revoked,
            Revocation {
                issued_before_ms: 1_672_531_200_000,
                until_ms: 1_704_067_200_000
            }
        );
        for (before, until, word) in [
            (Some("yesterday"), None, "issued_before"),
            (Some("2030-01-01T00:00:00Z"), None, "issued_before"),
            (None, Some("2020-01-01T00:00:00Z"), "until"),
        ] {
            let refused = revocation(&body(before, until), now_ms).unwrap_err();
            assert!(format!("{refused:?}").contains(word), "{refused:?}");
        }
    }
}
