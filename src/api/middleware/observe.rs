//! Middleware for all requests: request ids and trace context, metrics, log lines at level `debug`,
//! the budget for bodies, and headers for proxies.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::HttpBody;
use axum::extract::{ConnectInfo, MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use switchboard_push::trace::{self, API_LOG, Trace, X_REQUEST_ID, log_hop};
use switchboard_runtime::random;
use switchboard_wire::trace::is_request_id;
use tokio::time::Instant;

use crate::extract::body_budget::BodyShare;
use crate::extract::request::RequestId;
use crate::{Api, Error, telemetry};

/// Label for requests without a route. Their paths are arbitrary and must not become labels.
const NO_ROUTE: &str = "none";

/// Middleware for routes without further steps.
pub(crate) async fn observe(State(api): State<Api>, mut request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let observation =
        Observation::begin(&api, route.as_ref().map(MatchedPath::as_str), &mut request);
    request.extensions_mut().insert(observation.id.clone());
    observation.end(&api, next.run(request).await)
}

/// Facts for the log line of a request.
struct LogFields {
    method: Method,
    path: Option<String>,
    from: Option<SocketAddr>,
}

/// Request that is being answered.
pub(crate) struct Observation<'r> {
    began: Instant,
    pub(crate) id: RequestId,
    /// `None` if the caller has sent neither a request id nor a `traceparent`.
    trace: Option<Arc<Trace>>,
    route: Option<&'r str>,
    /// `None` if requests are not logged.
    logged: Option<Box<LogFields>>,
    _share: Option<BodyShare>,
}

impl<'r> Observation<'r> {
    pub(crate) fn begin(api: &Api, route: Option<&'r str>, request: &mut Request) -> Self {
        let began = Instant::now();
        let id = RequestId(request_id(request.headers()));

        let trace = trace::of_headers(request.headers())
            .map(|trace| Arc::new(trace.or_request_id(id.text())));
        if let Some(trace) = &trace {
            request.extensions_mut().insert(Arc::clone(trace));
        }

        let logged = tracing::enabled!(tracing::Level::DEBUG).then(|| {
            // Without the query, which may contain secrets. So may a path without a route: anything
            // can be pasted into a URL by mistake.
            let path = route.is_some().then(|| request.uri().path().to_owned());
            let from = request
                .extensions()
                .get::<ConnectInfo<SocketAddr>>()
                .map(|info| info.0);
            let method = request.method().clone();
            Box::new(LogFields { method, path, from })
        });

        Self {
            began,
            id,
            trace,
            route,
            logged,
            _share: BodyShare::attach(api, request),
        }
    }

    pub(crate) fn end(self, api: &Api, mut response: Response) -> Response {
        let route = self.route.unwrap_or(NO_ROUTE);
        let status = response.status().as_u16();
        let took = self.began.elapsed();

        api.metrics.http_request(route, status, took);
        if let Some(Error {
            limit: Some(limit), ..
        }) = response.extensions().get()
        {
            telemetry::limit_exceeded(&api.process, limit);
        }

        if let Some(LogFields { method, path, from }) = self.logged.as_deref() {
            let request_id = self.id.text();
            let trace_id = self.trace.as_deref().and_then(Trace::trace_id);
            tracing::debug!(
                %method,
                path,
                route,
                status,
                ?took,
                ?from,
                request_id,
                trace_id,
                "request"
            );
        }
        if let Some(trace) = &self.trace {
            log_hop!(API_LOG, trace, route, status, ?took, "answered a request");
        }

        response.headers_mut().insert(X_REQUEST_ID, self.id.0);
        instruct_proxies(&mut response);
        response
    }
}

/// Adds headers for proxies. Caches must not store answers, because an answer is true only when it
/// is given. Files of the console have an `ETag`, and browsers may keep them. Streams such as
/// watches must not be buffered: nginx would delay even their headers.
fn instruct_proxies(response: &mut Response) {
    const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
    let is_stream = response.body().size_hint().exact().is_none();

    let headers = response.headers_mut();
    if !headers.contains_key(header::ETAG) {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    if is_stream {
        headers.insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
    }
}

/// Request id of the caller if it consists of visible ASCII characters, otherwise a new one.
fn request_id(headers: &HeaderMap) -> HeaderValue {
    if let Some(id) = headers.get(X_REQUEST_ID)
        && is_request_id(id.as_bytes())
    {
        return id.clone();
    }
    HeaderValue::from_maybe_shared(Bytes::from(random::nonce())).expect("letters and digits")
}
