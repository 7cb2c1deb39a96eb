//! The directory as a replicated state machine: entries in, replies and events out. This file alone
//! joins the directory to the log.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use switchboard_directory::{
    AppCommand, AppOutboxes, Applied, Command, Directory, Entry, Event, MemberCommand, MemberRules,
    MessageRules, Outcome, Revision, StoreWrite,
};
use switchboard_push::view::{FormerConnections, Reachability, Waiters};
use switchboard_raft::{FileParts, FrozenState, StateFiles, StateMachine};
use switchboard_runtime::threads;
use switchboard_store::embedded::{Engine, StoreCopy};
use switchboard_wire::server_ends::ServerEnd;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::apply_rate::ApplyRate;
use super::comeback::Comeback;
use super::ending_sessions::EndingSessions;
use super::formats::FORMATS;
use super::replayed_changes::ReplayedChanges;
use super::url_cipher::UrlCipher;
use crate::changes::closed_connections::RetainedSessionEnd;
use crate::changes::files::SegmentFiles;
use crate::changes::hub::{Position, WatchHub};
use crate::changes::owners::Owners;
use crate::ends::Ends;
use crate::ends::gateways::GatewayLoss;
use crate::ends::servers::EndCandidates;
use crate::metrics::OpMetrics;

/// Wait for the lock of the state after which a thread hands its other tasks over. Heartbeats must
/// not wait for a reader that has lost its processor.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(5);

/// The directory behind the log. Readers share a lock with the only writer, which holds the lock
/// for one entry at a time. The lock is fair, so readers get their turn between consecutive
/// entries.
#[derive(Debug)]
pub(crate) struct ReplicatedDirectory {
    directory: RwLock<Directory>,
    /// Rules of `directory`. Every push to a topic reads them, and must not wait for the lock.
    rules: ArcSwap<MessageRules>,
    /// Member rules of `directory`, which every `sync` reads.
    member_rules: ArcSwap<MemberRules>,
    awaited: RevisionWaiters,
    hub: Arc<WatchHub>,
    /// Files for the changes of the hub; `None` for a state that is only inspected.
    files: Option<Arc<SegmentFiles>>,
    /// Embedded message store; `None` for a state that is only inspected.
    store: Option<StoreFiles>,
    metrics: OpMetrics,
    departed: FormerConnections,
    pub(crate) ends: Ends,
    pub(crate) comeback: Comeback,
    pub(crate) reachability: Reachability,
    pub(crate) waiters: Waiters,
    apply_rate: ApplyRate,
    /// Sum of [`replay_cost`] since the last snapshot.
    replay_cost: AtomicU64,
    /// Whether the latest entry had a rare command. A node without a majority relies on the keys
    /// and the rules on its disk.
    needs_commit_mark: AtomicBool,
    replayed_changes: ReplayedChanges,
    session_ended: watch::Sender<()>,
    departure: watch::Sender<()>,
    access_changed: watch::Sender<()>,
    /// Revision of the latest such change.
    pub(crate) access_revision: Arc<AtomicU64>,
    rules_changed: watch::Sender<()>,
    urls: UrlCipher,
}

/// Reason why a log entry can't be decoded. Each text continues a sentence about the entry.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EntryError {
    #[error("is empty")]
    Empty,
    #[error(
        "has format {found}, this release reads formats {} to {}",
        FORMATS.oldest,
        FORMATS.newest
    )]
    UnknownFormat { found: u8 },
    #[error("can't be read ({0})")]
    Malformed(#[from] postcard::Error),
}

/// Encodes an entry for the log.
pub(crate) fn encode_entry(entry: &Entry) -> Vec<u8> {
    postcard::to_extend(entry, vec![entry.format()]).expect("an entry has a binary form")
}

/// Decodes an entry that [`encode_entry`] of this or another release wrote.
pub(crate) fn decode_entry(data: &[u8]) -> Result<Entry, EntryError> {
    let (&found, entry) = data.split_first().ok_or(EntryError::Empty)?;
    if !(FORMATS.oldest..=FORMATS.newest).contains(&found) {
        return Err(EntryError::UnknownFormat { found });
    }

    Ok(postcard::from_bytes(entry)?)
}

/// Condition and writes of an entry of the message store; `None` for any other entry.
pub(crate) fn decode_store_entry(data: &[u8]) -> Option<(StoreWrite, &[u8])> {
    let (entry, writes) = postcard::take_from_bytes::<Entry>(data.get(1..)?).ok()?;
    match entry.commands[..] {
        [Command::WriteStore(write)] => Some((write, writes)),
        _ => None,
    }
}

/// Decodes the reply of the state machine to an entry.
pub(crate) fn decode_reply(reply: &[u8]) -> Vec<Outcome> {
    postcard::from_bytes(reply).expect("the reply was written by this process")
}

impl ReplicatedDirectory {
    pub(crate) fn new(hub: Arc<WatchHub>, process: &Arc<str>, urls: UrlCipher) -> Self {
        Self {
            needs_commit_mark: AtomicBool::new(false),
            directory: RwLock::default(),
            rules: ArcSwap::default(),
            member_rules: ArcSwap::default(),
            awaited: RevisionWaiters::default(),
            hub,
            files: None,
            store: None,
            metrics: OpMetrics::new(process),
            departed: FormerConnections::default(),
            ends: Ends::new(process),
            comeback: Comeback::default(),
            reachability: Reachability::default(),
            waiters: Waiters::default(),
            apply_rate: ApplyRate::default(),
            replay_cost: AtomicU64::new(0),
            replayed_changes: ReplayedChanges::default(),
            session_ended: watch::Sender::default(),
            departure: watch::Sender::default(),
            access_changed: watch::Sender::default(),
            access_revision: Arc::default(),
            rules_changed: watch::Sender::default(),
            urls,
        }
    }

    /// Stores the retained changes in these files before each snapshot, and messages in this store.
    pub(crate) fn with_files(self, files: Arc<SegmentFiles>, store: Engine) -> Self {
        Self {
            files: Some(files),
            store: Some(StoreFiles(store)),
            ..self
        }
    }

    /// Current message rules.
    pub(crate) fn rules(&self) -> Guard<Arc<MessageRules>> {
        self.rules.load()
    }

    /// Current member rules.
    pub(crate) fn member_rules(&self) -> Guard<Arc<MemberRules>> {
        self.member_rules.load()
    }

    /// Shows the rules of a changed state. The caller still holds the lock of the state.
    fn publish_rules(&self, directory: &Directory) {
        if !Arc::ptr_eq(&self.rules.load(), directory.message_rules()) {
            self.rules.store(Arc::clone(directory.message_rules()));
            self.rules_changed.send_replace(());
        }
        if !Arc::ptr_eq(&self.member_rules.load(), directory.member_rules()) {
            self.member_rules
                .store(Arc::clone(directory.member_rules()));
        }
    }

    /// Announces that keys or apps may have changed. The caller still holds the lock of the state.
    fn publish_access(&self, directory: &Directory) {
        self.hub.note_apps(directory);
        self.access_revision
            .store(directory.revision(), Ordering::SeqCst);
        self.access_changed.send_replace(());
    }

    /// Applies an entry under the lock of the state. Also returns the servers that it has ended.
    fn change_state(
        &self,
        index: Revision,
        entry: &Entry,
        is_proposer: bool,
    ) -> (Applied, Vec<ServerEnd>, Owners) {
        let mut directory = self.write();
        let candidates = EndCandidates::before(&directory, entry);
        let ending = EndingSessions::before(&directory, entry);
        let losses = GatewayLoss::candidates(&directory, entry);
        let applied = directory.apply(index, entry);
        let server_ends = candidates.ended(&applied.events);
        let owners = ending.owners(&directory, &applied.events);

        // These follow under the lock, so that no reader finds them behind the state.
        if entry.commands.iter().any(can_end_access) {
            self.publish_access(&directory);
        }
        if let (Some(StoreFiles(store)), [Outcome::StoreWritten(true)]) =
            (&self.store, &applied.outcomes[..])
        {
            store.note(directory.store_progress());
        }
        self.publish_rules(&directory);
        self.comeback.note_entry(entry.at_ms);
        self.ends.note_servers(entry, &server_ends);
        self.ends.note_gateways(losses, &applied.events);
        self.ends
            .note_disconnects(&directory, entry, &applied, is_proposer);
        self.replayed_changes
            .note(&directory, entry.at_ms, &applied.channel_changes);
        self.departed.note(index, &applied.events);
        self.reachability.note(&applied.events);
        self.waiters.note(&applied.events);
        self.awaited.reached(&directory);

        if !applied.ends.is_empty() || directory.has_new_absences() {
            self.departure.send_replace(());
        }
        (applied, server_ends, owners)
    }

    /// Cipher for the URLs in the state.
    pub(crate) fn urls(&self) -> &UrlCipher {
        &self.urls
    }

    /// Changes of channels that wait for the webhooks of their apps: those of an old log, and then
    /// those in the state.
    pub(crate) fn outboxes(&self) -> [AppOutboxes; 2] {
        let directory = self.read();
        let replayed = self.replayed_changes.unposted(&directory);
        [replayed, directory.outboxes().clone()]
    }

    /// Subscribes to all applied entries.
    pub(crate) fn positions(&self) -> watch::Receiver<Position> {
        self.hub.follow()
    }

    /// Subscribes to the ends of sessions.
    pub(crate) fn session_ends(&self) -> watch::Receiver<()> {
        self.session_ended.subscribe()
    }

    /// Subscribes to the changes that can begin a grace: ends of sessions, and new absences.
    pub(crate) fn departures(&self) -> watch::Receiver<()> {
        self.departure.subscribe()
    }

    /// Subscribes to the changes that can end a key or an app.
    pub(crate) fn access_changes(&self) -> watch::Receiver<()> {
        self.access_changed.subscribe()
    }

    /// Subscribes to the changes of message rules and of their store.
    pub(crate) fn rule_changes(&self) -> watch::Receiver<()> {
        self.rules_changed.subscribe()
    }

    /// Measured rate at which entries are applied.
    pub(crate) fn apply_rate(&self) -> &ApplyRate {
        &self.apply_rate
    }

    /// Connections that ended recently.
    pub(crate) fn former_connections(&self) -> &FormerConnections {
        &self.departed
    }

    /// Locks the current state for reading. Hold the lock only briefly, because applying waits for
    /// it.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Directory> {
        self.directory
            .try_read_for(LOCK_WAIT_MAX)
            .unwrap_or_else(|| threads::in_place(|| self.directory.read()))
    }

    fn write(&self) -> RwLockWriteGuard<'_, Directory> {
        self.directory
            .try_write_for(LOCK_WAIT_MAX)
            .unwrap_or_else(|| threads::in_place(|| self.directory.write()))
    }

    /// Copy of the current state, which no longer changes.
    pub(crate) fn frozen(&self) -> Directory {
        self.read().clone()
    }

    /// Copy of the state at exactly this revision, as soon as the revision is applied.
    pub(super) fn frozen_at(&self, revision: Revision) -> StateCopy {
        let directory = self.read();
        match directory.revision() {
            now if now == revision => StateCopy::Now(Box::new(directory.clone())),
            now if now > revision => StateCopy::Passed(now),
            // No entry is applied while the lock is held, so the wait begins before the revision
            // passes.
            _ => StateCopy::Later(self.awaited.wait(revision)),
        }
    }
}

/// Answer to a request for the state at one revision.
pub(crate) enum StateCopy {
    /// The state is at the revision.
    Now(Box<Directory>),
    /// The copy comes when the revision is applied. The sender is dropped if an installed snapshot
    /// skips the revision.
    Later(oneshot::Receiver<Directory>),
    /// The state is already at this later revision.
    Passed(Revision),
}

/// Requests for copies of the state at future revisions.
#[derive(Debug)]
struct RevisionWaiters {
    /// Lowest requested revision, so that applying compares only one number.
    next: AtomicU64,
    waiting: Mutex<BTreeMap<Revision, Vec<oneshot::Sender<Directory>>>>,
}

impl Default for RevisionWaiters {
    fn default() -> Self {
        Self {
            next: AtomicU64::new(Revision::MAX),
            waiting: Mutex::default(),
        }
    }
}

impl RevisionWaiters {
    /// Requests a copy. The caller must hold a lock that keeps entries from being applied.
    fn wait(&self, revision: Revision) -> oneshot::Receiver<Directory> {
        let (to, copy) = oneshot::channel();
        let mut waiting = self
            .waiting
            .lock()
            .expect("no code panics while holding this lock");

        // Abandoned requests for distant revisions would otherwise pile up.
        for senders in waiting.values_mut() {
            senders.retain(|to| !to.is_closed());
        }
        waiting.retain(|_, senders| !senders.is_empty());

        waiting.entry(revision).or_default().push(to);
        self.next.store(
            *waiting.keys().next().expect("one was just added"),
            Ordering::Release,
        );
        copy
    }

    /// Sends the copies for the revision that the state has reached. The caller must do this before
    /// the next entry can be applied.
    fn reached(&self, directory: &Directory) {
        let revision = directory.revision();
        if revision < self.next.load(Ordering::Acquire) {
            return;
        }

        let mut waiting = self
            .waiting
            .lock()
            .expect("no code panics while holding this lock");
        let later = waiting.split_off(&(revision + 1));
        let due = std::mem::replace(&mut *waiting, later);
        self.next.store(
            waiting.keys().next().copied().unwrap_or(Revision::MAX),
            Ordering::Release,
        );

        // A snapshot has skipped the earlier revisions. Dropping their senders tells the waiters.
        for (_, senders) in due.into_iter().filter(|(at, _)| *at == revision) {
            for to in senders {
                // The receiver may be gone.
                let _ = to.send(directory.clone());
            }
        }
    }
}

/// Whether a command can remove or replace a key or an app.
fn can_end_access(command: &Command) -> bool {
    matches!(
        command,
        Command::App(AppCommand::Put(_) | AppCommand::Remove(_))
            | Command::PutKey(_)
            | Command::FirstKey(_)
            | Command::RemoveKey { .. }
    )
}

/// Whether a command follows from the traffic of clients, and changes no key, app or rule.
fn is_routine(command: &Command) -> bool {
    command.is_tick()
        || matches!(
            command,
            Command::Batch(_)
                | Command::WriteStore(_)
                | Command::ReportInboxes(_)
                | Command::Member(MemberCommand::Release { .. } | MemberCommand::Expire { .. })
        )
}

/// Time to apply an entry of this length, as the bytes of a snapshot that load in the same time.
/// The weights are measured at a million connections with two topics each.
fn replay_cost(entry: &Entry, length: usize) -> u64 {
    const ENTRY: usize = 300;
    const CHANGE: usize = 400;
    // Reclaiming goes in order and makes no events.
    const RECLAIMED: usize = 250;

    let cost = |command: &Command| match command {
        Command::Reclaim { .. } => command.size() * RECLAIMED,
        _ => command.size() * CHANGE,
    };
    let commands: usize = entry.commands.iter().map(cost).sum();
    // The file of the message store has its writes already, so a replay only reads them.
    let is_of_store = matches!(entry.commands[..], [Command::WriteStore(_)]);
    let bytes = length / if is_of_store { 8 } else { 2 };
    (ENTRY + commands + bytes) as u64
}

impl StateMachine for ReplicatedDirectory {
    fn apply(&self, index: Revision, data: &[u8], reply: Option<&mut Vec<u8>>) -> io::Result<()> {
        let began = Instant::now();
        let entry = decode_entry(data).map_err(|why| {
            io::Error::new(
                io::ErrorKind::Unsupported,
                format!("log entry {index} {why}; run the release that wrote it"),
            )
        })?;

        let (mut applied, server_ends, owners) = self.change_state(index, &entry, reply.is_some());
        #[cfg(feature = "simulation")]
        if let Some(world) = switchboard_runtime::simulation::world() {
            world.applied(index, &entry);
        }

        // Only the proposing node needs a reply, so the cluster counts each operation once.
        if let Some(reply) = reply {
            self.metrics.count(&entry, &applied.outcomes);
            self.ends.report_servers(&server_ends);
            *reply = postcard::to_allocvec(&applied.outcomes).expect("outcomes have a binary form");
        }

        if !applied.ends.is_empty() {
            self.session_ended.send_replace(());
        }

        // Version 0 creates an app, which must not see the changes of a removed one with its id.
        for (command, outcome) in entry.commands.iter().zip(&applied.outcomes) {
            if let (Command::App(AppCommand::Put(app)), Outcome::App(Ok(true))) = (command, outcome)
                && app.version == 0
            {
                self.hub.start_app(&app.id, index);
                self.ends.forget_app(&app.id);
            }
        }

        // Watchers get plain URLs; only the state holds the encrypted ones.
        for event in &mut applied.events {
            if let Event::SessionOpened { session, .. } = event {
                *session = self.urls.plain_session(session);
            }
        }
        if entry.is_tick() {
            self.hub.retain_tick(index, entry.at_ms);
        }
        self.hub
            .retain_inboxes(index, entry.at_ms, applied.inbox_events);
        let ends = RetainedSessionEnd::all(applied.ends, &server_ends);
        self.hub.publish(
            index,
            entry.at_ms,
            applied.events,
            ends,
            applied.member_events,
            owners,
        );

        if !entry.commands.iter().all(is_routine) {
            // Keys, logouts, apps and rules change without events.
            self.hub.interests.wake_all();
            self.needs_commit_mark.store(true, Ordering::Relaxed);
        }

        self.replay_cost
            .fetch_add(replay_cost(&entry, data.len()), Ordering::Relaxed);
        self.apply_rate.applied(
            entry.commands.iter().map(Command::size).sum(),
            began.elapsed(),
        );
        Ok(())
    }

    fn needs_commit_mark(&self) -> bool {
        self.needs_commit_mark.swap(false, Ordering::Relaxed)
    }

    #[cfg(feature = "simulation")]
    fn load_time(&self) -> Duration {
        switchboard_runtime::simulation::world().map_or(Duration::ZERO, |world| world.load_time())
    }

    fn replay_cost(&self) -> u64 {
        self.replay_cost.load(Ordering::Relaxed)
    }

    fn applied(&self, index: Revision) {
        {
            let mut directory = self.write();
            directory.advance(index);
            self.awaited.reached(&directory);
        }
        self.hub.advance(index);
    }

    fn freeze(&self) -> Box<dyn FrozenState> {
        self.replay_cost.store(0, Ordering::Relaxed);
        Box::new(FrozenDirectory {
            directory: self.frozen(),
            files: self.files.clone(),
        })
    }

    fn restore(&self, index: Revision, from: &mut dyn io::Read) -> io::Result<()> {
        let mut restored = Directory::read_from(from)?;
        if restored.revision() > index {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the snapshot is newer than the log says",
            ));
        }
        restored.advance(index);

        let former = {
            let mut directory = self.write();
            let former = std::mem::replace(&mut *directory, restored);
            self.publish_access(&directory);
            self.reachability.note_gap();
            self.comeback.note_load(&directory);
            self.departed.note_gap(index);
            self.waiters.note_gap();
            if let Some(StoreFiles(store)) = &self.store {
                store.note_snapshot(directory.store_progress());
            }
            self.publish_rules(&directory);
            self.awaited.reached(&directory);
            former
        };

        // Freeing a large state takes long, so it happens outside of the lock that readers wait
        // for.
        drop(former);
        self.replay_cost.store(0, Ordering::Relaxed);
        self.hub.restart(index);
        Ok(())
    }

    fn files(&self) -> Option<&dyn StateFiles> {
        self.store.as_ref().map(|store| store as _)
    }
}

/// File of the embedded message store, as a part of the replicated state.
#[derive(Debug)]
struct StoreFiles(Engine);

impl StateFiles for StoreFiles {
    fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    fn sync(&self) -> BoxFuture<'_, io::Result<()>> {
        self.0.sync().boxed()
    }

    fn export(&self) -> BoxFuture<'_, io::Result<Option<FileParts<'static>>>> {
        Box::pin(async move { Ok(self.0.export().await?.map(StoreCopy::parts)) })
    }

    fn import<'a>(&'a self, parts: FileParts<'a>) -> BoxFuture<'a, io::Result<()>> {
        self.0.import(parts).boxed()
    }
}

/// Copy of the state, to write to a snapshot.
pub(crate) struct FrozenDirectory {
    directory: Directory,
    files: Option<Arc<SegmentFiles>>,
}

impl From<Directory> for FrozenDirectory {
    fn from(directory: Directory) -> Self {
        Self {
            directory,
            files: None,
        }
    }
}

impl FrozenState for FrozenDirectory {
    fn write_to(&self, to: &mut dyn io::Write) -> io::Result<()> {
        self.directory.write_to(to)
    }

    fn save_history(&self, cluster_id: u64, room: u64) {
        if let Some(files) = &self.files {
            files.save(cluster_id, self.directory.revision(), room);
        }
    }
}
