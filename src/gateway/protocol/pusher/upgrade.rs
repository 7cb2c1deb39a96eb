//! Upgrades at `/app/{key}`. A refused client gets its upgrade, too, and then a close code:
//! browsers do not show the status of a response, and the libraries act on the code.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, Response};
use axum::routing::get;
use hyper::upgrade::OnUpgrade;
use switchboard_api::pusher::find_app;
use switchboard_directory::App;
use switchboard_runtime::net::LogThrottle;
use tokio::sync::Semaphore;

use super::socket::{Close, PusherSocket};
use super::{Pusher, client};
use crate::driver::ForeignSocket;
use crate::protocol::native::connection_limit::ConnectionPermit;
use crate::protocol::native::upgrade::{check_origin, client_address, handshake_key, switching, take_permit};

/// Maximum refused clients that wait for their close frame. Further ones lose their connection.
const REFUSALS_MAX: usize = 4096;

/// State that all upgrade requests share.
struct UpgradeState {
    pusher: Arc<Pusher>,
    /// Throttle of the warning about clients that share the address of a proxy.
    shared_address: LogThrottle,
    refusals: Semaphore,
}

/// Builds the route for clients.
pub(crate) fn router(pusher: Arc<Pusher>) -> Router {
    let state = UpgradeState { pusher, shared_address: LogThrottle::default(), refusals: Semaphore::new(REFUSALS_MAX) };
    Router::new().route("/app/{key}", get(upgrade)).with_state(Arc::new(state))
}

async fn upgrade(
    State(state): State<Arc<UpgradeState>>,
    Path(key): Path<String>,
    mut request: Request,
) -> Response<Body> {
    let context = &state.pusher.context;
    let accept = match handshake_key(request.headers()) {
        Ok(key) => switching(&key, false),
        Err(refusal) => return refusal.response(),
    };
    let ((address, remote), upgraded) = (client_address(&request), hyper::upgrade::on(&mut request));
    let (parts, _) = request.into_parts();
    match admit(&state, &key, parts.uri.query().unwrap_or_default(), &parts.headers, address).await {
        Ok((app, permit)) => context.tasks.run(client::serve(Arc::clone(&state.pusher), upgraded, app, permit, remote)),
        Err((close, result)) => {
            context.meters.turned_away(result);
            context.tasks.run(refuse(Arc::clone(&state), upgraded, close));
        }
    }
    accept
}

/// Makes all checks. The error has the label for the metric.
async fn admit(
    state: &UpgradeState,
    key: &str,
    query: &str,
    headers: &HeaderMap,
    address: std::net::IpAddr,
) -> Result<(Arc<App>, ConnectionPermit), (Close, &'static str)> {
    let context = &state.pusher.context;
    match query.split('&').find_map(|pair| pair.strip_prefix("protocol=")).map(str::parse::<u32>) {
        None | Some(Ok(4..=7)) => {}
        Some(Ok(_)) => return Err((Close::UnsupportedVersion, "protocol")),
        Some(Err(_)) => return Err((Close::InvalidVersion, "protocol")),
    }
    check_origin(context, headers).map_err(|refusal| (Close::Unauthorized, refusal.result))?;
    context.await_lease().await;
    let permit = take_permit(context, &state.shared_address, headers, address);
    let permit = permit.map_err(|refusal| (Close::Capacity, refusal.result))?;
    if permit.is_over_limit() {
        return Err((Close::Capacity, "gateway_full"));
    }
    match find_app(&*state.pusher.backend, |apps| apps.with_key(key).cloned()).await {
        Ok(Some(app)) if app.settings.enabled => Ok((app, permit)),
        Ok(Some(_)) => Err((Close::DisabledApp, "forbidden")),
        Ok(None) => Err((Close::UnknownApp, "unauthorized")),
        Err(_) => Err((Close::Capacity, "unavailable")),
    }
}

async fn refuse(state: Arc<UpgradeState>, upgraded: OnUpgrade, close: Close) {
    let (Ok(_place), Ok(stream)) = (state.refusals.try_acquire(), upgraded.await) else { return };
    let limits = &state.pusher.context.settings.clients;
    let mut socket = PusherSocket::new(stream, limits);
    socket.close = Some(close);
    socket.finish(limits.close_wait).await;
}
