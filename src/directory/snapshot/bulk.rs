//! Loader for the records that make up most of a snapshot: connections, topics and memberships.
//! Their texts go from a block straight into whole pages and leaves.

use std::sync::Arc;

use super::check_ascending;
use crate::ids::{ConnectionId, Epoch};
use crate::members::records::MemberRecord;
use crate::packed::ConnectionRef;
use crate::page::runs;
use crate::pages::Location;
use crate::scope::Membership;
use crate::state::Directory;
use crate::topic_map::TopicMap;
use crate::users::{UserIndex, hash_of};

/// Records of one block, not checked yet.
#[derive(Default)]
pub(super) struct BulkRecords<'a> {
    pub(super) connections: Vec<(ConnectionId, ConnectionRef<'a>)>,
    pub(super) topics: Vec<(&'a str, Epoch)>,
    pub(super) memberships: Vec<(&'a str, Epoch)>,
    pub(super) members: Vec<MemberRecord<'a>>,
}

/// Progress of a load between two blocks.
#[derive(Default)]
pub(super) struct BulkLoader {
    last_id: Option<ConnectionId>,
    /// Hash of the user and location of every connection. The index is built from the sorted list
    /// at the end, because separate insertions would take most of the reading time.
    index: Vec<(u64, Location)>,
}

impl BulkLoader {
    /// Checks the records of a block, and adds them to a state that has all sessions.
    pub(super) fn load(
        &mut self,
        records: &BulkRecords<'_>,
        state: &mut Directory,
    ) -> Result<(), &'static str> {
        for run in runs(&records.connections) {
            self.load_connections(run, state)?;
        }

        for (topic, _) in &records.memberships {
            Membership::of(topic).ok_or("a membership can't be read")?;
        }
        if !state.topics.append(&records.topics) || !state.members.append(&records.memberships) {
            return Err("records are out of order");
        }
        state.load_members(&records.members)
    }

    fn load_connections(
        &mut self,
        run: &[(ConnectionId, ConnectionRef<'_>)],
        state: &mut Directory,
    ) -> Result<(), &'static str> {
        for (id, connection) in run {
            check_ascending(self.last_id.as_ref(), id)?;
            self.last_id = Some(*id);

            if !state.is_user(connection.user) || !connection.is_within_limits() {
                return Err("a text of a connection exceeds its limit");
            }
        }
        count_connections(run, state)?;

        let locations = state.pages.put_run(run);
        for (id, connection) in run {
            self.index
                .push((hash_of(connection.user), locations.of(*id)));
            // Each connection counts as a user until the index shows otherwise.
            state.app_counts.add(connection.user, id.epoch, true);
        }
        Ok(())
    }

    /// Derives the index of users and the remaining counts, after the last block.
    pub(super) fn finish(self, mut state: Directory) -> Result<Directory, &'static str> {
        if !state.topics.epochs().all(|epoch| state.has_session(epoch)) {
            return Err("a topic has no session");
        }

        for (epoch, count) in [&state.topics, &state.members.pairs]
            .into_iter()
            .flat_map(TopicMap::counts_by_session)
        {
            if let Some(alive) = state.sessions.get_mut(&epoch) {
                Arc::make_mut(alive).topics += count;
            }
        }

        state.users = UserIndex::build(self.index, &state.pages, |further| {
            state.app_counts.uncount_user(state.pages.at(further).user);
        });
        Ok(state)
    }
}

/// Adds a run of connections to the counts of their session.
fn count_connections(
    run: &[(ConnectionId, ConnectionRef<'_>)],
    state: &mut Directory,
) -> Result<(), &'static str> {
    let (last, _) = run.last().expect("no run is empty");
    let count = run.len() as u64;

    let Some(alive) = state.sessions.get_mut(&last.epoch) else {
        let ended = state.ended.get_mut(&last.epoch);
        ended.ok_or("a connection has no session")?.held += count;
        return Ok(());
    };
    if Some(last.serial) > alive.last_serial {
        return Err("a connection is newer than its session says");
    }

    let claims = run.iter().filter_map(|(_, connection)| connection.claim);
    let alive = Arc::make_mut(alive);
    alive.connections += count;
    alive.exclusive += claims.count() as u64;
    state.live += count;
    Ok(())
}
