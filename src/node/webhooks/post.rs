//! Signed HTTP request to a webhook receiver, and its answer.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method};
use bytes::{BufMut, Bytes, BytesMut};
use sha2::{Digest, Sha256};
use switchboard_api::signature::SignedPosts;
use switchboard_api::webhook_sender::PostError;
use switchboard_directory::{Revision, Secret, Webhook};
use switchboard_runtime::clock;
use switchboard_runtime::net::http::Client;

use crate::webhook_secrets::{UnusableSecret, WebhookSecrets};

/// Longest wait for an answer. A receiver with more work to do should take the changes and answer
/// first.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// Bytes of the request's hash that identify it.
const NAME_BYTES: usize = 16;

/// Sender of changes to one receiver.
#[derive(Debug)]
pub(super) struct SignedPoster {
    http: Client,
    id: String,
    url: Arc<str>,
    secret: Secret,
    secrets: WebhookSecrets,
    /// Set by the first request for which the secret can be used.
    signed: OnceLock<SignedPosts>,
}

impl SignedPoster {
    pub(super) fn new(
        http: Client,
        secrets: WebhookSecrets,
        id: Revision,
        webhook: &Webhook,
    ) -> Self {
        let post = Self {
            http,
            id: format!("w-{id}"),
            url: secrets.urls().plain(&webhook.url),
            secret: webhook.secret.clone(),
            secrets,
            signed: OnceLock::new(),
        };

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
    pub(super) async fn send(&self, events: &[Bytes]) -> Result<(), PostError> {
        let signed = self
            .signed()
            .map_err(|why| PostError::refused(&why.to_string()))?;
        let body = body(&self.id, events);

        // The same changes get the same id, also when another leader sends them again.
        let name: String = Sha256::digest(&body)
            .iter()
            .take(NAME_BYTES)
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let id = format!("{}.{name}", self.id);
        let now_s = clock::wall_ms() / 1000;

        let send = |mut headers: HeaderMap, within| {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            self.http
                .request(Method::POST, &self.url, headers, body.clone(), within)
        };
        PostError::check(
            signed
                .post((&id, now_s, &body), ANSWER_WITHIN, send, |answer| {
                    answer.status
                })
                .await,
        )
    }
}

fn body(id: &str, events: &[Bytes]) -> Bytes {
    let mut body =
        BytesMut::with_capacity(64 + events.iter().map(|event| event.len() + 1).sum::<usize>());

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_holds_the_lines_of_a_watch() {
        let events = [
            Bytes::from_static(b"{\"n\":0}"),
            Bytes::from_static(b"{\"n\":1}"),
        ];
        assert_eq!(
            body("w-12", &events),
            r#"{"webhook":"w-12","events":[{"n":0},{"n":1}]}"#
        );
    }
}
