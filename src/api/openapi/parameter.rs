//! Parameters in paths, queries and headers.

use serde_json::{Value, json};
use switchboard_directory::limits::{
    CHANNEL_BYTES_MAX, NAME_BYTES_MAX, OFFLINE_AFTER_MS_MAX, TEXT_BYTES_MAX, USER_BYTES_MAX,
};

use super::limits::{name, text, topic};
use crate::ApiLimits;
use crate::routes::{push, watch};

/// Parameter of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Parameter {
    pub(super) name: &'static str,
    /// `path`, `query` or `header`.
    pub(super) place: &'static str,
    pub(super) is_required: bool,
    description: &'static str,
    schema: fn(&ApiLimits) -> Value,
}

const fn query(name: &'static str, description: &'static str, schema: fn(&ApiLimits) -> Value) -> Parameter {
    Parameter { name, place: "query", is_required: false, description, schema }
}

const fn header(name: &'static str, description: &'static str, schema: fn(&ApiLimits) -> Value) -> Parameter {
    Parameter { name, place: "header", is_required: false, description, schema }
}

const fn path(name: &'static str, description: &'static str, schema: fn(&ApiLimits) -> Value) -> Parameter {
    Parameter { name, place: "path", is_required: true, description, schema }
}

impl Parameter {
    /// The same parameter, which can't be left out.
    const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// Object for `parameters`.
    pub(super) fn describe(&self, limits: &ApiLimits) -> Value {
        let Self { name, place, is_required, description, schema } = self;
        json!({
            "name": name, "in": place, "required": is_required, "description": description, "schema": schema(limits),
        })
    }
}

/// Parameters of paths, each with the start of its route.
const OF_PATHS: &[(&str, Parameter)] = &[
    ("/v1/users/", path("user", "ID of the user.", |_| user())),
    ("/v1/bans/", path("user", "ID of the user.", |_| user())),
    ("/v1/topics/", path("topic", "Name of the topic.", |_| topic())),
    ("/v1/connections/", path("id", "ID of the connection, such as `c-812-7`.", |_| name())),
    ("/v1/gateways/", path("id", "Name of the gateway.", |_| name())),
    ("/v1/webhooks/", path("id", "ID of the webhook, such as `w-12`.", |_| name())),
    ("/v1/sessions/", path("session", "ID of the session, such as `s-812`.", |_| name())),
    ("/v1/cluster/members/", path("id", "ID of the directory node.", |_| json!({"type": "integer", "minimum": 1}))),
    ("/v1/apps/", path("id", "ID of the app.", |_| name())),
    ("/v1/keys/", path("name", "Name of the key.", |_| name())),
];

/// Parameter in the path of a route.
pub(super) fn of_path(route: &str) -> impl Iterator<Item = &'static Parameter> {
    OF_PATHS.iter().filter(|(start, _)| route.starts_with(start)).map(|(_, parameter)| parameter)
}

fn user() -> Value {
    text(1, USER_BYTES_MAX)
}

fn revision() -> Value {
    json!({"type": "integer", "minimum": 0})
}

const CONSISTENCY: &str = "`linearizable`, or `cached` to answer from memory.";
const MAX_STALE: Parameter =
    query("max_stale_ms", "Refuses a cached response that may be older.", |_| json!({"type": "integer", "minimum": 0}));
const MIN_REVISION: Parameter = query("min_revision", "Waits for at least this revision.", |_| revision());
const TIMEOUT: Parameter = query("timeout_ms", "Maximum wait.", |limits| {
    let (otherwise, most) = (limits.read_timeout.as_millis(), limits.timeout_max.as_millis());
    json!({"type": "integer", "minimum": 1, "maximum": most, "default": otherwise})
});

/// Choice of the answering node.
pub(super) const OF_NODE: &[Parameter] = &[query(
    "directory_node",
    "Relays the request to the directory node with this id.",
    |_| json!({"type": "integer", "minimum": 1}),
)];

/// Freshness of a read.
pub(super) const OF_READS: &[Parameter] = &[
    query("consistency", CONSISTENCY, |_| json!({"enum": ["linearizable", "cached"], "default": "linearizable"})),
    MAX_STALE,
    MIN_REVISION,
    TIMEOUT,
];

/// Freshness of a push, and of a read of a node's own state.
pub(super) const CACHED: &[Parameter] = &[
    query("consistency", CONSISTENCY, |_| json!({"enum": ["linearizable", "cached"], "default": "cached"})),
    MAX_STALE,
    MIN_REVISION,
    TIMEOUT,
];

const LIMIT: Parameter = query(
    "limit",
    "Maximum number of entries.",
    |limits| json!({"type": "integer", "minimum": 1, "maximum": limits.page_max, "default": 100}),
);

/// Page of a list.
pub(super) const PAGE: &[Parameter] =
    &[LIMIT, query("cursor", "`next_cursor` of the page before.", |_| json!({"type": "string"}))];

/// App of a request.
pub(super) const APP: Parameter =
    query("app", "App of the request, also as the header `Switchboard-App`; default: the app of the key.", |_| name());

/// Extent of the numbers of connections.
pub(super) const OF_COUNTS: &[Parameter] =
    &[query("all_apps", "Whether to count all apps together.", |_| json!({"type": "boolean", "default": false}))];

/// Filter of the list of bans.
pub(super) const OF_BANS: &[Parameter] = &[query("user", "Only the ban of this user.", |_| user())];

/// Filters of a list of connections.
pub(super) const OF_CONNECTIONS: &[Parameter] = &[
    query("user", "Only connections of this user.", |_| user()),
    query("gateway", "Only connections of this gateway.", |_| name()),
    query("device", "Only connections of this device.", |_| name()),
    query("topic", "Only subscribers of this topic.", |_| topic()),
];

/// Filter and length of a list of topics.
pub(super) const OF_TOPICS: &[Parameter] =
    &[query("prefix", "Only topics with this start.", |_| text(0, CHANNEL_BYTES_MAX)), LIMIT];

/// Filters of the audit log.
pub(super) const OF_AUDIT: &[Parameter] = &[
    query("key", "Only requests with the key of this name.", |_| name()),
    query("user", "Only actions on this user.", |_| user()),
];

/// Close frame of a disconnected client.
pub(super) const OF_CLOSE: &[Parameter] = &[
    query(
        "code",
        "Close code for the client.",
        |_| json!({"type": "integer", "minimum": 4000, "maximum": 4999, "default": 4003}),
    ),
    query("reason", "Reason for the client.", |_| text(0, 123)),
    query("timeout_ms", "Maximum wait until the connection is gone.", |limits| {
        let (otherwise, most) = (limits.disconnect_timeout.as_millis(), limits.timeout_max.as_millis());
        json!({"type": "integer", "minimum": 0, "maximum": most, "default": otherwise})
    }),
];

/// Start and filters of a watch.
pub(super) const OF_WATCH: &[Parameter] = &[
    query("from_revision", "Mark after which the watch starts; default: now.", |_| json!({"type": "string"})),
    query(
        "types",
        "Only these types of events, separated by commas.",
        |_| json!({"type": "string", "examples": [watch::TYPES[..2].join(",")]}),
    ),
    query("user", "Only events of this user.", |_| user()),
    query("prefix", "Only events of users whose ID starts with this text.", |_| json!({"type": "string"})),
    query(
        "offline_after_ms",
        "Time that a user has to stay offline before `user.offline`.",
        |_| json!({"type": "integer", "minimum": 0, "maximum": OFFLINE_AFTER_MS_MAX, "default": 0}),
    ),
    header(
        "Last-Event-ID",
        "Mark after which the watch starts, instead of `from_revision`.",
        |_| json!({"type": "string"}),
    ),
];

/// Parameters of a state hash.
pub(super) const OF_HASH: &[Parameter] = &[
    query("revision", "Exactly this revision.", |_| revision()),
    query("check", "Whether to check the invariants, too.", |_| json!({"type": "boolean", "default": false})),
];

/// Key of a push that can be repeated.
pub(super) const IDEMPOTENCY: &[Parameter] = &[header(
    "Idempotency-Key",
    "A repeated push with the same key is written once.",
    |_| json!({"type": "string", "minLength": 1, "maxLength": push::KEY_BYTES_MAX}),
)];

fn version() -> Value {
    json!({"type": "string", "pattern": r#"^("[0-9]+"|\*)$"#, "maxLength": 22})
}

/// Epoch that a connection must have.
pub(super) const IF_EPOCH: &[Parameter] =
    &[header("If-Match", "Refuses a connection of another epoch, a number in quotes.", |_| version())];

/// Version that metadata must have.
pub(super) const IF_META_VERSION: &[Parameter] =
    &[header("If-Match", "Refuses metadata of another version, a number in quotes.", |_| version())];

fn int32() -> Value {
    json!({"type": "integer", "minimum": i32::MIN, "maximum": i32::MAX})
}

fn texts() -> Value {
    json!({"type": "array", "items": {"type": "string", "maxLength": TEXT_BYTES_MAX}})
}

const OPERATION: Parameter = query("operation", "Operation of the message.", |_| int32());
const OUTCOME: Parameter =
    query("outcome", "`1` asks for the numbers of connections in `data`.", |_| json!({"enum": ["1"]}));
const KIND: Parameter = query("type", "Type of the rooms, such as `live`.", |_| text(1, NAME_BYTES_MAX)).required();

/// Pushes to keys of goim.
pub(super) const OF_GOIM_KEYS: &[Parameter] = &[OPERATION, query("keys", "Keys of the clients.", |_| texts()), OUTCOME];

/// Pushes to mids of goim.
pub(super) const OF_GOIM_MIDS: &[Parameter] = &[
    OPERATION,
    query("mids", "Mids of the clients.", |_| json!({"type": "array", "items": {"type": "integer"}})),
    OUTCOME,
];

/// Pushes to a room of goim.
pub(super) const OF_GOIM_ROOM: &[Parameter] =
    &[OPERATION.required(), KIND, query("room", "Name of the room.", |_| text(1, NAME_BYTES_MAX)).required(), OUTCOME];

/// Pushes to all clients of goim.
pub(super) const OF_GOIM_ALL: &[Parameter] =
    &[OPERATION.required(), query("speed", "Connections per second; 0: all at once.", |_| int32()), OUTCOME];

/// Numbers of clients in rooms of goim.
pub(super) const OF_GOIM_ROOMS: &[Parameter] = &[KIND, query("rooms", "Names of the rooms.", |_| texts()).required()];

/// Largest rooms of goim.
pub(super) const OF_GOIM_TOP: &[Parameter] =
    &[KIND, query("limit", "Maximum number of rooms.", |_| json!({"type": "integer", "minimum": 1})).required()];

/// Platform of a client of goim, which makes no difference.
pub(super) const OF_GOIM_NODES: &[Parameter] =
    &[query("platform", "Platform of the client. It does not change the response.", |_| json!({"type": "string"}))];
