//! Requests of an `EventSource`.

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, header};

/// Media type of a stream with one JSON value on each line.
pub(crate) const NDJSON: &str = "application/x-ndjson";

/// Whether the request accepts an event stream, and not lines of JSON, which take precedence.
pub(crate) fn is_asked_for(headers: &HeaderMap) -> bool {
    accepts(headers, "text/event-stream") && !accepts(headers, NDJSON)
}

/// Whether an `Accept` header names the media type.
pub(crate) fn accepts(headers: &HeaderMap, media_type: &str) -> bool {
    let names_it = |value: &HeaderValue| {
        value
            .to_str()
            .is_ok_and(|accept| accept.contains(media_type))
    };
    headers.get_all(header::ACCEPT).iter().any(names_it)
}

/// Whether the request is such a watch, whose errors are events of the stream.
pub(crate) fn is_watch(request: &Parts) -> bool {
    request.uri.path() == "/v1/watch" && is_asked_for(&request.headers)
}
