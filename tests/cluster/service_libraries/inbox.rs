//! HTTP server whose requests the test answers one by one.

use axum::Router;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::harness::{Cluster, in_time};

/// HTTP server on loopback.
pub struct Inbox {
    pub url: String,
    requests: mpsc::Receiver<Request>,
    _server: JoinSet<()>,
}

/// Request that waits for its response.
pub struct Request {
    pub path: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    response: oneshot::Sender<Response>,
}

impl Inbox {
    pub async fn open() -> Self {
        let (sender, requests) = mpsc::channel(64);
        let take = async move |uri: Uri, headers: HeaderMap, body: Bytes| {
            let (response, answered) = oneshot::channel();
            let _ = sender
                .send(Request {
                    path: uri.to_string(),
                    headers,
                    body,
                    response,
                })
                .await;
            answered.await.unwrap_or_default()
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let mut server = JoinSet::new();
        server.spawn(async {
            axum::serve(listener, Router::new().fallback(take))
                .await
                .unwrap()
        });
        Self {
            url,
            requests,
            _server: server,
        }
    }

    pub async fn next(&mut self) -> Request {
        in_time("a request", self.requests.recv()).await.unwrap()
    }

    /// Passes the next push on to an API, and answers 502. Returns the body of the lost response.
    pub async fn lose_response(&mut self, cluster: &Cluster, api: &str) -> Value {
        let request = self.next().await;
        let headers = [("idempotency-key", request.header("idempotency-key"))];
        let lost = cluster
            .http
            .send(
                Method::POST,
                api,
                &request.path,
                &headers,
                Some(&request.json()),
            )
            .await;
        request.answer(StatusCode::BAD_GATEWAY);
        lost.unwrap().body
    }
}

impl Request {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers[name].to_str().unwrap()
    }

    /// Answers, unless the sender has given up.
    pub fn answer(self, response: impl IntoResponse) {
        let _ = self.response.send(response.into_response());
    }
}
