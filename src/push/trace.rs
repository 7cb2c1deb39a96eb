//! Trace context in HTTP headers and in log lines.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
pub use switchboard_wire::trace::Trace;

/// Header with the id of a request.
pub const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// Log target of answers to requests with a trace context.
pub const API_LOG: &str = "switchboard::trace::api";

/// Log target of the hops of pushes with a trace context.
pub const PUSH_LOG: &str = "switchboard::trace::push";

/// Log target of requests to the upstream and the authorization service.
pub const UPSTREAM_LOG: &str = "switchboard::trace::upstream";

/// Trace context of a request, if its headers have any valid part of one.
pub fn of_headers(headers: &HeaderMap) -> Option<Trace> {
    let texts = |name| {
        headers
            .get_all(name)
            .into_iter()
            .map(|value| value.to_str().unwrap_or_default())
    };

    Trace::read(
        texts(X_REQUEST_ID).next(),
        texts(TRACEPARENT),
        texts(TRACESTATE),
    )
}

/// Adds a trace context to the headers of a request.
pub fn add_headers(trace: &Trace, headers: &mut HeaderMap) {
    let parts = [
        (X_REQUEST_ID, trace.request_id()),
        (TRACEPARENT, trace.parent()),
        (TRACESTATE, trace.state()),
    ];

    for (name, text) in parts {
        if let Some(value) = text.and_then(|text| HeaderValue::from_str(text).ok()) {
            headers.insert(name, value);
        }
    }
}

/// Logs an event with the fields of an `Option<&Trace>`: `log_traced!(WARN, trace, url, "text")`.
#[macro_export]
macro_rules! log_traced {
    (target: $target:expr, $level:ident, $trace:expr, $($event:tt)+) => {{
        let trace: Option<&$crate::trace::Trace> = $trace;
        tracing::event!(
            target: $target,
            tracing::Level::$level,
            request_id = trace.and_then($crate::trace::Trace::request_id),
            trace_id = trace.and_then($crate::trace::Trace::trace_id),
            traceparent = trace.and_then($crate::trace::Trace::parent),
            tracestate = trace.and_then($crate::trace::Trace::state),
            $($event)+
        );
    }};
    ($level:ident, $trace:expr, $($event:tt)+) => {
        $crate::trace::log_traced!(target: module_path!(), $level, $trace, $($event)+)
    };
}

/// Logs a hop of a `&Trace` at level `debug`, or at `trace` if its caller does not record it:
/// `log_hop!(PUSH_LOG, trace, gateway, "text")`.
#[macro_export]
macro_rules! log_hop {
    ($target:expr, $trace:expr, $($event:tt)+) => {{
        let trace: &$crate::trace::Trace = $trace;
        if trace.is_unsampled() {
            $crate::trace::log_traced!(target: $target, TRACE, Some(trace), $($event)+);
        } else {
            $crate::trace::log_traced!(target: $target, DEBUG, Some(trace), $($event)+);
        }
    }};
}

pub use {log_hop, log_traced};
