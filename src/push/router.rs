//! Router: resolves the target of a push to gateways, and sends the message there.
//!
//! *Resolve rule.* The router uses a view that is at most [`VIEW_AGE_MAX`] old. If it finds no
//! target, or a gateway answers gone or fenced or can't be reached, it reads once linearizably,
//! retries once, and then answers. During a lasting [outage](crate::view::Outage) it waits for no
//! read.
//!
//! *Order.* Pushes of one request that are for one user, or for connections of one user, are
//! resolved together and sent in order. They are retried in order, after all first attempts have
//! answered. So a later push can't overtake an earlier one that needs a new resolution: both find
//! the same connection gone.
//!
//! *Lists.* Pushes of one message to many users are also carried out together: each gateway gets
//! the message once, with all of its targets there.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt, StreamExt, stream};
use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Epoch, Revision, Session};
use switchboard_runtime::net::http::Client;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::detached::{DetachedAnswer, DetachedAsk};
use switchboard_wire::peer::{Deliver, Delivery, DeliveryReport, TargetStatus, Targets};

use crate::attempt::{Outcome, TargetAttempt, unreachable};
use crate::deliver_url::CustomGateways;
use crate::gateway_batch::{self, GatewayBatch};
use crate::gateway_search::GatewaySearch;
use crate::hops::HopLog;
use crate::key;
use crate::links::{GatewayPeer, Links, SentMessage};
use crate::request::{PushRefused, PushReport, PushRequest, Replies, Target, TargetResult};
use crate::store::MessageStore;
use crate::view::{AtRevision, FreshnessError, LINEARIZE_MAX, LocatedConnection, VIEW_AGE_MAX, View};

/// Users of a list whose detached clients are looked for at the same time.
const LOOKED_FOR_AT_ONCE: usize = 16;

/// Longest wait for a young view, once for each outage. After it, pushes go to the known targets.
const FRESH_WITHIN: Duration = Duration::from_millis(250);

/// Sockets of this process. Implementors: the deliveries of a gateway, and a directory node, which
/// has no sockets.
pub trait Local: Send + Sync + 'static {
    /// Epoch of this process's session. `None` for directory nodes, and for gateways without a
    /// session.
    fn epoch(&self) -> Option<Epoch>;

    /// Message that is in the outboxes.
    type PendingDelivery: Send;

    /// Puts messages into the outboxes of this process's sockets, in this order. After the return
    /// no later message can overtake them. Returns one value for each message.
    fn enter(&self, deliveries: Vec<Deliver>) -> impl Future<Output = Vec<Self::PendingDelivery>> + Send;

    /// Waits for the result of a message.
    fn outcome(&self, entered: Self::PendingDelivery) -> impl Future<Output = DeliveryReport> + Send;

    /// Answers a query about the detached clients of this process. `None` without sockets.
    fn detached(&self, _ask: &DetachedAsk) -> Option<DetachedAnswer> {
        None
    }

    /// As `enter`, for one message.
    fn enter_one(&self, delivery: Deliver) -> impl Future<Output = Self::PendingDelivery> + Send {
        async { self.enter(vec![delivery]).await.pop().expect("there is one answer per message") }
    }
}

/// Router that resolves targets in a view, and sends one message to each gateway.
///
/// Rarely needed futures are boxed, here and in the called functions, because each push of a batch
/// has a future of its own.
#[derive(Debug)]
pub struct Router<V, L> {
    pub(super) view: Arc<V>,
    pub(super) local: Arc<L>,
    links: Links,
    pub(super) custom: CustomGateways,
    pub(super) store: Arc<dyn MessageStore>,
    pub(super) search: Arc<GatewaySearch>,
    process: Arc<str>,
    /// Owner of the task of `search`.
    _tasks: TaskSet,
}

/// Connections of a request's target, or the reason why they are unknown.
type Resolved = Result<AtRevision<Vec<LocatedConnection>>, FreshnessError>;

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
        let custom = CustomGateways::new(http, Arc::<V>::clone(&view), Arc::clone(&process));
        let sockets = Arc::clone(&local);
        let own =
            Box::new(move |epoch, ask: &_| (sockets.epoch() == Some(epoch)).then(|| sockets.detached(ask)).flatten());
        let search = Arc::new(GatewaySearch::new(Arc::<V>::clone(&view), own, links.another(), Arc::clone(&process)));
        let tasks = TaskSet::new("search for detached clients");
        tasks.run(Arc::clone(&search).run());
        Self { view, local, links, custom, store, search, process, _tasks: tasks }
    }

    /// Store of the cluster.
    pub fn store(&self) -> &dyn MessageStore {
        &*self.store
    }

    /// Pushes a message. Returns when every target has answered, or the message has timed out.
    ///
    /// # Errors
    /// If nothing was pushed, see [`PushRefused`].
    pub async fn push(&self, request: PushRequest) -> Result<PushReport, PushRefused> {
        let is_stale = !self.freshen(std::slice::from_ref(&request)).await;
        match request.needs_store(&*self.view) {
            true => only(Box::pin(self.store_and_route(vec![request])).await),
            false => self.route(&request, is_stale).await,
        }
    }

    /// Pushes messages in order, with one result for each request. Messages for the same connection
    /// arrive there in this order.
    pub async fn push_many(&self, requests: Vec<PushRequest>) -> Vec<Result<PushReport, PushRefused>> {
        let is_stale = !self.freshen(&requests).await;
        match requests.iter().any(|request| request.needs_store(&*self.view)) {
            true => Box::pin(self.store_and_route(requests)).await,
            false => self.route_many(requests, is_stale).await,
        }
    }

    pub(super) async fn route(&self, request: &PushRequest, is_stale: bool) -> Result<PushReport, PushRefused> {
        let pushed = match request.target.is_many() {
            true => only(Box::pin(self.broadcast(std::slice::from_ref(request))).await),
            false => self.push_alone(request).await,
        };
        pushed.map(|pushed| PushReport { ack: request.message.ack, is_stale: is_stale || pushed.is_stale, ..pushed })
    }

    pub(super) async fn route_many(
        &self,
        requests: Vec<PushRequest>,
        is_stale: bool,
    ) -> Vec<Result<PushReport, PushRefused>> {
        let acks: Vec<_> = requests.iter().map(|request| request.message.ack).collect();
        let pushed = self.push_in_order(requests).await.into_iter().zip(acks);
        pushed
            .map(|(pushed, ack)| {
                pushed.map(|pushed| PushReport { ack, is_stale: is_stale || pushed.is_stale, ..pushed })
            })
            .collect()
    }

    /// Waits until the view shows every client that is confirmed by now. Returns `false` if no
    /// majority answers.
    pub(super) async fn freshen(&self, requests: &[PushRequest]) -> bool {
        if requests.iter().all(|request| request.is_cached) {
            return true;
        }
        self.view.reachability().note_push();
        let is_young = self.view.staleness().is_some_and(|age| age <= VIEW_AGE_MAX);
        if (is_young && !self.skips_a_gateway(requests)) || self.view.refresh(FRESH_WITHIN).await.is_ok() {
            return true;
        }
        let labels = [("process", Arc::clone(&self.process))];
        metrics::counter!("switchboard_push_stale_total", &labels).increment(requests.len() as u64);
        false
    }

    async fn push_in_order(&self, requests: Vec<PushRequest>) -> Vec<Result<PushReport, PushRefused>> {
        if !requests.iter().any(|request| request.target.is_many()) {
            return self.push_to_users(requests).await;
        }
        // A broadcast may reach any connection, so later pushes wait for it.
        let mut answers = Vec::with_capacity(requests.len());
        for run in requests.chunk_by(|one, next| one.target.is_many() == next.target.is_many()) {
            answers.extend(match run[0].target.is_many() {
                true => self.broadcast(run).await,
                false => self.push_to_users(run.to_vec()).await,
            });
        }
        answers
    }

    /// As `push_many`, without broadcasts.
    async fn push_to_users(&self, requests: Vec<PushRequest>) -> Vec<Result<PushReport, PushRefused>> {
        if is_list(&requests) {
            return self.push_together(&requests).await;
        }
        let owners = self.owners(&requests).await;
        let subject = |position: &usize| owners.get(&requests[*position].target).unwrap_or(&requests[*position].target);
        let mut positions: Vec<usize> = (0..requests.len()).collect();
        positions.sort_by_key(subject);
        let requests = &requests;
        let pushed = positions.chunk_by(|one, next| subject(one) == subject(next)).map(|group| async move {
            match group {
                [position] => vec![self.push_alone(&requests[*position]).await],
                _ => {
                    let group: Vec<PushRequest> = group.iter().map(|position| requests[*position].clone()).collect();
                    Box::pin(self.push_together(&group)).await
                }
            }
        });
        let pushed = join_all(pushed.collect::<Vec<_>>()).await;
        let mut answers: Vec<_> = positions.iter().zip(pushed.into_iter().flatten()).collect();
        answers.sort_unstable_by_key(|(position, _)| *position);
        answers.into_iter().map(|(_, answer)| answer).collect()
    }

    /// Users of the target connections, needed only if some requests are for users: a push to a user
    /// also reaches that user's connections, and has to keep its order with pushes to these.
    async fn owners(&self, requests: &[PushRequest]) -> BTreeMap<Target, Target> {
        let is_user = |request: &&PushRequest| matches!(request.target, Target::User(_));
        let mut owners = BTreeMap::new();
        let mut is_confirmed = !requests.iter().any(|request| is_user(&request));
        if is_confirmed {
            return owners;
        }
        for PushRequest { target, .. } in requests.iter().filter(|request| !is_user(request)) {
            let mut found = self.resolve(target).await;
            if !is_confirmed && !found.as_ref().is_ok_and(|at| !at.value.is_empty()) {
                // A connection that was welcomed a moment ago may be missing in this view, and
                // appear before the next lookup.
                is_confirmed = true;
                if self.view.refresh(LINEARIZE_MAX).await.is_ok() {
                    found = self.resolve(target).await;
                }
            }
            let owner = found.ok().and_then(|at| Some(Arc::clone(&at.value.first()?.connection.user)));
            owners.extend(owner.map(|user| (target.clone(), Target::User(user))));
        }
        owners
    }

    /// Carries out pushes for one user, for one connection, or of one message for a list of users.
    async fn push_together(&self, requests: &[PushRequest]) -> Vec<Result<PushReport, PushRefused>> {
        let at = self.resolve_all(requests).await;
        let first = self.attempt(requests.iter().zip(&at).map(|(request, at)| targets_of(request, at))).await;
        self.finish(requests, &at, first).await
    }

    /// Like [`Self::push_together`], for one request. Most pushes go to one gateway and arrive, and
    /// these need no lists.
    async fn push_alone(&self, request: &PushRequest) -> Result<PushReport, PushRefused> {
        // The large future ends before the wait, so the next push of a batch reuses its memory.
        let (at, answer) = Box::pin(self.start_alone(request)).await;
        let tried = answer.await;
        if let (Ok(at), true) = (&at, tried.iter().all(|(_, outcome)| has_arrived(*outcome)) && !tried.is_empty())
            && !self.has_departed(request, at.revision)
        {
            let mut report = pushed(at.revision, tried);
            request.replies.conclude(&mut report);
            return Ok(report);
        }
        only(Box::pin(self.finish(std::slice::from_ref(request), &[at], vec![tried])).await)
    }

    /// Resolves one request and sends its message. The returned future has the answers.
    async fn start_alone<'a>(&'a self, request: &'a PushRequest) -> (Resolved, BoxFuture<'a, Vec<TargetAttempt>>) {
        let at = self.resolve(&request.target).await;
        let (_, resolved, targets) = targets_of(request, &at);
        if targets.first().is_some_and(|first| targets.iter().all(|of| of.id.epoch == first.id.epoch)) {
            return (at, self.start(request, resolved, targets).await);
        }
        (at, Box::pin(self.attempt([(request, resolved, targets)].into_iter()).map(only)))
    }

    /// Turns the first attempts into answers, after a retry and a search for detached clients where
    /// these are needed.
    async fn finish(
        &self,
        requests: &[PushRequest],
        at: &[Resolved],
        first: Vec<Vec<TargetAttempt>>,
    ) -> Vec<Result<PushReport, PushRefused>> {
        let mut answers = match at.iter().zip(&first).all(|(at, tried)| at.is_err() || is_settled(tried)) {
            true => {
                requests.iter().zip(at).zip(first).map(|((request, at), tried)| conclude(request, at, tried)).collect()
            }
            false => Box::pin(self.retry(requests, at, first)).await,
        };
        if requests.iter().zip(&answers).any(|(request, answer)| self.may_miss_detached(request, answer)) {
            // Messages for one client have to keep their order.
            let at_once = if is_list(requests) { LOOKED_FOR_AT_ONCE } else { 1 };
            let mut kept = Vec::with_capacity(requests.len());
            for (request, answer) in requests.iter().zip(answers) {
                kept.push(self.keep(request, answer).boxed());
            }
            answers = stream::iter(kept).buffered(at_once).collect().await;
        }
        for (request, answer) in requests.iter().zip(&mut answers) {
            if let Ok(pushed) = answer {
                request.replies.conclude(pushed);
            }
        }
        answers
    }

    /// Reads linearizably, and sends the messages again to targets that did not get them.
    async fn retry(
        &self,
        requests: &[PushRequest],
        before: &[Resolved],
        first: Vec<Vec<TargetAttempt>>,
    ) -> Vec<Result<PushReport, PushRefused>> {
        self.count_reresolve(reason(&first));
        let confirmed = match self.view.refresh(LINEARIZE_MAX).await {
            Ok(()) => Ok(self.resolve_all(requests).await),
            Err(stale) => Err(stale),
        };
        let at = |position: usize| match &confirmed {
            Ok(at) => at[position].as_ref().map_err(|stale| *stale),
            Err(stale) => Err(*stale),
        };
        let again = requests.iter().zip(&first).enumerate().map(|(position, (request, tried))| {
            let settled =
                |id: ConnectionId| tried.iter().any(|(found, outcome)| found.id == id && !wants_retry(*outcome));
            let Ok(at) = at(position) else { return (request, 0, Vec::new()) };
            let wanted = request.select(&at.value).into_iter().filter(|found| !settled(found.id));
            (request, at.revision, wanted.collect())
        });
        let second = self.attempt(again).await;
        let answers = requests.iter().zip(first.into_iter().zip(second)).enumerate();
        answers
            .map(|(position, (request, (first, second)))| {
                let at = match at(position) {
                    Ok(at) => at,
                    Err(stale) => return conclude_unconfirmed(request, &before[position], first, stale),
                };
                // A target that was not reached at first, and does not exist any more, was none.
                let mut tried: Vec<TargetAttempt> =
                    first.into_iter().filter(|(_, outcome)| !wants_retry(*outcome)).collect();
                tried.extend(second);
                conclude_at(request, at, tried)
            })
            .collect()
    }

    pub(super) fn count_reresolve(&self, reason: &'static str) {
        let labels = [("process", Arc::clone(&self.process)), ("reason", reason.into())];
        metrics::counter!("switchboard_push_reresolve_total", &labels).increment(1);
    }

    /// Resolves the target of each request, and each target once.
    async fn resolve_all(&self, requests: &[PushRequest]) -> Vec<Resolved> {
        if is_list(requests) {
            return self.resolve_list(requests).await;
        }
        let mut resolved: BTreeMap<&Target, Resolved> = BTreeMap::new();
        for PushRequest { target, .. } in requests {
            if !resolved.contains_key(target) {
                resolved.insert(target, self.resolve(target).await);
            }
        }
        requests.iter().map(|request| resolved[&request.target].clone()).collect()
    }

    /// Resolves all users of a list at once.
    async fn resolve_list(&self, requests: &[PushRequest]) -> Vec<Resolved> {
        let users = requests.iter().filter_map(|request| match &request.target {
            Target::User(user) => Some(&**user),
            _ => None,
        });
        let users: Vec<&str> = users.collect();
        match self.view.users(&users).await {
            Ok(found) => found.into_iter().map(Ok).collect(),
            // Some users are not in memory, and no node can be asked for them. The others are still
            // known.
            Err(stale) => {
                let known = |user: &&str| self.view.user(user).now_or_never().unwrap_or(Err(stale));
                users.iter().map(known).collect()
            }
        }
    }

    pub(super) async fn resolve(&self, target: &Target) -> Resolved {
        match target {
            Target::User(user) => self.view.user(user).await,
            Target::Connection(id) => {
                let AtRevision { value, revision } = self.view.connection(*id).await?;
                Ok(AtRevision { value: value.into_iter().collect(), revision })
            }
            Target::Topic(_) | Target::All => unreachable!("what goes to many is not resolved to connections"),
        }
    }

    /// Sends each message to its targets, one copy for each gateway, and waits for all answers.
    /// Each gateway gets its messages in order, and none waits for another gateway.
    pub(super) async fn attempt<'o>(
        &self,
        requests: impl Iterator<Item = (&'o PushRequest, Revision, Vec<LocatedConnection>)>,
    ) -> Vec<Vec<TargetAttempt>> {
        let mut lanes: BTreeMap<Epoch, Vec<GatewayBatch<'_>>> = BTreeMap::new();
        let mut count = 0;
        for (position, (request, resolved, targets)) in requests.enumerate() {
            for group in by_gateway(targets) {
                gateway_batch::add(lanes.entry(group[0].id.epoch).or_default(), position, request, resolved, group);
            }
            count = position + 1;
        }
        let lanes = lanes.into_values().map(|lane| async move {
            let mut answers = Vec::new();
            for GatewayBatch { request, resolved, targets, shares } in lane {
                let answer = self.start(request, resolved, targets).await;
                answers.push(async move { (shares, answer.await) });
            }
            join_all(answers).await
        });
        let mut tried = vec![Vec::new(); count];
        for (shares, of_batch) in join_all(lanes).await.into_iter().flatten() {
            let mut of_batch = of_batch.into_iter();
            for (position, targets) in shares {
                tried[position].extend(of_batch.by_ref().take(targets));
            }
        }
        tried
    }

    /// Sends one message to one gateway. The returned future has the answer. After the return no
    /// later message can overtake this one.
    async fn start(
        &self,
        request: &PushRequest,
        resolved: Revision,
        group: Vec<LocatedConnection>,
    ) -> BoxFuture<'_, Vec<TargetAttempt>> {
        let (message, answers) = (&request.message, request.replies.clone());
        let session = Arc::clone(&group[0].session);
        let targets: Vec<ConnectionId> = group.iter().map(|found| found.id).collect();
        let here = self.local.epoch() == Some(targets[0].epoch);
        let delivery = Deliver { id: 0, message: Arc::clone(message), targets: Targets::Each(targets), resolved };
        if here {
            let (entered, log) = (self.local.enter_one(delivery).await, HopLog::of(request));
            return Box::pin(async move {
                let report = self.local.outcome(entered).await;
                log.handled(None, &report.delivery);
                known_or_not(group, Some(report), &answers)
            });
        }
        if let (None, Some(url)) = (&session.addresses.peer, &session.addresses.deliver_url) {
            HopLog::of(request).sending(&session.gateway, "deliver_url");
            // Requests by HTTP may overtake each other, and only the answer proves that a request
            // has arrived.
            let tried = Box::pin(self.custom.deliver(url, request, group)).await;
            return Box::pin(std::future::ready(tried));
        }
        match self.send_to(&session, delivery, request).await {
            Some(sent) => Box::pin(async move { known_or_not(group, sent.outcome().await, &answers) }),
            None => Box::pin(async move { unreachable(group) }),
        }
    }

    /// Sends a message to a gateway over its link. After the return no later message can overtake
    /// it. `None` if it was not sent.
    pub(super) async fn send_to(
        &self,
        session: &Session,
        delivery: Deliver,
        request: &PushRequest,
    ) -> Option<SentMessage> {
        let to = GatewayPeer::of(session)?;
        HopLog::of(request).sending(&session.gateway, "link");
        // A gateway that does not read fills its link. A message that gets no room there before its
        // time-out was not sent.
        let room = Duration::from_millis(delivery.message.timeout_ms.into());
        Deadline::after(room).limit(self.links.send(&to, delivery, request.trace.as_ref())).await.ok().flatten()
    }
}

/// Answer to a single order.
fn only<T>(mut answers: Vec<T>) -> T {
    answers.pop().expect("there is one answer per order")
}

/// Request with the revision of its resolution and its targets.
fn targets_of<'o>(request: &'o PushRequest, at: &Resolved) -> (&'o PushRequest, Revision, Vec<LocatedConnection>) {
    at.as_ref().map_or((request, 0, Vec::new()), |at| (request, at.revision, request.select(&at.value)))
}

fn has_arrived(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Status(TargetStatus::Written | TargetStatus::Acked))
}

/// Groups targets by session. The sessions may come in any order; the targets keep theirs.
fn by_gateway(mut targets: Vec<LocatedConnection>) -> impl Iterator<Item = Vec<LocatedConnection>> {
    targets.sort_by_key(|found| found.id.epoch);
    std::iter::from_fn(move || {
        let epoch = targets.first()?.id.epoch;
        let others = targets.split_off(targets.partition_point(|found| found.id.epoch == epoch));
        Some(std::mem::replace(&mut targets, others))
    })
}

/// Whether all requests are for users, and have the same message.
fn is_list(requests: &[PushRequest]) -> bool {
    let is_part = |request: &PushRequest| {
        matches!(request.target, Target::User(_)) && Arc::ptr_eq(&request.message, &requests[0].message)
    };
    requests.len() > 1 && requests.iter().all(is_part)
}

fn known_or_not(
    group: Vec<LocatedConnection>,
    report: Option<DeliveryReport>,
    answers: &Replies,
) -> Vec<TargetAttempt> {
    if let Some(DeliveryReport { delivery, reply_errors }) = &report {
        let replies = if let Delivery::Replied { replies, .. } = delivery { &replies[..] } else { &[] };
        let replies = replies.iter().map(|(target, reply)| (*target, Ok(Arc::clone(reply))));
        for (target, reply) in replies.chain(reply_errors.listed.iter().map(|(target, error)| (*target, Err(*error)))) {
            if let Some(found) = group.get(target as usize) {
                answers.add(found.id, reply);
            }
        }
    }
    let all = |outcome| move |found| (found, outcome);
    match report.map(|report| report.delivery.without_replies()) {
        Some(delivery) if key::is_refusal(&delivery) => group.into_iter().map(all(Outcome::KeyReused)).collect(),
        Some(Delivery::Each(statuses)) if statuses.len() == group.len() => {
            group.into_iter().zip(statuses.into_iter().map(Outcome::Status)).collect()
        }
        // An answer to another request counts as none.
        Some(_) | None => group.into_iter().map(all(Outcome::Unknown)).collect(),
    }
}

/// Whether a retry makes sense: nothing was written, and a newer read may find the target
/// elsewhere. A silent gateway may have written the message, so it is not asked again.
fn wants_retry(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Status(TargetStatus::Gone | TargetStatus::Fenced | TargetStatus::Unreachable))
}

fn is_settled(tried: &[TargetAttempt]) -> bool {
    !tried.is_empty() && !tried.iter().any(|(_, outcome)| wants_retry(*outcome))
}

/// Reason of a repeated resolution, for the metric.
fn reason(first: &[Vec<TargetAttempt>]) -> &'static str {
    match first.iter().flatten().find(|(_, outcome)| wants_retry(*outcome)) {
        Some((_, Outcome::Status(TargetStatus::Gone))) => "gone",
        Some((_, Outcome::Status(TargetStatus::Fenced))) => "fenced",
        Some(_) => "unreachable",
        None => "miss",
    }
}

fn conclude(request: &PushRequest, at: &Resolved, tried: Vec<TargetAttempt>) -> Result<PushReport, PushRefused> {
    match at {
        Ok(at) => conclude_at(request, at, tried),
        Err(stale) => Err(PushRefused::Unavailable(*stale)),
    }
}

/// Result after a reliable resolution: every target took the message, or the view was linearizable.
fn conclude_at(
    request: &PushRequest,
    at: &AtRevision<Vec<LocatedConnection>>,
    tried: Vec<TargetAttempt>,
) -> Result<PushReport, PushRefused> {
    if tried.is_empty() {
        if let Some(epoch) = request.other_epoch(&at.value) {
            return Err(PushRefused::Fenced { epoch });
        }
        if request.is_offline(&at.value) {
            return Err(PushRefused::Offline { as_of: at.revision, queued: 0, is_stale: false });
        }
    } else if tried.iter().any(|(_, outcome)| *outcome == Outcome::KeyReused) {
        let partly = tried.iter().any(|(_, outcome)| *outcome != Outcome::KeyReused && !wants_retry(*outcome));
        return Err(PushRefused::KeyReused { partly });
    } else if tried.iter().all(|(_, outcome)| *outcome == Outcome::Unknown) {
        return Err(PushRefused::Timeout);
    }
    Ok(pushed(at.revision, tried))
}

/// Result if the second resolution failed. It contains what is known, but never `Offline`. `Fenced`
/// stays, because the gateway itself has said so and has written nothing.
fn conclude_unconfirmed(
    request: &PushRequest,
    at: &Resolved,
    tried: Vec<TargetAttempt>,
    stale: FreshnessError,
) -> Result<PushReport, PushRefused> {
    let is_fenced = |outcome: Outcome| outcome == Outcome::Status(TargetStatus::Fenced);
    if tried.iter().all(|(_, outcome)| wants_retry(*outcome) && !is_fenced(*outcome)) {
        return Err(PushRefused::Unavailable(stale));
    }
    conclude(request, at, tried)
}

fn pushed(revision: Revision, tried: Vec<TargetAttempt>) -> PushReport {
    let results = tried.into_iter().map(|(found, outcome)| TargetResult {
        id: found.id,
        gateway: Arc::clone(&found.session.gateway),
        status: outcome.status(),
        reply: None,
    });
    PushReport { revision, results: results.collect(), ..PushReport::default() }
}
