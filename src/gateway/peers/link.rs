//! Link on which another process sends deliveries.
//!
//! Each frame is carried out beside the others, so no push waits for a long fan-out, or for the
//! replica of another push. Only frames of one [`Lane`] wait for each other. Frames for a session
//! stream enter it at once, and its credit bounds them, so a stalled process never fills the link.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::join;
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_push::carrier::EnteredDeliveries;
use switchboard_push::{Local, hops};
use switchboard_runtime::net::framed::{self, Encoded, FrameReader};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use switchboard_runtime::own_wakes;
use switchboard_runtime::random::Hashing;
use switchboard_wire::delivery::{Delivery, DeliveryBatch};
use switchboard_wire::frames::{LinkAnswer, LinkRequest};
use tokio::sync::mpsc;

use super::{WRITE_QUEUE, WRITE_STALL};
use crate::delivery::{Deliveries, EnteredBytes, PendingBatch};

/// Frames that enter the outboxes in the order of their arrival.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Lane {
    /// Broadcasts to one topic, or to all. Those that wait enter together, and share their writes.
    Topic(Option<Arc<str>>),
    /// All frames of a sender that relies on their order.
    Whole,
}

impl Lane {
    fn of(version: u8, batch: &DeliveryBatch) -> Option<Self> {
        if LinkRequest::are_ordered(version) {
            return Some(Self::Whole);
        }
        let topic = &batch
            .deliveries
            .first()
            .filter(|_| batch.stream.is_none())?
            .message
            .topic;
        let is_for_it =
            |delivery: &Delivery| delivery.is_broadcast() && delivery.message.topic == *topic;
        batch
            .deliveries
            .iter()
            .all(is_for_it)
            .then(|| Self::Topic(topic.clone()))
    }
}

/// Progress of a frame.
#[derive(Debug)]
enum Progress {
    Read,
    InOutboxes(PendingBatch),
    InStream(EnteredDeliveries),
}

impl Progress {
    fn begin(deliveries: &Deliveries, batch: &DeliveryBatch) -> Self {
        let Some(id) = batch.stream else {
            return Self::Read;
        };
        let entered = deliveries
            .carrier
            .stream(id)
            .map(|to| to.enter(&batch.deliveries, batch.trace.as_deref()));
        Self::InStream(entered.unwrap_or_default())
    }
}

/// Bytes for which a frame counts as one more among the open ones.
const BYTES_PER_PLACE: usize = 256 << 10;

/// Serves the link of the process `from`. With `open_max` open frames the link is not read. Frames
/// that were read are carried out even if the link ends, so that no broadcast stops halfway.
pub(crate) async fn serve(
    (mut reader, writer): (FrameReader<ReadHalf>, WriteHalf),
    (from, version): (&str, u8),
    deliveries: &Deliveries,
    open_max: usize,
) -> io::Result<()> {
    let finish = |batch, progress| finish(deliveries, (from, version), batch, progress);
    let (answers, mut queue) = mpsc::channel(WRITE_QUEUE);
    let read = async move {
        // Frames that wait, for each lane that has frames on their way into the outboxes.
        let mut lanes = HashMap::<Lane, Vec<DeliveryBatch>, Hashing>::default();
        let (mut entering, mut finishing) = (FuturesUnordered::new(), FuturesUnordered::new());
        let (mut open, mut due, mut bytes) = (0, Vec::new(), EnteredBytes::default());
        // Without `answers` the link has ended, and the writer closes it.
        let (mut answers, mut ended) = (Some(answers), Ok(()));
        while answers.is_some() || open > 0 {
            let has_room = answers.is_some() && open < open_max;
            tokio::select! {
                biased;
                Some((places, answer)) = finishing.next() => {
                    open -= places;
                    if let Some(to) = &answers && to.send(answer).await.is_err() {
                        answers = None;
                    }
                }
                Some((lane, entered)) = entering.next() => {
                    finishing.extend(Vec::into_iter(entered).map(|(batch, pending)| finish(batch, Progress::InOutboxes(pending))));
                    due.push(lane);
                }
                first = async { bytes.yield_if_due().await; reader.next::<LinkRequest>().await }, if has_room => {
                    let mut next = first.transpose().or_else(|| answers.take().and(None));
                    while let Some(read) = next {
                        let Ok(batch) = read.map(DeliveryBatch::from).map_err(|error| ended = Err(error)) else {
                            answers = None;
                            break;
                        };
                        batch.deliveries.iter().for_each(|delivery| bytes.add(delivery));
                        open += places(&batch);
                        match Lane::of(version, &batch).map(|lane| lanes.entry(lane)) {
                            None => {
                                let progress = Progress::begin(deliveries, &batch);
                                finishing.push(finish(batch, progress));
                            }
                            Some(Entry::Occupied(mut lane)) => lane.get_mut().push(batch),
                            Some(Entry::Vacant(lane)) => due.push(lane.insert_entry(vec![batch]).key().clone()),
                        }
                        next = if open < open_max && !bytes.is_due() { reader.buffered().transpose() } else { None };
                    }
                }
            }
            for lane in due.drain(..) {
                if let Some(batches) = lanes.remove(&lane).filter(|batches| !batches.is_empty()) {
                    lanes.insert(lane.clone(), Vec::new());
                    entering.push(async move { (lane, enter_in_order(deliveries, batches).await) });
                }
            }
        }
        ended
    };
    let write = async move { framed::write_all(writer, &mut queue, WRITE_STALL).await };
    let (read, written) = own_wakes::absorbing(pin!(join(read, write))).await;
    read.and(written)
}

/// Waits for the results of a frame. Returns its places, and the answer.
async fn finish(
    deliveries: &Deliveries,
    (from, version): (&str, u8),
    batch: DeliveryBatch,
    progress: Progress,
) -> (usize, Encoded<LinkAnswer>) {
    let results = match progress {
        Progress::Read => deliveries.deliver(&batch.deliveries).await,
        Progress::InOutboxes(pending) => deliveries.results(&batch.deliveries, pending).await,
        Progress::InStream(entered) => entered.results(&batch.deliveries).await,
    };
    hops::handled(
        batch.trace.as_ref(),
        Some(from),
        &batch.deliveries,
        &results,
    );
    (
        places(&batch),
        framed::encode(&LinkAnswer::new(version, &batch, results)),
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
    let (mut pending, mut bytes) = (Vec::with_capacity(batches.len()), EnteredBytes::default());
    for run in batches.chunk_by(|one, next| is_broadcast(one) && is_broadcast(next)) {
        let all: Vec<_> = run
            .iter()
            .flat_map(|batch| batch.deliveries.iter().cloned())
            .collect();
        let mut entered = deliveries.enter(&all).await;
        pending.extend(
            run.iter()
                .map(|batch| entered.take_first(batch.deliveries.len())),
        );
        all.iter().for_each(|delivery| bytes.add(delivery));
        bytes.yield_if_due().await;
    }
    batches.into_iter().zip(pending).collect()
}
