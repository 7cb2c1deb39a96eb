//! The Raft log as the embedded message store uses it.
//!
//! An entry of the store has one command, which orders it. Its writes follow that command, so they
//! never enter the directory.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use switchboard_deadline::Deadline;
use switchboard_directory::{Command, Entry, Outcome, Revision, StoreWrite};
use switchboard_raft::{LogEngine, ProposeError, Raft};
use switchboard_runtime::clock;
use switchboard_store::embedded::{ConfirmedRules, Log, Membership};
use switchboard_wire::store_link::DiskSpace;
use switchboard_wire::stored::StoreError;
use tokio::time::sleep;

use super::replicated::{decode_reply, decode_store_entry, encode_entry};
use super::view::NodeView;

/// Longest wait for a majority to confirm a read, or for the next leader to decide an entry.
const MAJORITY_WITHIN: Duration = Duration::from_millis(1200);

/// Interval of the looks for that leader.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Log of this node.
#[derive(Debug)]
pub(crate) struct StoreLog {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) view: Arc<NodeView>,
    pub(crate) engine: LogEngine,
}

impl StoreLog {
    /// Waits until a leader after this term has decided all earlier entries, and they are applied.
    async fn outlast(&self, term: u64) -> Result<(), StoreError> {
        let decided = async {
            while self.raft.term() <= term || self.raft.read_index().await.is_err() {
                sleep(POLL_EVERY).await;
            }
        };

        let why = "no majority of the directory nodes has confirmed the message";
        let decided = Deadline::after(MAJORITY_WITHIN).limit(decided).await;
        decided.map_err(|_| StoreError::Unknown(why.to_owned()))
    }
}

impl Log for StoreLog {
    fn leads(&self) -> bool {
        self.raft.leadership().borrow().is_some()
    }

    fn membership(&self) -> Membership {
        let status = self.raft.status();
        let ids = status.members.iter().map(|member| member.id);
        Membership {
            cluster_id: status.cluster_id,
            others: ids.filter(|id| *id != self.node).collect(),
        }
    }

    fn disk(&self) -> DiskSpace {
        let space = self.raft.space();
        DiskSpace {
            free: space.free,
            reserve: space.reserve,
        }
    }

    fn rules(&self) -> Option<ConfirmedRules> {
        ConfirmedRules::of(&*self.view)
    }

    fn read(&self, revision: Revision) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async move {
            let missing = || io::Error::other(format!("entry {revision} is missing"));
            let entry = self.raft.entry(revision).await?.ok_or_else(missing)?;
            let (_, writes) = decode_store_entry(&entry).ok_or_else(missing)?;
            Ok(entry.slice_ref(writes))
        })
    }

    fn propose<'a>(
        &'a self,
        write: StoreWrite,
        writes: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Revision>, StoreError>> {
        Box::pin(async move {
            let mut changes = self.raft.leadership();
            let leadership = changes.borrow_and_update().clone();
            let leadership = leadership.ok_or_else(|| StoreError::no_leader(self.node))?;

            let entry = Entry {
                at_ms: clock::wall_ms(),
                commands: vec![Command::WriteStore(write)],
            };
            let entry = [&encode_entry(&entry), writes].concat();
            let proposed = tokio::select! {
                biased;
                proposed = self.raft.propose_as(&leadership, entry.into()) => proposed,
                _ = changes.changed() => Err(ProposeError::Unknown),
            };

            match proposed {
                Ok(applied) => {
                    let counts = decode_reply(&applied.reply) == [Outcome::StoreWritten(true)];
                    Ok(counts.then_some(applied.index))
                }
                Err(ProposeError::Unknown) => self.outlast(leadership.term).await.map(|()| None),
                Err(error @ ProposeError::NoSpace { .. }) => {
                    Err(StoreError::Full(error.to_string()))
                }
                Err(error @ (ProposeError::Overloaded | ProposeError::TooLarge { .. })) => {
                    Err(StoreError::Unavailable(error.to_string()))
                }
                Err(
                    ProposeError::NotLeader { .. } | ProposeError::NoQuorum | ProposeError::Stopped,
                ) => Err(StoreError::no_leader(self.node)),
            }
        })
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            match Deadline::after(MAJORITY_WITHIN)
                .limit(self.raft.read_index())
                .await
            {
                Ok(Ok(_)) => Ok(()),
                _ => Err(StoreError::no_leader(self.node)),
            }
        })
    }

    fn purge(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.raft.purge().await.map_err(io::Error::other) })
    }

    fn can_erase(&self) -> bool {
        self.engine != LogEngine::Sled
    }
}
