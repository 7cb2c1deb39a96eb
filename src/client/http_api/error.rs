//! Errors of requests, by what a caller can do about them.

use std::time::Duration;

use hyper::StatusCode;
use hyper::header::RETRY_AFTER;
use serde_json::Value;

use super::Response;
use switchboard_wire::http::{Applied, ErrorBody, ErrorCode, ErrorDetail};

/// Maximum length of a foreign answer in an error message, in characters.
const EXCERPT_CHARS_MAX: usize = 200;

/// Error of a request.
///
/// | error | took effect | what helps |
/// |---|---|---|
/// | [`Offline`](Self::Offline) | no, but a broadcast may wait | another way to the user |
/// | [`Refused`](Self::Refused) | no | another request: a repetition gets the same answer |
/// | [`Unavailable`](Self::Unavailable) | no | the same request, later |
/// | [`Unknown`](Self::Unknown) | perhaps | the same idempotency key, or a look at the state |
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The receiver has no connection. This is a fact at the revision in the error. A cluster that
    /// does not know the state answers [`Unavailable`](Self::Unavailable) instead.
    #[error("offline at revision {as_of_revision}")]
    Offline {
        /// Revision at which the receiver had no connection.
        as_of_revision: u64,
    },
    /// The request can't be carried out as it is: an argument is wrong, the key does not allow the
    /// request, the object does not exist, or its state does not allow the change.
    #[error("{}", .body.error.message)]
    Refused {
        /// HTTP status; 0 if the request was not sent, because an argument is wrong.
        status: u16,
        /// Error of the API, with its code for programs.
        body: Box<ErrorBody>,
    },
    /// No process could carry out the request now.
    #[error("{why}")]
    Unavailable {
        /// Reason, with the address of each process that failed.
        why: String,
        /// Pause that the API asks for.
        retry_after: Option<Duration>,
    },
    /// The answer was lost, so the request may have taken effect, or may still do so.
    #[error("{why}; the request may have taken effect")]
    Unknown {
        /// Reason, with the address of the process.
        why: String,
    },
}

impl Error {
    /// Code of a refusal.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Offline { .. } => Some(ErrorCode::Offline),
            Self::Refused { body, .. } => Some(body.error.code),
            Self::Unavailable { .. } | Self::Unknown { .. } => None,
        }
    }

    /// Error of an argument that can't be sent.
    pub(crate) fn argument(message: impl Into<String>) -> Self {
        let error = ErrorDetail::new(ErrorCode::BadRequest, message);
        Self::Refused {
            status: 0,
            body: Box::new(error.into()),
        }
    }

    /// Error of an operation in a request that has succeeded as a whole.
    #[cfg(feature = "registry")]
    pub(crate) fn of_operation(code: ErrorCode, message: String, is_temporary: bool) -> Self {
        let mut error = ErrorDetail::new(code, message);
        error.temporary = is_temporary;
        Self::Refused {
            status: StatusCode::OK.as_u16(),
            body: Box::new(error.into()),
        }
    }

    /// Error without an answer of the API.
    pub(crate) fn without_answer(why: String, may_have_applied: bool) -> Self {
        if may_have_applied {
            Self::Unknown { why }
        } else {
            Self::Unavailable {
                why,
                retry_after: None,
            }
        }
    }

    /// Error of an answer without success. `is_write` says whether the request can change state.
    pub(crate) fn of_answer(api: &str, answer: &Response, is_write: bool) -> Self {
        let body = serde_json::from_slice(&answer.body).unwrap_or_else(|_| foreign(answer));
        let ErrorBody { error, more, .. } = &body;

        let seconds = answer
            .headers
            .get(RETRY_AFTER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        let retry_after = seconds.map(Duration::from_secs);
        let why = || format!("{api}: {}", error.message);
        let may_have_applied = match error.applied {
            Some(applied) => applied == Applied::Unknown,
            // The result of a push, or the answer behind a proxy, did not come in time.
            None => is_write && error.code == ErrorCode::Timeout,
        };

        match more.get("as_of_revision").and_then(Value::as_u64) {
            Some(as_of_revision) if error.code == ErrorCode::Offline => {
                Self::Offline { as_of_revision }
            }
            _ if may_have_applied => Self::Unknown { why: why() },
            // A conflict can be temporary, too, but its reason is of use.
            _ if is_transient(error.code) => Self::Unavailable {
                why: why(),
                retry_after,
            },
            _ => Self::Refused {
                status: answer.status.as_u16(),
                body: Box::new(body),
            },
        }
    }
}

/// Whether the process can't answer now, whatever the request is.
fn is_transient(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::Unavailable | ErrorCode::Timeout | ErrorCode::RateLimited
    )
}

/// Error of an answer that is not in the format of the API: from a proxy, from a later release with
/// another code, or from another program.
fn foreign(answer: &Response) -> ErrorBody {
    let status = answer.status;
    let json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let message = match json["error"]["message"].as_str() {
        Some(message) => message.to_owned(),
        None => {
            let excerpt: String = String::from_utf8_lossy(&answer.body)
                .chars()
                .take(EXCERPT_CHARS_MAX)
                .collect();
            format!("status {status}, which is no answer of Switchboard: {excerpt:?}")
        }
    };

    let code = match status {
        StatusCode::UNAUTHORIZED => ErrorCode::Unauthorized,
        StatusCode::FORBIDDEN => ErrorCode::Forbidden,
        StatusCode::NOT_FOUND => ErrorCode::NotFound,
        StatusCode::CONFLICT => ErrorCode::Conflict,
        StatusCode::TOO_MANY_REQUESTS => ErrorCode::RateLimited,
        // A proxy may have passed the request on.
        _ if status.is_server_error() => ErrorCode::Timeout,
        _ => ErrorCode::BadRequest,
    };

    let mut error = ErrorDetail::new(code, message);
    error.temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
    error.into()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use hyper::HeaderMap;

    use super::*;

    fn error(status: u16, body: &str, is_write: bool) -> Error {
        let headers = HeaderMap::from_iter([(RETRY_AFTER, "2".parse().unwrap())]);
        let body = Bytes::copy_from_slice(body.as_bytes());
        let answer = Response {
            status: StatusCode::from_u16(status).unwrap(),
            headers,
            body,
        };
        Error::of_answer("http://a", &answer, is_write)
    }

    #[test]
    fn offline_is_a_fact_and_everything_unknown_is_not() {
        let offline =
            r#"{"error":{"code":"offline","message":"m","temporary":false},"as_of_revision":9}"#;
        assert!(matches!(
            error(404, offline, true),
            Error::Offline { as_of_revision: 9 }
        ));
        let unavailable = r#"{"error":{"code":"unavailable","message":"m","temporary":true}}"#;
        let later = error(503, unavailable, true);
        assert!(
            matches!(later, Error::Unavailable { retry_after: Some(pause), .. } if pause.as_secs() == 2)
        );
        let lost = r#"{"error":{"code":"unavailable","message":"m","temporary":true,"applied":"unknown"}}"#;
        assert!(matches!(error(503, lost, true), Error::Unknown { .. }));
        let late = r#"{"error":{"code":"timeout","message":"m","temporary":true}}"#;
        assert!(matches!(error(504, late, true), Error::Unknown { .. }));
        assert!(
            matches!(error(504, late, false), Error::Unavailable { .. }),
            "a look-up has no effect"
        );
        let changed = r#"{"error":{"code":"fenced","message":"m","temporary":true}}"#;
        assert_eq!(
            error(412, changed, true).code(),
            Some(ErrorCode::Fenced),
            "the caller reads and tries again"
        );
    }

    #[test]
    fn foreign_answers_are_refusals_with_their_text() {
        let page = error(404, "<h1>It works!</h1>\n", false);
        assert_eq!(page.code(), Some(ErrorCode::NotFound));
        assert!(
            page.to_string().contains(r#""<h1>It works!</h1>\n""#),
            "{page}"
        );
        assert!(matches!(
            error(502, "bad gateway", true),
            Error::Unknown { .. }
        ));
        assert!(matches!(
            error(502, "bad gateway", false),
            Error::Unavailable { .. }
        ));
        let newer = r#"{"error":{"code":"out_of_tune","message":"the piano","temporary":false}}"#;
        assert_eq!(error(418, newer, false).to_string(), "the piano");
    }
}
