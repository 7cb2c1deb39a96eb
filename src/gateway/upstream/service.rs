//! Signed HTTP request with limits, for all services that a gateway calls.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method};
use bytes::Bytes;
use serde::Serialize;
use switchboard_api::signature::{SignedPosts, Signer};
use switchboard_push::trace::{self, Trace, log_traced};
use switchboard_runtime::file_changes::Reloadable;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::http::{Client, ClientError, PeerKind, Response};
use switchboard_runtime::{clock, random};

/// Maximum size of a response, the same as for the frames of clients.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Names of one post. Its repetitions have the same ones.
#[derive(Debug)]
pub(super) struct PostContext {
    /// Unique id, which the signature covers.
    id: String,
    /// Trace context. It has a request id.
    pub(super) trace: Trace,
}

impl PostContext {
    /// Names a new post about a client with this trace context. Without a request id of the client,
    /// the id of the post serves as one.
    pub(super) fn new(of_client: Option<&Trace>) -> Self {
        let id = random::nonce();
        Self {
            trace: of_client.cloned().unwrap_or_default().or_request_id(&id),
            id,
        }
    }
}

/// Signatures for one service, with a secret that may change.
#[derive(Debug)]
struct Signing {
    signer: Reloadable<Signer>,
    latest: Lock<Option<(Arc<Signer>, Arc<SignedPosts>)>>,
}

impl Signing {
    fn new(signer: Reloadable<Signer>) -> Self {
        let latest = Lock::default();
        Self { signer, latest }
    }

    /// State for the current secret. The service may read a new secret in another way.
    fn current(&self) -> Arc<SignedPosts> {
        let signer = self.signer.current();
        let mut latest = self.latest.lock();
        latest.take_if(|(former, _)| !Arc::ptr_eq(former, &signer));

        let (_, posts) = latest.get_or_insert_with(|| {
            let posts = SignedPosts::new(Signer::clone(&signer));
            (signer, Arc::new(posts))
        });
        Arc::clone(posts)
    }
}

/// Service that receives `POST` requests.
#[derive(Debug)]
pub(super) struct Service {
    url: String,
    signing: Signing,
    http: Client,
    warnings: LogThrottle,
}

impl Service {
    pub(super) fn new(url: String, signer: Reloadable<Signer>, http: Client) -> Self {
        let http = http
            .answer_bytes_max(ANSWER_BYTES_MAX)
            .limit_attempts(PeerKind::Upstream);
        Self {
            url,
            signing: Signing::new(signer),
            http,
            warnings: LogThrottle::default(),
        }
    }

    /// Posts JSON and waits for the whole response.
    pub(super) async fn post(
        &self,
        post: &PostContext,
        json: Bytes,
        within: Duration,
    ) -> Result<Response, ClientError> {
        let PostContext { id, trace } = post;
        let send = |mut headers: HeaderMap, within| {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            trace::add_headers(trace, &mut headers);
            self.http
                .request(Method::POST, &self.url, headers, json.clone(), within)
        };

        let signed = self.signing.current();
        let content = (id.as_str(), clock::wall_ms() / 1000, &json[..]);
        let answered = signed
            .post(content, within, send, |answer| answer.status)
            .await;

        if let Err(error) = &answered {
            self.log_failure(trace, error);
        }
        answered
    }

    /// Logs the error for the operator. Clients do not receive it, because it contains the address.
    fn log_failure(&self, trace: &Trace, error: &ClientError) {
        if self.warnings.is_due() {
            log_traced!(
                WARN,
                Some(trace),
                %error,
                "the upstream or authorization service does not respond"
            );
        }
    }
}

/// Serializes a body.
pub(super) fn json(body: &impl Serialize) -> Bytes {
    serde_json::to_vec(body)
        .expect("a body of ours has a JSON form")
        .into()
}
