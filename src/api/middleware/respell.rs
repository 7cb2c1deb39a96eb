//! Alternative spellings of paths: `/v1/users%3Alookup`, `//v1/stats`, `/v1/users/alice/`.
//!
//! Client libraries encode more characters than necessary, and base URLs may end with a slash. Only
//! paths without a matching route are rewritten, so all others have no additional cost. A slash at
//! the end of a path of goim stays, because goim redirects such requests.

use axum::Router;
use axum::extract::Request;
use axum::http::uri::PathAndQuery;
use axum::http::{Method, Uri};
use tower_service::Service;

use crate::rule::is_goim_path;

/// Makes `routes` accept alternative spellings of their paths.
pub(crate) fn in_every_spelling(routes: Router) -> Router {
    let usual = routes.clone();
    routes.fallback(move |mut request: Request| {
        let mut routes = usual.clone();
        async move {
            if let Some(uri) = usual_spelling(request.method(), request.uri()) {
                *request.uri_mut() = uri;
            }
            routes.call(request).await
        }
    })
}

/// URI with the normalised path; `None` if the path is normalised already.
fn usual_spelling(method: &Method, uri: &Uri) -> Option<Uri> {
    let decoded = decode(uri.path());
    let mut path = format!("/{}", decoded.trim_matches('/'));

    // An empty position must not turn the deletion of one message into that of its stream.
    let lacks_position = method == Method::DELETE && path.ends_with("/messages");
    if (lacks_position || is_goim_path(&path)) && decoded.ends_with('/') {
        path.push('/');
    }
    if path == uri.path() {
        return None;
    }

    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(target).ok()?);
    Uri::from_parts(parts).ok()
}

/// Decodes the characters that need no encoding in a path. Slashes, percent signs and similar
/// characters stay encoded, because they are part of names.
fn decode(path: &str) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@".contains(byte);

    let mut decoded = String::with_capacity(path.len());
    let mut rest = path;
    while let Some(at) = rest.find('%') {
        decoded.push_str(&rest[..at]);

        let escape = rest.get(at..at + 3).unwrap_or(&rest[at..]);
        let byte = escape
            .get(1..)
            .and_then(|digits| u8::from_str_radix(digits, 16).ok())
            .filter(|_| escape.len() == 3);
        match byte.filter(is_plain) {
            Some(byte) => decoded.push(byte.into()),
            None => decoded.push_str(escape),
        }
        rest = &rest[at + escape.len()..];
    }

    decoded + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_one_usual_spelling_and_names_keep_theirs() {
        let respelt = |path: &str| {
            usual_spelling(&Method::GET, &path.parse().unwrap()).map(|uri| uri.to_string())
        };
        for [path, usual] in [
            ["/v1/users%3Alookup", "/v1/users:lookup"],
            ["/v1/users%3alookup/?a=%3A", "/v1/users:lookup?a=%3A"],
            ["//v1/stats", "/v1/stats"],
            ["/v1/%75sers/a%2Fb%25/", "/v1/users/a%2Fb%25"],
            ["//goim/%70ush/all/", "/goim/push/all/"],
        ] {
            assert_eq!(respelt(path).as_deref(), Some(usual), "{path}");
        }
        for path in [
            "/v1/users//push",
            "/goim/push/all/",
            "/goim/",
            "/v1/nothing",
            "/v1/%",
            "/v1/%4",
            "/v1/%+1",
            "/",
        ] {
            assert_eq!(respelt(path), None, "{path}");
        }
    }
}
