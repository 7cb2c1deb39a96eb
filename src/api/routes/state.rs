//! Routes for the complete state of a directory node: hash, snapshot, backup.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use switchboard_directory::Role;
use switchboard_runtime::net::http::ListenerInfo;
use switchboard_wire::http::ErrorCode;
use switchboard_wire::http::SnapshotTaken;
use switchboard_wire::http::StateHash;

use super::relay::relay;
use crate::answer::RevisionHeaders;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::route::{Route, Success, failure, parameter};
use crate::rule::Rule;
use crate::{Api, Backup, Error, StateError, StateHashRequest};

/// File name for browsers and `curl -OJ`.
const CONTENT_DISPOSITION: HeaderValue =
    HeaderValue::from_static("attachment; filename=\"switchboard.backup\"");

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_cluster(Role::Admin),
        description: "Only directory nodes have a state.",
        parameters: &[parameter::OF_HASH, parameter::OF_NODE, parameter::CACHED],
        answers: &[Success::json::<StateHash>(
            200,
            "Hash of the state of the answering node.",
        )],
        failures: &[failure::COMPACTED, failure::NOT_OFFERED, failure::TIMEOUT],
        ..Route::new("GET", "/v1/cluster/hash", |request, api| {
            hash.call(request, api)
        })
        .named("getStateHash", "Hash the state of a node")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("cluster.snapshot"),
        description: "Only directory nodes have a state.",
        answers: &[Success::json::<SnapshotTaken>(
            200,
            "The snapshot is on the disk of the answering node.",
        )],
        failures: &[failure::NOT_OFFERED, failure::TIMEOUT],
        ..Route::new("POST", "/v1/cluster/snapshot", |request, api| {
            snapshot.call(request, api)
        })
        .named("takeSnapshot", "Take a snapshot")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).for_recovery(),
        description: "Only directory nodes have a state.",
        parameters: &[parameter::OF_NODE, parameter::OF_READS],
        answers: &[Success::of(&["application/octet-stream"], "Backup file.")],
        failures: &[failure::NOT_OFFERED, failure::TIMEOUT],
        ..Route::new("GET", "/v1/cluster/backup", |request, api| {
            backup.call(request, api)
        })
        .named("downloadBackup", "Download a backup")
    },
];

/// `GET /v1/cluster/hash`
async fn hash(State(api): State<Api>, query: Query, uri: Uri) -> Result<Response, Error> {
    if let Some(relayed) = relay(&api, &query, &uri).await? {
        return Ok(relayed);
    }

    let fresh = Freshness::of_own_state(&query, &api.limits)?;
    let request = StateHashRequest {
        revision: query.parsed("revision")?,
        check: query.parsed("check")?.unwrap_or(false),
        within: fresh.within(),
    };

    fresh.freshen(api.backend.view()).await?;
    let hash = api.node()?.hash(request).await?;
    Ok(RevisionHeaders::revision(hash.revision).json(StatusCode::OK, &hash))
}

/// `POST /v1/cluster/snapshot`
async fn snapshot(State(api): State<Api>) -> Result<Response, Error> {
    let taken = api.node()?.snapshot().await?;
    Ok(RevisionHeaders::revision(taken.revision).json(StatusCode::OK, &taken))
}

/// `GET /v1/cluster/backup`
async fn backup(
    State(api): State<Api>,
    query: Query,
    uri: Uri,
    request: Request,
) -> Result<Response, Error> {
    if let Some(relayed) = relay(&api, &query, &uri).await? {
        return Ok(relayed);
    }

    // The backup includes every change acknowledged before the request. With `consistency=cached`,
    // a node without a quorum sends its own state.
    Freshness::from_query(&query, &api.limits)?
        .freshen(api.backend.view())
        .await?;
    let stop = ListenerInfo::stop_of(request.extensions());
    let Backup {
        revision,
        bytes,
        parts,
    } = api.node()?.backup().await?;

    // `Content-Length` shows the reader that a truncated backup is incomplete.
    let parts = parts.take_until(stop.cancelled_owned());
    let mut response = Body::from_stream(parts).into_response();
    let headers: [(HeaderName, HeaderValue); 3] = [
        (
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/octet-stream"),
        ),
        (header::CONTENT_LENGTH, bytes.into()),
        (header::CONTENT_DISPOSITION, CONTENT_DISPOSITION),
    ];
    response.headers_mut().extend(headers);
    Ok(RevisionHeaders::revision(revision).add_to(response))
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
