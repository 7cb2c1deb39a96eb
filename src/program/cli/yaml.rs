//! YAML with the values of a JSON text, in the same order.
//!
//! The library quotes every text that readers of YAML 1.1 or 1.2 take for something else, such as
//! `no` and `1e3`. The JSON is read one level at a time, because the metadata of a client may have
//! values that `serde_json::Value` refuses.

use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde::ser::{Error, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Maximum depth of objects and lists. Readers of YAML have such limits too, so a deeper part
/// becomes a text with its JSON.
const DEPTH_MAX: usize = 128;

/// First byte of a UTF-16 surrogate, as serde_json encodes one that lacks its other half.
const SURROGATE: u8 = 0xed;

/// Converts a JSON text. The result has no line end.
///
/// # Errors
/// When the text is not JSON.
pub(super) fn of_json(json: &[u8]) -> Result<String, serde_json::Error> {
    let options = serde_saphyr::ser_options! {
        compact_list_indent: false,
        // Each text stays on one line, for tools such as `grep`.
        prefer_block_scalars: false,
    };
    let root = Node {
        json: serde_json::from_slice(json)?,
        depth: 0,
    };

    let mut yaml =
        serde_saphyr::to_string_with_options(&root, options).map_err(serde_json::Error::custom)?;
    yaml.truncate(yaml.trim_end_matches('\n').len());
    Ok(yaml)
}

/// JSON value inside `depth` objects and lists.
struct Node<'a> {
    json: &'a RawValue,
    depth: usize,
}

impl<'a> Node<'a> {
    fn parse<T: Deserialize<'a>, E: Error>(&self) -> Result<T, E> {
        serde_json::from_str(self.json.get()).map_err(E::custom)
    }
}

impl Serialize for Node<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let text = self.json.get();
        let depth = self.depth + 1;

        match text.as_bytes().first() {
            Some(b'{' | b'[') if depth > DEPTH_MAX => to.serialize_str(text),
            Some(b'{') => {
                let Fields(fields) = self.parse::<_, S::Error>()?;
                let entry = |(Text(key), json)| (key, Node { json, depth });
                to.collect_map(fields.into_iter().map(entry))
            }
            Some(b'[') => {
                let items = self.parse::<Vec<&RawValue>, S::Error>()?;
                to.collect_seq(items.into_iter().map(|json| Node { json, depth }))
            }
            Some(b'"') => to.serialize_str(&self.parse::<Text, S::Error>()?.0),
            Some(b't' | b'f') => to.serialize_bool(text == "true"),
            Some(b'n') => to.serialize_unit(),
            _ => match text.parse::<i128>() {
                Ok(whole) => to.serialize_i128(whole),
                Err(_) => to.serialize_f64(text.parse::<f64>().map_err(S::Error::custom)?),
            },
        }
    }
}

/// JSON string. Half of a surrogate pair, as a client leaves it when it cuts an emoji, is no
/// character of YAML and becomes U+FFFD.
struct Text(String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Lossy;

        impl Visitor<'_> for Lossy {
            type Value = Text;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Text, E> {
                let mut text = String::new();
                for chunk in bytes.utf8_chunks() {
                    text.push_str(chunk.valid());
                    if chunk.invalid().starts_with(&[SURROGATE]) {
                        text.push(char::REPLACEMENT_CHARACTER);
                    }
                }
                Ok(Text(text))
            }
        }

        from.deserialize_bytes(Lossy)
    }
}

/// Fields of an object, in order.
struct Fields<'a>(Vec<(Text, &'a RawValue)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct InOrder;

        impl<'de> Visitor<'de> for InOrder {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Fields(fields))
            }
        }

        from.deserialize_map(InOrder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yaml(json: &str) -> String {
        of_json(json.as_bytes()).unwrap()
    }

    #[test]
    fn objects_and_lists_keep_their_order() {
        let json = r#"{"b":[{"id":"gw-1","up":true},{"id":"gw 2","x":null}],"a":{"k":1,"m":{}},"l":[[1,2],[]]}"#;
        let expected = "b:\n  - id: gw-1\n    up: true\n  - id: gw 2\n    x: null\na:\n  k: 1\n  m: {}\nl:\n  - - 1\n    - 2\n  - []";
        assert_eq!(yaml(json), expected);
        assert_eq!(
            (yaml("[ ]"), yaml("{ }"), yaml("\"\"")),
            ("[]".into(), "{}".into(), "\"\"".into())
        );
    }

    #[test]
    fn texts_and_numbers_can_not_be_confused() {
        for (json, expected) in [
            (r#""no""#, r#""no""#),
            (r#""Off""#, r#""Off""#),
            (r#""1e3""#, r#""1e3""#),
            (r#""1:30""#, r#""1:30""#),
            (r#""2030-01-31""#, r#""2030-01-31""#),
            (r#"{"no":1}"#, r#""no": 1"#),
            (r#""~""#, r#""~""#),
            (r#""a: b""#, r#""a: b""#),
            (r#""a\nb""#, r#""a\nb""#),
            ("\"\u{85}\u{2028}\"", r#""\N\L""#),
            (r#""ws://a:1/ws""#, "ws://a:1/ws"),
            (r#""end:""#, r#""end:""#),
            ("1e3", "1000.0"),
            ("1e300", "1.0e+300"),
            ("1.5E-7", "1.5e-7"),
            (
                "123456789012345678901234567890",
                "123456789012345678901234567890",
            ),
            ("false", "false"),
        ] {
            assert_eq!(yaml(json), expected, "{json}");
        }
        assert!(of_json(b"<html>").is_err());
        assert!(of_json("[".repeat(100_000).as_bytes()).is_err());
    }

    #[test]
    fn a_value_that_yaml_lacks_changes_no_other_one() {
        assert_eq!(
            yaml(r#"{"a\ude00":["b\ud83d","\ud83d\ud83d\ude00\n"]}"#),
            "a�:\n  - b�\n  - \"�😀\\n\""
        );
        assert_eq!(yaml(r#"{"a":1e999}"#), "a: .inf");
        let deep = "[".repeat(DEPTH_MAX + 2) + &"]".repeat(DEPTH_MAX + 2);
        assert_eq!(yaml(&deep), "- ".repeat(DEPTH_MAX) + "\"[[]]\"");
    }

    #[test]
    fn a_long_key_has_a_question_mark() {
        let key = "k".repeat(1025);
        assert_eq!(
            yaml(&format!("{{\"a\":{{\"{key}\":1}}}}")),
            format!("a:\n  ? {key}\n  : 1")
        );
    }
}
