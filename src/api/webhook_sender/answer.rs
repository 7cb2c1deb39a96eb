//! Meaning of a receiver's answer.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderMap, StatusCode};
use switchboard_directory::WebhookReport;
use switchboard_runtime::clock;
use switchboard_runtime::net::http::{ClientError, Response};

use super::retry_queues::Refusal;

/// Maximum bytes of an answer. Only the beginning of an error is used.
pub const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Maximum characters of an answer in an error text.
const SHOWN_CHARS_MAX: usize = 200;

/// Longest pause that a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10 * 60);

/// Pause after a URL has led where no request may go. Only the operator, or the owner of the name,
/// can change that.
const FORBIDDEN_PAUSE: Duration = Duration::from_secs(60);

/// Reason why a receiver did not take a request.
#[derive(Debug, PartialEq, Eq)]
pub enum PostError {
    /// The receiver may take the request later.
    Refused(Refusal),
    /// The receiver wants no more changes. Contains its answer as text.
    Gone(Arc<str>),
}

impl PostError {
    /// Checks that the receiver took a request.
    ///
    /// # Errors
    /// Its refusal, or the failure of the request.
    pub fn check(answer: Result<Response, ClientError>) -> Result<(), Self> {
        let refused = |error: String, retry_after| {
            Err(Self::Refused(Refusal {
                error: error.into(),
                retry_after,
            }))
        };

        match answer {
            Ok(answer) if answer.status.is_success() => Ok(()),
            Ok(answer) if answer.status == StatusCode::GONE => {
                Err(Self::Gone(describe(&answer).into()))
            }
            Ok(answer) => refused(
                describe(&answer),
                retry_after(&answer.headers, clock::wall_ms()),
            ),
            Err(error @ ClientError::Forbidden { .. }) => {
                refused(error.to_string(), FORBIDDEN_PAUSE)
            }
            Err(error) => refused(error.to_string(), Duration::ZERO),
        }
    }

    /// Refusal that asks for no pause.
    pub fn refused(error: &str) -> Self {
        Self::Refused(Refusal {
            error: error.into(),
            retry_after: Duration::ZERO,
        })
    }
}

/// Answer as text for people: its status, and the beginning of its body.
fn describe(answer: &Response) -> String {
    let text = String::from_utf8_lossy(&answer.body);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let text: String = text
        .chars()
        .filter(|c| !c.is_control())
        .take(SHOWN_CHARS_MAX)
        .collect();

    if text.is_empty() {
        format!("answered {}", answer.status)
    } else {
        format!("answered {}: {text}", answer.status)
    }
}

/// Pause that the receiver asks for, in seconds or until a date.
fn retry_after(headers: &HeaderMap, now_ms: u64) -> Duration {
    let text = headers
        .get(RETRY_AFTER)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
        .trim();

    let until = || {
        clock::wall_ms_of_http_date(text)
            .map(|until| Duration::from_millis(until.saturating_sub(now_ms)))
    };
    let asked = text.parse().ok().map(Duration::from_secs).or_else(until);
    asked.unwrap_or_default().min(RETRY_AFTER_MAX)
}

/// Prefix of a webhook's error after its receiver has answered 410.
const GONE: &str = "answered 410 ";

/// Whether the receiver has ended the webhook with a 410. The answer is recorded like other errors,
/// in a format that every release can read.
pub fn is_over(report: &WebhookReport) -> bool {
    report
        .failing
        .as_ref()
        .is_some_and(|failing| failing.error.starts_with(GONE))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_receiver_may_ask_for_silence_in_seconds_or_by_a_time() {
        let asked = |text: &'static str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(text))]);
            retry_after(&headers, 784_111_777_000).as_secs()
        };
        assert_eq!((asked("7"), asked(" 0 "), asked("86400")), (7, 0, 600));
        assert_eq!(asked("Sun, 06 Nov 1994 08:49:47 GMT"), 10);
        assert_eq!(
            (
                asked("Sun, 06 Nov 1994 08:49:27 GMT"),
                asked("soon"),
                asked("-1")
            ),
            (0, 0, 0)
        );
        assert_eq!(retry_after(&HeaderMap::new(), 0), Duration::ZERO);
    }

    #[test]
    fn a_refusal_is_told_in_one_line() {
        let describe = |body: &'static str| {
            let status = StatusCode::BAD_REQUEST;
            let headers = HeaderMap::new();
            describe(&Response {
                status,
                headers,
                body: Bytes::from_static(body.as_bytes()),
            })
        };
        assert_eq!(describe(""), "answered 400 Bad Request");
        assert_eq!(
            describe("no such\n  type\u{7}\n"),
            "answered 400 Bad Request: no such type"
        );
        assert_eq!(
            describe(&"é".repeat(1000).leak()[..]).chars().count(),
            "answered 400 Bad Request: ".len() + 200
        );
    }
}
