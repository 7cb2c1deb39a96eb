//! Answers that the server gives without a handler. They have the error format of the API, which
//! is repeated here because this module does not depend on the API.

use std::sync::LazyLock;

use axum::http::StatusCode;

use super::proxies;
use crate::net::LogThrottle;
use crate::net::tls::TLS_RECORD;

const UNEXPECTED_PROXY_HEADER: &str = "the connection begins with a PROXY protocol header, which this listener does not \
                                       expect: set --proxy-protocol, and name the load balancer in --trusted-proxies";

/// Protocol with which a connection begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Opening {
    ProxyHeader,
    Tls,
    Other,
}

impl Opening {
    pub(super) fn of(bytes: &[u8]) -> Self {
        match bytes {
            _ if proxies::begins_header(bytes) => Self::ProxyHeader,
            [TLS_RECORD, ..] => Self::Tls,
            _ => Self::Other,
        }
    }
}

/// JSON of an error. `message` must need no escaping. No handler has seen the request, so its
/// sender may repeat it after a temporary error.
pub(super) fn body(code: &str, message: &str, temporary: bool) -> String {
    let applied = if temporary { r#","applied":"no""# } else { "" };
    format!(
        r#"{{"error":{{"code":"{code}","message":"{message}","temporary":{temporary}{applied}}}}}"#
    )
}

/// Whole answer that ends its connection.
pub(super) fn answer(status: StatusCode, code: &str, message: &str) -> String {
    let temporary = matches!(
        status,
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
    );
    let body = body(code, message, temporary);
    let retry = if temporary { "retry-after: 1\r\n" } else { "" };

    let head =
        format!("HTTP/1.1 {status}\r\n{retry}connection: close\r\ncontent-type: application/json");
    format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

/// Answer to a connection without TLS at a listener that needs it.
pub(super) fn without_tls(opening: Opening) -> String {
    match opening {
        Opening::ProxyHeader => unexpected_proxy_header(),
        _ => answer(
            StatusCode::BAD_REQUEST,
            "bad_request",
            "this listener speaks TLS: use https:// or wss://",
        ),
    }
}

/// Answer in place of these bytes, if they are hyper's refusal of a head that it can't parse. That
/// refusal has no body, and hyper has no way to give it one.
pub(super) fn in_place_of(written: &[u8], opening: Opening) -> Option<String> {
    let (status, _) = written
        .strip_prefix(b"HTTP/1.1 ")?
        .split_first_chunk::<3>()?;
    let status = StatusCode::from_bytes(status).ok()?;

    let (code, message) = match (status.as_u16(), opening) {
        (400 | 414 | 431, _) if !is_bare(written) => return None,
        (400, Opening::ProxyHeader) => return Some(unexpected_proxy_header()),
        (400, Opening::Tls) => (
            "bad_request",
            "this listener speaks no TLS: use http:// or ws://",
        ),
        (400, Opening::Other) => (
            "bad_request",
            "the request line or a header is not valid HTTP/1.1",
        ),
        (414, _) => ("too_large", "the request target has more than 65,534 bytes"),
        (431, _) => (
            "too_large",
            "the request has more than 100 headers, or more bytes in them than --header-bytes-max",
        ),
        _ => return None,
    };
    Some(answer(status, code, message))
}

/// Whether these bytes are one head without `content-type`. Every refusal of ours has that header.
fn is_bare(written: &[u8]) -> bool {
    let text = String::from_utf8_lossy(written);
    text.split_once("\r\n\r\n")
        .is_some_and(|(head, rest)| rest.is_empty() && !head.contains("content-type"))
}

fn unexpected_proxy_header() -> String {
    warn_of_proxy_header();
    answer(
        StatusCode::BAD_REQUEST,
        "bad_request",
        UNEXPECTED_PROXY_HEADER,
    )
}

/// Tells the operator of an unexpected PROXY protocol header. The answer reaches only a client, and
/// browsers hide it.
pub fn warn_of_proxy_header() {
    static THROTTLE: LazyLock<LogThrottle> = LazyLock::new(LogThrottle::default);
    if THROTTLE.is_due() {
        tracing::warn!("{UNEXPECTED_PROXY_HEADER}");
    }
}
