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

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::{join_all, join3};
use switchboard_directory::{ConnectionId, Epoch, Revision, Session};
use switchboard_wire::peer::{
    BroadcastFilter, BroadcastResult, Deliver, Delivery, DeliveryReport, RESULTS_MAX, ReplyErrors, Targets,
};

use crate::deliver_url::NoAnswer;
use crate::hops::HopLog;
use crate::key;
use crate::request::{BroadcastTotals, PushRefused, PushReport, PushRequest, Target, TargetResult};
use crate::router::{Local, Router};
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

/// Answer of a gateway.
#[derive(Debug)]
enum GatewayReply {
    Answered(BroadcastResult, ReplyErrors),
    /// The gateway already writes its maximum number of broadcasts with a rate.
    Busy,
    /// The `Idempotency-Key` was used with another body.
    KeyReused,
    /// The message was not sent.
    Unreachable,
    /// The gateway may have written the message.
    Silent,
}

/// Messages for one gateway: position of the request in the request, order, gateway.
type Lane<'o> = Vec<(usize, &'o PushRequest, Gateway)>;

/// Answers to one broadcast so far.
#[derive(Debug, Default)]
struct BroadcastReplies {
    told: Vec<(Gateway, GatewayReply)>,
}

impl<V: View, L: Local> Router<V, L> {
    /// Sends broadcasts in order, with one result for each request.
    pub(super) async fn broadcast(&self, requests: &[PushRequest]) -> Vec<Result<PushReport, PushRefused>> {
        let before: Vec<_> = requests.iter().map(|request| self.gateways(request)).collect();
        let mut known: Vec<BroadcastReplies> = requests.iter().map(|_| BroadcastReplies::default()).collect();
        self.send_all(requests, before.iter().map(|at| at.value.clone()), &mut known).await;
        if known.iter().all(BroadcastReplies::is_settled) {
            let answers = requests.iter().zip(known).zip(before);
            return answers.map(|((request, known), at)| known.conclude(request, at.revision, Ok(()))).collect();
        }
        self.count_reresolve(if known.iter().any(|known| known.told.is_empty()) { "miss" } else { "unreachable" });
        let confirmed = self.view.refresh(LINEARIZE_MAX).await;
        let after: Vec<_> = requests.iter().map(|request| self.gateways(request)).collect();
        if confirmed.is_ok() {
            let live = self.view.sessions().value.into_iter().map(|(epoch, ..)| epoch).collect();
            let attempts = known.iter_mut().zip(before.iter().zip(&after));
            let again: Vec<_> =
                attempts.map(|(known, (first, now))| known.retries(first.revision, &now.value, &live)).collect();
            self.send_all(requests, again.into_iter(), &mut known).await;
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
    async fn send_all(
        &self,
        requests: &[PushRequest],
        to: impl Iterator<Item = Vec<Gateway>>,
        known: &mut [BroadcastReplies],
    ) {
        let (mut here, mut linked) = (Lane::new(), Vec::with_capacity(requests.len()));
        let mut posted: BTreeMap<Epoch, Lane<'_>> = BTreeMap::new();
        for (position, (request, gateways)) in requests.iter().zip(to).enumerate() {
            let mut by_link = Vec::new();
            for gateway in gateways {
                if self.local.epoch() == Some(gateway.epoch) {
                    here.push((position, request, gateway));
                } else if gateway.url().is_some() {
                    posted.entry(gateway.epoch).or_default().push((position, request, gateway));
                } else {
                    by_link.push(gateway);
                }
            }
            linked.push((request, by_link));
        }
        let posted = join_all(posted.into_values().map(|lane| self.post_all(lane)));
        let (answers, here, posted) = join3(self.send_by_link(linked), self.enter_all(here), posted).await;
        for (known, told) in known.iter_mut().zip(answers) {
            known.told.extend(told);
        }
        for (position, gateway, told) in posted.into_iter().flatten().chain(here) {
            known[position].told.push((gateway, told));
        }
    }

    /// Delivers messages to sockets of this process.
    async fn enter_all(&self, lane: Lane<'_>) -> Vec<(usize, Gateway, GatewayReply)> {
        let entered =
            self.local.enter(lane.iter().map(|(_, request, gateway)| deliver(request, gateway)).collect()).await;
        let outcomes = lane.into_iter().zip(entered).map(|((position, request, gateway), entered)| async move {
            let report = self.local.outcome(entered).await;
            HopLog::of(request).handled(None, &report.delivery);
            (position, gateway, told(Some(report)))
        });
        join_all(outcomes).await
    }

    /// Sends each message to its gateways over their links.
    async fn send_by_link(&self, lanes: Vec<(&PushRequest, Vec<Gateway>)>) -> Vec<Vec<(Gateway, GatewayReply)>> {
        let mut lost = BTreeSet::new();
        let mut answers = Vec::with_capacity(lanes.len());
        for (request, gateways) in lanes {
            let started = gateways.into_iter().map(|gateway| {
                // After a message that could not be sent, later ones must not reach the gateway
                // either.
                let skip = lost.contains(&gateway.epoch);
                async move {
                    let sent = match skip {
                        true => None,
                        false => self.send_to(&gateway.session, deliver(request, &gateway), request).await,
                    };
                    (gateway, sent)
                }
            });
            let started = join_all(started).await;
            lost.extend(started.iter().filter(|(_, sent)| sent.is_none()).map(|(gateway, _)| gateway.epoch));
            answers.push(join_all(started.into_iter().map(|(gateway, sent)| async move {
                let told = match sent {
                    Some(sent) => told(sent.outcome().await),
                    None => GatewayReply::Unreachable,
                };
                (gateway, told)
            })));
        }
        join_all(answers).await
    }

    /// Posts messages to one custom gateway. Each request waits for the answer to the previous one,
    /// because requests may overtake each other. After a missing answer no more messages are sent.
    async fn post_all(&self, lane: Lane<'_>) -> Vec<(usize, Gateway, GatewayReply)> {
        let mut answers = Vec::with_capacity(lane.len());
        let mut is_lost = false;
        for (position, request, gateway) in lane {
            let (to, filter) =
                ((gateway.epoch, gateway.url().expect("it is a custom gateway")), filter(request, &gateway));
            let told = match is_lost {
                false => {
                    HopLog::of(request).sending(&gateway.session.gateway, "deliver_url");
                    self.custom.deliver_to_many(to, request, filter).await.into()
                }
                true => {
                    self.custom.skip(to, request);
                    GatewayReply::Unreachable
                }
            };
            is_lost |= !matches!(told, GatewayReply::Answered(..));
            answers.push((position, gateway, told));
        }
        answers
    }
}

impl Gateway {
    /// URL of a custom gateway, which has no peer address.
    fn url(&self) -> Option<&str> {
        let addresses = &self.session.addresses;
        addresses.deliver_url.as_deref().filter(|_| addresses.peer.is_none())
    }
}

/// Creates the message for one gateway.
fn deliver(request: &PushRequest, gateway: &Gateway) -> Deliver {
    let targets = Targets::Many(filter(request, gateway));
    Deliver { id: 0, message: Arc::clone(&request.message), targets, resolved: gateway.resolved }
}

/// Selects the recipients on one gateway.
fn filter(request: &PushRequest, gateway: &Gateway) -> BroadcastFilter {
    BroadcastFilter { devices: request.devices.clone(), except: request.except.clone(), rate_per_s: gateway.rate_per_s }
}

fn told(report: Option<DeliveryReport>) -> GatewayReply {
    let Some(DeliveryReport { delivery, reply_errors }) = report else { return GatewayReply::Silent };
    match delivery {
        Delivery::Many(reached) => GatewayReply::Answered(reached, reply_errors),
        Delivery::Busy => GatewayReply::Busy,
        delivery if key::is_refusal(&delivery) => GatewayReply::KeyReused,
        // An answer to another request counts as none.
        Delivery::Each(_) | Delivery::Replied { .. } | Delivery::Away(_) => GatewayReply::Silent,
    }
}

/// Results of the connections that a gateway lists.
fn listed_results(gateway: &Arc<str>, reached: &BroadcastResult, reply_errors: &ReplyErrors) -> Vec<TargetResult> {
    let result =
        |&(id, status): &(ConnectionId, _)| TargetResult { id, gateway: Arc::clone(gateway), status, reply: None };
    let mut results: Vec<_> = reached.results.iter().map(result).collect();
    for (index, error) in &reply_errors.listed {
        if let Some(result) = results.get_mut(*index as usize) {
            result.reply = Some(Err(*error));
        }
    }
    results
}

impl From<Result<(BroadcastResult, ReplyErrors), NoAnswer>> for GatewayReply {
    fn from(answer: Result<(BroadcastResult, ReplyErrors), NoAnswer>) -> Self {
        match answer {
            Ok((reached, reply_errors)) => Self::Answered(reached, reply_errors),
            Err(NoAnswer::NotSent) => Self::Unreachable,
            Err(NoAnswer::Unknown) => Self::Silent,
        }
    }
}

impl BroadcastReplies {
    /// Number of connections that were found, written to or not.
    fn present(&self) -> u64 {
        self.reached().map(|reached| reached.delivered + reached.failed + reached.excepted).sum()
    }

    /// Number of detached clients.
    fn queued(&self) -> u64 {
        self.reached().map(|reached| reached.queued).sum()
    }

    fn reached(&self) -> impl Iterator<Item = &BroadcastResult> {
        self.told
            .iter()
            .filter_map(|(_, told)| if let GatewayReply::Answered(reached, _) = told { Some(reached) } else { None })
    }

    /// Whether a newer read could not change the result.
    fn is_settled(&self) -> bool {
        let is_reused = self.told.iter().any(|(_, told)| matches!(told, GatewayReply::KeyReused));
        is_reused
            || (self.present() > 0 && !self.told.iter().any(|(_, told)| matches!(told, GatewayReply::Unreachable)))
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
        let (missed, told): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.told).into_iter().partition(|(_, told)| matches!(told, GatewayReply::Unreachable));
        self.told = told;
        // Compared by process, because a gateway with a new session already has the message.
        let process = |gateway: &Gateway| (Arc::clone(&gateway.session.gateway), Arc::clone(&gateway.session.nonce));
        let asked: BTreeSet<_> = self.told.iter().map(|(gateway, _)| process(gateway)).collect();
        let is_first = self.told.is_empty();
        let again = |gateway: &Gateway| {
            let resolved = if is_first { gateway.resolved } else { first };
            Gateway { resolved, ..gateway.clone() }
        };
        let known: BTreeSet<Epoch> = now.iter().map(|gateway| gateway.epoch).collect();
        let left = missed.iter().map(|(gateway, _)| gateway);
        let left = left.filter(|gateway| !known.contains(&gateway.epoch) && live.contains(&gateway.epoch));
        now.iter().filter(|gateway| !asked.contains(&process(gateway))).chain(left).map(again).collect()
    }

    fn conclude(
        self,
        request: &PushRequest,
        revision: Revision,
        confirmed: Result<(), FreshnessError>,
    ) -> Result<PushReport, PushRefused> {
        if self.told.iter().any(|(_, told)| matches!(told, GatewayReply::KeyReused)) {
            return Err(PushRefused::KeyReused { partly: self.reached().any(|reached| reached.delivered > 0) });
        }
        let is_taken = self.present() > 0 || (request.may_wait && self.queued() > 0);
        let mut totals = BroadcastTotals { queued: self.queued(), ..BroadcastTotals::default() };
        let (mut results, mut well) = (Vec::new(), Vec::new());
        let (mut busy, mut silent) = (None, false);
        for (gateway, told) in self.told {
            let name = Arc::clone(&gateway.session.gateway);
            match told {
                GatewayReply::Answered(reached, reply_errors) => {
                    totals.delivered += reached.delivered;
                    totals.failed += reached.failed;
                    totals.reply_errors += reply_errors.count;
                    // Connections that did not get the message come first.
                    let of_failed = usize::try_from(reached.failed).unwrap_or(usize::MAX).min(reached.results.len());
                    let mut listed = listed_results(&name, &reached, &reply_errors);
                    well.extend(listed.split_off(of_failed));
                    results.extend(listed);
                }
                GatewayReply::Busy => busy = Some(name),
                GatewayReply::KeyReused => {}
                GatewayReply::Unreachable => totals.unanswered.push(name),
                GatewayReply::Silent => {
                    silent = true;
                    totals.unanswered.push(name);
                }
            }
        }
        if !is_taken {
            return match (busy, confirmed) {
                (Some(gateway), _) => Err(PushRefused::Busy { gateway }),
                _ if silent => Err(PushRefused::Timeout),
                (None, Err(stale)) => Err(PushRefused::Unavailable(stale)),
                (None, Ok(())) if totals.unanswered.is_empty() => {
                    Err(PushRefused::Offline { as_of: revision, queued: totals.queued, is_stale: false })
                }
                (None, Ok(())) => Err(PushRefused::Unreached { gateways: totals.unanswered }),
            };
        }
        totals.unanswered.extend(busy);
        totals.unanswered.sort();
        // An unreachable gateway counts as one connection that did not get the message.
        totals.failed += totals.unanswered.len() as u64;
        well.sort_by_key(|result| result.reply.is_none());
        results.extend(well);
        results.truncate(RESULTS_MAX);
        tracing::trace!(target = ?request.target, delivered = totals.delivered, failed = totals.failed, "a push was spread");
        Ok(PushReport { revision, results, totals: Some(totals), ..PushReport::default() })
    }
}
