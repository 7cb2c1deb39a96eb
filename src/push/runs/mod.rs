//! Runs of a sequence, which the router carries out side by side.
//!
//! `intake` supplies their pushes, `burst` cuts them into runs, and `shared_attempt` sends
//! neighbouring runs together. `results` has the form in which the sender gets the results.

mod burst;
mod intake;
mod results;
mod shared_attempt;

use std::pin::pin;
use std::sync::Arc;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use smallvec::smallvec;
use switchboard_runtime::lock::Lock;
use switchboard_wire::delivery::SmallList;
use switchboard_wire::peer::Ack;

use self::burst::{Burst, Grouping};
use self::intake::{Intake, ReadyBatch};
pub use self::results::{FinishedPush, OnResults, RunResults};
use crate::order::{Run, Sequence};
use crate::request::{PushRefused, PushRequest, PushResult};
use crate::router::{BatchContext, FRESH_WITHIN, Local, Router, complete_report};
use crate::storage::append;
use crate::view::View;

/// Most [shared bytes](Burst::shared_bytes) of a sender, which count against none of its own
/// limits. Beyond them, each run goes alone.
const SHARED_BYTES_MAX: usize = 4 << 20;

/// Grouping for a sender that takes each result by itself.
fn has_same_target(one: &PushRequest, next: &PushRequest) -> bool {
    let are_for_processes = one.target.is_for_processes() && next.target.is_for_processes();
    (are_for_processes || one.target == next.target) && one.message.ack == next.message.ack
}

/// Grouping for a sender that takes all results together. A silent client would delay the second
/// attempts of its whole run, so pushes that wait for different clients share none.
fn has_same_kind(one: &PushRequest, next: &PushRequest) -> bool {
    if one.target.is_broadcast() || next.target.is_broadcast() {
        return one.target.is_broadcast() == next.target.is_broadcast()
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
    pub(crate) async fn push_in_runs(&self, requests: &[PushRequest]) -> SmallList<PushResult> {
        let sequence = Sequence::default();
        sequence.add_all(requests.iter().cloned().enumerate());

        // A broadcast rules out the second attempts before it. An exact view makes them needless.
        let needs_exact_view =
            |request: &PushRequest| request.target.is_broadcast() && !request.is_cached;
        if requests.iter().any(needs_exact_view) && self.view.refresh(FRESH_WITHIN).await.is_ok() {
            sequence.confirm(u64::MAX);
        }

        let all: Lock<SmallList<PushResult>> =
            Lock::new(smallvec![Err(PushRefused::Timeout); requests.len()]);
        let collect = |run: RunResults<'_>| {
            let all = &mut *all.lock();
            for push in run {
                all[push.tag] = push.result;
            }
        };
        self.drive(&sequence, has_same_kind, &collect).await;
        std::mem::take(&mut *all.lock())
    }

    async fn drive(&self, sequence: &Sequence, grouping: Grouping, on_results: &OnResults<'_>) {
        let intake = Intake::new(self, sequence, on_results);
        // `Intake::next` is not cancel-safe. The stream keeps its future when a burst ends first.
        let batches = stream::unfold(intake, |mut intake| async move {
            let batch = intake.next().await;
            Some((batch, intake))
        });
        let mut batches = pin!(batches);
        let mut bursts = FuturesUnordered::new();
        let mut shared_bytes = 0;

        while !sequence.try_become_idle() {
            tokio::select! {
                biased;
                Some(burst) = bursts.next() => {
                    shared_bytes -= Burst::shared_bytes(&burst);
                    sequence.conclude(burst.requests.len());
                }
                Some(ReadyBatch { pushes, is_stale }) = batches.next() => {
                    sequence.prune(|epoch| self.view.session(epoch).value.is_some());

                    let pushes = &mut pushes.into_iter().peekable();
                    while let Some(burst) =
                        Burst::take(pushes, grouping, shared_bytes < SHARED_BYTES_MAX)
                    {
                        shared_bytes += burst.shared_bytes();
                        let first = sequence.begin_runs(burst.runs.len());
                        bursts.push(self.carry_out(burst, first, is_stale, on_results));
                    }
                }
            }
        }
    }

    /// Carries out a burst, and returns it.
    async fn carry_out(
        &self,
        mut burst: Burst,
        first: Run<'_>,
        is_stale: bool,
        on_results: &OnResults<'_>,
    ) -> Burst {
        burst.number(&first);
        first.wait_for_start().await;

        let finished = |(position, mut result): (usize, PushResult)| {
            let request = &burst.requests[position];
            complete_report(&mut result, request, is_stale);
            if let Some(stored) = burst.stored(position) {
                result = Ok(append::report(stored.clone(), result, self.view.revision()));
            }
            FinishedPush {
                tag: burst.tags[position],
                request,
                result,
            }
        };

        if burst.requests[0].target.is_for_processes() {
            let context = BatchContext::of(&burst.requests, Some(&first));
            let report =
                |results: SmallList<_>| on_results(results.into_iter().map(finished).collect());
            Box::pin(self.push_to_processes(&burst.requests, context, is_stale, report)).await;
        } else if burst.runs.len() == 1 {
            let context = BatchContext::of(&burst.requests, Some(&first));
            let results = self.route(&burst.requests, context, is_stale).await;
            on_results(results.into_iter().enumerate().map(finished).collect());
        } else {
            let report = |results: Vec<_>| on_results(results.into_iter().map(finished).collect());
            Box::pin(self.share_first_attempt(&burst, &first, &report)).await;
        }
        burst
    }
}
