//! Causes of refused streams. The middleware, the handler and the `attach` can each refuse one.

use axum::extract::Request;
use axum::http::header::ORIGIN;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use metrics::counter;
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_directory::{KeyHash, Role, scope};
use switchboard_wire::http::{APP_HEADER, StreamRefusalCause};
use switchboard_wire::stream_report::StreamOrigin;

use super::{PATH, is_drained, is_without_session, origin};
use crate::extract::caller::Caller;
use crate::extract::request::Query;
use crate::middleware::access::credentials;
use crate::telemetry::PROCESS_LABEL;
use crate::{Api, Error, KeyPolicy};

/// Request for a stream, before the middleware has checked it.
pub(crate) struct Handshake {
    origin: StreamOrigin,
    /// Meaning of the status 403 for this request.
    if_forbidden: StreamRefusalCause,
}

impl Handshake {
    /// `None` for a request with another route, or without a session. The box keeps the futures of
    /// those small.
    pub(crate) fn of(api: &Api, route: &str, request: &Request) -> Option<Box<Self>> {
        let is_handshake =
            route == PATH && request.method() == Method::GET && !is_without_session(request.uri());
        is_handshake.then(|| Box::new(Self::read(api, request)))
    }

    fn read(api: &Api, request: &Request) -> Self {
        let policy = api.limits.access.keys;
        let text = credentials::key_of(request.headers()).ok();
        let hash = text
            .filter(|_| policy != KeyPolicy::Ignored)
            .map(KeyHash::of);
        let key = hash.and_then(|hash| api.backend.key(&hash).ok().flatten());
        let name = match &key {
            Some(key) => Some(key.name.clone()),
            None => hash.and_then(|hash| api.backend.role().gateway()?.revoked_key(&hash)),
        };

        // Only a caller with access to an app can add a refusal to the list of that app.
        let is_stranger = key.is_none() && policy == KeyPolicy::Required;
        let caller = key.map(Caller::new).unwrap_or_default();
        let has_role = |role| caller.check_role(role).and(caller.check_all()).is_ok();
        let selected = selected_app(api, request).filter(|_| !is_stranger && has_role(Role::Admin));
        let app = name.as_deref().and_then(scope::app_of);

        let if_forbidden = if !has_role(Role::Gateway) {
            StreamRefusalCause::Role
        } else if policy != KeyPolicy::Required && request.headers().contains_key(ORIGIN) {
            StreamRefusalCause::Other
        } else {
            StreamRefusalCause::App
        };

        Self {
            origin: origin::of(request, app.or(selected.as_deref()), name.as_deref()),
            if_forbidden,
        }
    }

    /// Records the response if it is a refusal.
    pub(crate) fn finish(&self, api: &Api, response: &Response) {
        let Some(error) = response.extensions().get::<Error>() else {
            return;
        };

        let cause = match error.http_status() {
            StatusCode::FORBIDDEN => self.if_forbidden,
            _ => cause_of(api, error),
        };
        record(api, cause, &self.origin, error);
    }
}

/// App that the request names, if it exists and is not the default app.
fn selected_app(api: &Api, request: &Request) -> Option<String> {
    let query = Query::of(request.uri());
    let header = request.headers().get(APP_HEADER);
    let id = header.map_or(query.text("app"), |id| id.to_str().ok())?;

    let exists = id != DEFAULT_APP && api.backend.apps().get(id).is_some();
    exists.then(|| id.to_owned())
}

/// Records the refusal of an `attach`.
pub(super) fn of_attach(api: &Api, origin: &StreamOrigin, error: &Error) {
    // The process has given such an attempt up for a later one.
    if error.http_status() != StatusCode::PRECONDITION_FAILED {
        record(api, cause_of(api, error), origin, error);
    }
}

fn cause_of(api: &Api, error: &Error) -> StreamRefusalCause {
    let backend = &api.backend;
    let is_starting = || backend.loading().is_some() || backend.view().staleness().is_none();

    match error.http_status() {
        StatusCode::UNAUTHORIZED => StreamRefusalCause::Key,
        StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => StreamRefusalCause::App,
        StatusCode::TOO_MANY_REQUESTS => StreamRefusalCause::Limit,
        StatusCode::CONFLICT => StreamRefusalCause::NameTaken,
        StatusCode::SERVICE_UNAVAILABLE => match api.carrier() {
            None => StreamRefusalCause::NotAGateway,
            Some(carrier) if is_starting() || is_drained(api, carrier) => {
                StreamRefusalCause::Draining
            }
            Some(_) => StreamRefusalCause::Other,
        },
        _ => StreamRefusalCause::Other,
    }
}

fn record(api: &Api, cause: StreamRefusalCause, origin: &StreamOrigin, error: &Error) {
    counter!(
        "switchboard_session_stream_refusals_total",
        PROCESS_LABEL => api.process.clone(),
        "cause" => cause.as_str(),
    )
    .increment(1);

    let message = origin::printable(error.message());
    api.stream_refusals.add(cause, origin, &message);
}
