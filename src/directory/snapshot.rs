//! Snapshot format of the directory. Equal states give equal bytes, and damage is detected.
//!
//! ```text
//! "SWBDSNAP"  format u32  { length u32  checksum u32  payload }...
//! ```
//! Numbers are little-endian. The payloads together are a sequence of postcard records:
//!
//! 1. head
//! 2. gateways by name, bans by user, revocations by user, drains by gateway
//! 3. webhooks by number, then their delays
//! 4. the latest first keys, keys by name, audit records by position, apps by id
//! 5. live sessions by epoch, each with its attachment and the outcomes of its latest batches
//! 6. ended sessions by epoch, connections by id
//! 7. contests by user, then the connections in them by id
//! 8. topics, memberships, outboxes by app
//! 9. the store of messages, rules by app, and the mark of a state without apps
//! 10. member rules, reports, the latest rank, present members by topic, absent ones by user
//! 11. the progress of the embedded store
//! 12. the names of webhooks by number, and their pause
//! 13. an end with the number of records
//!
//! No record spans two blocks. The CRC-32 of a block covers the whole stream up to the end of the
//! block, which also reveals missing, repeated and displaced blocks. The index of users and the
//! counts are derived from the connections, and not written.

mod bulk;

use std::io::{self, Read, Write};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::apps::ChannelChange;
use super::apps::app::{App, AppChange};
use super::apps::outbox::{AppOutbox, ReceiverProgress};
use super::attachments::Attachment;
use super::audit::AuditRecord;
use super::bans::BanEntry;
use super::command::{
    FORMAT_3, FORMAT_4, FORMAT_5, FORMAT_6, FORMAT_8, FORMAT_9, FORMAT_11, FORMAT_12, FORMAT_14,
    FORMAT_15, FORMAT_16, FORMAT_17, Reason,
};
use super::ids::{ConnectionId, Epoch, Revision, Serial};
use super::keys::{ApiKey, KeyHash};
use super::members::records::MemberRecord;
use super::outcome::{BatchDone, DrainMark, Session};
use super::ownership::{Contest, ContestEntry};
use super::packed::ConnectionRef;
use super::revocations::RevocationEntry;
use super::rules::index::{AppRules, RuleChange};
use super::sessions::{BatchWindow, GatewayRecord, SessionState, UnreclaimedSession};
use super::state::Directory;
use super::store_log::StoreProgress;
use super::streams::StoreChoice;
use super::webhooks::{FeedPlace, Registered};
use bulk::{BulkLoader, BulkRecords};

pub(super) const MAGIC: &[u8; 8] = b"SWBDSNAP";

/// Newest format. A state that does not need this format is written in an older one, which earlier
/// releases read.
pub(super) const FORMAT: u32 = FORMAT_17 as u32;

/// Oldest readable format.
const FORMAT_OLDEST: u32 = FORMAT_3 as u32;

/// Size at which a block is complete, in bytes; its last record may exceed it.
const BLOCK_BYTES: usize = 64 * 1024;

/// Reason why a snapshot is invalid, inside an [`io::Error`] of kind `InvalidData`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The file has another type.
    #[error("this is not a snapshot of a directory")]
    NotASnapshot,
    /// The format is unknown to this release.
    #[error(
        "the snapshot has format {found}, this version reads formats {FORMAT_OLDEST} to {FORMAT}"
    )]
    UnknownFormat {
        /// Format of the snapshot.
        found: u32,
    },
    /// The contents are damaged.
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// First bytes of the two most frequent records, which bypass the large enum.
const CONNECTION: u8 = 8;
const TOPIC: u8 = 11;

/// Stages of these records.
const CONNECTION_STAGE: u8 = 13;
const TOPIC_STAGE: u8 = 16;

/// Record of a snapshot.
#[derive(Serialize, Deserialize)]
enum Record<'a> {
    Head {
        revision: Revision,
    },
    Gateway {
        name: Arc<str>,
        incumbent: GatewayRecord,
    },
    Ban {
        user: Arc<str>,
        banned: BanEntry,
    },
    Drain {
        gateway: Arc<str>,
        mark: DrainMark,
    },
    Webhook {
        id: Revision,
        registered: Arc<Registered>,
    },
    Session {
        epoch: Epoch,
        session: Arc<Session>,
        last_serial: Option<Serial>,
        last_batch: u64,
    },
    Batch(BatchDone),
    Ended {
        epoch: Epoch,
        session: Arc<Session>,
        reason: Reason,
        claims: bool,
    },
    Connection {
        id: ConnectionId,
        #[serde(borrow)]
        connection: ConnectionRef<'a>,
    },
    Contest {
        user: Arc<str>,
        contest: Arc<Contest>,
    },
    Involved {
        id: ConnectionId,
        involved: ContestEntry,
    },
    Topic {
        topic: &'a str,
        epoch: Epoch,
    },
    End {
        records: u64,
    },
    // Since format 4.
    Revoked {
        user: Arc<str>,
        revoked: RevocationEntry,
    },
    Patience {
        webhook: Revision,
        offline_after_ms: u32,
    },
    // Since format 5.
    FirstKeys(Arc<[KeyHash]>),
    Key(Arc<ApiKey>),
    Audit {
        position: (Revision, u32),
        record: Arc<AuditRecord>,
    },
    // Since format 6.
    App {
        app: Arc<App>,
        posted: Revision,
    },
    Membership {
        topic: &'a str,
        epoch: Epoch,
    },
    // Since format 8. The other two belong to the last outbox.
    Outbox {
        app: Arc<str>,
        dropped: u64,
    },
    Receiver {
        key: u64,
        progress: Arc<ReceiverProgress>,
    },
    Waiting {
        place: FeedPlace,
        at_ms: u64,
        change: ChannelChange,
    },
    // Since format 9.
    Store(StoreChoice),
    Rules(Arc<AppRules>),
    BeforeApps,
    // Since format 11.
    Attachment(Arc<Attachment>),
    // Since format 12.
    Member(#[serde(borrow)] MemberRecord<'a>),
    // Since format 14.
    StoreProgress(StoreProgress),
    // Since format 15.
    WebhookName {
        id: Revision,
        name: Arc<str>,
    },
    WebhooksPaused {
        at: Revision,
    },
}

impl Record<'_> {
    /// Position of the record's kind in a snapshot.
    fn stage(&self) -> u8 {
        match self {
            Self::Head { .. } => 0,
            Self::Gateway { .. } => 1,
            Self::Ban { .. } => 2,
            Self::Revoked { .. } => 3,
            Self::Drain { .. } => 4,
            Self::Webhook { .. } => 5,
            Self::Patience { .. } => 6,
            Self::FirstKeys(_) => 7,
            Self::Key(_) => 8,
            Self::Audit { .. } => 9,
            Self::App { .. } => 10,
            Self::Session { .. } | Self::Attachment(_) | Self::Batch(_) => 11,
            Self::Ended { .. } => 12,
            Self::Connection { .. } => CONNECTION_STAGE,
            Self::Contest { .. } => 14,
            Self::Involved { .. } => 15,
            Self::Topic { .. } => TOPIC_STAGE,
            Self::Membership { .. } => 17,
            Self::Outbox { .. } | Self::Receiver { .. } | Self::Waiting { .. } => 18,
            Self::Store(_) => 19,
            Self::Rules(_) => 20,
            Self::BeforeApps => 21,
            Self::Member(record) => 22 + record.stage(),
            Self::StoreProgress(_) => 28,
            Self::WebhookName { .. } => 29,
            Self::WebhooksPaused { .. } => 30,
            Self::End { .. } => u8::MAX,
        }
    }

    /// Oldest format that has records of this kind.
    fn format(&self) -> u8 {
        match self {
            Self::Revoked { .. } | Self::Patience { .. } => FORMAT_4,
            Self::FirstKeys(_) | Self::Key(_) | Self::Audit { .. } => FORMAT_5,
            Self::App { .. } | Self::Membership { .. } => FORMAT_6,
            Self::Outbox { .. } | Self::Receiver { .. } | Self::Waiting { .. } => FORMAT_8,
            Self::Rules(of_app) if of_app.report_delays().next().is_some() => FORMAT_16,
            Self::Store(_) | Self::Rules(_) | Self::BeforeApps => FORMAT_9,
            Self::Attachment(_) => FORMAT_11,
            Self::Member(record) if record.is_of_order() => FORMAT_17,
            Self::Member(_) => FORMAT_12,
            Self::StoreProgress(_) => FORMAT_14,
            Self::WebhookName { .. } | Self::WebhooksPaused { .. } => FORMAT_15,
            _ => FORMAT_3,
        }
    }
}

impl Directory {
    /// Writes the state in blocks. Call this on a clone, away from the path of `apply`.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut blocks = BlockWriter::begin(out, self.format().into())?;
        blocks.put(&Record::Head {
            revision: self.revision,
        })?;

        for (name, incumbent) in &self.gateways {
            blocks.put(&Record::Gateway {
                name: Arc::clone(name),
                incumbent: incumbent.clone(),
            })?;
        }

        for (user, banned) in self.bans.after(None) {
            blocks.put(&Record::Ban {
                user: Arc::clone(user),
                banned: banned.clone(),
            })?;
        }
        for (user, revoked) in self.revocations.after(None) {
            blocks.put(&Record::Revoked {
                user: Arc::clone(user),
                revoked: revoked.clone(),
            })?;
        }

        for (gateway, mark) in &self.drains {
            blocks.put(&Record::Drain {
                gateway: Arc::clone(gateway),
                mark: mark.clone(),
            })?;
        }

        for (id, registered) in &self.webhooks {
            blocks.put(&Record::Webhook {
                id: *id,
                registered: Arc::clone(registered),
            })?;
        }
        for (webhook, offline_after_ms) in &self.offline_delays {
            blocks.put(&Record::Patience {
                webhook: *webhook,
                offline_after_ms: *offline_after_ms,
            })?;
        }

        self.write_access(&mut blocks)?;
        self.write_sessions(&mut blocks)?;
        self.write_connections(&mut blocks)?;
        self.write_outboxes(&mut blocks)?;
        self.write_rules(&mut blocks)?;
        for record in self.member_records() {
            blocks.put(&Record::Member(record))?;
        }
        if self.store_progress.revision > 0 {
            blocks.put(&Record::StoreProgress(self.store_progress))?;
        }
        self.write_webhook_marks(&mut blocks)?;
        blocks.end()
    }

    /// Writes the names of webhooks, and their pause.
    fn write_webhook_marks(&self, blocks: &mut BlockWriter<'_>) -> io::Result<()> {
        for (id, name) in &self.webhook_names {
            blocks.put(&Record::WebhookName {
                id: *id,
                name: Arc::clone(name),
            })?;
        }
        if self.has_paused_webhooks() {
            let at = self.webhooks_paused_at;
            blocks.put(&Record::WebhooksPaused { at })?;
        }
        Ok(())
    }

    /// Writes the live sessions, then the ended ones.
    fn write_sessions(&self, blocks: &mut BlockWriter<'_>) -> io::Result<()> {
        for (epoch, alive) in &self.sessions {
            blocks.put(&Record::Session {
                epoch: *epoch,
                session: Arc::clone(&alive.session),
                last_serial: alive.last_serial,
                last_batch: alive.window.last(),
            })?;
            if let Some(attachment) = &alive.session.attachment {
                blocks.put(&Record::Attachment(Arc::clone(attachment)))?;
            }
            for done in alive.window.done() {
                blocks.put(&Record::Batch(done.clone()))?;
            }
        }

        for (epoch, ended) in &self.ended {
            blocks.put(&Record::Ended {
                epoch: *epoch,
                session: Arc::clone(&ended.session),
                reason: ended.reason,
                claims: ended.claims,
            })?;
        }
        Ok(())
    }

    /// Writes the connections, their contests, the topics and the memberships.
    fn write_connections(&self, blocks: &mut BlockWriter<'_>) -> io::Result<()> {
        for (id, connection) in self.pages.iter() {
            blocks.put_with(CONNECTION, |out| connection.write_with_id(id, out))?;
        }

        for (user, contest) in &self.contests {
            blocks.put(&Record::Contest {
                user: Arc::clone(user),
                contest: Arc::clone(contest),
            })?;
        }
        for (id, involved) in &self.involved {
            blocks.put(&Record::Involved {
                id: *id,
                involved: involved.clone(),
            })?;
        }

        for pair in self.topics.pairs_from("") {
            blocks.put_with(TOPIC, |out| pair.write(out))?;
        }
        for (topic, epoch) in self.members.pairs.iter() {
            blocks.put(&Record::Membership { topic, epoch })?;
        }
        Ok(())
    }

    fn write_rules(&self, blocks: &mut BlockWriter<'_>) -> io::Result<()> {
        if let Some(store) = self.rules.store() {
            blocks.put(&Record::Store(store))?;
        }
        for rules in self.rules.apps() {
            blocks.put(&Record::Rules(Arc::clone(rules)))?;
        }
        if self.is_before_apps {
            blocks.put(&Record::BeforeApps)?;
        }
        Ok(())
    }

    fn write_outboxes(&self, blocks: &mut BlockWriter<'_>) -> io::Result<()> {
        for (app, outbox) in &self.outboxes {
            blocks.put(&Record::Outbox {
                app: Arc::clone(app),
                dropped: outbox.dropped,
            })?;

            for (key, progress) in &outbox.receivers {
                blocks.put(&Record::Receiver {
                    key: *key,
                    progress: Arc::clone(progress),
                })?;
            }
            for (place, (at_ms, change)) in &outbox.changes {
                blocks.put(&Record::Waiting {
                    place: *place,
                    at_ms: *at_ms,
                    change: change.clone(),
                })?;
            }
        }
        Ok(())
    }

    /// Writes the keys, the audit records and the apps.
    fn write_access(&self, blocks: &mut BlockWriter<'_>) -> io::Result<()> {
        if !self.first_keys.is_empty() {
            blocks.put(&Record::FirstKeys(Arc::clone(&self.first_keys)))?;
        }
        for key in self.keys.iter() {
            blocks.put(&Record::Key(Arc::clone(key)))?;
        }

        for (position, record) in self.audit.iter() {
            blocks.put(&Record::Audit {
                position: *position,
                record: Arc::clone(record),
            })?;
        }

        for app in self.apps.iter() {
            blocks.put(&Record::App {
                app: Arc::clone(app),
                posted: self.posted(&app.id),
            })?;
        }
        Ok(())
    }

    /// Reads what [`Self::write_to`] wrote, and nothing beyond its end.
    ///
    /// # Errors
    /// Those of `input`, `UnexpectedEof` if it ends early, and [`SnapshotError`].
    pub fn read_from(input: &mut dyn Read) -> io::Result<Self> {
        let mut blocks = BlockReader::begin(input)?;
        let mut loader = SnapshotLoader::default();
        loader.state.newest_format =
            u8::try_from(blocks.format).expect("the reader accepts only small formats");

        while !loader.is_at_end {
            loader.load_block(&blocks.next()?).map_err(damaged)?;
        }
        loader.bulk.finish(loader.state).map_err(damaged)
    }

    /// SHA-256 of the snapshot. Nodes compare it at equal revisions. Takes as long as writing the
    /// snapshot.
    pub fn digest(&self) -> [u8; 32] {
        let mut hasher = Sha256::new();
        self.write_to(&mut hasher).expect("a hash takes all bytes");
        hasher.finalize().into()
    }
}

fn damaged(what: &'static str) -> io::Error {
    SnapshotError::Damaged(what).into()
}

/// Takes a value from the start of a block.
#[inline]
pub(super) fn take<'a, T: Deserialize<'a>>(rest: &mut &'a [u8]) -> Result<T, &'static str> {
    let (value, after) = postcard::take_from_bytes(rest).map_err(|_| "a record can't be read")?;
    *rest = after;
    Ok(value)
}

/// State that is being read.
#[derive(Default)]
struct SnapshotLoader {
    state: Directory,
    records: u64,
    stage: u8,
    is_at_end: bool,
    bulk: BulkLoader,
}

impl SnapshotLoader {
    /// Checks that records come in the order of their stages, so that each state has exactly one
    /// form, and that the format has records of this kind.
    fn check_stage(&mut self, record: &Record<'_>) -> Result<(), &'static str> {
        let stage = record.stage();
        if stage < self.stage || (stage == 0) != (self.records == 0) {
            return Err("records are out of order");
        }
        self.stage = stage;

        if record.format() > self.state.format() {
            Err("a record is newer than the format")
        } else {
            Ok(())
        }
    }

    fn load_block(&mut self, mut rest: &[u8]) -> Result<(), &'static str> {
        let mut bulk = BulkRecords::default();
        while !rest.is_empty() && !self.is_at_end {
            // The first record of each stage takes the long way, which checks the order.
            match (self.stage, rest) {
                (CONNECTION_STAGE, [CONNECTION, fields @ ..]) => {
                    rest = fields;
                    bulk.connections.push(take(&mut rest)?);
                }
                (TOPIC_STAGE, [TOPIC, fields @ ..]) => {
                    rest = fields;
                    bulk.topics.push(take(&mut rest)?);
                }
                _ => {
                    let record = take(&mut rest)?;
                    self.check_stage(&record)?;
                    self.load(record, &mut bulk)?;
                }
            }
            self.records += 1;
        }
        self.bulk.load(&bulk, &mut self.state)?;

        if !rest.is_empty() {
            return Err("records follow the end");
        }
        Ok(())
    }

    /// Adds the next record to the state, or to the records that are loaded in bulk.
    fn load<'a>(
        &mut self,
        record: Record<'a>,
        bulk: &mut BulkRecords<'a>,
    ) -> Result<(), &'static str> {
        let state = &mut self.state;
        match record {
            Record::Head { revision } => state.revision = revision,
            Record::Gateway { name, incumbent } => {
                check_ascending(state.gateways.get_max().map(|(last, _)| last), &name)?;
                state.gateways.insert(name, incumbent);
            }
            Record::Session {
                epoch,
                session,
                last_serial,
                last_batch,
            } => {
                check_ascending(state.sessions.get_max().map(|(last, _)| last), &epoch)?;
                let alive = SessionState {
                    last_serial,
                    window: BatchWindow::ending_at(last_batch),
                    ..SessionState::new(session)
                };
                state.sessions.insert(epoch, Arc::new(alive));
            }
            Record::Attachment(attachment) => state.restore_attachment(attachment)?,
            Record::Batch(done) => self.load_batch(done)?,
            Record::Ban { user, banned } => {
                check_ascending(state.bans.last(), &user)?;
                state.bans.insert(user, banned);
            }
            Record::Revoked { user, revoked } => {
                check_ascending(state.revocations.last(), &user)?;
                state.revocations.insert(user, revoked);
            }
            Record::FirstKeys(hashes) if state.first_keys.is_empty() => state.first_keys = hashes,
            Record::FirstKeys(_) => return Err("the first keys come twice"),
            Record::Key(key) => self.load_key(key)?,
            Record::Audit { position, record } => self.load_audit(position, record)?,
            Record::Drain { gateway, mark } => {
                check_ascending(state.drains.get_max().map(|(last, _)| last), &gateway)?;
                state.drains.insert(gateway, mark);
            }
            of_webhooks @ (Record::Webhook { .. }
            | Record::Patience { .. }
            | Record::WebhookName { .. }
            | Record::WebhooksPaused { .. }) => self.load_webhooks(of_webhooks)?,
            Record::Ended {
                epoch,
                session,
                reason,
                claims,
            } => {
                check_ascending(state.ended.get_max().map(|(last, _)| last), &epoch)?;
                state.ended.insert(
                    epoch,
                    UnreclaimedSession {
                        session,
                        reason,
                        held: 0,
                        claims,
                    },
                );
            }
            Record::Connection { id, connection } => bulk.connections.push((id, connection)),
            Record::Contest { user, contest } => {
                check_ascending(state.contests.get_max().map(|(last, _)| last), &user)?;
                state.contests.insert(user, contest);
            }
            Record::Involved { id, involved } => {
                check_ascending(state.involved.get_max().map(|(last, _)| last), &id)?;
                state.involved.insert(id, involved);
            }
            Record::Topic { topic, epoch } => bulk.topics.push((topic, epoch)),
            Record::App { app, posted } => self.load_app(app, posted)?,
            Record::Membership { topic, epoch } => bulk.memberships.push((topic, epoch)),
            of_outbox @ (Record::Outbox { .. }
            | Record::Receiver { .. }
            | Record::Waiting { .. }) => {
                self.load_outbox(of_outbox)?;
            }
            of_rules @ (Record::Store(_)
            | Record::Rules(_)
            | Record::BeforeApps
            | Record::StoreProgress(_)) => self.load_rules(of_rules)?,
            Record::Member(record) => bulk.members.push(record),
            Record::End { records } => self.load_end(records)?,
        }
        Ok(())
    }

    fn load_batch(&mut self, done: BatchDone) -> Result<(), &'static str> {
        let sessions = &mut self.state.sessions;
        let epoch = sessions.get_max().map(|(epoch, _)| *epoch);
        let alive = epoch
            .and_then(|epoch| sessions.get_mut(&epoch))
            .ok_or("a batch has no session")?;
        Arc::make_mut(alive).window.restore(done);
        Ok(())
    }

    fn load_webhooks(&mut self, record: Record<'_>) -> Result<(), &'static str> {
        let state = &mut self.state;
        match record {
            Record::Webhook { id, registered } => {
                check_ascending(state.webhooks.get_max().map(|(last, _)| last), &id)?;
                state.webhooks.insert(id, registered);
            }
            Record::Patience {
                webhook: id,
                offline_after_ms,
            } => {
                check_ascending(state.offline_delays.get_max().map(|(last, _)| last), &id)?;
                state.offline_delays.insert(id, offline_after_ms);
            }
            Record::WebhookName { id, name } => {
                check_ascending(state.webhook_names.get_max().map(|(last, _)| last), &id)?;
                state.webhook_names.insert(id, name);
            }
            Record::WebhooksPaused { at: at @ 1.. } if !state.has_paused_webhooks() => {
                state.webhooks_paused_at = at;
            }
            _ => return Err("a record comes twice"),
        }
        Ok(())
    }

    fn load_audit(
        &mut self,
        position: (Revision, u32),
        record: Arc<AuditRecord>,
    ) -> Result<(), &'static str> {
        check_ascending(self.state.audit.last(), &position)?;
        self.state.audit.insert(position, record);
        Ok(())
    }

    fn load_outbox(&mut self, record: Record<'_>) -> Result<(), &'static str> {
        let outboxes = &mut self.state.outboxes;
        let last = outboxes.get_max().map(|(app, _)| Arc::clone(app));
        if let Record::Outbox { app, dropped } = record {
            check_ascending(last.as_ref(), &app)?;
            outboxes.insert(
                app,
                AppOutbox {
                    dropped,
                    ..AppOutbox::default()
                },
            );
            return Ok(());
        }

        let outbox = last
            .and_then(|app| outboxes.get_mut(&app))
            .ok_or("a record has no outbox")?;
        match record {
            Record::Receiver { key, progress } if outbox.changes.is_empty() => {
                check_ascending(outbox.receivers.get_max().map(|(last, _)| last), &key)?;
                outbox.receivers.insert(key, progress);
            }
            Record::Waiting {
                place,
                at_ms,
                change,
            } => {
                check_ascending(outbox.changes.get_max().map(|(last, _)| last), &place)?;
                outbox.changes.insert(place, (at_ms, change));
            }
            _ => return Err("records are out of order"),
        }
        Ok(())
    }

    fn load_rules(&mut self, record: Record<'_>) -> Result<(), &'static str> {
        let rules = Arc::make_mut(&mut self.state.rules);
        match record {
            Record::Store(choice) if rules.store().is_none() => {
                rules.change(RuleChange::Store(choice))
            }
            Record::Rules(of_app) => {
                check_ascending(rules.apps().next_back().map(|last| &last.app), &of_app.app)?;
                rules.change(RuleChange::Put(of_app));
            }
            Record::BeforeApps if !self.state.is_before_apps => self.state.is_before_apps = true,
            Record::StoreProgress(progress)
                if self.state.store_progress.revision == 0 && progress.revision > 0 =>
            {
                self.state.store_progress = progress;
            }
            _ => return Err("a record comes twice"),
        }
        Ok(())
    }

    fn load_app(&mut self, app: Arc<App>, posted: Revision) -> Result<(), &'static str> {
        let state = &mut self.state;
        check_ascending(state.posted.get_max().map(|(last, _)| last), &app.id)?;
        state.posted.insert(Arc::clone(&app.id), posted);
        state.apps.change(AppChange::Put(app));
        Ok(())
    }

    fn load_key(&mut self, key: Arc<ApiKey>) -> Result<(), &'static str> {
        let keys = &mut self.state.keys;
        check_ascending(keys.last(), &key.name)?;
        if keys.get(&key.hash).is_some() {
            return Err("two keys have the same hash");
        }

        keys.put(key);
        Ok(())
    }

    fn load_end(&mut self, records: u64) -> Result<(), &'static str> {
        let state = &self.state;
        if records != self.records {
            return Err("records are missing");
        }
        if state
            .ended
            .keys()
            .any(|epoch| state.sessions.contains_key(epoch))
        {
            return Err("a session is both alive and ended");
        }
        if state
            .sessions
            .values()
            .any(|alive| !alive.window.is_plausible())
        {
            return Err("batches are missing");
        }

        self.is_at_end = true;
        Ok(())
    }
}

pub(super) fn check_ascending<T: Ord>(last: Option<&T>, next: &T) -> Result<(), &'static str> {
    if last < Some(next) {
        Ok(())
    } else {
        Err("records are out of order")
    }
}

/// Writer that collects records into blocks.
struct BlockWriter<'a> {
    out: &'a mut dyn Write,
    block: Vec<u8>,
    checksum: crc32fast::Hasher,
    records: u64,
}

impl<'a> BlockWriter<'a> {
    fn begin(out: &'a mut dyn Write, format: u32) -> io::Result<Self> {
        let mut head = MAGIC.to_vec();
        head.extend(format.to_le_bytes());
        out.write_all(&head)?;

        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&head);
        Ok(Self {
            out,
            block: Vec::with_capacity(2 * BLOCK_BYTES),
            checksum,
            records: 0,
        })
    }

    fn put(&mut self, record: &Record<'_>) -> io::Result<()> {
        postcard::to_io(record, &mut self.block).map_err(io::Error::other)?;
        self.end_record()
    }

    /// Adds a record with this first byte, whose fields `write` appends.
    fn put_with(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        self.block.push(kind);
        write(&mut self.block);
        self.end_record()
    }

    fn end_record(&mut self) -> io::Result<()> {
        self.records += 1;
        if self.block.len() >= BLOCK_BYTES {
            self.flush()
        } else {
            Ok(())
        }
    }

    fn end(mut self) -> io::Result<()> {
        self.put(&Record::End {
            records: self.records,
        })?;
        self.flush()
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }

        let length = u32::try_from(self.block.len())
            .map_err(|_| io::Error::other("a record exceeds 4 GiB"))?;
        self.checksum.update(&length.to_le_bytes());
        self.checksum.update(&self.block);

        self.out.write_all(&length.to_le_bytes())?;
        self.out
            .write_all(&self.checksum.clone().finalize().to_le_bytes())?;
        self.out.write_all(&self.block)?;
        self.block.clear();
        Ok(())
    }
}

/// Reader that verifies blocks.
struct BlockReader<'a> {
    input: &'a mut dyn Read,
    format: u32,
    checksum: crc32fast::Hasher,
}

impl<'a> BlockReader<'a> {
    fn begin(input: &'a mut dyn Read) -> io::Result<Self> {
        let magic: [u8; 8] = read_array(input)?;
        let format: [u8; 4] = read_array(input)?;
        if magic != *MAGIC {
            return Err(SnapshotError::NotASnapshot.into());
        }

        let found = u32::from_le_bytes(format);
        if !(FORMAT_OLDEST..=FORMAT).contains(&found) {
            return Err(SnapshotError::UnknownFormat { found }.into());
        }

        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&magic);
        checksum.update(&format);
        Ok(Self {
            input,
            format: found,
            checksum,
        })
    }

    fn next(&mut self) -> io::Result<Vec<u8>> {
        let length: [u8; 4] = read_array(self.input)?;
        let checksum: [u8; 4] = read_array(self.input)?;
        let claimed = u64::from(u32::from_le_bytes(length));

        // The buffer grows with the bytes that arrive, not to the length that the block claims.
        let mut payload = Vec::with_capacity(2 * BLOCK_BYTES);
        let mut taken = (&mut *self.input).take(claimed);
        if taken.read_to_end(&mut payload)? as u64 != claimed {
            return Err(ends_early());
        }

        self.checksum.update(&length);
        self.checksum.update(&payload);
        if self.checksum.clone().finalize() != u32::from_le_bytes(checksum) {
            return Err(damaged("a checksum does not match"));
        }

        if payload.is_empty() {
            Err(damaged("a block is empty"))
        } else {
            Ok(payload)
        }
    }
}

fn read_array<const N: usize>(input: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    match input.read_exact(&mut bytes) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(ends_early()),
        read => read.map(|()| bytes),
    }
}

fn ends_early() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the snapshot ends early")
}

#[cfg(test)]
mod tests;
