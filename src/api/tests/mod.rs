//! Tests of the API over real sockets, with the real state machine.

mod access;
mod console;
mod control;
mod cors;
mod drain;
mod edges;
mod goim;
mod members;
mod openapi;
mod ownership;
mod reads;
mod spellings;
mod sync;
mod watches;
mod webhooks;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use backend::{TestBackend, line};
use bytes::Bytes;
use serde_json::{Value, json};
use switchboard_push::view::View as _;
use switchboard_runtime::net::http::{Client, ServeLimits, serve};
use switchboard_runtime::net::{self, Listener};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::testing as backend;
use super::{ApiLimits, router};
use switchboard_test_support::{patience, scaled};

const SYNC: &str = "/v1/sessions:sync";

/// Epoch of the session at this path.
fn epoch_of(path: &str) -> u64 {
    path.trim_start_matches("/v1/sessions/s-").parse().unwrap()
}

struct Api {
    backend: Arc<TestBackend>,
    address: String,
    client: Client,
    stop: CancellationToken,
    served: JoinHandle<()>,
}

/// Answer of the API.
struct ApiResponse {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
}

impl ApiResponse {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("not JSON: {:?}", self.body))
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    /// Status and code of an error. Also checks the format of the body.
    fn error(&self) -> (u16, String) {
        let body = self.json();
        assert!(
            body["error"]["message"].is_string() && body["error"]["temporary"].is_boolean(),
            "{body}"
        );
        (
            self.status,
            body["error"]["code"].as_str().unwrap().to_owned(),
        )
    }
}

impl Api {
    async fn start() -> Self {
        Self::with(ApiLimits::default(), ServeLimits::default()).await
    }

    async fn with(limits: ApiLimits, serving: ServeLimits) -> Self {
        let backend = TestBackend::new();
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.address().to_string();
        let stop = CancellationToken::new();
        let served = tokio::spawn(serve(
            listener,
            router(backend.clone(), limits),
            serving,
            stop.clone(),
        ));
        Self {
            backend,
            address,
            client: Client::new(),
            stop,
            served,
        }
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> ApiResponse {
        let headers = headers
            .iter()
            .map(|(name, value)| {
                (
                    HeaderName::try_from(*name).unwrap(),
                    HeaderValue::try_from(*value).unwrap(),
                )
            })
            .collect();
        let url = format!("http://{}{path}", self.address);
        let answer = self
            .client
            .request(method, &url, headers, body.into(), patience())
            .await
            .unwrap();
        ApiResponse {
            status: answer.status.as_u16(),
            headers: answer.headers,
            body: answer.body,
        }
    }

    async fn get(&self, path: &str) -> ApiResponse {
        self.call(Method::GET, path, &[], "").await
    }

    async fn put(&self, path: &str, body: Value) -> ApiResponse {
        self.call(Method::PUT, path, &[], body.to_string()).await
    }

    async fn post(&self, path: &str, body: Value) -> ApiResponse {
        self.call(Method::POST, path, &[], body.to_string()).await
    }

    /// Sends the first request of a gateway, whose nonce is its name unless the body has one.
    async fn open(&self, mut body: Value) -> ApiResponse {
        if body["nonce"].is_null() {
            body["nonce"] = body["gateway"].clone();
        }
        self.post(SYNC, body).await
    }

    /// Opens a session, and returns its path and epoch.
    async fn session(&self, gateway: &str) -> (String, u64) {
        let got = self
            .open(json!({"gateway": gateway, "url": "ws://x/ws"}))
            .await;
        assert_eq!(got.status, StatusCode::OK);
        let path = format!("/v1/sessions/{}", got.json()["session"].as_str().unwrap());
        let epoch = epoch_of(&path);
        (path, epoch)
    }

    /// Sends a request with these fields for the process of the live session at this path.
    async fn sync(&self, session: &str, mut body: Value) -> ApiResponse {
        let epoch = epoch_of(session);
        let session = self.backend.view.session(epoch).value.expect("it is live");
        body["gateway"] = json!(session.gateway);
        body["nonce"] = json!(session.nonce);
        body["session"] = json!(format!("s-{epoch}"));
        self.post(SYNC, body).await
    }

    /// Registers users with serials from 1, and returns their connection ids.
    async fn register(&self, session: &str, users: &[&str]) -> Vec<String> {
        let op = |(serial, user)| json!({"op": "register", "serial": serial + 1, "user": user, "device": "web"});
        let ops: Vec<_> = users.iter().enumerate().map(op).collect();
        let got = self.sync(session, json!({"seq": 1, "ops": ops})).await;
        let results = got.json()["results"].as_array().unwrap().clone();
        results
            .iter()
            .map(|result| result["connection"].as_str().unwrap().to_owned())
            .collect()
    }

    /// Sends one operation, and returns its result.
    async fn op(&self, session: &str, op: Value) -> Value {
        let got = self.sync(session, json!({"ops": [op]})).await;
        assert_eq!(got.status, StatusCode::OK, "{:?}", got.body);
        got.json()["results"][0].clone()
    }

    /// Sends bytes unchanged, and reads until the server closes the connection.
    async fn raw(&self, bytes: &[u8]) -> String {
        let mut stream = net::connect(&self.address).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        let mut answer = Vec::new();
        timeout(patience(), stream.read_to_end(&mut answer))
            .await
            .expect("the server closes the connection")
            .unwrap();
        String::from_utf8(answer).unwrap()
    }
}
