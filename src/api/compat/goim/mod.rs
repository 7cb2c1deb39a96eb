//! HTTP interface of goim for services that push through goim's `logic`. Every listener of the API
//! offers the interface below `/goim`.
//!
//! Statuses, envelopes and error messages are those of goim 2.0, which come from its libraries: gin
//! reads the query, and `validator` checks it. [`switchboard_wire::goim`] maps mids, keys,
//! rooms and operations to users, topics and events.

mod arguments;
pub(crate) mod envelope;
pub(crate) mod nodes;
pub(crate) mod online;
pub(crate) mod push;

use std::time::Duration;

use axum::Router;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};

use crate::access::rules;
use crate::{Api, no_method};

/// Path of the interface.
const BASE: &str = "/goim";

/// Facts for clients in `/goim/nodes/weighted` that gateways do not announce to other processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GoimNodes {
    /// Port at which clients reach the TCP listeners of all gateways; 0: there are none.
    pub tcp_port: u16,
    /// Interval between heartbeats of a client.
    pub heartbeat: Duration,
    /// Number of intervals without a heartbeat after which a gateway closes the connection.
    pub heartbeat_max: u32,
}

impl Default for GoimNodes {
    /// Heartbeats of goim's own configuration.
    fn default() -> Self {
        Self { tcp_port: 0, heartbeat: Duration::from_secs(4 * 60), heartbeat_max: 2 }
    }
}

/// Routes of the interface. goim has no `HEAD`.
pub(crate) fn routes() -> Router<Api> {
    Router::new()
        .route("/goim/push/keys", post(push::to_keys))
        .route("/goim/push/mids", post(push::to_mids))
        .route("/goim/push/room", post(push::to_room))
        .route("/goim/push/all", post(push::to_all))
        .route("/goim/online/top", get(online::top).head(no_method))
        .route("/goim/online/room", get(online::room).head(no_method))
        .route("/goim/online/total", get(online::total).head(no_method))
        .route("/goim/nodes/weighted", get(nodes::weighted).head(no_method))
        .route("/goim/nodes/instances", get(nodes::instances).head(no_method))
}

/// Whether a path belongs to the interface, with or without a route.
pub(crate) fn is_path(path: &str) -> bool {
    path.strip_prefix(BASE).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Answer for another method or path, as gin gives it: a route with a slash at its end leads to the
/// route.
pub(crate) fn elsewhere(method: &Method, uri: &Uri) -> Response {
    let is_route = |path: &&str| *method != Method::HEAD && rules::find(path, method).is_ok();
    let Some(path) = uri.path().strip_suffix('/').filter(is_route) else {
        return (StatusCode::NOT_FOUND, [(header::CONTENT_TYPE, "text/plain")], "404 page not found").into_response();
    };
    // After a 301, clients would send a POST as a GET.
    let status = match *method {
        Method::GET => StatusCode::MOVED_PERMANENTLY,
        _ => StatusCode::TEMPORARY_REDIRECT,
    };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    (status, [(header::LOCATION, format!("{path}{query}"))]).into_response()
}
