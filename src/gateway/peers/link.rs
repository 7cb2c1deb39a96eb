//! Link on which another process sends deliveries.
//!
//! Each frame is carried out beside the others, so no push waits for a long fan-out, or for the
//! replica of another push. Only the frames of one of the [`Lanes`] wait for each other. Frames for
//! a session stream enter it at once, and its credit bounds them, so a stalled process never fills
//! the link.

use std::borrow::Cow;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join;
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_push::carrier::EnteredDeliveries;
use switchboard_push::early_results::OnEarlyResults;
use switchboard_push::{EnteredBytes, Local, hops};
use switchboard_runtime::net::framed::{self, Encoded, FrameReader};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use switchboard_runtime::{clock, own_wakes};
use switchboard_wire::cutoff::RemoteClock;
use switchboard_wire::delivery::{BatchResults, Delivery, DeliveryBatch};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::lanes::Lanes;
use super::routes::RouteClaim;
use super::{WRITE_QUEUE, WRITE_STALL, stop_notice};
use crate::delivery::{Deliveries, PendingBatch};

/// Bytes for which a frame counts as one more among the open ones.
const BYTES_PER_PLACE: usize = 8 << 10;

/// Progress of a frame.
#[derive(Debug)]
enum FrameStage {
    Read,
    InOutboxes(PendingBatch),
    InSessionStream(EnteredDeliveries),
}

/// Frames of a link, from their arrival until they have entered.
struct Arrivals<'a> {
    deliveries: &'a Deliveries,
    lanes: Lanes,
    claim: RouteClaim<'a>,
    /// Clock of the sender.
    clock: RemoteClock,
    /// Places of the frames without an answer.
    open: usize,
    bytes: EnteredBytes,
}

impl Arrivals<'_> {
    /// Takes a frame, and returns it unless it is a heartbeat or waits in a lane.
    async fn take(
        &mut self,
        request: io::Result<DeliveryBatch>,
    ) -> io::Result<Option<(DeliveryBatch, FrameStage)>> {
        let mut batch = request?;
        if let Some(clock_ms) = batch.clock_ms {
            self.clock.observe(clock_ms, clock::boottime_ms());
            return Ok(None);
        }
        batch.localize_cutoffs(&self.clock);

        if batch.sender().is_some() && !self.claim.hold(batch.route).await {
            return Err(io::Error::other("a later link has replaced this one"));
        }

        self.open += places(&batch);
        for delivery in &batch.deliveries {
            self.bytes.add(delivery);
        }

        let Some(id) = batch.stream else {
            let unordered = self.lanes.add(batch);
            return Ok(unordered.map(|batch| (batch, FrameStage::Read)));
        };

        let stream = self.deliveries.carrier.stream(id);
        let trace = batch.trace.as_deref();
        let entered = stream.map(|to| to.enter(&batch.deliveries, trace, batch.is_cutover));
        Ok(Some((
            batch,
            FrameStage::InSessionStream(entered.unwrap_or_default()),
        )))
    }
}

/// Serves the link of the process `from`. With the maximum of open frames the link is not read.
/// Frames that were read are carried out even if the link ends, so that no broadcast stops halfway.
/// After `stop`, their answers and a stop notice end the link.
pub(crate) async fn serve(
    mut reader: FrameReader<ReadHalf>,
    writer: WriteHalf,
    from: &str,
    deliveries: &Deliveries,
    claim: RouteClaim<'_>,
    stop: &CancellationToken,
) -> io::Result<()> {
    let open_max = deliveries.sockets.limits.deliveries_max;
    let (answers, mut queue) = mpsc::channel(WRITE_QUEUE);
    let early = &answers.downgrade();
    let finish = |batch, stage| finish(deliveries, from, batch, stage, early);
    let mut arrivals = Arrivals {
        deliveries,
        lanes: Lanes::default(),
        claim,
        clock: RemoteClock::default(),
        open: 0,
        bytes: EnteredBytes::default(),
    };

    let has_open = &AtomicBool::new(false);
    let read = async move {
        let mut entering = FuturesUnordered::new();
        let mut finishing = FuturesUnordered::new();
        // Without `answers` the link has ended, and the writer closes it.
        let mut answers = Some(answers);
        let mut ended = Ok(());
        let mut stopped = pin!(stop.cancelled());
        let mut is_stopping = false;
        loop {
            let may_answer = answers.is_some() && !(is_stopping && finishing.is_empty());
            if !may_answer && arrivals.open == 0 {
                break;
            }

            let has_room = answers.is_some() && !is_stopping && arrivals.open < open_max;
            let read = async {
                arrivals.bytes.yield_if_due().await;
                reader.next::<DeliveryBatch>().await
            };

            tokio::select! {
                biased;
                Some((places, answer)) = finishing.next() => {
                    arrivals.open -= places;
                    has_open.store(!finishing.is_empty(), Ordering::Relaxed);
                    if let Some(to) = &answers && to.send(answer).await.is_err() {
                        answers = None;
                    }
                }
                Some((lane, entered)) = entering.next() => {
                    let entered: Vec<(DeliveryBatch, PendingBatch)> = entered;
                    arrivals.lanes.finish(lane, entered.iter().map(|(batch, _)| batch));
                    for (batch, pending) in entered {
                        finishing.push(finish(batch, FrameStage::InOutboxes(pending)));
                    }
                }
                () = &mut stopped, if !is_stopping => is_stopping = true,
                first = read, if has_room => {
                    let mut next = first.transpose();
                    if next.is_none() {
                        answers = None;
                    }

                    while let Some(request) = next {
                        match arrivals.take(request).await {
                            Ok(Some((batch, stage))) => finishing.push(finish(batch, stage)),
                            Ok(None) => {}
                            Err(error) => {
                                ended = Err(error);
                                answers = None;
                                break;
                            }
                        }
                        let may_go_on = arrivals.open < open_max && !arrivals.bytes.is_due();
                        next = if may_go_on { reader.buffered().transpose() } else { None };
                    }
                }
            }

            while let Some((lane, batches)) = arrivals.lanes.take_due() {
                entering.push(async move { (lane, enter_in_order(deliveries, batches).await) });
            }
            if !arrivals.lanes.has_senders() {
                arrivals.claim.release();
            }
        }

        match answers {
            Some(answers) => stop_notice::send(&BatchResults::stop_notice(), answers, reader).await,
            None => ended,
        }
    };

    let is_busy = || has_open.load(Ordering::Relaxed);
    let write = async move {
        framed::write_gathered(writer, &mut queue, WRITE_STALL, is_busy, || {
            Encoded::HEARTBEAT
        })
        .await
    };
    let (read, written) = own_wakes::absorbing(pin!(join(read, write))).await;
    read.and(written)
}

/// Waits for the results of a frame. Returns its places, and the answer.
async fn finish(
    deliveries: &Deliveries,
    from: &str,
    batch: DeliveryBatch,
    stage: FrameStage,
    answers: &mpsc::WeakSender<Encoded<BatchResults>>,
) -> (usize, Encoded<BatchResults>) {
    let answer_early = |results| {
        if let Some(answers) = answers.upgrade() {
            // On a full link these results come with the last answer.
            let _ = answers.try_send(framed::encode(&BatchResults::early(batch.id, results)));
        }
    };
    let on_early: OnEarlyResults<'_> = batch.takes_early_results.then_some(&answer_early);

    let all = &batch.deliveries;
    let results = match stage {
        FrameStage::Read => deliveries.deliver(all, || (), on_early).await,
        FrameStage::InOutboxes(pending) => deliveries.results(all, pending, on_early).await,
        FrameStage::InSessionStream(entered) => entered.results(all, on_early).await,
    };

    hops::handled(
        batch.trace.as_ref(),
        Some(from),
        &batch.deliveries,
        &results,
    );
    (
        places(&batch),
        framed::encode(&BatchResults::last(batch.id, results)),
    )
}

/// Places that a frame takes among the open ones.
fn places(batch: &DeliveryBatch) -> usize {
    if batch.stream.is_some() {
        return 0;
    }
    1 + batch.deliveries.iter().map(EnteredBytes::of).sum::<usize>() / BYTES_PER_PLACE
}

/// Puts the frames of a lane into the outboxes. Neighbouring broadcasts enter as one batch.
async fn enter_in_order(
    deliveries: &Deliveries,
    batches: Vec<DeliveryBatch>,
) -> Vec<(DeliveryBatch, PendingBatch)> {
    let is_broadcast = |batch: &DeliveryBatch| batch.deliveries.iter().all(Delivery::is_broadcast);
    let mut pending = Vec::with_capacity(batches.len());
    let mut bytes = EnteredBytes::default();

    for run in batches.chunk_by(|one, next| is_broadcast(one) && is_broadcast(next)) {
        let all = match run {
            [lone] => Cow::Borrowed(&lone.deliveries[..]),
            _ => run
                .iter()
                .flat_map(|batch| &batch.deliveries)
                .cloned()
                .collect(),
        };
        let mut entered = deliveries.enter(&all).await;
        pending.extend(
            run.iter()
                .map(|batch| entered.take_first(batch.deliveries.len())),
        );

        for delivery in all.iter() {
            bytes.add(delivery);
        }
        bytes.yield_if_due().await;
    }

    batches.into_iter().zip(pending).collect()
}
