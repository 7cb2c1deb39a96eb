//! Broadcasts: pushes to a topic or to all connections. Each gateway gets one message, and knows
//! its own recipients.
//!
//! *Resolve rule.* As for other pushes, the router uses a young view. If it finds no recipient, or
//! can't reach a gateway, it reads once linearizably, retries once, and then answers.
//! A gateway that got the same broadcast twice would write it twice, so the retry leaves out
//! gateways that may have written it.
//!
//! *Order.* Messages of one request reach each gateway in order. Retries are in order too, after
//! all first attempts.

use std::collections::BTreeSet;
use std::sync::Arc;

use switchboard_directory::{Epoch, Revision, Session};
use switchboard_wire::delivery::{
    Batch, BroadcastFilter, BroadcastTotals, Delivery, DeliveryFailure, DeliveryResult, RESULTS_MAX, Recipients,
};

use crate::request::{PushRefused, PushReport, PushRequest, PushResult, Target};
use crate::router::{GatewayBatch, Local, Router, Terms};
use crate::view::{AtRevision, FreshnessError, LINEARIZE_MAX, View};

/// Gateway that may have recipients, with its part of the rate.
#[derive(Debug, Clone)]
struct Gateway {
    epoch: Epoch,
    session: Arc<Session>,
    rate_per_s: u32,
    /// Revision at which the gateway was resolved.
    resolved: Revision,
}

/// Results of one broadcast so far, by gateway.
#[derive(Debug, Default)]
struct Progress(Vec<(Gateway, DeliveryResult)>);

impl<V: View, L: Local> Router<V, L> {
    /// Sends broadcasts in order, with one result for each request.
    pub(super) async fn broadcast(&self, requests: &[PushRequest], terms: Terms<'_>) -> Batch<PushResult> {
        let before: Vec<_> = requests.iter().map(|request| self.gateways(request)).collect();
        let mut known: Vec<Progress> = requests.iter().map(|_| Progress::default()).collect();
        self.broadcast_to(requests, before.iter().map(|at| at.value.clone()), &mut known, terms).await;
        if known.iter().all(Progress::is_settled) {
            let answers = requests.iter().zip(known).zip(before);
            return answers.map(|((request, known), at)| known.conclude(request, at.revision, Ok(()))).collect();
        }
        self.count_reresolve(if known.iter().any(|known| known.0.is_empty()) { "miss" } else { "unreachable" });
        let confirmed = self.view.refresh(LINEARIZE_MAX).await;
        let after: Vec<_> = requests.iter().map(|request| self.gateways(request)).collect();
        if confirmed.is_ok() {
            let live = self.view.sessions().value.into_iter().map(|(epoch, ..)| epoch).collect();
            let attempts = known.iter_mut().zip(before.iter().zip(&after));
            let again: Vec<_> =
                attempts.map(|(known, (first, now))| known.retries(first.revision, &now.value, &live)).collect();
            self.broadcast_to(requests, again.into_iter(), &mut known, terms).await;
        }
        let answers = requests.iter().zip(known).zip(after);
        answers.map(|((request, known), at)| known.conclude(request, at.revision, confirmed)).collect()
    }

    /// Whether a broadcast to everybody would leave out a custom gateway without connections. The
    /// first connection of a user is confirmed at once, so only a linearizable read allows that.
    pub(super) fn skips_a_gateway(&self, requests: &[PushRequest]) -> bool {
        let is_empty = |(_, session, count): &(_, Arc<Session>, u64)| *count == 0 && session.addresses.peer.is_none();
        requests.iter().any(|request| request.target == Target::All && request.message.topic.is_none())
            && self.view.sessions().value.iter().any(is_empty)
    }

    /// Gateways that may have recipients.
    fn gateways(&self, request: &PushRequest) -> AtRevision<Vec<Gateway>> {
        let rate = u64::from(request.rate_per_s);
        let part = |share: u64, of: u64| match rate {
            0 => 0,
            rate => u32::try_from(rate * share / of.max(1)).unwrap_or(u32::MAX).max(1),
        };
        match &request.target {
            Target::Topic(topic) => {
                let AtRevision { value, revision } = self.view.subscribed(topic);
                let rate_per_s = part(1, value.len() as u64);
                let gateway = |(epoch, session)| Gateway { epoch, session, rate_per_s, resolved: revision };
                AtRevision { value: value.into_iter().map(gateway).collect(), revision }
            }
            _ => {
                let held_all = self.view.holds_all();
                let AtRevision { mut value, revision } = self.view.sessions();
                let holds_all = held_all && self.view.holds_all();
                if request.message.topic.is_some() {
                    // Custom gateways have only clients of the default app.
                    value.retain(|(_, session, _)| session.addresses.peer.is_some());
                }
                if holds_all {
                    // A gateway that can't be reached does not matter if it has no connections.
                    value.retain(|(_, session, count)| *count > 0 || session.addresses.peer.is_some());
                }
                // Only a full view knows the number of connections of each gateway.
                let counts = holds_all.then(|| value.iter().map(|(.., count)| count).sum::<u64>());
                let everybody = value.len() as u64;
                let gateway = |(epoch, session, count)| {
                    let rate_per_s = counts.map_or_else(|| part(1, everybody), |all| part(count, all));
                    Gateway { epoch, session, rate_per_s, resolved: revision }
                };
                AtRevision { value: value.into_iter().map(gateway).collect(), revision }
            }
        }
    }

    /// Sends each message to its gateways, and waits for all answers. Each gateway gets its
    /// messages in order.
    async fn broadcast_to(
        &self,
        requests: &[PushRequest],
        to: impl Iterator<Item = Vec<Gateway>>,
        known: &mut [Progress],
        terms: Terms<'_>,
    ) {
        let mut batches = Batch::new();
        for (position, (PushRequest { message, devices, except, .. }, gateways)) in requests.iter().zip(to).enumerate()
        {
            for Gateway { epoch, session, rate_per_s, resolved } in gateways {
                let filter = BroadcastFilter { devices: devices.clone(), except: except.clone(), rate_per_s };
                let (message, to) = (Arc::clone(message), Recipients::Broadcast(Arc::new(filter)));
                let batch = GatewayBatch::of(&mut batches, epoch, &session);
                batch.deliveries.push(Delivery { message, to, resolved, granted: 0 });
                batch.positions.push(position);
            }
        }
        self.send_all(&mut batches, terms).await;
        for GatewayBatch { epoch, session, deliveries, positions, results } in batches {
            for ((Delivery { to, resolved, .. }, position), result) in
                deliveries.into_iter().zip(positions).zip(results)
            {
                let rate_per_s = if let Recipients::Broadcast(filter) = to { filter.rate_per_s } else { 0 };
                known[position]
                    .0
                    .push((Gateway { epoch, session: Arc::clone(&session), rate_per_s, resolved }, result));
            }
        }
    }
}

impl Progress {
    /// Sum of the totals of all gateways.
    fn totals(&self) -> BroadcastTotals {
        let mut sum = BroadcastTotals::default();
        for totals in self.0.iter().filter_map(|(_, result)| result.totals.as_deref()) {
            sum.delivered += totals.delivered;
            sum.failed += totals.failed;
            sum.excepted += totals.excepted;
            sum.queued += totals.queued;
            sum.reply_errors += totals.reply_errors;
        }
        sum
    }

    /// Whether a gateway has found a connection, written to or not.
    fn has_found(&self) -> bool {
        let BroadcastTotals { delivered, failed, excepted, .. } = self.totals();
        delivered + failed + excepted > 0
    }

    /// Name of a gateway with this failure.
    fn gateway_with(&self, failure: DeliveryFailure) -> Option<Arc<str>> {
        let (gateway, _) = self.0.iter().find(|(_, result)| result.failure == Some(failure))?;
        Some(Arc::clone(&gateway.session.gateway))
    }

    /// Whether a newer read could not change the result.
    fn is_settled(&self) -> bool {
        self.gateway_with(DeliveryFailure::KeyReused).is_some()
            || (self.has_found() && self.gateway_with(DeliveryFailure::NotSent).is_none())
    }

    /// Returns the gateways for the retry: those that were not reached, and those that were unknown
    /// at first. Forgets unreached gateways whose session has ended, because their subscribers are
    /// gone.
    ///
    /// Clients may have moved between gateways since the first attempt, and must not get the
    /// message twice. So new gateways get the message with the revision of that attempt, and an
    /// unreached gateway is asked even if it has no subscribers any more.
    fn retries(&mut self, first: Revision, now: &[Gateway], live: &BTreeSet<Epoch>) -> Vec<Gateway> {
        if self.is_settled() {
            return Vec::new();
        }
        let missed: Vec<_> =
            self.0.extract_if(.., |(_, result)| result.failure == Some(DeliveryFailure::NotSent)).collect();
        // Compared by process, because a gateway with a new session already has the message.
        let process = |gateway: &Gateway| (Arc::clone(&gateway.session.gateway), Arc::clone(&gateway.session.nonce));
        let asked: BTreeSet<_> = self.0.iter().map(|(gateway, _)| process(gateway)).collect();
        let is_first = self.0.is_empty();
        let again = |gateway: &Gateway| {
            let resolved = if is_first { gateway.resolved } else { first };
            Gateway { resolved, ..gateway.clone() }
        };
        let known: BTreeSet<Epoch> = now.iter().map(|gateway| gateway.epoch).collect();
        let left = missed.iter().map(|(gateway, _)| gateway);
        let left = left.filter(|gateway| !known.contains(&gateway.epoch) && live.contains(&gateway.epoch));
        now.iter().filter(|gateway| !asked.contains(&process(gateway))).chain(left).map(again).collect()
    }

    fn conclude(self, request: &PushRequest, revision: Revision, confirmed: Result<(), FreshnessError>) -> PushResult {
        let mut totals = self.totals();
        if self.gateway_with(DeliveryFailure::KeyReused).is_some() {
            return Err(PushRefused::KeyReused { partly: totals.delivered > 0 });
        }
        let failed = self.0.iter().filter(|(_, result)| result.failure.is_some());
        totals.unanswered = failed.map(|(gateway, _)| Arc::clone(&gateway.session.gateway)).collect();
        totals.unanswered.sort();
        let is_taken = self.has_found() || (request.may_wait && totals.queued > 0);
        if !is_taken {
            return Err(match (self.gateway_with(DeliveryFailure::Busy), confirmed) {
                (Some(gateway), _) => PushRefused::Busy { gateway },
                _ if self.gateway_with(DeliveryFailure::NoAnswer).is_some() => PushRefused::Timeout,
                (None, Err(stale)) => PushRefused::Unavailable(stale),
                (None, Ok(())) if totals.unanswered.is_empty() => {
                    PushRefused::Offline { as_of: revision, queued: totals.queued, is_stale: false }
                }
                (None, Ok(())) => PushRefused::Unreached { gateways: totals.unanswered },
            });
        }
        // An unreachable gateway counts as one connection that did not get the message.
        totals.failed += totals.unanswered.len() as u64;
        let mut results: Batch<_> = self.0.into_iter().flat_map(|(_, result)| result.receipts).collect();
        results.sort_by_key(|receipt| (receipt.has_arrived(), receipt.reply.is_none()));
        results.truncate(RESULTS_MAX);
        tracing::trace!(target = ?request.target, totals.delivered, totals.failed, "a broadcast was sent");
        Ok(PushReport { revision, results, totals: Some(Box::new(totals)), ..PushReport::default() })
    }
}
