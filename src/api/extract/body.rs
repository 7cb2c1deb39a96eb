//! Request bodies: size limits, decoding, parsing.

use std::borrow::Cow;
use std::str::Utf8Error;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::{CONTENT_ENCODING, EXPECT};
use axum::http::{HeaderMap, StatusCode};
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use http_body_util::BodyExt;
use serde::de::{Deserialize, DeserializeOwned};
use serde_json::{Map, Value};
use switchboard_deadline::Deadline;
use switchboard_runtime::net::decode_text;
use switchboard_wire::http::{ErrorCode, InApp};

use super::body_budget::{BodyShare, ListBudget};
use super::unknown_names::UnknownNames;
use super::{Admitted, strict};
use crate::{ApiLimits, Error};

/// Maximum bytes to read and discard of a refused body, as a multiple of its limit. A client whose
/// connection is closed while it sends would not see the answer.
const DRAIN_FACTOR: usize = 16;

/// Parses a body as JSON, whatever its `Content-Type`.
pub(crate) fn json<T: DeserializeOwned>(
    request: Request,
    bytes_max: usize,
    limits: &ApiLimits,
) -> impl Future<Output = Result<T, Error>> {
    json_text(request, bytes_max, limits).map(|text| text?.parse())
}

/// Body in UTF-8, for a type that borrows from it.
pub(crate) struct JsonText {
    pub(crate) bytes: Bytes,
    bytes_max: usize,
    pub(crate) unknown: UnknownNames,
    budget: Option<ListBudget>,
}

impl JsonText {
    pub(crate) fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        parse(
            utf8(&self.bytes)?,
            self.bytes_max,
            &self.unknown,
            self.budget.as_ref(),
        )
    }
}

/// Reads a body that is to be parsed as JSON.
pub(crate) fn json_text(
    request: Request,
    bytes_max: usize,
    limits: &ApiLimits,
) -> impl Future<Output = Result<JsonText, Error>> {
    let unknown = unknown_names(&request);
    let budget = ListBudget::of(request.extensions());

    // Each `async fn` on the way would hold the request twice, and pushes pay for that size.
    bytes(request, bytes_max, limits).map(move |body| {
        let body = body?;
        // Every byte-order mark begins with such a byte.
        let bytes = if body.first() >= Some(&0xef) {
            text(&body)?.into_owned().into()
        } else {
            body
        };
        Ok(JsonText {
            bytes,
            bytes_max,
            unknown,
            budget,
        })
    })
}

/// Like [`json`], for the operations of a session. Their number has a limit of its own, and the
/// lists of other requests must not cost a session its lease.
pub(crate) async fn json_of_session<T: DeserializeOwned>(
    request: Request,
    limits: &ApiLimits,
) -> Result<T, Error> {
    let mut text = json_text(request, limits.batch_bytes_max, limits).await?;
    text.budget = None;
    text.parse()
}

/// Like [`json`], for an optional body.
pub(crate) async fn json_or_default<T: DeserializeOwned + Default>(
    request: Request,
    limits: &ApiLimits,
) -> Result<T, Error> {
    let unknown = unknown_names(&request);
    let bytes_max = limits.body_bytes_max;
    let budget = ListBudget::of(request.extensions());

    let body = bytes(request, bytes_max, limits).await?;
    let text = text(&body)?;
    if text.is_empty() {
        Ok(T::default())
    } else {
        parse(&text, bytes_max, &unknown, budget.as_ref())
    }
}

/// Reads the body of a route that takes none. Clients send an empty text, `null` or an empty object
/// in its place.
pub(crate) async fn no_fields(request: Request, limits: &ApiLimits) -> Result<(), Error> {
    #[derive(serde::Deserialize)]
    struct NoFields {}

    let unknown = unknown_names(&request);
    let body = bytes(request, limits.body_bytes_max, limits).await?;
    match text(&body)?.trim_ascii() {
        "" | "null" => Ok(()),
        text => parse(text, limits.body_bytes_max, &unknown, None).map(|NoFields {}| ()),
    }
}

/// Like [`json`], for a body that may name an app. The field is taken out first, because a
/// flattened type would hide unknown fields.
pub(crate) async fn json_in_app<T: DeserializeOwned>(
    request: Request,
    limits: &ApiLimits,
) -> Result<InApp<T>, Error> {
    let unknown = unknown_names(&request);
    let bytes_max = limits.body_bytes_max;
    let body = bytes(request, bytes_max, limits).await?;
    let text = text(&body)?;

    let mut fields: Map<String, Value> = serde_json::from_str(&text).unwrap_or_default();
    let Some(app) = fields.remove("app") else {
        return Ok(InApp::new(None, parse(&text, bytes_max, &unknown, None)?));
    };

    let app = serde_json::from_value(app).map_err(|_| Error::bad_request("app: not a string"))?;
    let other_fields = Value::Object(fields).to_string();
    let value = parse(&other_fields, bytes_max, &unknown, None)?;
    Ok(InApp { app, value })
}

fn unknown_names(request: &Request) -> UnknownNames {
    request
        .extensions()
        .get::<Admitted>()
        .map_or(UnknownNames::Refused, |admitted| admitted.unknown.clone())
}

/// Parses the text of a body, which must be a JSON object.
fn parse<'a, T: Deserialize<'a>>(
    body: &'a str,
    bytes_max: usize,
    unknown: &UnknownNames,
    budget: Option<&ListBudget>,
) -> Result<T, Error> {
    let parsed = strict::parse_body(body, bytes_max, unknown, budget)?;
    if body.trim_ascii_start().starts_with('{') {
        Ok(parsed)
    } else {
        Err(Error::bad_request("body: not a JSON object"))
    }
}

/// Decodes a body: UTF-8, or UTF-16 with a byte-order mark. The mark is removed.
pub(crate) fn text(body: &[u8]) -> Result<Cow<'_, str>, Error> {
    decode_text(body)
        .map_err(|error| Error::bad_request(format!("body: {error}; send JSON as UTF-8")))
}

fn utf8(text: &[u8]) -> Result<&str, Error> {
    let refused = |error: Utf8Error| {
        Error::bad_request(format!(
            "body: not UTF-8 from byte {} on; send JSON as UTF-8",
            error.valid_up_to()
        ))
    };
    std::str::from_utf8(text).map_err(refused)
}

/// Reads a body of at most `bytes_max` bytes, which must not be compressed.
fn bytes(
    request: Request,
    bytes_max: usize,
    limits: &ApiLimits,
) -> impl Future<Output = Result<Bytes, Error>> {
    let encoded = check_encoding(request.headers());
    read(request, encoded, bytes_max, limits)
}

/// Reads a body of at most `bytes_max` bytes unchanged, whatever the headers say about it.
pub(crate) async fn raw(
    request: Request,
    bytes_max: usize,
    limits: &ApiLimits,
) -> Result<Bytes, Error> {
    read(request, Ok(()), bytes_max, limits).await
}

/// Reads a body, or refuses it for the reason in `accepted`.
async fn read(
    request: Request,
    accepted: Result<(), Error>,
    bytes_max: usize,
    limits: &ApiLimits,
) -> Result<Bytes, Error> {
    let deadline = Deadline::after(limits.body_timeout);
    let asks_first = request.headers().contains_key(EXPECT);
    let (parts, mut body) = request.into_parts();
    let size = body
        .size_hint()
        .exact()
        .and_then(|size| usize::try_from(size).ok());

    let refused = match accepted {
        Err(refused) => Some(refused),
        Ok(()) if body.size_hint().lower() > bytes_max as u64 => Some(too_large(bytes_max)),
        Ok(()) => None,
    };
    if let Some(refused) = refused {
        // A client that sent `Expect: 100-continue` has not sent its body yet. Reading would
        // request it.
        if !asks_first {
            drain(body, bytes_max, deadline).await;
        }
        return Err(refused);
    }

    let mut read = BytesMut::new();
    loop {
        let frame = match deadline.limit(body.frame()).await {
            Ok(Some(Ok(frame))) => frame,
            Ok(Some(Err(error))) => {
                return Err(Error::bad_request(format!("body: broke off: {error}")));
            }
            Ok(None) => return Ok(read.freeze()),
            Err(_) => {
                let within = limits.body_timeout.as_secs_f32();
                let late = Error::new(
                    ErrorCode::Timeout,
                    format!("body: did not arrive within {within} s"),
                );
                return Err(late.status(StatusCode::REQUEST_TIMEOUT));
            }
        };
        let Ok(data) = frame.into_data() else {
            continue;
        };

        if read.len() + data.len() > bytes_max {
            drain(body, bytes_max, deadline).await;
            return Err(too_large(bytes_max));
        }
        if BodyShare::is_needed(read.len() + data.len())
            && let Err(refused) = Box::pin(BodyShare::cover(
                &parts,
                size.unwrap_or(bytes_max),
                deadline,
            ))
            .await
        {
            drain(body, bytes_max, Deadline::after(limits.body_timeout)).await;
            return Err(refused);
        }

        // A body that arrives in one piece needs no copy.
        if read.is_empty() && body.is_end_stream() {
            return Ok(data);
        }
        read.extend_from_slice(&data);
    }
}

async fn drain(mut body: Body, bytes_max: usize, deadline: Deadline) {
    let mut left = bytes_max.saturating_mul(DRAIN_FACTOR);
    while let Ok(Some(Ok(frame))) = deadline.limit(body.frame()).await {
        left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
        if left == 0 {
            break;
        }
    }
}

fn too_large(bytes_max: usize) -> Error {
    Error::too_large(format!(
        "body: larger than {bytes_max} bytes, the limit of this route"
    ))
    .with_limit("body_bytes")
}

/// Refuses compressed bodies, because their expanded size has no limit.
fn check_encoding(headers: &HeaderMap) -> Result<(), Error> {
    let encodings = headers
        .get_all(CONTENT_ENCODING)
        .iter()
        .flat_map(|value| value.as_bytes().split(|b| *b == b','));
    let mut encodings = encodings.map(<[u8]>::trim_ascii);
    let Some(other) =
        encodings.find(|name| !name.is_empty() && !name.eq_ignore_ascii_case(b"identity"))
    else {
        return Ok(());
    };

    let other = String::from_utf8_lossy(other);
    let why = format!(
        "Content-Encoding: {other:?} is not accepted; send the body as it is, without compression"
    );
    Err(Error::bad_request(why).status(StatusCode::UNSUPPORTED_MEDIA_TYPE))
}
