//! Names of channels, events and sockets.

use switchboard_directory::ConnectionId;
use switchboard_directory::limits::{CHANNEL_BYTES_MAX, is_user};
use switchboard_runtime::random;

/// Prefix of the channel that stands for the signed-in connections of a user.
pub const USER_CHANNEL: &str = "#server-to-user-";

/// Maximum length of the name of an event, in characters.
const EVENT_CHARS_MAX: usize = 200;

/// Random digits at the end of a socket id.
const RANDOM_DIGITS: usize = 9;

/// Kind of a channel, which follows from its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChannelKind<'a> {
    /// Open to all clients of the app.
    Public,
    /// Needs a signature.
    Private,
    /// Private, with data that only clients and services can read.
    Encrypted,
    /// Private, with members.
    Presence,
    /// Events to this user.
    User(&'a str),
}

impl<'a> ChannelKind<'a> {
    /// Kind of the channel with this name.
    ///
    /// # Errors
    /// A sentence that says why the name is invalid.
    pub fn of(name: &'a str) -> Result<Self, String> {
        if let Some(user) = name.strip_prefix(USER_CHANNEL).filter(|user| is_user(user)) {
            return Ok(Self::User(user));
        }

        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-=@,.;".contains(&byte);
        if !(1..=CHANNEL_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
            let shown = &name[..name.floor_char_boundary(CHANNEL_BYTES_MAX)];
            return Err(format!(
                "Invalid channel name {shown:?}: it has 1 to {CHANNEL_BYTES_MAX} of the characters A-Z a-z 0-9 _ - = @ , . ;"
            ));
        }

        let kinds = [
            ("private-encrypted-", Self::Encrypted),
            ("private-", Self::Private),
            ("presence-", Self::Presence),
        ];
        Ok(kinds
            .into_iter()
            .find(|(prefix, _)| name.starts_with(prefix))
            .map_or(Self::Public, |(_, kind)| kind))
    }
}

/// Whether a client subscribes to a channel without a signature.
pub fn is_public(channel: &str) -> bool {
    !["private-", "presence-", USER_CHANNEL]
        .iter()
        .any(|prefix| channel.starts_with(prefix))
}

/// Whether new subscribers of a channel get its last event.
pub fn is_cache(channel: &str) -> bool {
    [
        "cache-",
        "private-cache-",
        "private-encrypted-cache-",
        "presence-cache-",
    ]
    .iter()
    .any(|prefix| channel.starts_with(prefix))
}

/// Whether only the server may send events with this name.
pub fn is_reserved(event: &str) -> bool {
    event.starts_with("pusher:") || event.starts_with("pusher_internal:")
}

/// Checks the name of an event from a client or service.
///
/// # Errors
/// A sentence that says why the name is invalid.
pub fn check_event(name: &str) -> Result<(), String> {
    if !(1..=EVENT_CHARS_MAX).contains(&name.chars().count()) {
        return Err(format!(
            "The name of an event has 1 to {EVENT_CHARS_MAX} characters"
        ));
    }
    if is_reserved(name) {
        Err(format!(
            "The event name {name:?} is reserved for the server"
        ))
    } else {
        Ok(())
    }
}

/// Creates the socket id of a connection. Its random end makes the signatures of an earlier cluster
/// with the same app worthless.
pub fn socket_id(id: ConnectionId) -> String {
    let random = random::below(10_u64.pow(RANDOM_DIGITS as u32));
    format!("{}.{}{random:0RANDOM_DIGITS$}", id.epoch, id.serial)
}

/// Connection that a socket id names; `None` for an id that no gateway has made.
///
/// # Errors
/// If the text is no socket id.
pub fn connection_of(socket_id: &str) -> Result<Option<ConnectionId>, String> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let (epoch, rest) = socket_id
        .split_once('.')
        .filter(|(epoch, rest)| is_number(epoch) && is_number(rest))
        .ok_or("Invalid socket_id: it has the form 123.456")?;

    let serial = &rest[..rest.len().saturating_sub(RANDOM_DIGITS)];
    match (epoch.parse(), serial.parse()) {
        (Ok(epoch), Ok(serial)) => Ok(Some(ConnectionId { epoch, serial })),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_id_names_its_connection() {
        let id = ConnectionId {
            epoch: 812,
            serial: 7,
        };
        assert_eq!(connection_of(&socket_id(id)), Ok(Some(id)));
        assert_eq!(connection_of("812.7"), Ok(None));
        assert_eq!(
            connection_of("99999999999999999999999.1234567890"),
            Ok(None)
        );
        assert!(
            ["812", "812.", "a.1", "1.2.3", "+1.2"]
                .iter()
                .all(|text| connection_of(text).is_err())
        );
    }
}
