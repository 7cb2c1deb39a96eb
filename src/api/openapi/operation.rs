//! Operation of the description: a route with its parameters, body and responses.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use switchboard_directory::Role;

use super::Components;
use super::failure::{as_sentence, response};
use crate::ApiLimits;
use crate::route::failure::{self, Failure};
use crate::route::{Content, JSON, Route, Success, parameter};
use crate::rule::{Access, is_goim_path};

const BYTES: &str = "application/octet-stream";

impl Route {
    /// Object for `paths`.
    pub(super) fn describe(&self, tag: &str, components: &mut Components<'_>) -> Value {
        let role = role(self.rule.access, components.limits);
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

        let app = self.rule.takes_app().then_some(&parameter::APP);
        let parameters = self.parameters().chain(app);
        let parameters: Vec<Value> = parameters
            .map(|parameter| parameter.describe(components.limits))
            .collect();
        if !parameters.is_empty() {
            operation["parameters"] = json!(parameters);
        }

        if let Some(body) = &self.body {
            operation["requestBody"] = body.describe(components);
        }
        operation
    }

    fn responses(&self, components: &mut Components<'_>) -> Value {
        let mut responses = Map::new();
        for answer in self.answers {
            let described = answer.describe(self.path, components);
            responses.insert(answer.status.to_string(), described);
        }

        let mut failures: BTreeMap<u16, Vec<Failure>> = BTreeMap::new();
        for failure in self.all_failures(components.limits) {
            let of_status = failures.entry(failure.status).or_default();
            if !of_status.contains(&failure) {
                of_status.push(failure);
            }
        }

        for (status, failures) in failures {
            let mut response = response(&failures, is_goim_path(self.path), components);
            if self.rule.access == Access::Pusher
                && !failures.iter().any(|failure| failure.is_of_listener())
            {
                response = as_sentence(&failures);
            } else if self.method == "HEAD" {
                // The headers are those of the error, and there is no body.
                response = json!({"description": "As for `GET`, without a body."});
            }
            responses.entry(status.to_string()).or_insert(response);
        }

        responses.into()
    }

    /// Failures of this operation, with those that all similar operations have.
    pub(super) fn all_failures(&self, limits: &ApiLimits) -> Vec<Failure> {
        let mut all = vec![
            failure::LONG_TARGET,
            failure::LARGE_HEADERS,
            failure::BAD_REQUEST,
        ];

        if role(self.rule.access, limits) != "none" {
            all.extend([
                failure::UNAUTHORIZED,
                failure::RATE_LIMITED,
                failure::UNAVAILABLE,
            ]);
        }
        if matches!(self.rule.access, Access::Role(_)) {
            all.push(failure::FORBIDDEN);
        }
        if let Some(body) = &self.body {
            all.extend([failure::LATE_BODY, failure::TOO_LARGE]);
            if body.schema.is_some() {
                all.push(failure::COMPRESSED);
            }
        }
        if self.rule.takes_app() {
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
        Access::Open | Access::Pusher => true,
        Access::Key => false,
        Access::Health => limits.access.open_health,
        Access::Metrics if limits.access.open_metrics => true,
        Access::Metrics => return Role::Read.to_string(),
        Access::Role(role) => return role.to_string(),
    };
    String::from(if is_open { "none" } else { "any" })
}

/// Schema of a body that has no type of ours. Generators of clients skip a body without a schema.
fn plain_schema(media_type: &str) -> Value {
    match media_type {
        BYTES => json!({"type": "string", "format": "binary"}),
        JSON => json!({"type": "object", "additionalProperties": true}),
        // Some tools apply this schema to the whole text, and others to each parsed event.
        "text/event-stream" => json!({"description": "Server-sent events with `id` and `data`."}),
        _ => json!({"type": "string"}),
    }
}

impl Content {
    fn describe(&self, components: &mut Components<'_>) -> Value {
        let Some(schema) = self.schema else {
            let content = json!({"schema": plain_schema(BYTES)});
            return json!({"required": self.is_required, "content": {BYTES: content}});
        };
        debug_assert_eq!(
            (self.parse)(self.example),
            Ok(()),
            "handlers accept the example"
        );

        let example: Value = serde_json::from_str(self.example).expect("an example is JSON");
        let content = json!({"schema": components.schemas.add(schema), "example": example});
        json!({"required": self.is_required, "content": {JSON: content}})
    }
}

impl Success {
    fn describe(&self, path: &str, components: &mut Components<'_>) -> Value {
        let mut answer = json!({"description": self.description});
        if path.starts_with("/v1/") {
            for name in ["X-Revision", "X-Staleness-Ms"] {
                answer["headers"][name] = json!({"$ref": format!("#/components/headers/{name}")});
            }
        }

        let schema = self.schema.map(|schema| components.schemas.add(schema));
        for &media_type in self.media_types {
            let schema = schema.clone().unwrap_or_else(|| plain_schema(media_type));
            answer["content"][media_type] = json!({"schema": schema});
        }
        answer
    }
}
