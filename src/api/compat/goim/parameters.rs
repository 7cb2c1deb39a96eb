//! Parameters of the routes of goim.

use serde_json::{Value, json};
use switchboard_directory::limits::{NAME_BYTES_MAX, TEXT_BYTES_MAX};

use crate::route::parameter::{Parameter, query, text};

fn int32() -> Value {
    json!({"type": "integer", "minimum": i32::MIN, "maximum": i32::MAX})
}

fn texts() -> Value {
    json!({"type": "array", "items": {"type": "string", "maxLength": TEXT_BYTES_MAX}})
}

const OPERATION: Parameter = query("operation", "Operation of the message.", |_| int32());
const OUTCOME: Parameter = query(
    "outcome",
    "`1` asks for the numbers of connections in `data`; `queued` too, without a wait for sockets.",
    |_| json!({"enum": ["1", "queued"]}),
);
const KIND: Parameter = query("type", "Type of the rooms, such as `live`.", |_| {
    text(1, NAME_BYTES_MAX)
})
.required();

/// Pushes to keys of goim.
pub(super) const OF_KEYS: &[Parameter] = &[
    OPERATION,
    query("keys", "Keys of the clients.", |_| texts()),
    OUTCOME,
];

/// Pushes to mids of goim.
pub(super) const OF_MIDS: &[Parameter] = &[
    OPERATION,
    query(
        "mids",
        "Mids of the clients.",
        |_| json!({"type": "array", "items": {"type": "integer"}}),
    ),
    OUTCOME,
];

/// Pushes to a room of goim.
pub(super) const OF_ROOM: &[Parameter] = &[
    OPERATION.required(),
    KIND,
    query("room", "Name of the room.", |_| text(1, NAME_BYTES_MAX)).required(),
    OUTCOME,
];

/// Pushes to all clients of goim.
pub(super) const OF_ALL: &[Parameter] = &[
    OPERATION.required(),
    query("speed", "Connections per second; 0: all at once.", |_| {
        int32()
    }),
    OUTCOME,
];

/// Numbers of clients in rooms of goim.
pub(super) const OF_ROOMS: &[Parameter] = &[
    KIND,
    query("rooms", "Names of the rooms.", |_| texts()).required(),
];

/// Largest rooms of goim.
pub(super) const OF_TOP: &[Parameter] = &[
    KIND,
    query(
        "limit",
        "Maximum number of rooms.",
        |_| json!({"type": "integer", "minimum": 1}),
    )
    .required(),
];

/// Platform of a client of goim, which makes no difference.
pub(super) const OF_NODES: &[Parameter] = &[query(
    "platform",
    "Platform of the client. It does not change the response.",
    |_| json!({"type": "string"}),
)];
