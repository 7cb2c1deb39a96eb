//! Layouts of openraft's values in messages, log entries and snapshot files.
//!
//! openraft is built without serde, so that none of its releases can change a byte that is stored
//! or sent. A field of one of its types is marked `#[serde(with = "layout")]`, and is written as
//! the type here. postcard writes fields and variants by position: their order is the format.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::errors::{EmptyMembership, MembershipError};
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::entry::{
    Data, Entry, LeaderId, LogId, MemberRecord, NOBODY, SnapshotMeta, StoredMembership, TypeConfig,
    Vote,
};
use crate::settings::NodeId;

/// A value, unless its layout holds a membership with an empty set of voters or an unknown voter.
type Checked<T> = Result<T, MembershipError<NodeId>>;

/// A type that is stored and sent as another one.
pub(crate) trait HasLayout: Sized {
    type Layout: Serialize + DeserializeOwned;

    fn to_layout(&self) -> Self::Layout;

    fn from_layout(layout: Self::Layout) -> Checked<Self>;
}

pub(crate) fn serialize<T: HasLayout, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    value.to_layout().serialize(to)
}

pub(crate) fn deserialize<'de, T: HasLayout, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::from_layout(T::Layout::deserialize(from)?).map_err(serde::de::Error::custom)
}

impl HasLayout for () {
    type Layout = ();

    fn to_layout(&self) {}

    fn from_layout((): ()) -> Checked<()> {
        Ok(())
    }
}

impl<T: HasLayout> HasLayout for Option<T> {
    type Layout = Option<T::Layout>;

    fn to_layout(&self) -> Self::Layout {
        self.as_ref().map(T::to_layout)
    }

    fn from_layout(layout: Self::Layout) -> Checked<Self> {
        layout.map(T::from_layout).transpose()
    }
}

impl<T: HasLayout, E: HasLayout> HasLayout for Result<T, E> {
    type Layout = Result<T::Layout, E::Layout>;

    fn to_layout(&self) -> Self::Layout {
        self.as_ref().map(T::to_layout).map_err(E::to_layout)
    }

    fn from_layout(layout: Self::Layout) -> Checked<Self> {
        match layout {
            Ok(value) => T::from_layout(value).map(Ok),
            Err(error) => E::from_layout(error).map(Err),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogIdLayout {
    term: u64,
    node: NodeId,
    index: u64,
}

impl HasLayout for LogId {
    type Layout = LogIdLayout;

    fn to_layout(&self) -> LogIdLayout {
        LogIdLayout {
            term: self.leader_id.term,
            node: self.leader_id.node_id,
            index: self.index,
        }
    }

    fn from_layout(LogIdLayout { term, node, index }: LogIdLayout) -> Checked<Self> {
        Ok(LogId {
            leader_id: LeaderId::new(term, node),
            index,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteLayout {
    term: u64,
    node: NodeId,
    committed: bool,
}

impl HasLayout for Vote {
    type Layout = VoteLayout;

    fn to_layout(&self) -> VoteLayout {
        VoteLayout {
            term: self.leader_id.term,
            node: self.leader_id.node_id,
            committed: self.committed,
        }
    }

    fn from_layout(layout: VoteLayout) -> Checked<Self> {
        Ok(Vote {
            leader_id: LeaderId::new(layout.term, layout.node),
            committed: layout.committed,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct MembershipLayout {
    /// One set, or two during a change.
    voters: Vec<BTreeSet<NodeId>>,
    members: BTreeMap<NodeId, MemberRecord>,
}

impl HasLayout for Membership<NodeId, MemberRecord> {
    type Layout = MembershipLayout;

    fn to_layout(&self) -> MembershipLayout {
        let members = self
            .nodes()
            .map(|(id, record)| (*id, record.clone()))
            .collect();
        MembershipLayout {
            voters: self.get_joint_config().clone(),
            members,
        }
    }

    fn from_layout(MembershipLayout { voters, members }: MembershipLayout) -> Checked<Self> {
        if voters.iter().any(BTreeSet::is_empty) {
            return Err(EmptyMembership {}.into());
        }
        Ok(Membership::new(voters, members)?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotMetaLayout {
    last: Option<LogIdLayout>,
    membership_at: Option<LogIdLayout>,
    membership: MembershipLayout,
    /// Written empty, and ignored.
    reserved: String,
}

impl HasLayout for SnapshotMeta {
    type Layout = SnapshotMetaLayout;

    fn to_layout(&self) -> SnapshotMetaLayout {
        SnapshotMetaLayout {
            last: self.last_log_id.to_layout(),
            membership_at: self.last_membership.log_id().to_layout(),
            membership: self.last_membership.membership().to_layout(),
            reserved: String::new(),
        }
    }

    fn from_layout(layout: SnapshotMetaLayout) -> Checked<Self> {
        let last_membership =
            StoredMembership::new(value(layout.membership_at)?, value(layout.membership)?);
        Ok(SnapshotMeta {
            last_log_id: value(layout.last)?,
            last_membership,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct EntryLayout {
    id: LogIdLayout,
    payload: PayloadLayout,
}

#[derive(Serialize, Deserialize)]
enum PayloadLayout {
    Blank,
    Data(Bytes),
    Membership(MembershipLayout),
}

impl HasLayout for Entry {
    type Layout = EntryLayout;

    fn to_layout(&self) -> EntryLayout {
        let payload = match &self.payload {
            EntryPayload::Blank => PayloadLayout::Blank,
            EntryPayload::Normal(Data(bytes)) => PayloadLayout::Data(bytes.clone()),
            EntryPayload::Membership(members) => PayloadLayout::Membership(members.to_layout()),
        };
        EntryLayout {
            id: self.log_id.to_layout(),
            payload,
        }
    }

    fn from_layout(EntryLayout { id, payload }: EntryLayout) -> Checked<Self> {
        let payload = match payload {
            PayloadLayout::Blank => EntryPayload::Blank,
            PayloadLayout::Data(bytes) => EntryPayload::Normal(Data(bytes)),
            PayloadLayout::Membership(members) => EntryPayload::Membership(value(members)?),
        };
        Ok(Entry {
            log_id: value(id)?,
            payload,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendLayout {
    vote: VoteLayout,
    previous: Option<LogIdLayout>,
    entries: Vec<EntryLayout>,
    committed: Option<LogIdLayout>,
}

impl HasLayout for AppendEntriesRequest<TypeConfig> {
    type Layout = AppendLayout;

    fn to_layout(&self) -> AppendLayout {
        AppendLayout {
            vote: self.vote.to_layout(),
            previous: self.prev_log_id.to_layout(),
            entries: self.entries.iter().map(Entry::to_layout).collect(),
            committed: self.leader_commit.to_layout(),
        }
    }

    fn from_layout(layout: AppendLayout) -> Checked<Self> {
        let entries = layout.entries.into_iter().map(value);
        Ok(AppendEntriesRequest {
            vote: value(layout.vote)?,
            prev_log_id: value(layout.previous)?,
            entries: entries.collect::<Checked<_>>()?,
            leader_commit: value(layout.committed)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum AppendErrorLayout {
    Conflict(LogIdLayout),
    HigherVote(VoteLayout),
}

impl HasLayout for AppendError<TypeConfig> {
    type Layout = AppendErrorLayout;

    fn to_layout(&self) -> AppendErrorLayout {
        match self {
            AppendError::Conflict { log_id, .. } => AppendErrorLayout::Conflict(log_id.to_layout()),
            AppendError::HigherVote(vote) => AppendErrorLayout::HigherVote(vote.to_layout()),
        }
    }

    fn from_layout(layout: AppendErrorLayout) -> Checked<Self> {
        match layout {
            AppendErrorLayout::Conflict(id) => Ok(AppendError::Conflict {
                log_id: value(id)?,
                hint: None,
            }),
            AppendErrorLayout::HigherVote(vote) => value(vote).map(AppendError::HigherVote),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRequestLayout {
    vote: VoteLayout,
    last: Option<LogIdLayout>,
    /// Whether the leader asked the candidate to take over.
    transfer: bool,
}

impl HasLayout for VoteRequest<TypeConfig> {
    type Layout = VoteRequestLayout;

    fn to_layout(&self) -> VoteRequestLayout {
        VoteRequestLayout {
            vote: self.vote.to_layout(),
            last: self.last_log_id.to_layout(),
            transfer: self.leadership_transfer_from.is_some(),
        }
    }

    fn from_layout(layout: VoteRequestLayout) -> Checked<Self> {
        // The message does not name the leader, but its term is the one before the candidate's.
        let leader = Vote::new_committed(layout.vote.term.saturating_sub(1), NOBODY);
        Ok(VoteRequest {
            vote: value(layout.vote)?,
            last_log_id: value(layout.last)?,
            leadership_transfer_from: layout.transfer.then_some(leader),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteResponseLayout {
    vote: VoteLayout,
    granted: bool,
    last: Option<LogIdLayout>,
}

impl HasLayout for VoteResponse<TypeConfig> {
    type Layout = VoteResponseLayout;

    fn to_layout(&self) -> VoteResponseLayout {
        VoteResponseLayout {
            vote: self.vote.to_layout(),
            granted: self.vote_granted,
            last: self.last_log_id.to_layout(),
        }
    }

    fn from_layout(layout: VoteResponseLayout) -> Checked<Self> {
        Ok(VoteResponse {
            vote: value(layout.vote)?,
            vote_granted: layout.granted,
            last_log_id: value(layout.last)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferLayout {
    from: VoteLayout,
    to: NodeId,
    last: Option<LogIdLayout>,
}

impl HasLayout for TransferLeaderRequest<TypeConfig> {
    type Layout = TransferLayout;

    fn to_layout(&self) -> TransferLayout {
        let last = self.last_log_id().map(LogId::to_layout);
        TransferLayout {
            from: self.from_leader().to_layout(),
            to: *self.to_node_id(),
            last,
        }
    }

    fn from_layout(TransferLayout { from, to, last }: TransferLayout) -> Checked<Self> {
        Ok(TransferLeaderRequest::new(value(from)?, to, value(last)?))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TransferErrorLayout {
    VoteChanged {
        expected: VoteLayout,
        actual: VoteLayout,
    },
    LogNotFlushed {
        expected: Option<LogIdLayout>,
        actual: Option<LogIdLayout>,
    },
}

impl HasLayout for TransferLeaderError<TypeConfig> {
    type Layout = TransferErrorLayout;

    fn to_layout(&self) -> TransferErrorLayout {
        match self {
            TransferLeaderError::VoteChanged { expected, actual } => {
                TransferErrorLayout::VoteChanged {
                    expected: expected.to_layout(),
                    actual: actual.to_layout(),
                }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                TransferErrorLayout::LogNotFlushed {
                    expected: expected.to_layout(),
                    actual: actual.to_layout(),
                }
            }
        }
    }

    fn from_layout(layout: TransferErrorLayout) -> Checked<Self> {
        Ok(match layout {
            TransferErrorLayout::VoteChanged { expected, actual } => {
                TransferLeaderError::VoteChanged {
                    expected: value(expected)?,
                    actual: value(actual)?,
                }
            }
            TransferErrorLayout::LogNotFlushed { expected, actual } => {
                TransferLeaderError::LogNotFlushed {
                    expected: value(expected)?,
                    actual: value(actual)?,
                }
            }
        })
    }
}

impl HasLayout for SnapshotResponse<TypeConfig> {
    type Layout = VoteLayout;

    fn to_layout(&self) -> VoteLayout {
        self.vote.to_layout()
    }

    fn from_layout(vote: VoteLayout) -> Checked<Self> {
        Ok(SnapshotResponse { vote: value(vote)? })
    }
}

fn value<T: HasLayout>(layout: T::Layout) -> Checked<T> {
    T::from_layout(layout)
}
