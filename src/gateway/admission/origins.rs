//! Origins of web pages that may connect.

use axum::http::{HeaderMap, header};
use switchboard_api::pattern::Pattern;

/// Whether the gateway accepts the origin of a web page. Other programs than browsers send no
/// origin.
pub(super) fn is_allowed(origins: Option<&[Pattern]>, headers: &HeaderMap) -> bool {
    let Some(origins) = origins else { return true };

    headers.get_all(header::ORIGIN).iter().all(|origin| {
        let origin = origin.to_str().unwrap_or_default().to_ascii_lowercase();
        let with_port = default_port(&origin).map(|port| format!("{origin}:{port}"));
        origins.iter().any(|pattern| {
            pattern.fits(&origin) || with_port.as_ref().is_some_and(|full| pattern.fits(full))
        })
    })
}

/// Whether a browser sends this request for a page of another origin, without naming that origin.
pub(super) fn is_hidden(headers: &HeaderMap) -> bool {
    let is_foreign = headers
        .get("sec-fetch-site")
        .is_some_and(|site| site == "cross-site" || site == "same-site");
    is_foreign && !headers.contains_key(header::ORIGIN)
}

/// Default port of the scheme, for an origin without a port. A pattern may name that port
/// explicitly.
fn default_port(origin: &str) -> Option<u16> {
    let (scheme, host) = origin.split_once("://")?;
    // Colons within brackets belong to an IPv6 address.
    let has_port = host
        .rsplit(']')
        .next()
        .is_some_and(|rest| rest.contains(':'));
    if has_port || host.is_empty() {
        return None;
    }

    match scheme {
        "https" => Some(443),
        "http" => Some(80),
        _ => None,
    }
}
