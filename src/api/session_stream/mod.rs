//! Session streams: the WebSocket on which a process with its own clients holds a session, or a
//! service sends its lookups and pushes. `docs/reference/session-stream.md` has the protocol.
//!
//! - `frames` reads and writes the messages of the socket
//! - `attach` carries out the first request, and `attached` serves the stream from then on
//! - `ending` logs the end of a stream, and ends its session
//! - `origin` and `refusals` tell operators who has called, and why a stream was refused
//! - `path` finds out whether a closed stream shows the end of its process
//! - `service` serves a stream without a session, whose responses wait in an `outbox`
//! - `pushes` and `lookups` carry out these requests, and `open_requests` limits them
//! - `rooms` tells a process the members of the rooms that it watches
//!
//! Senders reach the process through [`switchboard_push::carrier`].

mod attach;
mod attached;
mod ending;
mod frames;
mod lookups;
mod open_requests;
mod origin;
mod outbox;
mod path;
mod pushes;
mod refusals;
mod rooms;
mod service;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::Uri;
use axum::response::Response;
use hyper::upgrade::OnUpgrade;
use switchboard_directory::Role;
use switchboard_push::carrier::Carrier;
use switchboard_runtime::net::http::ListenerInfo;
use switchboard_wire::http::ErrorCode;
use switchboard_wire::request::DirectoryRequest;
use switchboard_wire::session_stream::PATH;
use switchboard_wire::stream_report::StreamOrigin;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use self::path::Path;
pub(crate) use self::refusals::Handshake;
use crate::extract::caller::Caller;
use crate::extract::request::Query;
use crate::extract::validity::Validity;
use crate::route::{Route, Success, parameter};
use crate::rule::{Access, Reach, Rule};
use crate::{Api, Error};

/// Age up to which the view shows that this gateway reaches the directory. An idle view is younger,
/// and a process doubts its carrier later.
const CONTACT_AGE_MAX: Duration = Duration::from_millis(1500);

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Gateway, Reach::All),
    rule_by_query: Some(|uri| is_without_session(uri).then_some(&RULE_WITHOUT_SESSION)),
    description: "A WebSocket on which a process with its own clients holds a session. Only gateways serve it.",
    parameters: &[&[parameter::query(
        "session",
        "`false` opens a stream for lookups and pushes, at any process and with any key.",
        |_| serde_json::json!({"type": "boolean", "default": true}),
    )]],
    answers: &[Success::empty(101, "The connection is a session stream.")],
    ..Route::new("GET", PATH, |request, api| upgrade.call(request, api))
        .named("openSessionStream", "Open a session stream")
}];

/// Each request on a stream without a session is checked by itself.
const RULE_WITHOUT_SESSION: Rule = Rule {
    access: Access::Key,
    ..Rule::of_app(Role::Read, Reach::Request)
};

fn is_without_session(uri: &Uri) -> bool {
    matches!(Query::of(uri).parsed("session"), Ok(Some(false)))
}

/// Process at the other end of a stream, and the gateway that serves it.
struct Peer {
    api: Api,
    carrier: Arc<Carrier>,
    caller: Caller,
    origin: Arc<StreamOrigin>,
    path: Path,
    /// End of the listener.
    stop: CancellationToken,
}

/// `GET /v1/sessions:stream`
async fn upgrade(
    State(api): State<Api>,
    caller: Caller,
    mut request: Request,
) -> Result<Response, Error> {
    let accepted = create_response_with_body(&request, Body::empty).map_err(|error| {
        Error::bad_request(format!(
            "this route takes only a WebSocket handshake: {error}"
        ))
    })?;

    if Query::of(request.uri()).parsed("session")? == Some(false) {
        begin_without_session(api, caller, request).await?;
        return Ok(accepted);
    }

    let unavailable = |why: &str| Error::new(ErrorCode::Unavailable, why);
    let Some(carrier) = api.carrier().cloned() else {
        return Err(unavailable(
            "a directory node carries no session streams; use the API of a gateway",
        ));
    };
    if !is_drained(&api, &carrier) && !reaches_directory(&api).await {
        return Err(unavailable(
            "this gateway reaches no majority of the directory nodes; use another one",
        ));
    }
    // A gateway that has just started may have learned of its drain meanwhile.
    if is_drained(&api, &carrier) {
        return Err(unavailable("this gateway is draining; use another one"));
    }

    let permit = api.watches.try_take(caller.tenant.app(), 1);
    let Some(permit) = permit.filter(|_| api.limits.has_headroom()) else {
        let why = "this gateway has as many watches and session streams as --watches-max and its \
                   limit of open files allow; use another one";
        return Err(Error::new(ErrorCode::RateLimited, why).with_limit("watches_max"));
    };

    let tasks = Arc::clone(&carrier.tasks);
    let key = caller.key().map(|key| &*key.name);
    let peer = Peer {
        origin: Arc::new(origin::of(&request, caller.tenant.app(), key)),
        path: Path::of(&request, carrier.api.clone()),
        stop: ListenerInfo::stop_of(request.extensions()),
        api,
        carrier,
        caller,
    };
    let upgraded = hyper::upgrade::on(&mut request);
    tasks.run(async move { serve(upgraded, &peer, permit).await });
    Ok(accepted)
}

/// Has the listener serve a stream without a session after the upgrade.
async fn begin_without_session(
    api: Api,
    caller: Caller,
    mut request: Request,
) -> Result<(), Error> {
    // A sender of ordered pushes stays with the first process that greets it.
    let view = api.backend.view();
    if view.staleness().is_none() {
        view.linearize().await?;
    }

    let upgraded = hyper::upgrade::on(&mut request);
    if let Some(listener) = request.extensions().get::<Arc<ListenerInfo>>() {
        let served = service::serve(upgraded, api, caller, listener.stop.clone());
        listener.run_after_upgrade(Box::pin(served));
    }
    Ok(())
}

/// Whether an `attach` can succeed here. A process takes the first gateway that greets it, so one
/// that is cut off must not greet.
async fn reaches_directory(api: &Api) -> bool {
    let age = api.backend.view().staleness();
    if age.is_some_and(|age| age <= CONTACT_AGE_MAX) {
        return true;
    }

    // An `attach` needs no current view, and neither does this linearizable read.
    let is_reached = api.ask(DirectoryRequest::Find(Vec::new())).await.is_ok();
    if is_reached && age.is_none() {
        // Only the first view shows a drain. A gateway that gets none can still carry streams.
        let _ = api.backend.view().linearize().await;
    }
    is_reached
}

/// Whether this gateway drains. The view shows the mark of an operator before the gateway acts.
fn is_drained(api: &Api, carrier: &Carrier) -> bool {
    let drains = api.backend.view().drains();
    let mark = drains.get(&carrier.name);
    *carrier.is_draining.borrow() || mark.is_some_and(|mark| mark.session.is_none())
}

/// Serves a stream, which holds `permit` until its socket is closed.
async fn serve(upgraded: OnUpgrade, peer: &Peer, permit: impl Send) {
    // The process may disconnect before the upgrade is complete.
    let Ok(upgraded) = upgraded.await else { return };
    let mut socket = frames::socket(upgraded).await;

    let validity = Validity::of(&peer.caller);
    let attached = validity
        .limit(
            &*peer.api.backend,
            Box::pin(attach::attach(&mut socket, peer)),
        )
        .await;
    let (end, refusal) = match attached {
        Ok(Ok(attached)) => {
            let span = tracing::debug_span!("session", epoch = attached.stream().id.epoch);
            return attached.serve(socket, permit).instrument(span).await;
        }
        Ok(Err(end)) => {
            let refusal = end.violation().map(Error::bad_request);
            (end, refusal)
        }
        Err(refusal) => (frames::CloseReason::Unauthorized, Some(refusal)),
    };

    if let Some(refusal) = refusal {
        refusals::of_attach(&peer.api, &peer.origin, &refusal);
    }
    frames::close(&mut socket, &end).await;
}
