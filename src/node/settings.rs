//! Settings of a directory node.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use switchboard_api::ApiLimits;
use switchboard_directory::limits::MEMBERSHIPS_MAX_DEFAULT;
use switchboard_directory::{ApiKey, MessageRule};
use switchboard_raft as raft;
use switchboard_runtime::limit::Limit;
use switchboard_runtime::net::tls::PeerTls;
use switchboard_runtime::random;
use switchboard_runtime::secrets::ClusterSecrets;
use switchboard_store::StoreEngine;
use switchboard_store::embedded::{ENTRY_BYTES_MAX, PADDING_BYTES, SIZE_MAX_DEFAULT};
use switchboard_wire::peer::DEFAULT_CLUSTER;

use crate::app_upkeep::ConfiguredApps;
use crate::backup_schedule::BackupSchedule;
use crate::changes::files;
use crate::changes::hub::Retention;
use crate::retention::RetentionSettings;
use crate::webhooks;

/// Retained changes, unless `--retain-events` is less.
const RETAINED_MAX: Limit = Limit::new("retained_changes", usize::MAX);

/// Settings of a directory node. `config/` checks them, and `raft/` checks those of the log.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Id of this member.
    pub id: u64,
    /// Name of the cluster.
    pub cluster: String,
    /// Directory of the log, its snapshots and the node's identity.
    pub data_dir: PathBuf,
    /// `host:port` of the HTTP API.
    pub listen_api: String,
    /// `host:port` of the peer listener.
    pub listen_peer: String,
    /// Peer address that others use. Default: the one in `peers`, or the listening address.
    pub advertise_peer: Option<String>,
    /// API address that others use. Default: the listening address.
    pub advertise_api: Option<String>,
    /// Peer addresses of the founding members, including this one. Empty with `join`.
    pub peers: BTreeMap<u64, String>,
    /// Whether to start empty and wait to be added to a cluster.
    pub join: bool,
    /// Peer addresses of all nodes, in place of `peers` and `join`. `advertise_peer` is among them.
    pub nodes: Vec<String>,
    /// Reason to believe that the cluster exists already. The `nodes` then found no new one.
    pub founding_ban: Option<String>,
    /// Whether this node, as the leader, promotes and replaces nodes that have such a list.
    pub autopilot: bool,
    /// Interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// Shortest and longest silence of the leader after which a member starts an election.
    pub election: (Duration, Duration),
    /// Log entries between two snapshots, which limits the replay at a restart to a few seconds. A
    /// quarter as many stay in the log behind a snapshot.
    pub snapshot_every: u64,
    /// Bytes to keep free on the disk of the data directory: room for all proposals that can be in
    /// flight at once.
    pub disk_reserve: u64,
    /// Limits of retained changes, audit records and backups.
    pub retention: RetentionSettings,
    /// Maximum proposals that wait for a log entry while this node leads. Further ones are refused
    /// at once, as overload, before they cost anything.
    pub proposals_max: usize,
    /// Maximum memberships of each app under member rules. The leader writes its value to the log.
    pub memberships_max: u64,
    /// Limits of the HTTP API.
    pub api: ApiLimits,
    /// Time after which a change that a webhook refuses is given up.
    pub webhook_dead_after: Duration,
    /// Key that lets an operator in. It is stored once: if the key is revoked, only another one
    /// gets in. All nodes should have the same.
    pub first_key: Option<ApiKey>,
    /// Apps that this node stores while it leads.
    pub apps: ConfiguredApps,
    /// Rule that this node stores while it leads, unless the app of the rule has had one.
    pub preset_rule: Option<Arc<MessageRule>>,
    /// Scheduled backups, if any.
    pub backups: Option<BackupSchedule>,
    /// Engine of the message store. It decides only with the first rule of a cluster.
    pub message_store: StoreEngine,
    /// Maximum size of the embedded message store, in bytes.
    pub message_store_max_size: u64,
    /// Engine that stores the log.
    pub log_engine: raft::LogEngine,
    /// Shared secrets of the cluster, which encrypt the secrets of webhooks.
    pub secrets: Option<Arc<ClusterSecrets>>,
    /// Credentials for links to and from other processes.
    pub tls: Option<Arc<PeerTls>>,
}

/// Error while starting a node.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An address can't be used.
    #[error("{0}")]
    Listen(#[from] io::Error),
    /// The record of the limits of retention can't be read or written.
    #[error("--data-dir: {0}")]
    Retention(io::Error),
    /// The log can't be opened, or does not belong to this node.
    #[error("{0}")]
    Raft(#[from] raft::StartError),
}

/// Settings of the log have the defaults of `raft/`. Every node needs an id, a data directory,
/// listeners, and peers, `join` or nodes; these are empty.
impl Default for Settings {
    fn default() -> Self {
        let log = raft::Settings::new(0, DEFAULT_CLUSTER, PathBuf::new(), 0);
        Self {
            id: log.id,
            cluster: log.cluster,
            data_dir: log.data_dir,
            listen_api: String::new(),
            listen_peer: String::new(),
            advertise_peer: None,
            advertise_api: None,
            peers: BTreeMap::new(),
            join: log.join,
            nodes: Vec::new(),
            founding_ban: None,
            autopilot: log.autopilot,
            heartbeat: log.heartbeat,
            election: log.election,
            snapshot_every: log.limits.snapshot_every_entries,
            disk_reserve: log.limits.disk_reserve_bytes,
            retention: RetentionSettings::default(),
            proposals_max: 8192,
            memberships_max: MEMBERSHIPS_MAX_DEFAULT,
            api: ApiLimits::default(),
            webhook_dead_after: webhooks::WEBHOOK_DEAD_AFTER,
            first_key: None,
            apps: ConfiguredApps::None,
            preset_rule: None,
            backups: None,
            message_store: StoreEngine::default(),
            message_store_max_size: SIZE_MAX_DEFAULT,
            log_engine: log.engine,
            secrets: None,
            tls: None,
        }
    }
}

impl Settings {
    /// Fits the limits of the API to the files that the process may open, and returns a phrase for
    /// each lowered limit. Half of the files stay for the log and for connections to other
    /// processes, unless the operator has asked for more connections.
    pub fn fit(&mut self, files_max: usize) -> Vec<String> {
        let requested = self.api.requested_connections().unwrap_or(0);
        self.api
            .fit(requested.clamp(files_max / 2, Self::api_files_max(files_max)))
    }

    /// Files that the API can have at most. An eighth stays for the rest of the node, and more if
    /// there are few.
    pub fn api_files_max(files_max: usize) -> usize {
        const OWN_FILES_MIN: usize = 256;

        files_max - (files_max / 8).max(OWN_FILES_MIN).min(files_max / 2)
    }

    pub(super) fn retained_changes(&self) -> Retention {
        Retention {
            events: self.retention.retain_events().min(RETAINED_MAX.get()),
            bytes: usize::try_from(self.retention.retain_bytes()).unwrap_or(usize::MAX),
        }
    }

    /// Settings for `raft/`. The founders are known only by their peer addresses; each member
    /// announces its own API address.
    pub(super) fn raft(&self, api: SocketAddr, peer: SocketAddr) -> raft::Settings {
        let advertise = raft::Addresses {
            peer: self
                .advertise_peer
                .as_ref()
                .or_else(|| self.peers.get(&self.id))
                .cloned()
                .unwrap_or_else(|| peer.to_string()),
            api: self
                .advertise_api
                .clone()
                .unwrap_or_else(|| api.to_string()),
        };

        let mut founders = BTreeMap::new();
        for (id, peer) in &self.peers {
            let addresses = if *id == self.id {
                advertise.clone()
            } else {
                raft::Addresses {
                    peer: peer.clone(),
                    api: String::new(),
                }
            };
            founders.insert(*id, addresses);
        }

        raft::Settings {
            founders,
            join: self.join,
            nodes: self.nodes.iter().cloned().collect(),
            founding_ban: self.founding_ban.clone(),
            autopilot: self.autopilot,
            application_dirs: &[switchboard_store::embedded::FOLDER, files::FOLDER],
            advertise,
            heartbeat: self.heartbeat,
            election: self.election,
            formats: crate::log::formats::FORMATS,
            engine: self.log_engine,
            limits: raft::Limits {
                entry_bytes_max: ENTRY_BYTES_MAX,
                log_chunk_bytes: PADDING_BYTES,
                disk_reserve_bytes: self.disk_reserve,
                snapshot_every_entries: self.snapshot_every,
                entries_kept_after_snapshot: self.snapshot_every / 4,
                ..raft::Limits::default()
            },
            ..raft::Settings::new(
                self.id,
                self.cluster.clone(),
                self.data_dir.clone(),
                random::number(),
            )
        }
    }
}
