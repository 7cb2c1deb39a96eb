//! Results of deliveries that share a frame. They return together, unless one of them is slow.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Either;
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Deadline;
use switchboard_wire::delivery::{DeliveryResult, EarlyResults, SmallList};

/// Longest time for which a result waits for the others of its frame. Healthy clients need less, so
/// the usual frame has one answer.
pub const LINGER: Duration = Duration::from_millis(10);

/// Receiver of early results. `None` for a sender that needs all results together.
pub type OnEarlyResults<'a> = Option<&'a (dyn Fn(EarlyResults) + Sync)>;

/// Waits for all results. From the end of `linger` on, `on_early` gets those that have come.
pub async fn collect<F: Future<Output = DeliveryResult>>(
    pending: impl ExactSizeIterator<Item = F>,
    linger: Deadline,
    on_early: OnEarlyResults<'_>,
) -> SmallList<DeliveryResult> {
    if let Some(on_early) = on_early {
        return Box::pin(collect_lingering(pending, linger, on_early)).await;
    }

    let mut results = SmallList::with_capacity(pending.len());
    for result in pending {
        results.push(result.await);
    }
    results
}

/// Waits for one result after the other, which costs least, as long as they may linger.
async fn collect_lingering<F: Future<Output = DeliveryResult>>(
    mut pending: impl ExactSizeIterator<Item = F>,
    linger: Deadline,
    on_early: &(dyn Fn(EarlyResults) + Sync),
) -> SmallList<DeliveryResult> {
    let mut results = SmallList::with_capacity(pending.len());
    let mut linger = pin!(linger.passed());
    while let Some(next) = pending.next() {
        let mut next = pin!(next);
        tokio::select! {
            biased;
            result = &mut next => results.push(result),
            () = &mut linger => {
                let mut rest = vec![Either::Left(next)];
                rest.extend(pending.map(Either::Right));
                return collect_rest(results, rest, on_early).await;
            }
        }
    }
    results
}

/// Reports the known results, and the others as they come, until the last one.
async fn collect_rest(
    mut results: SmallList<DeliveryResult>,
    rest: Vec<impl Future<Output = DeliveryResult>>,
    on_early: &(dyn Fn(EarlyResults) + Sync),
) -> SmallList<DeliveryResult> {
    let mut unreported: EarlyResults = results.iter().cloned().enumerate().collect();
    let mut open = FuturesUnordered::new();
    for result in rest {
        let index = results.len();
        results.push(DeliveryResult::default());
        open.push(async move { (index, result.await) });
    }

    loop {
        // Results that are ready together share one report, which leaves before the next wait.
        let next = match open.next().now_or_never() {
            Some(next) => next,
            None => {
                // The way of a failed delivery may still repeat it, or owes its receiver a notice.
                unreported.retain(|(_, result)| result.failure.is_none());
                if !unreported.is_empty() {
                    on_early(std::mem::take(&mut unreported));
                }
                open.next().await
            }
        };
        let Some((index, result)) = next else {
            return results;
        };

        results[index] = result.clone();
        unreported.push((index, result));
    }
}
