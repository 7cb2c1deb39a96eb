//! HTTP client for the API of processes.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client as Pool, Error as PoolError};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde_json::Value;
use thiserror::Error;
use tokio::time::{Instant, timeout};

use crate::{TlsClient, pause};

pub use hyper::header::{HeaderName, HeaderValue};
pub use hyper::{HeaderMap, Method, StatusCode};

/// Lifetime of an idle connection. Shorter than in the servers of the product, so that a pooled
/// connection is rarely closed already.
const POOL_IDLE: Duration = Duration::from_secs(4);

/// Maximum wait for one answer about readiness. A frozen process does not answer.
const READINESS_WITHIN: Duration = Duration::from_secs(3);

/// Pooled client for `http` and `https` URLs. Clones share the pool.
#[derive(Debug, Clone)]
pub struct Client {
    pool: Pool<HttpsConnector<HttpConnector>, Full<Bytes>>,
}

/// Complete answer.
#[derive(Debug, Clone)]
pub struct Response {
    /// Status. An error status is an answer, too.
    pub status: StatusCode,
    /// Headers.
    pub headers: HeaderMap,
    /// Body.
    pub body: Bytes,
}

/// Answer with a JSON body.
#[derive(Debug, Clone)]
pub struct Answer {
    /// Status code.
    pub status: u16,
    /// Headers.
    pub headers: HeaderMap,
    /// Body; null if it is not JSON.
    pub body: Value,
}

/// Reason for a missing answer.
#[derive(Debug, Error)]
pub enum RequestError {
    /// The URL can't be used. Nothing was sent.
    #[error("{0} can't be used")]
    Url(String),
    /// There is no connection. Nothing was sent.
    #[error("can't connect to {address}: {why}")]
    Connect {
        /// `host:port`.
        address: String,
        /// Reason.
        why: String,
    },
    /// No answer arrived in time. The server may have carried out the request.
    #[error("no answer from {address} within {within:?}")]
    Timeout {
        /// `host:port`.
        address: String,
        /// The limit.
        within: Duration,
    },
    /// The connection broke. The server may have carried out the request.
    #[error("the connection to {address} broke: {why}")]
    Broken {
        /// `host:port`.
        address: String,
        /// Reason.
        why: String,
    },
}

impl RequestError {
    /// Whether the server can't have received the request.
    pub fn not_sent(&self) -> bool {
        matches!(self, Self::Url(_) | Self::Connect { .. })
    }
}

impl Default for Client {
    /// Trusts no server behind an `https` URL.
    fn default() -> Self {
        Self::trusting(&TlsClient::trusting(""))
    }
}

impl Client {
    /// Creates a client with this trust for `https` URLs.
    pub fn trusting(tls: &TlsClient) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.enforce_http(false);
        let connector = HttpsConnector::from((connector, tls.config()));
        let mut pool = Pool::builder(TokioExecutor::new());
        Self {
            pool: pool
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(POOL_IDLE)
                .build(connector),
        }
    }

    /// Sends a request and reads the complete answer, both in the time `within`.
    ///
    /// # Errors
    /// When no complete answer arrives in time.
    pub async fn request(
        &self,
        method: Method,
        url: &str,
        headers: HeaderMap,
        body: Bytes,
        within: Duration,
    ) -> Result<Response, RequestError> {
        let (uri, address) = parse(url)?;
        let exchange = async {
            let (head, body) = self
                .send(method, uri, headers, body, &address)
                .await?
                .into_parts();
            let body = body
                .collect()
                .await
                .map_err(|error| broken(&address, &error))?;
            Ok(Response {
                status: head.status,
                headers: head.headers,
                body: body.to_bytes(),
            })
        };
        let answer = timeout(within, exchange).await;
        answer.unwrap_or_else(|_| {
            Err(RequestError::Timeout {
                address: address.clone(),
                within,
            })
        })
    }

    /// Sends a `GET` and reads the complete answer, both in the time `within`.
    ///
    /// # Errors
    /// When no complete answer arrives in time.
    pub async fn get(&self, url: &str, within: Duration) -> Result<Response, RequestError> {
        self.request(Method::GET, url, HeaderMap::new(), Bytes::new(), within)
            .await
    }

    /// Sends a request with headers and a JSON body, and reads the complete answer, both in the
    /// time `within`.
    ///
    /// # Errors
    /// When no complete answer arrives in time.
    pub async fn json(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: Option<&Value>,
        within: Duration,
    ) -> Result<Answer, RequestError> {
        let mut all = header_map(headers);
        all.insert("content-type", HeaderValue::from_static("application/json"));
        let body = body.map_or_else(Bytes::new, |body| body.to_string().into());
        let answer = self.request(method, url, all, body, within).await?;
        Ok(Answer {
            status: answer.status.as_u16(),
            headers: answer.headers,
            body: serde_json::from_slice(&answer.body).unwrap_or(Value::Null),
        })
    }

    /// Sends a `GET` and returns the answer as a stream. `within` limits the wait for its head, and
    /// `idle` the wait for each part of the body.
    ///
    /// # Errors
    /// When no answer begins in time.
    pub async fn stream(
        &self,
        url: &str,
        headers: &[(&str, &str)],
        within: Duration,
        idle: Duration,
    ) -> Result<ResponseStream, RequestError> {
        let (uri, address) = parse(url)?;
        let sent = self.send(
            Method::GET,
            uri,
            header_map(headers),
            Bytes::new(),
            &address,
        );
        let Ok(answer) = timeout(within, sent).await else {
            return Err(RequestError::Timeout { address, within });
        };
        let (head, body) = answer?.into_parts();
        Ok(ResponseStream {
            status: head.status,
            headers: head.headers,
            address,
            body,
            idle,
            buffer: BytesMut::new(),
        })
    }

    /// Value of a metric of the process with this base URL, summed over its labels.
    ///
    /// # Errors
    /// When no complete answer arrives in time.
    pub async fn metric(
        &self,
        api: &str,
        name: &str,
        within: Duration,
    ) -> Result<f64, RequestError> {
        let answer = self.get(&format!("{api}/metrics"), within).await?;
        Ok(sum_of_samples(&String::from_utf8_lossy(&answer.body), name))
    }

    /// Waits until the process with this base URL is ready.
    ///
    /// # Errors
    /// When the process is not ready in time, with its last answer.
    pub async fn wait_ready(&self, api: &str, within: Duration) -> Result<(), String> {
        let (url, give_up) = (format!("{api}/readyz"), Instant::now() + within);
        loop {
            let last = match self
                .json(Method::GET, &url, &[], None, READINESS_WITHIN)
                .await
            {
                Ok(answer) if answer.status == 200 => return Ok(()),
                Ok(answer) => format!("{} {}", answer.status, answer.body),
                Err(error) => error.to_string(),
            };
            if Instant::now() >= give_up {
                return Err(format!("{api} was not ready within {within:?}: {last}"));
            }
            pause().await;
        }
    }

    async fn send(
        &self,
        method: Method,
        uri: Uri,
        headers: HeaderMap,
        body: Bytes,
        address: &str,
    ) -> Result<hyper::Response<Incoming>, RequestError> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;
        self.pool
            .request(request)
            .await
            .map_err(|error: PoolError| {
                if error.is_connect() {
                    RequestError::Connect {
                        address: address.to_owned(),
                        why: cause(&error),
                    }
                } else {
                    broken(address, &error)
                }
            })
    }
}

fn header_map(headers: &[(&str, &str)]) -> HeaderMap {
    let header = |(name, value): &(&str, &str)| {
        let name =
            HeaderName::from_bytes(name.as_bytes()).expect("tests send valid names of headers");
        (
            name,
            HeaderValue::from_str(value).expect("tests send valid headers"),
        )
    };
    headers.iter().map(header).collect()
}

fn parse(url: &str) -> Result<(Uri, String), RequestError> {
    let uri: Option<Uri> = url.parse().ok();
    let address = uri
        .as_ref()
        .and_then(|uri| Some(uri.authority()?.to_string()));
    uri.zip(address)
        .ok_or_else(|| RequestError::Url(url.to_owned()))
}

fn broken(address: &str, error: &dyn std::error::Error) -> RequestError {
    RequestError::Broken {
        address: address.to_owned(),
        why: cause(error),
    }
}

/// First cause of an error: the others only say that something failed.
fn cause(mut error: &dyn std::error::Error) -> String {
    while let Some(inner) = error.source() {
        error = inner;
    }
    error.to_string()
}

/// Sum of the samples of a metric in the text format of Prometheus.
pub fn sum_of_samples(text: &str, name: &str) -> f64 {
    let sample = |line: &str| {
        let rest = line
            .strip_prefix(name)
            .filter(|rest| rest.starts_with([' ', '{']))?;
        rest.rsplit_once(' ')?.1.parse::<f64>().ok()
    };
    text.lines().filter_map(sample).sum()
}

/// Answer whose body is still arriving.
#[derive(Debug)]
pub struct ResponseStream {
    /// Status.
    pub status: StatusCode,
    /// Headers.
    pub headers: HeaderMap,
    address: String,
    body: Incoming,
    idle: Duration,
    buffer: BytesMut,
}

impl ResponseStream {
    /// Reads the next line, without its end; `None` after the last. Cancelling the call loses
    /// nothing.
    ///
    /// # Errors
    /// When the connection breaks, or no part of the body arrives in time.
    pub async fn line(&mut self) -> Result<Option<Bytes>, RequestError> {
        let mut searched = 0;
        loop {
            if let Some(at) = self.buffer[searched..]
                .iter()
                .position(|byte| *byte == b'\n')
            {
                let line = self.buffer.split_to(searched + at).freeze();
                self.buffer.advance(1);
                return Ok(Some(line));
            }
            searched = self.buffer.len();
            if !self.receive().await? {
                return Ok((searched > 0).then(|| self.buffer.split().freeze()));
            }
        }
    }

    /// Reads the rest of the body.
    ///
    /// # Errors
    /// As [`Self::line`].
    pub async fn rest(mut self) -> Result<Bytes, RequestError> {
        while self.receive().await? {}
        Ok(self.buffer.freeze())
    }

    /// Receives the next part of the body. Returns false after the last.
    async fn receive(&mut self) -> Result<bool, RequestError> {
        let timed_out = |_| RequestError::Timeout {
            address: self.address.clone(),
            within: self.idle,
        };
        match timeout(self.idle, self.body.frame())
            .await
            .map_err(timed_out)?
        {
            Some(Ok(frame)) => {
                self.buffer
                    .extend_from_slice(&frame.into_data().unwrap_or_default());
                Ok(true)
            }
            Some(Err(error)) => Err(broken(&self.address, &error)),
            None => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const SOON: Duration = Duration::from_secs(30);

    #[test]
    fn samples_are_added_up_over_their_labels() {
        let text = "# TYPE a counter\na{x=\"1 2\"} 1.5\na{x=\"3\"} 2\na_total 8\nb 7\n";
        assert_eq!(
            (
                sum_of_samples(text, "a"),
                sum_of_samples(text, "b"),
                sum_of_samples(text, "c")
            ),
            (3.5, 7.0, 0.0)
        );
    }

    #[tokio::test]
    async fn an_answer_is_read_line_by_line() {
        let server = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("there are free ports");
        let url = format!("http://{}/lines", server.local_addr().expect("it listens"));
        let serve = async {
            let (mut stream, _) = server.accept().await.expect("a client connects");
            stream
                .read_buf(&mut BytesMut::with_capacity(1024))
                .await
                .expect("a request arrives");
            for part in [
                "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n",
                "one\ntw",
                "o\n\nlast",
            ] {
                stream
                    .write_all(part.as_bytes())
                    .await
                    .expect("the client reads");
            }
        };
        let client = Client::default();
        let read = async {
            let mut stream = client
                .stream(&url, &[("accept", "text/plain")], SOON, SOON)
                .await
                .expect("an answer");
            let mut lines = Vec::new();
            while let Some(line) = stream.line().await.expect("the body arrives") {
                lines.push(line);
            }
            lines
        };
        let ((), lines) = tokio::join!(serve, read);
        assert_eq!(lines, ["one", "two", "", "last"]);
    }

    #[tokio::test]
    async fn a_request_without_a_connection_was_not_sent() {
        let closed = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("there are free ports");
        let api = format!("http://{}", closed.local_addr().expect("it listens"));
        drop(closed);
        let client = Client::default();
        let refused = client.json(Method::GET, &api, &[], None, SOON).await;
        assert!(
            refused.as_ref().is_err_and(RequestError::not_sent),
            "{refused:?}"
        );
        assert!(
            client
                .json(Method::GET, "/", &[], None, SOON)
                .await
                .is_err_and(|error| error.not_sent())
        );
        let late = client
            .wait_ready(&api, Duration::ZERO)
            .await
            .expect_err("nobody answers");
        assert!(late.contains("can't connect"), "{late}");
    }
}
