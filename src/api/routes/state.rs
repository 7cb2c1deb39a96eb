//! Routes for the complete state of a directory node: hash, snapshot, backup.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use switchboard_runtime::net::http::ShutdownToken;
use switchboard_wire::http::ErrorCode;
use tokio_util::sync::CancellationToken;

use crate::answer::RevisionHeaders;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::{Api, Backup, Error, StateError, StateHashRequest, nodes};

/// File name for browsers and `curl -OJ`.
const CONTENT_DISPOSITION: HeaderValue = HeaderValue::from_static("attachment; filename=\"switchboard.backup\"");

/// `GET /v1/cluster/hash`
pub(crate) async fn hash(State(api): State<Api>, query: Query, uri: Uri) -> Result<Response, Error> {
    if let Some(relayed) = nodes::relay(&api, &query, &uri).await? {
        return Ok(relayed);
    }
    let fresh = Freshness::of_own_state(&query, &api.limits)?;
    let revision = query.parsed("revision")?;
    let check = query.parsed("check")?.unwrap_or(false);
    fresh.freshen(api.backend.view()).await?;
    let hash = api.backend.hash(StateHashRequest { revision, check, within: fresh.within() }).await?;
    Ok(RevisionHeaders::revision(hash.revision).json(StatusCode::OK, &hash))
}

/// `POST /v1/cluster/snapshot`
pub(crate) async fn snapshot(State(api): State<Api>) -> Result<Response, Error> {
    let taken = api.backend.snapshot().await?;
    Ok(RevisionHeaders::revision(taken.revision).json(StatusCode::OK, &taken))
}

/// `GET /v1/cluster/backup`
pub(crate) async fn backup(
    State(api): State<Api>,
    query: Query,
    uri: Uri,
    request: Request,
) -> Result<Response, Error> {
    if let Some(relayed) = nodes::relay(&api, &query, &uri).await? {
        return Ok(relayed);
    }
    // The backup includes every change acknowledged before the request. With `consistency=cached`,
    // a node without a quorum sends its own state.
    Freshness::from_query(&query, &api.limits)?.freshen(api.backend.view()).await?;
    let stop = request.extensions().get::<ShutdownToken>().map_or_else(CancellationToken::new, |stop| stop.0.clone());
    let Backup { revision, bytes, parts } = api.backend.backup().await?;
    // `Content-Length` shows the reader that a truncated backup is incomplete.
    let parts = parts.take_until(stop.cancelled_owned());
    let mut response = Body::from_stream(parts).into_response();
    let headers: [(HeaderName, HeaderValue); 3] = [
        (header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream")),
        (header::CONTENT_LENGTH, bytes.into()),
        (header::CONTENT_DISPOSITION, CONTENT_DISPOSITION),
    ];
    response.headers_mut().extend(headers);
    Ok(RevisionHeaders::revision(revision).onto(response))
}

impl From<StateError> for Error {
    fn from(refused: StateError) -> Self {
        let message = refused.to_string();
        let code = match refused {
            StateError::NotHere => ErrorCode::NotImplemented,
            StateError::Passed { .. } => ErrorCode::Compacted,
            StateError::Later { .. } => ErrorCode::Timeout,
            StateError::Busy => ErrorCode::RateLimited,
            StateError::Unavailable(_) => ErrorCode::Unavailable,
        };
        match refused {
            StateError::Passed { now } => Self::new(code, message).with("revision", now),
            _ => Self::new(code, message),
        }
    }
}
