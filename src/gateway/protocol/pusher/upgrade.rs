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
use switchboard_deadline::Deadline;
use switchboard_directory::App;
use tokio::sync::Semaphore;

use super::close::Close;
use super::{Pusher, client};
use crate::admission::connection_limit::ConnectionPermit;
use crate::admission::handshake::{client_address, handshake_key, switching_protocols};
use crate::driver::Arrival;
use crate::transport::{self, Transport};

/// Maximum refused clients that wait for their close frame. Further ones lose their connection.
const REFUSALS_MAX: usize = 4096;

/// State that all upgrade requests share.
struct UpgradeState {
    pusher: Arc<Pusher>,
    refusals: Semaphore,
}

/// Builds the route for clients.
pub(crate) fn router(pusher: Arc<Pusher>) -> Router {
    let state = UpgradeState {
        pusher,
        refusals: Semaphore::new(REFUSALS_MAX),
    };
    Router::new()
        .route("/app/{key}", get(upgrade))
        .with_state(Arc::new(state))
}

async fn upgrade(
    State(state): State<Arc<UpgradeState>>,
    Path(key): Path<String>,
    mut request: Request,
) -> Response<Body> {
    let driver = &state.pusher.driver;
    let accept = match handshake_key(request.headers()) {
        Ok(key) => switching_protocols(&key, None),
        Err(refusal) => return refusal.response(),
    };

    let (address, remote) = client_address(&request);
    let upgraded = hyper::upgrade::on(&mut request);
    let (parts, _) = request.into_parts();

    let query = parts.uri.query().unwrap_or_default();
    match admit(&state, &key, query, &parts.headers, address).await {
        Ok((app, permit)) => {
            let deadline = Deadline::after(driver.limits().connect_timeout);
            let arrival = Arrival {
                permit,
                remote,
                deadline,
                trace: driver.trace_of(&parts.headers),
                request: (),
            };
            driver.tasks.run(client::serve(
                Arc::clone(&state.pusher),
                upgraded,
                app,
                Box::new(arrival),
            ));
        }
        Err(Rejection { close, result }) => {
            driver.metrics().turned_away(result);
            driver
                .tasks
                .run(refuse(Arc::clone(&state), upgraded, close));
        }
    }

    accept
}

/// Refusal of a client after its upgrade.
struct Rejection {
    close: Close,
    /// Label of the metric.
    result: &'static str,
}

/// Makes all checks.
async fn admit(
    state: &UpgradeState,
    key: &str,
    query: &str,
    headers: &HeaderMap,
    address: std::net::IpAddr,
) -> Result<(Arc<App>, ConnectionPermit), Rejection> {
    let driver = &state.pusher.driver;
    let reject = |close, result| Rejection { close, result };

    let version = query
        .split('&')
        .find_map(|pair| pair.strip_prefix("protocol="));
    match version.map(str::parse::<u32>) {
        None | Some(Ok(4..=7)) => {}
        Some(Ok(_)) => return Err(reject(Close::UnsupportedVersion, "protocol")),
        Some(Err(_)) => return Err(reject(Close::InvalidVersion, "protocol")),
    }

    driver
        .admission
        .check_origin(headers, address)
        .map_err(|refusal| reject(Close::Unauthorized, refusal.result))?;

    driver.admission.await_lease().await;
    let permit = driver.admission.take_permit(headers, address);
    let permit = permit.map_err(|refusal| reject(Close::Capacity, refusal.result))?;
    if permit.is_over_limit() {
        return Err(reject(Close::Capacity, "gateway_full"));
    }

    let found = find_app(&*state.pusher.backend, |apps| apps.with_key(key).cloned()).await;
    let rejection = match found.map_err(|_| reject(Close::Capacity, "unavailable"))? {
        Some(app) if app.settings.enabled => return Ok((app, permit)),
        Some(_) => reject(Close::DisabledApp, "forbidden"),
        None => reject(Close::UnknownApp, "unauthorized"),
    };
    driver.metrics().refused("app", Some(address));
    Err(rejection)
}

async fn refuse(state: Arc<UpgradeState>, upgraded: OnUpgrade, close: Close) {
    let (Ok(_place), Ok(stream)) = (state.refusals.try_acquire(), upgraded.await) else {
        return;
    };

    let limits = state.pusher.driver.limits();
    transport::finish(
        &mut client::socket_on(stream, limits),
        close.add_to(client::Socket::frames()),
        limits.close_wait,
    )
    .await;
}
