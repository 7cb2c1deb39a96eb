//! Digest of a message with an `Idempotency-Key`.
//!
//! Message stores keep the digest, so its values must never change. The algorithm is SipHash-1-3
//! with the key 0, and this file names every byte of its input. `DefaultHasher` and the trait
//! `Hash` would leave both to the version of Rust and to the processor.

use std::hash::Hasher;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use siphasher::sip::SipHasher13;
use switchboard_wire::delivery::{Message, Payload};

/// End of a text. UTF-8 never has this byte.
const TEXT_END: &[u8] = &[0xff];

/// Digest of the content for the client. It does not depend on the order of JSON fields, because a
/// service that encodes a message again may write them in another order.
pub fn digest(message: &Message) -> u64 {
    let JsonDigest(data) = match &message.data {
        // JSON that can't be parsed, such as deeply nested JSON, has the digest of its text.
        Payload::Json(text) => {
            serde_json::from_slice(text).unwrap_or_else(|_| JsonDigest::of_bytes("unread", text))
        }
        Payload::Base64(text) => JsonDigest::of_bytes("base64", text),
        binary @ Payload::Binary(_) => JsonDigest::of_bytes("base64", binary.text().as_bytes()),
    };

    let JsonDigest(digest) = match &message.event {
        None => JsonDigest::of_pair("message", data, 0),
        Some(event) => JsonDigest::of(
            "message",
            &[
                &data.to_le_bytes(),
                &1_u64.to_le_bytes(),
                event.as_bytes(),
                TEXT_END,
            ],
        ),
    };
    digest
}

/// Digest of a name, equal in all processes and never 0.
pub fn name_digest(name: &str) -> u32 {
    let JsonDigest(digest) = JsonDigest::of("name", &[name.as_bytes()]);
    (digest as u32).max(1)
}

/// Short substitute for the id of a message. Gateways exchange it when a client resumes.
pub fn id_digest(id: &str) -> [u8; 16] {
    siphasher::sip128::SipHasher13::new()
        .hash(id.as_bytes())
        .as_bytes()
}

/// Digest of a JSON value.
struct JsonDigest(u64);

impl JsonDigest {
    fn of(kind: &str, parts: &[&[u8]]) -> Self {
        let mut hasher = SipHasher13::new_with_keys(0, 0);
        hasher.write(kind.as_bytes());
        hasher.write(TEXT_END);
        for part in parts {
            hasher.write(part);
        }
        Self(hasher.finish())
    }

    fn of_bytes(kind: &str, bytes: &[u8]) -> Self {
        Self::of(kind, &[&(bytes.len() as u64).to_le_bytes(), bytes])
    }

    fn of_pair(kind: &str, first: u64, second: u64) -> Self {
        Self::of(kind, &[&first.to_le_bytes(), &second.to_le_bytes()])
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
        Ok(JsonDigest::of("null", &[]))
    }

    fn visit_bool<E>(self, value: bool) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("bool", &[&[u8::from(value)]]))
    }

    fn visit_u64<E>(self, value: u64) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("whole", &[&i128::from(value).to_le_bytes()]))
    }

    fn visit_i64<E>(self, value: i64) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("whole", &[&i128::from(value).to_le_bytes()]))
    }

    fn visit_f64<E>(self, value: f64) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("number", &[&value.to_le_bytes()]))
    }

    fn visit_str<E>(self, value: &str) -> Result<JsonDigest, E> {
        Ok(JsonDigest::of("text", &[value.as_bytes(), TEXT_END]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<JsonDigest, A::Error> {
        let mut digest = 0;
        while let Some(JsonDigest(item)) = items.next_element()? {
            digest = JsonDigest::of_pair("item", digest, item).0;
        }
        Ok(JsonDigest::of("list", &[&digest.to_le_bytes()]))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<JsonDigest, A::Error> {
        let mut digest = 0_u64;
        while let Some((JsonDigest(name), JsonDigest(value))) = fields.next_entry()? {
            // A sum does not depend on the order.
            digest = digest.wrapping_add(JsonDigest::of_pair("field", name, value).0);
        }
        Ok(JsonDigest::of("object", &[&digest.to_le_bytes()]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(data: Payload, event: Option<&str>) -> Message {
        let event = event.map(Into::into);
        Message {
            id: "k-1".into(),
            event,
            data,
            ..Message::default()
        }
    }

    /// The values are those that release 0.3.0 has stored.
    #[test]
    fn digests_keep_their_values() {
        let json = |text: &str| Payload::Json(text.to_owned().into());
        for (data, event, pinned) in [
            (json("null"), None, 0x5d5e_ed8c_6a09_051c),
            (json("null"), Some(""), 0x1336_1c70_efc2_ba67),
            (json("[true,false]"), Some("grüße"), 0x7ff5_f4be_db95_3cba),
            (
                json("[0,-1,18446744073709551615,-9223372036854775808]"),
                None,
                0x3d20_9683_a94e_ac32,
            ),
            (
                json("[1.0,-0.0,1e300,0.1234567890123456789,123456789012345678901234567890]"),
                None,
                0xe4ca_fb9f_727c_4c5c,
            ),
            (
                json(r#""a text of more than eight bytes, \u00fc""#),
                None,
                0x9d13_93ae_8efe_e0de,
            ),
            (
                json(r#"{"a":1,"b":{"c":[],"d":{}}}"#),
                Some("order"),
                0x2684_b1a6_e42e_d47d,
            ),
            (
                json(r#"{ "b": {"d":{}, "c":[]}, "a": 1 }"#),
                Some("order"),
                0x2684_b1a6_e42e_d47d,
            ),
            (json(r#""\ud83d""#), None, 0x4f33_875c_b2cf_a3a6),
            (
                json(&("[".repeat(200) + &"]".repeat(200))),
                None,
                0xf30a_000e_af2a_b916,
            ),
            (
                Payload::Base64("AAEC/w==".into()),
                Some("binary"),
                0xf4f1_f286_59cd_96b0,
            ),
        ] {
            let message = message(data, event);
            assert_eq!(digest(&message), pinned, "{message:?}");
        }
    }
}
