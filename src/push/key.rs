//! Digest of a message with an `Idempotency-Key`, and its refusal if the key had another body.
//!
//! The protocol between processes has no word for this refusal, so it is an empty list of statuses,
//! which no other answer uses. A process that does not know this meaning takes the list for a
//! missing answer, and so the outcome for unknown.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use switchboard_wire::peer::{Delivery, Message, Payload};

/// Creates the refusal of a message whose `Idempotency-Key` was used with another body.
pub fn refusal() -> Delivery {
    Delivery::Each(Vec::new())
}

/// Whether an answer is this refusal.
pub(super) fn is_refusal(delivery: &Delivery) -> bool {
    matches!(delivery, Delivery::Each(statuses) if statuses.is_empty())
}

/// Digest of the content for the client. It does not depend on the order of JSON fields, because a
/// service that encodes a message again may write them in another order.
pub fn digest(message: &Message) -> u64 {
    let JsonDigest(data) = match &message.data {
        // JSON that is nested too deeply to be parsed has the digest of its text.
        Payload::Json(text) => serde_json::from_slice(text).unwrap_or_else(|_| JsonDigest::of("unread", text)),
        Payload::Base64(text) => JsonDigest::of("base64", text),
    };
    JsonDigest::of("message", (data, &message.event)).0
}

/// Digest of a JSON value.
struct JsonDigest(u64);

impl JsonDigest {
    fn of(kind: &str, value: impl Hash) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one((kind, value)))
    }
}

impl<'de> Deserialize<'de> for JsonDigest {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Value)
    }
}

struct Value;

impl<'de> Visitor<'de> for Value {
    type Value = JsonDigest;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("any JSON")
    }

    fn visit_unit<E>(self) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("null", ()))
    }

    fn visit_bool<E>(self, value: bool) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("bool", value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("whole", i128::from(value)))
    }

    fn visit_i64<E>(self, value: i64) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("whole", i128::from(value)))
    }

    fn visit_f64<E>(self, value: f64) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("number", value.to_bits()))
    }

    fn visit_str<E>(self, value: &str) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("text", value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<JsonDigest, A::Error> {
        let mut digest = 0;
        while let Some(JsonDigest(item)) = items.next_element()? {
            digest = JsonDigest::of("item", (digest, item)).0;
        }
        Ok(JsonDigest::of("list", digest))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<JsonDigest, A::Error> {
        let mut digest = 0_u64;
        while let Some((JsonDigest(name), JsonDigest(value))) = fields.next_entry()? {
            // A sum does not depend on the order.
            digest = digest.wrapping_add(JsonDigest::of("field", (name, value)).0);
        }
        Ok(JsonDigest::of("object", digest))
    }
}
