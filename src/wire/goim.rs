//! Names that clients and services of goim share with the rest of the cluster.
//!
//! A mid is a user, a key is an exclusive user of its own, a room is a topic, and an operation is
//! the event of a message.

use switchboard_directory::limits::is_user;

/// Topic that every goim client subscribes to, so that they can be counted.
pub const CLIENTS_TOPIC: &str = switchboard_directory::scope::GOIM_CLIENTS_TOPIC;

/// Operation of a message whose event is not a number.
pub const DEFAULT_OPERATION: i32 = 1000;

/// Start of the user id that stands for a key.
const KEY_PREFIX: &str = "goim-key:";

/// User id of a mid; `None` for the mid of anonymous clients.
pub fn user_of_mid(mid: i64) -> Option<String> {
    (mid != 0).then(|| mid.to_string())
}

/// User id that stands for a key; `None` if the key is empty, too long or has control characters.
pub fn user_of_key(key: &str) -> Option<String> {
    let user = format!("{KEY_PREFIX}{key}");
    (!key.is_empty() && is_user(&user)).then_some(user)
}

/// Whether a user id stands for a key.
pub fn is_user_of_key(user: &str) -> bool {
    user.starts_with(KEY_PREFIX)
}

/// Topic of a room.
pub fn topic_of_room(kind: &str, room: &str) -> String {
    format!("{kind}://{room}")
}

/// Operation that a message with this event has; `None` if the event is not a number.
pub fn operation_of_event(event: &str) -> Option<i32> {
    event.parse().ok()
}
