//! Results of a batch or of a broadcast, collected from the sockets of its targets without a task
//! for any of them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use smallvec::SmallVec;
use switchboard_deadline::Deadline;
use switchboard_runtime::limit::Limit;
use switchboard_wire::delivery::ClientReply;
use switchboard_wire::peer::{Ack, ReplyError, TargetStatus};
use tokio::sync::Notify;

/// Repetitions that wait for one message at one connection. Further ones time out at once.
const FOLLOWERS_MAX: Limit = Limit::new("waiting_repetitions", 64);

/// Longest reply that is remembered for later repetitions of its message, in bytes. A gateway
/// remembers tens of thousands of messages.
const REMEMBERED_REPLY_BYTES_MAX: usize = 512;

/// All statuses, in the order of their declaration.
const STATUSES: [TargetStatus; TargetStatus::Refused as usize + 1] = {
    use TargetStatus::{Acked, Fenced, Gone, Queued, Refused, Slow, Timeout, Unreachable, Written};
    [
        Acked,
        Written,
        Gone,
        Fenced,
        Slow,
        Unreachable,
        Timeout,
        Queued,
        Refused,
    ]
};

/// Code of a target that is not settled.
const OPEN: u8 = u8::MAX;

/// Results of all targets. Thousands of sockets settle theirs at once, so there is no lock.
#[derive(Debug)]
pub(super) struct PendingResults {
    /// Position of each status in [`STATUSES`], or [`OPEN`].
    statuses: SmallVec<[AtomicU8; 16]>,
    open: AtomicUsize,
    /// Replies of clients, by target. Few clients send one.
    replies: Mutex<BTreeMap<usize, ClientReply>>,
    complete: Notify,
    /// Whether `complete` also announces each single result.
    is_watched: AtomicBool,
}

impl PendingResults {
    /// Creates the results of this number of targets, none of which is settled.
    pub(super) fn new(targets: usize) -> Arc<Self> {
        Arc::new(Self {
            statuses: (0..targets).map(|_| AtomicU8::new(OPEN)).collect(),
            open: AtomicUsize::new(targets),
            replies: Mutex::default(),
            complete: Notify::new(),
            is_watched: AtomicBool::new(false),
        })
    }

    /// Creates the ticket of one target.
    pub(super) fn ticket(self: &Arc<Self>, target: usize) -> Ticket {
        Ticket {
            answers: Arc::clone(self),
            target,
            status_on_drop: TargetStatus::Gone,
            progress: None,
        }
    }

    /// Settles one target. The first status counts, and returns `true`.
    pub(super) fn settle(&self, target: usize, status: TargetStatus) -> bool {
        let is_first = self.statuses[target]
            .compare_exchange(OPEN, status as u8, Ordering::SeqCst, Ordering::Acquire)
            .is_ok();

        if is_first && self.open.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.complete.notify_one();
        }
        if self.is_watched.load(Ordering::SeqCst) {
            self.complete.notify_waiters();
        }
        is_first
    }

    /// Ends the wait for these targets. Open ones have timed out.
    pub(super) fn expire(&self, targets: Range<usize>) {
        for target in targets {
            self.settle(target, TargetStatus::Timeout);
        }
    }

    /// Takes the replies of clients that have arrived by now, by target.
    pub(super) fn replies(&self) -> BTreeMap<usize, ClientReply> {
        std::mem::take(&mut *self.locked_replies())
    }

    /// Takes the reply of one target.
    pub(super) fn reply(&self, target: usize) -> Option<ClientReply> {
        self.locked_replies().remove(&target)
    }

    fn locked_replies(&self) -> MutexGuard<'_, BTreeMap<usize, ClientReply>> {
        self.replies
            .lock()
            .expect("no code panics while holding this lock")
    }

    /// Whether all of these targets are settled.
    pub(super) fn are_settled(&self, targets: Range<usize>) -> bool {
        let is_settled = |status: &AtomicU8| status.load(Ordering::SeqCst) != OPEN;
        self.statuses[targets].iter().all(is_settled)
    }

    /// Waits for some of the targets, which expire at the deadline.
    pub(super) async fn wait_for(&self, targets: Range<usize>, deadline: Deadline) {
        // With `SeqCst`, either `settle` sees this flag, or the check below sees its status.
        self.is_watched.store(true, Ordering::SeqCst);

        loop {
            let change = self.complete.notified();
            if self.are_settled(targets.clone()) {
                return;
            }
            if deadline.limit(change).await.is_err() {
                return self.expire(targets);
            }
        }
    }

    /// Waits until all targets are settled. Returns `false` if the deadline comes first.
    pub(super) async fn is_complete_by(&self, deadline: Deadline) -> bool {
        self.open.load(Ordering::Acquire) == 0
            || deadline.limit(self.complete.notified()).await.is_ok()
    }

    /// Status of a target; `Timeout` while it is open.
    pub(super) fn status(&self, target: usize) -> TargetStatus {
        let code = self.statuses[target].load(Ordering::Acquire);
        STATUSES
            .get(usize::from(code))
            .copied()
            .unwrap_or(TargetStatus::Timeout)
    }
}

/// Duty to settle one target. A dropped ticket settles it as gone: nothing was written.
#[derive(Debug)]
pub(super) struct Ticket {
    answers: Arc<PendingResults>,
    target: usize,
    status_on_drop: TargetStatus,
    /// Progress of a message that may be repeated.
    progress: Option<Arc<Progress>>,
}

impl Ticket {
    /// Creates a ticket that only keeps the progress of a message, for its repetitions.
    pub(super) fn without_sender(progress: Arc<Progress>) -> Self {
        let answers = PendingResults::new(1);
        answers.expire(0..1);
        answers.ticket(0).with_progress(Some(progress))
    }

    /// Adds the progress of a message that may be repeated.
    pub(super) fn with_progress(mut self, progress: Option<Arc<Progress>>) -> Self {
        self.progress = progress;
        self
    }

    /// Adds the event that the sender waits for.
    pub(super) fn with_ack(self, ack: Ack) -> AckTicket {
        AckTicket { ticket: self, ack }
    }

    /// Settles the target.
    pub(super) fn settle(mut self, status: TargetStatus) {
        // `drop` does the rest.
        self.status_on_drop = status;
    }

    /// Settles the target, with the reply of the client if there is one.
    pub(super) fn conclude(self, status: TargetStatus, reply: Option<ClientReply>) {
        if let Some(reply) = reply {
            if let Some(progress) = &self.progress {
                progress.replied(reply.clone());
            }
            self.answers.locked_replies().insert(self.target, reply);
        }
        self.settle(status);
    }

    /// Records that the message was written. A ticket that is dropped from now on means that no
    /// acknowledgement came.
    pub(super) fn await_client(&mut self) {
        self.status_on_drop = TargetStatus::Timeout;
        if let Some(progress) = &self.progress {
            progress.written();
        }
    }

    /// Gives up the ticket of a message that was not written. Returns whether its sender tries
    /// elsewhere. The message stays for the client if it is a broadcast, or if its sender has
    /// stopped waiting.
    pub(super) fn withdraw(self, is_broadcast: bool) -> bool {
        let is_awaited = self.answers.settle(self.target, TargetStatus::Gone);
        let is_withdrawn = is_awaited && !is_broadcast;
        self.settle(if is_withdrawn {
            TargetStatus::Gone
        } else {
            TargetStatus::Queued
        });
        is_withdrawn
    }

    /// Whether nobody waits for the result any more, nor may ask for it again.
    pub(super) fn is_over(&self) -> bool {
        // The other reference is the entry among the keyed messages, which a repetition would find.
        let is_remembered = self
            .progress
            .as_ref()
            .is_some_and(|progress| Arc::strong_count(progress) > 1);
        self.answers.statuses[self.target].load(Ordering::Acquire) != OPEN && !is_remembered
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // The progress comes first, because the sender may repeat the message at once.
        if let Some(progress) = &self.progress {
            progress.settle(self.status_on_drop);
        }
        self.answers.settle(self.target, self.status_on_drop);
    }
}

/// Ticket of a message, with the event that its sender waits for.
#[derive(Debug)]
pub(super) struct AckTicket {
    pub(super) ticket: Ticket,
    pub(super) ack: Ack,
}

/// Progress of a keyed message at one connection.
#[derive(Debug, Default)]
pub(crate) struct Progress(Mutex<Stage>);

#[derive(Debug, Default)]
struct Stage {
    is_written: bool,
    /// Final status.
    status: Option<TargetStatus>,
    /// Reply that came with the status `Acked`. Boxed, because it is rare.
    reply: Option<Box<ClientReply>>,
    /// Repetitions that wait for a status.
    followers: Vec<AckTicket>,
}

impl Stage {
    /// Status for a repetition that asks for `ack`; `None` if it has to wait.
    fn answer(&self, ack: Ack) -> Option<TargetStatus> {
        match (self.status, ack) {
            // The first sender did not ask the client, or did not wait long enough.
            (Some(TargetStatus::Written), Ack::Client) => Some(TargetStatus::Timeout),
            (None, Ack::None) => Some(TargetStatus::Written),
            (None, Ack::Written) if self.is_written => Some(TargetStatus::Written),
            (status, _) => status,
        }
    }

    /// Reply for a repetition that asks for `ack`.
    fn reply(&self, ack: Ack) -> Option<ClientReply> {
        if ack != Ack::Client {
            return None;
        }
        self.reply.as_deref().cloned()
    }
}

impl Progress {
    /// Progress of a message that waits for a detached client.
    pub(crate) fn queued() -> Arc<Self> {
        Self::settled(TargetStatus::Queued, None)
    }

    /// Progress of a message with this result.
    pub(crate) fn settled(status: TargetStatus, reply: Option<ClientReply>) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Stage {
            status: Some(status),
            reply: reply.map(Box::new),
            ..Stage::default()
        })))
    }

    /// Status and reply; `Timeout` while the message has no result.
    pub(crate) fn result(&self) -> (TargetStatus, Option<ClientReply>) {
        let stage = self.stage();
        (
            stage.status.unwrap_or(TargetStatus::Timeout),
            stage.reply(Ack::Client),
        )
    }

    /// Whether the message has left its outbox without being written or kept.
    pub(crate) fn is_gone(&self) -> bool {
        self.stage().status == Some(TargetStatus::Gone)
    }

    /// Records that the message is in the socket, and that its client has not acknowledged it yet.
    pub(crate) fn written(&self) {
        self.change(|stage| stage.is_written = true);
    }

    /// Settles the message. The first status counts.
    pub(crate) fn settle(&self, status: TargetStatus) {
        self.change(|stage| {
            stage.status.get_or_insert(status);
        });
    }

    /// Settles the message as acknowledged. A long reply reaches only the waiting repetitions.
    fn replied(&self, reply: ClientReply) {
        let is_long = reply
            .as_ref()
            .is_ok_and(|text| text.len() > REMEMBERED_REPLY_BYTES_MAX);
        self.change(|stage| {
            if stage.status.is_none() {
                stage.status = Some(TargetStatus::Acked);
                stage.reply = Some(Box::new(reply));
            }
        });

        if is_long && let Some(reply) = &mut self.stage().reply {
            **reply = Err(ReplyError::Dropped);
        }
    }

    /// Settles the ticket of a repetition as soon as there is a status for it.
    pub(crate) fn follow(&self, ticket: Ticket, ack: Ack) {
        let mut stage = self.stage();
        let answer = stage.answer(ack);
        if answer.is_none() {
            stage
                .followers
                .retain(|follower| !follower.ticket.is_over());
            if stage.followers.len() < FOLLOWERS_MAX.get() {
                stage.followers.push(ticket.with_ack(ack));
                return;
            }
        }

        let reply = stage.reply(ack);
        drop(stage);
        ticket.conclude(answer.unwrap_or(TargetStatus::Timeout), reply);
    }

    fn change(&self, change: impl FnOnce(&mut Stage)) {
        let mut stage = self.stage();
        change(&mut stage);

        let followers = std::mem::take(&mut stage.followers);
        let (answered, waiting): (Vec<_>, _) = followers
            .into_iter()
            .partition(|follower| stage.answer(follower.ack).is_some());
        stage.followers = waiting;
        let answered: Vec<_> = answered
            .into_iter()
            .map(|AckTicket { ticket, ack }| (ticket, stage.answer(ack), stage.reply(ack)))
            .collect();

        // Waiting tickets are settled without the lock.
        drop(stage);
        for (ticket, answer, reply) in answered {
            ticket.conclude(answer.expect("only those with an answer"), reply);
        }
    }

    fn stage(&self) -> MutexGuard<'_, Stage> {
        self.0
            .lock()
            .expect("no code panics while holding this lock")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    impl PendingResults {
        /// Statuses of all targets, after a wait for them.
        pub(crate) async fn wait(&self, within: Duration) -> Vec<TargetStatus> {
            self.is_complete_by(Deadline::after(within)).await;
            self.expire(0..self.statuses.len());
            (0..self.statuses.len())
                .map(|target| self.status(target))
                .collect()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn statuses_come_in_order_and_open_targets_time_out() {
        let answers = PendingResults::new(4);
        let mut tickets: Vec<_> = (0..4).map(|target| answers.ticket(target)).collect();
        let open = tickets.remove(1);
        tickets.remove(1).settle(TargetStatus::Acked);
        let mut written = tickets.remove(1);
        written.await_client();
        drop(written);
        drop(tickets);
        let got = answers.wait(Duration::from_secs(1)).await;
        assert_eq!(
            got,
            [
                TargetStatus::Gone,
                TargetStatus::Timeout,
                TargetStatus::Acked,
                TargetStatus::Timeout
            ]
        );
        assert!(open.is_over());
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_ticket_ends_the_wait() {
        let answers = PendingResults::new(1);
        let ticket = answers.ticket(0);
        let (got, ()) = tokio::join!(answers.wait(Duration::from_secs(3600)), async {
            tokio::task::yield_now().await;
            ticket.settle(TargetStatus::Written);
        });
        assert_eq!(got, [TargetStatus::Written]);
        let none = PendingResults::new(0).wait(Duration::from_secs(3600)).await;
        assert!(none.is_empty());
    }
}
