//! Limits of fields in bodies, which the types of the fields do not have.

use std::ops::RangeInclusive;

use serde_json::{Map, Value, json};
use switchboard_directory::limits::{
    APP_ID_BYTES_MAX, APP_SECRET_BYTES_MAX, APP_WEBHOOKS_MAX, BATCH_OPS_MAX, DRAIN_TARGETS_MAX,
    KEY_PATTERNS_MAX, MEMBER_GRACE_MS_DEFAULT, NAME_BYTES_MAX, OFFLINE_AFTER_MS_MAX, OP_TOPICS_MAX,
    PRESENCE_GRACE_MS_MAX, RETAINED_AGE_S, RETAINED_BYTES, RETAINED_COUNT, TEXT_BYTES_MAX,
    USER_BYTES_MAX, WEBHOOK_SECRET_BYTES_MAX,
};
use switchboard_directory::{Retention, Role};
use switchboard_peer::lease;

use crate::ApiLimits;
use crate::route::parameter::{name, text, topic};
use crate::routes::apps::fields;
use crate::routes::watch;

fn devices() -> (&'static str, Value) {
    let limits = json!({"items": text(0, NAME_BYTES_MAX), "minItems": 1});
    ("devices", limits)
}

fn limits_of_pushes(limits: &ApiLimits) -> Vec<(&'static str, Value)> {
    vec![
        ("event", text(0, NAME_BYTES_MAX)),
        (
            "timeout_ms",
            json!({"minimum": 1, "maximum": limits.timeout_max.as_millis()}),
        ),
        devices(),
        ("rate_per_s", json!({"maximum": u32::MAX})),
    ]
}

/// Limits of the fields in a body that names users, topics or gateways.
fn limits_of_requests(schema: &str, limits: &ApiLimits) -> Vec<(&'static str, Value)> {
    let wait = json!({"minimum": 0, "maximum": limits.timeout_max.as_millis()});
    let users = |most: usize| {
        (
            "users",
            json!({"items": text(1, USER_BYTES_MAX), "maxItems": most}),
        )
    };

    match schema {
        "PushBody" => limits_of_pushes(limits),
        "PushItem" => [
            limits_of_pushes(limits),
            vec![("user", text(1, USER_BYTES_MAX)), ("topic", topic())],
        ]
        .concat(),
        "UsersPushBody" => {
            let of_push = limits_of_pushes(limits)
                .into_iter()
                .filter(|(field, _)| *field != "rate_per_s");
            of_push.chain([users(limits.push_users_max)]).collect()
        }
        "TopicsPushBody" => {
            let of_push = limits_of_pushes(limits)
                .into_iter()
                .filter(|(field, _)| *field != "rate_per_s");
            of_push
                .chain([(
                    "topics",
                    json!({"items": topic(), "minItems": 1, "maxItems": OP_TOPICS_MAX}),
                )])
                .collect()
        }
        "PushBatch" => ["items", "independent"]
            .map(|list| (list, json!({"maxItems": limits.push_items_max})))
            .into(),
        "UsersQuery" => vec![users(limits.lookup_users_max)],
        "DisconnectBody" => vec![
            ("code", json!({"minimum": 4000, "maximum": 4999})),
            ("reason", text(0, 123)),
            devices(),
            ("timeout_ms", wait),
        ],
        "BanBody" => vec![("reason", text(0, TEXT_BYTES_MAX)), ("timeout_ms", wait)],
        "SubscribeBody" => vec![(
            "topics",
            json!({"items": topic(), "minItems": 1, "maxItems": OP_TOPICS_MAX}),
        )],
        "DrainBody" => vec![
            (
                "deadline_ms",
                json!({"minimum": 1, "maximum": 24 * 60 * 60 * 1000}),
            ),
            (
                "redirect_to",
                json!({"items": name(), "maxItems": DRAIN_TARGETS_MAX}),
            ),
        ],
        "WebhookBody" => vec![
            ("name", name()),
            ("url", json!({"format": "uri", "maxLength": TEXT_BYTES_MAX})),
            ("types", json!({"items": {"enum": watch::TYPES}})),
            ("user", text(1, USER_BYTES_MAX)),
            ("prefix", text(1, USER_BYTES_MAX)),
            ("offline_after_ms", json!({"maximum": OFFLINE_AFTER_MS_MAX})),
            (
                "secret",
                json!({"minLength": 1, "maxLength": WEBHOOK_SECRET_BYTES_MAX}),
            ),
        ],
        "KeyBody" => vec![
            ("name", name()),
            ("roles", json!({"items": role(), "minItems": 1})),
            users(KEY_PATTERNS_MAX),
            (
                "topics",
                json!({"items": text(1, USER_BYTES_MAX), "maxItems": KEY_PATTERNS_MAX}),
            ),
        ],
        "AddMemberBody" => vec![
            ("id", json!({"minimum": 1})),
            ("peer", json!({"maxLength": TEXT_BYTES_MAX})),
        ],
        "TransferLeaderBody" => vec![("to", json!({"minimum": 1}))],
        _ => Vec::new(),
    }
}

/// Limits of the fields in a body of a custom gateway.
fn limits_of_sessions(schema: &str) -> Vec<(&'static str, Value)> {
    let shortest = lease::LEASES.start().as_millis();
    let longest = lease::LEASES.end().as_millis();

    match schema {
        "SyncBody" => vec![
            ("gateway", name()),
            ("nonce", name()),
            ("lease_ms", json!({"minimum": shortest, "maximum": longest})),
            (
                "deliver_url",
                json!({"format": "uri", "maxLength": TEXT_BYTES_MAX}),
            ),
            ("ops", json!({"maxItems": BATCH_OPS_MAX})),
        ],
        "OpBody" => vec![
            (
                "op",
                json!({"enum": [
                    "register", "unregister", "meta", "join", "leave", "join_member",
                    "leave_member", "members_reported",
                ]}),
            ),
            (
                "policy",
                json!({"enum": ["multi", "newest_wins", "oldest_wins"]}),
            ),
            ("per", json!({"enum": ["user", "device"]})),
            ("handover", json!({"enum": ["wait", "immediate"]})),
            ("max", json!({"minimum": 1})),
            (
                "meta",
                json!({"type": "object", "additionalProperties": true}),
            ),
            ("topics", json!({"maxItems": OP_TOPICS_MAX})),
        ],
        _ => Vec::new(),
    }
}

/// Limits of the fields in a body that changes an app.
fn limits_of_apps(schema: &str) -> Vec<(&'static str, Value)> {
    let within =
        |range: RangeInclusive<u32>| json!({"minimum": range.start(), "maximum": range.end()});
    let pattern = "^[A-Za-z0-9_-][A-Za-z0-9_.-]*$";
    let word = |bytes_max: usize| json!({"maxLength": bytes_max, "pattern": pattern});
    let secret = ("secret", text(1, APP_SECRET_BYTES_MAX));

    match schema {
        "AppBody" => vec![
            ("id", word(APP_ID_BYTES_MAX)),
            ("key", word(NAME_BYTES_MAX)),
            secret,
            ("event_bytes_max", within(fields::EVENT_BYTES)),
            ("batch_events_max", within(fields::BATCH_EVENTS)),
            ("presence_members_max", within(fields::PRESENCE_MEMBERS)),
            ("presence_grace_ms", within(fields::PRESENCE_GRACE_MS)),
            ("webhooks", json!({"maxItems": APP_WEBHOOKS_MAX})),
        ],
        "AppWebhookBody" => vec![
            ("url", json!({"format": "uri", "maxLength": TEXT_BYTES_MAX})),
            ("channel_prefix", text(0, NAME_BYTES_MAX)),
        ],
        "RotateBody" => vec![
            secret,
            (
                "grace_ms",
                json!({"maximum": fields::ROTATION_GRACE_MS_MAX}),
            ),
        ],
        _ => Vec::new(),
    }
}

/// Limits of the fields in a body that changes a rule or the store.
fn limits_of_rules(schema: &str) -> Vec<(&'static str, Value)> {
    let within = |range: RangeInclusive<u32>, default: u32| {
        let (min, max) = range.into_inner();
        json!({"minimum": min, "maximum": max, "default": default})
    };
    let patterns = || json!({"items": text(1, USER_BYTES_MAX), "maxItems": KEY_PATTERNS_MAX});

    match schema {
        "MessageRuleBody" => vec![
            ("topics", patterns()),
            ("users", patterns()),
            ("count", within(RETAINED_COUNT, Retention::DEFAULT.count)),
            ("age_s", within(RETAINED_AGE_S, Retention::DEFAULT.age_s)),
            ("bytes", within(RETAINED_BYTES, Retention::DEFAULT.bytes)),
        ],
        "MemberRuleBody" => {
            let mut topics = patterns();
            topics["minItems"] = 1.into();
            let grace = within(0..=PRESENCE_GRACE_MS_MAX, MEMBER_GRACE_MS_DEFAULT);
            vec![("topics", topics), ("grace_ms", grace)]
        }
        _ => Vec::new(),
    }
}

/// Possible values of the fields in an answer.
fn values_of_answers(schema: &str) -> Vec<(&'static str, Value)> {
    let object = json!({"type": "object", "additionalProperties": true});
    match schema {
        "UserPushed" => {
            let words = [
                "delivered",
                "partial",
                "failed",
                "accepted",
                "offline",
                "unavailable",
                "timeout",
                "forbidden",
            ];
            vec![("outcome", json!({"enum": words}))]
        }
        "KeyDetails" | "KeyCreated" => vec![("roles", json!({"items": role()}))],
        "Member" => vec![
            // Without a title, generators would name the type like the schema `MemberRole`.
            (
                "role",
                json!({"enum": ["voter", "learner"], "title": "Suffrage"}),
            ),
            (
                "state",
                json!({"enum": ["leader", "follower", "candidate", "learner", "unknown"]}),
            ),
        ],
        "Info" => vec![("role", json!({"enum": ["directory", "gateway"]}))],
        "Event" => vec![
            (
                "type",
                json!({"enum": ([&watch::TYPES[..], &["progress"]].concat())}),
            ),
            ("meta", object),
        ],
        "ConnectionBody" => vec![("meta", object)],
        _ => Vec::new(),
    }
}

fn role() -> Value {
    json!({"type": "string", "enum": Role::ALL.map(|role| role.to_string())})
}

/// Adds the limits to all schemas.
pub(super) fn apply(schemas: &mut Map<String, Value>, limits: &ApiLimits) {
    for (name, schema) in schemas {
        let of_fields = [
            limits_of_requests(name, limits),
            limits_of_sessions(name),
            limits_of_apps(name),
            limits_of_rules(name),
            values_of_answers(name),
        ]
        .concat();

        for (field, limit) in of_fields {
            let property = &mut schema["properties"][field];
            assert!(!property.is_null(), "{name} has no field {field}");
            add(property, limit);
        }
    }
}

/// Adds a limit to the schema of a field. A field that can be `null` still can.
fn add(property: &mut Value, limit: Value) {
    if !property.is_object() {
        *property = json!({});
    }
    let (Value::Object(property), Value::Object(limit)) = (property, limit) else {
        return;
    };

    let can_be_null = property
        .get("type")
        .is_some_and(|kinds| kinds.as_array().is_some());
    for (key, mut value) in limit {
        if key == "type" && property.contains_key("type") {
            continue;
        }
        if can_be_null
            && key == "enum"
            && let Value::Array(words) = &mut value
        {
            words.push(Value::Null);
        }
        property.insert(key, value);
    }
}
