//! Requests to one API after another, until one of them has an answer.

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http_body_util::Full;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{HeaderMap, Method, Request, StatusCode};
use rustls::ClientConfig;
use switchboard_deadline::Deadline;
use tokio::time::Instant;

use super::connections::{Connections, Lookup, private_lookup};
use super::endpoint::Endpoint;
use super::streams::{Attempt, Handshake, StreamError, Streams, Subject, handshake_request};
use super::{
    AnswerStream, Error, NoAnswer, NoAnswerKind, OpenAnswer, Response, Transport, WATCH_SILENCE_MAX,
};
use crate::apis::Failover;

const SENDER: &str = concat!("switchboard-client/", env!("CARGO_PKG_VERSION"));

const NDJSON: HeaderValue = HeaderValue::from_static("application/x-ndjson");

/// Request to any API of the cluster.
#[derive(Debug, Clone, Default)]
pub struct ApiRequest {
    /// Method.
    pub method: Method,
    /// Path with its query.
    pub path: String,
    /// JSON unless the headers name another type, or nothing.
    pub body: Bytes,
    /// Headers other than the credentials.
    pub headers: HeaderMap,
    /// Maximum wait for each API.
    pub within: Duration,
    /// Further wait for an API after which no other one is asked.
    pub extra_wait: Duration,
    /// Whether a repetition has no further effect, so that a lost answer is no reason to stop.
    pub is_repeatable: bool,
}

impl ApiRequest {
    /// `GET` of a path.
    pub fn get(path: String, within: Duration) -> Self {
        Self {
            path,
            within,
            is_repeatable: true,
            ..Self::default()
        }
    }

    /// `GET` of a stream of lines. `within` limits the wait for its head.
    pub fn lines(path: String, within: Duration) -> Self {
        Self {
            headers: HeaderMap::from_iter([(ACCEPT, NDJSON)]),
            ..Self::get(path, within)
        }
    }

    /// Whether the request may be sent again after this failure.
    pub(super) fn may_follow(&self, failure: &NoAnswer) -> bool {
        self.is_repeatable || !failure.was_sent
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

    fn to_http(&self, endpoint: &Endpoint) -> Result<Request<Bytes>, NoAnswer> {
        let mut request = Request::new(self.body.clone());
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = endpoint
            .uri(&self.path)
            .map_err(|why| NoAnswer::new(NoAnswerKind::Url, why))?;

        let headers = request.headers_mut();
        headers.clone_from(&self.headers);
        headers.extend(endpoint.credentials().clone());
        headers.insert(USER_AGENT, HeaderValue::from_static(SENDER));
        if !self.body.is_empty() {
            headers
                .entry(CONTENT_TYPE)
                .or_insert(HeaderValue::from_static("application/json"));
        }
        Ok(request)
    }
}

/// Failure at one API, after which the next one is asked.
struct RetryableFailure {
    why: String,
    retry_after: Option<Duration>,
    may_have_applied: bool,
}

/// API, and the way to it.
pub(super) struct Api {
    pub(super) endpoint: Endpoint,
    way: Way,
    streams: Streams,
}

/// Way of requests to an API.
enum Way {
    /// Connections of the SDK, to each address of the name.
    Direct(Connections),
    /// Connections of the program.
    Through(Transport),
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.endpoint.fmt(f)
    }
}

impl Api {
    /// Sends a request, and waits for the head of its answer. With a subject, the request may
    /// travel on a stream.
    pub(super) async fn ask(
        &self,
        subject: Option<Subject<'_>>,
        call: &ApiRequest,
        within: Duration,
    ) -> Result<OpenAnswer, NoAnswer> {
        match &self.way {
            Way::Direct(connections) => {
                self.ask_each_address(connections, subject, call, within)
                    .await
            }
            Way::Through(_) => self.ask_address(0, subject, call, within).await,
        }
    }

    /// Sends a request to one address of the name after another, until one of them answers.
    async fn ask_each_address(
        &self,
        connections: &Connections,
        subject: Option<Subject<'_>>,
        call: &ApiRequest,
        within: Duration,
    ) -> Result<OpenAnswer, NoAnswer> {
        let mut attempts = 0;
        let mut was_sent = false;
        loop {
            let turn = connections.turn();
            let mut missing = match self.ask_address(turn, subject, call, within).await {
                Ok(open) => {
                    let status = open.status;
                    if status == StatusCode::SERVICE_UNAVAILABLE {
                        connections.avoid(turn);
                    }

                    // A lost request may have taken effect before this refusal.
                    if was_sent && call.is_write() && !status.is_success() {
                        let name = self.endpoint.address();
                        let why = format!(
                            "no answer from one address of {name}, and {status} from the next"
                        );
                        return Err(NoAnswer::new(NoAnswerKind::Other, why));
                    }
                    return Ok(open);
                }
                Err(missing) => missing,
            };
            connections.avoid(turn);

            attempts += 1;
            was_sent |= missing.was_sent;
            missing.was_sent = was_sent;
            if !call.may_follow(&missing) || attempts >= connections.address_count() {
                return Err(missing);
            }
        }
    }

    /// Makes one attempt at the address of a turn, on a stream if one takes it.
    async fn ask_address(
        &self,
        turn: usize,
        subject: Option<Subject<'_>>,
        call: &ApiRequest,
        within: Duration,
    ) -> Result<OpenAnswer, NoAnswer> {
        let began = Instant::now();
        let deadline = Deadline::since(began, within);
        let Some(subject) = subject else {
            return self.ask_route(turn, call, within, deadline).await;
        };

        let position = match &self.way {
            Way::Direct(connections) => connections.position(turn),
            Way::Through(_) => 0,
        };
        let attempt = Attempt {
            call,
            subject,
            turn,
            position,
            began,
            within,
        };

        let answer = self.streams.send(&attempt, || self.dial(turn)).await;
        let address = self.endpoint.address();
        match answer {
            Ok(answer) => Ok(OpenAnswer::complete(answer, address, deadline)),
            Err(StreamError::Unused) => self.ask_route(turn, call, within, deadline).await,
            Err(StreamError::Broken { why }) => Err(NoAnswer::broken(&address, why)),
            Err(StreamError::Late { was_sent }) => Err(NoAnswer {
                was_sent,
                ..NoAnswer::late(&address, within)
            }),
        }
    }

    /// Sends an HTTP request. `deadline` is the end of `within`.
    async fn ask_route(
        &self,
        turn: usize,
        call: &ApiRequest,
        within: Duration,
        deadline: Deadline,
    ) -> Result<OpenAnswer, NoAnswer> {
        let request = self.http_request(call)?;
        let address = self.endpoint.address();
        let connections = match &self.way {
            Way::Direct(connections) => connections,
            Way::Through(transport) => {
                // The transport counts its time by itself.
                let deadline = Deadline::after(within);
                let answer = transport(request, within).await?;
                return Ok(OpenAnswer::new(answer, address, within, deadline));
            }
        };

        let answer = connections.send(turn, request.map(Full::new));
        match deadline.limit(answer).await {
            Ok(Ok(answer)) => Ok(OpenAnswer::new(answer, address, within, deadline)),
            Ok(Err(error)) if error.is_connect() => {
                let why = format!("can't connect to {address}: {}", cause(&error));
                let address = address.to_string();
                Err(NoAnswer::new(NoAnswerKind::Connect { address }, why))
            }
            Ok(Err(error)) => Err(NoAnswer::broken(&address, cause(&error))),
            Err(_) => Err(NoAnswer::late(&address, within)),
        }
    }

    /// Begins the handshake of a stream. Its error is of no use, because the route gives its own.
    fn dial(&self, turn: usize) -> Handshake {
        let call = handshake_request();
        let Ok(request) = self.http_request(&call) else {
            return std::future::ready(None).boxed();
        };

        match &self.way {
            Way::Direct(connections) => {
                let answer = connections.send_unpooled(turn, request.map(Full::new));
                answer.map(Result::ok).boxed()
            }
            Way::Through(transport) => transport(request, call.within).map(Result::ok).boxed(),
        }
    }

    fn http_request(&self, call: &ApiRequest) -> Result<Request<Bytes>, NoAnswer> {
        // The connector of the SDK looks up no literal address, and so checks none.
        if matches!(self.way, Way::Direct(_))
            && self.endpoint.exposes_secrets()
            && let Ok(ip) = self.endpoint.host().0.parse()
            && let Err(refused) = crate::plain_http::check(ip)
        {
            return Err(NoAnswer::new(NoAnswerKind::Url, refused.to_string()));
        }

        call.to_http(&self.endpoint)
    }

    /// Leaves an address that has sent `move`, and returns whether there was one.
    fn follow_move(&self) -> bool {
        let moved = self.streams.take_move();
        if let (Some(turn), Way::Direct(connections)) = (moved, &self.way) {
            connections.avoid(turn);
        }
        moved.is_some()
    }
}

/// APIs of one cluster.
#[derive(Debug)]
pub(crate) struct Apis {
    /// The next request begins at the API that answered last.
    pub(super) endpoints: Failover<Api>,
}

impl Apis {
    pub(super) fn new(endpoints: Vec<Endpoint>, tls: &Arc<ClientConfig>, lookup: Lookup) -> Self {
        Self::with(endpoints, |endpoint| {
            let lookup = if endpoint.exposes_secrets() {
                private_lookup
            } else {
                lookup
            };
            Way::Direct(Connections::new(Arc::clone(tls), lookup))
        })
    }

    pub(super) fn through(endpoints: Vec<Endpoint>, transport: &Transport) -> Self {
        Self::with(endpoints, |_| Way::Through(Arc::clone(transport)))
    }

    fn with(endpoints: Vec<Endpoint>, way: impl Fn(&Endpoint) -> Way) -> Self {
        let apis = endpoints.into_iter().map(|endpoint| Api {
            way: way(&endpoint),
            streams: Streams::new(),
            endpoint,
        });
        Self {
            endpoints: Failover::new(apis.collect()),
        }
    }

    /// URL of the API that answered last.
    #[cfg(feature = "registry")]
    pub(crate) fn latest(&self) -> &Endpoint {
        &self.endpoints.at(self.endpoints.first()).endpoint
    }

    /// Turn at which the next request begins: that of the API that answered last, unless this API
    /// has sent `move` since.
    pub(super) fn first(&self) -> usize {
        let turn = self.endpoints.first();
        if self.endpoints.at(turn).follow_move() {
            self.endpoints.avoid(turn);
        }
        self.endpoints.first()
    }

    /// Sends a request to its route, and reads the whole answer.
    pub(crate) async fn send(&self, call: &ApiRequest) -> Result<Response, Error> {
        self.send_about(None, call).await
    }

    /// Like [`Self::send`]. With a subject, each attempt may travel on a stream.
    pub(super) async fn send_about(
        &self,
        subject: Option<Subject<'_>>,
        call: &ApiRequest,
    ) -> Result<Response, Error> {
        let read = self.open(subject, call).await?.read().await;
        read.map_err(|missing| unanswered(call, missing))
    }

    /// Turns of all APIs, from the one that answered last.
    pub(super) fn turns(&self) -> impl Iterator<Item = usize> {
        self.endpoints.turns(self.first())
    }

    /// Sends a request to one API, and to no other.
    pub(super) async fn send_to(&self, api: usize, call: &ApiRequest) -> Result<Response, Error> {
        let answer = self.attempt(api, None, call).await;
        let answer = answer.map_err(|missing| unanswered(call, missing))?;
        if !answer.status.is_success() {
            let url = self.endpoints.at(api).endpoint.to_string();
            return Err(Error::of_answer(&url, &answer, call.is_write()));
        }

        self.endpoints.prefer(api);
        Ok(answer)
    }

    /// Makes one attempt at one API.
    pub(super) async fn attempt(
        &self,
        api: usize,
        subject: Option<Subject<'_>>,
        call: &ApiRequest,
    ) -> Result<Response, NoAnswer> {
        let within = call.wait(self.endpoints.all().len());
        let open = self.endpoints.at(api).ask(subject, call, within).await?;
        open.read().await
    }

    /// Opens a watch.
    pub(super) async fn watch(
        &self,
        path: String,
        within: Duration,
    ) -> Result<AnswerStream, Error> {
        let open = self.open(None, &ApiRequest::lines(path, within)).await?;
        Ok(open.into_stream(WATCH_SILENCE_MAX))
    }

    /// Sends the request to one API after another, until one answers with success, or with a
    /// refusal that the others would repeat.
    async fn open(
        &self,
        subject: Option<Subject<'_>>,
        call: &ApiRequest,
    ) -> Result<OpenAnswer, Error> {
        let first = self.first();
        let attempt = |turn, _, left| {
            let api = self.endpoints.at(turn);
            let within = call.wait(left);
            async move {
                let error = match api.ask(subject, call, within).await {
                    Ok(open) if open.status.is_success() => {
                        // A response after a `move` must not lead the next requests back.
                        if turn != first {
                            self.endpoints.prefer(turn);
                        }
                        return ControlFlow::Break(Ok(open));
                    }
                    Ok(open) => refusal(&api.endpoint, call, open).await,
                    Err(missing) => unanswered(call, missing),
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

fn unanswered(call: &ApiRequest, missing: NoAnswer) -> Error {
    Error::without_answer(missing.why, missing.was_sent && call.is_write())
}

/// Error of an answer without success.
async fn refusal(endpoint: &Endpoint, call: &ApiRequest, open: OpenAnswer) -> Error {
    match open.read().await {
        Ok(answer) => Error::of_answer(&endpoint.to_string(), &answer, call.is_write()),
        Err(missing) => unanswered(call, missing),
    }
}

/// Text of the innermost error, which names the reason.
fn cause(mut error: &dyn std::error::Error) -> String {
    while let Some(inner) = error.source() {
        error = inner;
    }
    error.to_string()
}
