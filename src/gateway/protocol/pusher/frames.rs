//! Frames for clients. `data` is a string with JSON text, except in errors and after a sign-in: the
//! libraries for Swift and Java depend on exactly that.

use serde::Serialize;
use serde_json::{Value, json};
use switchboard_api::pusher::events::text_of;
use switchboard_api::pusher::names::{ChannelKind, USER_CHANNEL, is_reserved};
use switchboard_directory::scope::Membership;
use switchboard_wire::delivery::{Message, PusherOrigin};
use switchboard_wire::peer::Payload;

use crate::connection::publication::topic_of;
use crate::connection::reply::UserChanges;

/// Name of the event for a push without one.
const DEFAULT_EVENT: &str = "message";

/// Maximum bytes of the name of a refused channel in the refusal.
const ECHOED_BYTES_MAX: usize = 1024;

/// Code of the error for a refused client event.
pub(super) const EVENT_REFUSED: u16 = 4301;

/// Code of the error for a watchlist above its limit.
pub(super) const WATCHLIST_CUT: u16 = 4302;

#[derive(Serialize)]
struct Envelope<'a, D> {
    event: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    channel: Option<&'a str>,
    data: D,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_id: Option<&'a str>,
}

fn frame(event: &str, channel: Option<&str>, data: impl Serialize) -> String {
    serde_json::to_string(&Envelope {
        event,
        channel,
        data,
        user_id: None,
    })
    .expect("a frame has a JSON form")
}

pub(super) fn established(socket_id: &str, activity_timeout_s: u64) -> String {
    let data = format!(r#"{{"socket_id":"{socket_id}","activity_timeout":{activity_timeout_s}}}"#);
    frame("pusher:connection_established", None, data)
}

pub(super) fn pong() -> String {
    frame("pusher:pong", None, "{}")
}

pub(super) fn error(code: Option<u16>, message: &str) -> String {
    frame(
        "pusher:error",
        None,
        json!({ "code": code, "message": message }),
    )
}

/// Cause of a refused subscription.
#[derive(Clone, Copy)]
pub(super) enum SubscriptionRefusal {
    AuthError,
    LimitReached,
}

/// Error that pusher-js and Echo hand to the callbacks of a channel.
pub(super) fn subscription_error(
    channel: &str,
    refusal: SubscriptionRefusal,
    message: &str,
) -> String {
    // Types and statuses are those of soketi.
    let (kind, status) = match refusal {
        SubscriptionRefusal::AuthError => ("AuthError", 401),
        SubscriptionRefusal::LimitReached => ("LimitReached", 4100),
    };
    let data = json!({ "type": kind, "error": message, "status": status });

    // A longer name is invalid, and is not worth its memory.
    let channel = &channel[..channel.floor_char_boundary(ECHOED_BYTES_MAX)];
    frame("pusher:subscription_error", Some(channel), data.to_string())
}

pub(super) fn signed_in(user_data: &str) -> String {
    frame(
        "pusher:signin_success",
        None,
        json!({ "user_data": user_data }),
    )
}

/// Confirmation of a subscription, with the members of a presence channel.
pub(super) fn subscribed(channel: &str, members: Option<&[Membership<'_>]>) -> String {
    let data = members.map(|members| {
        let ids: Value = members.iter().map(|member| member.user).collect();
        let hash: Vec<String> = members
            .iter()
            .map(|member| format!("{}:{}", json!(member.user), member.info))
            .collect();
        format!(
            r#"{{"presence":{{"ids":{ids},"hash":{{{}}},"count":{}}}}}"#,
            hash.join(","),
            members.len()
        )
    });

    frame(
        "pusher_internal:subscription_succeeded",
        Some(channel),
        data.as_deref().unwrap_or("{}"),
    )
}

pub(super) fn member(member: &Membership<'_>, is_added: bool) -> String {
    let user = json!(member.user);
    let channel = Some(member.channel);

    if is_added {
        let data = format!(r#"{{"user_id":{user},"user_info":{}}}"#, member.info);
        frame("pusher_internal:member_added", channel, data)
    } else {
        let data = format!(r#"{{"user_id":{user}}}"#);
        frame("pusher_internal:member_removed", channel, data)
    }
}

pub(super) fn subscription_count(channel: &str, count: u64) -> String {
    frame(
        "pusher_internal:subscription_count",
        Some(channel),
        format!(r#"{{"subscription_count":{count}}}"#),
    )
}

pub(super) fn cache_miss(channel: &str) -> String {
    frame("pusher:cache_miss", Some(channel), "{}")
}

/// Changes of followed users.
pub(super) fn watchlist(users: &UserChanges) -> String {
    let changes = [("online", &users.online), ("offline", &users.offline)]
        .into_iter()
        .filter(|(_, users)| !users.is_empty());
    let events: Value = changes
        .map(|(name, users)| json!({ "name": name, "user_ids": users }))
        .collect();

    frame(
        "pusher_internal:watchlist_events",
        None,
        json!({ "events": events }).to_string(),
    )
}

/// Event for a message, which is for this signed-in user, if any. `None` if its name is reserved
/// for the server.
pub(super) fn event(message: &Message, user: Option<&str>) -> Option<Vec<u8>> {
    let name = message.event.as_deref().unwrap_or(DEFAULT_EVENT);
    // Only this prefix tells a Pusher client that no service has sent an event.
    let lacks_prefix = message.sender_connection.is_some() && !name.starts_with("client-");
    let prefixed = lacks_prefix.then(|| format!("client-{name}"));
    let event = prefixed.as_deref().unwrap_or(name);
    if is_reserved(event) {
        return None;
    }

    let text = message.data.text();
    let data = if matches!(message.data, Payload::Json(_)) {
        text_of(&text)
    } else {
        (&*text).into()
    };

    let of_user = user.map(|user| format!("{USER_CHANNEL}{user}"));
    let channel = topic_of(message).or(of_user.as_deref());
    serde_json::to_vec(&Envelope {
        event,
        channel,
        data,
        user_id: user_id(message),
    })
    .ok()
}

/// Sender that Pusher clients see. Among themselves they see only members of presence channels.
fn user_id(message: &Message) -> Option<&str> {
    let is_of_member =
        || topic_of(message).is_some_and(|name| ChannelKind::of(name) == Ok(ChannelKind::Presence));
    message
        .sender
        .as_deref()
        .filter(|_| message.pusher_origin != Some(PusherOrigin::Client) || is_of_member())
}
