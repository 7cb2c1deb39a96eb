//! Answers to requests for which there is no route.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::http::ErrorCode;

use crate::route::{PathRoutes, RouteTable};
use crate::rule::is_goim_path;
use crate::{Api, Error};

/// Paths at which clients connect to a gateway.
const CLIENT_PATHS: [&str; 2] = ["/ws", "/sse"];

/// Maximum number of URLs for clients that an answer names.
const URLS_MAX: usize = 3;

/// Limit for the log lines about clients at the API.
static CLIENT_WARNINGS: LazyLock<LogThrottle> = LazyLock::new(LogThrottle::default);

pub(crate) fn no_path(api: &Api, table: &RouteTable, parts: &Parts) -> Response {
    let Parts { method, uri, .. } = parts;
    if is_goim_path(uri.path()) {
        return as_goim(table, method, uri);
    }

    let mut why = format!("there is no route {}", uri.path());
    if is_from_client(parts) {
        let hint = hint_for_clients(api);
        // Browsers and most WebSocket libraries hide the body of a refusal.
        if CLIENT_WARNINGS.is_due() {
            tracing::warn!("a client has tried the wrong port: {hint}");
        }
        why = format!("{why}; {hint}");
    } else if table.at(&format!("/v1{}", uri.path())).is_some() {
        why.push_str("; the paths of the API begin with /v1");
    }
    Error::new(ErrorCode::NotFound, why).into_response()
}

/// Whether a request asks for a WebSocket at the path of the console's page.
pub(crate) fn is_socket_at_console(request: &Request) -> bool {
    request.uri().path() == "/" && is_socket(request.headers())
}

fn is_socket(headers: &HeaderMap) -> bool {
    headers.contains_key(header::SEC_WEBSOCKET_KEY)
}

fn is_from_client(parts: &Parts) -> bool {
    let path = parts.uri.path();
    CLIENT_PATHS.contains(&path) || (is_socket(&parts.headers) && !path.contains("/v1/"))
}

fn hint_for_clients(api: &Api) -> String {
    let hint = "this is the port of the API (--listen-api), and clients connect to a gateway's port of --listen-clients";

    // The caller has shown no key, so the URLs of users' own servers are left out.
    let sessions = api.backend.view().sessions().value;
    let urls: BTreeSet<&str> = sessions
        .iter()
        .map(|live| &live.session.addresses)
        .filter(|addresses| addresses.peer.is_some())
        .filter_map(|addresses| addresses.url.as_deref())
        .take(URLS_MAX)
        .collect();

    if urls.is_empty() {
        hint.to_owned()
    } else {
        format!("{hint}: {}", Vec::from_iter(urls).join(", "))
    }
}

pub(crate) fn no_method(
    table: &RouteTable,
    routes: &PathRoutes,
    Parts { method, uri, .. }: &Parts,
) -> Response {
    let allowed = [(header::ALLOW, routes.allowed())];
    if is_goim_path(uri.path()) {
        (allowed, as_goim(table, method, uri)).into_response()
    } else {
        (allowed, Error::no_method(method, uri)).into_response()
    }
}

/// Answer for another method or path, as gin gives it: a route with a slash at its end leads to the
/// route.
fn as_goim(table: &RouteTable, method: &Method, uri: &Uri) -> Response {
    let is_route = |path: &&str| {
        table
            .at(path)
            .is_some_and(|routes| routes.with(method).is_some())
    };
    let Some(path) = uri.path().strip_suffix('/').filter(is_route) else {
        let headers = [(header::CONTENT_TYPE, "text/plain")];
        return (StatusCode::NOT_FOUND, headers, "404 page not found").into_response();
    };

    // After a 301, clients would send a POST as a GET.
    let status = match *method {
        Method::GET => StatusCode::MOVED_PERMANENTLY,
        _ => StatusCode::TEMPORARY_REDIRECT,
    };
    let query = uri
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    (status, [(header::LOCATION, format!("{path}{query}"))]).into_response()
}
