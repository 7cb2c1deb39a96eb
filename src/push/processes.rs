//! Pushes to the processes behind topics, by which the servers of a framework talk to each other.
//!
//! The view is fresh enough for every topic of such a push, so each process gets one attempt.
//!
//! The payload of a split push is a list with one element for each topic. A process gets the list
//! of the elements of its topics, so many small messages cost one delivery for each process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_directory::{Epoch, Revision, Session};
use switchboard_wire::delivery::{
    BroadcastFilter, BroadcastTotals, Delivery, DeliveryResult, Message, Payload, Recipients,
    SmallList,
};

use crate::request::{Processes, PushRefused, PushReport, PushRequest, PushResult, Target};
use crate::router::{BatchContext, GatewayBatch, Local, Router};
use crate::view::{Need, TopicSessions, View};

/// Time after a long outage in which the processes catch up with their joins.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Receivers of one push.
#[derive(Debug, Default)]
struct Receivers {
    /// Number of the processes whose results are awaited.
    open: usize,
    /// Results of the others.
    totals: BroadcastTotals,
    /// Whether the sender has one of the topics itself.
    has_sender: bool,
    /// Whether the view lacks a topic for which no fallback stands in. Nobody gets such a push.
    is_unknown: bool,
}

/// Pushes whose processes are found.
#[derive(Debug)]
struct Resolution {
    revision: Revision,
    batches: SmallList<GatewayBatch>,
    /// Receivers of each push.
    receivers: SmallList<Receivers>,
}

/// Part of a push that one process gets.
#[derive(Debug)]
struct Share {
    session: Arc<Session>,
    /// Indexes of its elements in a split push. Without any it gets the whole payload.
    indexes: Vec<usize>,
}

impl<V: View, L: Local> Router<V, L> {
    /// Sends pushes to processes in order. `report` gets each result with the position of its
    /// request, without a wait for the receivers of other pushes.
    pub(super) async fn push_to_processes(
        &self,
        requests: &[PushRequest],
        context: BatchContext<'_>,
        is_stale: bool,
        mut report: impl FnMut(SmallList<(usize, PushResult)>),
    ) {
        let resolving = self.resolve_processes(requests, is_stale);
        let Ok(mut found) = context.deadline.limit(resolving).await else {
            let timeout = |position| (position, Err(PushRefused::Timeout));
            return report((0..requests.len()).map(timeout).collect());
        };

        context.join_lines(&mut found.batches);
        let send = |mut batch| async move {
            self.send(&mut batch, context).await;
            batch
        };
        let mut sends: FuturesUnordered<_> = found.batches.into_iter().map(send).collect();

        let mut positions: SmallList<_> = (0..requests.len()).collect();
        loop {
            positions.retain(|position| found.receivers[*position].open == 0);
            let conclude = |position: usize| {
                let receivers = std::mem::take(&mut found.receivers[position]);
                (
                    position,
                    self.result_of(receivers, found.revision, is_stale),
                )
            };
            if !positions.is_empty() {
                report(positions.into_iter().map(conclude).collect());
            }

            let Some(batch) = sends.next().await else {
                return;
            };
            for (position, result) in batch.positions.iter().zip(&batch.results) {
                found.receivers[*position].count(&batch, result);
            }
            positions = batch.positions;
        }
    }

    fn result_of(&self, receivers: Receivers, revision: Revision, is_stale: bool) -> PushResult {
        let mut totals = receivers.totals;
        totals.excepted = receivers.has_sender.into();
        totals.sessions.sort_unstable();
        totals.unanswered.sort();

        if totals.delivered + totals.failed + totals.excepted > 0 {
            Ok(PushReport {
                revision,
                totals: Some(Box::new(totals)),
                ..PushReport::default()
            })
        } else if is_stale || receivers.is_unknown {
            Err(PushRefused::Unavailable(self.view.obstacle()))
        } else {
            Err(PushRefused::Offline {
                as_of: revision,
                queued: 0,
                is_stale,
            })
        }
    }

    async fn resolve_processes(&self, requests: &[PushRequest], is_stale: bool) -> Resolution {
        let mut resolution = Resolution {
            revision: self.view.revision(),
            batches: SmallList::new(),
            receivers: SmallList::with_capacity(requests.len()),
        };

        let lacks_joins = is_stale || self.view.outage().has_ended_within(CATCH_UP);
        // A partial replica has to hold the fallback before it is needed.
        let finds_fallback = lacks_joins || !self.view.holds_all_topics();
        let topics: Vec<_> = requests
            .iter()
            .flat_map(|request| processes_of(request).named(finds_fallback))
            .collect();
        let mut found = TopicSessions::find_all(&*self.view, topics, Need::Recurring)
            .await
            .into_iter();

        for request in requests {
            let processes = processes_of(request);
            // `found` has the topics of each push, followed by its fallback if that was looked up.
            let of_topics: SmallList<_> = found.by_ref().take(processes.topics.len()).collect();
            let fallback = if finds_fallback && processes.fallback.is_some() {
                found.next()
            } else {
                None
            };
            let needs_fallback = lacks_joins || of_topics.iter().any(|of| !of.is_exact);
            resolution.add(request, of_topics, fallback.filter(|_| needs_fallback));
        }
        resolution
    }
}

impl Resolution {
    /// Adds the deliveries of a push to the sessions of its topics and of its fallback.
    fn add(
        &mut self,
        request: &PushRequest,
        of_topics: SmallList<TopicSessions>,
        fallback: Option<TopicSessions>,
    ) {
        let processes = processes_of(request);
        let mut receivers = Receivers::default();

        // A process does not learn the topics of a push, so it could not drop a foreign one.
        if fallback.is_none() && of_topics.iter().any(|of| !of.is_exact) {
            receivers.is_unknown = true;
            self.receivers.push(receivers);
            return;
        }

        let whole = filter_of(request, processes.named(fallback.is_some()));
        let shares = shares_of(processes, of_topics, fallback);
        for (epoch, Share { session, indexes }) in shares {
            if processes.is_sender(&session) {
                receivers.has_sender = true;
                continue;
            }

            // A process that gets all elements shares the original message.
            let mut message = Arc::clone(&request.message);
            let mut filter = Arc::clone(&whole);
            if !indexes.is_empty() && indexes.len() != processes.topics.len() {
                message = processes.part(&request.message, &indexes);
                filter = filter_of(request, indexes.iter().map(|at| &processes.topics[*at]));
            }

            let batch = GatewayBatch::of(&mut self.batches, epoch, &session);
            receivers.open += 1;
            batch.positions.push(self.receivers.len());
            batch.deliveries.push(Delivery {
                message,
                to: Recipients::Broadcast(filter),
                resolved: self.revision,
                granted: 0,
            });
        }
        self.receivers.push(receivers);
    }
}

fn processes_of(request: &PushRequest) -> &Processes {
    let Target::Processes(processes) = &request.target else {
        unreachable!("the run has one kind of target")
    };
    processes
}

impl Processes {
    fn is_sender(&self, session: &Session) -> bool {
        self.sender
            .as_ref()
            .is_some_and(|(name, nonce)| *name == session.gateway && *nonce == session.nonce)
    }

    fn named(&self, with_fallback: bool) -> impl Iterator<Item = &Arc<str>> {
        self.topics
            .iter()
            .chain(self.fallback.as_ref().filter(|_| with_fallback))
    }

    /// Copy of the message of a split push with some of its elements.
    fn part(&self, message: &Message, indexes: &[usize]) -> Arc<Message> {
        let elements = indexes.iter().map(|index| &self.elements[*index]);
        // A bracket or a comma precedes each element.
        let bytes: usize = elements.clone().map(|element| element.len() + 1).sum();

        let mut list = Vec::with_capacity(bytes + 1);
        for element in elements {
            list.push(if list.is_empty() { b'[' } else { b',' });
            list.extend_from_slice(element);
        }
        list.push(b']');

        Arc::new(Message {
            data: Payload::Json(list.into()),
            ..message.clone()
        })
    }
}

/// Share of each process. Those of the fallback stand in for those of unknown topics, so they get
/// everything.
fn shares_of(
    processes: &Processes,
    of_topics: SmallList<TopicSessions>,
    fallback: Option<TopicSessions>,
) -> BTreeMap<Epoch, Share> {
    let attached = |of: TopicSessions| {
        of.sessions
            .into_iter()
            .filter(|(_, session)| session.attachment.is_some())
    };
    let whole = |session| Share {
        session,
        indexes: Vec::new(),
    };
    let is_split = !processes.elements.is_empty();

    let mut shares = BTreeMap::new();
    let exact = of_topics
        .into_iter()
        .enumerate()
        .filter(|(_, of)| of.is_exact);
    for (index, of) in exact {
        for (epoch, session) in attached(of) {
            let share = shares.entry(epoch).or_insert_with(|| whole(session));
            if is_split {
                share.indexes.push(index);
            }
        }
    }

    if let Some(fallback) = fallback {
        for (epoch, session) in attached(fallback) {
            shares.insert(epoch, whole(session));
        }
    }
    shares
}

/// Recipients at a process. A notice of the loss names these topics.
fn filter_of<'a>(
    request: &PushRequest,
    topics: impl Iterator<Item = &'a Arc<str>>,
) -> Arc<BroadcastFilter> {
    let more_topics = topics.cloned().collect();
    Arc::new(BroadcastFilter {
        more_topics,
        is_for_process: true,
        cutoff_ms: request.cutoff_ms,
        ..BroadcastFilter::default()
    })
}

impl Receivers {
    /// Adds the result of one process. A process without a listener is not among the `sessions`.
    fn count(&mut self, batch: &GatewayBatch, result: &DeliveryResult) {
        self.open -= 1;

        let sum = &mut self.totals;
        match result.totals.as_deref() {
            Some(BroadcastTotals { delivered: 0, .. }) => {
                sum.failed += 1;
                return;
            }
            Some(_) => sum.delivered += 1,
            None => {
                sum.failed += 1;
                sum.unanswered.push(Arc::clone(&batch.session.gateway));
            }
        }
        sum.sessions.push(batch.epoch);
    }
}
