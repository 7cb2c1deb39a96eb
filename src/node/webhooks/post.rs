//! Signed HTTP request to a webhook receiver, and its answer.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use bytes::{BufMut, Bytes, BytesMut};
use sha2::{Digest, Sha256};
use switchboard_api::signature::SignedPosts;
use switchboard_directory::{Revision, Secret, Webhook};
use switchboard_runtime::clock;
use switchboard_runtime::net::http::{Client, ClientError, Response};

use super::retry_queues::{EventBatch, Refusal};
use crate::webhook_secrets::{UnusableSecret, WebhookSecrets};

/// Longest wait for an answer. A receiver with more work to do should take the changes and answer
/// first.
const WITHIN: Duration = Duration::from_secs(15);

/// Maximum bytes of an answer. Only the beginning of an error is used.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Maximum characters of an answer in an error text.
const SHOWN_CHARS_MAX: usize = 200;

/// Longest pause that a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10 * 60);

/// Pause after a URL has led where no request may go. Only the operator, or the owner of the name,
/// can change that.
const FORBIDDEN_PAUSE: Duration = Duration::from_secs(60);

/// Bytes of the request's hash that identify it.
const NAME_BYTES: usize = 16;

/// Sender of changes to one receiver.
#[derive(Debug)]
pub(super) struct Post {
    http: Client,
    id: String,
    url: Arc<str>,
    secret: Secret,
    secrets: WebhookSecrets,
    /// Set by the first request for which the secret can be used.
    signed: OnceLock<SignedPosts>,
}

/// Reason why a receiver did not take a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PostError {
    /// The receiver may take the request later.
    Refused(Refusal),
    /// The receiver wants no more changes. Contains its answer as text.
    Gone(Arc<str>),
}

impl Post {
    pub(super) fn new(http: Client, secrets: WebhookSecrets, id: Revision, webhook: &Webhook) -> Self {
        let (url, secret) = (secrets.urls().plain(&webhook.url), webhook.secret.clone());
        let post = Self { http, id: format!("w-{id}"), url, secret, secrets, signed: OnceLock::new() };
        // The cluster secret that decrypts this one may be replaced before the first request.
        let _ = post.signed();
        post
    }

    fn signed(&self) -> Result<&SignedPosts, UnusableSecret> {
        if let Some(signed) = self.signed.get() {
            return Ok(signed);
        }
        let signer = self.secrets.signer(&self.secret)?;
        Ok(self.signed.get_or_init(|| SignedPosts::new(signer)))
    }

    /// Id of the webhook, such as `w-12`.
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Sends a batch of changes. Succeeds if the receiver took it.
    pub(super) async fn send(&self, batch: &EventBatch) -> Result<(), PostError> {
        let signed = self.signed().map_err(|why| refused(&why.to_string(), Duration::ZERO))?;
        let body = body(&self.id, &batch.events);
        // The same changes get the same id, also when another leader sends them again.
        let name: String = Sha256::digest(&body).iter().take(NAME_BYTES).map(|byte| format!("{byte:02x}")).collect();
        let (id, now_s) = (format!("{}.{name}", self.id), clock::wall_ms() / 1000);
        let send = |mut headers: HeaderMap, within| {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            self.http.request(Method::POST, &self.url, headers, body.clone(), within)
        };
        match signed.post((&id, now_s, &body), WITHIN, send, |answer| answer.status).await {
            Ok(answer) if answer.status.is_success() => Ok(()),
            Ok(answer) if answer.status == StatusCode::GONE => Err(PostError::Gone(describe(&answer).into())),
            Ok(answer) => Err(refused(&describe(&answer), retry_after(&answer.headers, clock::wall_ms()))),
            Err(error @ ClientError::Forbidden { .. }) => Err(refused(&error.to_string(), FORBIDDEN_PAUSE)),
            Err(error) => Err(refused(&error.to_string(), Duration::ZERO)),
        }
    }
}

fn refused(error: &str, retry_after: Duration) -> PostError {
    PostError::Refused(Refusal { error: error.into(), retry_after })
}

fn body(id: &str, events: &[Bytes]) -> Bytes {
    let mut body = BytesMut::with_capacity(64 + events.iter().map(|event| event.len() + 1).sum::<usize>());
    body.put_slice(format!(r#"{{"webhook":"{id}","events":["#).as_bytes());
    for (n, event) in events.iter().enumerate() {
        if n > 0 {
            body.put_u8(b',');
        }
        body.put_slice(event);
    }
    body.put_slice(b"]}");
    body.freeze()
}

/// Answer as text for people: its status, and the beginning of its body.
fn describe(answer: &Response) -> String {
    let text = String::from_utf8_lossy(&answer.body);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let text: String = text.chars().filter(|c| !c.is_control()).take(SHOWN_CHARS_MAX).collect();
    if text.is_empty() { format!("answered {}", answer.status) } else { format!("answered {}: {text}", answer.status) }
}

/// Pause that the receiver asks for, in seconds or until a date.
fn retry_after(headers: &HeaderMap, now_ms: u64) -> Duration {
    let text = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()).unwrap_or_default().trim();
    let until = || clock::wall_ms_of_http_date(text).map(|until| Duration::from_millis(until.saturating_sub(now_ms)));
    let asked = text.parse().ok().map(Duration::from_secs).or_else(until);
    asked.unwrap_or_default().min(RETRY_AFTER_MAX)
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use super::*;

    #[test]
    fn a_receiver_may_ask_for_silence_in_seconds_or_by_a_time() {
        let asked = |text: &'static str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(text))]);
            retry_after(&headers, 784_111_777_000).as_secs()
        };
        assert_eq!((asked("7"), asked(" 0 "), asked("86400")), (7, 0, 600));
        assert_eq!(asked("Sun, 06 Nov 1994 08:49:47 GMT"), 10);
        assert_eq!((asked("Sun, 06 Nov 1994 08:49:27 GMT"), asked("soon"), asked("-1")), (0, 0, 0));
        assert_eq!(retry_after(&HeaderMap::new(), 0), Duration::ZERO);
    }

    #[test]
    fn a_refusal_is_told_in_one_line() {
        let describe = |body: &'static str| {
            let (status, headers) = (StatusCode::BAD_REQUEST, HeaderMap::new());
            describe(&Response { status, headers, body: Bytes::from_static(body.as_bytes()) })
        };
        assert_eq!(describe(""), "answered 400 Bad Request");
        assert_eq!(describe("no such\n  type\u{7}\n"), "answered 400 Bad Request: no such type");
        assert_eq!(describe(&"é".repeat(1000).leak()[..]).chars().count(), "answered 400 Bad Request: ".len() + 200);
    }

    #[test]
    fn a_body_holds_the_lines_of_a_watch() {
        let events = [Bytes::from_static(b"{\"n\":0}"), Bytes::from_static(b"{\"n\":1}")];
        assert_eq!(body("w-12", &events), r#"{"webhook":"w-12","events":[{"n":0},{"n":1}]}"#);
    }
}
