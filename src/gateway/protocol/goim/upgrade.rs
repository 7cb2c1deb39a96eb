//! Upgrades of goim's clients at `/sub`.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Response;
use axum::routing::get;
use hyper_util::rt::TokioIo;
use switchboard_deadline::Deadline;
use switchboard_runtime::net::LogThrottle;

use super::sockets::GoimWebSocket;
use super::task::{self, Arrival};
use super::{GOIM_PATH, Goim};
use crate::protocol::native::upgrade::{Refusal, check_origin, client_address, handshake_key, switching, take_permit};
use crate::transport::read_throttle::ReadThrottle;
use crate::upstream::RequestAttributes;

/// State that all upgrade requests share.
struct UpgradeState {
    goim: Arc<Goim>,
    /// Throttle of the warning about clients that share the address of a proxy.
    shared_address: LogThrottle,
}

/// Builds the route for goim's clients.
pub(crate) fn router(goim: Arc<Goim>) -> Router {
    let state = UpgradeState { goim, shared_address: LogThrottle::default() };
    Router::new().route(GOIM_PATH, get(upgrade)).with_state(Arc::new(state))
}

async fn upgrade(State(state): State<Arc<UpgradeState>>, mut request: Request) -> Response<Body> {
    let context = &state.goim.context;
    context.await_lease().await;
    match admit(&state, &request) {
        Ok((arrival, accept)) => {
            let upgraded = hyper::upgrade::on(&mut request);
            let goim = Arc::clone(&state.goim);
            context.tasks.run(async move {
                // The client may disconnect before the upgrade is complete.
                if let Ok(stream) = upgraded.await {
                    let limits = &goim.context.settings.clients;
                    let stream = ReadThrottle::new(TokioIo::new(stream), limits);
                    let socket = GoimWebSocket::new(stream, limits);
                    task::serve(goim, socket, arrival).await;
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

/// Makes all checks before the upgrade. The response selects no subprotocol, whatever the client
/// offers.
fn admit(state: &UpgradeState, request: &Request) -> Result<(Box<Arrival>, Response<Body>), Refusal> {
    let (context, headers) = (&state.goim.context, request.headers());
    let key = handshake_key(headers)?;
    check_origin(context, headers)?;
    let (address, remote) = client_address(request);
    let permit = take_permit(context, &state.shared_address, headers, address)?;
    let attributes = RequestAttributes::of(headers, remote.clone());
    let deadline = Deadline::after(context.settings.clients.connect_timeout);
    Ok((Box::new(Arrival { permit, remote, attributes, deadline }), switching(&key, false)))
}
