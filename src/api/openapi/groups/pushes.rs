//! Pushes.

use switchboard_wire::http::{PushAnswer, PushBatch, PushBatchAnswer, PushBody, UsersPushAnswer, UsersPushBody};

use crate::openapi::failure::{FENCED, Failure, KEY_REUSED, OFFLINE, TIMEOUT};
use crate::openapi::operation::{Answer, Body, Operation};
use crate::openapi::parameter::{CACHED, IDEMPOTENCY, IF_EPOCH};

const MESSAGE: Body = Body::of::<PushBody>(r#"{"event":"hello","data":"from a service"}"#);

const ANSWERS: &[Answer] = &[
    Answer::json::<PushAnswer>(200, "Result for each connection."),
    Answer::json::<PushAnswer>(202, "The message waits for the sockets, or for disconnected clients."),
];

const FAILURES: &[Failure] = &[OFFLINE, KEY_REUSED, TIMEOUT];

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        parameters: &[CACHED, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Operation::new("POST", "/v1/users/{user}/push", "pushToUser", "Push to all connections of a user")
    },
    Operation {
        parameters: &[CACHED, IDEMPOTENCY],
        body: Some(Body::of::<UsersPushBody>(
            r#"{"users":["alice","bob"],"event":"news","data":{"title":"Doors open at 8"}}"#,
        )),
        answers: &[Answer::json::<UsersPushAnswer>(200, "Result for each user.")],
        failures: &[KEY_REUSED, TIMEOUT],
        ..Operation::new("POST", "/v1/users:push", "pushToUsers", "Push to a list of users")
    },
    Operation {
        parameters: &[CACHED, IDEMPOTENCY, IF_EPOCH],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: &[OFFLINE, FENCED, KEY_REUSED, TIMEOUT],
        ..Operation::new("POST", "/v1/connections/{id}/push", "pushToConnection", "Push to one connection")
    },
    Operation {
        parameters: &[CACHED, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Operation::new("POST", "/v1/topics/{topic}/push", "pushToTopic", "Push to the subscribers of a topic")
    },
    Operation {
        parameters: &[CACHED, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Operation::new("POST", "/v1/broadcast", "pushToAll", "Push to every connection")
    },
    Operation {
        description: "Each item has exactly one of `user`, `connection` and `topic`. The pushes to one connection \
                      arrive in order.",
        parameters: &[CACHED, IDEMPOTENCY],
        body: Some(Body::of::<PushBatch>(r#"{"items":[{"user":"alice","data":1},{"topic":"room:7","data":2}]}"#)),
        answers: &[Answer::json::<PushBatchAnswer>(200, "Result or error of each push.")],
        failures: &[TIMEOUT],
        ..Operation::new("POST", "/v1/push:batch", "pushBatch", "Send several pushes in order")
    },
];
