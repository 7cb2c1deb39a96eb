//! Envelope of goim's answers: `{"code":0,"message":"","data":…}`.

use std::io::{self, Write};

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::Formatter;
use switchboard_wire::http::ErrorBody;

use crate::Error;

/// Content type of most answers.
pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");

/// Content type of refused arguments. goim does not set one, and Go detects plain text.
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Value of the field `code`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(into = "i32")]
pub(crate) enum Code {
    Done,
    RequestError,
    ServerError,
}

impl From<Code> for i32 {
    fn from(code: Code) -> Self {
        match code {
            Code::Done => 0,
            Code::RequestError => -400,
            Code::ServerError => -500,
        }
    }
}

/// Body of an answer.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Envelope<'a, T> {
    /// 0: done; -400: invalid request; -500: the directory can't answer.
    #[schemars(with = "i32")]
    code: Code,
    /// Reason of a failure.
    message: &'a str,
    /// Result, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<T>,
}

/// Body of an error that goim does not have, such as a missing key. Programs that know goim read
/// `code`, where a missing field would mean success.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "GoimError")]
pub(crate) struct EnvelopedError {
    /// -400 or -500.
    #[schemars(with = "i32")]
    code: Code,
    /// The same message as in `error`.
    message: String,
    #[serde(flatten)]
    error: ErrorBody,
}

/// Refusal of a request.
#[derive(Debug)]
pub(super) enum Refusal {
    /// Invalid parameters, with the message of goim.
    Arguments(String),
    /// Error that all routes of the API can have.
    Api(Error),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Api(error)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        match self {
            Self::Arguments(why) => {
                let body = Envelope::<()> {
                    code: Code::RequestError,
                    message: &why,
                    data: None,
                };
                let headers = [(header::CONTENT_TYPE, TEXT)];
                (StatusCode::BAD_REQUEST, headers, json(&body)).into_response()
            }
            Self::Api(error) => error.into_response(),
        }
    }
}

/// Answer with data, or without.
pub(super) fn done<T: Serialize>(data: Option<T>) -> Response {
    ok(&Envelope {
        code: Code::Done,
        message: "",
        data,
    })
}

/// Answer to a request that failed, which has the status 200 in goim.
pub(super) fn failed(code: Code, message: &str) -> Response {
    ok(&Envelope::<()> {
        code,
        message,
        data: None,
    })
}

/// Answer to a read that the directory can't answer.
pub(super) fn unanswered(error: Error) -> Response {
    failed(Code::ServerError, &error.into_body().error.message)
}

fn ok<T: Serialize>(body: &Envelope<'_, T>) -> Response {
    (StatusCode::OK, [(header::CONTENT_TYPE, JSON)], json(body)).into_response()
}

/// Puts an error of the API into the envelope.
pub(crate) fn enclose_error(response: Response) -> Response {
    let Some(error) = response.extensions().get::<Error>() else {
        return response;
    };
    let error = error.clone().into_body();

    let (mut parts, _) = response.into_parts();
    parts.headers.insert(header::CONTENT_TYPE, JSON);
    parts.headers.remove(header::CONTENT_LENGTH);

    let code = if parts.status.is_client_error() {
        Code::RequestError
    } else {
        Code::ServerError
    };
    let body = json(&EnvelopedError {
        code,
        message: error.error.message.clone(),
        error,
    });
    Response::from_parts(parts, body.into())
}

/// Writes JSON as Go does: characters that are special in HTML are escaped.
fn json(body: &impl Serialize) -> Vec<u8> {
    let mut text = Vec::new();
    body.serialize(&mut Serializer::with_formatter(&mut text, GoFormatter))
        .expect("bodies of ours have a JSON form");
    text
}

struct GoFormatter;

impl Formatter for GoFormatter {
    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        let is_special = |c: char| matches!(c, '<' | '>' | '&' | '\u{2028}' | '\u{2029}');
        for part in fragment.split_inclusive(is_special) {
            if let Some((at, last)) = part.char_indices().next_back()
                && is_special(last)
            {
                write!(writer, "{}\\u{:04x}", &part[..at], u32::from(last))?;
            } else {
                writer.write_all(part.as_bytes())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_written_as_go_writes_it() {
        let text = |text: &str| String::from_utf8(json(&text)).unwrap();
        assert_eq!(text("a<b>&'c'\"\n"), r#""a\u003cb\u003e\u0026'c'\"\n""#);
        assert_eq!(text("\u{2028}ü&&"), "\"\\u2028ü\\u0026\\u0026\"");
        let of = |data: Option<Option<u8>>| {
            json(&Envelope {
                code: Code::Done,
                message: "",
                data,
            })
        };
        assert_eq!(of(None), br#"{"code":0,"message":""}"#);
        assert_eq!(of(Some(None)), br#"{"code":0,"message":"","data":null}"#);
    }
}
