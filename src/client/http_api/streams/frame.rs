//! Frame for the request to a route, and the route's response for a frame.

use std::io::Write;

use bytes::Bytes;
use hyper::header::{HeaderValue, RETRY_AFTER};
use hyper::{HeaderMap, StatusCode};

use crate::http_api::{ApiRequest, Response, To};

/// The only header of a request that a frame can express.
pub(in crate::http_api) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Maximum size of a frame, in bytes. A larger one would hold up its neighbours.
const FRAME_BYTES_MAX: usize = 16 << 10;

/// Room for the field names of a frame, in bytes.
const NAMES_BYTES: usize = 96;

/// Maximum size of the beginning of a frame with its id, in bytes.
const ID_BYTES_MAX: usize = r#"{"id":18446744073709551615,"#.len();

/// Header `Retry-After` of the API, which a frame lacks.
const RETRY_AFTER_SECONDS: HeaderValue = HeaderValue::from_static("1");

/// Operation of a request, with the name that the request has in its path.
#[derive(Debug, Clone, Copy)]
pub(in crate::http_api) enum Subject<'a> {
    /// Lookup of a user.
    User(&'a str),
    /// Lookup of the users in the body.
    Users,
    /// Lookup of a connection.
    Connection(&'a str),
    /// Push, whose body is a JSON object with at least one field.
    Push(To<'a>),
}

/// JSON of a frame after its `id`, which depends on the stream.
#[derive(Debug)]
pub(super) struct Frame(Vec<u8>);

impl Frame {
    /// Translates a request; `None` if the request needs its route.
    pub(super) fn new(subject: Subject<'_>, call: &ApiRequest) -> Option<Self> {
        let key = match call.headers.get(IDEMPOTENCY_KEY) {
            Some(key) => Some(str::from_utf8(key.as_bytes()).ok()?),
            None => None,
        };
        let has_other_headers = call.headers.len() > usize::from(key.is_some());
        // A header loses its outer spaces, but a field would keep them.
        let is_key_padded = key.is_some_and(|key| key.trim_ascii() != key);
        let size = call.path.len() + call.body.len() + key.map_or(0, str::len);
        if has_other_headers || is_key_padded || size > FRAME_BYTES_MAX {
            return None;
        }

        let mut frame = Self(Vec::with_capacity(size + NAMES_BYTES));
        frame.add(match subject {
            Subject::Push(_) => r#""type":"push","independent":true"#,
            _ => r#""type":"lookup""#,
        });
        if let Some((_, query)) = call.path.split_once('?') {
            frame.add_field(r#","query":"#, query);
        }

        frame.add(r#","body":{"#);
        frame.add_subject(subject)?;
        if let Some(key) = key {
            frame.add_field(r#","idempotency_key":"#, key);
        }
        match (subject, str::from_utf8(&call.body).ok()?.strip_prefix('{')) {
            (Subject::Users, Some(fields)) => frame.add(fields),
            (_, Some(fields)) => {
                frame.add(",");
                frame.add(fields);
            }
            (_, None) => frame.add("}"),
        }
        frame.add("}");

        (frame.size_max() <= FRAME_BYTES_MAX).then_some(frame)
    }

    /// Size with the longest id, in bytes.
    pub(super) fn size_max(&self) -> usize {
        ID_BYTES_MAX + self.0.len()
    }

    /// Appends the whole frame to a message.
    pub(super) fn write(&self, id: u64, message: &mut Vec<u8>) {
        write!(message, r#"{{"id":{id},"#).expect("a vector takes all bytes");
        message.extend_from_slice(&self.0);
    }

    /// Returns `None` for an empty name, whose path belongs to no route.
    fn add_subject(&mut self, subject: Subject<'_>) -> Option<()> {
        let (field, name) = match subject {
            Subject::User(user) | Subject::Push(To::User(user)) => (r#""user":"#, user),
            Subject::Connection(id) | Subject::Push(To::Connection(id)) => (r#""connection":"#, id),
            Subject::Push(To::Topic(topic)) => (r#""topic":"#, topic),
            Subject::Push(To::Everybody) => {
                self.add(r#""all":true"#);
                return Some(());
            }
            Subject::Users => return Some(()),
        };

        self.add_field(field, name);
        (!name.is_empty()).then_some(())
    }

    fn add(&mut self, json: &str) {
        self.0.extend_from_slice(json.as_bytes());
    }

    fn add_field(&mut self, field: &str, text: &str) {
        self.add(field);
        serde_json::to_writer(&mut self.0, text).expect("a text has a JSON form");
    }
}

/// Response of the route, from the fields of a frame.
pub(super) fn response(status: StatusCode, body: Bytes) -> Response {
    let mut headers = HeaderMap::new();
    if matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    ) {
        headers.insert(RETRY_AFTER, RETRY_AFTER_SECONDS);
    }

    Response {
        status,
        headers,
        body,
    }
}
