//! Body of a batch of independent pushes, and the meaning of its answer for each of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use hyper::header::{HeaderValue, RETRY_AFTER};
use hyper::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Item, NoAnswer, Response, Target};
use crate::http_api::NoAnswerKind;

/// Header `Retry-After` of the API, which a result in a batch lacks.
const RETRY_AFTER_SECONDS: HeaderValue = HeaderValue::from_static("1");

/// JSON of an item: its receiver and key, and then the fields of its body.
pub(super) fn item(item: &Item<'_>) -> Vec<u8> {
    let (field, name) = match item.target {
        Target::User(name) => (r#"{"user":"#, name),
        Target::Connection(name) => (r#"{"connection":"#, name),
        Target::Topic(name) => (r#"{"topic":"#, name),
    };

    let mut json = Vec::new();
    let mut add = |field: &str, text: &str| {
        json.extend_from_slice(field.as_bytes());
        serde_json::to_writer(&mut json, text).expect("a text has a JSON form");
    };
    add(field, name);
    if let Some(key) = item.idempotency_key {
        add(r#","idempotency_key":"#, key);
    }

    json.push(b',');
    json.extend_from_slice(
        item.body
            .strip_prefix(b"{")
            .expect("the body of a push is an object"),
    );
    json
}

/// Body of a request with these items.
pub(super) fn body<'a>(items: impl Iterator<Item = &'a [u8]>) -> Bytes {
    let items = items.collect::<Vec<_>>().join(&b',');
    [br#"{"independent":["#.as_slice(), &items, b"]}"]
        .concat()
        .into()
}

/// Meaning of the answer to a batch, for the pushes without a result.
pub(super) enum Verdict {
    /// Nothing was pushed, and further batches would be refused, too.
    Refused,
    /// Nothing was pushed, and the key may still have room for some of the pushes.
    RateLimited,
    /// Failure of the API or the network, which each push would have met alone, too.
    Failed(Result<Response, NoAnswer>),
    /// Success without a result for each push.
    Unreadable(NoAnswer),
}

pub(super) fn verdict(answer: Result<Response, NoAnswer>) -> Verdict {
    match &answer {
        Ok(whole) if whole.status.is_success() => {
            let why =
                "the answer to a batch can't be read; does the address belong to Switchboard?";
            Verdict::Unreadable(NoAnswer::new(NoAnswerKind::Other, why))
        }
        Ok(whole) if whole.status == StatusCode::TOO_MANY_REQUESTS => Verdict::RateLimited,
        Ok(whole) if !whole.status.is_server_error() => Verdict::Refused,
        _ => Verdict::Failed(answer),
    }
}

#[derive(Deserialize)]
struct Head {
    status: u16,
    index: usize,
}

/// Reads a line with the result of one push.
pub(super) fn indexed_result(line: &Bytes) -> Option<(usize, Response)> {
    let head: Head = serde_json::from_slice(line).ok()?;
    Some((head.index, single(line.clone(), head.status)?))
}

/// Answer of the single route, from a result of a batch.
fn single(result: Bytes, status: u16) -> Option<Response> {
    let status = StatusCode::from_u16(status).ok()?;
    let mut headers = HeaderMap::new();
    if status.is_success() {
        return Some(Response {
            status,
            headers,
            body: result,
        });
    }

    if matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    ) {
        headers.insert(RETRY_AFTER, RETRY_AFTER_SECONDS);
    }

    // Callers see all fields of an error.
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_slice(&result).ok()?;
    fields.remove("status");
    fields.remove("index");
    Some(Response {
        status,
        headers,
        body: serde_json::to_vec(&fields).ok()?.into(),
    })
}
