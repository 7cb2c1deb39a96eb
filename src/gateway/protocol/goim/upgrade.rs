//! Upgrades of goim's clients at `/sub`.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Response;
use axum::routing::get;
use hyper_util::rt::TokioIo;
use switchboard_deadline::Deadline;

use super::text_as_binary::TextAsBinary;
use super::{GOIM_PATH, Goim, client};
use crate::admission::handshake::{client_address, client_ip, handshake_key, switching_protocols};
use crate::admission::refusal::Refusal;
use crate::driver::{Arrival, Driver};
use crate::transport::read_throttle::ReadThrottle;
use crate::transport::websocket::WebSocket;
use crate::upstream::RequestAttributes;

/// Builds the route for goim's clients.
pub(crate) fn router(goim: Arc<Goim>) -> Router {
    Router::new()
        .route(GOIM_PATH, get(upgrade))
        .with_state(goim)
}

async fn upgrade(State(goim): State<Arc<Goim>>, mut request: Request) -> Response<Body> {
    let driver = &goim.driver;
    driver.admission.await_lease().await;

    match admit(driver, &request) {
        Ok((arrival, accept)) => {
            let upgraded = hyper::upgrade::on(&mut request);
            let goim = Arc::clone(&goim);
            driver.tasks.run(async move {
                // The client may disconnect before the upgrade is complete.
                if let Ok(stream) = upgraded.await {
                    let limits = goim.driver.limits();
                    let stream = ReadThrottle::new(TokioIo::new(stream), limits);
                    let socket = WebSocket::new(TextAsBinary::new(stream), limits);
                    client::serve(goim, socket, arrival).await;
                }
            });
            accept
        }
        Err(refusal) => {
            driver.metrics().turned_away(refusal.result);
            refusal.response()
        }
    }
}

/// Makes all checks before the upgrade. The response selects no subprotocol, whatever the client
/// offers.
fn admit(
    driver: &Driver,
    request: &Request,
) -> Result<(Box<Arrival<RequestAttributes>>, Response<Body>), Refusal> {
    let headers = request.headers();
    let key = handshake_key(headers)?;
    driver.admission.check_origin(headers, client_ip(request))?;
    if !driver.peers.settings.asks_who_clients_are() {
        driver.admission.check_anonymous(headers)?;
    }

    let (address, remote) = client_address(request);
    let permit = driver.admission.take_permit(headers, address)?;

    let trace = driver.trace_of(headers);

    let attributes = driver
        .admission
        .attributes_of(request, remote.clone(), trace.clone());
    let deadline = Deadline::after(driver.limits().connect_timeout);
    let arrival = Arrival {
        permit,
        remote,
        deadline,
        trace,
        request: attributes,
    };
    Ok((Box::new(arrival), switching_protocols(&key, None)))
}
