//! Web console: a page at `/` and its files below `/console/`, embedded in the program.
//!
//! The files hold no data of the cluster, so they need no key. The page reads everything from the
//! API, with the key that its user enters. Its policy allows nothing but these files and this API.

use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::{Backend, Error};

/// Embedded files with their names below `console/`.
macro_rules! files {
    ($($name:literal),* $(,)?) => {
        [$(($name, include_str!(concat!("../web/console/", $name)))),*]
    };
}

/// Page at `/`.
const PAGE: &str = include_str!("../web/console/index.html");

/// Client for browsers, which the page uses as a test client.
const CLIENT: (&str, &str) = (
    "switchboard.js",
    include_str!("../../clients/js/dist/switchboard.js"),
);

const FILES: [(&str, &str); 45] = files![
    "access.js",
    "api.js",
    "app.js",
    "client.js",
    "confirm.js",
    "curves.js",
    "diagnosis.js",
    "dom.js",
    "drain.js",
    "format.js",
    "frame.css",
    "health.js",
    "icon.svg",
    "links.js",
    "live.js",
    "losses.js",
    "marks.js",
    "messages.js",
    "outage.js",
    "pages/api.js",
    "pages/apps.js",
    "pages/audit.js",
    "pages/bans.js",
    "pages/changes.js",
    "pages/gateway.js",
    "pages/gateways.js",
    "pages/keys.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/push.js",
    "pages/rules.js",
    "pages/server.js",
    "pages/servers.js",
    "pages/topics.js",
    "pages/user-state.js",
    "pages/user.js",
    "pages/users.js",
    "pages/webhooks.js",
    "pushes.js",
    "secret.js",
    "servers.js",
    "store.js",
    "style.css",
    "table.js",
    "tables.css",
];

/// Sources that the page may use.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'; \
    frame-src 'self'; connect-src 'self'";

/// Policy of the frame that opens the socket of the test client. It ends with that address.
const FRAME_POLICY: &str = "default-src 'none'; frame-ancestors 'self'; connect-src";

#[derive(Deserialize)]
struct PageQuery {
    /// WebSocket URL of a gateway, for the frame of a test client in place of the page.
    client: Option<String>,
}

/// Routes of the console.
pub(super) fn routes(backend: Arc<dyn Backend>) -> Router {
    let mut routes = Router::new().route("/", get(page)).with_state(backend);

    // Relative links of the page lead from these paths to other places.
    for (path, up) in [("/console", "./"), ("/console/", "../")] {
        routes = routes.route(path, get(move || async move { Redirect::permanent(up) }));
    }

    for (name, text) in FILES.into_iter().chain([CLIENT]) {
        let send = move |headers: HeaderMap| async move { file(name, text, &headers) };
        routes = routes.route(&format!("/console/{name}"), get(send));
    }

    routes.method_not_allowed_fallback(async |method: axum::http::Method, uri: Uri| {
        Error::no_method(&method, &uri)
    })
}

/// `GET /`
async fn page(
    State(backend): State<Arc<dyn Backend>>,
    query: Result<Query<PageQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Response {
    let client = query.ok().and_then(|Query(query)| query.client);
    let Some(url) = client else {
        let policy = [(header::CONTENT_SECURITY_POLICY, POLICY)];
        return (policy, file("index.html", PAGE, &headers)).into_response();
    };

    // Neither the author of a link nor a stranger can choose another address than a gateway's.
    let sessions = backend.view().sessions().value;
    let announced = sessions
        .iter()
        .filter_map(|live| live.session.addresses.url.as_deref());
    let wanted = socket_source(&url);
    let source = announced
        .filter_map(socket_source)
        .find(|it| Some(it) == wanted.as_ref());
    let (source, text) = match &source {
        Some(source) => (&**source, ""),
        None => (
            "'none'",
            "No gateway announces this address for its clients.",
        ),
    };

    let headers = [
        (
            header::CONTENT_SECURITY_POLICY,
            format!("{FRAME_POLICY} {source}"),
        ),
        (header::CACHE_CONTROL, String::from("no-store")),
    ];
    (headers, Html(text)).into_response()
}

/// Source for `connect-src` that allows a WebSocket URL.
fn socket_source(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let scheme = uri
        .scheme()
        .filter(|scheme| ["ws", "wss"].contains(&scheme.as_str()))?;
    let address = uri.authority()?.as_str();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
    address
        .bytes()
        .all(is_plain)
        .then(|| format!("{scheme}://{}", address.to_ascii_lowercase()))
}

/// Response with an embedded file, or 304 if the browser has it. Browsers ask each time, so a new
/// version of the program is never mixed with files of an old one.
fn file(name: &str, text: &'static str, request: &HeaderMap) -> Response {
    const SAME_ORIGIN: HeaderValue = HeaderValue::from_static("same-origin");
    let kind = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };

    let tag = format!("\"{:x}\"", Sha256::digest(text));
    let is_known = request
        .get_all(header::IF_NONE_MATCH)
        .iter()
        .any(|known| known.as_bytes().ends_with(tag.as_bytes()));

    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(kind)),
        (
            header::ETAG,
            HeaderValue::try_from(tag).expect("hexadecimal digits"),
        ),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (
            header::X_CONTENT_TYPE_OPTIONS,
            HeaderValue::from_static("nosniff"),
        ),
        (
            header::REFERRER_POLICY,
            HeaderValue::from_static("no-referrer"),
        ),
        (
            HeaderName::from_static("cross-origin-opener-policy"),
            SAME_ORIGIN,
        ),
        (
            HeaderName::from_static("cross-origin-resource-policy"),
            SAME_ORIGIN,
        ),
    ];

    if is_known {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else {
        (headers, text).into_response()
    }
}
