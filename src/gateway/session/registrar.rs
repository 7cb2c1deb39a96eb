//! Registrar: registers and unregisters the connections of a gateway in numbered batches.
//!
//! *Order.* One task fills the batches and assigns ascending serials, so a session gets its
//! registrations in order. Batches are numbered from 1 in each session, and several are in flight.
//! If the outcome of one is unknown, the registrar sends all unanswered batches again, unchanged
//! and in order. The directory repeats its answer to a number that it has applied, and refuses one
//! that comes too early. So the registrar learns each outcome exactly once.
//!
//! *Riders.* An unregistration that nobody awaits gets no batch of its own for [`RIDE_WAIT_MAX`].
//! Each batch costs all nodes a flush.
//!
//! *A lost session* takes everything with it: registrations, batches in flight and waiting
//! operations. The table still has all open sockets. A new session begins by registering them, each
//! with the revision of its former grant: it gets its ownership back, or learns that another
//! connection has it.
//!
//! *Ownership.* If another connection owns the user or device, a registration waits. Its grant
//! arrives by the watch, possibly before the answer, see [`super::directory_events`]. After a gap
//! in the watch the registrar repeats the registration, which changes nothing and gets the present
//! state. A registration that has waited long displaces nobody, see [`takeovers`].

mod members;
mod missing_members;
mod takeovers;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Backoff;
use switchboard_directory::{
    Batch, BatchDone, BatchRefused, ConnectionId, Epoch, MemberRules, Op, OpOutcome, OpRefused,
    Policy, Reason, Register, Release, Serial, limits,
};
use switchboard_runtime::random;
use switchboard_wire::close::CloseCode;
use switchboard_wire::peer::{Answer, Failure};
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::directory_client::DirectoryClient;
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::Handle;
use crate::connection::outbox::ConnectionGrant;
use crate::connection::reply::SubscriptionError;
use crate::session::subscription::UnconfirmedSubscription;
use crate::settings::RegistrarLimits;
use crate::table::ConnectionTable;
use members::Members;
use takeovers::Takeovers;
use topics::{TopicJoins, TopicOps};

/// First pause before batches are sent again.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// Longest such pause. An election takes a few of these.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Longest wait of a rider for another batch. With the commit, it takes less than 50 ms.
const RIDE_WAIT_MAX: Duration = Duration::from_millis(45);

/// Bytes that are counted for each operation besides its texts.
const OP_BYTES: usize = 32;

/// Number under which a probe is asked. No batch has it.
const PROBE: u64 = 0;

/// Request to the registrar.
#[derive(Debug)]
pub(crate) enum RegistrarCommand {
    /// Registers a client.
    Register(Arc<Handle>),
    /// Registers a client that wants to be subscribed to these topics from the beginning.
    RegisterWith(Arc<Handle>, Vec<Arc<str>>),
    /// Confirms a subscription that this gateway has entered.
    Subscribe(Box<UnconfirmedSubscription>),
    /// Unregisters a connection whose socket gets at most a `goodbye` any more. The sender is
    /// released when the directory has forgotten the connection, or its session is over.
    Unregister(Arc<Handle>, Reason, oneshot::Sender<()>),
    /// Like [`Self::Unregister`], as a rider.
    UnregisterSoon(Arc<Handle>, Reason),
    /// Unregisters a connection whose registered alias stands for it from now on. The connection
    /// keeps its serial and its topics. `done` ends when the directory has removed it.
    ReplaceByAlias {
        former: Arc<Handle>,
        alias: Arc<Handle>,
        done: oneshot::Sender<()>,
    },
    /// Unregisters a connection that the directory has and this gateway does not have.
    Forget(ConnectionId),
    /// Repeats the registrations that wait for ownership: the watch may have missed a grant.
    RepeatPending,
    /// Reports when no operation waits and no batch is in flight.
    WhenIdle(oneshot::Sender<()>),
}

/// Channels between the registrar and the rest of the gateway.
pub(crate) struct RegistrarChannels {
    pub(crate) commands: mpsc::Receiver<RegistrarCommand>,
    /// Session to register in, from the session keeper.
    pub(crate) session: watch::Receiver<Option<Epoch>>,
    /// Session that is over according to the directory, for the session keeper.
    pub(crate) fenced: watch::Sender<Epoch>,
    /// Member rules, from the watch of the directory.
    pub(crate) member_rules: watch::Receiver<Arc<MemberRules>>,
}

/// Registrar of a gateway.
pub(crate) struct Registrar<A> {
    ask: A,
    table: Arc<ConnectionTable>,
    limits: RegistrarLimits,
    policy: Policy,
    channels: RegistrarChannels,
    epoch: Option<Epoch>,
    last_serial: Serial,
    last_seq: u64,
    registers: BTreeMap<Serial, Arc<Handle>>,
    /// Connections that wait for ownership and are registered once more.
    repeats: VecDeque<Arc<Handle>>,
    unregisters: VecDeque<Unregistration>,
    /// Time until which `unregisters` may wait, if it has only riders.
    riders_until: Option<Instant>,
    joins: TopicJoins,
    members: Members,
    takeovers: Takeovers,
    waiting_since: Option<Instant>,
    under_way: VecDeque<SentBatch>,
    asked: FuturesUnordered<BoxFuture<'static, (u64, Result<Answer, Failure>)>>,
    /// Pauses before unanswered batches are sent again.
    backoff: Backoff,
    resend_at: Option<Instant>,
    idle: Vec<oneshot::Sender<()>>,
}

/// Connection that has to be unregistered.
#[derive(Debug)]
struct Unregistration {
    serial: Serial,
    reason: Reason,
    /// Released when the connection is unregistered.
    done: Option<oneshot::Sender<()>>,
}

/// Batch that was sent and has no final outcome yet.
#[derive(Debug)]
struct SentBatch {
    batch: Batch,
    /// Number of topic operations, which come first.
    topic_ops: usize,
    /// Connections of the registrations, which come next. Unregistrations follow.
    handles: Vec<Arc<Handle>>,
    /// Released when the unregistrations are done.
    waiters: Vec<oneshot::Sender<()>>,
    done: Option<BatchDone>,
}

impl SentBatch {
    fn seq(&self) -> u64 {
        self.batch
            .seq
            .expect("every batch of the registrar is numbered")
    }
}

impl<A: DirectoryClient> Registrar<A> {
    pub(crate) fn new(
        ask: A,
        table: Arc<ConnectionTable>,
        limits: RegistrarLimits,
        policy: Policy,
        channels: RegistrarChannels,
    ) -> Self {
        Self {
            ask,
            table,
            limits,
            policy,
            channels,
            epoch: None,
            #[cfg(not(feature = "simulation"))]
            last_serial: 0,
            #[cfg(feature = "simulation")]
            last_serial: switchboard_runtime::simulation::used_serials(),
            last_seq: 0,
            registers: BTreeMap::new(),
            repeats: VecDeque::new(),
            unregisters: VecDeque::new(),
            riders_until: None,
            joins: TopicJoins::default(),
            members: Members::default(),
            takeovers: Takeovers::default(),
            waiting_since: None,
            under_way: VecDeque::new(),
            asked: FuturesUnordered::new(),
            backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
            resend_at: None,
            idle: Vec::new(),
        }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        self.adopt_rules();
        self.session_changed();
        let table = Arc::clone(&self.table);

        loop {
            self.give_up_late();
            self.advance_members();
            self.release_riders();
            self.send_what_is_due().await;
            self.probe();
            self.notify_idle();

            let wake_at = self.wake_at();
            let can_scan = self.can_scan();
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(()) = self.channels.session.changed() => self.session_changed(),
                Ok(()) = self.channels.member_rules.changed() => self.adopt_rules(),
                () = yield_now(), if can_scan => {}
                Some((seq, result)) = self.asked.next() => self.answered(seq, result),
                Some(command) = self.channels.commands.recv() => {
                    self.take(command);
                    // Commands that wait already can share the next batch.
                    while let Ok(more) = self.channels.commands.try_recv() {
                        self.take(more);
                    }
                }
                () = table.subscriptions().left.notified() => {
                    self.take_emptied();
                    self.note_wait();
                }
                () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {
                    self.send_again().await;
                }
            }
        }
    }

    fn take(&mut self, command: RegistrarCommand) {
        match command {
            RegistrarCommand::Register(handle) => self.register(handle),
            RegistrarCommand::RegisterWith(handle, topics) => self.register_with(&handle, topics),
            RegistrarCommand::Subscribe(subscribe) => self.subscribe_as_member(*subscribe),
            RegistrarCommand::Unregister(handle, reason, done) => {
                self.unregister(&handle, reason, Some(done))
            }
            RegistrarCommand::UnregisterSoon(handle, reason) => {
                self.unregister(&handle, reason, None)
            }
            RegistrarCommand::ReplaceByAlias {
                former,
                alias,
                done,
            } => self.replace_by_alias(&former, alias, done),
            RegistrarCommand::Forget(id) => self.forget_one(id),
            RegistrarCommand::RepeatPending => {
                self.repeats = self
                    .table
                    .all()
                    .into_iter()
                    .filter(|handle| handle.is_pending())
                    .collect();
            }
            RegistrarCommand::WhenIdle(waiter) => {
                self.riders_until = None;
                self.idle.push(waiter);
            }
        }

        self.note_wait();
    }

    fn note_wait(&mut self) {
        if self.queued() > 0 {
            self.waiting_since.get_or_insert_with(Instant::now);
        }
    }

    fn register(&mut self, handle: Arc<Handle>) {
        if handle.is_ending() {
            return;
        }
        if self.registers.len() + self.takeovers.held.len() >= self.limits.queue_max {
            handle.close(CloseCode::Overloaded);
            return;
        }

        self.last_serial += 1;
        handle.assign_serial(self.last_serial);
        if !self.table.enter(Arc::clone(&handle)) {
            handle.close(CloseCode::Drain);
            return;
        }

        let is_takeover = self.takes_over(&handle);
        if is_takeover {
            self.takeovers.note_arrival(self.last_serial);
        }

        // Without a session it waits in the table for the next one.
        let Some(epoch) = self.epoch else { return };
        handle.set_registering(epoch);
        // Serials have to reach the directory in order, so none overtakes a held one.
        if is_takeover || !self.takeovers.held.is_empty() {
            self.takeovers.held.insert(self.last_serial, handle);
        } else {
            self.registers.insert(self.last_serial, handle);
        }
    }

    fn takes_over(&self, handle: &Handle) -> bool {
        matches!(handle.policy(self.policy), Policy::NewestWins { .. })
    }

    /// Removes a registration that no batch has taken yet.
    fn take_unsent(&mut self, serial: Serial) -> Option<Arc<Handle>> {
        self.registers
            .remove(&serial)
            .or_else(|| self.takeovers.held.remove(&serial))
    }

    /// Asks for the answer that held registrations need. A read takes no entry in the log.
    fn probe(&mut self) {
        if self.takeovers.held.is_empty() || self.takeovers.is_probing || self.resend_at.is_some() {
            return;
        }

        self.takeovers.is_probing = true;
        let ask = self.ask.clone();
        self.asked.push(Box::pin(async move {
            let answer = ask.ask_once(DirectoryRequest::Find(Vec::new())).await;
            (PROBE, answer)
        }));
    }

    /// Unregisters a connection; without `done`, as a rider.
    fn unregister(
        &mut self,
        handle: &Arc<Handle>,
        reason: Reason,
        done: Option<oneshot::Sender<()>>,
    ) {
        self.table.leave_topics(handle.serial());
        if !handle.is_present() {
            self.table.subscriptions().end_memberships(handle.serial());
        }
        self.take_emptied();

        // If the directory has nothing to remove, dropping `done` releases the caller.
        let was_there = self.table.leave(handle);
        let was_sent = self.take_unsent(handle.serial()).is_none();
        if !was_there || !was_sent || self.epoch.is_none() {
            return;
        }

        if done.is_some() {
            self.riders_until = None;
        } else if self.unregisters.is_empty() {
            self.riders_until = Some(Instant::now() + RIDE_WAIT_MAX);
        }
        self.unregisters.push_back(Unregistration {
            serial: handle.serial(),
            reason,
            done,
        });
    }

    /// Ends the wait of the riders when their time is over, or when they are worth a batch.
    fn release_riders(&mut self) {
        let is_worth_a_batch = self.unregisters.len() >= self.limits.batch_ops;
        self.riders_until
            .take_if(|until| is_worth_a_batch || *until <= Instant::now());
        self.note_wait();
    }

    fn replace_by_alias(&mut self, former: &Handle, alias: Arc<Handle>, done: oneshot::Sender<()>) {
        let serial = former.serial();
        if self.table.get(serial).is_none() {
            return;
        }

        self.table.set_successor(serial, alias);
        let Some(epoch) = self.epoch else { return };
        match self.take_unsent(serial) {
            Some(_) => grant_unlisted(former, epoch),
            None => {
                self.riders_until = None;
                self.unregisters.push_back(Unregistration {
                    serial,
                    reason: Reason::Closed,
                    done: Some(done),
                });
            }
        }
    }

    fn forget_one(&mut self, id: ConnectionId) {
        if self.epoch == Some(id.epoch) && self.table.get(id.serial).is_none() {
            self.riders_until = None;
            self.unregisters.push_back(Unregistration {
                serial: id.serial,
                reason: Reason::Closed,
                done: None,
            });
        }
    }

    /// Number of the operations that need a batch. Riders do not.
    fn queued(&self) -> usize {
        let unregisters = self.riders_until.map_or(self.unregisters.len(), |_| 0);
        let connections = self.registers.len() + self.repeats.len() + unregisters;
        let reports = usize::from(self.members.is_report_due());
        connections + self.joins.queued() + self.joins.queued_memberships() + reports
    }

    fn wake_at(&self) -> Option<Instant> {
        if self.resend_at.is_some() {
            return self.resend_at;
        }

        let has_room = self.epoch.is_some() && self.under_way.len() < self.limits.batches_in_flight;
        let batch_at = self.waiting_since.filter(|_| has_room && self.queued() > 0);
        let late_at = self
            .joins
            .oldest()
            .map(|since| since + self.limits.register_wait);

        batch_at
            .map(|since| since + self.limits.batch_wait)
            .into_iter()
            .chain(late_at)
            .chain(self.riders_until)
            .chain(self.members.retry_at)
            .min()
    }

    /// Sends a batch at once if none is in flight. Otherwise gathers operations for a moment.
    async fn send_what_is_due(&mut self) {
        while let Some(epoch) = self.epoch {
            let waited = self
                .waiting_since
                .is_some_and(|since| since.elapsed() >= self.limits.batch_wait);
            let is_due =
                self.under_way.is_empty() || waited || self.queued() >= self.limits.batch_ops;
            let has_room =
                self.under_way.len() < self.limits.batches_in_flight && self.resend_at.is_none();
            if self.queued() == 0 || !is_due || !has_room {
                return;
            }

            let sent = self.gather(epoch);
            self.waiting_since = (self.queued() > 0).then(Instant::now);
            let batch = sent.batch.clone();
            self.under_way.push_back(sent);
            self.launch(batch).await;
        }
    }

    fn gather(&mut self, epoch: Epoch) -> SentBatch {
        self.last_seq += 1;

        // Topics come first: a client has them when it learns of its registration, in a new session
        // too.
        let TopicOps {
            mut ops,
            topics,
            mut bytes,
        } = self.due_joins(
            self.last_seq,
            self.limits.batch_ops_max / 2,
            self.limits.batch_bytes_max,
        );
        let topic_ops = ops.len();
        let ops_max = self.limits.batch_ops_max - topics;

        // Unregistrations come last. If both kinds wait, each gets half, so neither waits for ever.
        let room_for_registers = ops_max - self.unregisters.len().min(ops_max / 2);
        let mut handles = Vec::new();
        while handles.len() < room_for_registers
            && bytes < self.limits.batch_bytes_max
            && self.joins.queued() == 0
        {
            let next = self.registers.pop_first().map(|(_, handle)| handle);
            let Some(handle) = next.or_else(|| self.repeats.pop_front()) else {
                break;
            };

            bytes += OP_BYTES + handle.register_bytes();
            let meta = self.table.meta(&handle);
            ops.push(Op::Register(Register {
                meta,
                ..handle.register(self.policy)
            }));
            handles.push(handle);
        }

        self.riders_until = None;
        let mut waiters = Vec::new();
        while ops.len() - topic_ops < ops_max
            && let Some(next) = self.unregisters.pop_front()
        {
            ops.push(Op::Unregister {
                serial: next.serial,
                reason: next.reason,
            });
            if let Some(done) = next.done {
                waiters.push(done);
            }
        }

        SentBatch {
            batch: Batch {
                epoch,
                seq: Some(self.last_seq),
                ops,
            },
            topic_ops,
            handles,
            waiters,
            done: None,
        }
    }

    /// Polls the request once right away, so that batches leave in the order of these calls.
    async fn launch(&mut self, mut batch: Batch) {
        self.takeovers.disarm_late(&mut batch);

        let ask = self.ask.clone();
        let seq = batch.seq.unwrap_or_default();
        let mut asked: BoxFuture<'static, _> =
            Box::pin(async move { (seq, ask.ask_once(DirectoryRequest::Batch(batch)).await) });
        match futures_util::poll!(&mut asked) {
            std::task::Poll::Ready(answer) => self.asked.push(Box::pin(std::future::ready(answer))),
            std::task::Poll::Pending => self.asked.push(asked),
        }
    }

    async fn send_again(&mut self) {
        if self.resend_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.resend_at = None;

        let open: Vec<Batch> = self
            .under_way
            .iter()
            .filter(|s| s.done.is_none())
            .map(|s| s.batch.clone())
            .collect();
        for batch in open {
            self.launch(batch).await;
        }
    }

    fn answered(&mut self, seq: u64, result: Result<Answer, Failure>) {
        if result.is_ok() && !self.takeovers.held.is_empty() {
            self.registers
                .extend(std::mem::take(&mut self.takeovers.held));
            self.note_wait();
        }

        match result {
            Ok(_) if seq == PROBE => self.takeovers.is_probing = false,
            Ok(Answer::Batch(Ok(done))) => {
                self.backoff.reset();
                if let Some(sent) = self.under_way.iter_mut().find(|sent| sent.seq() == seq) {
                    sent.done = Some(done);
                }
                // Outcomes take effect in the order of the batches, whichever answer comes first.
                while let Some(sent) = self.under_way.pop_front_if(|sent| sent.done.is_some()) {
                    self.conclude(sent);
                }
            }
            Ok(Answer::Batch(Err(BatchRefused::Fenced))) => {
                self.fenced("the directory says that the session is over")
            }
            Ok(Answer::Batch(Err(BatchRefused::Gap { expected })))
                if self
                    .under_way
                    .front()
                    .is_some_and(|first| expected < first.seq()) =>
            {
                self.fenced("the directory misses a batch that it has answered");
            }
            Ok(Answer::Batch(Err(BatchRefused::TooOld { .. }))) => {
                self.fenced("the directory no longer holds the outcome of a batch");
            }
            Err(Failure::Refused { why }) if seq != PROBE => self.drop_refused(seq, &why),
            Ok(_) | Err(_) => self.resend_later(),
        }
    }

    fn conclude(&mut self, sent: SentBatch) {
        let seq = sent.seq();
        let SentBatch {
            batch,
            topic_ops,
            handles,
            waiters,
            done: Some(done),
        } = sent
        else {
            return;
        };

        for (op, outcome) in batch.ops.iter().zip(done.ops.iter()).take(topic_ops) {
            self.conclude_topics(seq, op, outcome, done.revision);
        }

        for (handle, outcome) in handles.iter().zip(done.ops.iter().skip(topic_ops)) {
            // The connection has left or is about to, and will be unregistered.
            if handle.is_ending() {
                continue;
            }

            let close_reason = match outcome {
                OpOutcome::Registered { granted, .. } => {
                    let grant = ConnectionGrant {
                        epoch: batch.epoch,
                        granted: *granted,
                    };
                    handle.set_granted(grant, done.revision);
                    continue;
                }
                OpOutcome::Pending => {
                    handle.set_pending(batch.epoch);
                    continue;
                }
                // Only a late takeover meets an owner. Its socket may have been the newest.
                OpOutcome::Refused(OpRefused::Conflict { .. }) if self.takes_over(handle) => {
                    let why = "the registration was late, and another connection holds the place; reconnect";
                    CloseReason::because(CloseCode::Overloaded, why.to_owned())
                }
                OpOutcome::Refused(refused) => refusal(handle, refused),
                other => unexpected_outcome(handle, other),
            };

            handle.first_registration().set_present(false);

            // Closed first: a connection that is not in the table has stopped, or is about to.
            handle.close(close_reason);
            self.table.leave(handle);
        }

        for waiter in waiters {
            // The caller may have stopped waiting.
            let _ = waiter.send(());
        }
    }

    /// Schedules all unanswered batches to be sent again after a pause.
    fn resend_later(&mut self) {
        self.asked.clear();
        self.takeovers.is_probing = false;

        let pause = self.backoff.next_pause();
        self.resend_at = Some(Instant::now() + random::jittered(pause, 0.5));
    }

    /// Drops a batch that the directory refuses. No later one was applied, so they move up by one.
    fn drop_refused(&mut self, seq: u64, why: &str) {
        tracing::error!(
            seq,
            why,
            "the directory refuses a batch; its registrations are given up"
        );

        if let Some(position) = self.under_way.iter().position(|sent| sent.seq() == seq) {
            if let Some(refused) = self.under_way.remove(position) {
                for handle in &refused.handles {
                    handle.close(CloseCode::Overloaded);
                    self.table.leave(handle);
                }
                for op in &refused.batch.ops[..refused.topic_ops] {
                    self.give_up_topics(seq, op, &SubscriptionError::overloaded());
                }
            }

            for sent in self.under_way.range_mut(position..) {
                sent.batch.seq = Some(sent.seq() - 1);
            }
            self.joins.move_up(seq);
            self.last_seq -= 1;
        }

        self.resend_later();
    }

    fn fenced(&mut self, why: &str) {
        if let Some(epoch) = self.epoch {
            tracing::warn!(epoch, why, "registrations wait for a new session");
            self.channels.fenced.send_replace(epoch);
        }
        self.forget();
    }

    fn forget(&mut self) {
        self.epoch = None;
        self.asked.clear();
        self.under_way.clear();
        self.registers.clear();
        self.takeovers.held.clear();
        self.takeovers.is_probing = false;
        self.repeats.clear();
        self.unregisters.clear();
        self.riders_until = None;
        self.joins.forget();
        self.members.forget();
        self.waiting_since = None;
        self.resend_at = None;
        self.backoff.reset();
        self.last_seq = 0;
    }

    fn session_changed(&mut self) {
        let session = *self.channels.session.borrow_and_update();
        if session == self.epoch {
            return;
        }

        self.forget();
        let Some(epoch) = session else { return };

        self.epoch = Some(epoch);
        self.table.add_epoch(epoch);
        self.join_all();
        self.members.begin_session(self.last_serial);
        self.note_wait();

        self.registers = self
            .table
            .all()
            .into_iter()
            .map(|handle| (handle.serial(), handle))
            .collect();
        for handle in self.registers.values() {
            handle.set_registering(epoch);
        }

        // The directory lists a connection with a successor only under that alias.
        let replaced = self
            .registers
            .extract_if(.., |serial, _| self.table.successor(*serial).is_some());
        for (_, handle) in replaced {
            grant_unlisted(&handle, epoch);
        }

        if !self.registers.is_empty() {
            tracing::info!(
                epoch,
                connections = self.registers.len(),
                "registering open connections in the new session"
            );
            self.note_wait();
        }
    }

    fn notify_idle(&mut self) {
        let is_done =
            self.queued() == 0 && self.takeovers.held.is_empty() && self.under_way.is_empty();
        if self.epoch.is_none() || (is_done && !self.can_scan()) {
            for waiter in self.idle.drain(..) {
                let _ = waiter.send(());
            }
        }
    }
}

/// Lets broadcasts of a session reach a connection that the directory lists under its alias.
fn grant_unlisted(handle: &Handle, epoch: Epoch) {
    handle.set_granted(
        ConnectionGrant {
            epoch,
            granted: epoch,
        },
        epoch,
    );
}

/// Close reason for a client whose registration is refused.
fn refusal(handle: &Handle, refused: &OpRefused) -> CloseReason {
    match refused {
        OpRefused::ConnectionLimit { max } => CloseReason::connection_limit("user", *max),
        OpRefused::Invalid(_) => CloseCode::BadProtocol.into(),
        // A live connection of another device is not one that this client has lost.
        OpRefused::Conflict { owner } => CloseReason::refused(
            (!owner.live || owner.device == handle.client.device).then_some(owner.id),
        ),
        OpRefused::Superseded { .. } => CloseCode::Superseded.into(),
        OpRefused::Banned(ban) => CloseReason::released(&Release {
            code: limits::CODE_BANNED,
            reason: ban.reason.clone(),
        }),
        // The registration was repeated, and the connection no longer waits for ownership.
        OpRefused::SerialReused if handle.is_pending() => CloseCode::Superseded.into(),
        OpRefused::TopicLimit
        | OpRefused::SerialReused
        | OpRefused::NotFound
        | OpRefused::VersionMismatch { .. } => unexpected_outcome(handle, refused),
    }
}

fn unexpected_outcome(handle: &Handle, outcome: &dyn std::fmt::Debug) -> CloseReason {
    tracing::error!(
        ?outcome,
        serial = handle.serial(),
        "a registration has an outcome that it can't have"
    );
    CloseCode::Overloaded.into()
}
