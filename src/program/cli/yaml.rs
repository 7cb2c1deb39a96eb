//! YAML with the values of a JSON text, in the same order.
//!
//! Readers of YAML 1.1, such as PyYAML, and of YAML 1.2 disagree about `no`, `1e3` and others. So a
//! text stands without quotes only if it looks like a name, and a number always has the form that
//! both take for a number.

use std::fmt;
use std::fmt::Write;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Words that a reader takes for something else than a text, in lower case.
const RESERVED: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// Maximum length of a key before a colon. A longer one needs a question mark.
const KEY_CHARACTERS_MAX: usize = 1000;

/// Spaces of each level.
const INDENT: usize = 2;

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
    let mut yaml = String::new();
    write(&mut yaml, serde_json::from_slice(json)?, 0)?;
    Ok(yaml)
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

/// Writes a value. Its first line continues the present one, and the others begin with `indent`
/// spaces.
fn write(yaml: &mut String, value: &RawValue, indent: usize) -> Result<(), serde_json::Error> {
    let json = value.get();
    if is_block(value) && indent >= DEPTH_MAX * INDENT {
        yaml.push_str(&text(json));
    } else if json.starts_with('{') {
        let Fields(fields) = serde_json::from_str(json)?;
        for (at, (Text(key), value)) in fields.into_iter().enumerate() {
            begin_line(yaml, at, indent);
            let key = text(&key);
            if key.chars().count() > KEY_CHARACTERS_MAX {
                let _ = write!(yaml, "? {key}\n{:indent$}:", "");
            } else {
                let _ = write!(yaml, "{key}:");
            }

            let inner = indent + INDENT;
            if is_block(value) {
                let _ = write!(yaml, "\n{:inner$}", "");
            } else {
                yaml.push(' ');
            }
            write(yaml, value, inner)?;
        }
    } else if json.starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(json)?;
        for (at, item) in items.into_iter().enumerate() {
            begin_line(yaml, at, indent);
            yaml.push_str("- ");
            write(yaml, item, indent + INDENT)?;
        }
    } else if json.starts_with('"') {
        yaml.push_str(&text(&serde_json::from_str::<Text>(json)?.0));
    } else {
        yaml.push_str(&number(json));
    }

    if is_empty(value) {
        yaml.push_str(if json.starts_with('{') { "{}" } else { "[]" });
    }
    Ok(())
}

/// Begins the line of an item. The first one continues the present line.
fn begin_line(yaml: &mut String, at: usize, indent: usize) {
    if at > 0 {
        let _ = write!(yaml, "\n{:indent$}", "");
    }
}

/// Whether the value is an object or a list with contents.
fn is_block(value: &RawValue) -> bool {
    value.get().starts_with(['{', '[']) && !is_empty(value)
}

/// Whether the value is an object or a list without contents.
fn is_empty(value: &RawValue) -> bool {
    let mut characters = value.get().chars();
    matches!(characters.next(), Some('{' | '['))
        && matches!(characters.find(|c| !c.is_whitespace()), Some('}' | ']'))
}

/// Number, `true`, `false` or `null`. YAML 1.1 needs a point in a number with an exponent, and a
/// sign in the exponent.
fn number(json: &str) -> String {
    // `true` and `false` have an `e`, too.
    if !json.ends_with(|c: char| c.is_ascii_digit()) {
        return json.to_owned();
    }
    let Some((mantissa, exponent)) = json.split_once(['e', 'E']) else {
        return json.to_owned();
    };

    let point = if mantissa.contains('.') { "" } else { ".0" };
    let sign = if exponent.starts_with(['+', '-']) {
        ""
    } else {
        "+"
    };
    format!("{mantissa}{point}e{sign}{exponent}")
}

/// Text, with quotes unless it looks like a name, a path or a URL.
fn text(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-./@+:".contains(c);
    let is_name = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(is_plain)
        && !text.ends_with(':')
        && !RESERVED.contains(&text.to_ascii_lowercase().as_str());
    if is_name {
        return text.to_owned();
    }

    let json = serde_json::to_string(text).expect("a text has a JSON form");
    let mut quoted = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            // JSON allows these as they are, and YAML reads them as line ends or not at all.
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                let _ = write!(quoted, "\\u{:04x}", u32::from(c));
            }
            _ => quoted.push(c),
        }
    }
    quoted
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
        let expected = "b:\n  - id: gw-1\n    up: true\n  - id: \"gw 2\"\n    x: null\na:\n  k: 1\n  m: {}\nl:\n  - - 1\n    - 2\n  - []";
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
            (r#""~""#, r#""~""#),
            (r#""a: b""#, r#""a: b""#),
            (r#""a\nb""#, r#""a\nb""#),
            ("\"\u{85}\u{2028}\"", r#""\u0085\u2028""#),
            (r#""ws://a:1/ws""#, "ws://a:1/ws"),
            (r#""end:""#, r#""end:""#),
            ("1e3", "1.0e+3"),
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
            "\"a�\":\n  - \"b�\"\n  - \"�😀\\n\""
        );
        assert_eq!(yaml(r#"{"a":1e999}"#), "a: 1.0e+999");
        let deep = "[".repeat(DEPTH_MAX + 2) + &"]".repeat(DEPTH_MAX + 2);
        assert_eq!(yaml(&deep), "- ".repeat(DEPTH_MAX) + "\"[[]]\"");
    }

    #[test]
    fn a_long_key_has_a_question_mark() {
        let key = "k".repeat(KEY_CHARACTERS_MAX + 1);
        assert_eq!(
            yaml(&format!("{{\"a\":{{\"{key}\":1}}}}")),
            format!("a:\n  ? {key}\n  : 1")
        );
    }
}
