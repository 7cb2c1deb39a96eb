//! Routes that close or change connections.
//!
//! Closing is a request to the gateway. The directory shows the connection until the gateway has
//! unregistered it, because the client is served until then. Callers expect that the connection is
//! closed when they get the answer. So the answer waits for a short time, and names the connections
//! that remain.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::value::RawValue;
use switchboard_deadline::Deadline;
use switchboard_directory::Role;
use switchboard_directory::limits::{CODE_BANNED, TEXT_BYTES_MAX, is_optional_name};
use switchboard_directory::{
    Batch, BatchDone, ConnectionId, Disconnect, Op, OpOutcome, OpRefused, Release, Revision, Whom,
};
use switchboard_push::view::{LINEARIZE_MAX, View};
use switchboard_wire::detached::ExplicitEnd;
use switchboard_wire::http::{Applied, DisconnectAnswer, DisconnectBody, ErrorCode, MetaAnswer};
use switchboard_wire::peer::{Answer, Who};
use switchboard_wire::request::DirectoryRequest;

use super::batch;
use crate::answer::RevisionHeaders;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

/// Close codes for applications. Lower codes belong to the WebSocket protocol.
const CODES: std::ops::RangeInclusive<u16> = 4000..=4999;

/// Maximum length of a reason in bytes: the capacity of a close frame.
const REASON_BYTES_MAX: usize = 123;

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Control, Reach::Connection).audited("connection.disconnect"),
        parameters: &[parameter::CONNECTION, parameter::OF_CLOSE],
        answers: &[Success::empty(204, "The connection is closed, or will be.")],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("DELETE", "/v1/connections/{id}", |request, api| {
            delete.call(request, api)
        })
        .named("disconnectConnection", "Disconnect one connection")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::Connection).audited("connection.meta"),
        parameters: &[parameter::CONNECTION, parameter::IF_META_VERSION],
        body: Some(Content::of::<serde_json::Map<String, serde_json::Value>>(
            r#"{"page":"checkout"}"#,
        )),
        answers: &[Success::json::<MetaAnswer>(
            200,
            "New version of the metadata.",
        )],
        failures: &[failure::NOT_FOUND, failure::FENCED, failure::TIMEOUT],
        ..Route::new("PUT", "/v1/connections/{id}/meta", |request, api| {
            set_meta.call(request, api)
        })
        .named("setConnectionMeta", "Replace metadata of a connection")
    },
];

pub(crate) const OF_USERS: &[Route] = &[Route {
    rule: Rule::of_app(Role::Control, Reach::User).audited("user.disconnect"),
    parameters: &[parameter::USER],
    body: Some(Content::of::<DisconnectBody>(r#"{"code":4003,"reason":"signed out"}"#).optional()),
    answers: &[Success::json::<DisconnectAnswer>(
        200,
        "Number of connections that are closed.",
    )],
    failures: &[failure::TIMEOUT],
    ..Route::new("POST", "/v1/users/{user}/disconnect", |request, api| {
        disconnect.call(request, api)
    })
    .named("disconnectUser", "Disconnect a user")
}];

/// `POST /v1/users/{user}/disconnect`
async fn disconnect(
    State(api): State<Api>,
    tenant: Tenant,
    user: Segment,
    request: Request,
) -> Result<Response, Error> {
    let user = tenant.user(user.text())?;
    let body: DisconnectBody = request::json_or_default(request, &api.limits).await?;
    let wait = request::wait(body.timeout_ms, api.limits.disconnect_timeout, &api.limits)?;
    let release = release(body.code, body.reason)?;
    let except = request::connections("except", &body.except)?;
    let whom = Whom::User {
        user,
        devices: request::devices(body.devices.as_deref())?,
        except,
    };

    let disconnect = Disconnect { whom, release };
    let (asked, revision) = ask(&api, DirectoryRequest::Disconnect(disconnect)).await?;
    let disconnected = asked.len() as u64;
    let pending = until_closed(api.backend.view(), asked, revision, wait).await;

    let mut answer = DisconnectAnswer::default();
    answer.disconnected = disconnected;
    answer.pending = pending;
    answer.revision = revision;
    Ok(RevisionHeaders::revision(revision).json(StatusCode::OK, &answer))
}

/// `DELETE /v1/connections/{id}`
async fn delete(
    State(api): State<Api>,
    connection: Segment,
    query: Query,
) -> Result<Response, Error> {
    let wait = request::wait(
        query.parsed("timeout_ms")?,
        api.limits.disconnect_timeout,
        &api.limits,
    )?;
    let release = release(
        query.parsed("code")?,
        query.text("reason").map(str::to_owned),
    )?;
    let id = connection
        .connection()?
        .ok_or_else(|| missing(&connection))?;

    let disconnect = Disconnect {
        whom: Whom::Connection(id),
        release,
    };
    let (asked, revision) = ask(&api, DirectoryRequest::Disconnect(disconnect)).await?;
    if asked.is_empty() {
        return Err(missing(&connection).with("as_of_revision", revision));
    }

    until_closed(api.backend.view(), asked, revision, wait).await;
    Ok(RevisionHeaders::revision(revision).add_to(StatusCode::NO_CONTENT.into_response()))
}

fn missing(connection: &Segment) -> Error {
    Error::new(
        ErrorCode::NotFound,
        format!("there is no connection {}", connection.text()),
    )
    .applied(Applied::No)
}

/// Checks the close code and the reason for the clients.
fn release(code: Option<u16>, reason: Option<String>) -> Result<Release, Error> {
    let code = code.unwrap_or(CODE_BANNED);
    if !CODES.contains(&code) {
        return Err(request::not_within(
            "code",
            code,
            CODES.start(),
            CODES.end(),
        ));
    }

    if reason
        .as_ref()
        .is_some_and(|reason| reason.len() > REASON_BYTES_MAX || !is_optional_name(reason))
    {
        let message = format!(
            "reason: at most {REASON_BYTES_MAX} bytes of text without control characters, what fits into a close frame"
        );
        return Err(Error::bad_request(message));
    }

    Ok(Release {
        code,
        reason: reason.map(Into::into),
    })
}

/// Requests the end of connections, and returns their ids.
pub(crate) async fn ask(
    api: &Api,
    request: DirectoryRequest,
) -> Result<(Vec<ConnectionId>, Revision), Error> {
    let (connections, revision) = match api.ask(request.clone()).await? {
        Answer::Asked {
            connections,
            revision,
        } => (connections, revision),
        other => return Err(crate::unexpected(&other).applied(Applied::Unknown)),
    };

    // The directory does not know detached clients, which may be members of rooms.
    if api.backend.member_rules().version() > 0 {
        // A view that lags finds fewer of them, and the rest stay members for their resume window.
        let _ = api.backend.view().reach(revision, LINEARIZE_MAX).await;
        let end = explicit_end(&request, revision);
        api.backend.report_explicit_ends(end.as_slice()).await;
    }
    Ok((connections, revision))
}

fn explicit_end(request: &DirectoryRequest, revision: Revision) -> Option<ExplicitEnd> {
    let of_user = |user| ExplicitEnd::of(Who::User(Arc::clone(user)), revision);
    match request {
        DirectoryRequest::Ban { user, .. } => Some(of_user(user)),
        DirectoryRequest::Disconnect(Disconnect { whom, .. }) => Some(match whom {
            Whom::Connection(id) => ExplicitEnd::of(Who::Holder(*id), revision),
            Whom::User {
                user,
                devices,
                except,
            } => ExplicitEnd {
                devices: devices.clone(),
                except: except.clone(),
                ..of_user(user)
            },
        }),
        _ => None,
    }
}

/// Waits at most `within` until the connections are closed, and returns the remaining ones.
/// `revision` is that of the request.
pub(crate) async fn until_closed(
    view: &dyn View,
    mut asked: Vec<ConnectionId>,
    mut revision: Revision,
    within: Duration,
) -> Vec<String> {
    let deadline = Deadline::after(within);
    while !asked.is_empty() {
        // Before the revision of the request, the view may not contain the connections yet.
        // Afterwards, any change can be the end of one.
        if view.reach(revision, deadline.left()).await.is_err() {
            break;
        }
        revision = view.revision() + 1;

        let mut still_open = Vec::new();
        for id in asked {
            // If the lookup fails, the connection counts as open.
            let found = view.connection(id).await;
            if found.map_or(true, |found| found.value.is_some()) {
                still_open.push(id);
            }
        }
        asked = still_open;
    }

    asked.iter().map(ToString::to_string).collect()
}

/// `PUT /v1/connections/{id}/meta`
async fn set_meta(
    State(api): State<Api>,
    connection: Segment,
    request: Request,
) -> Result<Response, Error> {
    let if_version = request::if_match(request.headers(), "meta_version of the connection")?;
    let body: Box<RawValue> =
        request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    let meta = batch::object(&body).ok_or_else(|| Error::bad_request("body: not a JSON object"))?;
    if meta.len() > TEXT_BYTES_MAX {
        return Err(Error::too_large(format!(
            "body: metadata of {} bytes; at most {TEXT_BYTES_MAX}",
            meta.len()
        )));
    }

    let ConnectionId { epoch, serial } = connection
        .connection()?
        .ok_or_else(|| missing(&connection))?;
    let ops = vec![Op::Meta {
        serial,
        meta,
        if_version,
    }];
    let batch = Batch {
        epoch,
        seq: None,
        ops,
    };

    let done = match api.ask(DirectoryRequest::Batch(batch)).await? {
        Answer::Batch(Ok(done)) => done,
        // The session has ended, and its connections with it.
        Answer::Batch(Err(_)) => return Err(missing(&connection)),
        other => return Err(crate::unexpected(&other).applied(Applied::Unknown)),
    };

    let BatchDone { revision, ops } = done;
    match ops.first() {
        Some(OpOutcome::MetaSet { version }) => {
            let mut answer = MetaAnswer::default();
            answer.meta_version = *version;
            answer.revision = revision;
            Ok(RevisionHeaders::revision(revision).json(StatusCode::OK, &answer))
        }
        Some(OpOutcome::Refused(OpRefused::NotFound)) => {
            Err(missing(&connection).with("as_of_revision", revision))
        }
        Some(OpOutcome::Refused(refused @ OpRefused::VersionMismatch { current })) => {
            let error = Error::new(ErrorCode::Fenced, refused.to_string())
                .temporary(true)
                .applied(Applied::No);
            Err(error.with("meta_version", *current))
        }
        other => {
            tracing::error!(
                ?other,
                "replacing metadata had an outcome of the wrong type"
            );
            Err(Error::new(
                ErrorCode::Unavailable,
                "the directory's version differs from this one's",
            )
            .applied(Applied::Unknown))
        }
    }
}
