//! Requests to one API after another, until one of them has an answer.

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{HeaderMap, Method, Request, StatusCode};
use hyper_util::client::legacy::Error as PoolError;
use rustls::ClientConfig;
use switchboard_deadline::{Deadline, DeadlineExceeded};

use super::Error;
use super::connections::{Connections, Lookup};
use super::endpoint::Endpoint;
use crate::apis::Failover;
use crate::gathering::{NoAnswer, Reply, Response, ResultReader};

/// Maximum size of an answer, in bytes. The largest one is a look-up of 10,000 users.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Maximum size of an error, in bytes.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Maximum length of a line in a stream, in bytes.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Maximum silence of a stream, which has a line at least every 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(20);

const SENDER: &str = concat!("switchboard-client/", env!("CARGO_PKG_VERSION"));

const NDJSON: &str = "application/x-ndjson";

/// Request to any API of the cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct ApiRequest {
    pub(crate) method: Method,
    /// Path with its query.
    pub(crate) path: String,
    /// JSON, or nothing.
    pub(crate) body: Bytes,
    pub(crate) headers: HeaderMap,
    /// Maximum wait for each API.
    pub(crate) within: Duration,
    /// Further wait for an API after which no other one is asked.
    pub(crate) extra_wait: Duration,
    /// Whether a repetition has no further effect, so that a lost answer is no reason to stop.
    pub(crate) is_repeatable: bool,
}

impl ApiRequest {
    /// `GET` of a path.
    pub(crate) fn get(path: String, within: Duration) -> Self {
        Self {
            path,
            within,
            is_repeatable: true,
            ..Self::default()
        }
    }

    /// Maximum wait for an attempt while this number of APIs is left.
    fn wait(&self, left: usize) -> Duration {
        let is_last = !self.is_repeatable || left == 1;
        if is_last {
            self.within + self.extra_wait
        } else {
            self.within
        }
    }

    /// Whether the request can change something.
    fn is_write(&self) -> bool {
        self.method != Method::GET
    }

    fn to_http(&self, endpoint: &Endpoint) -> Result<Request<Full<Bytes>>, NoAnswer> {
        let mut request = Request::new(Full::new(self.body.clone()));
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = endpoint.uri(&self.path).map_err(|why| NoAnswer {
            why,
            was_sent: false,
        })?;

        let headers = request.headers_mut();
        headers.clone_from(&self.headers);
        headers.extend(endpoint.credentials().clone());
        headers.insert(USER_AGENT, HeaderValue::from_static(SENDER));
        if !self.body.is_empty() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        Ok(request)
    }
}

/// First attempt of a request, which has failed as part of a batch.
struct FirstAttempt {
    turn: usize,
    error: Error,
}

/// Failure at one API, after which the next one is asked.
struct RetryableFailure {
    why: String,
    retry_after: Option<Duration>,
    may_have_applied: bool,
}

/// Answer whose body is still unread.
struct OpenAnswer<'a> {
    endpoint: &'a Endpoint,
    answer: hyper::Response<Incoming>,
    deadline: Deadline,
}

/// Reason why the body of an answer is incomplete.
#[derive(Debug, thiserror::Error)]
enum BodyError {
    #[error("the answer did not arrive in time")]
    Late(#[from] DeadlineExceeded),
    #[error("the answer is longer than {0} bytes")]
    TooLong(usize),
    #[error("the connection broke: {0}")]
    Broken(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// API with its connections.
struct Api {
    endpoint: Endpoint,
    connections: Connections,
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.endpoint.fmt(f)
    }
}

impl Api {
    /// Sends a request to one address of the name after another, until one of them answers.
    async fn ask(&self, call: &ApiRequest, within: Duration) -> Result<OpenAnswer<'_>, NoAnswer> {
        let mut attempts = 0;
        let mut was_sent = false;
        loop {
            let turn = self.connections.turn();
            let missing = match self.ask_at(turn, call, within).await {
                Ok(open) => {
                    let status = open.answer.status();
                    if status == StatusCode::SERVICE_UNAVAILABLE {
                        self.connections.avoid(turn);
                    }

                    // A lost request may have taken effect before this refusal.
                    if was_sent && call.is_write() && !status.is_success() {
                        let why = format!("no answer from one address, and {status} from the next");
                        return Err(NoAnswer { why, was_sent });
                    }
                    return Ok(open);
                }
                Err(missing) => missing,
            };
            self.connections.avoid(turn);

            attempts += 1;
            was_sent |= missing.was_sent;
            let may_repeat = call.is_repeatable || !was_sent;
            if !may_repeat || attempts >= self.connections.address_count() {
                return Err(NoAnswer {
                    was_sent,
                    ..missing
                });
            }
        }
    }

    async fn ask_at(
        &self,
        turn: usize,
        call: &ApiRequest,
        within: Duration,
    ) -> Result<OpenAnswer<'_>, NoAnswer> {
        let request = call.to_http(&self.endpoint)?;
        let deadline = Deadline::after(within);

        match deadline.limit(self.connections.send(turn, request)).await {
            Ok(Ok(answer)) => Ok(OpenAnswer {
                endpoint: &self.endpoint,
                answer,
                deadline,
            }),
            Ok(Err(error)) => Err(NoAnswer {
                why: cause(&error),
                was_sent: !error.is_connect(),
            }),
            Err(_) => Err(NoAnswer {
                why: format!("no answer within {within:?}"),
                was_sent: true,
            }),
        }
    }
}

/// APIs of one cluster.
#[derive(Debug)]
pub(crate) struct Apis {
    /// The next request begins at the API that answered last.
    endpoints: Failover<Api>,
}

impl Apis {
    pub(super) fn new(endpoints: Vec<Endpoint>, tls: &Arc<ClientConfig>, lookup: Lookup) -> Self {
        let apis = endpoints.into_iter().map(|endpoint| Api {
            endpoint,
            connections: Connections::new(Arc::clone(tls), lookup),
        });
        Self {
            endpoints: Failover::new(apis.collect()),
        }
    }

    /// URL of the API that answered last.
    pub(crate) fn latest(&self) -> &Endpoint {
        &self.endpoints.at(self.endpoints.first()).endpoint
    }

    /// Sends a request, and reads the whole answer.
    pub(crate) async fn send(&self, call: &ApiRequest) -> Result<Response, Error> {
        self.send_after(call, None).await
    }

    /// Makes one attempt of a batch, whose results go to `reader` as they arrive.
    pub(super) async fn send_batch(&self, call: &ApiRequest, reader: &ResultReader) -> Reply {
        self.attempt(self.endpoints.first(), call, Some(reader))
            .await
    }

    /// Turns of all APIs, from the one that answered last.
    pub(super) fn turns(&self) -> impl Iterator<Item = usize> {
        self.endpoints.turns(self.endpoints.first())
    }

    /// Sends a request to one API, and to no other.
    pub(super) async fn send_to(
        &self,
        api: usize,
        request: &ApiRequest,
    ) -> Result<Response, Error> {
        let response = self.result(request, self.attempt(api, request, None).await)?;
        self.endpoints.prefer(api);
        Ok(response)
    }

    async fn attempt(&self, api: usize, call: &ApiRequest, reader: Option<&ResultReader>) -> Reply {
        let within = call.wait(self.endpoints.all().len());

        let answer = match self.endpoints.at(api).ask(call, within).await {
            Ok(OpenAnswer {
                answer, deadline, ..
            }) => {
                let read = if !answer.status().is_success() {
                    read_all(answer, ERROR_BYTES_MAX, deadline).await
                } else if let Some(reader) = reader {
                    read_parts(answer, deadline, |part| reader.feed(api, part)).await
                } else {
                    read_all(answer, ANSWER_BYTES_MAX, deadline).await
                };
                read.map_err(|error| NoAnswer {
                    why: error.to_string(),
                    was_sent: true,
                })
            }
            Err(missing) => Err(missing),
        };
        Reply { api, answer }
    }

    /// Like [`Self::send`], for a request whose first attempt has this reply already.
    pub(super) async fn resume(&self, call: &ApiRequest, reply: Reply) -> Result<Response, Error> {
        let turn = reply.api;
        match self.result(call, reply) {
            Ok(answer) => Ok(answer),
            Err(error) => {
                self.send_after(call, Some(FirstAttempt { turn, error }))
                    .await
            }
        }
    }

    fn result(
        &self,
        request: &ApiRequest,
        Reply { api, answer }: Reply,
    ) -> Result<Response, Error> {
        let endpoint = &self.endpoints.at(api).endpoint;
        match answer {
            Ok(answer) if answer.status.is_success() => Ok(answer),
            Ok(answer) => Err(Error::of_answer(
                &endpoint.to_string(),
                &answer,
                request.is_write(),
            )),
            Err(missing) => Err(unanswered(endpoint, request, &missing)),
        }
    }

    async fn send_after(
        &self,
        call: &ApiRequest,
        failed: Option<FirstAttempt>,
    ) -> Result<Response, Error> {
        let OpenAnswer {
            endpoint,
            answer,
            deadline,
        } = self.open(call, failed).await?;
        let read = read_all(answer, ANSWER_BYTES_MAX, deadline).await;
        read.map_err(|why| Error::without_answer(format!("{endpoint}: {why}"), call.is_write()))
    }

    /// Opens a stream of lines.
    pub(super) async fn lines(&self, call: &ApiRequest) -> Result<Lines, Error> {
        let mut call = call.clone();
        call.headers
            .insert(ACCEPT, NDJSON.parse().expect("a media type is a header"));

        let OpenAnswer { answer, .. } = self.open(&call, None).await?;
        Ok(Lines {
            body: answer.into_body(),
            buffer: BytesMut::new(),
            silence: None,
        })
    }

    /// Sends the request to one API after another, until one answers with success, or with a
    /// refusal that the others would repeat.
    async fn open(
        &self,
        call: &ApiRequest,
        mut failed: Option<FirstAttempt>,
    ) -> Result<OpenAnswer<'_>, Error> {
        let first = failed
            .as_ref()
            .map_or_else(|| self.endpoints.first(), |failed| failed.turn);
        let attempt = |turn, _, left| {
            let api = self.endpoints.at(turn);
            let failed = failed.take();
            let within = call.wait(left);
            async move {
                let error = match failed {
                    Some(failed) => failed.error,
                    None => match api.ask(call, within).await {
                        Ok(open) if open.answer.status().is_success() => {
                            self.endpoints.prefer(turn);
                            return ControlFlow::Break(Ok(open));
                        }
                        Ok(open) => refusal(call, open).await,
                        Err(missing) => unanswered(&api.endpoint, call, &missing),
                    },
                };

                match error {
                    Error::Unavailable { why, retry_after } => {
                        ControlFlow::Continue(RetryableFailure {
                            why,
                            retry_after,
                            may_have_applied: false,
                        })
                    }
                    Error::Unknown { why } if call.is_repeatable => {
                        ControlFlow::Continue(RetryableFailure {
                            why,
                            retry_after: None,
                            may_have_applied: true,
                        })
                    }
                    settled => ControlFlow::Break(Err(settled)),
                }
            }
        };
        let (result, failures) = self.endpoints.try_each(first, attempt).await;

        let may_have_applied = failures.iter().any(|failure| failure.may_have_applied);
        let settled = match result {
            // The lost request may have taken effect before this refusal.
            Some(Err(settled)) if may_have_applied => Some(settled.to_string()),
            Some(result) => return result,
            None => None,
        };

        let retry_after = failures
            .iter()
            .filter_map(|failure| failure.retry_after)
            .max();
        let why = failures
            .into_iter()
            .map(|failure| failure.why)
            .chain(settled)
            .collect::<Vec<_>>()
            .join("; ");
        Err(if may_have_applied {
            Error::Unknown { why }
        } else {
            Error::Unavailable { why, retry_after }
        })
    }
}

fn unanswered(
    endpoint: &Endpoint,
    call: &ApiRequest,
    NoAnswer { why, was_sent }: &NoAnswer,
) -> Error {
    Error::without_answer(format!("{endpoint}: {why}"), *was_sent && call.is_write())
}

/// Error of an answer without success.
async fn refusal(call: &ApiRequest, open: OpenAnswer<'_>) -> Error {
    let endpoint = open.endpoint;
    match read_all(open.answer, ERROR_BYTES_MAX, open.deadline).await {
        Ok(answer) => Error::of_answer(&endpoint.to_string(), &answer, call.is_write()),
        Err(why) => Error::without_answer(format!("{endpoint}: {why}"), call.is_write()),
    }
}

async fn read_all(
    answer: hyper::Response<Incoming>,
    limit: usize,
    deadline: Deadline,
) -> Result<Response, BodyError> {
    let (head, body) = answer.into_parts();
    let collected = deadline.limit(Limited::new(body, limit).collect()).await;

    match collected? {
        Ok(body) => Ok(Response {
            status: head.status,
            headers: head.headers,
            body: body.to_bytes(),
        }),
        Err(error) if error.is::<LengthLimitError>() => Err(BodyError::TooLong(limit)),
        Err(error) => Err(BodyError::Broken(error)),
    }
}

/// Passes each part of a body on, and returns the answer without it.
async fn read_parts(
    answer: hyper::Response<Incoming>,
    deadline: Deadline,
    on_part: impl Fn(&[u8]),
) -> Result<Response, BodyError> {
    let (head, mut body) = answer.into_parts();
    while let Some(frame) = deadline.limit(body.frame()).await? {
        let frame = frame.map_err(|error| BodyError::Broken(error.into()))?;
        if let Some(part) = frame.data_ref() {
            on_part(part);
        }
    }

    Ok(Response {
        status: head.status,
        headers: head.headers,
        body: Bytes::new(),
    })
}

/// Text of the innermost error, which names the reason.
fn cause(error: &PoolError) -> String {
    let mut why: &dyn std::error::Error = error;
    while let Some(inner) = why.source() {
        why = inner;
    }

    if error.is_connect() {
        format!("can't connect: {why}")
    } else {
        format!("the connection broke: {why}")
    }
}

/// Stream of lines.
#[derive(Debug)]
pub(super) struct Lines {
    body: Incoming,
    buffer: BytesMut,
    /// Deadline of the next part, counted from the first wait for it.
    silence: Option<Deadline>,
}

impl Lines {
    /// Waits for the next line; `None` after the last, and if the stream is broken. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..]
                .iter()
                .position(|byte| *byte == b'\n')
            {
                let line = self.buffer.split_to(searched + end).freeze();
                self.buffer.advance(1);
                return Some(line);
            }

            searched = self.buffer.len();
            if searched > LINE_BYTES_MAX {
                return None;
            }

            let silence = *self
                .silence
                .get_or_insert_with(|| Deadline::after(SILENCE_MAX));
            let Ok(Some(Ok(frame))) = silence.limit(self.body.frame()).await else {
                return None;
            };
            self.silence = None;
            if let Ok(data) = frame.into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }
}
