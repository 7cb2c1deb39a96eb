//! Pushes to the processes behind topics, by which the servers of a framework talk to each other.
//!
//! The view is fresh enough for every topic of such a push, so each process gets one attempt. The
//! next batch of the sender follows as soon as this one has entered its links, and the results can
//! take their time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{Epoch, Revision, Session};
use switchboard_wire::delivery::{Batch, BroadcastFilter, BroadcastTotals, Delivery, DeliveryResult, Recipients};
use tokio::time::sleep;

use crate::request::{Processes, PushRefused, PushReport, PushRequest, PushResult, Target};
use crate::router::{GatewayBatch, Local, Router, Terms};
use crate::view::View;

/// Time for earlier batches to reach a process through its former carrier.
const HANDOVER: Duration = Duration::from_millis(50);

/// Time after a long outage in which the processes catch up with their joins.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Receivers of one push.
#[derive(Debug)]
struct Receivers {
    /// Each session, with the place of the push in its part of the batch.
    places: Batch<(Epoch, usize)>,
    /// Whether the sender has one of the topics itself.
    has_sender: bool,
}

impl<V: View, L: Local> Router<V, L> {
    /// Sends pushes to processes in order, with one result for each request.
    pub(super) async fn push_to_processes(
        &self,
        requests: &[PushRequest],
        terms: Terms<'_>,
        is_stale: bool,
    ) -> Batch<PushResult> {
        let (mut revision, mut batches, mut all) = self.resolve_processes(requests, is_stale);
        if self.view.reachability().has_attached_within(HANDOVER) {
            Box::pin(sleep(HANDOVER)).await;
            (revision, batches, all) = self.resolve_processes(requests, is_stale);
        }
        terms.departure.into_iter().for_each(|departure| departure.expect(batches.len()));
        self.send_all(&mut batches, terms).await;
        let conclude = |Receivers { places, has_sender }: Receivers| match (places.is_empty() && !has_sender, is_stale)
        {
            (true, true) => Err(PushRefused::Unavailable(self.view.obstacle())),
            (true, false) => Err(PushRefused::Offline { as_of: revision, queued: 0, is_stale }),
            (false, _) => {
                let totals = BroadcastTotals { excepted: has_sender.into(), ..totals_of(&places, &batches) };
                Ok(PushReport { revision, totals: Some(Box::new(totals)), ..PushReport::default() })
            }
        };
        all.into_iter().map(conclude).collect()
    }

    fn resolve_processes(
        &self,
        requests: &[PushRequest],
        is_stale: bool,
    ) -> (Revision, Batch<GatewayBatch>, Batch<Receivers>) {
        let (resolved, mut batches) = (self.view.revision(), Batch::new());
        let lacks_joins = is_stale || self.view.outage().has_ended_within(CATCH_UP);
        let resolve = |PushRequest { target, message, .. }: &PushRequest| {
            let Target::Processes(processes) = target else { unreachable!("the run has one kind of target") };
            let Processes { topics, fallback, sender } = &**processes;
            let more_topics: Vec<_> = topics.iter().chain(fallback.iter().filter(|_| lacks_joins)).cloned().collect();
            let mut sessions = self.sessions_on_streams(&more_topics);
            let is_sender = |_: &Epoch, of: &mut Arc<Session>| {
                sender.as_ref().is_some_and(|(name, nonce)| (name, nonce) == (&of.gateway, &of.nonce))
            };
            let has_sender = sessions.extract_if(.., is_sender).count() > 0;
            let filter = Arc::new(BroadcastFilter { more_topics, is_for_process: true, ..BroadcastFilter::default() });
            let add = |(epoch, session): (Epoch, Arc<Session>)| {
                let deliveries = &mut GatewayBatch::of(&mut batches, epoch, &session).deliveries;
                let to = Recipients::Broadcast(Arc::clone(&filter));
                deliveries.push(Delivery { message: Arc::clone(message), to, resolved, granted: 0 });
                (epoch, deliveries.len() - 1)
            };
            Receivers { places: sessions.into_iter().map(add).collect(), has_sender }
        };
        let all = requests.iter().map(resolve).collect();
        (resolved, batches, all)
    }

    fn sessions_on_streams(&self, topics: &[Arc<str>]) -> BTreeMap<Epoch, Arc<Session>> {
        let subscribed = topics.iter().flat_map(|topic| self.view.subscribed(topic).value);
        subscribed.filter(|(_, session)| session.attachment.is_some()).collect()
    }
}

/// Totals of one push. A process without a listener is not among its `sessions`.
fn totals_of(places: &[(Epoch, usize)], batches: &[GatewayBatch]) -> BroadcastTotals {
    let mut sum = BroadcastTotals::default();
    for (epoch, place) in places {
        let batch = &batches[batches.partition_point(|batch| batch.epoch < *epoch)];
        let DeliveryResult { totals, .. } = &batch.results[*place];
        match totals.as_deref() {
            Some(BroadcastTotals { delivered: 0, .. }) => {
                sum.failed += 1;
                continue;
            }
            Some(_) => sum.delivered += 1,
            None => {
                sum.failed += 1;
                sum.unanswered.push(Arc::clone(&batch.session.gateway));
            }
        }
        sum.sessions.push(*epoch);
    }
    sum.unanswered.sort();
    sum
}
