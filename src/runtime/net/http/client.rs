//! HTTP client: pooled connections, a size limit for every answer, and a deadline for every wait.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::USER_AGENT;
use axum::http::uri::Scheme;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri};
use bytes::{Buf, Bytes, BytesMut};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy::{Client as Pool, Error as PoolError};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use switchboard_deadline::Deadline;

use super::addresses::address_of;
use super::credentials;
use super::destinations::{Destinations, ForbiddenDestination};
use super::dialer::{DialFn, Dialer};
use super::tls::{Connector, Tls, cause_of};
use crate::net::attempts::{AttemptLimit, HeldBack};
use crate::secrets::ClusterSecrets;

/// User agent of all requests. Some firewalls refuse requests without one.
const OWN_USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("Switchboard/", env!("CARGO_PKG_VERSION")));

/// Lifetime of an idle connection in the pool. Shorter than in servers (5 s in Node.js), so that a
/// pooled connection is rarely closed already.
const POOL_IDLE: Duration = Duration::from_secs(4);

/// Maximum idle connections per server.
const POOL_IDLE_PER_HOST_MAX: usize = 32;

/// Default limit for the body of an answer, in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Maximum length of a line in a streamed answer, in bytes.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Pooled HTTP client. Clones share the pool. Certificates of `https` servers are always checked,
/// and the credentials of a URL never travel in plain HTTP to a public address.
#[derive(Clone)]
pub struct Client {
    pool: Pool<Connector, Full<Bytes>>,
    /// Connections for secrets in plain HTTP.
    private_pool: Pool<Connector, Full<Bytes>>,
    /// Whether every request has secrets.
    is_confidential: bool,
    connector: Connector,
    answer_bytes_max: usize,
    attempts: Option<PeerAttempts>,
    secrets: Option<Arc<ClusterSecrets>>,
}

/// Limit of attempts that a client shares with its clones.
#[derive(Clone)]
struct PeerAttempts {
    kind: PeerKind,
    limit: Arc<AttemptLimit<String>>,
}

/// Kind of the peers of a client. It decides what counts as one peer, and which answers show that
/// the peer fails. A missing answer always does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerKind {
    /// Process of the cluster, at one address. Every status is about one request.
    Process,
    /// URL that gets what clients have sent. Only 502, 503 and 504 are failures: a client may be
    /// able to provoke a 500, and must not lock out others with it.
    Upstream,
    /// URL that gets pushes or events. Every 5xx is a failure.
    Receiver,
}

impl PeerKind {
    fn fails_with(self, status: StatusCode) -> bool {
        match self {
            Self::Process => false,
            Self::Upstream => matches!(status.as_u16(), 502..=504),
            Self::Receiver => status.is_server_error(),
        }
    }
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

/// Reason for a missing answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The URL can't be used. Nothing was sent.
    #[error("{url} can't be used: {why}")]
    Url {
        /// The URL, without its secrets.
        url: String,
        /// Reason.
        why: &'static str,
    },
    /// The URL leads where no request may go. Nothing was sent, and nothing will be soon.
    #[error("{address} is refused: {why}")]
    Forbidden {
        /// `host:port`.
        address: String,
        /// Reason.
        why: ForbiddenDestination,
    },
    /// There is no connection. Nothing was sent.
    #[error("can't connect to {address}: {why}")]
    Connect {
        /// `host:port`.
        address: String,
        /// Reason.
        why: String,
    },
    /// A listener of Switchboard other than its API has refused the request. Only callers of the
    /// API look for this, with [`check_port`](super::check_port).
    #[error("{url} says: {hint}")]
    WrongPort {
        /// URL of the listener, without its secrets.
        url: String,
        /// Sentence that names the right port.
        hint: String,
    },
    /// No answer arrived in time. The server may have carried out the request.
    #[error("no answer from {address} within {within:?}")]
    Timeout {
        /// `host:port`.
        address: String,
        /// The limit.
        within: Duration,
    },
    /// The answer, or a line of it, is longer than the limit.
    #[error("the answer of {address} is longer than {limit} bytes")]
    TooLarge {
        /// `host:port`.
        address: String,
        /// The limit.
        limit: usize,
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

impl ClientError {
    /// Whether the server can't have received the request, so that it is safe to send it again,
    /// also to another server.
    pub fn not_sent(&self) -> bool {
        matches!(
            self,
            Self::Url { .. }
                | Self::Forbidden { .. }
                | Self::Connect { .. }
                | Self::WrongPort { .. }
        )
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("answer_bytes_max", &self.answer_bytes_max)
            .finish_non_exhaustive()
    }
}

impl Default for Client {
    fn default() -> Self {
        Self::new()
    }
}

fn pool(connector: &Connector, is_title_case: bool) -> Pool<Connector, Full<Bytes>> {
    Pool::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(POOL_IDLE)
        .pool_max_idle_per_host(POOL_IDLE_PER_HOST_MAX)
        .http1_title_case_headers(is_title_case)
        .build(connector.clone())
}

impl Client {
    /// Creates a client with its own pool. It trusts the authorities of the process.
    pub fn new() -> Self {
        Self::with_tls(Tls::of_process(), Dialer::Direct)
    }

    /// Creates a client for requests with keys, tokens or cookies. It sends nothing in plain HTTP
    /// to a public address.
    pub fn confidential() -> Self {
        Self {
            is_confidential: true,
            ..Self::new()
        }
    }

    /// Creates a client for URLs that callers name. It connects only where the rule allows, and
    /// limits its attempts at a failing [`PeerKind::Receiver`].
    pub fn to_callers(destinations: Arc<Destinations>) -> Self {
        Self::with_tls(Tls::of_process(), Dialer::Limited(destinations))
            .limit_attempts(PeerKind::Receiver)
    }

    /// Creates a client that opens its connections with a function.
    pub fn dialing(dial: DialFn) -> Self {
        Self::with_tls(Tls::of_process(), Dialer::Custom(dial))
    }

    /// Creates a client that trusts these authorities besides those of the system.
    #[cfg(test)]
    pub(crate) fn trusting(authorities: super::Authorities) -> Self {
        Self::with_tls(Arc::new(Tls::trusting(authorities)), Dialer::Direct)
    }

    pub(super) fn with_tls(tls: Arc<Tls>, dialer: Dialer) -> Self {
        let connector = Connector::new(tls, dialer);
        Self {
            pool: pool(&connector, false),
            private_pool: pool(&connector.private(), false),
            is_confidential: false,
            connector,
            answer_bytes_max: ANSWER_BYTES_MAX,
            attempts: None,
            secrets: None,
        }
    }

    /// Writes the names of headers as in `X-Pusher-Key`. PHP keeps their case, and some of its
    /// libraries look them up in that form.
    #[must_use]
    pub fn title_case_headers(self) -> Self {
        Self {
            pool: pool(&self.connector, true),
            private_pool: pool(&self.connector.private(), true),
            ..self
        }
    }

    /// Limits the attempts at a peer that keeps failing, for this client and its clones together. A
    /// request that is held back fails with [`ClientError::Connect`].
    #[must_use]
    pub fn limit_attempts(self, kind: PeerKind) -> Self {
        Self {
            attempts: Some(PeerAttempts {
                kind,
                limit: Arc::default(),
            }),
            ..self
        }
    }

    /// Takes no part in a limit of attempts. Requests that may last for minutes, or be given up,
    /// say nothing about their peer, and would hold others back.
    #[must_use]
    pub fn without_attempt_limit(self) -> Self {
        Self {
            attempts: None,
            ..self
        }
    }

    /// Decrypts the credentials in URLs with these secrets.
    #[must_use]
    pub fn decrypting(self, secrets: Option<Arc<ClusterSecrets>>) -> Self {
        Self { secrets, ..self }
    }

    /// Sets the limit for the body of an answer.
    #[must_use]
    pub fn answer_bytes_max(mut self, bytes: usize) -> Self {
        self.answer_bytes_max = bytes;
        self
    }

    /// Whether the credentials of a URL, which may be encrypted, list this header.
    pub fn has_header(&self, url: &str, name: &str) -> bool {
        credentials::open_url(self.secrets.as_deref(), url)
            .is_some_and(|plain| credentials::has_header(&plain, name))
    }

    /// Sends a request and reads the complete answer, both in the time `within`.
    pub async fn request(
        &self,
        method: Method,
        url: &str,
        headers: HeaderMap,
        body: Bytes,
        within: Duration,
    ) -> Result<Response, ClientError> {
        let deadline = Deadline::after(within);
        let answer = self
            .send(method, url, headers, body, deadline, within)
            .await?;

        let (head, body) = answer.into_parts();
        let address = address_of(&parse(url)?);
        let limit = self.answer_bytes_max;
        let collected = match deadline.limit(Limited::new(body, limit).collect()).await {
            Ok(Ok(collected)) => collected,
            Ok(Err(error)) if error.is::<LengthLimitError>() => {
                return Err(ClientError::TooLarge { address, limit });
            }
            Ok(Err(error)) => {
                return Err(ClientError::Broken {
                    address,
                    why: error.to_string(),
                });
            }
            Err(_) => return Err(ClientError::Timeout { address, within }),
        };

        Ok(Response {
            status: head.status,
            headers: head.headers,
            body: collected.to_bytes(),
        })
    }

    /// Sends a `GET` and returns the answer as a stream. `within` limits the wait for its head, and
    /// `idle` the wait for each part of the body.
    pub async fn stream(
        &self,
        url: &str,
        headers: HeaderMap,
        within: Duration,
        idle: Duration,
    ) -> Result<ResponseStream, ClientError> {
        let answer = self
            .open(Method::GET, url, headers, Bytes::new(), within)
            .await?;

        let (head, body) = answer.into_parts();
        let address = address_of(&parse(url)?);
        Ok(ResponseStream {
            status: head.status,
            headers: head.headers,
            address,
            body,
            idle,
            silence: None,
            buffer: BytesMut::new(),
        })
    }

    /// Sends a request, and leaves the body of the answer and its limits to the caller. `within`
    /// limits the wait for the head.
    pub async fn open(
        &self,
        method: Method,
        url: &str,
        headers: HeaderMap,
        body: Bytes,
        within: Duration,
    ) -> Result<axum::http::Response<Incoming>, ClientError> {
        self.send(method, url, headers, body, Deadline::after(within), within)
            .await
    }

    async fn send(
        &self,
        method: Method,
        url: &str,
        headers: HeaderMap,
        body: Bytes,
        deadline: Deadline,
        within: Duration,
    ) -> Result<axum::http::Response<Incoming>, ClientError> {
        let Some(plain) = credentials::open_url(self.secrets.as_deref(), url) else {
            return Err(ClientError::Url {
                url: credentials::without_secrets(url),
                why: "its password is encrypted with a cluster secret that --cluster-secret-file \
                      of the directory nodes lacks",
            });
        };

        let (uri, mut credentials) = credentials::take(parse(&plain)?);
        let has_secret = self.is_confidential || credentials::has_secret(&credentials);
        let pool = if has_secret && uri.scheme() == Some(&Scheme::HTTP) {
            &self.private_pool
        } else {
            &self.pool
        };
        credentials::sign(&mut credentials, &body);
        let address = address_of(&uri);

        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;
        for (name, value) in &credentials {
            request
                .headers_mut()
                .entry(name)
                .or_insert_with(|| value.clone());
        }
        request
            .headers_mut()
            .entry(USER_AGENT)
            .or_insert(OWN_USER_AGENT);

        let exchange = async {
            match deadline.limit(pool.request(request)).await {
                Ok(Ok(answer)) => Ok(answer),
                Ok(Err(error)) => Err(classify(&error, address.clone())),
                Err(_) => Err(ClientError::Timeout {
                    address: address.clone(),
                    within,
                }),
            }
        };
        let Some(PeerAttempts { kind, limit }) = &self.attempts else {
            return exchange.await;
        };

        let peer = if *kind == PeerKind::Process {
            &address
        } else {
            url
        };
        let attempt = match deadline
            .limit(limit.begin(peer))
            .await
            .unwrap_or(Err(HeldBack(None)))
        {
            Ok(attempt) => attempt,
            Err(HeldBack(why)) => {
                let why = format!(
                    "it keeps failing ({})",
                    why.as_deref().unwrap_or("no answer")
                );
                return Err(ClientError::Connect {
                    address: address.clone(),
                    why,
                });
            }
        };

        let answered = exchange.await;
        attempt.end(match &answered {
            Ok(answer) => kind
                .fails_with(answer.status())
                .then(|| format!("it answered {}", answer.status())),
            Err(error) => Some(error.to_string()),
        });
        answered
    }
}

/// Checks whether requests can be sent to this URL.
///
/// # Errors
/// The reason why not.
pub fn check_url(url: &str) -> Result<(), ClientError> {
    parse(url)?;
    Ok(())
}

fn parse(url: &str) -> Result<Uri, ClientError> {
    if let Ok(uri) = url.parse::<Uri>()
        && matches!(uri.scheme_str(), Some("http" | "https"))
        && uri.host().is_some_and(|host| !host.is_empty())
    {
        return Ok(uri);
    }

    Err(ClientError::Url {
        url: credentials::without_secrets(url),
        why: "it must begin with http:// or https:// and name a host",
    })
}

fn classify(error: &PoolError, address: String) -> ClientError {
    if let Some(why) = cause_of::<ForbiddenDestination>(error) {
        return ClientError::Forbidden {
            address,
            why: why.clone(),
        };
    }

    let mut why = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        why = inner.to_string();
        cause = inner.source();
    }

    if error.is_connect() {
        ClientError::Connect { address, why }
    } else {
        ClientError::Broken { address, why }
    }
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
    /// Deadline of the next part, counted from the first wait for it.
    silence: Option<Deadline>,
    buffer: BytesMut,
}

impl ResponseStream {
    /// Reads the next part of the body; `None` after the last. Cancel-safe.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        if !self.buffer.is_empty() {
            return Ok(Some(self.buffer.split().freeze()));
        }
        self.next_data().await
    }

    /// Reads the next line, without its end; `None` after the last. Cancel-safe.
    pub async fn line(&mut self) -> Result<Option<Bytes>, ClientError> {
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
            if searched > LINE_BYTES_MAX {
                return Err(ClientError::TooLarge {
                    address: self.address.clone(),
                    limit: LINE_BYTES_MAX,
                });
            }

            match self.next_data().await? {
                Some(data) => self.buffer.extend_from_slice(&data),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Ok(Some(self.buffer.split().freeze())),
            }
        }
    }

    /// Reads the rest of the body, at most `limit` bytes. For the body of an error.
    pub async fn rest(mut self, limit: usize) -> Result<Bytes, ClientError> {
        let mut body = BytesMut::new();
        while body.len() < limit {
            let Some(part) = self.chunk().await? else {
                break;
            };
            body.extend_from_slice(&part);
        }

        body.truncate(limit);
        Ok(body.freeze())
    }

    async fn next_data(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            let silence = *self
                .silence
                .get_or_insert_with(|| Deadline::after(self.idle));
            let frame = silence.limit(self.body.frame()).await;
            if frame.is_ok() {
                self.silence = None;
            }

            match frame {
                Ok(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
                Ok(Some(Err(error))) => {
                    return Err(ClientError::Broken {
                        address: self.address.clone(),
                        why: error.to_string(),
                    });
                }
                Ok(None) => return Ok(None),
                Err(_) => {
                    return Err(ClientError::Timeout {
                        address: self.address.clone(),
                        within: self.idle,
                    });
                }
            }
        }
    }
}
