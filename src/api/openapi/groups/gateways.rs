//! Gateways, drains and totals.

use switchboard_wire::http::{DrainAnswer, DrainBody, GatewayList, Stats};

use crate::openapi::failure::{NOT_FOUND, TIMEOUT};
use crate::openapi::operation::{Answer, Body, Operation};
use crate::openapi::parameter::{OF_COUNTS, OF_NODE, OF_READS};

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        parameters: &[OF_COUNTS, OF_READS],
        answers: &[Answer::json::<GatewayList>(200, "Gateways, ordered by name.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/gateways", "listGateways", "List gateways")
    },
    Operation {
        parameters: &[OF_COUNTS, OF_NODE, OF_READS],
        answers: &[Answer::json::<Stats>(200, "Numbers of connections, users and topics.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/stats", "getStats", "Get totals")
    },
    Operation {
        description: "The gateway accepts no clients, and moves its own to other gateways.",
        body: Some(Body::of::<DrainBody>(r#"{"rate_per_s":500,"deadline_ms":60000}"#).optional()),
        answers: &[Answer::json::<DrainAnswer>(200, "The drain has started, or has a new plan.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("POST", "/v1/gateways/{id}/drain", "drainGateway", "Drain a gateway")
    },
    Operation {
        answers: &[Answer::empty(204, "The gateway accepts clients again.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("DELETE", "/v1/gateways/{id}/drain", "undrainGateway", "End the drain of a gateway")
    },
];
