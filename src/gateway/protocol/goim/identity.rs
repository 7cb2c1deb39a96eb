//! Authentication message of a client: a JSON object, read by the rules of Go, as in goim. Names
//! match in any case, `null` counts as missing, and the last of several fields counts.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Identity and wishes of a client. Missing texts are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Identity {
    /// User; 0 for an anonymous client.
    pub(super) mid: i64,
    /// Name of the connection, unique in the cluster.
    pub(super) key: String,
    pub(super) room: String,
    /// Operations that the client wants.
    pub(super) accepts: Vec<i32>,
}

/// Fault of an authentication message.
#[derive(Debug, thiserror::Error)]
pub(super) enum IdentityError {
    #[error("the authentication is no JSON object: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the field {name:?} of the authentication is {expected}")]
    Field {
        name: String,
        expected: &'static str,
    },
}

impl Identity {
    /// Reads an authentication message.
    pub(super) fn read(body: &[u8]) -> Result<Self, IdentityError> {
        let text = String::from_utf8_lossy(body);
        let fields: Option<Fields<'_>> = serde_json::from_str(&text)?;

        let mut identity = Self::default();
        for (name, value) in fields.map(|fields| fields.0).unwrap_or_default() {
            if value != "null" {
                identity
                    .set(&name, value)
                    .map_err(|expected| IdentityError::Field { name, expected })?;
            }
        }
        Ok(identity)
    }

    /// Sets a field. The error is the kind of value that it needs.
    fn set(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let text = || serde_json::from_str::<String>(value).map_err(|_| "a text");
        match name.to_ascii_lowercase().as_str() {
            // Only digits are an integer for Go, and `5.0` is none.
            "mid" => self.mid = value.parse().map_err(|_| "an integer of 64 bits")?,
            "key" => self.key = text()?,
            "room_id" => self.room = text()?,
            // The value is unused, but Go refuses another type.
            "platform" => drop(text()?),
            "accepts" => self.accepts = operations(value).ok_or("a list of integers of 32 bits")?,
            _ => {}
        }
        Ok(())
    }
}

fn operations(value: &str) -> Option<Vec<i32>> {
    let items: Vec<&RawValue> = serde_json::from_str(value).ok()?;
    items
        .iter()
        .map(|item| {
            // Go leaves the zero value in place of `null`.
            if item.get() == "null" {
                Some(0)
            } else {
                item.get().parse().ok()
            }
        })
        .collect()
}

/// Fields of a JSON object with the texts of their values, in their order.
struct Fields<'a>(Vec<(String, &'a str)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct FieldsVisitor;

        impl<'de> Visitor<'de> for FieldsVisitor {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
                let mut fields = Vec::new();
                while let Some((name, value)) = map.next_entry::<String, &'de RawValue>()? {
                    fields.push((name, value.get()));
                }
                Ok(Fields(fields))
            }
        }

        deserializer.deserialize_map(FieldsVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authentication_is_read_by_the_rules_of_go() {
        let full = br#"{"mid":123,"key":"device-1","room_id":"live://1000","platform":"web","accepts":[1000,1001]}"#;
        let meant = Identity {
            mid: 123,
            key: String::from("device-1"),
            room: String::from("live://1000"),
            accepts: vec![1000, 1001],
        };
        assert_eq!(Identity::read(full).unwrap(), meant);
        for (body, mid, key) in [
            (&br#" {"MID":-7,"Key":"a","more":{"x":[1]}} "#[..], -7, "a"),
            (
                br#"{"mid":1,"Mid":2,"mid":null,"key":null,"accepts":null}"#,
                2,
                "",
            ),
            (b"{\"key\":\"\xff\"}", 0, "\u{fffd}"),
            (b"null", 0, ""),
            (b"{}", 0, ""),
        ] {
            let read = Identity::read(body).unwrap();
            assert_eq!((read.mid, read.key.as_str()), (mid, key), "{read:?}");
        }
    }

    #[test]
    fn an_unreadable_authentication_is_refused_with_the_reason() {
        for (body, why) in [
            ("", "no JSON object"),
            ("hello", "no JSON object"),
            ("[]", "no JSON object"),
            ("{} {}", "no JSON object"),
            (
                r#"{"mid":"123"}"#,
                "\"mid\" of the authentication is an integer",
            ),
            (r#"{"mid":5.0}"#, "an integer"),
            (r#"{"mid":9223372036854775808}"#, "an integer"),
            (r#"{"key":1}"#, "a text"),
            (r#"{"platform":1}"#, "a text"),
            (r#"{"accepts":[1e3]}"#, "a list"),
            (r#"{"accepts":"1000"}"#, "a list"),
        ] {
            let refused = Identity::read(body.as_bytes()).unwrap_err().to_string();
            assert!(refused.contains(why), "{body}: {refused}");
        }
    }
}
