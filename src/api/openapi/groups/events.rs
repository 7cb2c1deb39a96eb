//! Watches and webhooks.

use switchboard_wire::http::{DeadLetters, WebhookAnswer, WebhookList, WebhookStatus};

use crate::openapi::failure::{COMPACTED, CONFLICT, NOT_FOUND, TIMEOUT};
use crate::openapi::operation::{Answer, Body, Operation};
use crate::openapi::parameter::{OF_READS, OF_WATCH};

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        description: "Each line, or each `data` of a server-sent event, is an `Event`. With `Accept: text/event-stream` \
                      errors are events of the stream, too.",
        parameters: &[OF_WATCH],
        answers: &[Answer::of(&["application/x-ndjson", "text/event-stream"], "Stream of events without an end.")],
        failures: &[COMPACTED],
        ..Operation::new("GET", "/v1/watch", "watch", "Follow all changes")
    },
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<WebhookList>(200, "Webhooks in the order of their registration.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/webhooks", "listWebhooks", "List webhooks")
    },
    Operation {
        description: "The response has the generated secret, which no other response shows.",
        body: Some(Body::of::<crate::routes::webhooks::NewWebhook>(
            r#"{"url":"https://example.com/changes","types":["user.online"]}"#,
        )),
        answers: &[Answer::json::<WebhookAnswer>(201, "Events after `revision` are posted.")],
        failures: &[CONFLICT, TIMEOUT],
        ..Operation::new("POST", "/v1/webhooks", "createWebhook", "Register a webhook")
    },
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<WebhookStatus>(200, "The webhook with its progress.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("GET", "/v1/webhooks/{id}", "getWebhook", "Get the status of a webhook")
    },
    Operation {
        answers: &[Answer::empty(204, "The webhook is removed.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("DELETE", "/v1/webhooks/{id}", "deleteWebhook", "Remove a webhook")
    },
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<DeadLetters>(200, "Events that were given up, the newest first.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("GET", "/v1/webhooks/{id}/dead", "listDeadLetters", "List the dead letters of a webhook")
    },
];
