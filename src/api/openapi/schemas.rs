//! JSON schemas of bodies.

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::limits;
use crate::ApiLimits;
use crate::route::SchemaOf;

/// Schemas that the description contains. The required fields of a type differ between requests and
/// answers.
pub(super) struct Schemas {
    requests: SchemaGenerator,
    answers: SchemaGenerator,
}

impl Default for Schemas {
    fn default() -> Self {
        let settings = || {
            SchemaSettings::draft2020_12()
                .with(|with| with.definitions_path = "/components/schemas".into())
        };
        Self {
            requests: settings().for_deserialize().into_generator(),
            answers: settings().for_serialize().into_generator(),
        }
    }
}

impl Schemas {
    /// Adds a schema, and returns a reference to it.
    pub(super) fn add(&mut self, schema: SchemaOf) -> Value {
        let generator = if schema.is_request {
            &mut self.requests
        } else {
            &mut self.answers
        };
        (schema.make)(generator).to_value()
    }

    /// Adds the schema of an answer, and returns a reference to it.
    pub(super) fn answer<T: JsonSchema>(&mut self) -> Value {
        self.add(SchemaOf::answer::<T>())
    }

    /// All schemas by name.
    pub(super) fn finish(mut self, limits: &ApiLimits) -> Map<String, Value> {
        let mut requests = self.requests.take_definitions(true);
        let mut answers = self.answers.take_definitions(true);

        limits::apply(&mut requests, limits);
        limits::apply(&mut answers, limits);
        for schema in requests.values_mut() {
            visit(schema, &allow_unknown_fields);
        }
        for schema in answers.values_mut() {
            visit(schema, &remove_optional_nulls);
        }

        for (name, schema) in answers {
            let same = requests
                .entry(name.clone())
                .or_insert_with(|| schema.clone());
            assert_eq!(
                *same, schema,
                "requests and answers have different types with the name {name}"
            );
        }

        for schema in requests.values_mut() {
            visit(schema, &plain_text);
            visit(schema, &list_words);
            visit(schema, &omit_default);
        }
        requests
    }
}

/// Applies a change to a schema and to all schemas inside.
fn visit(schema: &mut Value, change: &impl Fn(&mut Map<String, Value>)) {
    match schema {
        Value::Object(fields) => {
            change(fields);
            for field in fields.values_mut() {
                visit(field, change);
            }
        }
        Value::Array(items) => {
            for item in items {
                visit(item, change);
            }
        }
        _ => {}
    }
}

/// Some types of requests are parts of answers, too, and an answer may gain fields.
fn allow_unknown_fields(schema: &mut Map<String, Value>) {
    if schema.get("additionalProperties") == Some(&json!(false)) {
        schema.remove("additionalProperties");
    }
}

/// An answer leaves out a field without a value, unless the field is required.
fn remove_optional_nulls(schema: &mut Map<String, Value>) {
    let required = schema
        .get("required")
        .and_then(Value::as_array)
        .cloned()
        .unwrap_or_default();
    let Some(Value::Object(properties)) = schema.get_mut("properties") else {
        return;
    };

    for (_, property) in properties
        .iter_mut()
        .filter(|(name, _)| !required.contains(&json!(name)))
    {
        let Some(property) = property.as_object_mut() else {
            continue;
        };

        let is_null =
            |schema: &Value| *schema == json!("null") || *schema == json!({"type": "null"});
        for variants in ["type", "anyOf"] {
            let Some(Value::Array(kinds)) = property.get_mut(variants) else {
                continue;
            };
            kinds.retain(|kind| !is_null(kind));
            if let [only] = &kinds[..] {
                let only = only.clone();
                property.remove(variants);
                if let Value::Object(fields) = only {
                    property.extend(fields);
                } else {
                    property.insert(variants.to_owned(), only);
                }
            }
        }
    }
}

/// Turns variants that are single words into a list of words, which more generators read.
fn list_words(schema: &mut Map<String, Value>) {
    let Some(Value::Array(variants)) = schema.get("oneOf") else {
        return;
    };
    let words: Option<Vec<Value>> = variants
        .iter()
        .map(|variant| variant.get("const").cloned())
        .collect();
    let Some(words) = words else { return };

    let meaning = |variant: &Value| {
        let word = variant["const"].as_str()?;
        let meaning = variant["description"].as_str()?;
        Some(format!("\n- `{word}`: {meaning}"))
    };
    let meanings: String = variants.iter().filter_map(meaning).collect();
    let description = schema
        .get("description")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let description = format!("{description}\n{meanings}");

    schema.remove("oneOf");
    schema.extend([
        ("type".to_owned(), json!("string")),
        ("enum".to_owned(), words.into()),
        ("description".to_owned(), description.into()),
    ]);
}

/// Generators of clients require fields that have a default.
fn omit_default(schema: &mut Map<String, Value>) {
    let is_schema = |value: &Value| value.as_object().is_some_and(|fields| !fields.is_empty());
    if schema.get("default").is_some_and(|value| !is_schema(value)) {
        schema.remove("default");
    }
}

/// Turns comments of the source into descriptions: one line, without links.
fn plain_text(schema: &mut Map<String, Value>) {
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text
            .replace('\n', " ")
            .replace("[`", "`")
            .replace("`]", "`");
    }
}
