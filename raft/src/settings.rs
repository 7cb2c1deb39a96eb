//! Settings and limits of a replica, with defaults and their reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Id of a member. An id is never used again for another data directory.
pub type NodeId = u64;

/// Addresses of a member, both `host:port`. This crate uses `peer`, and carries `api` for its
/// owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// Address for other members.
    pub peer: String,
    /// Address for clients.
    pub api: String,
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "peer {} api {}", self.peer, self.api)
    }
}

/// Storage engine of the log. All engines pass the same tests. A data directory keeps the engine
/// that it was written with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogEngine {
    /// The `raft-log` crate: chunked, append-only files.
    #[default]
    RaftLog,
    /// The `sled` crate: a log-structured tree.
    Sled,
    /// Memory, on a simulated disk.
    #[cfg(feature = "simulation")]
    Memory,
}

impl LogEngine {
    /// Engines that store the log on disk.
    pub const ALL: [LogEngine; 2] = [LogEngine::RaftLog, LogEngine::Sled];
}

/// Name in settings and messages.
impl fmt::Display for LogEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LogEngine::RaftLog => "raft-log",
            LogEngine::Sled => "sled",
            #[cfg(feature = "simulation")]
            LogEngine::Memory => "memory",
        })
    }
}

impl FromStr for LogEngine {
    type Err = String;

    fn from_str(name: &str) -> Result<LogEngine, String> {
        let known = || LogEngine::ALL.map(|engine| engine.to_string()).join(", ");
        let found = LogEngine::ALL
            .into_iter()
            .find(|engine| engine.to_string() == name);
        found.ok_or_else(|| format!("{name} is not a log engine; choose one of {}", known()))
    }
}

/// Format numbers of the application's entries and states: those that a member reads, and the one
/// that it writes.
///
/// A member never follows a leader whose format it can't read: it refuses connections from such a
/// member, both log that, and the members that understand each other go on. So a release that
/// introduces a format still writes the old one, and the release after it writes the new one.
/// Members are upgraded one by one, a release at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Formats {
    /// Oldest format that the member reads.
    pub oldest: u8,
    /// Newest format that the member reads.
    pub newest: u8,
    /// Format that the member writes.
    pub writes: u8,
}

impl Formats {
    pub(crate) fn can_read(&self, written: u8) -> bool {
        (self.oldest..=self.newest).contains(&written)
    }
}

/// Reason why [`Settings`] are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The name of the cluster is empty or too long.
    #[error(
        "the cluster name must have 1 to {} bytes",
        Limits::CLUSTER_NAME_BYTES_MAX
    )]
    ClusterName,
    /// Not exactly one of `founders`, `join` and `nodes` is given.
    #[error("give either the initial members of a new cluster, or join, or the list of all nodes")]
    StartMode,
    /// `nodes` lacks this peer address of the member.
    #[error("the list of nodes lacks this one, {0}")]
    NotListed(String),
    /// `founders` lacks this id of the member.
    #[error("node {0} is not among its initial members")]
    NotFounder(NodeId),
    /// Heartbeats are too frequent, or too rare for the election timeouts.
    #[error(
        "heartbeats must be at least 5 ms apart, and it must hold that heartbeat * 2 <= shortest election \
         timeout, heartbeat * 4 <= longest"
    )]
    Heartbeat,
    /// The range of election timeouts is empty.
    #[error("the shortest election timeout must be shorter than the longest")]
    ElectionRange,
    /// The member writes a format that it can't read.
    #[error("a member must read the form that it writes")]
    Formats,
    /// The [`Limits`] break this rule.
    #[error("{0}")]
    Limits(&'static str),
    /// openraft refuses the configuration that follows from the settings.
    #[error("{0}")]
    Config(String),
}

/// Settings of one replica. [`Raft::start`](crate::Raft::start) validates them.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Id of this member.
    pub id: NodeId,
    /// Name of the cluster. Members of a cluster with another name are refused.
    pub cluster: String,
    /// Random number, which becomes the nonce of a new data directory. No two directories may ever
    /// share a nonce, so the owner draws a new number for every start. An existing directory keeps
    /// its own.
    pub nonce: u64,
    /// Directory of log, snapshots and identity; created if missing. It belongs to one id for good.
    pub data_dir: PathBuf,
    /// Folders of the application in the data directory. They are set aside with the files of a
    /// removed member.
    pub application_dirs: &'static [&'static str],
    /// Founders of a new cluster, this member included. Empty with `join`. Without effect once the
    /// cluster is founded.
    pub founders: BTreeMap<NodeId, Addresses>,
    /// Whether this member waits until the members of an existing cluster add it.
    pub join: bool,
    /// Peer addresses of all nodes, this one included, in place of `founders` and `join`. The
    /// member founds a cluster with them or joins theirs, and announces a new address.
    pub nodes: BTreeSet<String>,
    /// Reason to believe that the cluster of `nodes` exists already. They then found no new one.
    pub founding_ban: Option<String>,
    /// Whether this member, as the leader, promotes and replaces nodes that were started with
    /// `nodes`. The directory of a removed member is then set aside for a node with another id.
    pub autopilot: bool,
    /// Addresses of this member. The peer address of a founder is taken from `founders` instead.
    pub advertise: Addresses,
    /// Interval of a leader's heartbeats. Default 100 ms.
    pub heartbeat: Duration,
    /// Shortest and longest silence of a leader after which a member asks for votes. A leader that
    /// has not heard from a majority for half of the longest silence, or for the shortest if that
    /// is less, refuses proposals. Default 300 to 600 ms.
    pub election: (Duration, Duration),
    /// Storage engine of the log.
    pub engine: LogEngine,
    /// Formats that the application reads and writes. Default: format 1 alone.
    pub formats: Formats,
    /// Limits of this replica.
    pub limits: Limits,
}

impl Settings {
    /// Settings with every default. The caller fills in the addresses, and the founders, `join`
    /// or the nodes.
    pub fn new(
        id: NodeId,
        cluster: impl Into<String>,
        data_dir: impl Into<PathBuf>,
        nonce: u64,
    ) -> Settings {
        Settings {
            id,
            nonce,
            cluster: cluster.into(),
            data_dir: data_dir.into(),
            application_dirs: &[],
            founders: BTreeMap::new(),
            join: false,
            nodes: BTreeSet::new(),
            founding_ban: None,
            autopilot: false,
            advertise: Addresses::default(),
            heartbeat: Duration::from_millis(100),
            election: (Duration::from_millis(300), Duration::from_millis(600)),
            engine: LogEngine::default(),
            formats: Formats {
                oldest: 1,
                newest: 1,
                writes: 1,
            },
            limits: Limits::default(),
        }
    }

    /// Checks the relations between settings.
    pub(crate) fn validate(&self) -> Result<(), SettingsError> {
        if self.cluster.is_empty() || self.cluster.len() > Limits::CLUSTER_NAME_BYTES_MAX {
            return Err(SettingsError::ClusterName);
        }

        let start_modes = [!self.founders.is_empty(), self.join, !self.nodes.is_empty()];
        if start_modes.into_iter().filter(|given| *given).count() != 1 {
            return Err(SettingsError::StartMode);
        }
        if !self.nodes.is_empty() && !self.nodes.contains(&self.advertise.peer) {
            return Err(SettingsError::NotListed(self.advertise.peer.clone()));
        }
        if !self.founders.is_empty() && !self.founders.contains_key(&self.id) {
            return Err(SettingsError::NotFounder(self.id));
        }

        let (shortest, longest) = self.election;
        if self.heartbeat < Duration::from_millis(5)
            || shortest < self.heartbeat * 2
            || longest < self.heartbeat * 4
        {
            return Err(SettingsError::Heartbeat);
        }
        if longest <= shortest {
            return Err(SettingsError::ElectionRange);
        }

        if !self.formats.can_read(self.formats.writes) {
            return Err(SettingsError::Formats);
        }
        self.limits.validate()
    }
}

/// Limits of a replica, with the reason for each size.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Largest proposal. An entry must not hold up the ones behind it: 1 MiB, the default, takes
    /// about 10 ms on a gigabit link.
    pub entry_bytes_max: usize,
    /// Largest frame between members. A longer one ends the connection before any memory is
    /// reserved for it. A frame holds one append of `append_bytes_max`, or one entry of the largest
    /// size with its envelope. Default 8 MiB.
    pub frame_bytes_max: usize,
    /// Bytes of entries in one append. Larger appends delay the answers to those behind them.
    /// Default 1 MiB.
    pub append_bytes_max: usize,
    /// Entries in one append. Default 1024.
    pub append_entries_max: u64,
    /// Size of the chunks in which a snapshot travels. A transfer takes the memory of one chunk.
    /// Default 1 MiB.
    pub snapshot_chunk_bytes: usize,
    /// Entries after which a snapshot is taken, however cheap they are to replay.
    /// Default 200 000.
    pub snapshot_every_entries: u64,
    /// Bytes of log after which a snapshot is taken, whatever the number of entries; limits the
    /// disk space. Default 256 MiB.
    pub snapshot_every_log_bytes: u64,
    /// Size up to which the log is kept for lagging members. Below it, a slow member that answers
    /// receives entries, however many, and no newer snapshot is taken while a member receives one.
    /// Above it, lagging members receive a snapshot. Default 1 GiB.
    pub log_bytes_held_max: u64,
    /// Size of a snapshot from which the three limits above grow with it (see `compaction`).
    /// Smaller ones are written in a fraction of a second. Default 32 MiB.
    pub large_snapshot_bytes: u64,
    /// Entries kept behind a snapshot, so that a member that was away for a moment catches up from
    /// the log. Default 50 000.
    pub entries_kept_after_snapshot: u64,
    /// Size of one log file, and of sled's segments up to 4 MiB. Disk space is freed file by file,
    /// and the entries of the newest file stay in memory. Default 8 MiB.
    pub log_chunk_bytes: usize,
    /// Reserve: space below the data directory that is kept free, so that no write ever finds the
    /// disk full (see `disk::space`). 0 turns it off. Default 64 MiB, the size of all proposals
    /// that may be in flight.
    pub disk_reserve_bytes: u64,
    /// Memory for recent entries, for replication and apply. Default 8 MiB.
    pub log_cache_bytes: usize,
    /// Proposals handed to openraft and not yet answered. Further ones are refused as overloaded.
    /// Default 8192.
    pub proposals_in_flight: usize,
    /// Bytes of proposals in flight. The queue in front of the log must not grow without bound.
    /// Default 64 MiB.
    pub proposal_bytes_in_flight: usize,
    /// Maximum wait for the outcome of a proposal, which is unknown afterwards. Default 10 s.
    pub proposal_within: Duration,
    /// Maximum wait of a linearizable read until its index is confirmed and applied. Default 5 s.
    pub read_within: Duration,
    /// Readers that may wait for a read index. Default 65 536: each takes a few dozen bytes.
    pub reads_waiting: usize,
    /// Time limit to make a connection, greeting included. Default 1 s.
    pub connect_within: Duration,
    /// Maximum wait for the hello on an accepted stream. Default 2 s.
    pub hello_within: Duration,
    /// Silence after which a read or an append gives up its answer and replaces the connection.
    /// Default 1.5 s, longer than a slow disk stalls.
    pub answer_within: Duration,
    /// Maximum wait for the answer to a vote request, which comes when the vote is on disk. Default
    /// 3 s, several times what a slow disk needs.
    pub vote_within: Duration,
    /// Silence after which the accepting side closes a connection. A connecting side that wants to
    /// keep one sends something every third of this time. Default 15 s.
    pub idle_max: Duration,
    /// Streams accepted at once. Further ones are closed unread. Members need about six each.
    /// Default 256.
    pub accepted_streams_max: usize,
    /// Maximum wait for the installation of a snapshot after its last chunk was sent, beside a
    /// second for each MiB. Default 120 s.
    pub snapshot_install_within: Duration,
    /// Maximum wait for one change of the members, whose outcome is unknown afterwards. Default
    /// 5 s: two entries on slow disks.
    pub change_within: Duration,
    /// Entries that a learner may lack when it becomes a voter, because the group may have to wait
    /// for it right after. Default 1000.
    pub promote_lag_max: u64,
    /// Maximum wait for a member to catch up before a promotion or a leadership transfer. Default
    /// 3 s.
    pub catch_up_within: Duration,
    /// Maximum wait for a leadership transfer, in addition to the duration of an election on these
    /// disks and links. Default 2 s. An election follows a failed transfer.
    pub transfer_within: Duration,
}

impl Limits {
    /// Longest cluster name, which is part of every hello.
    pub const CLUSTER_NAME_BYTES_MAX: usize = 128;
    /// Largest hello and greeting. Each is read before anything is known about the other side.
    pub(crate) const HELLO_BYTES_MAX: usize = 4096;

    fn validate(&self) -> Result<(), SettingsError> {
        let envelope = 64 * 1024;
        if self.frame_bytes_max < self.append_bytes_max + self.entry_bytes_max + envelope {
            return Err(SettingsError::Limits(
                "frame_bytes_max must hold append_bytes_max + entry_bytes_max + 64 KiB",
            ));
        }
        if self.frame_bytes_max < self.snapshot_chunk_bytes + envelope
            || self.frame_bytes_max > u32::MAX as usize
        {
            return Err(SettingsError::Limits(
                "frame_bytes_max must hold snapshot_chunk_bytes + 64 KiB and fit 32 bits",
            ));
        }

        if self.proposals_in_flight == 0 || self.proposal_bytes_in_flight < self.entry_bytes_max {
            return Err(SettingsError::Limits(
                "proposals in flight must allow one entry of the largest size",
            ));
        }
        if u32::try_from(self.proposal_bytes_in_flight).is_err() {
            return Err(SettingsError::Limits(
                "proposal_bytes_in_flight must fit 32 bits",
            ));
        }

        if self.snapshot_every_log_bytes < 2 * self.log_chunk_bytes as u64 {
            return Err(SettingsError::Limits(
                "snapshot_every_log_bytes must be at least two log files: space returns by whole ones",
            ));
        }
        if self.log_bytes_held_max < self.snapshot_every_log_bytes {
            return Err(SettingsError::Limits(
                "log_bytes_held_max must be at least snapshot_every_log_bytes",
            ));
        }
        if self.log_chunk_bytes == 0
            || self.snapshot_chunk_bytes == 0
            || self.append_entries_max == 0
        {
            return Err(SettingsError::Limits("sizes must not be 0"));
        }
        Ok(())
    }
}

impl Default for Limits {
    fn default() -> Limits {
        let mib = 1024 * 1024;
        Limits {
            entry_bytes_max: mib,
            frame_bytes_max: 8 * mib,
            append_bytes_max: mib,
            append_entries_max: 1024,
            snapshot_chunk_bytes: mib,
            snapshot_every_entries: 200_000,
            snapshot_every_log_bytes: 256 * mib as u64,
            log_bytes_held_max: 1024 * mib as u64,
            large_snapshot_bytes: 32 * mib as u64,
            entries_kept_after_snapshot: 50_000,
            log_chunk_bytes: 8 * mib,
            disk_reserve_bytes: 64 * mib as u64,
            log_cache_bytes: 8 * mib,
            proposals_in_flight: 8192,
            proposal_bytes_in_flight: 64 * mib,
            proposal_within: Duration::from_secs(10),
            read_within: Duration::from_secs(5),
            reads_waiting: 65_536,
            connect_within: Duration::from_secs(1),
            hello_within: Duration::from_secs(2),
            answer_within: Duration::from_millis(1500),
            vote_within: Duration::from_secs(3),
            idle_max: Duration::from_secs(15),
            accepted_streams_max: 256,
            snapshot_install_within: Duration::from_secs(120),
            change_within: Duration::from_secs(5),
            promote_lag_max: 1000,
            catch_up_within: Duration::from_secs(3),
            transfer_within: Duration::from_secs(2),
        }
    }
}
