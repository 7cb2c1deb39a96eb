//! Data directories of a cluster that has run for long, for simulations and failure tests.
//!
//! Each directory is that of a stopped member right after a compaction: a snapshot, a vote and an
//! empty log. So an ordinary program starts on it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use openraft::storage::RaftLogStorage;
use openraft::vote::RaftLeaderId;

use crate::entry::{LeaderId, LogId, MemberRecord, SnapshotMeta, StoredMembership, Vote};
use crate::machine::FrozenState;
use crate::member_history::MemberHistory;
use crate::settings::{NodeId, Settings};
use crate::snapshot::Head;

/// Creates the data directories of these voters, with `frozen` as their state at `index` in `term`.
/// Blocks while it writes.
///
/// # Errors
/// When there is no member, a directory was used before, or a disk fails.
pub async fn write_aged(
    members: &[Settings],
    term: u64,
    index: u64,
    frozen: &dyn FrozenState,
) -> io::Result<()> {
    let first = members
        .first()
        .ok_or_else(|| io::Error::other("a cluster has members"))?;

    let mut directories = Vec::new();
    let mut records = BTreeMap::new();
    for member in members {
        let directory = super::open(member, Arc::default()).map_err(io::Error::other)?;
        if !directory.pristine {
            return Err(io::Error::other(format!(
                "{} was used before",
                member.data_dir.display()
            )));
        }

        let record = MemberRecord {
            addresses: member.advertise.clone(),
            nonce: directory.identity.nonce,
        };
        records.insert(member.id, record);
        directories.push(directory);
    }

    let last = LogId {
        leader_id: LeaderId::new(term, first.id),
        index,
    };
    let head = head(&first.cluster, last, records);
    for mut directory in directories {
        directory.snapshots.write(head.clone(), frozen)?;
        directory
            .store
            .save_vote(&Vote::new_committed(term, first.id))
            .await?;
        directory.closer.close().await;
    }
    Ok(())
}

fn head(cluster: &str, last: LogId, records: BTreeMap<NodeId, MemberRecord>) -> Head {
    let mut history = MemberHistory::default();
    history.note(records.iter());

    let voters: BTreeSet<NodeId> = records.keys().copied().collect();
    let members =
        openraft::Membership::new(vec![voters], records).expect("the voters are the nodes");
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), members),
    };

    Head {
        cluster: cluster.to_owned(),
        meta,
        history,
    }
}
