//! HTTP API of goim's services.

use std::collections::BTreeMap;

use crate::compat::goim::envelope::Envelope;
use crate::compat::goim::nodes::{Instance, Weighted};
use crate::compat::goim::online::{Top, Total};
use crate::compat::goim::push::PushTotals;
use crate::openapi::failure::{Failure, KEY_REUSED, UNAVAILABLE};
use crate::openapi::operation::{Answer, Body, Operation};
use crate::openapi::parameter::{
    IDEMPOTENCY, OF_GOIM_ALL, OF_GOIM_KEYS, OF_GOIM_MIDS, OF_GOIM_NODES, OF_GOIM_ROOM, OF_GOIM_ROOMS, OF_GOIM_TOP,
};

const PUSHED: &[Answer] = &[Answer::json::<Envelope<'_, PushTotals>>(200, "`code` 0 says that the message was sent.")];
const FAILURES: &[Failure] = &[KEY_REUSED, UNAVAILABLE];

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        parameters: &[OF_GOIM_KEYS, IDEMPOTENCY],
        body: Some(Body::bytes()),
        answers: PUSHED,
        failures: FAILURES,
        ..Operation::new("POST", "/goim/push/keys", "goimPushToKeys", "Push to keys")
    },
    Operation {
        parameters: &[OF_GOIM_MIDS, IDEMPOTENCY],
        body: Some(Body::bytes()),
        answers: PUSHED,
        failures: FAILURES,
        ..Operation::new("POST", "/goim/push/mids", "goimPushToMids", "Push to mids")
    },
    Operation {
        parameters: &[OF_GOIM_ROOM, IDEMPOTENCY],
        body: Some(Body::bytes()),
        answers: PUSHED,
        failures: FAILURES,
        ..Operation::new("POST", "/goim/push/room", "goimPushToRoom", "Push to a room")
    },
    Operation {
        parameters: &[OF_GOIM_ALL, IDEMPOTENCY],
        body: Some(Body::bytes()),
        answers: PUSHED,
        failures: FAILURES,
        ..Operation::new("POST", "/goim/push/all", "goimPushToAll", "Push to all clients")
    },
    Operation {
        description: "As in goim, a negative `limit` gets the status 500.",
        parameters: &[OF_GOIM_TOP],
        answers: &[
            Answer::json::<Envelope<'_, Vec<Top>>>(200, "The largest rooms first."),
            Answer::empty(500, "The limit is negative."),
        ],
        failures: &[UNAVAILABLE],
        ..Operation::new("GET", "/goim/online/top", "goimListRooms", "List the largest rooms")
    },
    Operation {
        parameters: &[OF_GOIM_ROOMS],
        answers: &[Answer::json::<Envelope<'_, BTreeMap<String, u64>>>(200, "Number of clients in each room.")],
        failures: &[UNAVAILABLE],
        ..Operation::new("GET", "/goim/online/room", "goimCountRooms", "Count the clients in rooms")
    },
    Operation {
        answers: &[Answer::json::<Envelope<'_, Total>>(200, "Numbers of clients and of their addresses.")],
        failures: &[UNAVAILABLE],
        ..Operation::new("GET", "/goim/online/total", "goimCountClients", "Count all clients")
    },
    Operation {
        parameters: &[OF_GOIM_NODES],
        answers: &[Answer::json::<Envelope<'_, Weighted>>(200, "Addresses for a client.")],
        failures: &[UNAVAILABLE],
        ..Operation::new("GET", "/goim/nodes/weighted", "goimChooseNodes", "Choose gateways for a client")
    },
    Operation {
        answers: &[Answer::json::<Envelope<'_, Option<Vec<Instance>>>>(200, "All gateways; `null` without any.")],
        failures: &[UNAVAILABLE],
        ..Operation::new("GET", "/goim/nodes/instances", "goimListNodes", "List all gateways")
    },
];
