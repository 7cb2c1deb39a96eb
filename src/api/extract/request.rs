//! Parsing of paths, queries and `If-Match` headers.

use std::convert::Infallible;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, Request};
use axum::http::header::IF_MATCH;
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;
use switchboard_directory::limits::{
    NAME_BYTES_MAX, USER_BYTES_MAX, is_name, is_optional_name, is_user,
};
use switchboard_directory::{ConnectionId, Epoch, scope};
use switchboard_push::trace::Trace;

use super::Admitted;
use crate::spelling::start_of;
use crate::{ApiLimits, Error};

pub(crate) use super::body::{
    JsonText, json, json_in_app, json_of_session, json_or_default, json_text, no_fields, raw,
};
pub(crate) use super::strict::check;

/// Parameter of a path, percent-decoded.
#[derive(Debug)]
pub(crate) struct Segment(String);

impl<S: Send + Sync> FromRequestParts<S> for Segment {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        Self::of(Admitted::of(&parts.extensions)?.route, &parts.uri)
    }
}

impl From<String> for Segment {
    fn from(decoded: String) -> Self {
        Self(decoded)
    }
}

impl Segment {
    /// Finds the parameter of a route in a path that matches it.
    pub(crate) fn of(route: &str, uri: &Uri) -> Result<Self, Error> {
        let start = route.bytes().position(|byte| byte == b'{');
        let start = start.ok_or_else(|| Error::bad_request("path: it names nothing"))?;
        let rest = &uri.path()[start..];
        let end = rest.bytes().position(|byte| byte == b'/');
        let encoded = &rest[..end.unwrap_or(rest.len())];

        match percent_decode_str(encoded).decode_utf8() {
            // Browsers and proxies remove the segments `.` and `..`, also encoded ones. A tab
            // protects them, and is part of no name.
            Ok(text) if matches!(&*text, ".\t" | "..\t") => Ok(Self(text.trim_end().to_owned())),
            Ok(text) => Ok(Self(text.into_owned())),
            Err(_) => {
                let name = route[start + 1..].split('}').next().unwrap_or_default();
                Err(Error::bad_request(format!(
                    "path: Invalid URL: Invalid UTF-8 in `{name}`"
                )))
            }
        }
    }

    /// Parses the segment as a connection id. Ids are opaque to callers, so a text of another form
    /// is not an error: it names no connection (`None`).
    pub(crate) fn connection(&self) -> Result<Option<ConnectionId>, Error> {
        connection(&self.0)
    }

    /// Parses the segment as a session id; `None` if it names none.
    pub(crate) fn session(&self) -> Option<Epoch> {
        self.number("s-")
    }

    /// Parses the segment as another id, which consists of `prefix` and a number; `None` if it
    /// names none.
    pub(crate) fn number(&self, prefix: &str) -> Option<u64> {
        let digits = self.0.strip_prefix(prefix)?;
        let canonical = digits.bytes().all(|b| b.is_ascii_digit())
            && (digits.len() == 1 || !digits.starts_with('0'));
        if canonical { digits.parse().ok() } else { None }
    }

    /// Text of the segment.
    pub(crate) fn text(&self) -> &str {
        &self.0
    }
}

/// Checks a name. `field` names its place in the request.
pub(crate) fn name(field: impl Display, text: &str) -> Result<Arc<str>, Error> {
    if is_name(text) {
        Ok(text.into())
    } else {
        Err(no_name(field, text, 1..=NAME_BYTES_MAX))
    }
}

/// Error for an invalid name.
fn no_name(field: impl Display, text: &str, bytes: RangeInclusive<usize>) -> Error {
    let why = match text.len() {
        0 => String::from("empty"),
        length if length > *bytes.end() => format!("{length} bytes"),
        _ => format!("{text:?} has a control character"),
    };
    let rule = format!(
        "{} to {} bytes of text without control characters",
        bytes.start(),
        bytes.end()
    );
    Error::bad_request(format!("{field}: {why}; expected {rule}"))
}

/// Like [`name`], for a name that may be empty.
pub(crate) fn optional_name(field: impl Display, text: &str) -> Result<Arc<str>, Error> {
    if is_optional_name(text) {
        Ok(text.into())
    } else {
        Err(no_name(field, text, 0..=NAME_BYTES_MAX))
    }
}

/// Checks a topic of an app.
pub(crate) fn check_topic(field: impl Display, app: Option<&str>, text: &str) -> Result<(), Error> {
    if scope::is_topic(app, text) {
        Ok(())
    } else {
        Err(no_name(field, text, 1..=scope::topic_bytes_max(app)))
    }
}

/// Checks a user id.
pub(crate) fn check_user(field: impl Display, text: &str) -> Result<(), Error> {
    if is_user(text) {
        Ok(())
    } else {
        Err(no_name(field, text, 1..=USER_BYTES_MAX))
    }
}

/// Checks the id of a directory node.
pub(crate) fn check_node_id(field: &str, id: u64) -> Result<(), Error> {
    if id > 0 {
        Ok(())
    } else {
        Err(Error::bad_request(format!(
            "{field}: 0 is no node id; they begin with 1"
        )))
    }
}

/// Parses a session id in the field `name`.
pub(crate) fn session(name: &str, id: &str) -> Result<Epoch, Error> {
    let refused = || {
        Error::bad_request(format!(
            "{name}: {:?} is not a session id, such as s-812",
            start_of(id)
        ))
    };
    Segment(id.to_owned()).session().ok_or_else(refused)
}

/// Parses a connection id; `None` if the text names no connection.
pub(crate) fn connection(text: &str) -> Result<Option<ConnectionId>, Error> {
    if text.len() > NAME_BYTES_MAX {
        let bytes = text.len();
        return Err(Error::bad_request(format!(
            "connection: {bytes} bytes; an id has at most {NAME_BYTES_MAX}"
        )));
    }
    Ok(text.parse().ok())
}

/// Parses the connection ids in the field `name`.
pub(crate) fn connections(name: &str, ids: &[String]) -> Result<Vec<ConnectionId>, Error> {
    let id = |text: &String| {
        let refused = || {
            Error::bad_request(format!(
                "{name}: {:?} is not a connection id, such as c-812-7",
                start_of(text)
            ))
        };
        text.parse().map_err(|_| refused())
    };
    ids.iter().map(id).collect()
}

/// Checks the list of devices of a request. Without one the result is empty, which stands for all.
pub(crate) fn devices(devices: Option<&[String]>) -> Result<Vec<Arc<str>>, Error> {
    let Some(devices) = devices else {
        return Ok(Vec::new());
    };
    if devices.is_empty() {
        return Err(Error::bad_request(
            "devices: the list is empty; name a device, or leave the field out for all of them",
        ));
    }

    let device =
        |(index, device): (usize, &String)| optional_name(format_args!("devices[{index}]"), device);
    devices.iter().enumerate().map(device).collect()
}

/// Parses `If-Match: "<number>"`; `None` for `*`, which matches any. `what` describes the number.
pub(crate) fn if_match<T: FromStr>(headers: &HeaderMap, what: &str) -> Result<Option<T>, Error> {
    let Some(value) = headers.get(IF_MATCH) else {
        return Ok(None);
    };
    let text = value.to_str().unwrap_or_default().trim();
    if text == "*" {
        return Ok(None);
    }

    let digits = text
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
        .unwrap_or(text);
    let refused = || {
        Error::bad_request(format!(
            "If-Match: {text:?} is not the {what}, a number in quotes"
        ))
    };
    digits.parse().map(Some).map_err(|_| refused())
}

/// Wait from the request, or the default `otherwise`.
pub(crate) fn wait(
    asked: Option<u64>,
    otherwise: Duration,
    limits: &ApiLimits,
) -> Result<Duration, Error> {
    let wait = asked.map_or(otherwise, Duration::from_millis);
    if wait > limits.timeout_max {
        let max_ms = limits.timeout_max.as_millis();
        return Err(not_within("timeout_ms", wait.as_millis(), 0, max_ms));
    }
    Ok(wait)
}

/// Error for a number outside its limits.
pub(crate) fn not_within(
    field: &str,
    value: impl Display,
    min: impl Display,
    max: impl Display,
) -> Error {
    Error::bad_request(format!("{field}: {value} is not within {min} to {max}"))
}

/// Query of a request. Invalid values are refused here, unknown names before that by
/// [`crate::middleware::parameters`].
#[derive(Debug, Default)]
pub(crate) struct Query {
    /// Target of the request, if its query needs no decoding.
    plain: Option<PathAndQuery>,
    decoded: Vec<(String, String)>,
}

impl<S: Send + Sync> FromRequestParts<S> for Query {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(&parts.uri))
    }
}

impl Query {
    pub(crate) fn of(uri: &Uri) -> Self {
        match uri.query() {
            None => Self::default(),
            Some(query) if query.contains(['%', '+']) => Self::parse(query),
            Some(_) => Self {
                plain: uri.path_and_query().cloned(),
                decoded: Vec::new(),
            },
        }
    }

    /// Decodes a query without its `?`.
    pub(crate) fn parse(text: &str) -> Self {
        let pairs = form_urlencoded::parse(text.as_bytes());
        Self {
            plain: None,
            decoded: pairs.into_owned().collect(),
        }
    }

    /// All names with their values.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        let plain = self
            .plain
            .iter()
            .filter_map(PathAndQuery::query)
            .flat_map(|query| query.split('&'));
        let plain = plain
            .filter(|pair| !pair.is_empty())
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        plain.chain(self.decoded.iter().map(|(name, value)| (&**name, &**value)))
    }

    /// All values of `name`, also empty ones.
    pub(crate) fn values<'q>(&'q self, name: &str) -> impl Iterator<Item = &'q str> {
        self.pairs()
            .filter(move |(other, _)| *other == name)
            .map(|(_, value)| value)
    }

    /// Value of `name`, unless it is absent or empty.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.values(name).find(|value| !value.is_empty())
    }

    /// Parsed value of `name`.
    pub(crate) fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Error> {
        let Some(text) = self.text(name) else {
            return Ok(None);
        };
        text.parse()
            .map(Some)
            .map_err(|error| Error::bad_request(format!("{name}: {text:?} can't be used: {error}")))
    }

    /// Number of entries per page: the requested one, or `page`.
    pub(crate) fn limit(&self, page: usize, page_max: usize) -> Result<usize, Error> {
        let limit = self.parsed("limit")?.unwrap_or(page.min(page_max));
        if limit == 0 || limit > page_max {
            return Err(not_within("limit", limit, 1, page_max));
        }
        Ok(limit)
    }

    /// Value of `name` in milliseconds.
    pub(crate) fn millis(&self, name: &str) -> Result<Option<Duration>, Error> {
        let Some(text) = self.text(name) else {
            return Ok(None);
        };

        let refused = || {
            Error::bad_request(format!(
                "{name}: {text:?} is not a whole number of milliseconds"
            ))
        };
        text.parse()
            .map(|ms| Some(Duration::from_millis(ms)))
            .map_err(|_| refused())
    }
}

/// Id of a request; an extension of those that the audit log may report.
#[derive(Debug, Clone)]
pub(crate) struct RequestId(pub(crate) axum::http::HeaderValue);

impl RequestId {
    pub(crate) fn text(&self) -> &str {
        self.0
            .to_str()
            .expect("an id has only visible ASCII characters")
    }
}

/// Trace context of a request, if its caller has sent one.
pub(crate) fn trace(request: &Request) -> Option<Arc<Trace>> {
    request.extensions().get().cloned()
}
