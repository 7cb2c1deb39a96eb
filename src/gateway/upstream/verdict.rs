//! Translation of responses from the upstream service into answers to clients.

use axum::http::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use switchboard_runtime::net::http::{ClientError, Response};
use switchboard_wire::http::{UpstreamAnswer, UpstreamError, UpstreamRefusal};

/// Maximum length in bytes of an error code from the service.
const CODE_BYTES_MAX: usize = 64;

/// Reason for which a message failed or may have failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SendFailure {
    pub(super) code: String,
    pub(super) message: String,
    /// Whether a later attempt may succeed.
    pub(super) temporary: bool,
    /// Label of the metric.
    pub(super) result: &'static str,
}

impl SendFailure {
    fn new(code: &str, message: impl Into<String>, result: &'static str) -> Self {
        Self {
            code: code.to_owned(),
            message: message.into(),
            temporary: false,
            result,
        }
    }

    /// Failure before the request was sent, or without a response.
    pub(super) fn temporary(code: &str, message: impl Into<String>, result: &'static str) -> Self {
        Self {
            temporary: true,
            ..Self::new(code, message, result)
        }
    }
}

/// Returns the data for the client, if the response has some, or the error.
pub(super) fn of(
    answered: Result<Response, ClientError>,
) -> Result<Option<Box<RawValue>>, SendFailure> {
    match answered {
        Ok(answer) if answer.status.is_success() => Ok(read::<UpstreamAnswer>(&answer.body).data),
        Ok(answer) => Err(refusal(
            answer.status,
            read::<UpstreamRefusal>(&answer.body).error,
        )),
        Err(ClientError::Timeout { within, .. }) => {
            let message =
                format!("the upstream did not answer within {within:.1?}; it may have got it");
            Err(SendFailure::temporary("timeout", message, "timeout"))
        }
        Err(ClientError::TooLarge { limit, .. }) => {
            let message = format!(
                "the upstream has answered, with more than {limit} bytes, which are left out"
            );
            Err(SendFailure::new("too_large", message, "too_large"))
        }
        // Clients must not see the address of the service.
        Err(error) if error.not_sent() => {
            let message = "the upstream can't be reached; it did not get it";
            Err(SendFailure::temporary(
                "unavailable",
                message,
                "unreachable",
            ))
        }
        Err(_) => {
            let message = "the connection to the upstream broke; it may have got it";
            Err(SendFailure::temporary("unavailable", message, "broken"))
        }
    }
}

/// Parses a response. Other content than the expected object counts as empty, because a service may
/// answer anything. The deserializer alone would also accept arrays.
fn read<T: DeserializeOwned + Default>(body: &[u8]) -> T {
    if !body.trim_ascii_start().starts_with(b"{") {
        return T::default();
    }
    serde_json::from_slice(body).unwrap_or_default()
}

/// Returns the message in an error response.
pub(super) fn message(body: &[u8]) -> Option<String> {
    read::<UpstreamRefusal>(body).error.message
}

fn refusal(status: StatusCode, error: UpstreamError) -> SendFailure {
    let (code, temporary) = match status.as_u16() {
        401 => ("unauthorized", false),
        403 => ("forbidden", false),
        404 | 410 => ("not_found", false),
        408 | 504 => ("timeout", true),
        409 | 412 => ("conflict", false),
        413 => ("too_large", false),
        429 => ("rate_limited", true),
        501 => ("not_implemented", false),
        400..=499 => ("bad_request", false),
        // Redirects are not followed: the configured URL should be the final one.
        _ => ("unavailable", true),
    };

    let given = error
        .code
        .filter(|code| !code.is_empty() && code.len() <= CODE_BYTES_MAX);
    SendFailure {
        code: given.unwrap_or_else(|| code.to_owned()),
        message: error
            .message
            .unwrap_or_else(|| format!("the upstream refused it with status {}", status.as_u16())),
        temporary: error.temporary.unwrap_or(temporary),
        result: "refused",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::http::HeaderMap;

    use super::*;

    fn answered(status: u16, body: &str) -> Result<Option<String>, SendFailure> {
        let status = StatusCode::from_u16(status).unwrap();
        let answer = Response {
            status,
            headers: HeaderMap::new(),
            body: body.to_owned().into(),
        };
        of(Ok(answer)).map(|data| data.map(|data| data.get().to_owned()))
    }

    #[test]
    fn any_success_is_one_and_its_data_is_the_clients() {
        for (body, data) in [
            (r#"{"data":{"a":1},"more":2}"#, Some(r#"{"a":1}"#)),
            (r#"{"data":null}"#, Some("null")),
            ("{}", None),
            ("", None),
            ("thanks", None),
            ("[1]", None),
        ] {
            assert_eq!(answered(200, body), Ok(data.map(str::to_owned)), "{body}");
        }
        assert_eq!(answered(204, ""), Ok(None));
    }

    #[test]
    fn a_refusal_has_the_words_of_the_upstream_or_those_of_its_status() {
        let told = answered(
            422,
            r#"{"error":{"code":"muted","message":"you are muted","temporary":true}}"#,
        )
        .unwrap_err();
        assert_eq!(
            (told.code.as_str(), told.message.as_str(), told.temporary),
            ("muted", "you are muted", true)
        );
        for (status, body, code, temporary) in [
            (400, r#"{"error":"no"}"#, "bad_request", false),
            (403, r#"{"error":{"code":""}}"#, "forbidden", false),
            (429, "", "rate_limited", true),
            (500, "<html>", "unavailable", true),
            (302, "", "unavailable", true),
        ] {
            let refused = answered(status, body).unwrap_err();
            assert_eq!(
                (refused.code.as_str(), refused.temporary),
                (code, temporary),
                "{refused:?}"
            );
            assert!(refused.message.contains(&status.to_string()), "{refused:?}");
        }
    }

    #[test]
    fn without_an_answer_it_is_told_whether_the_upstream_may_have_got_it() {
        let address = || String::from("internal:80");
        let within = Duration::from_secs(5);
        for (error, code, words) in [
            (
                ClientError::Timeout {
                    address: address(),
                    within,
                },
                "timeout",
                "within 5.0s; it may have got it",
            ),
            (
                ClientError::Connect {
                    address: address(),
                    why: String::new(),
                },
                "unavailable",
                "it did not get it",
            ),
            (
                ClientError::Broken {
                    address: address(),
                    why: String::new(),
                },
                "unavailable",
                "it may have got it",
            ),
            (
                ClientError::TooLarge {
                    address: address(),
                    limit: 7,
                },
                "too_large",
                "more than 7 bytes",
            ),
        ] {
            let refused = of(Err(error)).unwrap_err();
            assert!(
                refused.code == code && refused.message.contains(words),
                "{refused:?}"
            );
            assert!(!refused.message.contains("internal"), "{refused:?}");
        }
    }
}
