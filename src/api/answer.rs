//! Format of successful answers.

use std::time::Duration;

use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use serde::Serialize;
use switchboard_directory::Revision;

pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub(super) const X_REVISION: HeaderName = HeaderName::from_static("x-revision");
pub(super) const X_STALENESS: HeaderName = HeaderName::from_static("x-staleness-ms");

/// First capacity of a body.
const BODY_BYTES_USUAL: usize = 256;

/// Headers that describe the state behind an answer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RevisionHeaders {
    /// Revision of the answer.
    pub(super) revision: Option<Revision>,
    /// Maximum age of a cached read; `None` if unknown.
    pub(super) staleness: Option<Duration>,
}

impl RevisionHeaders {
    pub(super) fn revision(revision: Revision) -> Self {
        Self {
            revision: Some(revision),
            staleness: None,
        }
    }

    /// These headers for an answer that shows another revision.
    pub(super) fn with_revision(self, revision: Revision) -> Self {
        Self {
            revision: Some(revision),
            ..self
        }
    }

    /// Creates a JSON answer with these headers.
    pub(super) fn json(self, status: StatusCode, body: &impl Serialize) -> Response {
        let mut text = Vec::with_capacity(BODY_BYTES_USUAL);
        serde_json::to_writer(&mut text, body).expect("bodies of ours have a JSON form");
        self.add_to(encoded(status, text))
    }

    /// Adds these headers to an answer.
    pub(super) fn add_to(self, mut response: Response) -> Response {
        if let Some(revision) = self.revision {
            response.headers_mut().insert(X_REVISION, revision.into());
        }

        if let Some(staleness) = self.staleness {
            // Rounded up, because an answer must never be older than stated.
            let ms = u64::try_from(staleness.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
            response.headers_mut().insert(X_STALENESS, ms.into());
        }

        response
    }
}

/// Creates a JSON answer without a revision.
pub(super) fn json(status: StatusCode, body: &impl Serialize) -> Response {
    RevisionHeaders::default().json(status, body)
}

/// Like [`json`], for a body that is JSON text already.
pub(super) fn encoded(status: StatusCode, text: Vec<u8>) -> Response {
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}
