//! Parameters in paths, queries and headers.

use crate::ApiLimits;
use serde_json::{Value, json};
use switchboard_directory::limits::{CHANNEL_BYTES_MAX, NAME_BYTES_MAX, USER_BYTES_MAX};

/// Parameter of an operation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    /// `path`, `query` or `header`.
    pub(crate) place: &'static str,
    pub(crate) is_required: bool,
    description: &'static str,
    schema: fn(&ApiLimits) -> Value,
}

pub(crate) const fn query(
    name: &'static str,
    description: &'static str,
    schema: fn(&ApiLimits) -> Value,
) -> Parameter {
    Parameter {
        name,
        place: "query",
        is_required: false,
        description,
        schema,
    }
}

pub(crate) const fn header(
    name: &'static str,
    description: &'static str,
    schema: fn(&ApiLimits) -> Value,
) -> Parameter {
    Parameter {
        name,
        place: "header",
        is_required: false,
        description,
        schema,
    }
}

pub(crate) const fn path(
    name: &'static str,
    description: &'static str,
    schema: fn(&ApiLimits) -> Value,
) -> Parameter {
    Parameter {
        name,
        place: "path",
        is_required: true,
        description,
        schema,
    }
}

impl Parameter {
    /// The same parameter, which can't be left out.
    pub(crate) const fn required(self) -> Self {
        Self {
            is_required: true,
            ..self
        }
    }

    /// Object for `parameters`.
    pub(crate) fn describe(&self, limits: &ApiLimits) -> Value {
        let Self {
            name,
            place,
            is_required,
            description,
            schema,
        } = self;
        json!({
            "name": name, "in": place, "required": is_required, "description": description, "schema": schema(limits),
        })
    }
}

/// Text without control characters. Its length is limited in bytes, so a text of other characters
/// than ASCII can be refused although it is short enough here.
pub(crate) fn text(bytes_min: usize, bytes_max: usize) -> Value {
    json!({
        "type": "string",
        "minLength": bytes_min,
        "maxLength": bytes_max,
        "pattern": r"^[^\u0000-\u001f\u007f-\u009f]*$",
    })
}

/// Name of a topic in any app.
pub(crate) fn topic() -> Value {
    text(1, CHANNEL_BYTES_MAX)
}

/// Name of a gateway, device or connection.
pub(crate) fn name() -> Value {
    text(1, NAME_BYTES_MAX)
}

pub(crate) fn user() -> Value {
    text(1, USER_BYTES_MAX)
}

fn revision() -> Value {
    json!({"type": "integer", "minimum": 0})
}

pub(crate) const USER: &[Parameter] = &[path("user", "ID of the user.", |_| user())];
pub(crate) const TOPIC: &[Parameter] = &[path("topic", "Name of the topic.", |_| topic())];
pub(crate) const CONNECTION: &[Parameter] = &[path(
    "id",
    "ID of the connection, such as `c-812-7`.",
    |_| name(),
)];
pub(crate) const GATEWAY: &[Parameter] = &[path("id", "Name of the gateway.", |_| name())];
pub(crate) const WEBHOOK: &[Parameter] = &[path(
    "id",
    "ID of the webhook, such as `w-12`, or its name.",
    |_| name(),
)];
pub(crate) const SESSION: &[Parameter] = &[path(
    "session",
    "ID of the session, such as `s-812`.",
    |_| name(),
)];
pub(crate) const MEMBER: &[Parameter] = &[path(
    "id",
    "ID of the directory node.",
    |_| json!({"type": "integer", "minimum": 1}),
)];
pub(crate) const APP_ID: &[Parameter] = &[path("id", "ID of the app.", |_| name())];
pub(crate) const KEY: &[Parameter] = &[path("name", "Name of the key.", |_| name())];
pub(crate) const RULE: &[Parameter] = &[path("name", "Name of the rule.", |_| name())];

const CONSISTENCY: &str = "`linearizable`, or `cached` to answer from memory.";
const MAX_STALE: Parameter = query(
    "max_stale_ms",
    "Refuses a cached response that may be older.",
    |_| json!({"type": "integer", "minimum": 0}),
);
const MIN_REVISION: Parameter = query("min_revision", "Waits for at least this revision.", |_| {
    revision()
});
const TIMEOUT: Parameter = query("timeout_ms", "Maximum wait.", |limits| {
    let default = limits.read_timeout.as_millis();
    let max = limits.timeout_max.as_millis();
    json!({"type": "integer", "minimum": 1, "maximum": max, "default": default})
});

/// Choice of the answering node.
pub(crate) const OF_NODE: &[Parameter] = &[query(
    "directory_node",
    "Relays the request to the directory node with this id.",
    |_| json!({"type": "integer", "minimum": 1}),
)];

/// Freshness of a read.
pub(crate) const OF_READS: &[Parameter] = &[
    query(
        "consistency",
        CONSISTENCY,
        |_| json!({"enum": ["linearizable", "cached"], "default": "linearizable"}),
    ),
    MAX_STALE,
    MIN_REVISION,
    TIMEOUT,
];

/// Freshness of a push.
pub(crate) const OF_PUSH: &[Parameter] = &[
    query(
        "consistency",
        "By default a push finds every client that was confirmed before. `cached` uses a view of any age.",
        |_| json!({"enum": ["linearizable", "cached"]}),
    ),
    MAX_STALE,
    MIN_REVISION,
    TIMEOUT,
];

/// Freshness of a read of a node's own state.
pub(crate) const CACHED: &[Parameter] = &[
    query(
        "consistency",
        CONSISTENCY,
        |_| json!({"enum": ["linearizable", "cached"], "default": "cached"}),
    ),
    MAX_STALE,
    MIN_REVISION,
    TIMEOUT,
];

/// Length of a page.
pub(crate) const LIMIT: Parameter = query(
    "limit",
    "Maximum number of entries.",
    |limits| json!({"type": "integer", "minimum": 1, "maximum": limits.page_max, "default": 100}),
);

const CURSOR: Parameter = query(
    "cursor",
    "`next_cursor` of the page before.",
    |_| json!({"type": "string"}),
);

/// Page of a list.
pub(crate) const PAGE: &[Parameter] = &[LIMIT, CURSOR];

/// Page of a list that comes whole by default.
pub(crate) const OPTIONAL_PAGE: &[Parameter] = &[
    query(
        "limit",
        "Maximum number of entries; default: all.",
        |limits| json!({"type": "integer", "minimum": 1, "maximum": limits.page_max}),
    ),
    CURSOR,
];

/// App of a request.
pub(crate) const APP: Parameter = query(
    "app",
    "App of the request, also as the header `Switchboard-App`; default: the app of the key.",
    |_| name(),
);

/// Extent of the numbers of connections.
pub(crate) const OF_COUNTS: &[Parameter] = &[query(
    "all_apps",
    "Whether to count all apps together.",
    |_| json!({"type": "boolean", "default": false}),
)];

/// Filter of the list of bans.
pub(crate) const OF_BANS: &[Parameter] = &[query("user", "Only the ban of this user.", |_| user())];

/// Filters of a list of connections.
pub(crate) const OF_CONNECTIONS: &[Parameter] = &[
    query("user", "Only connections of this user.", |_| user()),
    query(
        "search",
        "Only users whose ID begins with this text, in upper or lower case.",
        |_| user(),
    ),
    query("gateway", "Only connections of this gateway.", |_| name()),
    query("device", "Only connections of this device.", |_| name()),
    query("topic", "Only subscribers of this topic.", |_| topic()),
];

/// Filter and length of a list of topics.
pub(crate) const OF_TOPICS: &[Parameter] = &[
    query("prefix", "Only topics with this start.", |_| {
        text(0, CHANNEL_BYTES_MAX)
    }),
    LIMIT,
];

/// Filters of the audit log.
pub(crate) const OF_AUDIT: &[Parameter] = &[
    query("key", "Only requests with the key of this name.", |_| {
        name()
    }),
    query("user", "Only actions on this user.", |_| user()),
];

/// Close frame of a disconnected client.
pub(crate) const OF_CLOSE: &[Parameter] = &[
    query(
        "code",
        "Close code for the client.",
        |_| json!({"type": "integer", "minimum": 4000, "maximum": 4999, "default": 4003}),
    ),
    query("reason", "Reason for the client.", |_| text(0, 123)),
    query(
        "timeout_ms",
        "Maximum wait until the connection is gone.",
        |limits| {
            let default = limits.disconnect_timeout.as_millis();
            let max = limits.timeout_max.as_millis();
            json!({"type": "integer", "minimum": 0, "maximum": max, "default": default})
        },
    ),
];

/// Parameters of a state hash.
pub(crate) const OF_HASH: &[Parameter] = &[
    query("revision", "Exactly this revision.", |_| revision()),
    query(
        "check",
        "Whether to check the invariants, too.",
        |_| json!({"type": "boolean", "default": false}),
    ),
];

fn version() -> Value {
    json!({"type": "string", "pattern": r#"^("[0-9]+"|\*)$"#, "maxLength": 22})
}

/// Epoch that a connection must have.
pub(crate) const IF_EPOCH: &[Parameter] = &[header(
    "If-Match",
    "Refuses a connection of another epoch, a number in quotes.",
    |_| version(),
)];

/// Version that metadata must have.
pub(crate) const IF_META_VERSION: &[Parameter] = &[header(
    "If-Match",
    "Refuses metadata of another version, a number in quotes.",
    |_| version(),
)];
