//! Frames of a watch about revoked tokens, keys, apps and rules, and the requests of a watcher.
//! Each frame of a node begins with a number that no variant of a
//! [`WatchFrame`](super::peer::WatchFrame) has.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::{
    ApiKey, AppChange, Connection, ConnectionId, Epoch, MemberRuleChange, Revision, Revocation,
    RuleChange,
};

use super::peer::{FoundUsers, Who};

/// First byte of a frame with [`Revocations`] in a watch.
pub const REVOCATIONS_FRAME: u8 = 126;

/// First byte of a frame with [`KeyChanges`] in a watch.
pub const KEYS_FRAME: u8 = 125;

/// First byte of a frame with [`AppChanges`] in a watch.
pub const APPS_FRAME: u8 = 124;

/// First byte of a frame with a [`WatchAnswer`].
pub const ANSWER_FRAME: u8 = 123;

/// First byte of a frame with [`RuleChanges`] in a watch.
pub const RULES_FRAME: u8 = 122;

/// First byte of a frame with [`MemberRuleChanges`] in a watch.
pub const MEMBER_RULES_FRAME: u8 = 121;

/// Users with revoked tokens. A watch starts with all of them, in one or several frames, and
/// continues with changes. A revocation that is over has the times 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations {
    /// Whether this is the first frame of a watch. Users who are not named before the next frame of
    /// another kind have no revocation.
    pub anew: bool,
    /// Revocation of each user.
    pub users: Vec<(Arc<str>, Revocation)>,
}

/// Changes of the keys of services. A watch starts with all keys, in one or several frames, and
/// continues with changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChanges {
    /// Whether this is the first frame with all keys. Keys that are not in these frames no longer
    /// exist.
    pub anew: bool,
    /// Whether another frame with some of all keys follows.
    pub more: bool,
    /// Changes, in order.
    pub changes: Vec<KeyChange>,
}

/// Change of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChange {
    /// The key exists, in place of those with its name or its hash.
    Put(Arc<ApiKey>),
    /// The key with this name was removed.
    Removed(Arc<str>),
}

/// Changes of apps. A watch starts with all apps and continues with changes, each time in one or
/// several frames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppChanges {
    /// Whether this is the first frame of a watch.
    pub anew: bool,
    /// Whether another frame with the same revision follows.
    pub more: bool,
    /// Revision of the apps after the last of these frames; 0 if the cluster never had an app.
    pub revision: Revision,
    /// Changes, with plain secrets.
    pub changes: Vec<AppChange>,
}

/// Changes of message rules and of their store. A watch starts with all of them and continues with
/// changes, each time in one or several frames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleChanges {
    /// Whether this is the first frame of a watch.
    pub anew: bool,
    /// Whether another frame with the same revision follows.
    pub more: bool,
    /// Changes, in any order.
    pub changes: Vec<RuleChange>,
}

/// Changes of member rules, which a watch sends like [`RuleChanges`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRuleChanges {
    /// Whether this is the first frame of a watch.
    pub anew: bool,
    /// Whether another frame with the same revision follows.
    pub more: bool,
    /// Changes, in order.
    pub changes: Vec<MemberRuleChange>,
}

/// Frame from a watcher to its node. Before version 11 a watcher sends only a
/// [`Stamp`](super::peer::Stamp).
///
/// The node counts how often it was asked to keep each name: a filtered watch has the changes of
/// the user and of the topic with that name while the number is above 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchRequest {
    /// Stamp, which the node echoes after a linearizable read.
    Stamp(u64),
    /// Stamp that no reader waits for. The node echoes it after its next read, and begins none.
    IdleStamp(u64),
    /// Asks for a frame that shows this revision, also if the filter hides its changes.
    Reach(Revision),
    /// Asks for the [`WatchAnswer::Page`] after this connection.
    Load(Option<ConnectionId>),
    /// Asks for users, and is answered with [`WatchAnswer::Found`] or [`WatchAnswer::TooMany`].
    Find {
        /// Users to find.
        whom: Vec<Who>,
        /// Whether to keep each user that the answer names.
        keep: bool,
    },
    /// Keeps these names once more.
    Keep(Vec<Arc<str>>),
    /// Keeps these names once less.
    Forget(Vec<Arc<str>>),
    /// Leaves out changes of connections, except those of this gateway, those of kept users, and
    /// takeovers. `None` ends the filter.
    Filter(Option<Arc<str>>),
    /// First request of every watch since version 14. The node sends nothing before it.
    Begin {
        /// Whether the watcher asks for topics. Then a snapshot has none, and a filter leaves out
        /// their changes, except those of this gateway and those of kept topics.
        asks_for_topics: bool,
    },
    /// Asks for the [`WatchAnswer::TopicPage`] after this name. Since version 14.
    LoadTopics(Option<Arc<str>>),
    /// Asks for topics, and is answered with [`WatchAnswer::FoundTopics`]. Since version 14.
    FindTopics {
        /// Topics to find.
        topics: Vec<Arc<str>>,
        /// Whether to keep each of them.
        keep: bool,
    },
}

/// Topics and memberships, each with its sessions, as in
/// [`SnapshotTopics`](super::peer::WatchFrame::SnapshotTopics).
pub type TopicList = Vec<(Arc<str>, Vec<Epoch>)>;

/// Answer to a [`WatchRequest`], in the order of the requests. It follows all changes up to its
/// revision, and precedes all later ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchAnswer {
    /// Live connections, ordered by id.
    Page {
        /// Revision of the page.
        revision: Revision,
        /// Connections after the requested one, without a gap.
        connections: Vec<(ConnectionId, Arc<Connection>)>,
        /// Whether more connections follow.
        more: bool,
    },
    /// Connections of users.
    Found {
        /// Live connections.
        users: FoundUsers,
        /// Connections of these users that ended recently.
        former: Vec<EndedConnection>,
    },
    /// The users have more connections than one frame holds.
    TooMany,
    /// Precedes a `Found` that may lack connections that ended up to this revision. Since version
    /// 14.
    FormerGap(Revision),
    /// Memberships and topics, ordered by name.
    TopicPage {
        /// Revision of the page.
        revision: Revision,
        /// Those after the requested name, without a gap.
        topics: TopicList,
        /// Whether more follow.
        more: bool,
    },
    /// Part of the answer to [`WatchRequest::FindTopics`].
    FoundTopics {
        /// Revision of all parts.
        revision: Revision,
        /// Requested topics that have sessions, and the memberships in them.
        topics: TopicList,
        /// Requested topics that a session has left so recently that senders may not know.
        just_left: Vec<Arc<str>>,
        /// Whether another part follows.
        more: bool,
    },
}

/// Connection that ended recently, and whose client may resume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedConnection {
    /// Former id of the connection.
    pub id: ConnectionId,
    /// User of the connection.
    pub user: Arc<str>,
    /// Name of its gateway.
    pub gateway: Arc<str>,
}
