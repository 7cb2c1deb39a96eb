//! Guard against web pages, for an API that needs no key. Any page can make the browser of an
//! operator send a request to it. CORS only hides the answer.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::header::{ACCEPT_LANGUAGE, AsHeaderName, HOST, ORIGIN, USER_AGENT};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Method};
use switchboard_runtime::net::http::ListenerInfo;
use switchboard_wire::http::ErrorCode;

use crate::{ApiLimits, Error, KeyPolicy, Origin};

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Refuses a request that a browser sends for a page of an origin that is not allowed.
pub(super) fn check(limits: &ApiLimits, parts: &Parts) -> Result<(), Error> {
    let headers = &parts.headers;
    let allowed = &limits.cors_origins;
    let origin = text(headers, ORIGIN);
    let site = text(headers, SEC_FETCH_SITE);

    // Old browsers, and all on plain HTTP, send neither header with a GET of the same origin.
    let is_browser = origin.or(site).is_some()
        || (headers.contains_key(ACCEPT_LANGUAGE)
            && text(headers, USER_AGENT).is_some_and(|agent| agent.starts_with("Mozilla/")));
    if !is_browser || limits.access.keys == KeyPolicy::Required {
        return Ok(());
    }

    let host = text(headers, HOST).unwrap_or_default();
    if is_allowed(allowed, origin.unwrap_or(&format!("http://{host}"))) {
        return Ok(());
    }

    let why = match (origin, site) {
        _ if limits.listener.tls.is_none() && is_rebound(parts, host) => {
            format!("the host name {host:?}")
        }
        (_, Some("same-origin" | "none")) | (None, None) => return Ok(()),
        (Some(origin), None) if is_own(headers, origin, host) => return Ok(()),
        (None, Some(_))
            if parts.method == Method::GET
                && text(headers, "sec-fetch-dest") == Some("document") =>
        {
            return Ok(());
        }
        (Some(origin), _) => format!("the origin {origin:?}"),
        (None, _) => String::from("another site"),
    };

    let why = format!(
        "a web page of {why} may not call this API, which needs no key; --cors-origins allows origins"
    );
    Err(Error::new(ErrorCode::Forbidden, why))
}

fn text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers
        .get(name)
        .map(|value| value.to_str().unwrap_or_default())
}

fn is_allowed(allowed: &[Origin], origin: &str) -> bool {
    allowed.iter().any(|allowed| match allowed {
        Origin::Any => true,
        Origin::One(one) => one.as_bytes().eq_ignore_ascii_case(origin.as_bytes()),
    })
}

/// Whether an origin is the address at which the browser reaches the API. Proxies may drop the port
/// from `Host`, or move its value to another header.
fn is_own(headers: &HeaderMap, origin: &str, host: &str) -> bool {
    let Some(Ok(origin)) = origin
        .split_once("://")
        .map(|(_, rest)| rest.parse::<Authority>())
    else {
        return false;
    };

    let hosts = [host, text(headers, "x-forwarded-host").unwrap_or(host)];
    hosts.iter().any(|host| {
        [origin.as_str(), origin.host()]
            .iter()
            .any(|own| own.eq_ignore_ascii_case(host))
    })
}

/// Whether a browser reaches a loopback listener by a foreign name, whose owner has pointed it
/// there (DNS rebinding). A proxy that passes the name on has another port than the listener.
fn is_rebound(parts: &Parts, host: &str) -> bool {
    let listener = parts
        .extensions
        .get::<Arc<ListenerInfo>>()
        .and_then(|listener| listener.address);
    let (Some(listener), Ok(host)) = (listener, host.parse::<Authority>()) else {
        return false;
    };

    let name = host
        .host()
        .trim_matches(['[', ']'])
        .trim_end_matches('.')
        .to_ascii_lowercase();
    let is_local =
        name == "localhost" || name.ends_with(".localhost") || name.parse::<IpAddr>().is_ok();
    listener.ip().is_loopback() && !is_local && host.port_u16().unwrap_or(80) == listener.port()
}
