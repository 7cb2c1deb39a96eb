//! Source of the facts of a diagnosis: the routes of the API.

use std::fmt::Display;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use switchboard_deadline::Deadline;
use switchboard_wire::http::ErrorBody;

/// Time limit of one read. A route waits about 2 s for a silent node, and as long for a gateway.
const READ_WITHIN: Duration = Duration::from_millis(4500);

/// API that answers reads. A process reads its own routes.
pub(crate) trait Source: Sync {
    /// Body of a successful answer to a `GET`.
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Bytes, ReadError>>;
}

/// Reason why a fact is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReadError {
    /// Status of the refusal; `None` without an answer.
    pub(crate) status: Option<StatusCode>,
    /// Message for people.
    pub(crate) message: String,
}

impl ReadError {
    /// Error for a read without a usable answer.
    pub(crate) fn unanswered(why: impl Display) -> Self {
        Self {
            status: None,
            message: why.to_string(),
        }
    }

    /// Returns the body of a successful answer.
    ///
    /// # Errors
    /// The refusal in any other answer.
    pub(crate) fn check(status: StatusCode, body: Bytes) -> Result<Bytes, Self> {
        if status.is_success() {
            return Ok(body);
        }

        let message = match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(body) => body.error.message,
            Err(_) => format!("the API answered {status}"),
        };
        Err(Self {
            status: Some(status),
            message,
        })
    }

    /// Whether the key may not read the fact. That is no fault.
    pub(super) fn is_withheld(&self) -> bool {
        self.status == Some(StatusCode::FORBIDDEN)
    }
}

/// Reads and parses one answer.
pub(super) async fn read<T: DeserializeOwned>(
    source: &dyn Source,
    path: &str,
) -> Result<T, ReadError> {
    let body = read_bytes(source, path).await?;
    serde_json::from_slice(&body).map_err(ReadError::unanswered)
}

pub(super) async fn read_bytes(source: &dyn Source, path: &str) -> Result<Bytes, ReadError> {
    let answer = Deadline::after(READ_WITHIN).limit(source.get(path)).await;
    answer.map_err(|_| ReadError::unanswered("no answer came in time"))?
}
