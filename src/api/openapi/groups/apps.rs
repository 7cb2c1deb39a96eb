//! Apps, the tenants of a cluster.

use switchboard_wire::http::{AppBody, AppDetails, AppList, RotateBody};

use crate::openapi::failure::{CONFLICT, NOT_FOUND, TIMEOUT};
use crate::openapi::operation::{Answer, Body, Operation};
use crate::openapi::parameter::OF_READS;
use crate::routes::apps::deliveries::AppDeliveries;

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<AppList>(200, "Apps without their secrets, ordered by ID.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/apps", "listApps", "List apps")
    },
    Operation {
        description: "The response has the secret of the app, which no later response shows.",
        body: Some(Body::of::<AppBody>(r#"{"id":"4711","client_events":true}"#).optional()),
        answers: &[Answer::json::<AppDetails>(201, "The new app.")],
        failures: &[CONFLICT, TIMEOUT],
        ..Operation::new("POST", "/v1/apps", "createApp", "Create an app")
    },
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<AppDetails>(200, "The app without its secret.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("GET", "/v1/apps/{id}", "getApp", "Show an app")
    },
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<AppDeliveries>(200, "Progress and dead letters of each receiver.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("GET", "/v1/apps/{id}/webhooks", "getAppWebhooks", "Show the deliveries of an app's webhooks")
    },
    Operation {
        description: "Changes the fields in the body, except for the ID and the secret.",
        body: Some(Body::of::<AppBody>(r#"{"connections_max":5000}"#)),
        answers: &[Answer::json::<AppDetails>(200, "The changed app without its secret.")],
        failures: &[NOT_FOUND, CONFLICT, TIMEOUT],
        ..Operation::new("PATCH", "/v1/apps/{id}", "updateApp", "Change an app")
    },
    Operation {
        description: "Closes the clients of the app, and removes its keys and webhooks.",
        answers: &[Answer::empty(204, "The app is removed.")],
        failures: &[NOT_FOUND, CONFLICT, TIMEOUT],
        ..Operation::new("DELETE", "/v1/apps/{id}", "removeApp", "Remove an app")
    },
    Operation {
        body: Some(Body::of::<RotateBody>(r#"{"grace_ms":600000}"#).optional()),
        answers: &[Answer::json::<AppDetails>(200, "The app with its new secret.")],
        failures: &[NOT_FOUND, CONFLICT, TIMEOUT],
        ..Operation::new("POST", "/v1/apps/{id}/rotate", "rotateAppSecret", "Replace the secret of an app")
    },
];
