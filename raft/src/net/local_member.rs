//! This member, as its connections need to know it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use tokio::sync::watch;

use super::address_book::AddressBook;
use super::decoder::Decoder;
use super::pacing::Pacing;
use crate::apply::{Backlog, Progress};
use crate::compaction::LaggingMembers;
use crate::disk::pressure::DiskPressure;
use crate::elections::Elections;
use crate::entry::LogId;
use crate::machine::StateMachine;
use crate::membership_version::MembershipVersion;
use crate::settings::{Addresses, Formats, Limits, NodeId};
use crate::stalls::Stalls;
use crate::stream::Connect;

/// Identity and state of this member, for everything that connects or answers.
pub(crate) struct LocalMember {
    pub(crate) cluster: String,
    pub(crate) id: NodeId,
    pub(crate) nonce: u64,
    /// Random number that names this run of the process; drawn anew for every start.
    pub(crate) process: u64,
    pub(crate) advertise: Addresses,
    pub(crate) heartbeat: Duration,
    pub(crate) elections: Arc<Elections>,
    pub(crate) formats: Formats,
    /// Formats that the other members read and write, as last reported.
    pub(crate) peer_formats: PeerFormats,
    pub(crate) limits: Limits,
    pub(crate) connect: Arc<dyn Connect>,
    pub(crate) machine: Arc<dyn StateMachine>,
    pub(crate) addresses: AddressBook,
    pub(crate) pacing: Pacing,
    pub(crate) decoder: Decoder,
    pub(crate) disk_pressure: Arc<DiskPressure>,
    pub(crate) lagging: LaggingMembers,
    /// Whether another member said that this one was removed, which is final.
    pub(crate) removed: watch::Sender<bool>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) loading_peers: LoadingPeers,
    pub(crate) stalls: Stalls,
    /// Index of the latest membership in the log.
    pub(crate) membership_logged_at: AtomicU64,
    /// See [`MembershipVersion::second_leader`].
    pub(crate) second_leader: OnceLock<(u64, NodeId)>,
}

impl LocalMember {
    pub(crate) fn membership_version(&self) -> MembershipVersion {
        let version = self
            .progress
            .membership_version(self.id, self.membership_logged_at.load(Relaxed));
        MembershipVersion {
            second_leader: self.second_leader.get().copied(),
            ..version
        }
    }

    /// Whether this member loads its state.
    pub(crate) fn is_loading(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Last entry that is applied, or that waits for the load.
    pub(crate) fn last_committed(&self) -> Option<LogId> {
        self.backlog.last().max(self.progress.last_applied())
    }

    pub(crate) fn note_logged_membership(&self, index: Option<u64>) {
        self.membership_logged_at.store(index.unwrap_or(0), Relaxed);
    }

    /// Longest apparent silence of a follower of this leader that answers one heartbeat in
    /// `heartbeats`.
    pub(crate) fn silence_of(&self, heartbeats: u32) -> Duration {
        self.heartbeat * heartbeats + self.elections.round_trips.farthest() * 2
    }
}

/// Members that loaded their state at their last answer to this leader.
#[derive(Default)]
pub(crate) struct LoadingPeers(Mutex<BTreeSet<NodeId>>);

impl LoadingPeers {
    pub(super) fn record(&self, id: NodeId, is_loading: bool) {
        if is_loading {
            self.lock().insert(id);
        } else {
            self.lock().remove(&id);
        }
    }

    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.lock().contains(&id)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.0
            .lock()
            .expect("nothing panics while it holds the members")
    }
}

/// Formats that members read and write, as each reported when it was last connected to.
#[derive(Debug, Default)]
pub(crate) struct PeerFormats(Mutex<BTreeMap<NodeId, Formats>>);

impl PeerFormats {
    pub(super) fn record(&self, id: NodeId, formats: Formats) {
        self.0
            .lock()
            .expect("nothing panics while it holds the formats")
            .insert(id, formats);
    }

    /// Whether a member is known to read a format.
    pub(crate) fn can_read(&self, id: NodeId, format: u8) -> bool {
        let known = self
            .0
            .lock()
            .expect("nothing panics while it holds the formats");
        known
            .get(&id)
            .is_some_and(|formats| formats.can_read(format))
    }
}
