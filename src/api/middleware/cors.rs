//! CORS headers for web pages of other origins. `access/browsers` refuses the pages of origins that
//! are not configured.

use std::time::Duration;

use axum::http::{Method, header};
use switchboard_push::trace::X_REQUEST_ID;
use tower_http::cors::{AllowHeaders, Any, CorsLayer};

use crate::Origin;
use crate::answer::{X_REVISION, X_STALENESS};

/// Time for which browsers cache the permission. Chromium limits it to this value.
const MAX_AGE: Duration = Duration::from_secs(2 * 60 * 60);

/// Creates the CORS layer; `None` without configured origins.
pub(crate) fn layer(origins: &[Origin]) -> Option<CorsLayer> {
    if origins.is_empty() {
        return None;
    }

    let layer = CorsLayer::new()
        .allow_methods([
            Method::GET,
            Method::HEAD,
            Method::POST,
            Method::PUT,
            Method::PATCH,
            Method::DELETE,
        ])
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers([
            X_REVISION,
            X_STALENESS,
            X_REQUEST_ID,
            header::RETRY_AFTER,
            header::WARNING,
        ])
        .max_age(MAX_AGE);

    let one = |origin: &Origin| match origin {
        Origin::Any => None,
        Origin::One(value) => Some(value.clone()),
    };
    Some(match origins.iter().map(one).collect::<Option<Vec<_>>>() {
        Some(named) => layer.allow_origin(named),
        None => layer.allow_origin(Any),
    })
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn an_origin_is_a_scheme_a_host_and_perhaps_a_port() {
        assert_eq!("*".parse(), Ok(Origin::Any));
        for good in [
            "https://app.example.com",
            "http://localhost:3000",
            "https://[2001:db8::1]",
        ] {
            assert_eq!(
                good.parse(),
                Ok(Origin::One(HeaderValue::from_static(good)))
            );
        }
        for bad in [
            "",
            "app.example.com",
            "https://a/",
            "https://a/b",
            "ftp://a",
            "https://u@a",
            "https://",
            "null",
            "a b",
        ] {
            assert!(bad.parse::<Origin>().is_err(), "{bad}");
        }
    }
}
