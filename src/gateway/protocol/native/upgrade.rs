//! Routes of the clients listener, and all checks of `GET /ws` before the upgrade.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderMap, Response, StatusCode, Uri, header};
use axum::routing::get;
use hyper_util::rt::TokioIo;
use switchboard_deadline::Deadline;
use switchboard_directory::limits::{CHANNEL_BYTES_MAX, NAME_BYTES_MAX, USER_BYTES_MAX, is_optional_name, is_user};
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::client::{ResumeFrom, SUBPROTOCOL};
use switchboard_wire::http::ErrorCode;

use super::Native;
use super::client::{self, OpeningRequest};
use super::credentials::{authenticate, bearer, has_bearer};
use super::json_frames::{ConnectOptions, ConnectRequest};
use super::subscribe::bad_topic;
use crate::admission::handshake::{client_address, handshake_key, protocols, switching};
use crate::admission::health;
use crate::admission::refusal::Refusal;
use crate::driver::Arrival;
use crate::metrics::GatewayMetrics;
use crate::settings::{CLIENT_PATH, HEALTH_PATHS};
use crate::tokens::TokenError;
use crate::transport::read_throttle::ReadThrottle;
use crate::transport::websocket::WebSocket;
use crate::upstream::{AdmissionError, AdmissionErrorKind, RequestAttributes};

/// State that all upgrade requests share.
struct UpgradeState {
    native: Arc<Native>,
    /// URL paths at which clients connect.
    paths: Vec<String>,
    /// Throttle of the warning about clients without a supported subprotocol.
    unknown_protocol: LogThrottle,
}

/// Builds the router of the clients listener.
pub(crate) fn router(native: Arc<Native>) -> Router {
    let driver = &native.driver;
    let [healthz, readyz, livez] = HEALTH_PATHS;
    let health = Router::new()
        .route(healthz, get(health::ready))
        .route(readyz, get(health::ready))
        .route(livez, get(health::live))
        .with_state(driver.entrance.readiness.clone());
    if driver.peers.settings.pusher_only {
        let why = "this gateway serves only Pusher clients, which connect at /app/{key}";
        return health.fallback(async move || {
            Refusal::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, why, "not_found").response()
        });
    }
    let mut paths = vec![CLIENT_PATH.to_owned()];
    for path in &driver.peers.settings.client_paths {
        if !paths.contains(path) {
            paths.push(path.clone());
        }
    }
    let upgrades = paths.iter().fold(Router::new(), |routes, path| routes.route(path, get(upgrade)));
    let state = UpgradeState { native, paths, unknown_protocol: LogThrottle::default() };
    upgrades.fallback(not_found).with_state(Arc::new(state)).merge(health)
}

async fn not_found(State(state): State<Arc<UpgradeState>>) -> Response<Body> {
    let why = format!("clients connect at {}", state.paths.join(", "));
    Refusal::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, &why, "not_found").response()
}

async fn upgrade(State(state): State<Arc<UpgradeState>>, mut request: Request) -> Response<Body> {
    let driver = &state.native.driver;
    driver.entrance.await_lease().await;
    let admitted = match admit(&state, &request) {
        Ok((arrival, accept)) => authenticated(&state.native, arrival).await.map(|arrival| (arrival, accept)),
        Err(refusal) => Err(refusal),
    };
    match admitted {
        Ok((arrival, accept)) => {
            let (upgraded, native) = (hyper::upgrade::on(&mut request), Arc::clone(&state.native));
            driver.tasks.run(async move {
                // The client may disconnect before the upgrade is complete.
                let Ok(stream) = upgraded.await else { return };
                let limits = native.driver.limits();
                let socket = WebSocket::new(ReadThrottle::new(TokioIo::new(stream), limits), limits);
                client::serve(native, socket, arrival).await;
            });
            accept
        }
        Err(refusal) => {
            driver.meters().turned_away(refusal.result);
            refusal.response()
        }
    }
}

/// Checks the credentials that came with the upgrade request.
async fn authenticated(
    native: &Native,
    mut arrival: Box<Arrival<OpeningRequest>>,
) -> Result<Box<Arrival<OpeningRequest>>, Refusal> {
    let OpeningRequest { attributes, connect } = &mut arrival.request;
    if connect.is_identified() {
        let authenticated = authenticate(&native.authenticator, std::mem::take(connect), attributes.as_deref()).await;
        *connect = authenticated.map_err(|denied| unauthorized(native.driver.meters(), denied))?;
    }
    Ok(arrival)
}

/// Makes all other checks before the upgrade. Errors that the client can correct come first,
/// temporary limits last.
fn admit(state: &UpgradeState, request: &Request) -> Result<(Box<Arrival<OpeningRequest>>, Response<Body>), Refusal> {
    let Native { driver, authenticator, .. } = &*state.native;
    let bad = |why: &str| Refusal::new(StatusCode::BAD_REQUEST, ErrorCode::BadRequest, why, "bad_request");
    let headers = request.headers();
    let key = handshake_key(headers)?;
    driver.entrance.check_origin(headers)?;
    let offered = protocols(headers);
    let (address, remote) = client_address(request);
    check_protocols(state, headers, &offered, address)?;
    let mut query = UpgradeQuery::read(request.uri()).ok_or_else(|| bad("the query can't be read"))?;
    query.token = bearer(headers, &offered).map(str::to_owned).or(query.token);
    if !driver.peers.settings.asks_who_clients_are()
        && (query.token.is_some() || headers.contains_key(header::AUTHORIZATION))
    {
        return Err(unauthorized(driver.meters(), TokenError::NotConfigured));
    }
    if authenticator.tokens.is_some() && query.user.is_some() && query.token.is_none() {
        return Err(unauthorized(driver.meters(), TokenError::Missing));
    }
    if query.user.as_deref().is_some_and(|user| !is_user(user)) {
        return Err(bad(&format!("a user is 1 to {USER_BYTES_MAX} bytes of text without control characters")));
    }
    if query.device.as_deref().is_some_and(|device| !is_optional_name(device)) {
        return Err(bad("a device is at most 128 bytes of text without control characters"));
    }
    // The app of the client is not known yet. Its subscription checks the exact limit.
    let bytes_max =
        || if driver.replica().directory().apps().current().is_empty() { NAME_BYTES_MAX } else { CHANNEL_BYTES_MAX };
    if !query.topics.iter().all(|topic| is_user(topic) && topic.len() <= bytes_max()) {
        return Err(bad(&bad_topic(bytes_max())));
    }
    let permit = driver.entrance.take_permit(headers, address)?;
    let accept = switching(&key, offered.contains(&SUBPROTOCOL).then_some(SUBPROTOCOL));
    let trace = driver.trace_of(headers);
    let attributes = || Box::new(RequestAttributes::of(headers, remote.clone(), trace.clone()));
    let attributes = authenticator.admission.is_some().then(attributes);
    let (deadline, request) =
        (Deadline::after(driver.limits().connect_timeout), OpeningRequest { attributes, connect: query.connect() });
    Ok((Box::new(Arrival { permit, remote, deadline, trace, request }), accept))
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
    options: ConnectOptions,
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
                name => query.options.take(name, &value),
            }
        }
        Some(query)
    }

    /// Converts the parameters into a connect request. Without a user and a token the gateway waits
    /// for a `connect` frame.
    pub(crate) fn connect(self) -> ConnectRequest {
        let Self { app: claimed_app, user, device, token, topics, resume, seq, options } = self;
        let resume = resume.map(|token| ResumeFrom { token, seq });
        ConnectRequest { user, device, claimed_app, token, topics, resume, options, ..ConnectRequest::default() }
    }
}

/// Refusal of a client whose credentials were rejected.
fn unauthorized(meters: &GatewayMetrics, denied: impl Into<AdmissionError>) -> Refusal {
    let denied: AdmissionError = denied.into();
    meters.auth_failed(denied.reason);
    let why = denied.to_string();
    match denied.kind {
        AdmissionErrorKind::ForNow => Refusal::unavailable(&why),
        AdmissionErrorKind::Forbidden => Refusal::new(StatusCode::FORBIDDEN, ErrorCode::Forbidden, &why, "forbidden"),
        AdmissionErrorKind::Unauthorized => {
            Refusal::new(StatusCode::UNAUTHORIZED, ErrorCode::Unauthorized, &why, "unauthorized")
        }
    }
}
