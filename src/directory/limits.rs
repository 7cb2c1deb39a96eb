//! Limits that the state machine enforces. They are constants and not settings, because every node
//! must reach the same decision.

use std::ops::RangeInclusive;

/// Maximum length of the name of a device, topic or gateway, in bytes. It fits any id in use, and
/// keeps a million entries small.
pub const NAME_BYTES_MAX: usize = 128;

/// Maximum length of a user id, in bytes: that of the subject of an OpenID token.
pub const USER_BYTES_MAX: usize = 255;

/// Maximum length of metadata, an address or a URL, in bytes. Entries are a directory, not a store.
pub const TEXT_BYTES_MAX: usize = 4096;

/// Outcomes of batches that a session remembers, and so its maximum number of batches in flight.
pub const BATCHES_IN_FLIGHT_MAX: usize = 32;

/// Maximum size of a batch in operations, see [`super::Batch::size`]. Bounds the time to apply an
/// entry, and the size of its answer.
pub const BATCH_OPS_MAX: usize = 4096;

/// Maximum topics of one operation. A gateway joins topics as its clients subscribe, and joins all
/// of them again in a new session.
pub const OP_TOPICS_MAX: usize = 256;

/// Maximum topics with subscribers in one session. Bounds the cost of a gateway to the directory
/// beside its connections.
pub const SESSION_TOPICS_MAX: u64 = 1_000_000;

/// Number of whole shares of a bounded resource that all apps have together.
pub const SHARES: usize = 4;

/// Maximum banned users of an app. Bans are a list for operators and services, not a firewall.
pub const BANS_MAX: usize = 1_000_000;

/// Maximum users of an app with revoked tokens. Each gateway keeps them in memory.
pub const REVOCATIONS_MAX: usize = 1_000_000;

/// Maximum delay of `user.offline` for a webhook, in ms.
pub const OFFLINE_AFTER_MS_MAX: u32 = 300_000;

/// Maximum gateways that a drain names as targets. A plan for more of them names none, which means
/// all.
pub const DRAIN_TARGETS_MAX: usize = 64;

/// Maximum names of gateways without a session and without a drain, beyond which the leader has the
/// oldest ones removed. Enough for the gateways of a large fleet that are down at one time.
pub const FORMER_GATEWAYS_MAX: usize = 512;

/// Maximum webhooks of an app. Each costs the leader a reader of all changes, and a buffer.
pub const WEBHOOKS_MAX: usize = 64;

/// Maximum length of the secret that signs the requests to a webhook, in bytes.
pub const WEBHOOK_SECRET_BYTES_MAX: usize = 256;

/// Maximum event types in the filter of a webhook, above the number of existing types.
pub const WEBHOOK_TYPES_MAX: usize = 64;

/// Maximum users in the `behind` list of a webhook's report. Bounds the cost of a report to the
/// log.
pub const WEBHOOK_BEHIND_MAX: usize = 128;

/// Dead letters that are retained for each webhook, the newest ones. They are enough to find the
/// fault.
pub const DEAD_LETTERS_MAX: usize = 100;

/// Maximum size of the retained dead letters of one webhook, in bytes of text.
pub const DEAD_LETTER_BYTES_MAX: usize = 64 << 10;

/// Maximum keys of services in an app. Every process keeps them in memory. One more place is
/// reserved for the first key.
pub const KEYS_MAX: usize = 1000;

/// Former first keys that the directory remembers. More of them are never in use at different nodes
/// at the same time.
pub const FIRST_KEYS_MAX: usize = 64;

/// Maximum patterns of users in a key or a message rule, and maximum patterns of topics.
pub const KEY_PATTERNS_MAX: usize = 32;

/// Retained audit records of an app, the newest ones. Log lines serve longer histories.
pub const AUDIT_RECORDS_MAX: usize = 10_000;

/// Maximum length of each text in an audit record, in bytes. It fits every id, and the retained
/// records take a few megabytes.
pub const AUDIT_TEXT_BYTES_MAX: usize = 512;

/// Maximum number of apps. Every process keeps them in memory.
pub const APPS_MAX: usize = 10_000;

/// Maximum length of the id of an app, in bytes. Each stored name of the app contains the id.
pub const APP_ID_BYTES_MAX: usize = 64;

/// Maximum length of the secret of an app, in bytes.
pub const APP_SECRET_BYTES_MAX: usize = 256;

/// Maximum webhooks in the settings of an app. Each has a queue in every process.
pub const APP_WEBHOOKS_MAX: usize = 8;

/// Name by which callers select the default app. No other app has this id.
pub const DEFAULT_APP: &str = "default";

/// Maximum length of the name of an app's topic, in bytes: that of a channel in Pusher's libraries.
pub const CHANNEL_BYTES_MAX: usize = 200;

/// Maximum time for which a member outlives its gateway or its last subscription, in ms.
pub const PRESENCE_GRACE_MS_MAX: u32 = 300_000;

/// Default grace of a member rule, in ms: enough for the reload of a page.
pub const MEMBER_GRACE_MS_DEFAULT: u32 = 1500;

/// Maximum memberships of an app, until the log sets another limit.
pub const MEMBERSHIPS_MAX_DEFAULT: u64 = 10_000_000;

/// Maximum memberships in one release or expiry. Readers wait while an entry is applied.
pub const MEMBER_SLICE_MAX: usize = 1024;

/// Maximum rules of each kind in an app. A topic is compared with all their patterns.
pub const RULES_MAX: usize = 100;

/// Maximum rules of each kind in all apps: two for each app. Every process keeps them in memory.
pub const RULES_OF_ALL_APPS_MAX: usize = 2 * APPS_MAX;

/// Maximum apps that a report of members excepts. A report with more vouches for no app.
pub const EXCEPTED_APPS_MAX: usize = 256;

/// Numbers of messages that a rule can retain in one stream.
pub const RETAINED_COUNT: RangeInclusive<u32> = 1..=100_000;

/// Times for which a rule can retain a message, in seconds: up to a leap year.
pub const RETAINED_AGE_S: RangeInclusive<u32> = 1..=366 * 24 * 3600;

/// Sizes that a rule can retain in one stream, in bytes.
pub const RETAINED_BYTES: RangeInclusive<u32> = 1..=1 << 30;

/// Close code of a superseded connection. Callers choose the codes for other reasons.
pub const CODE_SUPERSEDED: u16 = 4004;

/// Close code of a connection whose user was banned.
pub const CODE_BANNED: u16 = 4003;

/// Whether a user id is valid: not empty, within the limit, no control characters.
pub fn is_user(text: &str) -> bool {
    (1..=USER_BYTES_MAX).contains(&text.len()) && !has_control(text)
}

/// Whether the name of a topic or gateway is valid: not empty, within the limit, no control
/// characters.
pub fn is_name(text: &str) -> bool {
    !text.is_empty() && is_optional_name(text)
}

/// Whether a name is valid or empty.
pub fn is_optional_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && !has_control(text)
}

fn has_control(text: &str) -> bool {
    // Without an early exit, the check for printable ASCII takes many bytes at a time.
    let is_printable = text
        .bytes()
        .fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    !is_printable && text.chars().any(char::is_control)
}

/// Whether the id of an app is valid: like a key, but shorter, and not that of the default app.
pub fn is_app_id(text: &str) -> bool {
    text.len() <= APP_ID_BYTES_MAX && is_app_key(text) && text != DEFAULT_APP
}

/// Whether the key of an app is valid: 1 to 128 ASCII letters, digits, `_`, `-` and `.`, without a
/// leading dot. Libraries put such a text into a path unchanged.
pub fn is_app_key(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    is_name(text) && !text.starts_with('.') && text.bytes().all(is_plain)
}
