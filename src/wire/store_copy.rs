//! Requests that copy the embedded store: to another node for a move, or to a new file of the same
//! node for a compaction.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use switchboard_directory::Revision;

/// Request about a copy. `Report` and `Begin` are answered with a [`CopyState`], all others with
/// `Idle`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyRequest {
    /// Asks for the state alone.
    Report,
    /// Asks the node with the store to begin a copy, unless one runs or this one has begun before.
    Begin {
        /// Random id of the copy.
        id: u64,
        /// Node that gets the copy; `None` for a compaction.
        to: Option<u64>,
    },
    /// Lets the node serve again after a handover to a node that is no member any more.
    TakeBack {
        /// Node of that handover.
        from: u64,
    },
    /// Announces a copy to the node that gets it.
    Offer {
        /// Id of the copy.
        id: u64,
        /// Node with the store.
        from: u64,
        /// Size of all records.
        bytes: u64,
    },
    /// Next part of an announced copy.
    Piece(CopyPiece),
}

/// Part of a copy. Keys and values have the format of the file, which is one of its records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPiece {
    /// Id of the copy.
    pub id: u64,
    /// Number of the pieces before this one.
    pub number: u64,
    /// Keys with their current values; `None` for a record that was removed.
    pub records: Vec<(Bytes, Option<Bytes>)>,
    /// Whether the copy is complete with this piece.
    pub is_last: bool,
}

/// State of the latest copy that a node has begun.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// The node copies nothing.
    #[default]
    Idle,
    /// The copy runs, and the store serves.
    Running {
        /// Id of the copy.
        id: u64,
        /// Node that gets the copy; `None` for a compaction.
        to: Option<u64>,
        /// Bytes that were copied.
        bytes: u64,
    },
    /// The copy has failed, and the store is as before.
    Failed {
        /// Id of the copy.
        id: u64,
        /// Cause, for the operator.
        why: String,
        /// Whether the cause lies with the node that was to get the copy.
        is_of_target: bool,
    },
    /// The copy has replaced the file.
    Compacted {
        /// Id of the copy.
        id: u64,
        /// Length of the former file, in bytes.
        bytes_before: u64,
        /// Length of the new file, in bytes.
        bytes_after: u64,
    },
    /// Another node has a complete copy on its disk, and this node serves no more, also after a
    /// restart. The leader has to record the move.
    HandedOver {
        /// Node with the copy.
        to: u64,
        /// Generation of the store.
        generation: u32,
    },
}

/// Answer of a directory node about the embedded store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreAnswer {
    /// To `StoreRestart`: the planned stop that the node knows of.
    Restart(Option<PlannedStop>),
    /// To a removal or a move: the store is being copied. A repeated request waits on.
    Moving,
    /// To a removal or a move: the change is made, and the messages could not go along.
    Lost {
        /// Revision of the change.
        revision: Revision,
        /// Cause, for the operator.
        why: String,
    },
}

/// Stop that the node with the store has announced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedStop {
    /// Id of the node.
    pub node: u64,
    /// Time since the announcement, in ms.
    pub age_ms: u64,
    /// Incarnation of the file that has ended, if known.
    pub incarnation: Option<u64>,
}
