//! Envelopes of other products' publishers: socket.io's emitter, and goim's logic.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use rmpv::Value as Packed;
use serde_json::{Value, json};
use switchboard_client::apis::encoded;

use crate::receiver::{Destination, Receiver, Requests};

/// Maximum nesting of MessagePack, as its decoder counts: two for each array or map.
const DEPTH_MAX: usize = 256;

/// Reason why bytes are no packet of socket.io's emitter.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SocketIoError {
    #[error(transparent)]
    Decode(#[from] rmpv::decode::Error),
    #[error("a text is no UTF-8")]
    InvalidText,
    #[error("it has an extension type, such as a Date; send it as a text")]
    Extension,
    #[error("it has no event")]
    NoEvent,
}

/// Reason why a record of goim can't be pushed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GoimError {
    #[error("it is no PushMsg of goim: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("it is a PushMsg of goim without keys, or without a room such as live://1000")]
    NoReceiver,
}

/// Packet of socket.io's emitter as an object with `event`, `data`, `rooms`, `except` and
/// `namespace`.
pub(crate) fn socket_io(mut bytes: &[u8]) -> Result<Value, SocketIoError> {
    let packed = rmpv::decode::read_value_with_max_depth(&mut bytes, DEPTH_MAX)?;
    let envelope = unpacked(packed)?;
    let packet = &envelope[1];
    let options = &envelope[2];

    let (event, data) = match packet["data"].as_array().map(Vec::as_slice) {
        Some([event]) => (event, Value::Null),
        Some([event, data]) => (event, data.clone()),
        Some([event, data @ ..]) => (event, json!(data)),
        _ => return Err(SocketIoError::NoEvent),
    };

    // The emitter writes an empty list for a packet without rooms, or without exceptions.
    let listed = |name: &str| Some(&options[name]).filter(|list| **list != json!([]));
    Ok(json!({
        "event": event,
        "data": data,
        "rooms": listed("rooms"),
        "except": listed("except"),
        "namespace": packet["nsp"],
    }))
}

fn unpacked(value: Packed) -> Result<Value, SocketIoError> {
    let text = |text: rmpv::Utf8String| text.into_str().ok_or(SocketIoError::InvalidText);
    Ok(match value {
        Packed::Nil => Value::Null,
        // The extension 0 is JavaScript's `undefined` in some versions of the encoder.
        Packed::Ext(0, bytes) if bytes == [0] => Value::Null,
        Packed::Ext(..) => return Err(SocketIoError::Extension),
        Packed::Boolean(value) => json!(value),
        Packed::Integer(value) => value
            .as_i64()
            .map_or_else(|| json!(value.as_u64()), Value::from),
        Packed::F32(value) => json!(value),
        Packed::F64(value) => json!(value),
        Packed::String(value) => json!(text(value)?),
        Packed::Binary(bytes) => json!({ "data_b64": STANDARD.encode(bytes) }),
        Packed::Array(items) => items.into_iter().map(unpacked).collect::<Result<_, _>>()?,
        Packed::Map(pairs) => {
            let pair = |(name, value)| match name {
                Packed::String(name) => Ok((text(name)?, unpacked(value)?)),
                other => Ok((other.to_string(), unpacked(value)?)),
            };
            let fields: Result<_, SocketIoError> = pairs.into_iter().map(pair).collect();
            Value::Object(fields?)
        }
    })
}

/// Record `PushMsg` of goim. Its field 4 names a comet, which means nothing here.
#[derive(prost::Message)]
struct GoimRecord {
    /// 0: to keys; 1: to a room; 2: to everybody.
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(int32, tag = "2")]
    operation: i32,
    #[prost(int32, tag = "3")]
    speed: i32,
    #[prost(string, tag = "5")]
    room: String,
    #[prost(string, repeated, tag = "6")]
    keys: Vec<String>,
    #[prost(bytes = "vec", tag = "7")]
    message: Vec<u8>,
}

/// Path of [`goim`] whose answer waits for no socket.
pub(crate) fn goim_without_wait(path: &str) -> String {
    path.replacen("?outcome=1&", "?outcome=queued&", 1)
}

/// Record of goim as requests to its HTTP routes.
pub(crate) fn goim(bytes: &[u8]) -> Result<Requests, GoimError> {
    let record = GoimRecord::decode(bytes)?;

    let path = |route: &str, query: &str| {
        format!(
            "/goim/push/{route}?outcome=1&operation={}&{query}",
            record.operation
        )
    };
    let to_key = |key: &String| Destination {
        receiver: Receiver::User(key.as_str().into()),
        path: path("keys", &format!("keys={}", encoded(key))),
    };
    let destinations = match (record.kind, record.room.split_once("://")) {
        (0, _) if !record.keys.is_empty() => record.keys.iter().map(to_key).collect(),
        (1, Some((kind, room))) => {
            let query = format!("type={}&room={}", encoded(kind), encoded(room));
            vec![Destination {
                receiver: Receiver::Topic(record.room.as_str().into()),
                path: path("room", &query),
            }]
        }
        (2, _) => vec![Destination {
            receiver: Receiver::Everybody,
            path: path("all", &format!("speed={}", record.speed)),
        }],
        _ => return Err(GoimError::NoReceiver),
    };

    Ok(Requests {
        destinations,
        body: record.message,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_goim_becomes_requests_to_its_routes() {
        let paths = |bytes: &[u8]| {
            goim(bytes).map(|pushes| {
                pushes
                    .destinations
                    .into_iter()
                    .map(|destination| destination.path)
                    .collect::<Vec<_>>()
            })
        };
        let keys = b"\x10\xe8\x07\x22\x02c1\x32\x01a\x32\x03b&c\x3a\x02hi";
        let start = "/goim/push/keys?outcome=1&operation=1000";
        assert_eq!(
            paths(keys).unwrap(),
            [format!("{start}&keys=a"), format!("{start}&keys=b%26c")]
        );
        assert_eq!(goim(keys).unwrap().body, b"hi");
        let room = paths(b"\x08\x01\x10\x07\x2a\x08live://1").unwrap();
        assert_eq!(
            room,
            ["/goim/push/room?outcome=1&operation=7&type=live&room=1"]
        );
        assert_eq!(
            paths(b"\x08\x02\x10\x07\x18\x05").unwrap(),
            ["/goim/push/all?outcome=1&operation=7&speed=5"]
        );
        assert!(matches!(paths(b"{\"a\":1}"), Err(GoimError::Decode(_))));
        assert!(matches!(paths(b""), Err(GoimError::NoReceiver)));
    }

    #[test]
    fn any_bytes_are_read_or_refused() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..5000 {
            let bytes: Vec<u8> = (0..rng.usize(..24)).map(|_| rng.u8(..)).collect();
            assert!(socket_io(&bytes).is_err());
            drop(goim(&bytes));
        }
        assert!(matches!(
            socket_io(&vec![0x91; 100_000]),
            Err(SocketIoError::Decode(
                rmpv::decode::Error::DepthLimitExceeded
            ))
        ));
    }
}
