//! Bursts: neighbouring runs that are ready at the same moment, and share their first attempt.

use std::iter::Peekable;
use std::ops::Range;
use std::sync::Arc;

use switchboard_wire::delivery::SmallList;
use switchboard_wire::peer::Ack;

use crate::order::{QueuedPush, Run};
use crate::request::{PushRequest, StoredPush, Target};

/// Most pushes of a run or a burst. A line takes several before it waits for room.
const PUSHES_MAX: usize = 256;

/// Most bytes of a burst with several runs. A larger one would save nothing.
const BYTES_MAX: usize = 128 << 10;

/// Test whether a push joins the run of the push before it. A run has its results together.
pub(super) type Grouping = fn(&PushRequest, &PushRequest) -> bool;

/// Pushes of at least one run. A *position* is the index of a push in its burst.
#[derive(Default)]
pub(super) struct Burst {
    pub(super) tags: SmallList<usize>,
    pub(super) requests: SmallList<PushRequest>,
    /// Positions of each run.
    pub(super) runs: SmallList<Range<usize>>,
    /// Places in the store, each with the position of its push.
    stored: Vec<(usize, StoredPush)>,
    bytes: usize,
}

impl Burst {
    /// Takes the next burst. It has one run, unless it `may_share`.
    pub(super) fn take(
        pushes: &mut Peekable<impl Iterator<Item = QueuedPush>>,
        grouping: Grouping,
        may_share: bool,
    ) -> Option<Self> {
        let mut burst = Self::default();
        burst.add(pushes.next()?, false);

        while let Some(next) = pushes.peek()
            && burst.requests.len() < PUSHES_MAX
        {
            let last = burst.requests.last().expect("it has its first push");
            let continues_run = grouping(last, &next.request);
            let has_room = may_share && burst.bytes + next.request.bytes() <= BYTES_MAX;
            // The limit of bytes applies only to a burst with several runs.
            let joins = (continues_run && burst.runs.len() == 1)
                || (has_room && can_share_frame(&burst.requests[0], &next.request));
            if !joins {
                break;
            }
            burst.add(pushes.next()?, continues_run);
        }
        Some(burst)
    }

    fn add(&mut self, push: QueuedPush, continues_run: bool) {
        let position = self.requests.len();
        match self.runs.last_mut() {
            Some(run) if continues_run => run.end += 1,
            _ => self.runs.push(position..position + 1),
        }

        if let Some(stored) = push.stored {
            self.stored.push((position, stored));
        }
        self.bytes += push.request.bytes();
        self.tags.push(push.tag);
        self.requests.push(push.request);
    }

    /// Gives each push a message of its own, with the number of its run.
    pub(super) fn number(&mut self, first: &Run<'_>) {
        for (index, positions) in self.runs.iter().enumerate() {
            for request in &mut self.requests[positions.clone()] {
                Arc::make_mut(&mut request.message).order = Some(first.nth(index).order());
            }
        }
    }

    /// Memory that the slowest run may keep for others, which have their results.
    pub(super) fn shared_bytes(&self) -> usize {
        if self.runs.len() > 1 { self.bytes } else { 0 }
    }

    /// Index of the run with the push at this position.
    pub(super) fn run_of(&self, position: usize) -> usize {
        // With one push in each run, no search is needed.
        if self.runs.len() == self.requests.len() {
            return position;
        }
        self.runs.partition_point(|run| run.end <= position)
    }

    pub(super) fn stored(&self, position: usize) -> Option<&StoredPush> {
        let found = self.stored.binary_search_by_key(&position, |(at, _)| *at);
        found.ok().map(|index| &self.stored[index].1)
    }
}

/// Whether two pushes take the same steps, and meet a silent or lost gateway in the same way.
fn can_share_frame(one: &PushRequest, next: &PushRequest) -> bool {
    // Clients answer one by one, so their results would share nothing.
    let is_for_sockets = |push: &PushRequest| {
        push.message.ack != Ack::Client
            && !matches!(push.target, Target::Session(_) | Target::Processes(_))
    };

    is_for_sockets(one)
        && is_for_sockets(next)
        && one.target.is_broadcast() == next.target.is_broadcast()
        && one.message.timeout_ms == next.message.timeout_ms
}
