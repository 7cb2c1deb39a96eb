//! Backfill of the changes before a snapshot, after a start or after a snapshot from the leader.
//!
//! A node goes back from the snapshot, one segment at a time, until its retention is full. It takes
//! each segment from its own files, or else from another node. So every node retains the same
//! changes, whenever it has taken its snapshots and however long it was away.
//!
//! Meanwhile the node is not ready, so a rolling restart does not stop the last node that has the
//! changes. Readers of earlier changes wait, and all other work goes on.

pub(crate) mod link;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_deadline::{Backoff, Deadline};
use switchboard_directory::Revision;
use switchboard_peer::Directory;
use switchboard_raft::{Member, Raft};
use switchboard_runtime::{random, threads};
use switchboard_wire::segments::SegmentRequest;
use tokio::time::Instant;

use crate::changes::files::SegmentFiles;
use crate::changes::hub::{Gap, WatchHub};
use crate::log::view::NodeView;

/// Time for which readers wait although no other node answers.
const UNANSWERED_MAX: Duration = Duration::from_secs(5);

/// First and longest pause before the nodes that did not answer are asked again.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Task that fills the gap before the retained changes.
pub(crate) struct Backfill {
    pub(crate) raft: Raft,
    pub(crate) view: Arc<NodeView>,
    pub(crate) hub: Arc<WatchHub>,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) others: Directory,
}

impl Backfill {
    pub(crate) async fn run(self) {
        loop {
            let snapshot = self.hub.backfill_needed().await;
            self.raft.loaded().await;
            let cluster_id = self.raft.status().cluster_id.unwrap_or_default();

            let began = Instant::now();
            let mut exhausted = Vec::new();
            self.fill_at_once(cluster_id, &mut exhausted).await;
            self.hub.end_backfill(snapshot);
            tracing::info!(
                oldest_revision = self.hub.floor(),
                took = ?began.elapsed(),
                "the retained events are loaded"
            );

            tokio::select! {
                _ = self.hub.backfill_needed() => {}
                () = self.keep_asking(cluster_id, &mut exhausted) => {}
            }
        }
    }

    /// Fills the gap from the files, and from the nodes that answer now. `exhausted` gets the ids
    /// of the nodes that have no earlier changes.
    async fn fill_at_once(&self, cluster_id: u64, exhausted: &mut Vec<u64>) {
        let mut gap = self.hub.gap();
        self.read_files(cluster_id, &mut gap).await;
        self.retain(gap).await;
        if self.candidates(exhausted).is_empty() {
            return;
        }

        // After a start of the whole cluster, the others may not listen yet.
        self.view.confirmed.after(Instant::now()).await;

        let deadline = Deadline::after(UNANSWERED_MAX);
        loop {
            self.ask_others(cluster_id, exhausted).await;
            if !exhausted.is_empty() || self.candidates(exhausted).is_empty() {
                return;
            }
            if deadline.has_passed() {
                tracing::warn!(
                    oldest_revision = self.hub.floor(),
                    "no other node hands over its earlier events; their readers get `compacted` \
                     from this node until one does"
                );
                return;
            }
            tokio::time::sleep(PAUSE_MIN).await;
        }
    }

    /// Asks the remaining nodes again and again, until they have answered or the hub is full.
    async fn keep_asking(&self, cluster_id: u64, exhausted: &mut Vec<u64>) {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        while !self.candidates(exhausted).is_empty() {
            tokio::time::sleep(random::jittered(backoff.next_pause(), 0.25)).await;
            self.ask_others(cluster_id, exhausted).await;
        }
    }

    /// Nodes that may have wanted changes.
    fn candidates(&self, exhausted: &[u64]) -> Vec<Member> {
        if self.hub.gap().wanted().is_none() {
            return Vec::new();
        }

        let status = self.raft.status();
        let mut members = status.members;
        members.retain(|member| member.id != status.id && !exhausted.contains(&member.id));
        members
    }

    /// Asks each candidate once, and retains and stores the result.
    async fn ask_others(&self, cluster_id: u64, exhausted: &mut Vec<u64>) {
        let identify = async |member: Member| {
            let link = link::dial(&self.others, &member.addresses.peer)
                .await
                .ok()?;
            (link.cluster?.id == cluster_id).then_some(member)
        };
        let identified = join_all(self.candidates(exhausted).into_iter().map(identify)).await;

        let mut gap = self.hub.gap();
        let Some(until) = gap.wanted() else { return };
        for member in identified.into_iter().flatten() {
            match self.copy(cluster_id, &member, &mut gap).await {
                Ok(()) => exhausted.push(member.id),
                Err(error) => {
                    tracing::debug!(node = member.id, %error, "a node has not sent its events");
                }
            }
        }

        if gap.wanted() != Some(until) {
            self.retain(gap).await;
            self.save(cluster_id, until).await;
        }
    }

    /// Fills a gap with all that a node has, except for the segments that are here already.
    async fn copy(&self, cluster_id: u64, member: &Member, gap: &mut Gap) -> io::Result<()> {
        while let Some(until) = gap.wanted() {
            let link = link::dial(&self.others, &member.addresses.peer).await?;
            let request = SegmentRequest { cluster_id, until };
            let Some(segment) = link::fetch(link, request).await? else {
                break;
            };

            gap.add(segment);
            self.read_files(cluster_id, gap).await;
        }
        Ok(())
    }

    async fn read_files(&self, cluster_id: u64, gap: &mut Gap) {
        while let Some(until) = gap.wanted() {
            let files = Arc::clone(&self.files);
            let read = threads::run_blocking(move || files.read(cluster_id, until));
            let Ok(Some(segment)) = read.await else {
                return;
            };
            gap.add(segment);
        }
    }

    async fn retain(&self, gap: Gap) {
        let hub = Arc::clone(&self.hub);
        // This fails only if the process ends.
        let _ = threads::run_blocking(move || hub.fill(gap)).await;
    }

    async fn save(&self, cluster_id: u64, until: Revision) {
        let files = Arc::clone(&self.files);
        let space = self.raft.space();
        let room = space.free.saturating_sub(space.reserve);
        // This fails only if the process ends.
        let _ = threads::run_blocking(move || files.save(cluster_id, until, room)).await;
    }
}
