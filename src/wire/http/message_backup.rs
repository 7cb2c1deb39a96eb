//! Bodies of the routes that save and restore all stored messages.

use serde::{Deserialize, Serialize};

/// Numbers of the messages of a backup, by their results. Each message counts once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessagesRestored {
    /// Messages that were put back.
    pub restored: u64,
    /// Messages that the store had already.
    pub present: u64,
    /// Messages beyond the age, count or size of their rule.
    pub expired: u64,
    /// Messages whose place in the stream another message has, after a rollback that the store did
    /// not detect.
    pub conflicting: u64,
    /// Messages that no rule covers, or whose app does not exist.
    pub without_rule: u64,
    /// Messages for which the store has no room.
    pub without_room: u64,
    /// First user or topic without a rule, in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_without_rule: Option<String>,
    /// Reason why the store has no room, with the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room_error: Option<String>,
}

impl MessagesRestored {
    /// Adds the results of further messages.
    pub fn add(&mut self, more: Self) {
        self.restored += more.restored;
        self.present += more.present;
        self.expired += more.expired;
        self.conflicting += more.conflicting;
        self.without_rule += more.without_rule;
        self.without_room += more.without_room;

        self.first_without_rule = self.first_without_rule.take().or(more.first_without_rule);
        self.room_error = self.room_error.take().or(more.room_error);
    }
}
