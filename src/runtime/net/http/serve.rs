//! HTTP server for a router. It has its own accept loop, because limits apply to every connection
//! from the first byte.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::{Extensions, HeaderValue, Request, Response, StatusCode, Version, header};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use switchboard_deadline::Deadline;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;
use tower_service::Service;

use super::activity::{ActivityTracker, ExceededTimeout, TrackedBody};
use super::proxies::Proxies;
use super::refusals;
use super::request_body::{RequestBody, UnreadBody};
use super::socket::{Socket, SocketPermit};
use super::takeover::Takeover;
use crate::lock::Lock;
use crate::net::tls::ListenerTls;
use crate::net::{AddressLimit, FileShare, Listener, Stream};
use crate::own_wakes;

/// Idle time of a connection to a draining listener. A connection in steady use gets
/// `Connection: close` before, so that the close does not cross a request.
const DRAINING_IDLE_TIMEOUT: Duration = Duration::from_millis(500);

/// Limits of a listener. The defaults suit services and browsers; a listener for a million
/// WebSockets raises `connections_max`.
#[derive(Debug, Clone)]
pub struct ServeLimits {
    /// Maximum open connections, including upgraded ones. Further ones get 503 and are closed.
    pub connections_max: usize,
    /// Open files that the listener shares with another one, if the process has too few for the
    /// limits of both. Connections without a file get 503 and are closed.
    pub files: Option<Arc<FileShare>>,
    /// Maximum open connections from one address, without upgraded ones. Further ones get 429 and
    /// are closed. Trusted proxies have no such limit, because they forward the connections of all
    /// clients.
    pub per_address_max: usize,
    /// Time for the head of a request, counted from its first byte. Slower connections are closed.
    pub header_timeout: Duration,
    /// Time after which an idle connection is closed, before its first request and between two. It
    /// is longer than the idle times of load balancers and HTTP clients, usually 60 s and 90 s,
    /// which would otherwise send requests on closed connections.
    pub idle_timeout: Duration,
    /// Maximum size of request line and headers together, in bytes. Larger ones get 431.
    pub header_bytes_max: usize,
    /// Maximum size of the request target, in bytes. Longer ones get 414.
    pub uri_bytes_max: usize,
    /// Paths whose request targets may be longer.
    pub long_targets: Option<LongTargets>,
    /// Longest wait of a write for the other side to read.
    pub write_stall: Duration,
    /// Time for running requests to finish when the listener shuts down.
    pub drain: Duration,
    /// While true, the listener keeps no connection alive. Behind a load balancer that forwards
    /// TCP, only a new connection can reach another server.
    pub is_draining: Option<watch::Receiver<bool>>,
    /// Load balancers in front of the listener.
    pub proxies: Proxies,
    /// Certificates for encrypted connections; without them all are plain.
    pub tls: Option<Arc<ListenerTls>>,
    /// Label `process` of the metric for exceeded limits.
    pub process: Arc<str>,
    /// Name of the setting behind `connections_max`, for that metric.
    pub connections_setting: &'static str,
}

impl Default for ServeLimits {
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            files: None,
            per_address_max: usize::MAX,
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(120),
            header_bytes_max: 16 << 10,
            uri_bytes_max: 8 << 10,
            long_targets: None,
            write_stall: Duration::from_secs(30),
            drain: Duration::from_secs(5),
            is_draining: None,
            proxies: Proxies::default(),
            tls: None,
            process: Arc::from(""),
            connections_setting: "api_connections_max",
        }
    }
}

/// Exception to [`ServeLimits::uri_bytes_max`], which does not count for
/// [`ServeLimits::header_bytes_max`].
#[derive(Debug, Clone, Copy)]
pub struct LongTargets {
    /// Start of the paths.
    pub prefix: &'static str,
    /// Maximum size of their request targets, in bytes. The parser takes at most 65,534.
    pub bytes_max: usize,
}

impl ServeLimits {
    /// Bytes that the target of a request may have beyond `uri_bytes_max`.
    fn additional_uri_bytes(&self, path: &str) -> usize {
        let exception = self
            .long_targets
            .filter(|long| path.starts_with(long.prefix));
        exception.map_or(0, |long| long.bytes_max.saturating_sub(self.uri_bytes_max))
    }

    /// Waits until a connection is idle while the listener drains.
    async fn idle_in_drain(&self, activity: &ActivityTracker) {
        let Some(mut is_draining) = self.is_draining.clone() else {
            return pending().await;
        };

        while is_draining
            .wait_for(|is_draining| *is_draining)
            .await
            .is_ok()
        {
            activity
                .exceeded(self.header_timeout, DRAINING_IDLE_TIMEOUT)
                .await;
            // The drain may have been called off meanwhile.
            if *is_draining.borrow() {
                return;
            }
        }
        pending::<()>().await;
    }

    /// Counts a refusal or a close caused by the limit with this name.
    fn count_exceeded(&self, limit: &'static str) {
        let process = Arc::clone(&self.process);
        metrics::counter!(
            "switchboard_limits_exceeded_total",
            "process" => process,
            "limit" => limit
        )
        .increment(1);
    }
}

/// Listener that has accepted a request. Every request has it as an extension, in an [`Arc`].
pub struct ListenerInfo {
    /// Address of the listener; `None` for a stream of [`serve_stream`].
    pub address: Option<SocketAddr>,
    /// Other end of the connection: a client, or a proxy.
    pub peer: SocketAddr,
    /// Cancelled when the listener shuts down, so that long answers end, too.
    pub stop: CancellationToken,
    after_upgrade: Lock<Option<BoxFuture<'static, ()>>>,
}

impl std::fmt::Debug for ListenerInfo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ListenerInfo")
            .field("address", &self.address)
            .field("peer", &self.peer)
            .finish_non_exhaustive()
    }
}

impl ListenerInfo {
    /// Runs `work` after the upgrade of this connection. It counts as a running request, so a
    /// listener that shuts down waits for it.
    pub fn run_after_upgrade(&self, work: BoxFuture<'static, ()>) {
        *self.after_upgrade.lock() = Some(work);
    }

    /// Token that ends the answer to a request with these extensions.
    pub fn stop_of(extensions: &Extensions) -> CancellationToken {
        extensions
            .get::<Arc<Self>>()
            .map_or_else(CancellationToken::new, |listener| listener.stop.clone())
    }
}

/// Source of the answers of a listener. Each connection has a clone.
pub trait Responder: Clone + Send + Sync + 'static {
    /// Answers a request.
    fn respond(&self, request: Request<Body>) -> impl Future<Output = Response<Body>> + Send;
}

impl Responder for Router {
    fn respond(&self, request: Request<Body>) -> impl Future<Output = Response<Body>> + Send {
        self.clone().call(request).map(|Ok(response)| response)
    }
}

/// Serves `router` until `stop`. Then running requests may finish within [`ServeLimits::drain`],
/// and the remaining connections are closed.
///
/// Every request carries [`ConnectInfo<SocketAddr>`], with the address of the client if a trusted
/// load balancer names it, and [`ListenerInfo`]. Sockets that a handler has upgraded or taken over
/// are no longer part of the server: the handler must close them.
pub async fn serve(
    listener: Listener,
    router: impl Responder,
    limits: ServeLimits,
    stop: CancellationToken,
) {
    let open = Arc::new(Semaphore::new(limits.connections_max));
    let per_address = Arc::new(AddressLimit::new(
        u32::try_from(limits.per_address_max).unwrap_or(u32::MAX),
    ));
    let limits = Arc::new(limits);
    let mut connections = JoinSet::new();

    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(ended) = connections.join_next() => log_panic(ended),
            (stream, from) = listener.accept() => {
                let address_permit = per_address.take(from.ip());
                if address_permit.is_none() && !limits.proxies.trusts(from.ip()) {
                    refuse_connection(&stream, from, &ReachedLimit::Address, &limits);
                    continue;
                }
                let Some(permit) = SocketPermit::take(&open, limits.files.as_ref()) else {
                    refuse_connection(&stream, from, &ReachedLimit::Listener, &limits);
                    continue;
                };

                let activity = ActivityTracker::new();
                let socket = Socket::new(stream, limits.write_stall, Arc::clone(&activity), permit);
                let to = Some(listener.address());
                // Each poll locks the token, so a connection has one of its own.
                let served = connection(
                    socket,
                    activity,
                    from,
                    to,
                    router.clone(),
                    Arc::clone(&limits),
                    stop.child_token(),
                );
                connections.spawn(async move {
                    served.await;
                    drop(address_permit);
                });
            }
        }
    }

    // New connections are refused from here on, instead of waiting in the backlog.
    drop(listener);
    let ended = Deadline::after(limits.drain).limit(async {
        while let Some(ended) = connections.join_next().await {
            log_panic(ended);
        }
    });
    if ended.await.is_err() {
        tracing::warn!(
            open = connections.len(),
            "requests were still running at the deadline; closing them"
        );
        connections.shutdown().await;
    }
}

/// Serves `router` on one connection that another listener has accepted, until it ends.
pub fn serve_stream(
    stream: Stream,
    from: SocketAddr,
    router: Router,
    limits: Arc<ServeLimits>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    let activity = ActivityTracker::new();
    let permit =
        SocketPermit::take(&Arc::new(Semaphore::new(1)), None).expect("nobody else has the permit");
    let socket = Socket::new(stream, limits.write_stall, Arc::clone(&activity), permit);
    Box::pin(connection(
        socket, activity, from, None, router, limits, stop,
    ))
}

fn log_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "a request handler panicked; its connection is closed");
    }
}

/// Limit that a further connection would exceed.
#[derive(Debug)]
enum ReachedLimit {
    Listener,
    Address,
}

/// Sends a refusal without waiting, so that refused connections cost almost nothing.
fn refuse_connection(stream: &Stream, from: SocketAddr, full: &ReachedLimit, limits: &ServeLimits) {
    let (status, code, message) = match full {
        ReachedLimit::Listener => (
            StatusCode::SERVICE_UNAVAILABLE,
            "unavailable",
            "too many connections are open; try again",
        ),
        ReachedLimit::Address => (
            StatusCode::TOO_MANY_REQUESTS,
            "rate_limited",
            "too many connections of this address are open; if it is a load balancer, name it in \
             --trusted-proxies",
        ),
    };

    // A client that begins with TLS could not read the refusal.
    if limits.tls.is_none() {
        let _ = stream.try_write(refusals::answer(status, code, message).as_bytes());
    }

    limits.count_exceeded(limits.connections_setting);
    tracing::debug!(%from, ?full, "a connection above the limit was refused");
}

async fn connection(
    mut socket: Socket,
    activity: Arc<ActivityTracker>,
    from: SocketAddr,
    to: Option<SocketAddr>,
    router: impl Responder,
    limits: Arc<ServeLimits>,
    stop: CancellationToken,
) {
    let listener = Arc::new(ListenerInfo {
        address: to,
        peer: from,
        stop: stop.clone(),
        after_upgrade: Lock::default(),
    });
    let Some(from) = client_address(&mut socket, from, &limits, &stop).await else {
        return;
    };
    if let Some(tls) = &limits.tls
        && !tls_handshake(&mut socket, tls, from, &limits, &stop).await
    {
        return;
    }

    socket.begin_http();
    // Enough for the largest head and a part of the body. The buffer grows only when a request
    // needs it.
    let buffer_bytes_max = (2 * limits.header_bytes_max).max(16 << 10)
        + limits.long_targets.map_or(0, |long| long.bytes_max);
    let has_request = AtomicBool::new(false);
    let takeover = Lock::new(None);
    let service = service_fn(|request: Request<Incoming>| {
        has_request.store(true, Ordering::Relaxed);
        activity.begin_request();
        let (request, unread) = RequestBody::wrap(request);
        track(
            answer(request, &router, from, &listener, &limits),
            unread,
            Arc::clone(&activity),
            &takeover,
            &limits,
        )
    });

    // `activity` times the head, so hyper needs no timer of its own.
    let mut served = http1::Builder::new()
        .header_read_timeout(None::<Duration>)
        .max_buf_size(buffer_bytes_max)
        .serve_connection(TokioIo::new(socket), service)
        .with_upgrades();

    // Only a poll of `served` fills the slot, so a poll after that one needs no waker.
    let taken = || poll_fn(|_| takeover.lock().take().map_or(Poll::Pending, Poll::Ready));
    let ended = tokio::select! {
        biased;
        // hyper hands each body to its handler through a channel, within this task.
        ended = own_wakes::absorbing(std::pin::Pin::new(&mut served)) => ended,
        taken = taken() => {
            let Some(socket) = served.into_parts().map(|parts| parts.io.into_inner()) else {
                return;
            };
            return taken.complete(socket).await;
        }
        late = activity.exceeded(limits.header_timeout, limits.idle_timeout) => {
            // A connection that was idle after a request has exceeded no limit.
            if late == ExceededTimeout::Head || !has_request.load(Ordering::Relaxed) {
                limits.count_exceeded("handshake_timeout");
            }
            return tracing::debug!(%from, ?late, "an HTTP connection is closed");
        }
        () = limits.idle_in_drain(&activity) => return,
        () = stop.cancelled() => {
            std::pin::Pin::new(&mut served).graceful_shutdown();
            tokio::select! {
                biased;
                ended = &mut served => ended,
                _ = taken() => return,
            }
        }
    };

    if let Err(error) = ended {
        tracing::debug!(%from, %error, "an HTTP connection ended early");
    }

    // An upgrade that has not happened fails only when its connection is gone.
    drop(served);
    let after_upgrade = listener.after_upgrade.lock().take();
    if let Some(work) = after_upgrade {
        work.await;
    }
}

/// Tracks the body of an answer. An answer that takes the socket over goes into the slot instead,
/// and hyper never gets it.
async fn track(
    answer: impl Future<Output = Response<Body>>,
    unread: UnreadBody,
    activity: Arc<ActivityTracker>,
    slot: &Lock<Option<Takeover>>,
    limits: &ServeLimits,
) -> Result<Response<TrackedBody>, Infallible> {
    let mut answer = answer.await;
    if let Some(takeover) = Takeover::of(&answer) {
        *slot.lock() = Some(takeover);
        return pending().await;
    }

    let is_draining = limits.is_draining.as_ref().is_some_and(|it| *it.borrow());
    if is_draining || !unread.discard().await {
        // An upgrade has a value of its own.
        answer
            .headers_mut()
            .entry(header::CONNECTION)
            .or_insert(HeaderValue::from_static("close"));
    }
    Ok(answer.map(|body| TrackedBody { body, activity }))
}

/// Address of the client, which a trusted proxy may name; `None` if the connection can't go on.
async fn client_address(
    socket: &mut Socket,
    from: SocketAddr,
    limits: &ServeLimits,
    stop: &CancellationToken,
) -> Option<SocketAddr> {
    let named =
        Deadline::after(limits.header_timeout).limit(limits.proxies.connection(socket, from));
    match stop.run_until_cancelled(named).await? {
        Ok(Ok(client)) => return Some(client),
        // Load balancers open and close connections without data as a health check.
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {}
        Ok(Err(error)) => {
            tracing::info!(%from, %error, "a connection of a trusted proxy was refused")
        }
        Err(_) => tracing::info!(%from, "a trusted proxy sent no PROXY protocol header in time"),
    }
    None
}

/// Makes the TLS handshake. Returns whether the connection can go on.
async fn tls_handshake(
    socket: &mut Socket,
    tls: &ListenerTls,
    from: SocketAddr,
    limits: &ServeLimits,
    stop: &CancellationToken,
) -> bool {
    let handshake = Deadline::after(limits.header_timeout).limit(socket.encrypt(tls));
    match stop.run_until_cancelled(handshake).await {
        Some(Ok(Ok(()))) => return true,
        // Load balancers open and close connections without data as a health check.
        Some(Ok(Err(error))) if error.kind() == io::ErrorKind::UnexpectedEof => {}
        Some(Ok(Err(error))) => tracing::debug!(%from, %error, "a TLS handshake failed"),
        Some(Err(_)) => {
            limits.count_exceeded("handshake_timeout");
            tracing::debug!(%from, "a TLS handshake took too long");
        }
        None => {}
    }
    false
}

fn answer<'r, R: Responder>(
    mut request: Request<Body>,
    router: &'r R,
    from: SocketAddr,
    listener: &Arc<ListenerInfo>,
    limits: &ServeLimits,
) -> impl Future<Output = Response<Body>> + use<'r, R> {
    if let Some(refusal) = refuse(&request, limits) {
        return Either::Left(std::future::ready(refusal));
    }

    let client = limits.proxies.client(from, request.headers());
    request.extensions_mut().insert(ConnectInfo(client));
    request.extensions_mut().insert(Arc::clone(listener));
    Either::Right(router.respond(request))
}

/// Refuses requests that no handler should see. With several `Host` headers, or none, two servers
/// can disagree about the target of a request.
fn refuse(request: &Request<Body>, limits: &ServeLimits) -> Option<Response<Body>> {
    let uri = request.uri();
    let uri_bytes = uri
        .path_and_query()
        .map_or(0, |target| target.as_str().len());
    let additional_bytes = limits.additional_uri_bytes(uri.path());
    let uri_bytes_max = limits.uri_bytes_max + additional_bytes;
    if uri_bytes > uri_bytes_max {
        limits.count_exceeded("uri_bytes");
        let message =
            format!("the request target has {uri_bytes} bytes; the limit is {uri_bytes_max}");
        return Some(refusal(StatusCode::URI_TOO_LONG, "too_large", &message));
    }

    // Each header has four more bytes on the wire: a colon, a space, CR and LF.
    let header_bytes: usize = request
        .headers()
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + 4)
        .sum();
    if header_bytes + uri_bytes > limits.header_bytes_max + additional_bytes {
        limits.count_exceeded("header_bytes_max");
        let message = format!(
            "the headers have {header_bytes} bytes; the limit is {}",
            limits.header_bytes_max
        );
        return Some(refusal(
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            "too_large",
            &message,
        ));
    }

    let hosts = request.headers().get_all(header::HOST).iter().count();
    if hosts > 1 || (hosts == 0 && request.version() == Version::HTTP_11) {
        let message = format!("a request has exactly one Host header; this one has {hosts}");
        return Some(refusal(StatusCode::BAD_REQUEST, "bad_request", &message));
    }
    None
}

fn refusal(status: StatusCode, code: &str, message: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(refusals::body(code, message, false)));
    *response.status_mut() = status;

    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
