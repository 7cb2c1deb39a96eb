//! Operation of the API: a method of a route, with its parameters, body and responses.

use std::collections::BTreeMap;

use axum::http::Method;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::Components;
use super::failure::{self, Failure};
use super::parameter::{self, Parameter};
use super::schemas::SchemaOf;
use crate::ApiLimits;
use crate::access::rules::{self, Access, Rule};
use crate::compat::goim;
use crate::extract::strict;

const JSON: &str = "application/json";

/// Operations about one subject.
pub(super) struct Group {
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) operations: &'static [Operation],
}

/// Method of a route. Failures that every such route has are not listed.
#[derive(Clone, Copy)]
pub(super) struct Operation {
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    /// Name of the function in generated clients.
    pub(super) id: &'static str,
    pub(super) summary: &'static str,
    pub(super) description: &'static str,
    /// Parameters in the query and in headers, as lists that several operations share.
    pub(super) parameters: &'static [&'static [Parameter]],
    pub(super) body: Option<Body>,
    pub(super) answers: &'static [Answer],
    pub(super) failures: &'static [Failure],
}

impl Operation {
    /// Operation with neither parameters nor a body.
    pub(super) const fn new(method: &'static str, path: &'static str, id: &'static str, summary: &'static str) -> Self {
        let (parameters, answers, failures) = (&[], &[], &[]);
        Self { method, path, id, summary, description: "", parameters, body: None, answers, failures }
    }

    /// Rule for callers.
    pub(super) fn rule(&self) -> &'static Rule {
        let method = Method::from_bytes(self.method.as_bytes()).expect("a method is a token");
        rules::find(self.path, &method).expect("every operation has a rule")
    }

    /// Object for `paths`.
    pub(super) fn describe(&self, tag: &str, components: &mut Components<'_>) -> Value {
        let role = role(self.rule().access, components.limits);
        let mut operation = json!({
            "operationId": self.id, "tags": [tag], "summary": self.summary, "x-role": role,
            "responses": self.responses(components),
        });
        if !self.description.is_empty() {
            operation["description"] = json!(self.description);
        }
        if role == "none" {
            operation["security"] = json!([]);
        }
        let of_path = parameter::of_path(self.path);
        let app = self.rule().takes_app().then_some(&parameter::APP);
        let parameters = of_path.chain(self.parameters.iter().copied().flatten()).chain(app);
        let parameters: Vec<Value> = parameters.map(|parameter| parameter.describe(components.limits)).collect();
        if !parameters.is_empty() {
            operation["parameters"] = json!(parameters);
        }
        if let Some(body) = &self.body {
            operation["requestBody"] = body.describe(components);
        }
        operation
    }

    fn responses(&self, components: &mut Components<'_>) -> Value {
        let mut responses: Map<String, Value> = self
            .answers
            .iter()
            .map(|answer| (answer.status.to_string(), answer.describe(self.path, components)))
            .collect();
        let mut failures: BTreeMap<u16, Vec<Failure>> = BTreeMap::new();
        for failure in self.all_failures(components.limits) {
            let of_status = failures.entry(failure.status).or_default();
            if !of_status.contains(&failure) {
                of_status.push(failure);
            }
        }
        for (status, failures) in failures {
            let mut response = failure::response(&failures, goim::is_path(self.path), components);
            if self.method == "HEAD" {
                // The headers are those of the error, and there is no body.
                response = json!({"description": "As for `GET`, without a body."});
            }
            responses.entry(status.to_string()).or_insert(response);
        }
        responses.into()
    }

    /// Failures of this operation, with those that all similar operations have.
    pub(super) fn all_failures(&self, limits: &ApiLimits) -> Vec<Failure> {
        let mut all = vec![failure::LONG_TARGET, failure::LARGE_HEADERS];
        if self.failures != [failure::NOT_OFFERED] || self.rule().access != Access::Open {
            all.push(failure::BAD_REQUEST);
        }
        if role(self.rule().access, limits) != "none" {
            all.extend([failure::UNAUTHORIZED, failure::RATE_LIMITED, failure::UNAVAILABLE]);
        }
        if matches!(self.rule().access, Access::Role(_)) {
            all.push(failure::FORBIDDEN);
        }
        if let Some(body) = &self.body {
            all.extend([failure::LATE_BODY, failure::TOO_LARGE]);
            all.extend(body.schema.map(|_| failure::COMPRESSED));
        }
        if self.rule().takes_app() {
            all.push(failure::NOT_FOUND);
        }
        if self.path.starts_with("/v1/") {
            all.push(failure::UNAVAILABLE);
        }
        all.extend(self.failures);
        all
    }
}

/// Role that an operation needs: `any` for any key, and `none` if no key is needed.
fn role(access: Access, limits: &ApiLimits) -> String {
    let is_open = match access {
        Access::Open => true,
        Access::Health => limits.access.open_health,
        Access::Metrics => limits.access.open_metrics,
        Access::Role(role) => return role.to_string(),
    };
    String::from(if is_open { "none" } else { "any" })
}

/// Body of a request.
#[derive(Clone, Copy)]
pub(super) struct Body {
    /// Schema of a JSON object; `None` for any bytes.
    schema: Option<SchemaOf>,
    is_required: bool,
    example: &'static str,
    /// Reads the example as the handler reads a body.
    parse: fn(&str) -> Result<(), String>,
}

impl Body {
    /// Body of the type `T`, with an example.
    pub(super) const fn of<T: JsonSchema + DeserializeOwned>(example: &'static str) -> Self {
        Self { schema: Some(SchemaOf::request::<T>()), is_required: true, example, parse: parse::<T> }
    }

    /// Body of any bytes.
    pub(super) const fn bytes() -> Self {
        Self { schema: None, is_required: false, example: "", parse: |_| Ok(()) }
    }

    /// The same body, which can be left out.
    pub(super) const fn optional(self) -> Self {
        Self { is_required: false, ..self }
    }

    fn describe(&self, components: &mut Components<'_>) -> Value {
        let Some(schema) = self.schema else {
            return json!({"required": self.is_required, "content": {"application/octet-stream": {}}});
        };
        debug_assert_eq!((self.parse)(self.example), Ok(()), "handlers accept the example");
        let example: Value = serde_json::from_str(self.example).expect("an example is JSON");
        let content = json!({"schema": components.schemas.add(schema), "example": example});
        json!({"required": self.is_required, "content": {JSON: content}})
    }
}

fn parse<T: DeserializeOwned>(body: &str) -> Result<(), String> {
    strict::parse::<T>(body).map(drop)
}

/// Response with success.
#[derive(Clone, Copy)]
pub(super) struct Answer {
    pub(super) status: u16,
    description: &'static str,
    media_types: &'static [&'static str],
    schema: Option<SchemaOf>,
}

impl Answer {
    /// JSON object of the type `T`.
    pub(super) const fn json<T: JsonSchema>(status: u16, description: &'static str) -> Self {
        Self { status, description, media_types: &[JSON], schema: Some(SchemaOf::answer::<T>()) }
    }

    /// Response without a body.
    pub(super) const fn empty(status: u16, description: &'static str) -> Self {
        Self { status, description, media_types: &[], schema: None }
    }

    /// Body that is not JSON, in one of several formats.
    pub(super) const fn of(media_types: &'static [&'static str], description: &'static str) -> Self {
        Self { status: 200, description, media_types, schema: None }
    }

    fn describe(&self, path: &str, components: &mut Components<'_>) -> Value {
        let mut answer = json!({"description": self.description});
        if path.starts_with("/v1/") {
            let header = |name: &str| (name.to_owned(), json!({"$ref": format!("#/components/headers/{name}")}));
            answer["headers"] = Map::from_iter(["X-Revision", "X-Staleness-Ms"].map(header)).into();
        }
        let media_type = match self.schema {
            Some(schema) => json!({"schema": components.schemas.add(schema)}),
            None => json!({}),
        };
        if !self.media_types.is_empty() {
            let of_type = |name: &&str| ((*name).to_owned(), media_type.clone());
            answer["content"] = Map::from_iter(self.media_types.iter().map(of_type)).into();
        }
        answer
    }
}
