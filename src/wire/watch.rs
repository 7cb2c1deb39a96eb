//! Frames of a watch about revoked tokens, keys, apps and rules, and the requests of a watcher.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::{
    ApiKey, AppChange, ConnectionId, Epoch, MemberRuleChange, Revision, Revocation, RuleChange,
};

use super::frames::Reserved;
use super::peer::{FoundUsers, Who};

/// Maximum [`LastSeenRequest`]s of a watch that wait for their answer.
pub const LAST_SEEN_UNDER_WAY: usize = 16;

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

/// Request of a watcher to its node.
///
/// The node counts how often it was asked to keep each name: a filtered watch has the changes of
/// the user and of the topic with that name while the number is above 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchRequest {
    /// Number from the watcher's clock, which the node echoes after a linearizable read. Two clocks
    /// are never compared.
    Stamp(u64),
    /// Stamp that no reader waits for. The node echoes it after its next read, and begins none.
    IdleStamp(u64),
    /// Asks for a frame that shows this revision, also if the filter hides its changes.
    Reach(Revision),
    /// Reserved number.
    Reserved3(Reserved),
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
    /// Leaves out changes of connections and topics, except those of this gateway, those of kept
    /// names, and takeovers. `None` ends the filter.
    Filter(Option<Arc<str>>),
    /// First request of every watch. The node sends nothing before it.
    Begin {
        /// Always `true`: a snapshot has no topics.
        asks_for_topics: bool,
    },
    /// Reserved number.
    Reserved9(Reserved),
    /// Asks for topics, and is answered with [`WatchAnswer::FoundTopics`].
    FindTopics {
        /// Topics to find.
        topics: Vec<Arc<str>>,
        /// Whether to keep each of them.
        keep: bool,
    },
}

/// Topics and memberships, each with its sessions.
pub type TopicList = Vec<(Arc<str>, Vec<Epoch>)>;

/// Answer to a [`WatchRequest`], in the order of the requests. It follows all changes up to its
/// revision, and precedes all later ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchAnswer {
    /// Reserved number.
    Reserved0(Reserved),
    /// Connections of users.
    Found {
        /// Live connections.
        users: FoundUsers,
        /// Connections of these users that ended recently.
        former: Vec<EndedConnection>,
    },
    /// The users have more connections than one frame holds.
    TooMany,
    /// Precedes a `Found` that may lack connections that ended up to this revision.
    FormerGap(Revision),
    /// Reserved number.
    Reserved4(Reserved),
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

/// Stamp that a reader waits for, with users who are offline in the watcher's copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastSeenRequest {
    /// Stamp, as in [`WatchRequest::Stamp`].
    pub stamp: u64,
    /// Users whose last close is wanted.
    pub users: Vec<Arc<str>>,
}

/// Answer to the oldest [`LastSeenRequest`]. It precedes the echo of the stamp.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastSeenAnswer {
    /// Revision up to which all changes were sent. It covers the read for the stamp.
    pub revision: Revision,
    /// Time of the last close of each user in ms since 1970, as far as it is retained.
    pub times: Vec<Option<u64>>,
}
