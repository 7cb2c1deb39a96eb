//! Answers to requests for which there is no route.

use axum::http::request::Parts;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use switchboard_wire::http::ErrorCode;

use crate::Error;
use crate::route::{PathRoutes, RouteTable};
use crate::rule::is_goim_path;

pub(crate) fn no_path(table: &RouteTable, method: &Method, uri: &Uri) -> Response {
    if is_goim_path(uri.path()) {
        return as_goim(table, method, uri);
    }

    let why = format!("there is no route {}", uri.path());
    Error::new(ErrorCode::NotFound, why).into_response()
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
