//! Line of one sender to one gateway or session: its parts enter the way there by number.

use std::collections::BTreeSet;
use std::sync::Arc;

use switchboard_directory::Session;
use switchboard_runtime::lock::Lock;
use switchboard_wire::delivery::{Delivery, Order};
use tokio::sync::Notify;

use super::Requests;
use super::turns::{Claim, Turns};
use crate::entered_bytes::EnteredBytes;

/// Deliveries that may be on their way, unread by the other end. Those that it has read, and that
/// wait only for a client, do not count.
const WINDOW: u64 = 1024;

/// Parts of runs for one gateway or session.
#[derive(Debug, Default)]
pub(super) struct Line {
    turns: Turns,
    progress: Lock<Progress>,
    part_ended: Notify,
    requests: Requests,
}

/// Progress of a line. A *position* counts the deliveries that have entered the way.
#[derive(Debug, Default)]
struct Progress {
    entered: u64,
    /// Position up to which the deliveries are read or given up. The way is a queue, so the end of
    /// one part shows that for all earlier ones.
    passed: u64,
    /// Position up to which the process of a stream has read the deliveries.
    read: u64,
    /// Latest run that this process has answered.
    answered_run: u64,
    /// Parts that have entered, and have no results.
    open: BTreeSet<Claim>,
    /// Session with the attachment that the line uses.
    attached: Option<Arc<Session>>,
    /// Position up to which deliveries went through former attachments.
    attached_at: u64,
    local_bytes: EnteredBytes,
}

/// Place of one part in its line. Dropping it lets the next part enter.
#[derive(Debug)]
pub(crate) struct LinePlace {
    line: Arc<Line>,
    claim: Claim,
    /// Sender and number of the run.
    pub(crate) order: Order,
}

/// Part that has entered its way. Dropping it ends the part.
#[derive(Debug)]
pub(crate) struct OpenPart<'a> {
    place: &'a LinePlace,
    /// Positions before and after the part.
    start: u64,
    end: u64,
}

impl Line {
    /// Takes a place for a part of a run.
    pub(super) fn join(self: &Arc<Self>, order: Order) -> LinePlace {
        LinePlace {
            line: Arc::clone(self),
            claim: self.turns.join(order.number),
            order,
        }
    }

    /// Whether a stream may still bring deliveries that their sender has given up.
    pub(super) fn is_in_doubt(&self) -> bool {
        let progress = self.progress.lock();
        progress.attached.is_some() && progress.read < progress.entered
    }

    async fn until(&self, condition: impl Fn(&Progress) -> bool) {
        loop {
            // The future exists before the check, so it misses no end in between.
            let ended = self.part_ended.notified();
            if condition(&self.progress.lock()) {
                return;
            }
            ended.await;
        }
    }
}

impl LinePlace {
    /// Waits for the turn of this part.
    pub(crate) async fn wait(&self) {
        self.line.turns.wait(self.claim).await;
    }

    /// Lets the next part enter.
    pub(crate) fn leave(&self) {
        self.line.turns.leave(self.claim);
    }

    /// Returns to the line, before all later parts that wait.
    pub(crate) fn rejoin(&self) {
        self.line.turns.rejoin(self.claim);
    }

    /// Whether no earlier part has returned to the line.
    pub(crate) fn is_first(&self) -> bool {
        !self.line.turns.has_before(self.claim)
    }

    /// Requests of this line, for a way without a queue.
    pub(super) fn requests(&self) -> &Requests {
        &self.line.requests
    }

    /// Lets the sockets of this process write, if the line has filled their outboxes.
    pub(crate) async fn pace_local(&self, deliveries: &[Delivery]) {
        // The counter leaves the lock for the await. Only the part that has its turn uses it.
        let mut bytes = std::mem::take(&mut self.line.progress.lock().local_bytes);
        bytes.yield_if_due().await;

        for delivery in deliveries {
            bytes.add(delivery);
        }
        self.line.progress.lock().local_bytes = bytes;
    }

    /// Waits until the window has room. `probe` starts a question behind all earlier parts, which
    /// the other end answers without a wait for any client.
    pub(crate) async fn make_room<F: Future>(&self, probe: impl FnOnce() -> F) {
        let unread = |progress: &Progress| progress.entered - progress.passed;
        if unread(&self.line.progress.lock()) < WINDOW {
            return;
        }

        // Parts that wait for slow clients do not end, so only the probe shows that they are read.
        tokio::select! {
            biased;
            () = self.line.until(|progress| unread(progress) <= WINDOW / 2) => {}
            _ = Box::pin(probe()) => {
                let progress = &mut *self.line.progress.lock();
                progress.passed = progress.entered;
            }
        }
    }

    /// Records that this number of deliveries enters the way.
    pub(crate) fn enter(&self, count: usize) -> OpenPart<'_> {
        let progress = &mut *self.line.progress.lock();
        let start = progress.entered;
        progress.entered += count as u64;
        progress.open.insert(self.claim);

        OpenPart {
            place: self,
            start,
            end: progress.entered,
        }
    }

    /// Changes the line to the attachment of `session`, when the process has read the parts on the
    /// former one, or these have ended. `probe` asks the process through a former attachment, and
    /// returns whether it has answered.
    pub(crate) async fn attach<F: Future<Output = bool>>(
        &self,
        session: &Arc<Session>,
        probe: impl FnOnce(Arc<Session>) -> F,
    ) {
        let former = self.line.progress.lock().attached.clone();
        if let Some(former) = former {
            if former.attachment == session.attachment {
                return;
            }
            Box::pin(self.finish_attachment(probe(former))).await;
        }
        self.line.progress.lock().attached = Some(Arc::clone(session));
    }

    async fn finish_attachment(&self, probe: impl Future<Output = bool>) {
        let is_over =
            |progress: &Progress| progress.open.is_empty() || progress.read == progress.entered;
        let is_probed = tokio::select! {
            biased;
            () = self.line.until(is_over) => false,
            true = probe => true,
        };

        let progress = &mut *self.line.progress.lock();
        if is_probed {
            progress.read = progress.entered;
        }
        progress.passed = progress.entered;
        progress.attached_at = progress.entered;
    }

    /// Whether a former stream may still bring deliveries, so that the process must close it before
    /// it takes this part.
    pub(crate) fn needs_cutover(&self) -> bool {
        let progress = self.line.progress.lock();
        progress.read < progress.attached_at
    }

    /// Waits for the ends of all later parts. Returns whether the process has answered one of them,
    /// so that this part must not be sent again.
    pub(crate) async fn is_overtaken(&self) -> bool {
        let has_no_later = |progress: &Progress| {
            let latest = progress.open.last();
            latest.is_none_or(|latest| *latest < self.claim)
        };
        self.line.until(has_no_later).await;

        self.line.progress.lock().answered_run > self.claim.number
    }
}

impl Drop for LinePlace {
    fn drop(&mut self) {
        self.leave();
    }
}

impl OpenPart<'_> {
    /// Records that the process of a stream has answered the delivery with this index.
    pub(crate) fn note_answer(&self, index: usize) {
        let progress = &mut *self.place.line.progress.lock();
        progress.read = progress.read.max(self.start + index as u64 + 1);
        progress.answered_run = progress.answered_run.max(self.place.claim.number);
    }
}

impl Drop for OpenPart<'_> {
    fn drop(&mut self) {
        let line = &self.place.line;
        let mut progress = line.progress.lock();
        progress.passed = progress.passed.max(self.end);
        progress.open.remove(&self.place.claim);
        drop(progress);

        line.part_ended.notify_waiters();
    }
}
