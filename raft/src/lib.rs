//! A replicated state machine of bytes, built on openraft.
//!
//! The leader takes proposals, and every member applies them in the same order. openraft,
//! `raft-log` and `sled` are dependencies of this crate alone, and none of their types is in its
//! interface. The crate does not know what it replicates, opens no socket, and decides by no clock
//! but tokio's. Its owner passes in streams, a connector ([`Connect`]) and the application
//! ([`StateMachine`]).
//!
//! ```text
//! raft start                   handle of a replica; from a data directory to a running replica
//! offline                      inspection of a stopped replica's data directory
//! server/                      accepting side of the connections between members
//! observer                     status of a replica, and signals of its changes
//! membership/                  founding, discovery, changes and removal of members; old copies
//! propose reads                proposals; linearizable reads
//! net/                         connecting side: messages, connections, senders for openraft
//! elections/ compaction        when to ask for votes, and a leader's heartbeats; when to snapshot
//! leadership                   leader of the group, and the right to act as one
//! data_dir/                    lock and identity of a data directory, opening, seeds
//! apply/                       committed entries on their way to the application; loads
//! snapshot/                    snapshot files and backups
//! log/                         votes and entries on disk: one writer thread, several engines
//! membership_version           order of memberships, which tells an old copy from the cluster
//! member_history status        all former members; state of the group, as the owner sees it
//! disk/ counters delays        disks that fill up or fail; metrics; measured delays
//! stalls                       members that are alive, but make no progress
//! layout                       openraft's values as they are stored and sent
//! entry runtime tasks blocking openraft's types; tokio for openraft; tasks; blocking work
//! log_throttle                 limit for log lines that a lasting fault would repeat
//! settings machine stream      settings and limits; what the owner passes in
//! simulation                   whole clusters on one thread
//! fuzz damage golden tests     fuzz targets; formats compared with fixtures; tests of internals
//! ```
//!
//! Imports point down in this list, except from its last two rows. `tests/tidy` holds the exact
//! table.
//!
//! Invariants:
//! - Votes, entries and snapshots are durable before anyone learns of them. The log of a member is
//!   one ordered stream.
//! - After a failed write or flush the replica ends; it never retries on the same files. Before the
//!   disk is full, the replica refuses what it can refuse, and resumes by itself when there is
//!   space.
//! - A member whose storage lost something refuses to start, or the group refuses its new nonce. It
//!   never votes again.
//! - A voter whose list names other nodes than its voters elects nobody before it has asked them.
//!   Of two leaders of one cluster that meet, the one with the earlier members ends.
//! - A member that loads its state stores entries and votes. It answers no read, asks for no vote
//!   and takes no snapshot.
//! - The application's files have all entries of a snapshot before that snapshot is installed.
//! - Heartbeats and votes never wait behind entries or snapshots, and only operations that must be
//!   durable wait for the disk. So a member counts as a spare only while it reports no stall.
//! - Every queue and every wait has a limit, and so have the attempts to reach an absent member.

mod apply;
mod blocking;
mod compaction;
mod counters;
#[cfg(any(test, feature = "fuzzing"))]
mod damage;
mod data_dir;
mod delays;
mod disk;
mod elections;
mod entry;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
#[cfg(test)]
mod golden;
mod layout;
mod leadership;
mod log;
mod log_throttle;
mod machine;
mod member_history;
mod membership;
mod membership_version;
mod net;
mod observer;
mod offline;
mod propose;
mod raft;
mod reads;
mod runtime;
mod server;
mod settings;
#[cfg(feature = "simulation")]
pub mod simulation;
mod snapshot;
mod stalls;
mod start;
mod status;
mod stream;
mod tasks;
#[cfg(test)]
mod tests;

pub use counters::{Counters, DURATION_BOUNDS, Durations};
#[cfg(feature = "simulation")]
pub use data_dir::aged::write_aged;
pub use data_dir::error::StartError;
pub use data_dir::make_private;
pub use data_dir::removal_mark::FORMER_DIR;
pub use data_dir::seed::write_seed;
pub use data_dir::stored_id;
pub use disk::space::Space;
pub use leadership::Leadership;
pub use machine::{FileParts, FrozenState, StateFiles, StateMachine};
pub use membership::error::ChangeError;
pub use membership::roll_call::Absentee;
pub use net::frame::PREAMBLE;
pub use offline::{Survey, UpTo, survey};
pub use propose::{ProposalEffect, ProposalReply, ProposeError};
pub use raft::{FatalReason, Raft, SnapshotError};
pub use reads::ReadError;
pub use settings::{Addresses, Formats, Limits, LogEngine, NodeId, Settings, SettingsError};
pub use snapshot::backup::{Backup, BackupInfo};
pub use stalls::{Stall, Work};
pub use status::{Loading, Member, MemberRole, MemberState, Role, Standing, Status};
pub use stream::{Connect, Stream};
