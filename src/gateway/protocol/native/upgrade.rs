//! Routes of the clients listener, and all checks of `GET /ws` before the upgrade.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Query, Request, State};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode, Uri, header};
use axum::routing::get;
use hyper_util::rt::TokioIo;
use switchboard_directory::limits::{CHANNEL_BYTES_MAX, NAME_BYTES_MAX, USER_BYTES_MAX, is_optional_name, is_user};
use switchboard_runtime::chance;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::client::{ResumeFrom, SUBPROTOCOL};
use switchboard_wire::http::{ErrorBody, ErrorCode, ErrorDetail};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::connection_limit::{ConnectionPermit, ExceededLimit};
use super::context::SocketContext;
use super::credentials::{authenticate, bearer, has_bearer, is_allowed};
use super::health;
use super::json_frames::ConnectRequest;
use super::subscribe::bad_topic;
use super::task::{self, IncomingClient};
use crate::readiness::NotReady;
use crate::settings::{CLIENT_PATH, HEALTH_PATHS};
use crate::tokens::TokenError;
use crate::transport::read_throttle::ReadThrottle;
use crate::upstream::{AdmissionError, AdmissionErrorKind, RequestAttributes};

/// `Retry-After` of temporary refusals, in seconds.
const RETRY_AFTER_S: &str = "1";

/// Maximum number of other gateways that a refusal names.
const ALTERNATIVES_MAX: usize = 8;

/// State that all upgrade requests share.
struct UpgradeState {
    context: Arc<SocketContext>,
    /// URL paths at which clients connect.
    paths: Vec<String>,
    /// Throttle of the warning about clients without a supported subprotocol.
    unknown_protocol: LogThrottle,
    /// Throttle of the warning about clients that share the address of a proxy.
    shared_address: LogThrottle,
}

/// Builds the router of the clients listener.
pub(crate) fn router(context: Arc<SocketContext>) -> Router {
    let [healthz, readyz, livez] = HEALTH_PATHS;
    let health = Router::new()
        .route(healthz, get(health::ready))
        .route(readyz, get(health::ready))
        .route(livez, get(health::live))
        .with_state(context.readiness.clone());
    if context.settings.pusher_only {
        let why = "this gateway serves only Pusher clients, which connect at /app/{key}";
        return health.fallback(async move || {
            Refusal::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, why, "not_found").response()
        });
    }
    let mut paths = vec![CLIENT_PATH.to_owned()];
    for path in &context.settings.client_paths {
        if !paths.contains(path) {
            paths.push(path.clone());
        }
    }
    let upgrades = paths.iter().fold(Router::new(), |routes, path| routes.route(path, get(upgrade)));
    let (unknown_protocol, shared_address) = (LogThrottle::default(), LogThrottle::default());
    let state = UpgradeState { context, paths, unknown_protocol, shared_address };
    upgrades.fallback(not_found).with_state(Arc::new(state)).merge(health)
}

async fn not_found(State(state): State<Arc<UpgradeState>>) -> Response<Body> {
    let why = format!("clients connect at {}", state.paths.join(", "));
    Refusal::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, &why, "not_found").response()
}

async fn upgrade(State(state): State<Arc<UpgradeState>>, mut request: Request) -> Response<Body> {
    let context = &state.context;
    context.await_lease().await;
    let admitted = match admit(&state, &request) {
        Ok((arrival, accept)) => authenticated(context, arrival).await.map(|arrival| (arrival, accept)),
        Err(refusal) => Err(refusal),
    };
    match admitted {
        Ok((arrival, accept)) => {
            let upgraded = hyper::upgrade::on(&mut request);
            let joining = Arc::clone(context);
            context.tasks.run(async move {
                // The client may disconnect before the upgrade is complete.
                if let Ok(stream) = upgraded.await {
                    let stream = ReadThrottle::new(TokioIo::new(stream), &joining.settings.clients);
                    task::serve(joining, stream, arrival).await;
                }
            });
            accept
        }
        Err(refusal) => {
            context.meters.turned_away(refusal.result);
            refusal.response()
        }
    }
}

/// Checks the credentials that came with the upgrade request.
async fn authenticated(
    context: &SocketContext,
    mut arrival: Box<IncomingClient>,
) -> Result<Box<IncomingClient>, Refusal> {
    if let Some(connect) = arrival.connect.take() {
        let authenticated = authenticate(context, connect, arrival.attributes.as_deref()).await;
        arrival.connect = Some(authenticated.map_err(|denied| unauthorized(context, denied))?);
    }
    Ok(arrival)
}

/// Makes all other checks before the upgrade. Errors that the client can correct come first,
/// temporary limits last.
fn admit(state: &UpgradeState, request: &Request) -> Result<(Box<IncomingClient>, Response<Body>), Refusal> {
    let context = &state.context;
    let bad = |why: &str| Refusal::new(StatusCode::BAD_REQUEST, ErrorCode::BadRequest, why, "bad_request");
    let headers = request.headers();
    let key = handshake_key(headers)?;
    check_origin(context, headers)?;
    let offered = protocols(headers);
    let (address, remote) = client_address(request);
    check_protocols(state, headers, &offered, address)?;
    let mut query = UpgradeQuery::read(request.uri()).ok_or_else(|| bad("the query can't be read"))?;
    query.token = bearer(headers, &offered).map(str::to_owned).or(query.token);
    if !context.settings.asks_who_clients_are()
        && (query.token.is_some() || headers.contains_key(header::AUTHORIZATION))
    {
        return Err(unauthorized(context, TokenError::NotConfigured));
    }
    if context.tokens.is_some() && query.user.is_some() && query.token.is_none() {
        return Err(unauthorized(context, TokenError::Missing));
    }
    if query.user.as_deref().is_some_and(|user| !is_user(user)) {
        return Err(bad(&format!("a user is 1 to {USER_BYTES_MAX} bytes of text without control characters")));
    }
    if query.device.as_deref().is_some_and(|device| !is_optional_name(device)) {
        return Err(bad("a device is at most 128 bytes of text without control characters"));
    }
    // The app of the client is not known yet. Its subscription checks the exact limit.
    let bytes_max =
        || if context.replica.directory().apps().current().is_empty() { NAME_BYTES_MAX } else { CHANNEL_BYTES_MAX };
    if !query.topics.iter().all(|topic| is_user(topic) && topic.len() <= bytes_max()) {
        return Err(bad(&bad_topic(bytes_max())));
    }
    let permit = take_permit(context, &state.shared_address, headers, address)?;
    let accept = switching(&key, offered.contains(&SUBPROTOCOL));
    let attributes = context.admission.as_ref().map(|_| Box::new(RequestAttributes::of(headers, remote.clone())));
    Ok((Box::new(IncomingClient::new(permit, remote, attributes, query.connect())), accept))
}

/// Address of the client behind a request, for limits and for lookups.
pub(crate) fn client_address(request: &Request) -> (IpAddr, Option<Arc<str>>) {
    let from = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|info| info.0.ip());
    let address = from.unwrap_or(std::net::Ipv4Addr::UNSPECIFIED.into()).to_canonical();
    (address, from.map(|_| address.to_string().into()))
}

/// Refuses web pages of other origins than the configured ones.
pub(crate) fn check_origin(context: &SocketContext, headers: &HeaderMap) -> Result<(), Refusal> {
    if is_allowed(context.settings.origins.as_deref(), headers) {
        return Ok(());
    }
    context.meters.auth_failed("origin");
    if context.refused_origins.is_due() {
        let origin =
            headers.get("origin").map(|origin| String::from_utf8_lossy(&origin.as_bytes()[..origin.len().min(200)]));
        tracing::warn!(origin = origin.as_deref(), "a web page is refused, because its origin is not allowed");
    }
    let why = "web pages of this origin may not connect to this gateway";
    Err(Refusal::new(StatusCode::FORBIDDEN, ErrorCode::Forbidden, why, "origin"))
}

/// Takes the permit for a socket, unless the gateway accepts no clients or has reached a limit.
pub(crate) fn take_permit(
    context: &SocketContext,
    shared_address: &LogThrottle,
    headers: &HeaderMap,
    address: IpAddr,
) -> Result<ConnectionPermit, Refusal> {
    let others = || context.redirects.urls(&[]);
    let refuse = |why: NotReady| Refusal::unavailable(&why.to_string()).alternatives(others());
    context.readiness.takes_clients().map_err(refuse)?;
    context.connection_limit.take(address).map_err(|exceeded| match exceeded {
        ExceededLimit::Gateway => {
            let why = "the gateway has reached its connection limit; try another one";
            let full = Refusal::new(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable, why, "gateway_full");
            full.temporary().alternatives(others())
        }
        ExceededLimit::Address => address_full(context, shared_address, headers, address),
    })
}

/// Refuses a client that offers only unsupported subprotocols. A browser would close the connection
/// after the upgrade, because the response selects none of its protocols.
fn check_protocols(
    state: &UpgradeState,
    headers: &HeaderMap,
    offered: &[&str],
    address: IpAddr,
) -> Result<(), Refusal> {
    // Other programs than browsers may offer their token as the only subprotocol.
    let is_program = !headers.contains_key(header::ORIGIN) && has_bearer(offered);
    if offered.is_empty() || offered.contains(&SUBPROTOCOL) || is_program {
        return Ok(());
    }
    if state.unknown_protocol.is_due() {
        tracing::warn!(%address, "a client was refused because it offers subprotocols without {SUBPROTOCOL}");
    }
    let why = format!("this gateway supports only the subprotocol {SUBPROTOCOL}; offer that one or none");
    Err(Refusal::new(StatusCode::BAD_REQUEST, ErrorCode::BadRequest, &why, "protocol"))
}

/// Refusal of a client whose address has reached its connection limit. If several clients behind a
/// proxy seem to share the address, the message says why, because the limit is meant for each
/// client address.
fn address_full(
    context: &SocketContext,
    shared_address: &LogThrottle,
    headers: &HeaderMap,
    address: IpAddr,
) -> Refusal {
    let mut why = String::from("this address has reached its connection limit");
    if let Some(unheard) = context.settings.proxies.unheard(address, headers) {
        if shared_address.is_due() {
            let limit = context.settings.clients.per_address_max;
            tracing::warn!(
                "a client was refused because its address has {limit} connections (--connections-per-address-max), and it \
                 names another one: {unheard}"
            );
        }
        why = format!("{why}; {unheard}");
    }
    Refusal::new(StatusCode::TOO_MANY_REQUESTS, ErrorCode::RateLimited, &why, "address_full").temporary()
}

/// Query parameters of an upgrade request.
#[derive(Debug, Default)]
pub(crate) struct UpgradeQuery {
    app: Option<String>,
    user: Option<String>,
    device: Option<String>,
    token: Option<String>,
    topics: Vec<String>,
    resume: Option<String>,
    seq: u64,
}

impl UpgradeQuery {
    pub(crate) fn read(uri: &Uri) -> Option<Self> {
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).ok()?;
        let mut query = Self::default();
        for (name, value) in pairs {
            match name.as_str() {
                "app" => query.app = Some(value),
                "user" => query.user = Some(value),
                "device" => query.device = Some(value),
                "token" => query.token = Some(value),
                "topics" => query.topics.extend(value.split(',').filter(|topic| !topic.is_empty()).map(str::to_owned)),
                "resume" => query.resume = Some(value),
                "seq" => query.seq = value.parse().ok()?,
                _ => {}
            }
        }
        Some(query)
    }

    /// Converts the parameters into a connect request. Without a user and a token the gateway waits
    /// for a `connect` frame.
    pub(crate) fn connect(self) -> ConnectRequest {
        let Self { app: claimed_app, user, device, token, topics, resume, seq } = self;
        let resume = resume.map(|token| ResumeFrom { token, seq });
        ConnectRequest { user, device, claimed_app, token, topics, resume, ..ConnectRequest::default() }
    }
}

/// Refusal of a client whose credentials were rejected.
fn unauthorized(context: &SocketContext, denied: impl Into<AdmissionError>) -> Refusal {
    let denied: AdmissionError = denied.into();
    context.meters.auth_failed(denied.reason);
    let why = denied.to_string();
    match denied.kind {
        AdmissionErrorKind::ForNow => Refusal::unavailable(&why),
        AdmissionErrorKind::Forbidden => Refusal::new(StatusCode::FORBIDDEN, ErrorCode::Forbidden, &why, "forbidden"),
        AdmissionErrorKind::Unauthorized => {
            Refusal::new(StatusCode::UNAUTHORIZED, ErrorCode::Unauthorized, &why, "unauthorized")
        }
    }
}

/// Returns the key of a valid WebSocket handshake.
pub(crate) fn handshake_key(headers: &HeaderMap) -> Result<HeaderValue, Refusal> {
    let has = |name, token: &str| {
        let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|part| part.trim().eq_ignore_ascii_case(token))
    };
    if !has(header::CONNECTION, "upgrade") || !has(header::UPGRADE, "websocket") {
        let why = "this is a WebSocket endpoint; the request has no upgrade headers";
        return Err(Refusal::new(StatusCode::UPGRADE_REQUIRED, ErrorCode::BadRequest, why, "bad_request"));
    }
    if headers.get(header::SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
        let why = "only version 13 of the WebSocket protocol is supported";
        return Err(Refusal::new(StatusCode::UPGRADE_REQUIRED, ErrorCode::BadRequest, why, "bad_request"));
    }
    // 16 bytes in base64.
    headers.get(header::SEC_WEBSOCKET_KEY).filter(|key| key.len() == 24).cloned().ok_or_else(|| {
        let why = "the request has no valid Sec-WebSocket-Key";
        Refusal::new(StatusCode::BAD_REQUEST, ErrorCode::BadRequest, why, "bad_request")
    })
}

pub(super) fn protocols(headers: &HeaderMap) -> Vec<&str> {
    let values = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|protocol| !protocol.is_empty()).collect()
}

/// Builds the 101 response. The response selects our subprotocol only if the client offered it; the
/// gateway speaks that protocol in any case.
pub(crate) fn switching(key: &HeaderValue, choose: bool) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    let accept = derive_accept_key(key.as_bytes());
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept.parse().expect("base64 is a header value"));
    if choose {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(SUBPROTOCOL));
    }
    response
}

/// HTTP response that refuses an upgrade.
pub(crate) struct Refusal {
    status: StatusCode,
    code: ErrorCode,
    message: String,
    temporary: bool,
    /// URLs of gateways that accept clients.
    alternatives: Vec<Arc<str>>,
    /// Label of the metric.
    pub(crate) result: &'static str,
}

impl Refusal {
    fn new(status: StatusCode, code: ErrorCode, message: &str, result: &'static str) -> Self {
        Self { status, code, message: message.to_owned(), temporary: false, alternatives: Vec::new(), result }
    }

    /// Refusal by a gateway that accepts no clients at present.
    pub(super) fn unavailable(why: &str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable, why, "unavailable").temporary()
    }

    /// Marks the refusal as temporary, so that the client tries again later.
    fn temporary(mut self) -> Self {
        self.temporary = true;
        self
    }

    /// Names other gateways that accept clients now. Each refusal starts at a random one and names
    /// a few, because many clients may be refused at once.
    fn alternatives(mut self, mut urls: Vec<Arc<str>>) -> Self {
        let first = usize::try_from(chance::below(urls.len() as u64)).unwrap_or(0);
        urls.rotate_left(first);
        urls.truncate(ALTERNATIVES_MAX);
        self.alternatives = urls;
        self
    }

    pub(crate) fn response(self) -> Response<Body> {
        let Self { status, code, message, temporary, alternatives, .. } = self;
        let error = ErrorDetail { code, message, temporary, applied: None, leader: None, owner: None };
        let urls = (!alternatives.is_empty()).then(|| ("gateways".to_owned(), serde_json::json!(alternatives)));
        let body = serde_json::to_vec(&ErrorBody { error, more: urls.into_iter().collect() });
        let mut response = Response::new(Body::from(body.expect("an error has a JSON form")));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if temporary {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static(RETRY_AFTER_S));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if status == StatusCode::UPGRADE_REQUIRED {
            headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
            headers.insert(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
        }
        response
    }
}
