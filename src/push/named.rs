//! Pushes to users and to connections: one resolution for the batch, and one frame for each
//! gateway. Only the pushes that fail take further steps.
//!
//! *Resolve rule.* If a push finds no target, or a gateway answers gone or fenced or can't be
//! reached, the router reads once linearizably, retries once, and then answers.
//!
//! *Order.* All pushes for one connection see the same resolution, and are retried in order, after
//! all first attempts have answered. So a later push can't overtake an earlier one that needs a new
//! resolution: all pushes to a receiver take part in its retry. Between the runs of a sequence,
//! the package's `order` decides.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, TryFutureExt, stream};
use smallvec::smallvec;
use switchboard_directory::ConnectionId;
use switchboard_wire::delivery::{
    CONNECTIONS_MAX, Delivery, DeliveryFailure, DeliveryResult, Receipt, Recipients, SmallList,
};
use switchboard_wire::peer::{TargetStatus, Who};

use crate::request::{PushRefused, PushReport, PushRequest, PushResult, Target};
use crate::router::{BatchContext, GatewayBatch, Local, Router};
use crate::view::{AtRevision, Endpoint, Endpoints, FreshnessError, LINEARIZE_MAX, View};

/// Users of a list whose detached clients are looked for at the same time. Each gets a copy of the
/// message.
const SEARCHES_AT_ONCE: usize = 16;

/// Connections of a target, or the reason why they are unknown.
type Resolution = Result<Endpoints, FreshnessError>;

/// Push on its way.
#[derive(Debug)]
pub(super) struct Attempt<'r> {
    request: &'r PushRequest,
    resolution: Resolution,
    /// Whether a linearizable read came before the resolution.
    is_confirmed: bool,
    pub(super) receipts: SmallList<Receipt>,
    /// Receipts of the first attempt that this one is to replace.
    failed: Vec<Receipt>,
    /// Receipts whose gateway has not answered.
    unanswered: usize,
    /// Result that no receipt changes.
    pub(super) refusal: Option<PushRefused>,
}

impl<V: View, L: Local> Router<V, L> {
    /// Carries out pushes that are no broadcasts.
    pub(super) async fn push_to_named(
        &self,
        requests: &[PushRequest],
        context: BatchContext<'_>,
    ) -> SmallList<PushResult> {
        let mut attempts = self.begin_named(requests, context).await;
        self.attempt(&mut attempts, context).await;
        self.finish_named(requests, &mut attempts, context).await
    }

    /// Prepares the first attempts. In a sequence, a linearizable read comes before any miss.
    pub(super) async fn begin_named<'r>(
        &self,
        requests: &'r [PushRequest],
        context: BatchContext<'_>,
    ) -> SmallList<Attempt<'r>> {
        let attempts = self.first_attempts(requests, context).await;
        if context.run.is_some()
            && attempts.iter().any(Attempt::needs_confirmation)
            && Box::pin(self.confirm_miss(context)).await
        {
            return Box::pin(self.first_attempts(requests, context)).await;
        }
        attempts
    }

    /// Result of a push that all of its targets have taken, so that it needs no further step.
    pub(super) fn conclude_at_once(&self, attempt: &mut Attempt<'_>) -> Option<PushResult> {
        let revision = attempt.resolution.as_ref().ok()?.revision;
        let is_final = !attempt.receipts.is_empty()
            && attempt.receipts.iter().all(Receipt::has_arrived)
            && !self.has_former_connections(attempt.request, revision);
        is_final.then(|| attempt.conclude())
    }

    /// Takes the further steps that the receipts of the first attempts call for.
    pub(super) async fn finish_named(
        &self,
        requests: &[PushRequest],
        attempts: &mut [Attempt<'_>],
        context: BatchContext<'_>,
    ) -> SmallList<PushResult> {
        if attempts.iter().any(Attempt::needs_retry) {
            Box::pin(self.retry(requests, attempts, context)).await;
        }

        let mut results: SmallList<_> = attempts.iter_mut().map(Attempt::conclude).collect();

        let may_miss =
            |position: &usize| self.may_miss_detached(&requests[*position], &results[*position]);
        let unsettled: Vec<usize> = (0..requests.len()).filter(may_miss).collect();
        if !unsettled.is_empty() {
            Box::pin(self.reach_all_detached(requests, unsettled, &mut results, context)).await;
        }
        results
    }

    /// Finds the connections of each push.
    async fn first_attempts<'r>(
        &self,
        requests: &'r [PushRequest],
        context: BatchContext<'_>,
    ) -> SmallList<Attempt<'r>> {
        let is_confirmed = context.is_confirmed();
        let attempt = |(request, resolution)| Attempt {
            is_confirmed,
            ..Attempt::new(request, resolution)
        };

        let targets = || requests.iter().map(|request| &request.target);
        if let Some(all) = self.view.endpoints(&mut targets().filter_map(Target::who)) {
            let all = all.into_iter().map(Ok);
            return requests.iter().zip(all).map(attempt).collect();
        }

        let lookup = self.look_up(targets().collect(), is_confirmed);
        let all = Box::pin(context.deadline.limit(lookup)).await;
        let all = all.unwrap_or_else(|_| vec![Err(FreshnessError::Timeout); requests.len()]);
        requests.iter().zip(all).map(attempt).collect()
    }

    /// Resolves targets of which some are not in memory, each once. Connections come first, so that
    /// no push to a user finds a connection that a push to the connection has missed.
    async fn look_up(&self, targets: Vec<&Target>, is_confirmed: bool) -> Vec<Resolution> {
        let mut users = Vec::new();
        let mut found = BTreeMap::new();
        for target in &targets {
            if let Target::User(user) = target {
                users.push(&**user);
            } else {
                // `resolve_missing` replaces this placeholder.
                found.insert(*target, Err(FreshnessError::Timeout));
            }
        }
        users.sort_unstable();
        users.dedup();

        self.resolve_missing(&mut found).await;
        // A connection that was welcomed a moment ago may appear before the next lookup.
        let is_exact = is_confirmed || users.is_empty() || found.values().all(has_endpoints);
        if !is_exact && self.view.refresh(LINEARIZE_MAX).await.is_ok() {
            self.resolve_missing(&mut found).await;
        }

        let of_users = self.look_up_users(&users).await;
        let resolution = |target: &&Target| match target {
            Target::User(user) => of_users[users.partition_point(|other| *other < &**user)].clone(),
            _ => found[target].clone(),
        };
        targets.iter().map(resolution).collect()
    }

    async fn look_up_users(&self, users: &[&str]) -> Vec<Resolution> {
        match self.view.users(users).await {
            Ok(all) => all.into_iter().map(|at| Ok(at.endpoints())).collect(),
            // One user has too many connections for an answer.
            Err(FreshnessError::TooMany) if users.len() > 1 => {
                join_all(
                    users
                        .iter()
                        .map(|user| self.view.user(user).map_ok(AtRevision::endpoints)),
                )
                .await
            }
            // No node can be asked, but the users in memory are still known.
            Err(stale) => {
                let from_memory = |user: &&str| {
                    let found = self.view.user(user).now_or_never();
                    found.unwrap_or(Err(stale)).map(AtRevision::endpoints)
                };
                users.iter().map(from_memory).collect()
            }
        }
    }

    async fn resolve_missing(&self, found: &mut BTreeMap<&Target, Resolution>) {
        let mut lookups = Vec::new();
        for (target, resolution) in found {
            if !has_endpoints(resolution) {
                lookups.push(async move { *resolution = self.resolve(target).await });
            }
        }
        join_all(lookups).await;
    }

    pub(super) async fn resolve(&self, target: &Target) -> Resolution {
        match target.who() {
            Some(Who::User(user)) => self.view.user(&user).await.map(AtRevision::endpoints),
            Some(Who::Holder(id)) => self.view.connection(id).await.map(AtRevision::endpoints),
            None => unreachable!("a broadcast is not resolved to connections"),
        }
    }

    /// Sends each message to those of its targets that have no receipt, and adds their receipts.
    pub(super) async fn attempt(&self, attempts: &mut [Attempt<'_>], context: BatchContext<'_>) {
        let mut overtaken = Vec::new();
        let mut batches = sort_by_gateway(attempts, |position, found| {
            let is_in_order = context.may_reach(Some(found.id));
            if !is_in_order {
                overtaken.push((position, found.clone()));
            }
            is_in_order
        });
        self.send_all(&mut batches, context).await;

        for (position, found) in overtaken {
            Box::pin(self.give_up(&mut attempts[position], &found, context)).await;
        }

        // A delivery can serve several pushes of a list, so each connection has its own position.
        for batch in &mut batches {
            let mut positions = batch.positions.iter();
            for (delivery, result) in batch.deliveries.iter().zip(&mut batch.results) {
                let mut receipts = result.receipts.drain(..);
                for (id, position) in delivery.connections().iter().zip(&mut positions) {
                    let attempt = &mut attempts[*position];
                    match receipts.next() {
                        Some(receipt) => attempt.receipts.push(receipt),
                        None => attempt.note_failure(*id, &batch.session.gateway, result.failure),
                    }
                }
            }
        }
    }

    /// Fails a push at a connection that a later push may have reached. A connection that has
    /// failed before keeps that result, and any other one is told.
    async fn give_up(
        &self,
        attempt: &mut Attempt<'_>,
        found: &Endpoint,
        context: BatchContext<'_>,
    ) {
        if let Some(first) = attempt.failed.iter().find(|first| first.id == found.id) {
            attempt.receipts.push(first.clone());
            return;
        }

        attempt.receipts.push(Receipt {
            gateway: Arc::clone(&found.session.gateway),
            ..Receipt::new(found.id, TargetStatus::Unreachable)
        });
        let mut missed = SmallList::new();
        add(&mut missed, attempt.request, found, 0);
        let trace = context.trace.map(Arc::as_ref);
        self.notices.add_overtaken(found, &missed[0], trace).await;
    }

    /// Reads linearizably, and sends the messages again to targets that did not get them.
    async fn retry(
        &self,
        requests: &[PushRequest],
        attempts: &mut [Attempt<'_>],
        context: BatchContext<'_>,
    ) {
        let refreshed = self.view.refresh(LINEARIZE_MAX).await;

        let open = (0..attempts.len()).filter(|at| attempts[*at].is_open());
        let mut groups = self.by_receiver(requests, open).await;
        groups.retain(|positions| positions.iter().any(|at| attempts[*at].needs_retry()));

        // A list of users counts as one push.
        let counted = if is_list(requests) { 1 } else { groups.len() };
        for positions in groups.iter().take(counted) {
            let receipts = positions.iter().flat_map(|at| &attempts[*at].receipts);
            self.count_reresolve(reason(receipts));
        }

        // The second attempts leave in the order of the request.
        let mut open = groups.concat();
        open.sort_unstable();
        let found = async {
            refreshed?;
            let targets = open.iter().map(|at| &requests[*at].target).collect();
            let found = context.deadline.limit(self.look_up(targets, true));
            found.await.map_err(|_| FreshnessError::Timeout)
        };
        let resolutions = found
            .await
            .unwrap_or_else(|stale| vec![Err(stale); open.len()]);

        let mut again: Vec<_> = open
            .iter()
            .zip(resolutions)
            .map(|(at, found)| attempts[*at].next(found))
            .collect();
        self.attempt(&mut again, context).await;
        for (at, second) in open.into_iter().zip(again) {
            attempts[at].finish(second);
        }
    }

    /// Groups positions so that pushes of different groups share no client.
    async fn by_receiver(
        &self,
        requests: &[PushRequest],
        positions: impl Iterator<Item = usize>,
    ) -> Vec<Vec<usize>> {
        let has_users = requests
            .iter()
            .any(|request| matches!(request.target, Target::User(_)));
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        let mut is_confirmed = false;

        for position in positions {
            let mut receiver = requests[position].target.clone();
            // A push to a connection and a push to its user reach the same client.
            if let Target::Connection(id) = receiver
                && has_users
            {
                let mut user = self.user_of(id).await;
                // A connection that was welcomed a moment ago may appear before the next lookup.
                if user.is_none() && !is_confirmed {
                    is_confirmed = true;
                    let _ = self.view.refresh(LINEARIZE_MAX).await;
                    user = self.user_of(id).await;
                }
                receiver = user.map_or(receiver, Target::User);
            }
            groups.entry(receiver).or_default().push(position);
        }
        groups.into_values().collect()
    }

    async fn user_of(&self, id: ConnectionId) -> Option<Arc<str>> {
        let live = self
            .view
            .connection(id)
            .await
            .ok()
            .and_then(|found| found.value);
        live.map(|found| Arc::clone(&found.connection.user))
            .or_else(|| self.view.former_connections().user_of(id))
    }

    /// Looks for the detached clients of the pushes at these positions.
    async fn reach_all_detached(
        &self,
        requests: &[PushRequest],
        positions: Vec<usize>,
        results: &mut [PushResult],
        context: BatchContext<'_>,
    ) {
        let at_once = if is_list(requests) {
            SEARCHES_AT_ONCE
        } else {
            positions.len()
        };

        let mut chains = Vec::new();
        for positions in self.by_receiver(requests, positions.into_iter()).await {
            // A push keeps `Timeout` if the deadline ends its chain.
            let take = |position: usize| {
                let result = std::mem::replace(&mut results[position], Err(PushRefused::Timeout));
                (position, result)
            };
            let mut chain: Vec<_> = positions.into_iter().map(take).collect();

            // Messages for one client have to keep their order.
            let reached = async move {
                for (position, result) in &mut chain {
                    *result = self
                        .reach_detached(&requests[*position], result.clone(), context)
                        .await;
                }
                chain
            };
            chains.push(reached.boxed());
        }

        let mut chains = stream::iter(chains).buffer_unordered(at_once);
        while let Ok(Some(chain)) = context.deadline.limit(chains.next()).await {
            for (position, result) in chain {
                results[position] = result;
            }
        }
    }
}

/// Deliveries to the targets that have no receipt, and that `admits` lets pass with their position.
pub(super) fn sort_by_gateway(
    attempts: &[Attempt<'_>],
    mut admits: impl FnMut(usize, &Endpoint) -> bool,
) -> SmallList<GatewayBatch> {
    let mut batches = SmallList::new();
    for (position, attempt) in attempts.iter().enumerate() {
        let Ok(AtRevision { value, revision }) = &attempt.resolution else {
            continue;
        };

        for found in attempt.request.select(value) {
            let has_receipt = attempt.receipts.iter().any(|of| of.id == found.id);
            if has_receipt || !admits(position, found) {
                continue;
            }

            let batch = GatewayBatch::of(&mut batches, found.id.epoch, &found.session);
            add(&mut batch.deliveries, attempt.request, found, *revision);
            batch.positions.push(position);
        }
    }
    batches
}

/// Adds a connection to the deliveries of its gateway. A list of users shares one delivery.
fn add(
    deliveries: &mut SmallList<Delivery>,
    request: &PushRequest,
    found: &Endpoint,
    revision: u64,
) {
    match deliveries.last_mut() {
        Some(Delivery {
            message,
            to: Recipients::Connections(connections),
            resolved,
            granted,
        }) if Arc::ptr_eq(message, &request.message) && connections.len() < CONNECTIONS_MAX => {
            connections.push(found.id);
            *resolved = revision.max(*resolved);
            *granted = found.granted_for_gateway().max(*granted);
        }
        _ => {
            deliveries.push(Delivery {
                message: Arc::clone(&request.message),
                to: Recipients::Connections(smallvec![found.id]),
                resolved: revision,
                granted: found.granted_for_gateway(),
            });
        }
    }
}

fn has_endpoints(resolution: &Resolution) -> bool {
    resolution
        .as_ref()
        .is_ok_and(|found| !found.value.is_empty())
}

/// Whether all pushes have the same message.
fn is_list(requests: &[PushRequest]) -> bool {
    requests
        .iter()
        .all(|request| Arc::ptr_eq(&request.message, &requests[0].message))
}

/// Whether a retry makes sense: nothing was written, and a newer read may find the target
/// elsewhere. A silent gateway may have written the message, so it is not asked again.
fn wants_retry(receipt: &Receipt) -> bool {
    matches!(
        receipt.status,
        TargetStatus::Gone | TargetStatus::Fenced | TargetStatus::Unreachable
    )
}

/// Reason of a repeated resolution, for the metric.
fn reason<'a>(mut receipts: impl Iterator<Item = &'a Receipt>) -> &'static str {
    let failed = receipts.find(|receipt| wants_retry(receipt));
    match failed.map(|receipt| receipt.status) {
        Some(TargetStatus::Gone) => "gone",
        Some(TargetStatus::Fenced) => "fenced",
        Some(_) => "unreachable",
        None => "miss",
    }
}

impl<'r> Attempt<'r> {
    pub(super) fn new(request: &'r PushRequest, resolution: Resolution) -> Self {
        Self {
            request,
            resolution,
            is_confirmed: false,
            receipts: SmallList::new(),
            failed: Vec::new(),
            unanswered: 0,
            refusal: None,
        }
    }

    /// Takes the result of a delivery that serves only this push. The receipts get the order of
    /// their sessions, whichever gateway answers first.
    pub(super) fn take(&mut self, delivery: &Delivery, gateway: &Arc<str>, result: DeliveryResult) {
        if result.receipts.is_empty() {
            for id in delivery.connections() {
                self.note_failure(*id, gateway, result.failure);
            }
        }

        if self.receipts.is_empty() {
            self.receipts = result.receipts;
        } else {
            self.receipts.extend(result.receipts);
            self.receipts.sort_by_key(|receipt| receipt.id.epoch);
        }
    }

    /// Moves the attempt out of its list.
    pub(super) fn extract(&mut self) -> Self {
        let empty = Self::new(self.request, Err(FreshnessError::Timeout));
        std::mem::replace(self, empty)
    }

    /// Records why a connection has no receipt of its gateway.
    fn note_failure(
        &mut self,
        id: ConnectionId,
        gateway: &Arc<str>,
        failure: Option<DeliveryFailure>,
    ) {
        let status = match failure {
            Some(DeliveryFailure::KeyReused) => {
                self.refusal = Some(PushRefused::KeyReused { partly: false });
                return;
            }
            Some(DeliveryFailure::NotSent) => TargetStatus::Unreachable,
            _ => {
                self.unanswered += 1;
                TargetStatus::Timeout
            }
        };

        self.receipts.push(Receipt {
            gateway: Arc::clone(gateway),
            ..Receipt::new(id, status)
        });
    }

    fn is_open(&self) -> bool {
        self.resolution.is_ok() && self.refusal.is_none()
    }

    /// Whether the push finds no connection, in a view that may lack one.
    fn needs_confirmation(&self) -> bool {
        let finds_nobody = |found: &Endpoints| self.request.select(&found.value).next().is_none();
        !self.is_confirmed && self.resolution.as_ref().is_ok_and(finds_nobody)
    }

    fn needs_retry(&self) -> bool {
        let is_miss = self.receipts.is_empty() && !self.is_confirmed;
        self.is_open() && (is_miss || self.receipts.iter().any(wants_retry))
    }

    /// Second attempt. It drops the failures of the first one, so that a target which has ended
    /// meanwhile gets no receipt.
    fn next(&self, resolution: Resolution) -> Self {
        let (failed, receipts): (Vec<_>, Vec<_>) =
            self.receipts.iter().cloned().partition(wants_retry);
        Self {
            receipts: receipts.into(),
            failed,
            unanswered: self.unanswered,
            ..Self::new(self.request, resolution)
        }
    }

    /// Takes the outcome of the second attempt. Without a resolution, the result contains what is
    /// known, but never `Offline`. `Fenced` stays, because the gateway itself has said so.
    fn finish(&mut self, second: Self) {
        let is_fenced = self
            .receipts
            .iter()
            .any(|receipt| receipt.status == TargetStatus::Fenced);
        if second.resolution.is_ok() || (second.receipts.is_empty() && !is_fenced) {
            *self = second;
        }
    }

    /// Result after a reliable resolution: every target took the message, or the view was
    /// linearizable.
    fn conclude(&mut self) -> PushResult {
        match self.refusal.take() {
            Some(PushRefused::KeyReused { .. }) => {
                return Err(PushRefused::KeyReused {
                    partly: !self.receipts.iter().all(wants_retry),
                });
            }
            Some(refusal) => return Err(refusal),
            None => {}
        }

        let AtRevision { value, revision } = self.resolution.as_ref().map_err(|stale| *stale)?;
        if self.receipts.is_empty() {
            if let Some(epoch) = self.request.other_epoch(value) {
                return Err(PushRefused::Fenced { epoch });
            }
            if self.request.is_offline(value) {
                return Err(PushRefused::Offline {
                    as_of: *revision,
                    queued: 0,
                    is_stale: false,
                });
            }
        } else if self.unanswered == self.receipts.len() {
            return Err(PushRefused::Timeout);
        }

        Ok(PushReport {
            revision: *revision,
            results: std::mem::take(&mut self.receipts),
            ..PushReport::default()
        })
    }
}
