//! Router: takes the pushes of one request as a unit, and gives each gateway its part of them in
//! one frame. A single push is a batch of one.
//!
//! The router uses a view that is at most [`VIEW_AGE_MAX`] old. `named` finds the connections of
//! users, and `broadcast` the gateways of topics. During a lasting [outage](crate::view::Outage)
//! neither waits for a read.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use smallvec::smallvec;
use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Epoch, Session};
use switchboard_runtime::net::http::Client;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::call::{Call, CallOutcome, Obstacle};
use switchboard_wire::delivery::{Delivery, DeliveryResult, SmallList};
use switchboard_wire::detached::{DetachedAnswer, DetachedAsk};
use switchboard_wire::peer::MissedPushes;
use switchboard_wire::trace::Trace;

use crate::call_links::CallLinks;
use crate::carrier::Carrier;
use crate::early_results::OnEarlyResults;
use crate::links::{Links, QueryLinks};
use crate::order::{LinePlace, Run};
use crate::reattachments::Reattachments;
use crate::recovery::backlog::MissedNotices;
use crate::recovery::gateway_search::GatewaySearch;
use crate::request::{PushRefused, PushRequest, PushResult};
use crate::storage::store::{MessageStore, STORE_TIMEOUT};
use crate::view::{VIEW_AGE_MAX, View};

/// Longest wait for a young view, once for each outage. After it, pushes go to the known targets.
pub(super) const FRESH_WITHIN: Duration = Duration::from_millis(250);

/// Time for resolving the targets, twice in the worst case, beside the timeout of the messages.
/// After both, the result is unknown.
const RESOLVE_WITHIN: Duration = Duration::from_secs(5);

/// Sockets of this process. Implementors: the deliveries of a gateway, and a directory node, which
/// has no sockets.
pub trait Local: Send + Sync + 'static {
    /// Epoch of this process's session. `None` for directory nodes, and for gateways without a
    /// session.
    fn epoch(&self) -> Option<Epoch>;

    /// Delivers messages in order, with one result for each. Calls `entered` as soon as no later
    /// message can overtake them.
    fn deliver(
        &self,
        deliveries: &[Delivery],
        entered: impl FnOnce() + Send,
        on_early: OnEarlyResults<'_>,
    ) -> impl Future<Output = SmallList<DeliveryResult>> + Send;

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
    pub(super) queries: QueryLinks,
    /// Client for pushes to custom gateways.
    pub(super) http: Client,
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
    pub(super) deliveries: SmallList<Delivery>,
    /// Position of the push in the batch, for each named connection and each broadcast.
    pub(super) positions: SmallList<usize>,
    /// One result for each delivery, once they are sent.
    pub(super) results: SmallList<DeliveryResult>,
    /// Place in the line of a sequence, until the deliveries are sent.
    pub(super) place: Option<LinePlace>,
}

impl GatewayBatch {
    /// Finds or adds the part of a session in a list that is ordered by epoch.
    pub(super) fn of<'a>(
        all: &'a mut SmallList<Self>,
        epoch: Epoch,
        session: &Arc<Session>,
    ) -> &'a mut Self {
        let index = all.partition_point(|batch| batch.epoch < epoch);
        if all.get(index).is_none_or(|batch| batch.epoch != epoch) {
            let empty = Self {
                epoch,
                session: Arc::clone(session),
                deliveries: SmallList::new(),
                positions: SmallList::new(),
                results: SmallList::new(),
                place: None,
            };
            all.insert(index, empty);
        }

        &mut all[index]
    }
}

/// Facts that all pushes of a request share.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchContext<'a> {
    pub(super) trace: Option<&'a Arc<Trace>>,
    /// End of all waits that the timeouts of the messages do not limit.
    pub(super) deadline: Deadline,
    /// Run of a sequence that the pushes form.
    pub(super) run: Option<&'a Run<'a>>,
}

impl<'a> BatchContext<'a> {
    /// Context of at least one push that begins now.
    pub(super) fn of(requests: &'a [PushRequest], run: Option<&'a Run<'a>>) -> Self {
        let timeouts = requests.iter().map(|request| request.message.timeout_ms);
        let timeout = Duration::from_millis(timeouts.max().unwrap_or_default().into());
        Self {
            trace: requests[0].trace.as_ref(),
            deadline: Deadline::after(timeout + RESOLVE_WITHIN),
            run,
        }
    }

    /// The same context for another run of a burst.
    pub(super) fn with_run(self, run: &'a Run<'a>) -> Self {
        Self {
            run: Some(run),
            ..self
        }
    }

    /// Gives each part its place in its line, and lets the next run start. No await lies between
    /// the parts, so no later run gets ahead in any line.
    pub(super) fn join_lines(self, batches: &mut [GatewayBatch]) {
        let Some(run) = self.run else {
            return;
        };

        for batch in batches {
            batch.place = Some(run.join_line(batch.epoch, &batch.deliveries));
        }
        run.let_next_start();
    }

    /// Whether the order allows an attempt at a connection, or with `None` a broadcast.
    pub(super) fn may_reach(self, receiver: Option<ConnectionId>) -> bool {
        self.run.is_none_or(|run| run.may_reach(receiver))
    }

    /// Whether a linearizable read has confirmed the view since the pushes began.
    pub(super) fn is_confirmed(self) -> bool {
        self.run.is_some_and(Run::is_confirmed)
    }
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
        let call_links = CallLinks::new(&links);
        let call_http = http.clone().without_attempt_limit();
        let notices = MissedNotices::new(
            http.clone(),
            links.separate_query_links(),
            Arc::<V>::clone(&view),
            Arc::clone(&process),
        );
        let reattachments = Reattachments::default();

        let sockets = Arc::clone(&local);
        let own = Box::new(move |epoch, ask: &_| {
            if sockets.epoch() != Some(epoch) {
                return None;
            }
            sockets.detached(ask)
        });
        let search = Arc::new(GatewaySearch::new(
            Arc::<V>::clone(&view),
            own,
            links.separate_query_links(),
            Arc::clone(&process),
        ));
        let tasks = TaskSet::new("search for detached clients");
        tasks.run(Arc::clone(&search).run());

        Self {
            view,
            local,
            queries: links.separate_query_links(),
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

    /// Has a custom gateway told of pushes that their sender has given up.
    pub fn tell_missed(&self, epoch: Epoch, missed: MissedPushes) {
        self.notices.add_reported(epoch, missed);
    }

    /// Pushes messages, with one result for each request. Messages for the same connection arrive
    /// there in this order. Returns when every target has answered, or its message has timed out.
    pub async fn push(&self, requests: &[PushRequest]) -> SmallList<PushResult> {
        if requests.is_empty() {
            return SmallList::new();
        }
        if !self.is_one_run(requests) {
            return Box::pin(self.push_in_runs(requests)).await;
        }

        let context = BatchContext::of(requests, None);
        let is_stale = !self.freshen(requests.iter()).await;
        let needs_store = requests
            .iter()
            .any(|request| request.needs_store(&*self.view));
        if !needs_store {
            return self.route(requests, context, is_stale).await;
        }

        // An append waits for the election of a leader.
        let context = BatchContext {
            deadline: context.deadline.extended(STORE_TIMEOUT),
            ..context
        };
        in_time(
            context,
            requests.len(),
            self.store_and_route(requests, context),
        )
        .await
    }

    /// Finds the receivers of one run, and sends it to them.
    pub(super) async fn route(
        &self,
        requests: &[PushRequest],
        context: BatchContext<'_>,
        is_stale: bool,
    ) -> SmallList<PushResult> {
        let count = requests.len();
        // All pushes of a run have the same kind of target.
        let mut results = match requests.first().map(|request| &request.target) {
            None => SmallList::new(),
            Some(target) if target.is_for_processes() => {
                let mut results: SmallList<_> = smallvec![Err(PushRefused::Timeout); count];
                let collect = |finished: SmallList<_>| {
                    for (position, result) in finished {
                        results[position] = result;
                    }
                };
                Box::pin(self.push_to_processes(requests, context, is_stale, collect)).await;
                results
            }
            Some(target) if target.is_broadcast() => {
                in_time(context, count, self.broadcast(requests, context)).await
            }
            Some(_) => self.push_to_named(requests, context).await,
        };

        for (request, result) in requests.iter().zip(&mut results) {
            complete_report(result, request, is_stale);
        }
        results
    }

    /// Waits until the view shows every client that is confirmed by now. Returns `false` if no
    /// majority answers.
    pub(super) async fn freshen<'r>(
        &self,
        requests: impl ExactSizeIterator<Item = &'r PushRequest> + Clone,
    ) -> bool {
        // A push to processes has no second attempt that could make up for an old view.
        let takes_any_view =
            |request: &PushRequest| request.is_cached && !request.target.is_for_processes();
        if requests.clone().all(takes_any_view) {
            return true;
        }

        let is_in_doubt = requests.clone().any(|one| self.skips_a_receiver(one));
        if self.freshen_view(is_in_doubt).await {
            return true;
        }

        let labels = [("process", Arc::clone(&self.process))];
        metrics::counter!("switchboard_push_stale_total", &labels).increment(requests.len() as u64);
        false
    }

    /// Reads linearizably before the first attempt, because a push has found nobody, and later
    /// pushes would overtake its second attempt. Returns `false` if no majority answers.
    pub(super) async fn confirm_miss(&self, context: BatchContext<'_>) -> bool {
        self.count_reresolve("miss");
        let read = async { self.view.refresh(FRESH_WITHIN).await.is_ok() };
        match context.run {
            Some(run) => run.confirm(read).await,
            None => read.await,
        }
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
}

/// Adds the facts to a report that no gateway knows.
pub(super) fn complete_report(result: &mut PushResult, request: &PushRequest, is_stale: bool) {
    if let Ok(report) = result {
        report.ack = request.message.ack;
        report.is_stale |= is_stale;
    }
}

/// Results of a rare path with this number of pushes, which are all unknown after the deadline.
pub(super) fn in_time(
    context: BatchContext<'_>,
    count: usize,
    pushes: impl Future<Output = SmallList<PushResult>>,
) -> impl Future<Output = SmallList<PushResult>> {
    // The box is made outside of the returned future, which then holds only the pointer.
    let results = Box::pin(context.deadline.limit(pushes));
    async move {
        results
            .await
            .unwrap_or_else(|_| smallvec![Err(PushRefused::Timeout); count])
    }
}
