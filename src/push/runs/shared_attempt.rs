//! First attempt of a burst: one resolution, and one frame for each gateway. Each run goes on by
//! itself as soon as its own deliveries have results.

use std::future::poll_fn;
use std::ops::Range;
use std::task::Poll;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_runtime::lock::Lock;
use switchboard_wire::delivery::{DeliveryResult, EarlyResults, SmallList};

use super::burst::Burst;
use crate::order::{LinePlace, Run};
use crate::request::{PushRefused, PushRequest, PushResult};
use crate::router::{BatchContext, GatewayBatch, Local, Router};
use crate::view::View;
use crate::ways::{Dispatch, complete};
use crate::{broadcast, named};

/// Results of some pushes, each with its position in the burst.
pub(super) type PositionedResults = Vec<(usize, PushResult)>;

/// First attempts by position. A run takes its own along when it goes on.
enum Attempts<'a> {
    Named(Vec<named::Attempt<'a>>),
    Broadcasts(Vec<broadcast::Attempt<'a>>),
}

/// Deliveries to one gateway that travel together.
struct Part {
    /// Index of the gateway among those of the burst.
    gateway: usize,
    deliveries: Range<usize>,
    has_several_runs: bool,
    place: LinePlace,
}

/// Result of the delivery with this index at the gateway with this index.
struct Arrival {
    gateway: usize,
    delivery: usize,
    result: DeliveryResult,
}

/// Results that the runs of a burst have and lack.
struct Progress<'a> {
    burst: &'a Burst,
    gateways: &'a [GatewayBatch],
    attempts: Attempts<'a>,
    /// For each gateway and delivery: the position of its push, until it has a result.
    awaited: Vec<Vec<Option<usize>>>,
    /// Number of the deliveries without a result, for each run.
    open: Vec<usize>,
    /// Runs that have all results, and have not gone on.
    ready: Vec<usize>,
}

impl<V: View, L: Local> Router<V, L> {
    /// Carries out a burst of several runs, whose `first` one has its turn.
    pub(super) async fn share_first_attempt(
        &self,
        burst: &Burst,
        first: &Run<'_>,
        report: &(dyn Fn(PositionedResults) + Sync),
    ) {
        let context = BatchContext::of(&burst.requests, Some(first));
        let Some((attempts, gateways)) = self.prepare(&burst.requests, context).await else {
            let timed_out = |position| (position, Err(PushRefused::Timeout));
            report((0..burst.requests.len()).map(timed_out).collect());
            return;
        };
        let mut progress = Progress::new(burst, &gateways, attempts);

        let arrivals = Lock::new(Vec::new());
        let mut parts = FuturesUnordered::new();
        for part in self.join_lines(burst, &gateways, first) {
            parts.push(self.send_part(&gateways[part.gateway], part, context, &arrivals));
        }
        first.let_next_start();

        // Only the parts add arrivals, so these need no waker.
        let mut unfinished = FuturesUnordered::new();
        poll_fn(|cx| {
            while parts.poll_next_unpin(cx) == Poll::Ready(Some(())) {}
            for arrival in arrivals.lock().drain(..) {
                progress.take(arrival);
            }

            let mut results = Vec::with_capacity(progress.ready.len());
            for index in progress.take_ready() {
                let positions = burst.runs[index].clone();
                // A single push that has arrived needs no boxed future.
                if let Attempts::Named(all) = &mut progress.attempts
                    && let [lone] = &mut all[positions.clone()]
                    && let Some(result) = self.conclude_at_once(lone)
                {
                    results.push((positions.start, result));
                    continue;
                }

                let mut rest =
                    self.finish_run(&mut progress, positions.clone(), first.nth(index), context);
                match rest.poll_unpin(cx) {
                    Poll::Ready(of_run) => results.extend(positions.zip(of_run)),
                    Poll::Pending => unfinished.push(rest.map(|of_run| positions.zip(of_run))),
                }
            }
            while let Poll::Ready(Some(of_run)) = unfinished.poll_next_unpin(cx) {
                results.extend(of_run);
            }

            if !results.is_empty() {
                report(results);
            }
            if parts.is_empty() && unfinished.is_empty() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Finds the receivers. Returns `None` if that takes too long.
    async fn prepare<'a>(
        &self,
        requests: &'a [PushRequest],
        context: BatchContext<'_>,
    ) -> Option<(Attempts<'a>, SmallList<GatewayBatch>)> {
        if requests[0].target.is_broadcast() {
            let attempts = context
                .deadline
                .limit(self.begin_broadcasts(requests, context));
            let attempts = attempts.await.ok()?;
            let gateways = broadcast::sort_by_gateway(&attempts);
            Some((Attempts::Broadcasts(attempts.into_vec()), gateways))
        } else {
            let attempts = self.begin_named(requests, context).await;
            let gateways = named::sort_by_gateway(&attempts, |_, _| true);
            Some((Attempts::Named(attempts.into_vec()), gateways))
        }
    }

    /// Takes the places in the lines. On a way without early results each run has its own part,
    /// because a slow client would delay all runs of a common one.
    fn join_lines(&self, burst: &Burst, gateways: &[GatewayBatch], first: &Run<'_>) -> Vec<Part> {
        let mut parts = Vec::with_capacity(gateways.len());
        for (gateway, batch) in gateways.iter().enumerate() {
            let may_share = self.has_early_results(batch.epoch, &batch.session);
            let runs: Vec<_> = positions_of(batch).map(|at| burst.run_of(at)).collect();

            let mut start = 0;
            for runs in runs.chunk_by(|one, next| may_share || one == next) {
                let deliveries = start..start + runs.len();
                start = deliveries.end;

                // With the number of its first run, the part precedes all their second attempts.
                let place = first
                    .nth(runs[0])
                    .join_line(batch.epoch, &batch.deliveries[deliveries.clone()]);
                parts.push(Part {
                    gateway,
                    deliveries,
                    has_several_runs: runs.first() != runs.last(),
                    place,
                });
            }
        }
        parts
    }

    async fn send_part(
        &self,
        to: &GatewayBatch,
        part: Part,
        context: BatchContext<'_>,
        arrivals: &Lock<Vec<Arrival>>,
    ) {
        let arrival = |(index, result): (usize, DeliveryResult)| Arrival {
            gateway: part.gateway,
            delivery: part.deliveries.start + index,
            result,
        };
        let on_early = |early: EarlyResults| arrivals.lock().extend(early.into_iter().map(arrival));
        let dispatch = Dispatch {
            trace: context.trace,
            deadline: context.deadline,
            place: Some(&part.place),
            on_early: part.has_several_runs.then_some(&on_early),
        };

        let deliveries = &to.deliveries[part.deliveries.clone()];
        let results = self
            .dispatch(to.epoch, &to.session, deliveries, &dispatch)
            .await;
        arrivals
            .lock()
            .extend(results.into_iter().enumerate().map(arrival));
    }

    /// Takes the steps of one run after its first attempt.
    fn finish_run<'a>(
        &'a self,
        progress: &mut Progress<'a>,
        positions: Range<usize>,
        run: Run<'a>,
        context: BatchContext<'a>,
    ) -> BoxFuture<'a, SmallList<PushResult>> {
        let requests = &progress.burst.requests[positions.clone()];
        match &mut progress.attempts {
            Attempts::Named(all) => {
                let mut own =
                    SmallList::from_iter(all[positions].iter_mut().map(named::Attempt::extract));
                Box::pin(async move {
                    self.finish_named(requests, &mut own, context.with_run(&run))
                        .await
                })
            }
            Attempts::Broadcasts(all) => {
                let own = SmallList::from_iter(
                    all[positions].iter_mut().map(broadcast::Attempt::extract),
                );
                Box::pin(async move {
                    self.finish_broadcasts(requests, own, context.with_run(&run))
                        .await
                })
            }
        }
    }
}

impl<'a> Progress<'a> {
    fn new(burst: &'a Burst, gateways: &'a [GatewayBatch], attempts: Attempts<'a>) -> Self {
        let mut open = vec![0; burst.runs.len()];
        for position in gateways.iter().flat_map(positions_of) {
            open[burst.run_of(position)] += 1;
        }

        let awaited = |batch| positions_of(batch).map(Some).collect();
        Self {
            burst,
            gateways,
            attempts,
            awaited: gateways.iter().map(awaited).collect(),
            ready: (0..open.len()).filter(|run| open[*run] == 0).collect(),
            open,
        }
    }

    /// Gives a result to its push, unless it has come early.
    fn take(&mut self, arrival: Arrival) {
        let Some(position) = self.awaited[arrival.gateway][arrival.delivery].take() else {
            return;
        };
        let from = &self.gateways[arrival.gateway];
        let delivery = &from.deliveries[arrival.delivery];
        let mut result = arrival.result;
        complete(&mut result, delivery, &from.session.gateway);

        match &mut self.attempts {
            Attempts::Named(all) => all[position].take(delivery, &from.session.gateway, result),
            Attempts::Broadcasts(all) => all[position].take(from.epoch, result),
        }

        let run = self.burst.run_of(position);
        self.open[run] -= 1;
        if self.open[run] == 0 {
            self.ready.push(run);
        }
    }

    /// Takes the ready runs in their order, so that no second attempt rules out an earlier one.
    fn take_ready(&mut self) -> Vec<usize> {
        self.ready.sort_unstable();
        std::mem::take(&mut self.ready)
    }
}

/// Position of the push of each delivery. The pushes of a burst share no delivery.
fn positions_of(batch: &GatewayBatch) -> impl Iterator<Item = usize> {
    let mut next = 0;
    batch.deliveries.iter().map(move |delivery| {
        let position = batch.positions[next];
        // A broadcast names no connection, and has one position.
        next += delivery.connections().len().max(1);
        position
    })
}
