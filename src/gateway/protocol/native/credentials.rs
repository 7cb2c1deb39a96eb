//! Authentication of clients: tokens in the upgrade request or a `connect` frame, and their
//! renewal.

use std::sync::Arc;

use axum::http::{HeaderMap, header};
use serde_json::value::RawValue;
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_directory::{ConnectionId, scope};
use switchboard_push::view::View;
use switchboard_wire::client::{RawValueEq, ServerFrame};
use switchboard_wire::close::CloseCode;

use super::json_frames::{self, ConnectRequest};
use super::requests::RefreshRequest;
use super::{Native, follow, presence_data, subscribe};
use crate::admission::authenticator::{Authenticator, is_revoked};
use crate::admission::handshake::ip_of;
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::Handle;
use crate::connection::outbox::ConnectionGrant;
use crate::metrics::GatewayMetrics;
use crate::tokens::{Grant, TokenError};
use crate::upstream::{AdmissionError, AdmissionErrorKind, ClientClaims, RequestAttributes};

/// Prefix of a subprotocol that carries a token.
const BEARER_PROTOCOL: &str = "bearer.";

/// Scheme of an `Authorization` header that carries a token.
const BEARER_SCHEME: &str = "bearer ";

/// Returns the token in the headers of an upgrade request. It takes precedence over a token in the
/// query.
pub(super) fn bearer<'a>(headers: &'a HeaderMap, protocols: &[&'a str]) -> Option<&'a str> {
    let values = headers
        .get_all(header::AUTHORIZATION)
        .iter()
        .filter_map(|value| value.to_str().ok());
    let of_header = values.filter_map(|value| {
        let (scheme, token) = value.split_at_checked(BEARER_SCHEME.len())?;
        scheme
            .eq_ignore_ascii_case(BEARER_SCHEME)
            .then_some(token.trim())
    });
    let of_protocols = protocols
        .iter()
        .filter_map(|protocol| protocol.strip_prefix(BEARER_PROTOCOL));

    of_header.chain(of_protocols).next()
}

/// Whether one of the subprotocols carries a token.
pub(super) fn has_bearer(protocols: &[&str]) -> bool {
    protocols
        .iter()
        .any(|protocol| protocol.starts_with(BEARER_PROTOCOL))
}

/// Authenticates a client, unless that is done already, and adds the granted permissions to its
/// connect request. An authorization service also gets the `attributes`.
pub(super) async fn authenticate(
    authenticator: &Authenticator,
    mut connect: ConnectRequest,
    attributes: Option<&RequestAttributes>,
) -> Result<ConnectRequest, AdmissionError> {
    if connect.grant.is_some() {
        return Ok(connect);
    }

    let token = connect.token.take();
    let claimed_app = connect.claimed_app.take();
    let grant = match (&authenticator.auth_service, &token) {
        (Some(service), _) => {
            authenticator.find_app(claimed_app.as_deref()).await?;
            let claimed = ClientClaims {
                token: token.as_deref(),
                app: claimed_app.as_deref().filter(|id| *id != DEFAULT_APP),
                user: connect.user.as_deref(),
                device: connect.device.as_deref(),
                topics: &connect.topics,
                ..ClientClaims::default()
            };
            let grant = service
                .ask(
                    &claimed,
                    attributes.unwrap_or(&RequestAttributes::default()),
                )
                .await?;
            connect.app = authenticator.find_app(grant.app.as_deref()).await?;
            grant
        }
        (None, Some(token)) => {
            let grant = for_connection(authenticator.verify(token).await?)?;
            connect.app = authenticator.find_app(grant.app.as_deref()).await?;
            if claimed_app.is_some_and(|id| id != grant.app.as_deref().unwrap_or(DEFAULT_APP)) {
                let why =
                    "the client names another app than its token; leave the parameter `app` out";
                return Err(AdmissionError::of_app(why.to_owned()));
            }

            let stored_user = connect.stored(&grant.user);
            if is_revoked(&authenticator.replica, &stored_user, grant.issued_ms) {
                return Err(TokenError::Revoked.into());
            }
            let claimed_user = connect.user.as_deref();
            if claimed_user.is_some_and(|user| user != &*grant.user) {
                return Err(TokenError::OtherUser.into());
            }
            grant
        }
        (None, None) if authenticator.needs_tokens => return Err(TokenError::Missing.into()),
        (None, None) => {
            if let Some(id) = claimed_app {
                connect.app = authenticator.find_open_app(&id).await?;
            }
            return Ok(connect);
        }
    };

    // The grant wins over what the client says about itself.
    connect.user = Some(grant.user.to_string());
    connect.device = grant
        .device
        .as_deref()
        .map(str::to_owned)
        .or(connect.device);
    connect.meta = grant.meta.as_deref().map(str::to_owned);
    connect
        .topics
        .extend(grant.rights.topics.iter().map(ToString::to_string));
    connect.grant = Some(Box::new(grant));
    Ok(connect)
}

/// Refuses a token for one topic.
fn for_connection(grant: Grant) -> Result<Grant, AdmissionError> {
    if grant.is_for_topic {
        return Err(TokenError::ForTopic.into());
    }
    Ok(grant)
}

/// Close reason for a client that was rejected after its upgrade.
pub(super) fn rejection(
    metrics: &GatewayMetrics,
    denied: &AdmissionError,
    remote: Option<&Arc<str>>,
) -> CloseReason {
    metrics.not_admitted(denied.reason, ip_of(remote));
    let code = if denied.kind == AdmissionErrorKind::Temporary {
        CloseCode::Overloaded
    } else {
        CloseCode::Unauthorized
    };
    CloseReason::because(code, denied.to_string())
}

/// Checks further credentials of a connected client, and returns their permissions. An
/// authorization service also learns the `topics` that the client wants.
async fn check(
    authenticator: &Authenticator,
    handle: &Handle,
    token: Option<&str>,
    topics: &[String],
) -> Result<Grant, AdmissionError> {
    let grant = match (&authenticator.auth_service, token) {
        (Some(service), _) => {
            let id = |grant: ConnectionGrant| {
                ConnectionId {
                    epoch: grant.epoch,
                    serial: handle.serial(),
                }
                .to_string()
            };
            let who = &handle.client;
            let claimed = ClientClaims {
                token,
                app: scope::app_of(&who.user),
                user: Some(scope::bare(&who.user)),
                device: Some(&*who.device).filter(|device| !device.is_empty()),
                topics,
                connection: handle.grant().map(id),
                foreign: None,
            };

            service
                .ask(&claimed, &RequestAttributes::of_connected(handle))
                .await?
        }
        (None, Some(token)) => authenticator.verify(token).await?,
        (None, None) => return Err(TokenError::Missing.into()),
    };

    let app = authenticator.known_app(grant.app.as_deref())?;
    let user = scope::stored(app.as_ref().map(|app| &*app.id), &grant.user);
    // A decision of the service is new, so earlier revocations do not apply to it.
    if authenticator.auth_service.is_none()
        && is_revoked(&authenticator.replica, &user, grant.issued_ms)
    {
        return Err(TokenError::Revoked.into());
    }

    if user == handle.client.user {
        Ok(grant)
    } else {
        Err(TokenError::OtherUser.into())
    }
}

/// Like [`check`], and counts a refusal. `None` if the connection is closed meanwhile.
pub(super) async fn check_while_open(
    authenticator: &Authenticator,
    handle: &Handle,
    token: Option<&str>,
    topics: &[String],
) -> Option<Result<Grant, AdmissionError>> {
    let checked = tokio::select! {
        biased;
        checked = check(authenticator, handle, token, topics) => Some(checked),
        () = handle.until_ending() => None,
    };
    // The wait for the end has consumed wake-ups that were meant for the socket task.
    handle.wake();

    let checked = checked?;
    if let Err(denied) = &checked {
        authenticator.metrics.auth_failed(denied.reason);
    }
    Some(checked)
}

/// Error frame for credentials that were refused.
pub(super) fn refusal(id: Option<&RawValue>, denied: &AdmissionError) -> ServerFrame {
    let code = if denied.kind == AdmissionErrorKind::Forbidden {
        "forbidden"
    } else {
        "unauthorized"
    };
    json_frames::refusal(
        id,
        code,
        denied.to_string(),
        denied.kind == AdmissionErrorKind::Temporary,
    )
}

/// Replaces the token of a client by a newer one of the same user. Returns no answer if the request
/// succeeded and has no id, or if the connection is closed meanwhile. An error about the `meta` of
/// the token may follow the answer.
pub(super) async fn refresh(
    native: &Native,
    handle: &Handle,
    refresh: RefreshRequest,
) -> Vec<ServerFrame> {
    let RefreshRequest { id, token } = refresh;
    let authenticator = &native.authenticator;
    if token.is_none() && authenticator.auth_service.is_none() {
        return vec![json_frames::error(
            id.as_deref(),
            "bad_request",
            "a refresh brings a token",
        )];
    }

    let checked = check_while_open(authenticator, handle, token.as_deref(), &[]).await;
    let grant = match checked.map(|checked| checked.and_then(for_connection)) {
        Some(Ok(grant)) => grant,
        Some(Err(denied)) => return vec![refusal(id.as_deref(), &denied)],
        None => return Vec::new(),
    };

    handle.permissions.renew(&grant);
    subscribe::enforce_rights(native, handle);
    presence_data::enforce_rights(&native.driver.peers.presence, handle);
    follow::enforce_rights(&native.following, handle);
    let failure = match grant.meta {
        Some(meta) => presence_data::take_meta(native, handle, meta).await,
        None => None,
    };

    let ok = |id| ServerFrame::Ok {
        re: Box::new(RawValueEq::from(id)),
        revision: authenticator.replica.revision(),
        data: None,
    };
    id.map(ok).into_iter().chain(failure).collect()
}
