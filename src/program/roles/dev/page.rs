//! Files of the playground page.

use axum::Router;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::IntoResponse;
use axum::routing::get;

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path, media type and text of each file.
const FILES: [(&str, &str, &str); 14] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("../../../web/playground/index.html"),
    ),
    (
        "/style.css",
        "text/css; charset=utf-8",
        include_str!("../../../web/playground/style.css"),
    ),
    (
        "/icon.svg",
        "image/svg+xml",
        include_str!("../../../web/console/icon.svg"),
    ),
    (
        "/switchboard.js",
        SCRIPT,
        include_str!("../../../../clients/js/dist/switchboard.js"),
    ),
    (
        "/main.js",
        SCRIPT,
        include_str!("../../../web/playground/main.js"),
    ),
    (
        "/live.js",
        SCRIPT,
        include_str!("../../../web/playground/live.js"),
    ),
    (
        "/element.js",
        SCRIPT,
        include_str!("../../../web/playground/element.js"),
    ),
    (
        "/chat.js",
        SCRIPT,
        include_str!("../../../web/playground/chat.js"),
    ),
    (
        "/processes.js",
        SCRIPT,
        include_str!("../../../web/playground/processes.js"),
    ),
    (
        "/directory.js",
        SCRIPT,
        include_str!("../../../web/playground/directory.js"),
    ),
    (
        "/story.js",
        SCRIPT,
        include_str!("../../../web/playground/story.js"),
    ),
    (
        "/experiments.js",
        SCRIPT,
        include_str!("../../../web/playground/experiments.js"),
    ),
    (
        "/spread.js",
        SCRIPT,
        include_str!("../../../web/playground/spread.js"),
    ),
    (
        "/traffic.js",
        SCRIPT,
        include_str!("../../../web/playground/traffic.js"),
    ),
];

/// Policy for the page: everything comes from this listener, and sockets go to the gateways.
pub(super) fn content_security_policy(sockets: &[String]) -> String {
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self' {}; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        sockets.join(" ")
    )
}

/// Routes of all files, with this policy.
pub(super) fn routes(policy: &str) -> Router {
    let policy = HeaderValue::from_str(policy).expect("addresses are ASCII text");

    let mut router = Router::new();
    for (path, media_type, text) in FILES {
        let headers: [(HeaderName, HeaderValue); 5] = [
            (header::CONTENT_TYPE, HeaderValue::from_static(media_type)),
            (header::CONTENT_SECURITY_POLICY, policy.clone()),
            (
                header::X_CONTENT_TYPE_OPTIONS,
                HeaderValue::from_static("nosniff"),
            ),
            (
                header::REFERRER_POLICY,
                HeaderValue::from_static("no-referrer"),
            ),
            // A newer release may answer at the same address.
            (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        ];
        let handler = move || async move { (headers, text).into_response() };
        router = router.route(path, get(handler));
    }
    router
}
