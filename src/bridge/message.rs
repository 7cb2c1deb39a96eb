//! Messages of a broker, and the parts of them that name a receiver or become a push.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;
use switchboard_runtime::net::decode_text;

/// Message of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Name of the channel, stream or topic.
    pub channel: Arc<str>,
    /// Place in the channel, for people: the id of an entry, or partition and offset. Empty if the
    /// broker keeps no messages.
    pub place: String,
    /// Text that only a repetition of this message has, too.
    pub identity: String,
    /// Key of a record.
    pub key: Option<Vec<u8>>,
    /// Headers of a record.
    pub headers: Vec<(String, Vec<u8>)>,
    /// Content.
    pub content: Content,
}

/// Content of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// Bytes, often JSON.
    Payload(Vec<u8>),
    /// Fields of an entry in a Redis stream.
    Fields(Vec<(String, Vec<u8>)>),
}

impl Message {
    /// Memory that the message takes, in bytes.
    pub fn size(&self) -> usize {
        let pairs = |pairs: &[(String, Vec<u8>)]| {
            pairs
                .iter()
                .map(|(name, value)| name.len() + value.len())
                .sum()
        };
        let content = match &self.content {
            Content::Payload(bytes) => bytes.len(),
            Content::Fields(fields) => pairs(fields),
        };
        size_of::<Self>() + self.key.as_ref().map_or(0, Vec::len) + pairs(&self.headers) + content
    }

    /// Whole content.
    pub fn whole(&self) -> Part {
        match &self.content {
            Content::Payload(bytes) => Part::of_bytes(bytes),
            Content::Fields(fields) => Part::Json(object(fields)),
        }
    }

    /// Field of an entry with this name, unchanged.
    fn named(&self, name: &str) -> Option<&[u8]> {
        let Content::Fields(fields) = &self.content else {
            return None;
        };
        fields
            .iter()
            .find(|(field, _)| field == name)
            .map(|(_, value)| &**value)
    }

    /// Value at a path of field names, separated by dots.
    fn field(&self, path: &str) -> Result<Option<Part>, Malformed> {
        let (bytes, path) = match &self.content {
            Content::Payload(bytes) => (Some(&**bytes), path),
            Content::Fields(_) => {
                if let Some(value) = self.named(path) {
                    return Ok(Some(Part::of_bytes(value)));
                }
                let (first, rest) = path.split_once('.').unwrap_or((path, ""));
                (self.named(first), rest)
            }
        };
        let Some(bytes) = bytes else {
            return Ok(None);
        };

        match text_of(bytes) {
            Some(text) => Ok(within(&text, path)?.map(Part::Json)),
            None if begins_object(bytes) => Err(Malformed),
            None => Ok(None),
        }
    }

    /// Fields of the object at a path, or with `None` of the message itself.
    pub(crate) fn fields_in(&self, path: Option<&str>) -> Vec<(String, Part)> {
        let object = match (path, &self.content) {
            (Some(path), _) => self.field(path).ok().flatten(),
            (None, Content::Payload(_)) => Some(self.whole()),
            (None, Content::Fields(fields)) => {
                let field =
                    |(name, bytes): &(String, Vec<u8>)| (name.clone(), Part::of_bytes(bytes));
                return fields.iter().map(field).collect();
            }
        };

        let json = unquoted(object.as_ref().map_or("", Part::text));
        let fields: BTreeMap<String, Box<RawValue>> =
            serde_json::from_str(&json).unwrap_or_default();
        let field = |(name, value)| (name, Part::Json(value));
        fields.into_iter().map(field).collect()
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let space = if self.place.is_empty() { "" } else { " " };
        write!(f, "{:?}{space}{}", self.channel, self.place)
    }
}

/// Object with the fields of an entry. A value that is a JSON object or array stays one. Any other
/// text stays a text, because `007` is an id and no number. Bytes become an object with `data_b64`.
fn object(fields: &[(String, Vec<u8>)]) -> Box<RawValue> {
    let value = |bytes: &Vec<u8>| {
        let Some(text) = text_of(bytes) else {
            return RawValue::from_string(format!(
                r#"{{"data_b64":"{}"}}"#,
                STANDARD.encode(bytes)
            ))
            .expect("it is JSON");
        };

        let is_nested = text.trim_start().starts_with(['{', '[']);
        let json = if is_nested {
            RawValue::from_string(text.trim().to_owned()).ok()
        } else {
            None
        };
        json.unwrap_or_else(|| string(&text))
    };

    let pairs = fields
        .iter()
        .map(|(name, bytes)| format!("{}:{}", string(name), value(bytes)));
    let pairs: Vec<String> = pairs.collect();
    RawValue::from_string(format!("{{{}}}", pairs.join(","))).expect("names and values are JSON")
}

fn string(text: &str) -> Box<RawValue> {
    serde_json::value::to_raw_value(text).expect("a text has a JSON form")
}

/// Text in UTF-8, or with a byte-order mark also in UTF-16.
fn text_of(bytes: &[u8]) -> Option<Cow<'_, str>> {
    decode_text(bytes).ok()
}

/// Text that begins like a JSON object and is none, so its fields are unknown.
struct Malformed;

fn begins_object(bytes: &[u8]) -> bool {
    bytes.trim_ascii_start().starts_with(b"{")
}

/// Value at a path in a JSON object. A name may itself contain dots.
fn within(json: &str, path: &str) -> Result<Option<Box<RawValue>>, Malformed> {
    let fields: HashMap<String, &RawValue> = match serde_json::from_str(json) {
        Ok(fields) => fields,
        Err(_) if begins_object(json.as_bytes()) => return Err(Malformed),
        Err(_) => return Ok(None),
    };
    if let Some(value) = fields.get(path) {
        return Ok(Some((*value).to_owned()));
    }

    let Some((first, rest)) = path.split_once('.') else {
        return Ok(None);
    };
    match fields.get(first) {
        Some(inner) => within(&unquoted(inner.get()), rest),
        None => Ok(None),
    }
}

/// Content of a JSON string, or any other JSON as it is. Some publishers put JSON into a string.
fn unquoted(json: &str) -> Cow<'_, str> {
    serde_json::from_str(json).map_or(Cow::Borrowed(json), Cow::Owned)
}

/// Part of a message.
#[derive(Debug, Clone)]
pub enum Part {
    /// JSON value.
    Json(Box<RawValue>),
    /// Text that may be JSON.
    Text(String),
    /// Bytes that are no text.
    Binary(Vec<u8>),
}

impl Part {
    /// Text has no characters below U+0020 except tabs and line ends. Small binary messages are
    /// often valid UTF-8, but have some.
    fn of_bytes(bytes: &[u8]) -> Self {
        let is_binary = |c: char| c < ' ' && !matches!(c, '\t' | '\n' | '\r');
        match text_of(bytes) {
            Some(text) if !text.contains(is_binary) => Self::Text(text.into_owned()),
            _ => Self::Binary(bytes.to_vec()),
        }
    }

    /// Text of the part; empty for binary data.
    fn text(&self) -> &str {
        match self {
            Self::Json(json) => json.get(),
            Self::Text(text) => text,
            Self::Binary(_) => "",
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Json(json) if json.get() == "null")
    }

    pub(crate) fn is_list(&self) -> bool {
        serde_json::from_str::<Vec<&RawValue>>(self.text()).is_ok()
    }

    /// Names in a JSON array, each once, or the name that the part is.
    fn names(self, selector: &Selector) -> Result<BTreeSet<String>, NameError> {
        let items = self.items().into_iter();
        items
            .filter_map(|item| item.name(selector).transpose())
            .collect()
    }

    /// Items of a JSON array, or the part itself.
    fn items(self) -> Vec<Self> {
        match serde_json::from_str::<Vec<Box<RawValue>>>(self.text()) {
            Ok(items) => items.into_iter().map(Self::Json).collect(),
            Err(_) => vec![self],
        }
    }

    /// Name of a user, topic or event; `None` for null and for an empty text.
    fn name(self, selector: &Selector) -> Result<Option<String>, NameError> {
        let quoted = |text: &str| serde_json::from_str::<String>(text).ok();
        let name = match self {
            Self::Json(value) if value.get() == "null" => return Ok(None),
            Self::Json(value) => match quoted(value.get()) {
                Some(text) => text,
                None if is_integer(value.get()) => value.get().to_owned(),
                None => return Err(NameError::WrongType(selector.clone())),
            },
            // Some serializers of keys write a JSON string.
            Self::Text(text) => quoted(&text).unwrap_or(text),
            Self::Binary(_) => return Err(NameError::Binary(selector.clone())),
        };
        Ok(Some(name).filter(|name| !name.is_empty()))
    }
}

fn is_integer(json: &str) -> bool {
    let digits = json.strip_prefix('-').unwrap_or(json);
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

/// Reason why the value at a selector can't be a name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The value is JSON of another type.
    #[error("{0} is neither a text nor an integer")]
    WrongType(Selector),
    /// The value is binary data.
    #[error("{0} is no text; a binary number of 4 or 8 bytes is key:integer")]
    Binary(Selector),
    /// The value is an empty text.
    #[error("{0} is empty")]
    Empty(Selector),
    /// The value is a list without a name.
    #[error("{0} is an empty list")]
    EmptyList(Selector),
    /// The message is malformed JSON, or its key has no size of an integer.
    #[error("{0} can't be read, because the message is malformed")]
    Unreadable(Selector),
}

/// Place of a value in a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector {
    /// Key of a record, as text.
    Key,
    /// Key of a record, as big-endian integer of 4 or 8 bytes.
    IntegerKey,
    /// Header of a record, in any case.
    Header(String),
    /// Path of field names, separated by dots.
    Field(String),
    /// Name of the channel, or the part of it between these two texts.
    Channel(String, String),
}

/// Forms of a selector, for errors.
const FORMS: &str = "key, key:integer, header:NAME, field:NAME, field:OUTER.INNER, channel, or channel:PATTERN with one *";

impl FromStr for Selector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, name) = text
            .trim()
            .split_once(':')
            .map_or((text.trim(), None), |(kind, name)| (kind, Some(name)));

        match (kind.to_ascii_lowercase().as_str(), name) {
            ("key", None) => Ok(Self::Key),
            ("key", Some(form)) if form.eq_ignore_ascii_case("integer") => Ok(Self::IntegerKey),
            ("header", Some(name)) if !name.is_empty() => Ok(Self::Header(name.to_owned())),
            ("field", Some(path)) if !path.is_empty() => Ok(Self::Field(path.to_owned())),
            ("channel", None) => Ok(Self::Channel(String::new(), String::new())),
            ("channel", Some(pattern)) => match pattern.split_once('*') {
                Some((before, after)) if !after.contains('*') => {
                    Ok(Self::Channel(before.to_owned(), after.to_owned()))
                }
                _ => Err(format!(
                    "{pattern:?} needs one *, which stands for the name, as in channel:user:*"
                )),
            },
            _ => Err(format!(
                "{text:?} names no part of a message; there are {FORMS}"
            )),
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key => f.write_str("key"),
            Self::IntegerKey => f.write_str("key:integer"),
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Field(path) => write!(f, "field:{path}"),
            Self::Channel(before, after) if before.is_empty() && after.is_empty() => {
                f.write_str("channel")
            }
            Self::Channel(before, after) => write!(f, "channel:{before}*{after}"),
        }
    }
}

impl Selector {
    /// Selected part, if the message has it.
    ///
    /// # Errors
    /// When the message is malformed, and so may have the part.
    pub fn part(&self, message: &Message) -> Result<Option<Part>, NameError> {
        let part = match self {
            Self::Key | Self::Header(_) => Ok(self.bytes(message).map(Part::of_bytes)),
            Self::IntegerKey => message.key.as_deref().map(integer).transpose(),
            Self::Field(path) => message.field(path),
            Self::Channel(before, after) => {
                let rest = message.channel.strip_prefix(before.as_str());
                let name = rest.and_then(|rest| rest.strip_suffix(after.as_str()));
                Ok(name.map(|name| Part::Text(name.to_owned())))
            }
        };
        part.map_err(|Malformed| NameError::Unreadable(self.clone()))
    }

    /// Whether the selected part is the field at this path, or lies inside it.
    pub(crate) fn reads(&self, path: &str) -> bool {
        let Self::Field(own) = self else {
            return false;
        };
        own.strip_prefix(path)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }

    /// Selected bytes as the broker has them, if the part is not inside JSON.
    pub(crate) fn bytes<'a>(&self, message: &'a Message) -> Option<&'a [u8]> {
        match self {
            Self::Key => message.key.as_deref(),
            Self::Header(name) => {
                let mut headers = message.headers.iter();
                headers
                    .find(|(header, _)| header.eq_ignore_ascii_case(name))
                    .map(|(_, value)| &**value)
            }
            Self::Field(name) => message.named(name),
            Self::IntegerKey | Self::Channel(..) => None,
        }
    }

    /// Selected names, each once: one, or those of an array.
    ///
    /// # Errors
    /// When a value can't be a name.
    pub fn names(&self, message: &Message) -> Result<BTreeSet<String>, NameError> {
        match self.part(message)? {
            Some(part) => part.names(self),
            None => Ok(BTreeSet::new()),
        }
    }

    /// Selected receivers: at least one, or `None` if the part is missing or null.
    ///
    /// # Errors
    /// When a value can't be a name, or the part names nobody.
    pub fn receivers(&self, message: &Message) -> Result<Option<BTreeSet<String>>, NameError> {
        let Some(part) = self.part(message)?.filter(|part| !part.is_null()) else {
            return Ok(None);
        };

        let empty = if part.is_list() {
            NameError::EmptyList
        } else {
            NameError::Empty
        };
        let names = part.names(self)?;
        if names.is_empty() {
            return Err(empty(self.clone()));
        }
        Ok(Some(names))
    }

    /// Selected name of an event; `None` if the message has none that can be read.
    ///
    /// # Errors
    /// When the value can't be a name.
    pub fn name(&self, message: &Message) -> Result<Option<String>, NameError> {
        match self.part(message) {
            Ok(Some(part)) => part.name(self),
            Ok(None) | Err(_) => Ok(None),
        }
    }
}

/// Big-endian integer of 4 or 8 bytes.
fn integer(key: &[u8]) -> Result<Part, Malformed> {
    let number = match key.try_into() {
        Ok(bytes) => i64::from_be_bytes(bytes),
        Err(_) => i32::from_be_bytes(key.try_into().map_err(|_| Malformed)?).into(),
    };
    Ok(Part::Text(number.to_string()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Message with this payload in the channel `user:7`.
    pub(crate) fn message(payload: &str) -> Message {
        Message {
            channel: "user:7".into(),
            place: String::new(),
            identity: String::from("1"),
            key: None,
            headers: Vec::new(),
            content: Content::Payload(payload.into()),
        }
    }

    fn entry(fields: &[(&str, &str)]) -> Message {
        let fields = fields
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.as_bytes().to_vec()))
            .collect();
        Message {
            content: Content::Fields(fields),
            ..message("")
        }
    }

    fn name(selector: &str, message: &Message) -> Result<Option<String>, NameError> {
        let selector: Selector = selector.parse().unwrap();
        assert_eq!(
            selector.to_string(),
            selector
                .to_string()
                .parse::<Selector>()
                .unwrap()
                .to_string()
        );
        selector.name(message)
    }

    #[test]
    fn a_field_names_a_user_in_every_usual_form() {
        for (payload, path, user) in [
            (r#"{"userId":123,"event":"x"}"#, "userId", Some("123")),
            (
                r#"{"userId":12345678901234567890}"#,
                "userId",
                Some("12345678901234567890"),
            ),
            (r#"{"user":{"id":"ann"}}"#, "user.id", Some("ann")),
            (r#"{"user.id":"ann"}"#, "user.id", Some("ann")),
            (
                r#"{"body":"{\"user\":\"b\\u00f6b\"}"}"#,
                "body.user",
                Some("böb"),
            ),
            ("\u{feff}{\"user\":\"ann\"}\n", "user", Some("ann")),
            (r#"{"user":""}"#, "user", None),
            (r#"{"user":null}"#, "user", None),
            (r#"{"other":1}"#, "user", None),
            ("[1]", "user", None),
            ("hello", "user", None),
        ] {
            assert_eq!(
                name(&format!("field:{path}"), &message(payload))
                    .unwrap()
                    .as_deref(),
                user,
                "{payload}"
            );
        }
        for payload in [r#"{"user":[1]}"#, r#"{"user":1.5}"#, r#"{"user":true}"#] {
            assert!(
                name("field:user", &message(payload))
                    .unwrap_err()
                    .to_string()
                    .contains("field:user is neither"),
                "{payload}"
            );
        }
        let utf16: Vec<u8> = "\u{feff}{\"user\":\"ann\"}"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let message = Message {
            content: Content::Payload(utf16),
            ..message("")
        };
        assert_eq!(
            name("field:user", &message).unwrap().as_deref(),
            Some("ann")
        );
    }

    #[test]
    fn fields_of_an_entry_are_texts_or_json() {
        let entry = entry(&[("user", "007"), ("payload", r#" {"to":{"id":8}} "#)]);
        assert_eq!(name("field:user", &entry).unwrap().as_deref(), Some("007"));
        assert_eq!(
            name("field:payload.to.id", &entry).unwrap().as_deref(),
            Some("8")
        );
        let Part::Json(whole) = entry.whole() else {
            panic!("an entry is an object")
        };
        assert_eq!(whole.get(), r#"{"user":"007","payload":{"to":{"id":8}}}"#);
    }

    #[test]
    fn keys_headers_and_channels_name_users() {
        let record = |key: &[u8]| Message {
            key: Some(key.to_vec()),
            ..message("")
        };
        assert_eq!(
            name("key", &record(b"ann")).unwrap().as_deref(),
            Some("ann")
        );
        assert_eq!(
            name("key", &record(b"\"ann\"")).unwrap().as_deref(),
            Some("ann")
        );
        assert_eq!(
            name("key:integer", &record(&123_i64.to_be_bytes()))
                .unwrap()
                .as_deref(),
            Some("123")
        );
        assert_eq!(
            name("KEY:integer", &record(&(-1_i32).to_be_bytes()))
                .unwrap()
                .as_deref(),
            Some("-1")
        );
        assert!(
            name("key", &record(&123_i64.to_be_bytes()))
                .unwrap_err()
                .to_string()
                .contains("key:integer")
        );
        let headers = vec![(String::from("User-Id"), b"ann".to_vec())];
        assert_eq!(
            name(
                "header:user-id",
                &Message {
                    headers,
                    ..message("")
                }
            )
            .unwrap()
            .as_deref(),
            Some("ann")
        );
        assert_eq!(
            name("channel:user:*", &message("")).unwrap().as_deref(),
            Some("7")
        );
        assert_eq!(
            name("channel", &message("")).unwrap().as_deref(),
            Some("user:7")
        );
        assert_eq!(name("channel:room:*", &message("")), Ok(None));
        for wrong in [
            "",
            "user",
            "field:",
            "channel:user",
            "channel:*:*",
            "key:text",
        ] {
            assert!(wrong.parse::<Selector>().is_err(), "{wrong}");
        }
    }
}
