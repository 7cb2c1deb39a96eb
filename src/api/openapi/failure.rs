//! Responses without success, by status and code.

use serde_json::{Value, json};
use switchboard_wire::http::ErrorBody;

use super::Components;
use crate::compat::goim::envelope::EnvelopedError;
use crate::route::failure::{
    BAD_REQUEST, Failure, LARGE_HEADERS, LONG_TARGET, RATE_LIMITED, UNAVAILABLE,
};

impl Failure {
    /// Whether the listener answers before any handler sees the request.
    pub(super) fn is_of_listener(self) -> bool {
        self == LONG_TARGET || self == LARGE_HEADERS
    }
}

/// Reference to the response for failures with one status. The response is added to the components
/// if it is new.
pub(super) fn response(
    failures: &[Failure],
    is_for_goim: bool,
    components: &mut Components<'_>,
) -> Value {
    let is_of_listener = failures.iter().any(|failure| failure.is_of_listener());
    let is_enveloped = is_for_goim && !is_of_listener;
    let codes: Vec<Value> = failures.iter().map(|failure| json!(failure.code)).collect();
    let name = name(failures[0].status, &codes, is_enveloped);

    if !components.responses.contains_key(&name) {
        let body = if is_enveloped {
            components.schemas.answer::<EnvelopedError>()
        } else {
            components.schemas.answer::<ErrorBody>()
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
            response["headers"] =
                json!({"Retry-After": {"$ref": "#/components/headers/Retry-After"}});
        }
        components.responses.insert(name.clone(), response);
    }

    json!({"$ref": format!("#/components/responses/{name}")})
}

/// Response for failures with one status in the API of Pusher. Its body is a sentence, unless the
/// path fits no route.
pub(super) fn as_sentence(failures: &[Failure]) -> Value {
    let meanings: Vec<&str> = failures.iter().map(|failure| failure.meaning).collect();
    let content =
        json!({"text/plain": {"schema": {"type": "string"}}, "application/json": {"schema": {}}});
    json!({"description": meanings.join(" "), "content": content})
}

/// Name of a response, such as `404_not_found_or_offline`.
fn name(status: u16, codes: &[Value], is_enveloped: bool) -> String {
    let codes: Vec<&str> = codes.iter().filter_map(Value::as_str).collect();
    let prefix = if is_enveloped { "goim_" } else { "" };
    format!("{prefix}{status}_{}", codes.join("_or_"))
}
