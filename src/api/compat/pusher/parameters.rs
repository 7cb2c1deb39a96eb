//! Parameters and responses that the routes of Pusher share.

use serde_json::{Value, json};

use crate::ApiLimits;
use crate::route::failure::{self, Failure};
use crate::route::parameter::{Parameter, name, path, query, topic, user};
use crate::route::{JSON, Success};

fn text(_: &ApiLimits) -> Value {
    json!({"type": "string"})
}

pub(super) const APP: &[Parameter] = &[path("app", "ID of the app.", |_| name())];
pub(super) const CHANNEL: &[Parameter] = &[path("name", "Name of the channel.", |_| topic())];
pub(super) const USER: &[Parameter] = &[path("name", "ID of the user.", |_| user())];
pub(super) const PREFIX: &[Parameter] = &[query(
    "filter_by_prefix",
    "Only channels with this start.",
    text,
)];
pub(super) const INFO: &[Parameter] = &[query(
    "info",
    "Attributes of channels, separated by commas.",
    text,
)];
pub(super) const USER_INFO: &[Parameter] =
    &[query("with_user_info", "`1` adds the `user_info`.", text)];

pub(super) const SIGNATURE: &[Parameter] = &[
    query("auth_key", "Key of the app.", text).required(),
    query("auth_timestamp", "Unix time in seconds.", text).required(),
    query("auth_version", "`1.0`.", text),
    query("body_md5", "MD5 of the body, if there is one.", text),
    query(
        "auth_signature",
        "HMAC-SHA256 of method, path and the other parameters.",
        text,
    )
    .required(),
];

pub(super) const ANSWERS: &[Success] = &[Success::of(&[JSON], "Object as Pusher answers it.")];

pub(super) const FAILURES: &[Failure] = &[
    failure::UNAUTHORIZED,
    failure::FORBIDDEN,
    failure::NOT_FOUND,
    failure::TOO_LARGE,
    failure::RATE_LIMITED,
    failure::UNAVAILABLE,
    failure::TIMEOUT,
];
