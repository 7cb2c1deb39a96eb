//! HTTP client of a service.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method};
use serde_json::Value;
use switchboard_runtime::net::http::{Client as StreamClient, ResponseStream};
use switchboard_test_kit::http::Client;
use switchboard_test_kit::{ClusterApi, TlsClient};

use super::patience;

pub use switchboard_test_kit::http::Answer;

/// Maximum wait for one answer. It is shorter than the limit of repeated requests, because a frozen
/// process does not answer.
fn limit() -> Duration {
    patience() / 3
}

/// HTTP client of a service.
#[derive(Default, Clone)]
pub struct Http {
    client: Client,
    streams: StreamClient,
    /// Key in the `Authorization` header of all requests.
    key: Option<String>,
}

impl Http {
    /// Creates a client with this trust for `https` URLs.
    pub fn trusting(tls: &TlsClient) -> Self {
        Self {
            client: Client::trusting(tls),
            ..Self::default()
        }
    }

    /// The same client with this key.
    pub fn with_key(&self, key: &str) -> Self {
        Self {
            key: Some(key.to_owned()),
            ..self.clone()
        }
    }

    /// The same client without a key.
    pub fn without_key(&self) -> Self {
        Self {
            key: None,
            ..self.clone()
        }
    }

    /// Key in the requests.
    pub fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    /// Requests of an operator to these APIs.
    pub(super) fn cluster_api(&self, urls: Vec<String>) -> ClusterApi<'_> {
        ClusterApi {
            http: &self.client,
            key: self.key(),
            urls,
            answer_within: limit(),
        }
    }

    /// Value of the `Authorization` header.
    fn authorization(&self) -> Option<String> {
        self.key.as_ref().map(|key| format!("Bearer {key}"))
    }

    pub async fn get(&self, api: &str, path: &str) -> Answer {
        self.try_get(api, path)
            .await
            .unwrap_or_else(|| panic!("no answer to GET {api}{path}"))
    }

    pub async fn try_get(&self, api: &str, path: &str) -> Option<Answer> {
        self.send(Method::GET, api, path, &[], None).await.ok()
    }

    pub async fn post(&self, api: &str, path: &str, body: Value) -> Answer {
        self.try_post(api, path, &body)
            .await
            .unwrap_or_else(|| panic!("no answer to POST {api}{path} {body}"))
    }

    pub async fn try_post(&self, api: &str, path: &str, body: &Value) -> Option<Answer> {
        self.send(Method::POST, api, path, &[], Some(body))
            .await
            .ok()
    }

    /// Sends a request with headers.
    pub async fn send(
        &self,
        method: Method,
        api: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<Answer, String> {
        let authorization = self.authorization();
        let own = authorization
            .as_deref()
            .map(|value| ("authorization", value));
        let headers: Vec<_> = own.into_iter().chain(headers.iter().copied()).collect();
        let answer = self
            .client
            .json(method, &format!("{api}{path}"), &headers, body, limit())
            .await;
        answer.map_err(|error| error.to_string())
    }

    /// Reads an answer that is not JSON.
    pub async fn text(&self, api: &str, path: &str) -> String {
        let authorization = self.authorization();
        let headers: Vec<_> = authorization
            .iter()
            .map(|value| ("authorization", value.as_str()))
            .collect();
        let url = format!("{api}{path}");
        let answer = self.client.stream(&url, &headers, limit(), limit()).await;
        String::from_utf8(answer.unwrap().rest().await.unwrap().to_vec()).unwrap()
    }

    /// Value of a metric in one process, summed over its labels.
    pub async fn metric(&self, api: &str, name: &str) -> f64 {
        switchboard_test_kit::http::sum_of_samples(&self.text(api, "/metrics").await, name)
    }

    /// Waits until a process is ready.
    pub async fn wait_ready(&self, api: &str) {
        self.client
            .wait_ready(api, patience())
            .await
            .unwrap_or_else(|why| panic!("{why}"));
    }

    /// Opens a stream of lines.
    pub async fn lines(&self, api: &str, path: &str) -> ResponseStream {
        self.try_lines(api, path).await.unwrap()
    }

    /// Opens a stream of lines; the error contains the status of a refusal.
    pub async fn try_lines(&self, api: &str, path: &str) -> Result<ResponseStream, String> {
        let mut headers = HeaderMap::from_iter([(
            HeaderName::from_static("accept"),
            HeaderValue::from_static("application/x-ndjson"),
        )]);
        if let Some(value) = self.authorization() {
            headers.insert("authorization", HeaderValue::try_from(value).unwrap());
        }
        let answer = self
            .streams
            .stream(&format!("{api}{path}"), headers, limit(), limit())
            .await;
        let answer = answer.map_err(|error| error.to_string())?;
        if answer.status.is_success() {
            Ok(answer)
        } else {
            Err(answer.status.to_string())
        }
    }
}
