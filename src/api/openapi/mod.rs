//! OpenAPI description of the API, made from the types that the handlers read and write.
//!
//! Each route is one operation. Tests compare the description with the query parameters that
//! handlers read, and with the pages in `docs/`.

mod failure;
mod limits;
mod operation;
mod schemas;
#[cfg(test)]
mod tests;

use serde_json::{Map, Value, json};

use crate::route::Group;
use crate::{AccessPolicy, ApiLimits, KeyPolicy};
use schemas::Schemas;

/// Introduction for readers of the description.
const ABOUT: &str = "Services push messages, look up users and manage the cluster. All gateways and directory nodes \
                     offer the same API. Clients ignore unknown fields of answers, because new ones can be added.";

/// Components of the description that several operations refer to.
struct Components<'l> {
    limits: &'l ApiLimits,
    schemas: Schemas,
    responses: Map<String, Value>,
}

/// Description of the API with these limits.
pub(crate) fn description(groups: &[Group], limits: &ApiLimits) -> Value {
    let mut components = Components {
        limits,
        schemas: Schemas::default(),
        responses: Map::new(),
    };

    let mut paths = Map::new();
    for group in groups {
        for operation in group.routes() {
            let path = paths.entry(operation.path).or_insert_with(|| json!({}));
            path[operation.method.to_ascii_lowercase()] =
                operation.describe(group.name, &mut components);
        }
    }

    let tags: Vec<Value> = groups
        .iter()
        .map(|group| json!({"name": group.name, "description": group.description}))
        .collect();
    let Components {
        schemas, responses, ..
    } = components;

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Switchboard",
            "description": ABOUT,
            "version": env!("CARGO_PKG_VERSION"),
            "license": {"name": "Apache 2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/", "description": "The process that sent this description"}],
        "security": security(limits.access),
        "tags": tags,
        "paths": paths,
        "components": {
            "securitySchemes": {
                "bearer": {"type": "http", "scheme": "bearer", "description": "Key of a service."},
                "header": {
                    "type": "apiKey", "in": "header", "name": "X-API-Key",
                    "description": "Key of a service, if `Authorization` has credentials for a proxy.",
                },
            },
            "headers": headers(),
            "responses": responses,
            "schemas": schemas.finish(limits),
        },
    })
}

/// Ways to send a key. The empty one says that requests without a key are accepted.
fn security(access: AccessPolicy) -> Value {
    match access.keys {
        KeyPolicy::Required => json!([{"bearer": []}, {"header": []}]),
        KeyPolicy::Ignored | KeyPolicy::Accepted => json!([{}, {"bearer": []}, {"header": []}]),
    }
}

/// Headers of responses.
fn headers() -> Value {
    let number = json!({"type": "integer", "minimum": 0});
    json!({
        "X-Revision": {"description": "Directory revision that the response shows.", "schema": number},
        "X-Staleness-Ms": {"description": "Maximum age of a cached response, in ms.", "schema": number},
        "Retry-After": {"description": "Time after which to try again, in seconds.", "schema": number},
    })
}
