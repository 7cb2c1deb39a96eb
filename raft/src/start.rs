//! Start of a replica from its data directory.

use std::fs::File;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use tokio::sync::watch;
use tracing::warn;

use crate::apply::{Applier, Backlog, OpenRaft, Progress};
use crate::blocking;
use crate::compaction::LaggingMembers;
use crate::counters::ReplicaCounters;
use crate::data_dir;
use crate::data_dir::error::StartError;
use crate::disk::pressure::DiskPressure;
use crate::elections::{Elections, Timers};
use crate::log::{LogCloser, LogReader};
use crate::machine::StateMachine;
use crate::membership::removal;
use crate::net::address_book::AddressBook;
use crate::net::decoder::Decoder;
use crate::net::link::LinkPool;
use crate::net::local_member::{LoadingPeers, LocalMember, PeerFormats};
use crate::net::pacing::Pacing;
use crate::net::peer::Peers;
use crate::settings::{NodeId, Settings, SettingsError};
use crate::snapshot::Snapshots;
use crate::stalls::Stalls;
use crate::stream::Connect;

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Configuration of openraft. Comments give the reason for each value that differs from its
/// default.
fn config(settings: &Settings, timers: &Timers) -> Result<Config, StartError> {
    let limits = &settings.limits;
    let heartbeat = millis(timers.heartbeat);
    let lease = millis(timers.lease);

    // A heartbeat right after an acknowledged append tells nothing new. But the gap must never come
    // near the lease.
    let min_interval = heartbeat / 2;
    let may_skip_heartbeats = heartbeat + min_interval < lease / 2;

    let config = Config {
        cluster_name: settings.cluster.clone(),
        heartbeat_interval: heartbeat,
        heartbeat_min_interval: Some(if may_skip_heartbeats { min_interval } else { 0 }),
        // `elections` decides when to ask for votes. Of openraft's own timeouts, only the longest
        // one still has an effect: it is the lease.
        enable_elect: false,
        // `elections::heartbeats` decides when to send heartbeats.
        enable_tick: false,
        election_timeout_min: lease.saturating_sub(1),
        election_timeout_max: lease,
        max_payload_entries: limits.append_entries_max,
        max_append_entries: Some(4096),
        // `compaction` decides when to take snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: limits.entries_kept_after_snapshot,
        purge_batch_size: (limits.entries_kept_after_snapshot / 8).clamp(1, 4096),
        // With the default of 200 ms, no real snapshot ever arrives.
        install_snapshot_timeout: millis(limits.snapshot_install_within).max(60_000),
        // A returning or cut-off member must not depose a working leader.
        enable_pre_vote: Some(true),
        // A leader that can't reach a majority must let the others elect one.
        // `elections::heartbeats` sees to that.
        quorum_loss_probe_interval: None,
        // A restarted leader stands for election like every member, because its state as a leader
        // is gone.
        enable_leader_restore: Some(false),
        // A member on an old copy of its directory gets its entries again, and `net::peer` logs an
        // error. Otherwise it would vote without them, and the leader would count on them.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config
        .validate()
        .map_err(|e| StartError::Settings(SettingsError::Config(e.to_string())))
}

/// Parts of a replica whose tasks do not run yet.
pub(crate) struct ReplicaParts {
    pub(crate) raft: OpenRaft,
    pub(crate) local: Arc<LocalMember>,
    pub(crate) links: Arc<LinkPool>,
    pub(crate) log: LogReader,
    pub(crate) progress: Arc<Progress>,
    pub(crate) counters: Arc<ReplicaCounters>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) pristine: bool,
    pub(crate) closer: LogCloser,
    /// Lock of the data directory.
    pub(crate) lock: File,
}

/// Whether the member has grown from a seed, and has never stood for election.
fn is_restored(progress: &Progress, log: &LogReader, id: NodeId) -> bool {
    let is_alone = progress.membership().borrow().members.keys().eq([&id]);
    is_alone && log.vote().is_none_or(|vote| vote.leader_id.term == 0)
}

/// Opens the log and finds the members. The snapshot and the committed entries wait in the backlog.
pub(crate) async fn build(
    settings: &Settings,
    machine: Arc<dyn StateMachine>,
    connect: Arc<dyn Connect>,
) -> Result<ReplicaParts, StartError> {
    settings.validate().map_err(StartError::Settings)?;
    let timers = Timers::new(settings.heartbeat, settings.election);
    let config = Arc::new(config(settings, &timers)?);

    let counters = Arc::new(ReplicaCounters::default());
    let owned_settings = settings.clone();
    let log_counters = counters.log.clone();
    let opened = blocking::run(move || data_dir::open(&owned_settings, log_counters));
    let directory = opened
        .await
        .map_err(|e| StartError::Restore(e.to_string()))??;

    let log = directory.store.reader();
    let progress = Arc::new(Progress::new());
    let backlog = Arc::new(if log.has_committed() {
        Backlog::open()
    } else {
        Backlog::default()
    });
    let links = Arc::new(LinkPool::default());
    let local = Arc::new(LocalMember {
        cluster: settings.cluster.clone(),
        id: settings.id,
        nonce: directory.identity.nonce,
        process: settings.nonce,
        advertise: settings.advertise.clone(),
        heartbeat: settings.heartbeat,
        elections: Arc::new(Elections::new(
            settings.id,
            timers,
            log.clone(),
            backlog.clone(),
        )),
        formats: settings.formats,
        peer_formats: PeerFormats::default(),
        limits: settings.limits.clone(),
        connect,
        machine: machine.clone(),
        addresses: AddressBook::default(),
        pacing: Pacing::default(),
        decoder: Decoder::new(counters.clone()),
        disk_pressure: Arc::new(DiskPressure::new(settings.id, directory.space)),
        lagging: LaggingMembers::default(),
        removed: watch::Sender::new(false),
        progress: progress.clone(),
        backlog: backlog.clone(),
        loading_peers: LoadingPeers::default(),
        stalls: Stalls::default(),
        membership_logged_at: AtomicU64::default(),
        second_leader: OnceLock::new(),
    });

    let snapshots = Arc::new(directory.snapshots);
    let applier = Applier::new(
        settings.cluster.clone(),
        machine,
        snapshots.clone(),
        progress.clone(),
        counters.clone(),
    )
    .with_log(log.clone(), backlog);

    let peers = Peers::new(local.clone(), links.clone());
    let built = openraft::Raft::build(settings.id, config, peers, directory.store, applier).await;
    let raft = match built {
        Ok(raft) => raft,
        Err(e) => {
            directory.closer.close().await;
            return Err(StartError::Restore(e.to_string()));
        }
    };

    if let Some(address) = removal::find_twin(&progress, &local, &links).await {
        if let Err(e) = raft.shutdown().await {
            warn!(error = %e, "the replica did not stop cleanly");
        }
        directory.closer.close().await;
        return Err(StartError::Twin {
            id: settings.id,
            address,
            dir: settings.data_dir.clone(),
        });
    }

    // Discovery holds a restored cluster back until all other nodes are empty.
    let must_wait = !settings.nodes.is_empty() && is_restored(&progress, &log, settings.id);
    local.elections.hold(must_wait);

    Ok(ReplicaParts {
        raft,
        local,
        links,
        log,
        progress,
        counters,
        snapshots,
        pristine: directory.pristine,
        closer: directory.closer,
        lock: directory.lock,
    })
}
