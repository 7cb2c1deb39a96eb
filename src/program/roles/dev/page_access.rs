//! Protection of the playground against other web pages, which a browser lets send requests to
//! loopback addresses.

use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::json;

/// Refuses requests of other pages.
///
/// `Host` is checked because another name can resolve to this address, `Origin` because browsers
/// name the sending page there, and the type of the body because forms can't send JSON.
pub(super) async fn check(State(port): State<u16>, request: Request, next: Next) -> Response {
    match why_refused(port, request.method(), request.headers()) {
        Some((status, why)) => refusal(status, why),
        None => next.run(request).await,
    }
}

/// Answer without success, for the page to show.
pub(super) fn refusal(status: StatusCode, why: &str) -> Response {
    (status, Json(json!({ "error": why }))).into_response()
}

fn why_refused(
    port: u16,
    method: &Method,
    headers: &HeaderMap,
) -> Option<(StatusCode, &'static str)> {
    let text = |name: HeaderName| {
        headers
            .get(name)
            .map(|value| value.to_str().unwrap_or_default())
    };
    let own = ["127.0.0.1", "localhost"].map(|host| format!("{host}:{port}"));
    let host = text(header::HOST).unwrap_or_default().to_ascii_lowercase();
    let is_from_here = text(header::ORIGIN).is_none_or(|origin| origin == format!("http://{host}"));

    if !own.contains(&host) {
        Some((
            StatusCode::FORBIDDEN,
            "the playground answers only at its own address",
        ))
    } else if !is_from_here {
        Some((
            StatusCode::FORBIDDEN,
            "only the page of the playground may do this",
        ))
    } else if method == Method::POST && !text(header::CONTENT_TYPE).is_some_and(is_json) {
        Some((
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "the body is JSON, with Content-Type: application/json",
        ))
    } else {
        None
    }
}

fn is_json(content_type: &str) -> bool {
    let media_type = content_type.split(';').next().unwrap_or_default();
    media_type.trim().eq_ignore_ascii_case("application/json")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(method: &Method, headers: &[(HeaderName, &str)]) -> u16 {
        let headers = headers
            .iter()
            .map(|(name, value)| (name.clone(), value.parse().unwrap()))
            .collect();
        why_refused(7000, method, &headers).map_or(200, |(status, _)| status.as_u16())
    }

    fn origin(origin: &str) -> (HeaderName, &str) {
        (header::ORIGIN, origin)
    }

    #[test]
    fn only_the_own_page_may_press_the_buttons() {
        let (host, json) = (
            (header::HOST, "127.0.0.1:7000"),
            (header::CONTENT_TYPE, "application/json; charset=utf-8"),
        );
        assert_eq!(status(&Method::GET, std::slice::from_ref(&host)), 200);
        assert_eq!(
            status(&Method::POST, &[host.clone(), json.clone()]),
            200,
            "a program"
        );
        assert_eq!(
            status(
                &Method::POST,
                &[host.clone(), json.clone(), origin("http://127.0.0.1:7000")]
            ),
            200
        );
        let local = (header::HOST, "LocalHost:7000");
        assert_eq!(
            status(
                &Method::POST,
                &[local, json.clone(), origin("http://localhost:7000")]
            ),
            200
        );
        for other in [
            "https://127.0.0.1:7000",
            "http://127.0.0.1:7001",
            "http://example.com",
            "null",
            "",
        ] {
            assert_eq!(
                status(&Method::POST, &[host.clone(), json.clone(), origin(other)]),
                403,
                "{other}"
            );
            assert_eq!(
                status(&Method::GET, &[host.clone(), origin(other)]),
                403,
                "{other}"
            );
        }
        for other in ["example.com:7000", "127.0.0.1", "127.0.0.1:80", ""] {
            let same = format!("http://{other}");
            assert_eq!(
                status(
                    &Method::POST,
                    &[(header::HOST, other), json.clone(), origin(&same)]
                ),
                403,
                "{other}"
            );
        }
        assert_eq!(status(&Method::GET, &[]), 403);
        let form = (header::CONTENT_TYPE, "text/plain");
        assert_eq!(
            (
                status(&Method::POST, &[host.clone(), form]),
                status(&Method::POST, &[host])
            ),
            (415, 415)
        );
    }
}
