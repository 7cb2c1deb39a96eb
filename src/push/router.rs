//! Router: takes the pushes of one request as a unit, and gives each gateway its part of them in
//! one frame. A single push is a batch of one.
//!
//! The router uses a view that is at most [`VIEW_AGE_MAX`] old. `named` finds the connections of
//! users, and `broadcast` the gateways of topics. During a lasting [outage](crate::view::Outage)
//! neither waits for a read.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use smallvec::smallvec;
use switchboard_deadline::Deadline;
use switchboard_directory::{Epoch, Session};
use switchboard_runtime::net::http::Client;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::call::{Call, CallOutcome, Obstacle};
use switchboard_wire::delivery::{Batch, Delivery, DeliveryFailure, DeliveryResult};
use switchboard_wire::detached::{DetachedAnswer, DetachedAsk};
use switchboard_wire::trace::Trace;

use crate::call_links::CallLinks;
use crate::carrier::Carrier;
use crate::deliver_url::Posts;
use crate::departure::Departure;
use crate::hops;
use crate::links::{GatewayPeer, Links};
use crate::reattachments::Reattachments;
use crate::recovery::backlog::MissedNotices;
use crate::recovery::gateway_search::GatewaySearch;
use crate::request::{PushRefused, PushRequest, PushResult};
use crate::store::{MessageStore, PAUSE_MAX};
use crate::view::{VIEW_AGE_MAX, View};

/// Longest wait for a young view, once for each outage. After it, pushes go to the known targets.
const FRESH_WITHIN: Duration = Duration::from_millis(250);

/// Time for resolving the targets, twice in the worst case, beside the timeout of the messages.
/// After both, the result is unknown.
const RESOLVE_WITHIN: Duration = Duration::from_secs(5);

/// Sockets of this process. Implementors: the deliveries of a gateway, and a directory node, which
/// has no sockets.
pub trait Local: Send + Sync + 'static {
    /// Epoch of this process's session. `None` for directory nodes, and for gateways without a
    /// session.
    fn epoch(&self) -> Option<Epoch>;

    /// Delivers messages in order, with one result for each.
    fn deliver(
        &self,
        deliveries: &[Delivery],
    ) -> impl Future<Output = Batch<DeliveryResult>> + Send;

    /// Writes a call to a client, and waits for its answer.
    fn call(&self, _call: Call) -> impl Future<Output = CallOutcome> + Send {
        std::future::ready(Obstacle::Gone.into())
    }

    /// Session streams of this process. `None` if it carries none.
    fn carrier(&self) -> Option<&Carrier> {
        None
    }

    /// Answers a query about the detached clients of this process. `None` without sockets.
    fn detached(&self, _ask: &DetachedAsk) -> Option<DetachedAnswer> {
        None
    }
}

/// Router that resolves targets in a view, and sends one frame to each gateway.
///
/// Rarely needed futures are boxed, here and in the called functions, because each request copies
/// the future of the usual path.
#[derive(Debug)]
pub struct Router<V, L> {
    pub(super) view: Arc<V>,
    pub(super) local: Arc<L>,
    pub(super) links: Links,
    /// Client for pushes to custom gateways.
    http: Client,
    pub(super) notices: MissedNotices,
    pub(super) reattachments: Reattachments,
    pub(super) call_links: CallLinks,
    /// Client for calls to custom gateways, whose requests stay open for minutes.
    pub(super) call_http: Client,
    pub(super) store: Arc<dyn MessageStore>,
    pub(super) search: Arc<GatewaySearch>,
    process: Arc<str>,
    /// Owner of the task of `search`.
    _tasks: TaskSet,
}

/// Part of a batch for one gateway.
#[derive(Debug)]
pub(super) struct GatewayBatch {
    pub(super) epoch: Epoch,
    pub(super) session: Arc<Session>,
    pub(super) deliveries: Batch<Delivery>,
    /// Position of the push in the batch, for each named connection.
    pub(super) positions: Batch<usize>,
    /// One result for each delivery, once they are sent.
    pub(super) results: Batch<DeliveryResult>,
}

impl GatewayBatch {
    /// Finds or adds the part of a session in a list that is ordered by epoch.
    pub(super) fn of<'a>(
        all: &'a mut Batch<Self>,
        epoch: Epoch,
        session: &Arc<Session>,
    ) -> &'a mut Self {
        let place = all
            .binary_search_by_key(&epoch, |batch| batch.epoch)
            .unwrap_or_else(|place| {
                let (deliveries, positions, results) = Default::default();
                all.insert(
                    place,
                    Self {
                        epoch,
                        session: Arc::clone(session),
                        deliveries,
                        positions,
                        results,
                    },
                );
                place
            });
        &mut all[place]
    }
}

/// Facts that all pushes of a request share.
#[derive(Debug, Clone, Copy)]
pub(super) struct Terms<'a> {
    pub(super) trace: Option<&'a Arc<Trace>>,
    /// End of all waits that the timeouts of the messages do not limit.
    pub(super) deadline: Deadline,
    pub(super) departure: Option<&'a Departure>,
}

impl<V: View, L: Local> Router<V, L> {
    /// Creates a router that reads `view`. It delivers to `local` sockets directly, to gateways
    /// over `links`, and to custom gateways by `http`. `process` is a label of its metrics.
    pub fn new(
        view: Arc<V>,
        local: Arc<L>,
        links: Links,
        http: Client,
        store: Arc<dyn MessageStore>,
        process: Arc<str>,
    ) -> Self {
        let (call_links, call_http) =
            (CallLinks::new(&links), http.clone().without_attempt_limit());
        let notices = MissedNotices::new(
            http.clone(),
            links.another(),
            Arc::<V>::clone(&view),
            Arc::clone(&process),
        );
        let reattachments = Reattachments::default();
        let sockets = Arc::clone(&local);
        let own = Box::new(move |epoch, ask: &_| {
            (sockets.epoch() == Some(epoch))
                .then(|| sockets.detached(ask))
                .flatten()
        });
        let search = Arc::new(GatewaySearch::new(
            Arc::<V>::clone(&view),
            own,
            links.another(),
            Arc::clone(&process),
        ));
        let tasks = TaskSet::new("search for detached clients");
        tasks.run(Arc::clone(&search).run());
        Self {
            view,
            local,
            links,
            http,
            notices,
            reattachments,
            call_links,
            call_http,
            store,
            search,
            process,
            _tasks: tasks,
        }
    }

    /// Store of the cluster.
    pub fn store(&self) -> &dyn MessageStore {
        &*self.store
    }

    /// Pushes messages, with one result for each request. Messages for the same connection arrive
    /// there in this order. Returns when every target has answered, or its message has timed out.
    pub async fn push(&self, requests: &[PushRequest]) -> Batch<PushResult> {
        let Some(timeout_ms) = requests
            .iter()
            .map(|request| request.message.timeout_ms)
            .max()
        else {
            return Batch::new();
        };
        let deadline = Deadline::after(Duration::from_millis(timeout_ms.into()) + RESOLVE_WITHIN);
        let terms = Terms {
            trace: requests[0].trace.as_ref(),
            deadline,
            departure: requests[0].departure.as_deref(),
        };
        let is_stale = !self.freshen(requests).await;
        if !requests
            .iter()
            .any(|request| request.needs_store(&*self.view))
        {
            return self.route(requests, terms, is_stale).await;
        }
        let terms = Terms {
            deadline: deadline.extended(PAUSE_MAX),
            ..terms
        };
        in_time(terms, requests.len(), self.store_and_route(requests, terms)).await
    }

    pub(super) async fn route(
        &self,
        requests: &[PushRequest],
        terms: Terms<'_>,
        is_stale: bool,
    ) -> Batch<PushResult> {
        let mut results = match requests.iter().any(|request| request.target.is_many()) {
            true => {
                in_time(
                    terms,
                    requests.len(),
                    self.route_in_runs(requests, terms, is_stale),
                )
                .await
            }
            false => self.push_to_named(requests, terms).await,
        };
        for (request, report) in requests.iter().zip(&mut results) {
            if let Ok(report) = report {
                (report.ack, report.is_stale) = (request.message.ack, is_stale || report.is_stale);
            }
        }
        results
    }

    /// Routes a batch with broadcasts. A broadcast may reach any connection, so it waits for the
    /// pushes before it, and those after it wait for the broadcast.
    async fn route_in_runs(
        &self,
        requests: &[PushRequest],
        terms: Terms<'_>,
        is_stale: bool,
    ) -> Batch<PushResult> {
        let mut results = Batch::with_capacity(requests.len());
        let kind =
            |request: &PushRequest| (request.target.is_many(), request.target.is_for_processes());
        for run in requests.chunk_by(|one, next| kind(one) == kind(next)) {
            results.extend(match kind(&run[0]) {
                (_, true) => self.push_to_processes(run, terms, is_stale).await,
                (true, _) => self.broadcast(run, terms).await,
                (false, _) => Box::pin(self.push_to_named(run, terms)).await,
            });
        }
        results
    }

    /// Waits until the view shows every client that is confirmed by now. Returns `false` if no
    /// majority answers.
    pub(super) async fn freshen(&self, requests: &[PushRequest]) -> bool {
        let takes_any_view =
            |request: &PushRequest| request.is_cached && !request.target.is_for_processes();
        if requests.iter().all(takes_any_view)
            || self.freshen_view(self.skips_a_receiver(requests)).await
        {
            return true;
        }
        let labels = [("process", Arc::clone(&self.process))];
        metrics::counter!("switchboard_push_stale_total", &labels).increment(requests.len() as u64);
        false
    }

    /// Reads linearizably if the view is old or in doubt. Returns `false` if no majority answers.
    pub(super) async fn freshen_view(&self, is_in_doubt: bool) -> bool {
        self.view.reachability().note_push();
        let is_young = self.view.staleness().is_some_and(|age| age <= VIEW_AGE_MAX);
        (is_young && !is_in_doubt) || self.view.refresh(FRESH_WITHIN).await.is_ok()
    }

    pub(super) fn count_reresolve(&self, reason: &'static str) {
        let labels = [
            ("process", Arc::clone(&self.process)),
            ("reason", reason.into()),
        ];
        metrics::counter!("switchboard_push_reresolve_total", &labels).increment(1);
    }

    /// Sends each gateway its part, and waits for all results. No gateway waits for another one.
    pub(super) async fn send_all(&self, batches: &mut [GatewayBatch], terms: Terms<'_>) {
        terms.departure.into_iter().for_each(Departure::leave);
        match batches {
            [batch] => self.send(batch, terms).await,
            _ => drop(
                Box::pin(join_all(
                    batches.iter_mut().map(|batch| self.send(batch, terms)),
                ))
                .await,
            ),
        }
    }

    /// Sends a gateway its part by whichever way it has.
    pub(super) async fn send(
        &self,
        batch: &mut GatewayBatch,
        terms @ Terms {
            trace, deadline, ..
        }: Terms<'_>,
    ) {
        let GatewayBatch {
            epoch,
            session,
            deliveries,
            results,
            ..
        } = batch;
        let all = |failure: DeliveryFailure| smallvec![failure.into(); deliveries.len()];
        let unanswered = |_| all(DeliveryFailure::NoAnswer);
        if self.local.epoch() == Some(*epoch) {
            let timeout_ms = deliveries
                .iter()
                .map(|delivery| delivery.message.timeout_ms)
                .max()
                .unwrap_or_default();
            // The sockets keep the timeouts, so only a late attempt needs a further timer.
            *results = match deadline.left() > Duration::from_millis(timeout_ms.into()) {
                true => self.local.deliver(deliveries).await,
                false => Box::pin(deadline.limit(self.local.deliver(deliveries)))
                    .await
                    .unwrap_or_else(unanswered),
            };
            hops::handled(trace, None, deliveries, results);
        } else if let Some(to) = GatewayPeer::of(session) {
            hops::sending(trace, deliveries, &session.gateway, "link");
            *results = deadline
                .limit(self.links.deliver((&to, None), deliveries, trace, None))
                .await
                .unwrap_or_else(unanswered);
        } else if session.attachment.is_some() {
            hops::sending(trace, deliveries, &session.gateway, "stream");
            *results = Box::pin(self.send_to_stream((*epoch, session), deliveries, terms)).await;
        } else if let Some(url) = &session.addresses.deliver_url {
            hops::sending(trace, deliveries, &session.gateway, "deliver_url");
            let (http, notices, trace) = (&self.http, &self.notices, trace.map(Arc::as_ref));
            let posts = Posts {
                http,
                notices,
                to: (*epoch, url),
                trace,
            };
            *results = deadline
                .limit(Box::pin(posts.deliver(deliveries)))
                .await
                .unwrap_or_else(unanswered);
        } else {
            *results = all(DeliveryFailure::NotSent);
        }
        for (delivery, result) in deliveries.iter().zip(results) {
            let is_whole = match delivery.is_broadcast() {
                true => result.totals.is_some(),
                false => result.receipts.len() == delivery.connections().len(),
            };
            if !is_whole {
                *result = result.failure.unwrap_or(DeliveryFailure::NoAnswer).into();
            }
            result
                .receipts
                .iter_mut()
                .for_each(|receipt| receipt.gateway = Arc::clone(&session.gateway));
        }
    }
}

/// Results of a rare path with this number of pushes, which are all unknown after the deadline.
pub(super) fn in_time(
    terms: Terms<'_>,
    count: usize,
    pushes: impl Future<Output = Batch<PushResult>>,
) -> impl Future<Output = Batch<PushResult>> {
    let results = Box::pin(terms.deadline.limit(pushes));
    async move {
        results
            .await
            .unwrap_or_else(|_| smallvec![Err(PushRefused::Timeout); count])
    }
}
