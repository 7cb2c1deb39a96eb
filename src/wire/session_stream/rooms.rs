//! Bodies of the frames with which a process follows the members of rooms.

use serde::{Deserialize, Serialize};

use super::is_default;
use crate::http::ErrorDetail;

/// Body of a `watch`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WatchRequest {
    /// Number of the watch. It grows with every `watch` of the process.
    pub watch: u64,
    /// Name of the room.
    pub topic: String,
    /// Member for whom the process watches.
    pub user: String,
    /// Latest mark of the watch that this one continues. Without a mark, it begins with a list.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mark: Option<String>,
}

/// Type of an event about a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// The user has become a member.
    #[serde(rename = "member.joined")]
    Joined,
    /// The user is no longer a member.
    #[serde(rename = "member.left")]
    Left,
}

/// Body of a `member` frame: a list, an event, the progress of all watches, or an end.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberNotice {
    /// Numbers of the watches that the frame is for.
    #[serde(skip_serializing_if = "is_default")]
    pub watches: Vec<u64>,
    /// Members that came before the user of the watch, the oldest first.
    #[serde(skip_serializing_if = "is_default")]
    pub users: Option<Vec<String>>,
    /// Members that came after that user, and before the list was read.
    #[serde(skip_serializing_if = "is_default")]
    pub later: Vec<String>,
    /// Type of an event.
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    pub change: Option<MemberChange>,
    /// User of an event.
    #[serde(skip_serializing_if = "is_default")]
    pub user: String,
    /// Highest number of the watches that have had all events up to the mark.
    #[serde(skip_serializing_if = "is_default")]
    pub up_to: Option<u64>,
    /// Mark with which the watches continue on another stream.
    #[serde(skip_serializing_if = "is_default")]
    pub mark: Option<String>,
    /// Reason for the end of the watches.
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<ErrorDetail>,
}
