//! Responses without success, by status and code.

use serde_json::{Value, json};
use switchboard_wire::http::{ErrorBody, ErrorCode};

use super::Components;
use crate::compat::goim::envelope::EnvelopedError;

/// Response without success.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) status: u16,
    pub(super) code: ErrorCode,
    meaning: &'static str,
}

const fn failure(status: u16, code: ErrorCode, meaning: &'static str) -> Failure {
    Failure { status, code, meaning }
}

pub(super) const BAD_REQUEST: Failure = failure(400, ErrorCode::BadRequest, "The request is invalid.");
pub(super) const UNAUTHORIZED: Failure = failure(401, ErrorCode::Unauthorized, "The request has no valid key.");
pub(super) const FORBIDDEN: Failure = failure(403, ErrorCode::Forbidden, "The key does not allow the request.");
pub(super) const NOT_FOUND: Failure = failure(404, ErrorCode::NotFound, "The object does not exist.");
pub(super) const OFFLINE: Failure =
    failure(404, ErrorCode::Offline, "Nobody is connected. This is exact at `as_of_revision`.");
pub(super) const LATE_BODY: Failure = failure(408, ErrorCode::Timeout, "The body did not arrive in time.");
pub(super) const CONFLICT: Failure = failure(409, ErrorCode::Conflict, "The current state does not allow the request.");
pub(super) const COMPACTED: Failure = failure(410, ErrorCode::Compacted, "This revision is no longer retained.");
pub(super) const GONE: Failure = failure(410, ErrorCode::Gone, "The session is over.");
pub(super) const FENCED: Failure = failure(412, ErrorCode::Fenced, "The epoch or version is another one.");
pub(super) const TOO_LARGE: Failure = failure(413, ErrorCode::TooLarge, "The body is too large.");
pub(super) const LONG_TARGET: Failure = failure(414, ErrorCode::TooLarge, "Path and query are too long.");
pub(super) const COMPRESSED: Failure = failure(415, ErrorCode::BadRequest, "The body is compressed.");
pub(super) const KEY_REUSED: Failure =
    failure(422, ErrorCode::Conflict, "The `Idempotency-Key` was used with another body.");
pub(super) const RATE_LIMITED: Failure = failure(429, ErrorCode::RateLimited, "There are too many requests.");
pub(super) const LARGE_HEADERS: Failure = failure(431, ErrorCode::TooLarge, "The headers are too large.");
pub(super) const NOT_OFFERED: Failure =
    failure(501, ErrorCode::NotImplemented, "This process or version does not offer the route.");
pub(super) const UNAVAILABLE: Failure =
    failure(503, ErrorCode::Unavailable, "The state is not known, or the request is not possible now.");
pub(super) const TIMEOUT: Failure = failure(504, ErrorCode::Timeout, "The result did not arrive in time.");

impl Failure {
    /// Whether the listener answers before any handler sees the request.
    fn is_of_listener(self) -> bool {
        self == LONG_TARGET || self == LARGE_HEADERS
    }
}

/// Reference to the response for failures with one status. The response is added to the components
/// if it is new.
pub(super) fn response(failures: &[Failure], is_for_goim: bool, components: &mut Components<'_>) -> Value {
    let is_of_listener = failures.iter().any(|failure| failure.is_of_listener());
    let is_enveloped = is_for_goim && !is_of_listener;
    let codes: Vec<Value> = failures.iter().map(|failure| json!(failure.code)).collect();
    let name = name(failures[0].status, &codes, is_enveloped);
    if !components.responses.contains_key(&name) {
        let body = match is_enveloped {
            true => components.schemas.answer::<EnvelopedError>(),
            false => components.schemas.answer::<ErrorBody>(),
        };
        let code = json!({"properties": {"error": {"properties": {"code": {"enum": codes}}}}});
        let mut content = json!({"application/json": {"schema": {"allOf": [body, code]}}});
        if is_enveloped && failures.contains(&BAD_REQUEST) {
            // goim's messages about arguments have no content type of their own.
            content["text/plain"] = json!({"schema": {"type": "string"}});
        }
        let meanings: Vec<&str> = failures.iter().map(|failure| failure.meaning).collect();
        let mut response = json!({"description": meanings.join(" ")});
        // The parser of requests refuses some of them without a body.
        if !is_of_listener {
            response["content"] = content;
        }
        if failures.contains(&RATE_LIMITED) || failures.contains(&UNAVAILABLE) {
            response["headers"] = json!({"Retry-After": {"$ref": "#/components/headers/Retry-After"}});
        }
        components.responses.insert(name.clone(), response);
    }
    json!({"$ref": format!("#/components/responses/{name}")})
}

/// Name of a response, such as `404_not_found_or_offline`.
fn name(status: u16, codes: &[Value], is_enveloped: bool) -> String {
    let codes: Vec<&str> = codes.iter().filter_map(Value::as_str).collect();
    let prefix = if is_enveloped { "goim_" } else { "" };
    format!("{prefix}{status}_{}", codes.join("_or_"))
}
