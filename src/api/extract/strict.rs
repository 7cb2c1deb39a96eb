//! JSON parser for request bodies that notices unknown fields, names the invalid field, and limits
//! the memory of lists while it reads them.
//!
//! serde ignores unknown fields by default, and reports an invalid value by line and column only.
//! The generated code passes the names of all fields to the deserializer, so this module needs no
//! list of them.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::fmt::{self, Write};

use serde::de::value::StrDeserializer;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error as _, IgnoredAny, IntoDeserializer,
    MapAccess, SeqAccess, Unexpected, Visitor,
};
use serde_json::error::Category;

use super::body_budget::ListBudget;
use super::unknown_names::UnknownNames;
use crate::{Error, spelling};

/// Memory for the entries of lists that every body has, in bytes: 32,768 texts.
const LIST_BYTES_MIN: usize = 768 << 10;

/// Parses a text of the operator, and refuses all unknown fields.
///
/// # Errors
/// A sentence with the invalid field and the expected value.
pub(crate) fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, String> {
    parse_body(text, text.len(), &UnknownNames::Refused, None)
        .map_err(|error| error.into_body().error.message)
}

/// Checks the example of a body.
pub(crate) fn check<'a, T: Deserialize<'a>>(example: &'a str) -> Result<(), String> {
    parse::<T>(example).map(drop)
}

/// Parses the body of a route that takes `bytes_max` bytes. `{}` has 2 bytes as text and hundreds
/// as a value, so the entries of all lists together may take only 1.5 times that size.
pub(crate) fn parse_body<'a, T: Deserialize<'a>>(
    body: &'a str,
    bytes_max: usize,
    unknown: &UnknownNames,
    budget: Option<&ListBudget>,
) -> Result<T, Error> {
    let list_bytes_max = (bytes_max + bytes_max / 2).max(LIST_BYTES_MIN);
    let list_bytes_left = Cell::new(Some(list_bytes_max));
    let state = ParseState {
        path: RefCell::default(),
        why: RefCell::default(),
        list_bytes_left,
        unknown: unknown.clone(),
    };

    let mut json = serde_json::Deserializer::from_str(body);
    let parsed = T::deserialize(StrictDeserializer {
        inner: &mut json,
        state: &state,
    });
    let parsed = parsed.and_then(|parsed| json.end().map(|()| parsed));

    let Some(list_bytes_left) = state.list_bytes_left.get() else {
        let error = parsed.err().expect("too many entries end the run");
        return Err(Error::too_large(state.describe(&error)).with_limit("list_entries"));
    };
    let parsed = parsed.map_err(|error| Error::bad_request(state.describe(&error)))?;

    if let Some(budget) = budget {
        // A handler has each entry twice: as it was parsed, and as a checked value. A name has at
        // most ten times the size of its entry.
        let entries = list_bytes_max - list_bytes_left;
        budget.cover(2 * (entries + body.len().min(10 * entries)))?;
    }
    Ok(parsed)
}

/// Rules of a run, and the facts about its first error, collected from the innermost value
/// outwards.
#[derive(Debug)]
struct ParseState {
    /// Path to the error through fields and list indices, the innermost first.
    path: RefCell<Vec<Step>>,
    why: RefCell<Option<String>>,
    /// `None` after the lists have exceeded their memory.
    list_bytes_left: Cell<Option<usize>>,
    unknown: UnknownNames,
}

#[derive(Debug)]
enum Step {
    Field(&'static str),
    Index(usize),
}

impl ParseState {
    fn add_to_path(&self, step: Step) {
        self.path.borrow_mut().push(step);
    }

    /// Records the reason, unless an inner value has recorded one.
    fn set_reason(&self, why: impl FnOnce() -> String) {
        self.why.borrow_mut().get_or_insert_with(why);
    }

    fn describe(self, error: &serde_json::Error) -> String {
        if error.classify() != Category::Data {
            return format!("body: not JSON: {error}");
        }

        let why = self.why.into_inner().unwrap_or_else(|| error.to_string());
        let mut path = String::new();
        for step in self.path.into_inner().iter().rev() {
            let written = match step {
                Step::Field(name) if path.is_empty() => write!(path, "{name}"),
                Step::Field(name) => write!(path, ".{name}"),
                Step::Index(index) => write!(path, "[{index}]"),
            };
            written.expect("writing to a string can't fail");
        }

        if path.is_empty() {
            format!("body: {why}")
        } else {
            format!("{path}: {why}")
        }
    }
}

/// Deserializer that records errors in `state`.
struct StrictDeserializer<'f, D> {
    inner: D,
    state: &'f ParseState,
}

/// Methods that report the expected type if the value has another one.
macro_rules! expect {
    ($($method:ident: $expected:expr,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            let state = self.state;
            let is_text = matches!(stringify!($method), "deserialize_str" | "deserialize_string");
            let read = if is_text {
                self.inner.$method(visitor)
            } else {
                self.inner.deserialize_any(NoText(visitor))
            };
            read.inspect_err(|_| state.set_reason(|| format!("not {}", $expected)))
        }
    )*};
}

/// Methods whose error messages from serde are clear enough.
macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*)),* $(,)?) => {$(
        fn $method<V: Visitor<'de>>(
            self,
            $($name: $type,)*
            visitor: V,
        ) -> Result<V::Value, D::Error> {
            self.inner.$method($($name,)* visitor)
        }
    )*};
}

fn whole(max: u64) -> String {
    format!("a whole number from 0 to {max}")
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for StrictDeserializer<'_, D> {
    type Error = D::Error;

    expect! {
        deserialize_bool: "true or false",
        deserialize_u8: whole(u8::MAX.into()),
        deserialize_u16: whole(u16::MAX.into()),
        deserialize_u32: whole(u32::MAX.into()),
        deserialize_u64: whole(u64::MAX),
        deserialize_str: "a text",
        deserialize_string: "a text",
    }

    forward! {
        deserialize_any(),
        deserialize_i8(),
        deserialize_i16(),
        deserialize_i32(),
        deserialize_i64(),
        deserialize_f32(),
        deserialize_f64(),
        deserialize_char(),
        deserialize_bytes(),
        deserialize_byte_buf(),
        deserialize_unit(),
        deserialize_map(),
        deserialize_identifier(),
        deserialize_ignored_any(),
        deserialize_unit_struct(name: &'static str),
        deserialize_newtype_struct(name: &'static str),
        deserialize_tuple(len: usize),
        deserialize_tuple_struct(name: &'static str, len: usize),
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_option(NestedVisitor {
            visitor,
            state: self.state,
            fields: None,
        })
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_any(NestedVisitor {
            visitor,
            state: self.state,
            fields: None,
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_any(NestedVisitor {
            visitor,
            state: self.state,
            fields: Some(fields),
        })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let words = || format!("not one of `{}`", variants.join("`, `"));
        let state = self.state;
        self.inner
            .deserialize_enum(name, variants, visitor)
            .inspect_err(|_| state.set_reason(words))
    }
}

/// Visitor of a number or a boolean. The error of serde for a text in its place would quote the
/// whole text, in up to six times its size.
struct NoText<V>(V);

impl<'de, V: Visitor<'de>> Visitor<'de> for NoText<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_bool<E: serde::de::Error>(self, value: bool) -> Result<V::Value, E> {
        self.0.visit_bool(value)
    }

    fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<V::Value, E> {
        self.0.visit_u64(value)
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<V::Value, E> {
        Err(E::invalid_type(
            Unexpected::Str(spelling::start_of(text)),
            &self,
        ))
    }
}

/// Visitor of a value that contains others.
struct NestedVisitor<'f, V> {
    visitor: V,
    state: &'f ParseState,
    /// Names of the fields, if the value is an object.
    fields: Option<&'static [&'static str]>,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for NestedVisitor<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.fields.is_some() {
            "a JSON object"
        } else {
            "a list"
        })
    }

    fn visit_none<E: serde::de::Error>(self) -> Result<V::Value, E> {
        self.visitor.visit_none()
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<V::Value, E> {
        Err(E::invalid_type(
            Unexpected::Str(spelling::start_of(text)),
            &self,
        ))
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.visitor.visit_some(StrictDeserializer {
            inner,
            state: self.state,
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        if self.fields.is_some() {
            // serde would also accept a list with the values of the fields in order.
            return Err(A::Error::invalid_type(Unexpected::Seq, &self));
        }
        self.visitor.visit_seq(Items {
            inner,
            state: self.state,
            index: 0,
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        let Some(fields) = self.fields else {
            return Err(A::Error::invalid_type(Unexpected::Map, &self));
        };
        self.visitor.visit_map(Fields {
            inner,
            state: self.state,
            fields,
            current: "",
            present: 0,
            near_misses: Vec::new(),
        })
    }
}

struct Items<'f, A> {
    inner: A,
    state: &'f ParseState,
    index: usize,
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Items<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        let Self {
            inner,
            state,
            index,
        } = self;
        let next = inner
            .next_element_seed(Seed { seed, state })
            .inspect_err(|_| state.add_to_path(Step::Index(*index)));
        *index += 1;

        if let Ok(Some(_)) = next {
            state
                .list_bytes_left
                .update(|left| left?.checked_sub(size_of::<S::Value>()));
            if state.list_bytes_left.get().is_none() {
                state.set_reason(|| {
                    String::from("the lists of this body have more entries than the route takes")
                });
                return Err(A::Error::custom("too many entries"));
            }
        }
        next
    }
}

struct Fields<'f, A> {
    inner: A,
    state: &'f ParseState,
    fields: &'static [&'static str],
    current: &'static str,
    /// One bit for each known field that the object has.
    present: u64,
    /// Known fields with a near miss in the object, each with that miss.
    near_misses: Vec<(&'static str, String)>,
}

impl<'de, A: MapAccess<'de>> Fields<'_, A> {
    /// Name of the next known field, after skipping the unknown ones.
    fn next_known(&mut self) -> Result<Option<&'static str>, A::Error> {
        let refused = |why: String| {
            self.state.set_reason(|| why);
            A::Error::custom("unknown field")
        };
        let bit_of = |name: &str| {
            self.fields
                .iter()
                .position(|field| *field == name)
                .map(|at| (at, 1_u64 << at))
        };

        while let Some(Name(name)) = self.inner.next_key()? {
            if let Some((at, bit)) = bit_of(&name) {
                self.present |= bit;
                return Ok(Some(self.fields[at]));
            }

            let meant = self
                .state
                .unknown
                .check("field", &name, self.fields)
                .map_err(refused)?;
            if let Some(meant) = meant
                && self.near_misses.iter().all(|(known, _)| *known != meant)
            {
                self.near_misses
                    .push((meant, spelling::start_of(&name).to_owned()));
            }
            self.inner.next_value::<IgnoredAny>()?;
        }

        // A near miss is an error only if the object lacks the field that it resembles.
        let is_absent = |meant: &str| bit_of(meant).is_some_and(|(_, bit)| self.present & bit == 0);
        match self.near_misses.iter().find(|(meant, _)| is_absent(meant)) {
            Some((_, name)) => Err(refused(spelling::unknown("field", name, self.fields))),
            None => Ok(None),
        }
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Fields<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        let Some(known) = self.next_known()? else {
            return Ok(None);
        };
        self.current = known;
        let known: StrDeserializer<'_, A::Error> = known.into_deserializer();
        seed.deserialize(known).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let Self {
            inner,
            state,
            current,
            ..
        } = self;
        inner
            .next_value_seed(Seed { seed, state })
            .inspect_err(|_| state.add_to_path(Step::Field(current)))
    }
}

struct Seed<'f, S> {
    seed: S,
    state: &'f ParseState,
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Seed<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<S::Value, D::Error> {
        self.seed.deserialize(StrictDeserializer {
            inner,
            state: self.state,
        })
    }
}

/// Name of a field, borrowed unless it contains escapes.
struct Name<'de>(Cow<'de, str>);

impl<'de> Deserialize<'de> for Name<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Text;
        impl<'de> Visitor<'de> for Text {
            type Value = Name<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the name of a field")
            }

            fn visit_borrowed_str<E>(self, name: &'de str) -> Result<Name<'de>, E> {
                Ok(Name(Cow::Borrowed(name)))
            }

            fn visit_str<E>(self, name: &str) -> Result<Name<'de>, E> {
                Ok(Name(Cow::Owned(name.to_owned())))
            }
        }
        from.deserialize_str(Text)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;

    use super::*;
    use switchboard_wire::http::{BanBody, PushBody, SubscribeBody};

    /// Body with a list of objects.
    #[derive(serde::Deserialize)]
    struct BatchBody {
        ops: Vec<Operation>,
    }

    #[derive(serde::Deserialize)]
    struct Operation {
        topics: Option<Vec<String>>,
        meta: Option<Box<RawValue>>,
    }

    fn why<T: serde::de::DeserializeOwned>(body: &str) -> String {
        parse::<T>(body).err().expect("it is refused")
    }

    #[test]
    fn an_error_names_its_field_and_what_was_expected() {
        assert_eq!(
            why::<BanBody>(r#"{"untill":"x"}"#),
            "body: unknown field `untill`; did you mean `until`?"
        );
        let unknown = why::<BanBody>(r#"{"colour":1}"#);
        assert_eq!(
            unknown,
            "body: unknown field `colour`; there are `until`, `reason`, `timeout_ms`"
        );
        assert_eq!(why::<BanBody>(r#"{"until":7}"#), "until: not a text");
        let wait = why::<BanBody>(r#"{"timeout_ms":"2s"}"#);
        assert_eq!(
            wait,
            "timeout_ms: not a whole number from 0 to 18446744073709551615"
        );
        assert_eq!(
            why::<PushBody>(r#"{"data":1,"ack":"maybe"}"#),
            "ack: not one of `none`, `written`, `client`"
        );
        assert_eq!(
            why::<SubscribeBody>(r#"{"topics":["a",7]}"#),
            "topics[1]: not a text"
        );
        assert!(why::<SubscribeBody>(r#"{"topics":"a"}"#).starts_with("topics: "));
        assert!(why::<SubscribeBody>("{}").contains("missing field `topics`"));
        let nested = why::<BatchBody>(r#"{"ops":[{"meta":1},{"mete":1}]}"#);
        assert_eq!(nested, "ops[1]: unknown field `mete`; did you mean `meta`?");
        assert_eq!(
            why::<BatchBody>(r#"{"ops":[{"topics":[1]}]}"#),
            "ops[0].topics[0]: not a text"
        );
        assert!(why::<BanBody>("{").starts_with("body: not JSON"));
        assert!(why::<BanBody>("{} {}").starts_with("body: not JSON"));
        for array in ["[]", r#"[null,"spam"]"#, r#"{"ops":[[]]}"#] {
            assert!(
                parse::<BanBody>(array).is_err() && parse::<BatchBody>(array).is_err(),
                "{array}"
            );
        }
    }

    #[test]
    fn what_is_well_formed_is_read_as_serde_reads_it() {
        let push =
            r#"{"\u0064ata": {"z" :1.50}, "except":["c-1-2"], "ttl_ms":null, "event":"é\n"}"#;
        let parsed: PushBody = parse(push).unwrap();
        assert_eq!(parsed.data.unwrap().get(), r#"{"z" :1.50}"#, "as it came");
        assert_eq!(
            (parsed.except.len(), parsed.ttl_ms, parsed.event.as_deref()),
            (1, None, Some("é\n"))
        );
        assert_eq!(
            parse::<PushBody>(r#"{"data":null}"#)
                .unwrap()
                .data
                .unwrap()
                .get(),
            "null"
        );
        assert_eq!(
            parse::<Box<RawValue>>(r#"{"any":{"thing":1}}"#)
                .unwrap()
                .get(),
            r#"{"any":{"thing":1}}"#
        );
        let batch: BatchBody = parse(r#"{"ops":[{"meta":{"v":2}}]}"#).unwrap();
        assert_eq!(batch.ops[0].meta.as_ref().unwrap().get(), r#"{"v":2}"#);
        assert_eq!(batch.ops[0].topics, None);
    }
}
