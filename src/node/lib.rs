//! Directory node: a member of the Raft group that holds the authoritative map.
//!
//! - `log/`: the directory behind Raft: proposals, applied state, views, state hash
//! - `leases/`: renewals, expiry, exclusive claims, release requests, crash detection
//! - `changes/`: retained changes, with an index by user, and their files
//! - `backfill/`: changes before a snapshot, from these files and from other nodes
//! - `ends/`: causes for the ends of servers and connections
//! - `feed/`: changes as JSON lines, with a grace for offline users; histories of users
//! - `webhooks/`: delivery of these lines to registered receivers
//! - `requests/`: requests of gateways and other nodes; changes of the membership
//! - `links/`: peer listener: control links, watches, relayed links
//! - `api/`: backend of the HTTP API, backups, topic lists
//! - `backup_schedule/`: scheduled backups and their retention; `backup_file`: their check
//!
//! `assemble` builds the components and starts their tasks. `upkeep` ends bans, `readiness` tells
//! whether the node should get traffic, and `offline` works on the files of stopped nodes.
//! `watchdog` notices parts that stand still. `retention` has the limits beyond which data goes.
//! `destinations` says where webhooks may lead, and `webhook_secrets` encrypts their secrets.
//! `store_choice` has the duties of the leader for the message store.
//!
//! Invariants:
//! - A write is acknowledged only after it is committed and applied.
//! - No clock reaches the state machine.
//! - A session ends only by a log entry.
//! - A state that is being loaded answers no request, and `after_load` holds back the tasks.
//! - A watch never skips a change.

mod after_load;
mod api;
mod app_secrets;
mod app_upkeep;
mod assemble;
mod backfill;
mod backup_file;
mod backup_schedule;
mod changes;
mod destinations;
mod ends;
mod feed;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
mod gauges;
#[cfg(test)]
mod golden;
mod inbox_reports;
mod leases;
mod links;
mod log;
mod metrics;
pub mod offline;
#[cfg(feature = "simulation")]
pub mod probe;
mod readiness;
mod requests;
mod retention;
mod settings;
mod store_choice;
#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs, reason = "tests of this project use it")]
mod testing;
#[cfg(test)]
mod tests;
mod upkeep;
mod watchdog;
mod webhook_secrets;
mod webhooks;
pub use switchboard_raft::make_private;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub use testing::{LoneFilter, LoneNode};

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_deadline::Deadline;
use switchboard_raft as raft;
use switchboard_raft::Raft;
use switchboard_store::embedded;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use app_upkeep::ConfiguredApps;
pub use backup_schedule::BackupSchedule;
pub use raft::{LogEngine, stored_id};
pub use readiness::Readiness;
pub use retention::RetentionSettings;
pub use settings::{Settings, StartError};
pub use switchboard_api::{ApiLimits, Origin, OwnNode};
pub use webhooks::WEBHOOK_DEAD_AFTER;

use assemble::Components;
use switchboard_runtime::net::{self, Listener};
use switchboard_runtime::threads::Threads;

/// Threads reserved for the log and the leases. Several would wake each other at each step of an
/// entry. The one hands its tasks to a spare thread before a large entry, or a wait for the state.
const THREADS: usize = 1;

/// Longest wait for another node to take over leadership before this node stops.
const HAND_OVER: Duration = Duration::from_millis(800);

/// Interval of the checks whether enough other voters run to elect a leader.
const POLL_EVERY: Duration = Duration::from_millis(50);

/// Longest time from the stop signal to the end of the process. A log that is not closed by then
/// loses nothing that was acknowledged.
pub const STOP_WITHIN: Duration = Duration::from_millis(1900);

/// Longest wait for the tasks of a node whose disk failed. After that, the process ends without
/// them.
const GIVE_UP: Duration = Duration::from_millis(300);

/// Running directory node.
#[derive(Debug)]
pub struct Node {
    /// Address of the HTTP API.
    pub api: SocketAddr,
    /// Address for peers.
    pub peer: SocketAddr,
    /// Whether the node has seen the apps of its settings in the directory.
    pub has_apps: watch::Receiver<bool>,
    /// Access for a gateway in the same process.
    pub for_gateway: OwnNode,
    raft: Raft,
    readiness: Readiness,
    store: Arc<embedded::Host>,
    store_failure: watch::Receiver<Option<String>>,
    tasks: JoinSet<()>,
    stop: CancellationToken,
    /// Stops the listeners, after leadership was handed over.
    end: CancellationToken,
    /// Threads of the log. They end after everything else.
    _threads: Threads,
    /// Access to the node's inner state, for simulations.
    #[cfg(feature = "simulation")]
    pub probe: probe::Probe,
}

impl Node {
    /// Binds both listeners, opens the log and takes part in the group until `stop`. The state
    /// loads in the background, and [`Self::wait`] reports a damaged snapshot.
    ///
    /// # Errors
    /// If an address is in use, or the data directory is damaged or belongs to another node.
    pub async fn start(settings: Settings, stop: CancellationToken) -> Result<Self, StartError> {
        let api = Listener::bind_setting("--listen-api", &settings.listen_api).await?;
        let peer = Listener::bind_setting("--listen-peer", &settings.listen_peer).await?;
        Self::start_on(settings, api, peer, stop).await
    }

    /// Starts a node as [`Self::start`] does, on listeners that are bound already.
    ///
    /// # Errors
    /// If the data directory is damaged or belongs to another node.
    pub async fn start_on(
        settings: Settings,
        api: Listener,
        peer: Listener,
        stop: CancellationToken,
    ) -> Result<Self, StartError> {
        let api_address = api.address();
        let peer_address = peer.address();

        let threads = Threads::start(THREADS, "raft")?;
        let (parts, queues) =
            Components::open(settings, api_address, peer_address, threads.handle()).await?;

        let raft = parts.raft.clone();
        let readiness = parts.readiness.clone();
        #[cfg(feature = "simulation")]
        let probe = parts.probe();
        let has_apps = parts.has_apps.subscribe();
        let store = Arc::clone(&parts.embedded_store);
        let store_failure = parts.store_failure.subscribe();

        let end = CancellationToken::new();
        let (tasks, for_gateway) = parts.run(queues, api, peer, &end);
        Ok(Self {
            api: api_address,
            peer: peer_address,
            has_apps,
            for_gateway,
            raft,
            readiness,
            store,
            store_failure,
            tasks,
            stop,
            end,
            _threads: threads,
            #[cfg(feature = "simulation")]
            probe,
        })
    }

    /// Runs until the node is stopped or can't go on.
    ///
    /// # Errors
    /// The reason why the node can't go on. The process must end then, so that nothing
    /// builds on a log whose state on disk is unknown.
    pub async fn wait(mut self) -> Result<(), raft::FatalReason> {
        let mut result = tokio::select! {
            () = self.stop.cancelled() => Ok(()),
            fatal = self.raft.stopped() => Err(fatal),
            Ok(()) = self.store_failure.changed() => Ok(()),
        };
        // The log may fail for lack of the store just before the store has reported its cause.
        if result.is_err() {
            let _ = Deadline::after(POLL_EVERY)
                .limit(self.store_failure.changed())
                .await;
        }
        if let Some(why) = self.store_failure.borrow().clone() {
            result = Err(raft::FatalReason::Load(why));
        }

        if result.is_ok() {
            // A planned stop hands over leadership, which saves an election. The listeners stay
            // open meanwhile and refer callers to the new leader.
            tokio::select! {
                _ = self.raft.hand_over(HAND_OVER) => {}
                () = majority_gone(&self.raft) => {}
            }
            self.store.stop().await;
        }

        self.stop.cancel();
        self.end.cancel();
        if result.is_ok() {
            self.raft.shutdown().await;
        } else {
            // The node no longer touches the log, and leaves tasks behind that wait for the disk.
            let _ = Deadline::after(GIVE_UP).limit(self.raft.shutdown()).await;
        }
        self.tasks.shutdown().await;
        result
    }

    /// Readiness check, which works as long as the node runs.
    pub fn readiness(&self) -> Readiness {
        self.readiness.clone()
    }

    /// Status of the log and of the group.
    pub fn status(&self) -> raft::Status {
        self.raft.status()
    }
}

/// Waits until too few voters run to elect a leader, as when the whole cluster stops. A voter
/// counts as gone when its address refuses connections.
async fn majority_gone(raft: &Raft) {
    loop {
        // A successful handover finishes before the first check.
        tokio::time::sleep(POLL_EVERY).await;

        let raft::Status {
            id,
            members,
            quorum,
            ..
        } = raft.status();
        let voters: Vec<_> = members
            .iter()
            .filter(|member| member.role == raft::MemberRole::Voter)
            .collect();

        let others = voters.iter().filter(|member| member.id != id);
        let refusals = join_all(others.map(|member| refuses(&member.addresses.peer))).await;
        let gone = refusals.into_iter().filter(|refuses| *refuses).count();
        if voters.len() - gone < quorum {
            return;
        }
    }
}

async fn refuses(address: &str) -> bool {
    let connected = Deadline::after(POLL_EVERY)
        .limit(net::connect(address))
        .await;
    matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}
