//! Comparison of the OpenAPI description with the handlers.

use super::*;
use crate::{AccessPolicy, KeyPolicy};

/// Parameters for which `~` is no valid value.
const CHECKED: [&str; 12] = [
    "consistency",
    "max_stale_ms",
    "min_revision",
    "timeout_ms",
    "limit",
    "cursor",
    "from_revision",
    "types",
    "offline_after_ms",
    "revision",
    "check",
    "code",
];

async fn description(access: AccessPolicy) -> Value {
    let api = Api::with(
        ApiLimits {
            access,
            ..ApiLimits::default()
        },
        ServeLimits::default(),
    )
    .await;
    let got = api.get("/v1/openapi.json").await;
    assert_eq!(
        (got.status, got.header("content-type")),
        (200, Some("application/json"))
    );
    got.json()
}

/// An invalid value is refused by its name exactly where the handler reads the parameter.
#[tokio::test]
async fn handlers_read_the_described_parameters_and_no_others() {
    let api = Api::start().await;
    let description = description(AccessPolicy::default()).await;
    let paths = description["paths"]
        .as_object()
        .unwrap()
        .iter()
        .filter(|(path, _)| path.starts_with("/v1/"));
    let operations = paths.flat_map(|(path, methods)| {
        methods
            .as_object()
            .unwrap()
            .iter()
            .map(move |(method, operation)| (path, method, operation))
    });
    for (path, method, operation) in operations.filter(|(_, method, _)| *method != "head") {
        let parameters = operation["parameters"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let body = &operation["requestBody"]["content"]["application/json"]["example"];
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let path = path
            .replace("/webhooks/{id}", "/webhooks/w-1")
            .replace("{id}", "1")
            .replace(['{', '}'], "");
        for name in CHECKED {
            let is_described = parameters
                .iter()
                .any(|one| one["name"] == name && one["in"] == "query");
            if path == "/v1/watch" && !is_described {
                // Without an invalid parameter, a watch does not end.
                continue;
            }
            let url = format!("{path}?{name}=~");
            let got = api
                .call(
                    method.to_uppercase().parse().unwrap(),
                    &url,
                    &[],
                    body.clone(),
                )
                .await;
            let message = match got.status {
                400 => got.json()["error"]["message"].as_str().unwrap().to_owned(),
                _ => String::new(),
            };
            let is_read = message.contains(name) && !message.contains("unknown parameter");
            assert_eq!(
                is_read, is_described,
                "{method} {url}: {} {message}",
                got.status
            );
        }
    }
}

#[tokio::test]
async fn a_description_names_the_keys_that_the_process_requires() {
    let open = description(AccessPolicy::default()).await;
    assert_eq!(open["openapi"], "3.1.0");
    assert_eq!(
        open["security"][0],
        json!({}),
        "a request without a key is accepted"
    );
    assert_eq!(
        open["paths"]["/v1/users/{user}/push"]["post"]["x-role"],
        "push"
    );
    assert_eq!(open["paths"]["/livez"]["get"]["x-role"], "none");

    let access = AccessPolicy {
        keys: KeyPolicy::Required,
        open_health: false,
        open_metrics: false,
    };
    let closed = description(access).await;
    assert_eq!(closed["security"], json!([{"bearer": []}, {"header": []}]));
    assert_eq!(closed["paths"]["/livez"]["get"]["x-role"], "any");
    assert!(closed["paths"]["/livez"]["get"]["responses"]["401"].is_object());
}
