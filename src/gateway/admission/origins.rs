//! Origins of web pages that may connect.

use std::net::IpAddr;

use axum::http::{HeaderMap, Uri, header};
use switchboard_api::pattern::Pattern;

use crate::settings::Settings;

/// Whether the gateway accepts the origin of a web page. Other programs than browsers send no
/// origin.
pub(super) fn is_allowed(origins: Option<&[Pattern]>, headers: &HeaderMap) -> bool {
    let Some(origins) = origins else { return true };

    let mut named = headers.get_all(header::ORIGIN).iter();
    named.all(|origin| is_listed(origins, origin.to_str().unwrap_or_default()))
}

fn is_listed(origins: &[Pattern], origin: &str) -> bool {
    let origin = origin.to_ascii_lowercase();
    let with_port = with_port(&origin);
    origins
        .iter()
        .any(|pattern| pattern.fits(&origin) || pattern.fits(&with_port))
}

/// Whether a browser sends this request for a page that must not act as its visitor: one whose
/// origin is neither that of the gateway nor listed.
pub(super) fn is_foreign(settings: &Settings, headers: &HeaderMap) -> bool {
    let text = |name: &str| Some(headers.get(name)?.to_str().unwrap_or_default());

    // On plain HTTP, only the referrer tells of a page that loads a stream as an image or a frame.
    let of_referrer = || {
        let page: Uri = text("referer")?.parse().ok()?;
        Some(format!("{}://{}", page.scheme()?, page.authority()?))
    };
    let Some(origin) = text("origin").map(str::to_owned).or_else(of_referrer) else {
        return false;
    };

    let listed = settings.origins.as_deref().unwrap_or_default();
    if is_listed(listed, &origin) || text("sec-fetch-site") == Some("same-origin") {
        return false;
    }

    // A page can set `X-Forwarded-Host`, so only `Host` counts.
    let is_encrypted = settings.api.listener.tls.is_some()
        || text("x-forwarded-proto").is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"));
    let scheme = if is_encrypted || origin.starts_with("https:") {
        "https"
    } else {
        "http"
    };
    let own = format!("{scheme}://{}", text("host").unwrap_or_default());
    !with_port(&own).eq_ignore_ascii_case(&with_port(&origin))
}

/// Whether a request names a host of the internet or of a network. At a loopback listener, it has
/// then come through a proxy or a tunnel.
pub(super) fn has_public_host(headers: &HeaderMap) -> bool {
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let host = host.unwrap_or_default();
    let name = match host.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => host.split(':').next(),
    };
    let name = name.unwrap_or_default().trim_end_matches('.');

    match name.parse::<IpAddr>() {
        Ok(ip) => !ip.to_canonical().is_loopback() && !ip.is_unspecified(),
        Err(_) => name
            .rsplit_once('.')
            .is_some_and(|(_, last)| !last.eq_ignore_ascii_case("localhost")),
    }
}

fn with_port(origin: &str) -> String {
    default_port(origin).map_or_else(|| origin.to_owned(), |port| format!("{origin}:{port}"))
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
