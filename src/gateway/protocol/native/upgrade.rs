//! Routes of the clients listener, and the upgrade at `GET /ws`.

use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use axum::routing::{any, get};
use hyper_util::rt::TokioIo;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::http::WRONG_PORT_HEADER;
use switchboard_wire::client::SUBPROTOCOL;
use switchboard_wire::http::ErrorCode;

use super::client;
use super::credentials::has_bearer;
use super::opening::{self, OpeningRequest, UpgradeQuery};
use super::{Native, answers, event_source};
use crate::admission::handshake::{client_ip, handshake_key, protocols, switching_protocols};
use crate::admission::health;
use crate::admission::refusal::Refusal;
use crate::driver::Arrival;
use crate::settings::{CLIENT_PATH, HEALTH_PATHS};
use crate::transport::read_throttle::ReadThrottle;
use crate::transport::websocket::WebSocket;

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
        .with_state(driver.admission.readiness.clone());

    if driver.peers.settings.pusher_only {
        let why = "this gateway serves only Pusher clients, which connect at /app/{key}";
        return health
            .fallback(move |headers: HeaderMap| ready(unknown_path(&native, &headers, why)));
    }

    let mut paths = vec![CLIENT_PATH.to_owned()];
    for path in &driver.peers.settings.client_paths {
        if !paths.contains(path) {
            paths.push(path.clone());
        }
    }

    let mut upgrades = Router::new();
    for path in paths.iter().filter(|path| *path != event_source::PATH) {
        upgrades = upgrades.route(path, get(upgrade));
    }

    let state = UpgradeState {
        native,
        paths,
        unknown_protocol: LogThrottle::default(),
    };
    upgrades
        .route(event_source::PATH, any(events))
        .fallback(not_found)
        .with_state(Arc::new(state))
        .merge(health)
}

async fn not_found(State(state): State<Arc<UpgradeState>>, headers: HeaderMap) -> Response<Body> {
    let why = format!(
        "clients connect at {}, or at {} without WebSocket",
        state.paths.join(", "),
        event_source::PATH
    );
    unknown_path(&state.native, &headers, &why)
}

/// Refuses a request for an unknown path, which may be meant for the API.
fn unknown_path(native: &Native, headers: &HeaderMap, why: &str) -> Response<Body> {
    // The ports of this machine are of no use to a caller behind a proxy.
    let is_proxied = ["forwarded", "x-forwarded-for"]
        .iter()
        .any(|name| headers.contains_key(*name));
    let port = if is_proxied { None } else { api_port(native) };
    let port = port.map_or_else(
        || String::from("another port"),
        |port| format!("port {port}"),
    );
    let hint = format!(
        "this is the port for clients (--listen-clients); the API and the console are at {port} (--listen-api)"
    );

    let why = format!("{why}; {hint}");
    let refusal = Refusal::new(
        StatusCode::NOT_FOUND,
        ErrorCode::NotFound,
        &why,
        "not_found",
    );
    let mut response = refusal.response();
    let hint = HeaderValue::try_from(hint).expect("the hint is visible ASCII");
    response.headers_mut().insert(WRONG_PORT_HEADER, hint);
    response
}

/// Port of this gateway's API.
fn api_port(native: &Native) -> Option<u16> {
    let settings = &native.driver.peers.settings;
    let port_of = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
    if let Some(port @ 1..) = port_of(&settings.listen_api) {
        return Some(port);
    }

    // The session has the port that the system has chosen.
    let sessions = native.backend.view().sessions().value;
    let own = sessions
        .iter()
        .find(|live| *live.session.gateway == *settings.id)?;
    port_of(own.session.addresses.api.as_deref()?)
}

/// Serves event streams. `--client-path` may have made their path one of WebSockets, too.
async fn events(State(state): State<Arc<UpgradeState>>, request: Request) -> Response<Body> {
    let is_shared = state.paths.iter().any(|path| path == event_source::PATH);
    if is_shared && handshake_key(request.headers()).is_ok() {
        upgrade(State(state), request).await
    } else {
        event_source::answer(&state.native, request).await
    }
}

async fn upgrade(State(state): State<Arc<UpgradeState>>, mut request: Request) -> Response<Body> {
    let driver = &state.native.driver;
    driver.admission.await_lease().await;

    // Credentials in the request are checked now, while a refusal can still have an HTTP status.
    let admitted = match admit(&state, &request) {
        Ok((mut arrival, accept)) if arrival.request.connect.is_identified() => {
            opening::authenticate(&state.native, &mut arrival)
                .await
                .map(|()| (arrival, accept))
        }
        admitted => admitted,
    };

    match admitted {
        Ok((arrival, accept)) => {
            let upgraded = hyper::upgrade::on(&mut request);
            let native = Arc::clone(&state.native);
            driver.tasks.run(async move {
                // The client may disconnect before the upgrade is complete.
                let Ok(stream) = upgraded.await else { return };
                // The block keeps the wider limits out of the task's memory.
                let socket = {
                    let limits = native.driver.limits();
                    let connect = &arrival.request.connect;
                    let wider = (connect.options.calls && connect.is_identified())
                        .then(|| answers::socket_limits(limits));
                    WebSocket::new(
                        ReadThrottle::new(TokioIo::new(stream), limits),
                        wider.as_ref().unwrap_or(limits),
                    )
                };
                client::serve(native, socket, arrival).await;
            });
            accept
        }
        Err(refusal) => {
            driver.metrics().turned_away(refusal.result);
            refusal.response()
        }
    }
}

/// Makes the checks before the upgrade, except that of the credentials.
fn admit(
    state: &UpgradeState,
    request: &Request,
) -> Result<(Box<Arrival<OpeningRequest>>, Response<Body>), Refusal> {
    let headers = request.headers();
    let key = handshake_key(headers)?;
    state
        .native
        .driver
        .admission
        .check_origin(headers, client_ip(request))?;

    let offered = protocols(headers);
    check_protocols(state, headers, &offered, client_ip(request))?;

    let arrival = opening::admit(&state.native, request, UpgradeQuery::of(request, &offered)?)?;
    let subprotocol = offered.contains(&SUBPROTOCOL).then_some(SUBPROTOCOL);
    Ok((arrival, switching_protocols(&key, subprotocol)))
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
        tracing::warn!(
            %address,
            "a client was refused because it offers subprotocols without {SUBPROTOCOL}"
        );
    }
    let why =
        format!("this gateway supports only the subprotocol {SUBPROTOCOL}; offer that one or none");
    Err(Refusal::new(
        StatusCode::BAD_REQUEST,
        ErrorCode::BadRequest,
        &why,
        "protocol",
    ))
}
