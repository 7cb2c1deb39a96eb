//! WebSocket handshake, for all protocols.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use switchboard_wire::http::ErrorCode;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::refusal::Refusal;

/// Address of the client behind a request, for limits and for lookups.
pub(crate) fn client_address(request: &Request) -> (IpAddr, Option<Arc<str>>) {
    let is_known = request
        .extensions()
        .get::<ConnectInfo<SocketAddr>>()
        .is_some();
    let address = client_ip(request);
    (address, is_known.then(|| address.to_string().into()))
}

/// IP address of the client behind a request.
pub(crate) fn client_ip(request: &Request) -> IpAddr {
    let from = request.extensions().get::<ConnectInfo<SocketAddr>>();
    // A dual-stack listener reports IPv4 clients with IPv4-mapped IPv6 addresses.
    from.map_or(std::net::Ipv4Addr::UNSPECIFIED.into(), |info| {
        info.0.ip().to_canonical()
    })
}

/// IP address in the text of [`client_address`].
pub(crate) fn ip_of(remote: Option<&Arc<str>>) -> Option<IpAddr> {
    remote?.parse().ok()
}

/// Returns the key of a valid WebSocket handshake.
pub(crate) fn handshake_key(headers: &HeaderMap) -> Result<HeaderValue, Refusal> {
    let has = |name, token: &str| {
        let values = headers
            .get_all(name)
            .iter()
            .filter_map(|value| value.to_str().ok());
        values
            .flat_map(|value| value.split(','))
            .any(|part| part.trim().eq_ignore_ascii_case(token))
    };

    if !has(header::CONNECTION, "upgrade") || !has(header::UPGRADE, "websocket") {
        let why = "this is a WebSocket endpoint; the request has no upgrade headers";
        return Err(Refusal::new(
            StatusCode::UPGRADE_REQUIRED,
            ErrorCode::BadRequest,
            why,
            "bad_request",
        ));
    }

    let version = headers.get(header::SEC_WEBSOCKET_VERSION);
    if version.is_none_or(|version| version != "13") {
        let why = "only version 13 of the WebSocket protocol is supported";
        return Err(Refusal::new(
            StatusCode::UPGRADE_REQUIRED,
            ErrorCode::BadRequest,
            why,
            "bad_request",
        ));
    }

    // 16 bytes in base64.
    headers
        .get(header::SEC_WEBSOCKET_KEY)
        .filter(|key| key.len() == 24)
        .cloned()
        .ok_or_else(|| {
            let why = "the request has no valid Sec-WebSocket-Key";
            Refusal::new(
                StatusCode::BAD_REQUEST,
                ErrorCode::BadRequest,
                why,
                "bad_request",
            )
        })
}

/// Subprotocols that a client offers.
pub(crate) fn protocols(headers: &HeaderMap) -> Vec<&str> {
    let values = headers
        .get_all(header::SEC_WEBSOCKET_PROTOCOL)
        .iter()
        .filter_map(|value| value.to_str().ok());
    values
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .filter(|protocol| !protocol.is_empty())
        .collect()
}

/// Builds the 101 response, which may select a subprotocol.
pub(crate) fn switching_protocols(
    key: &HeaderValue,
    subprotocol: Option<&'static str>,
) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;

    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));

    let accept = derive_accept_key(key.as_bytes());
    headers.insert(
        header::SEC_WEBSOCKET_ACCEPT,
        accept.parse().expect("base64 is a header value"),
    );

    if let Some(subprotocol) = subprotocol {
        headers.insert(
            header::SEC_WEBSOCKET_PROTOCOL,
            HeaderValue::from_static(subprotocol),
        );
    }
    response
}
