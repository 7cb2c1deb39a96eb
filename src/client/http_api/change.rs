//! Change of the directory, as watches report it.

use serde::Deserialize;
use serde_json::value::RawValue;

/// Change of the directory. Fields without a value for its kind are `None`.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// Revision of the change.
    pub revision: u64,
    /// Number of the change within its revision.
    pub n: u32,
    /// Kind of the change.
    #[serde(rename = "type")]
    pub kind: ChangeKind,
    /// Time of the change, RFC 3339.
    pub at: String,
    /// User, or an owned name.
    pub user: Option<String>,
    /// ID of the connection.
    pub connection: Option<String>,
    /// Name of the gateway or server.
    pub gateway: Option<String>,
    /// Epoch of the gateway's session.
    pub epoch: Option<u64>,
    /// Revision at which the connection was granted.
    pub granted: Option<u64>,
    /// Device of the connection.
    pub device: Option<String>,
    /// Reason for the end of a connection or session.
    pub reason: Option<String>,
    /// Cause of the end of a server's session: `closed`, `crashed`, `cut_off` or `key_revoked`.
    pub cause: Option<String>,
    /// Topic.
    pub topic: Option<String>,
    /// New metadata, a JSON object.
    pub meta: Option<Box<RawValue>>,
    /// Version of the metadata.
    pub meta_version: Option<u32>,
    /// Position of the newest overdue message of an inbox.
    pub position: Option<String>,
    /// Number of unconfirmed messages up to that position.
    pub count: Option<u64>,
    /// Mark of a watch with a grace period.
    #[serde(default)]
    pub(super) mark: Option<String>,
}

/// Kind of a change. A watch shows the kinds about members and inboxes only if
/// [`Watch::only`](super::Watch::only) names them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Deserialize)]
#[non_exhaustive]
pub enum ChangeKind {
    /// First connection of a user.
    #[serde(rename = "user.online")]
    UserOnline,
    /// End of the last connection of a user.
    #[serde(rename = "user.offline")]
    UserOffline,
    /// A connection was granted.
    #[serde(rename = "connection.opened")]
    ConnectionOpened,
    /// A connection has ended.
    #[serde(rename = "connection.closed")]
    ConnectionClosed,
    /// New metadata of a connection.
    #[serde(rename = "meta.changed")]
    MetaChanged,
    /// Start of a gateway's or server's session.
    #[serde(rename = "gateway.up")]
    GatewayUp,
    /// End of a gateway's or server's session.
    #[serde(rename = "gateway.down")]
    GatewayDown,
    /// Start of a drain.
    #[serde(rename = "gateway.draining")]
    GatewayDraining,
    /// End of a drain.
    #[serde(rename = "gateway.undrained")]
    GatewayUndrained,
    /// A gateway has its first subscriber of a topic.
    #[serde(rename = "topic.joined")]
    TopicJoined,
    /// A gateway has lost its last subscriber of a topic.
    #[serde(rename = "topic.left")]
    TopicLeft,
    /// A user has become a member of a topic.
    #[serde(rename = "member.joined")]
    MemberJoined,
    /// A user is no longer a member of a topic.
    #[serde(rename = "member.left")]
    MemberLeft,
    /// A topic gets its first member.
    #[serde(rename = "topic.occupied")]
    TopicOccupied,
    /// A topic has lost its last member.
    #[serde(rename = "topic.vacated")]
    TopicVacated,
    /// No client has confirmed a stored message in time.
    #[serde(rename = "inbox.unconfirmed")]
    InboxUnconfirmed,
    /// Kind that only later releases know.
    #[serde(untagged)]
    Other(String),
}

impl ChangeKind {
    /// Name in the HTTP API.
    pub fn name(&self) -> &str {
        match self {
            Self::UserOnline => "user.online",
            Self::UserOffline => "user.offline",
            Self::ConnectionOpened => "connection.opened",
            Self::ConnectionClosed => "connection.closed",
            Self::MetaChanged => "meta.changed",
            Self::GatewayUp => "gateway.up",
            Self::GatewayDown => "gateway.down",
            Self::GatewayDraining => "gateway.draining",
            Self::GatewayUndrained => "gateway.undrained",
            Self::TopicJoined => "topic.joined",
            Self::TopicLeft => "topic.left",
            Self::MemberJoined => "member.joined",
            Self::MemberLeft => "member.left",
            Self::TopicOccupied => "topic.occupied",
            Self::TopicVacated => "topic.vacated",
            Self::InboxUnconfirmed => "inbox.unconfirmed",
            Self::Other(name) => name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_read_by_its_name() {
        let kinds = [
            ChangeKind::UserOnline,
            ChangeKind::UserOffline,
            ChangeKind::ConnectionOpened,
            ChangeKind::ConnectionClosed,
            ChangeKind::MetaChanged,
            ChangeKind::GatewayUp,
            ChangeKind::GatewayDown,
            ChangeKind::GatewayDraining,
            ChangeKind::GatewayUndrained,
            ChangeKind::TopicJoined,
            ChangeKind::TopicLeft,
            ChangeKind::MemberJoined,
            ChangeKind::MemberLeft,
            ChangeKind::TopicOccupied,
            ChangeKind::TopicVacated,
            ChangeKind::InboxUnconfirmed,
            ChangeKind::Other("user.asleep".to_owned()),
        ];
        for kind in kinds {
            let line = format!(
                r#"{{"revision":1,"n":0,"type":"{}","at":"2030-01-31T12:00:00Z","new":1}}"#,
                kind.name()
            );
            assert_eq!(serde_json::from_str::<Change>(&line).unwrap().kind, kind);
        }
    }
}
