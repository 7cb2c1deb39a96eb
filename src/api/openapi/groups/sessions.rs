//! Sessions of custom gateways.

use switchboard_wire::http::{
    BatchAnswer, BatchBody, EndSessionBody, OpenSessionBody, RenewAnswer, RenewBody, SessionBody, SyncAnswer, SyncBody,
};

use crate::openapi::failure::{CONFLICT, FENCED, GONE, TIMEOUT};
use crate::openapi::operation::{Answer, Body, Operation};

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        description: "One request opens the session, renews its lease and changes connections.",
        body: Some(Body::of::<SyncBody>(
            r#"{"gateway":"gw-9","nonce":"4f1c","ops":[{"op":"register","serial":7,"user":"alice"}]}"#,
        )),
        answers: &[Answer::json::<SyncAnswer>(200, "The lease is renewed.")],
        failures: &[CONFLICT, TIMEOUT],
        ..Operation::new("POST", "/v1/sessions:sync", "syncSession", "Keep a gateway and its connections registered")
    },
    Operation {
        body: Some(Body::of::<OpenSessionBody>(r#"{"gateway":"gw-9","nonce":"4f1c","url":"ws://10.0.0.9:8000/ws"}"#)),
        answers: &[Answer::json::<SessionBody>(201, "The new session.")],
        failures: &[CONFLICT, TIMEOUT],
        ..Operation::new("POST", "/v1/sessions", "openSession", "Open a session")
    },
    Operation {
        body: Some(Body::of::<EndSessionBody>(r#"{"fenced":true}"#).optional()),
        answers: &[Answer::empty(204, "The session and its connections are removed.")],
        failures: &[TIMEOUT],
        ..Operation::new("DELETE", "/v1/sessions/{session}", "endSession", "End a session")
    },
    Operation {
        body: Some(Body::of::<RenewBody>(r#"{"handled_revision":905}"#).optional()),
        answers: &[Answer::json::<RenewAnswer>(200, "The lease is renewed.")],
        failures: &[CONFLICT, GONE, TIMEOUT],
        ..Operation::new("PUT", "/v1/sessions/{session}/renew", "renewSession", "Renew the lease of a session")
    },
    Operation {
        body: Some(Body::of::<BatchBody>(r#"{"seq":1,"ops":[{"op":"register","serial":7,"user":"alice"}]}"#)),
        answers: &[Answer::json::<BatchAnswer>(200, "Result or error of each operation.")],
        failures: &[CONFLICT, FENCED, TIMEOUT],
        ..Operation::new("POST", "/v1/sessions/{session}/batch", "changeConnections", "Change connections of a session")
    },
];
