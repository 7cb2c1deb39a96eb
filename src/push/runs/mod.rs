//! Runs of a sequence, which the router carries out side by side. `intake` supplies their pushes.

mod intake;

use std::pin::pin;
use std::sync::Arc;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use smallvec::smallvec;
use switchboard_runtime::lock::Lock;
use switchboard_wire::delivery::Batch;
use switchboard_wire::peer::Ack;

use self::intake::{Intake, ReadyBatch};
use crate::order::{QueuedPush, Run, Sequence};
use crate::request::{PushRefused, PushRequest, PushResult, StoredPush};
use crate::router::{FRESH_WITHIN, Local, Router, Terms};
use crate::storing;
use crate::view::View;

/// Most pushes of a run. A line takes several runs before it waits for room.
const RUN_MAX: usize = 256;

/// Results of some pushes of a sequence.
#[derive(Debug)]
pub struct RunResults<'a> {
    /// Tags with which the pushes were added.
    pub tags: &'a [usize],
    /// The pushes.
    pub requests: &'a [PushRequest],
    /// One result for each push.
    pub results: Batch<PushResult>,
}

/// Receiver of the results of a sequence, in any order.
pub type OnResults<'a> = dyn Fn(RunResults<'_>) + Sync + 'a;

/// Test whether a push joins the run of the push before it. A run has its results together.
type Grouping = fn(&PushRequest, &PushRequest) -> bool;

/// Grouping for a sender that takes each result by itself.
fn has_same_target(one: &PushRequest, next: &PushRequest) -> bool {
    let are_for_processes = one.target.is_for_processes() && next.target.is_for_processes();
    (are_for_processes || one.target == next.target) && one.message.ack == next.message.ack
}

/// Grouping for a sender that takes all results together. A silent client would delay the second
/// attempts of its whole run, so pushes that wait for different clients share none.
fn has_same_kind(one: &PushRequest, next: &PushRequest) -> bool {
    if one.target.is_many() || next.target.is_many() {
        return one.target.is_many() == next.target.is_many()
            && one.target.is_for_processes() == next.target.is_for_processes();
    }

    let is_list = Arc::ptr_eq(&one.message, &next.message);
    let awaits_client = one.message.ack == Ack::Client || next.message.ack == Ack::Client;
    is_list || !awaits_client || one.target == next.target
}

impl<V: View, L: Local> Router<V, L> {
    /// Whether a batch keeps its order without a sequence, and has no push that the store would
    /// delay needlessly.
    pub(crate) fn is_one_run(&self, requests: &[PushRequest]) -> bool {
        let is_stored = |request: &PushRequest| request.needs_store(&*self.view);
        requests.windows(2).all(|pair| {
            has_same_kind(&pair[0], &pair[1]) && is_stored(&pair[0]) == is_stored(&pair[1])
        })
    }

    /// Carries out the pushes of a sequence, until it is idle.
    pub async fn push_sequence(&self, sequence: &Sequence, on_results: &OnResults<'_>) {
        self.drive(sequence, has_same_target, on_results).await;
    }

    /// Carries out a batch of several runs, with one result for each push.
    pub(crate) async fn push_in_runs(&self, requests: &[PushRequest]) -> Batch<PushResult> {
        let sequence = Sequence::default();
        for (position, request) in requests.iter().enumerate() {
            sequence.add(position, request.clone());
        }

        // A broadcast rules out the second attempts before it. An exact view makes them needless.
        let needs_exact_view =
            |request: &PushRequest| request.target.is_many() && !request.is_cached;
        if requests.iter().any(needs_exact_view) && self.view.refresh(FRESH_WITHIN).await.is_ok() {
            sequence.confirm(u64::MAX);
        }

        let all: Lock<Batch<PushResult>> =
            Lock::new(smallvec![Err(PushRefused::Timeout); requests.len()]);
        let collect = |run: RunResults<'_>| {
            let all = &mut *all.lock();
            for (position, result) in run.tags.iter().zip(run.results) {
                all[*position] = result;
            }
        };
        self.drive(&sequence, has_same_kind, &collect).await;
        std::mem::take(&mut *all.lock())
    }

    async fn drive(&self, sequence: &Sequence, grouping: Grouping, on_results: &OnResults<'_>) {
        let intake = Intake::new(self, sequence, on_results);
        let batches = stream::unfold(intake, |mut intake| async move {
            let batch = intake.next().await;
            Some((batch, intake))
        });
        let mut batches = pin!(batches);
        let mut runs = FuturesUnordered::new();

        while !sequence.try_rest() {
            tokio::select! {
                biased;
                Some(count) = runs.next() => sequence.conclude(count),
                Some(ReadyBatch { pushes, is_stale }) = batches.next() => {
                    sequence.prune(|epoch| self.view.session(epoch).value.is_some());
                    for pushes in split(pushes, grouping) {
                        runs.push(self.carry_out(sequence.begin_run(), pushes, is_stale, on_results));
                    }
                }
            }
        }
    }

    /// Carries out a run, and returns the number of its pushes.
    async fn carry_out(
        &self,
        run: Run<'_>,
        pushes: RunPushes,
        is_stale: bool,
        on_results: &OnResults<'_>,
    ) -> usize {
        let RunPushes {
            tags,
            mut requests,
            stored,
        } = pushes;
        for request in &mut requests {
            Arc::make_mut(&mut request.message).order = Some(run.order());
        }

        run.wait_for_start().await;
        let terms = Terms::of(&requests, Some(&run));
        let mut results = self.route(&requests, terms, is_stale).await;

        for (index, stored) in stored {
            let pushed = std::mem::replace(&mut results[index], Err(PushRefused::Timeout));
            results[index] = Ok(storing::report(stored, pushed, self.view.revision()));
        }
        on_results(RunResults {
            tags: &tags,
            requests: &requests,
            results,
        });
        tags.len()
    }
}

/// Pushes of one run.
#[derive(Default)]
struct RunPushes {
    tags: Batch<usize>,
    requests: Batch<PushRequest>,
    /// Places in the store, each with the index of its push.
    stored: Vec<(usize, StoredPush)>,
}

/// Cuts a batch into runs.
fn split(pushes: Vec<QueuedPush>, grouping: Grouping) -> impl Iterator<Item = RunPushes> {
    let mut pushes = pushes.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut run = RunPushes::default();
        while let Some(push) = pushes.next_if(|next| run.takes(&next.request, grouping)) {
            if let Some(stored) = push.stored {
                run.stored.push((run.tags.len(), stored));
            }
            run.tags.push(push.tag);
            run.requests.push(push.request);
        }
        (!run.tags.is_empty()).then_some(run)
    })
}

impl RunPushes {
    fn takes(&self, next: &PushRequest, grouping: Grouping) -> bool {
        let follows = |last| self.requests.len() < RUN_MAX && grouping(last, next);
        self.requests.last().is_none_or(follows)
    }
}
