//! Broadcasts: pushes to a topic or to all connections. Each gateway gets one message, and knows
//! its own recipients.
//!
//! *Resolve rule.* As for other pushes, the router uses a young view. If it finds no recipient, or
//! can't reach a gateway, it reads once linearizably, retries once, and then answers.
//! A gateway that got the same broadcast twice would write it twice, so the retry leaves out
//! gateways that may have written it.
//!
//! *Lists of topics.* A session stream gets one message with all of its topics. Any other gateway
//! gets one for each topic, which leaves out the subscribers of the earlier ones.
//!
//! *Order.* Messages of one request reach each gateway in order. Retries are in order too, after
//! all first attempts. A broadcast that others follow makes its linearizable read beforehand.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use switchboard_directory::{Epoch, Revision, Session, scope};
use switchboard_wire::delivery::{
    BroadcastFilter, BroadcastTotals, Delivery, DeliveryFailure, DeliveryResult, Message,
    RESULTS_MAX, Recipients, SmallList,
};

use crate::request::{PushRefused, PushReport, PushRequest, PushResult, Target};
use crate::router::{BatchContext, GatewayBatch, Local, Router, in_time};
use crate::view::{
    AtRevision, FreshnessError, LINEARIZE_MAX, Need, SessionLoad, TopicSessions, View,
};

/// Gateway that may have recipients, with its part of the rate.
#[derive(Debug, Clone)]
struct Gateway {
    epoch: Epoch,
    session: Arc<Session>,
    rate_per_s: u32,
    /// Revision at which the gateway was resolved.
    resolved: Revision,
    /// For a list of topics: positions of those that the gateway has subscribers of.
    topics: Vec<usize>,
}

/// Results of one broadcast so far, by gateway.
#[derive(Debug, Default)]
struct Progress {
    results: Vec<(Gateway, DeliveryResult)>,
}

/// Broadcast on its way.
#[derive(Debug)]
pub(super) struct Attempt<'r> {
    request: &'r PushRequest,
    /// Revision of the resolution.
    revision: Revision,
    /// Whether a linearizable read came before the resolution.
    is_confirmed: bool,
    /// Gateways in the order of their epochs, each with its result once it has answered.
    gateways: Vec<(Gateway, Option<DeliveryResult>)>,
}

impl<V: View, L: Local> Router<V, L> {
    /// Sends broadcasts in order, with one result for each request.
    pub(super) async fn broadcast(
        &self,
        requests: &[PushRequest],
        context: BatchContext<'_>,
    ) -> SmallList<PushResult> {
        let mut attempts = self.begin_broadcasts(requests, context).await;
        self.send_broadcasts(&mut attempts, context).await;
        self.finish_broadcasts(requests, attempts, context).await
    }

    /// Prepares the first attempts.
    pub(super) async fn begin_broadcasts<'r>(
        &self,
        requests: &'r [PushRequest],
        context: BatchContext<'_>,
    ) -> SmallList<Attempt<'r>> {
        let mut is_confirmed = context.is_confirmed();
        let mut before = self.resolve_gateways(requests).await;

        // Later pushes would overtake a second attempt, so the read for it comes first.
        let is_followed = context.run.is_some() || requests.len() > 1;
        if is_followed && !is_confirmed && before.iter().any(|at| at.value.is_empty()) {
            is_confirmed = self.confirm_miss(context).await;
            before = self.resolve_gateways(requests).await;
        }

        let attempt = |(request, at): (_, AtRevision<_>)| {
            Attempt::new(request, at.value, at.revision, is_confirmed)
        };
        requests.iter().zip(before).map(attempt).collect()
    }

    /// Concludes broadcasts after their first attempts, with second ones if these call for them.
    pub(super) async fn finish_broadcasts(
        &self,
        requests: &[PushRequest],
        mut attempts: SmallList<Attempt<'_>>,
        context: BatchContext<'_>,
    ) -> SmallList<PushResult> {
        let progress: SmallList<_> = attempts.iter_mut().map(Attempt::take_progress).collect();
        let is_final = |(progress, attempt): (&Progress, &Attempt<'_>)| {
            progress.is_settled() || (attempt.is_confirmed && progress.results.is_empty())
        };
        let mut results = if progress.iter().zip(&attempts).all(is_final) {
            let all = progress.into_iter().zip(attempts);
            all.map(|(progress, first)| progress.conclude(first.request, first.revision, Ok(())))
                .collect()
        } else {
            let retry = self.retry_broadcasts(requests, &attempts, progress, context);
            in_time(context, requests.len(), retry).await
        };

        let is_offline = |result: &PushResult| matches!(result, Err(PushRefused::Offline { .. }));
        if results.iter().any(is_offline) {
            Box::pin(self.check_unlisted(requests, &mut results)).await;
        }
        results
    }

    /// Reads linearizably, and sends the messages to the gateways that can't have them yet.
    async fn retry_broadcasts(
        &self,
        requests: &[PushRequest],
        firsts: &[Attempt<'_>],
        mut progress: SmallList<Progress>,
        context: BatchContext<'_>,
    ) -> SmallList<PushResult> {
        let has_miss = progress.iter().any(|progress| progress.results.is_empty());
        self.count_reresolve(if has_miss { "miss" } else { "unreachable" });

        let confirmed = self.view.refresh(LINEARIZE_MAX).await;
        let after = self.resolve_gateways(requests).await;

        if confirmed.is_ok() {
            let AtRevision { value, revision } = self.view.sessions();
            let value = value.into_iter().map(|live| live.epoch).collect();
            let live = AtRevision { value, revision };
            let mut again = Vec::new();
            for ((progress, first), now) in progress.iter_mut().zip(firsts).zip(&after) {
                let gateways = progress.retries(first.revision, &now.value, &live);
                again.push(Attempt::new(first.request, gateways, now.revision, true));
            }

            self.send_broadcasts(&mut again, context).await;
            for (progress, second) in progress.iter_mut().zip(&mut again) {
                progress.results.extend(second.take_progress().results);
            }
        }

        let answers = requests.iter().zip(progress).zip(after);
        answers
            .map(|((request, progress), at)| progress.conclude(request, at.revision, confirmed))
            .collect()
    }

    /// Whether a broadcast might leave out a topic of its list, or one to everybody a custom
    /// gateway without connections. The first subscriber of a topic and the first connection of a
    /// user are confirmed at once, so only a linearizable read allows that.
    pub(super) fn skips_a_receiver(&self, request: &PushRequest) -> bool {
        if request.target != Target::All {
            let is_unknown_or_empty = |topic: &Arc<str>| {
                let subscribed = self.view.subscribed(topic);
                subscribed.is_none_or(|at| at.value.is_empty())
            };
            return request
                .target
                .listed_topics()
                .iter()
                .any(is_unknown_or_empty);
        }

        let is_skipped =
            |session: &Session| session.addresses.peer.is_none() && session.serves(app_of(request));
        self.view
            .sessions()
            .value
            .iter()
            .any(|live| live.connections == 0 && is_skipped(&live.session))
    }

    /// Gateways that may have recipients, for each request.
    async fn resolve_gateways(&self, requests: &[PushRequest]) -> Vec<AtRevision<Vec<Gateway>>> {
        let topics: Vec<_> = requests
            .iter()
            .flat_map(|request| request.target.topics())
            .collect();
        let mut found = TopicSessions::find_all(&*self.view, topics, Need::Recurring)
            .await
            .into_iter();

        let resolve = |request: &PushRequest| {
            self.gateways(request, found.by_ref().take(request.target.topics().len()))
        };
        requests.iter().map(resolve).collect()
    }

    /// Gateways that may have recipients. `found` has the sessions of each topic of the request.
    fn gateways(
        &self,
        request: &PushRequest,
        mut found: impl Iterator<Item = TopicSessions>,
    ) -> AtRevision<Vec<Gateway>> {
        match &request.target {
            Target::Topic(_) => {
                let TopicSessions {
                    sessions, revision, ..
                } = found.next().expect("the request has a topic");
                let rate_per_s = share_of_rate(request.rate_per_s, 1, sessions.len() as u64);
                let gateway = |(epoch, session)| Gateway::new(epoch, session, rate_per_s, revision);
                AtRevision {
                    value: sessions.into_iter().map(gateway).collect(),
                    revision,
                }
            }
            Target::Topics(_) => gateways_of_list(found.collect()),
            Target::Session(epoch) => {
                let AtRevision { value, revision } = self.view.session(*epoch);
                let value = value.filter(|session| {
                    session.attachment.is_some() && session.serves(app_of(request))
                });
                let gateway = value.map(|session| Gateway::new(*epoch, session, 0, revision));
                AtRevision {
                    value: Vec::from_iter(gateway),
                    revision,
                }
            }
            _ => self.gateways_of_app(request),
        }
    }

    /// Gateways that may have recipients of a push to all clients.
    fn gateways_of_app(&self, request: &PushRequest) -> AtRevision<Vec<Gateway>> {
        // A replica may change between full and partial during the read.
        let held_all = self.view.holds_all();
        let AtRevision {
            value: mut sessions,
            revision,
        } = self.view.sessions();
        let holds_all = held_all && self.view.holds_all();

        sessions.retain(|live| live.session.serves(app_of(request)));
        if holds_all {
            // A gateway that can't be reached does not matter if it has no connections.
            sessions.retain(|live| live.connections > 0 || live.session.addresses.peer.is_some());
        }

        // Only a full view knows the number of connections of each gateway.
        let weight = |live: &SessionLoad| if holds_all { live.connections } else { 1 };
        let total: u64 = sessions.iter().map(weight).sum();
        let gateway = |live: SessionLoad| {
            let rate_per_s = share_of_rate(request.rate_per_s, weight(&live), total);
            Gateway::new(live.epoch, live.session, rate_per_s, revision)
        };
        AtRevision {
            value: sessions.into_iter().map(gateway).collect(),
            revision,
        }
    }

    /// Sends each message to its gateways, and waits for all answers. Each gateway gets its
    /// messages in order.
    async fn send_broadcasts(&self, attempts: &mut [Attempt<'_>], context: BatchContext<'_>) {
        if !context.may_reach(None) {
            return;
        }

        let mut batches = sort_by_gateway(attempts);
        self.send_all(&mut batches, context).await;

        for batch in batches {
            for (position, result) in batch.positions.into_iter().zip(batch.results) {
                attempts[position].take(batch.epoch, result);
            }
        }
    }
}

/// Deliveries to all gateways of these attempts.
pub(super) fn sort_by_gateway(attempts: &[Attempt<'_>]) -> SmallList<GatewayBatch> {
    let mut batches = SmallList::new();
    for (position, attempt) in attempts.iter().enumerate() {
        for (gateway, _) in &attempt.gateways {
            let batch = GatewayBatch::of(&mut batches, gateway.epoch, &gateway.session);
            gateway.add_deliveries(attempt.request, &mut batch.deliveries);
            // A list of topics can add several deliveries, which all belong to this push.
            batch.positions.resize(batch.deliveries.len(), position);
        }
    }
    batches
}

impl<'r> Attempt<'r> {
    fn new(
        request: &'r PushRequest,
        mut gateways: Vec<Gateway>,
        revision: Revision,
        is_confirmed: bool,
    ) -> Self {
        gateways.sort_unstable_by_key(|gateway| gateway.epoch);
        Self {
            request,
            revision,
            is_confirmed,
            gateways: gateways.into_iter().map(|one| (one, None)).collect(),
        }
    }

    /// Takes the result of one delivery to this session.
    pub(super) fn take(&mut self, epoch: Epoch, result: DeliveryResult) {
        let index = self.gateways.partition_point(|(of, _)| of.epoch < epoch);
        let (_, slot) = &mut self.gateways[index];
        *slot = Some(match slot.take() {
            Some(earlier) => merge(earlier, result),
            None => result,
        });
    }

    /// Moves the attempt out of its list.
    pub(super) fn extract(&mut self) -> Self {
        Self {
            gateways: std::mem::take(&mut self.gateways),
            ..*self
        }
    }

    /// Takes the results. A gateway lacks one only if the order has forbidden the attempt.
    fn take_progress(&mut self) -> Progress {
        let not_sent = || DeliveryFailure::NotSent.into();
        let all = std::mem::take(&mut self.gateways).into_iter();
        let results = all
            .map(|(gateway, result)| (gateway, result.unwrap_or_else(not_sent)))
            .collect();
        Progress { results }
    }
}

/// Gateways with subscribers of any of the topics, at the oldest revision of the reads.
fn gateways_of_list(topics: Vec<TopicSessions>) -> AtRevision<Vec<Gateway>> {
    let revision = topics
        .iter()
        .map(|of| of.revision)
        .min()
        .unwrap_or_default();
    let mut gateways = BTreeMap::new();

    for (position, topic) in topics.into_iter().enumerate() {
        for (epoch, session) in topic.sessions {
            gateways
                .entry(epoch)
                .or_insert_with(|| Gateway::new(epoch, session, 0, revision))
                .topics
                .push(position);
        }
    }

    AtRevision {
        value: gateways.into_values().collect(),
        revision,
    }
}

/// Share of a gateway in the rate of a broadcast. Only a rate of 0, which sets no limit, gives 0.
fn share_of_rate(rate_per_s: u32, weight: u64, total: u64) -> u32 {
    if rate_per_s == 0 {
        return 0;
    }

    let share = u64::from(rate_per_s) * weight / total.max(1);
    u32::try_from(share).unwrap_or(u32::MAX).max(1)
}

/// App of a push to all clients or to a session.
fn app_of(request: &PushRequest) -> Option<&str> {
    request.message.topic.as_deref().and_then(scope::app_of)
}

impl Gateway {
    fn new(epoch: Epoch, session: Arc<Session>, rate_per_s: u32, resolved: Revision) -> Self {
        Self {
            epoch,
            session,
            rate_per_s,
            resolved,
            topics: Vec::new(),
        }
    }

    /// Adds the deliveries of a broadcast for this gateway.
    fn add_deliveries(&self, request: &PushRequest, to: &mut SmallList<Delivery>) {
        let PushRequest {
            target,
            message,
            devices,
            except,
            ..
        } = request;
        let mut add = |message, filter| {
            let filter = BroadcastFilter {
                devices: Arc::clone(devices),
                except: Arc::clone(except),
                rate_per_s: self.rate_per_s,
                cutoff_ms: request.cutoff_ms,
                ..filter
            };
            let recipients = Recipients::Broadcast(Arc::new(filter));
            to.push(Delivery {
                message,
                to: recipients,
                resolved: self.resolved,
                granted: 0,
            });
        };

        let Target::Topics(list) = target else {
            let filter = BroadcastFilter {
                is_for_process: matches!(target, Target::Session(_)),
                ..BroadcastFilter::default()
            };
            add(Arc::clone(message), filter);
            return;
        };

        let topics: Vec<_> = self
            .topics
            .iter()
            .map(|position| Arc::clone(&list[*position]))
            .collect();
        let copy = |topic: &Arc<str>| Message {
            topic: Some(Arc::clone(topic)),
            ..Message::clone(message)
        };

        if self.session.attachment.is_some()
            && let [first, more @ ..] = &topics[..]
        {
            let filter = BroadcastFilter {
                more_topics: more.to_vec(),
                ..BroadcastFilter::default()
            };
            add(Arc::new(copy(first)), filter);
            return;
        }

        for (count, (topic, position)) in topics.iter().zip(&self.topics).enumerate() {
            let mut message = copy(topic);
            let mut filter = BroadcastFilter {
                except_topics: topics[..count].to_vec(),
                ..BroadcastFilter::default()
            };

            // A gateway takes a broadcast with a known id for a repetition, unless it has a key.
            if *position > 0 && !message.is_keyed {
                let own_id = format!("{}t{position}", &*message.id).into();
                filter.id_of_list = Some(std::mem::replace(&mut message.id, own_id));
            }
            add(Arc::new(message), filter);
        }
    }
}

/// Result of two copies of a message at one gateway. They may be repeated only if neither was sent.
fn merge(mut one: DeliveryResult, other: DeliveryResult) -> DeliveryResult {
    if one.failure != other.failure {
        one.failure = Some(DeliveryFailure::NoAnswer);
    }
    if let Some(totals) = other.totals {
        add_totals(one.totals.get_or_insert_default(), &totals);
    }

    one.receipts.extend(other.receipts);
    one
}

fn add_totals(sum: &mut BroadcastTotals, totals: &BroadcastTotals) {
    sum.delivered += totals.delivered;
    sum.failed += totals.failed;
    sum.excepted += totals.excepted;
    sum.queued += totals.queued;
    sum.reply_errors += totals.reply_errors;
}

impl Progress {
    /// Sum of the totals of all gateways.
    fn totals(&self) -> BroadcastTotals {
        let mut sum = BroadcastTotals::default();
        for (_, result) in &self.results {
            if let Some(totals) = &result.totals {
                add_totals(&mut sum, totals);
            }
        }
        sum
    }

    /// Whether a gateway has found a connection, written to or not.
    fn has_found(&self) -> bool {
        let BroadcastTotals {
            delivered,
            failed,
            excepted,
            ..
        } = self.totals();
        delivered + failed + excepted > 0
    }

    /// Name of a gateway with this failure.
    fn gateway_with(&self, failure: DeliveryFailure) -> Option<Arc<str>> {
        let (gateway, _) = self
            .results
            .iter()
            .find(|(_, result)| result.failure == Some(failure))?;
        Some(Arc::clone(&gateway.session.gateway))
    }

    /// Whether a newer read could not change the result.
    fn is_settled(&self) -> bool {
        self.gateway_with(DeliveryFailure::KeyReused).is_some()
            || (self.has_found() && self.gateway_with(DeliveryFailure::NotSent).is_none())
    }

    /// Returns the gateways for the retry: those that were not reached, and those that were unknown
    /// at first. Forgets unreached gateways whose session has ended, unless their clients may have
    /// resumed at a gateway that has the message already: those clients have missed it.
    ///
    /// Clients may have moved between gateways since the first attempt, and must not get the
    /// message twice. So new gateways get the message with the revision of that attempt, and an
    /// unreached gateway is asked even if it has no subscribers any more.
    fn retries(
        &mut self,
        first: Revision,
        now: &[Gateway],
        live: &AtRevision<BTreeSet<Epoch>>,
    ) -> Vec<Gateway> {
        if self.is_settled() {
            return Vec::new();
        }

        let missed: Vec<_> = self
            .results
            .extract_if(.., |(_, result)| {
                result.failure == Some(DeliveryFailure::NotSent)
            })
            .collect();

        // Compared by process, because a gateway with a new session already has the message.
        let process = |gateway: &Gateway| {
            (
                Arc::clone(&gateway.session.gateway),
                Arc::clone(&gateway.session.nonce),
            )
        };
        let asked: BTreeSet<_> = self
            .results
            .iter()
            .map(|(gateway, _)| process(gateway))
            .collect();

        // If no gateway has got the message, no client can get it twice.
        let is_first = self.results.is_empty();
        let again = |gateway: &Gateway| {
            let resolved = if is_first { gateway.resolved } else { first };
            Gateway {
                resolved,
                ..gateway.clone()
            }
        };

        let current: BTreeSet<Epoch> = now.iter().map(|gateway| gateway.epoch).collect();
        let without_subscribers = missed.iter().map(|(gateway, _)| gateway).filter(|gateway| {
            !current.contains(&gateway.epoch) && live.value.contains(&gateway.epoch)
        });

        let retries: Vec<_> = now
            .iter()
            .filter(|gateway| !asked.contains(&process(gateway)))
            .chain(without_subscribers)
            .map(again)
            .collect();

        // The end of a session takes one revision, and the move of a client another.
        if !is_first && live.revision > first + 1 {
            // Clients of a custom gateway do not resume.
            let is_lost = |(gateway, _): &(Gateway, _)| {
                gateway.session.addresses.peer.is_some()
                    && !retries.iter().any(|next| process(next) == process(gateway))
            };
            self.results.extend(missed.into_iter().filter(is_lost));
        }
        retries
    }

    /// Reason why no connection has taken the message.
    fn refusal(
        &self,
        totals: BroadcastTotals,
        revision: Revision,
        confirmed: Result<(), FreshnessError>,
    ) -> PushRefused {
        if let Some(gateway) = self.gateway_with(DeliveryFailure::Busy) {
            return PushRefused::Busy { gateway };
        }
        if self.gateway_with(DeliveryFailure::NoAnswer).is_some() {
            return PushRefused::Timeout;
        }
        if let Err(stale) = confirmed {
            return PushRefused::Unavailable(stale);
        }
        if !totals.unanswered.is_empty() {
            return PushRefused::Unreached {
                gateways: totals.unanswered,
            };
        }

        PushRefused::Offline {
            as_of: revision,
            queued: totals.queued,
            is_stale: false,
        }
    }

    fn conclude(
        self,
        request: &PushRequest,
        revision: Revision,
        confirmed: Result<(), FreshnessError>,
    ) -> PushResult {
        let mut totals = self.totals();
        if self.gateway_with(DeliveryFailure::KeyReused).is_some() {
            return Err(PushRefused::KeyReused {
                partly: totals.delivered > 0,
            });
        }

        let failed = self
            .results
            .iter()
            .filter(|(_, result)| result.failure.is_some());
        totals.unanswered = failed
            .map(|(gateway, _)| Arc::clone(&gateway.session.gateway))
            .collect();
        totals.unanswered.sort();

        let is_taken = self.has_found() || (request.may_wait && totals.queued > 0);
        if !is_taken {
            return Err(self.refusal(totals, revision, confirmed));
        }

        // An unreachable gateway counts as one connection that did not get the message.
        totals.failed += totals.unanswered.len() as u64;

        // The list is cut, so failures and replies come first.
        let mut results: SmallList<_> = self
            .results
            .into_iter()
            .flat_map(|(_, result)| result.receipts)
            .collect();
        results.sort_by_key(|receipt| (receipt.has_arrived(), receipt.reply.is_none()));
        results.truncate(RESULTS_MAX);

        tracing::trace!(
            target = ?request.target,
            totals.delivered,
            totals.failed,
            "a broadcast was sent"
        );
        Ok(PushReport {
            revision,
            results,
            totals: Some(Box::new(totals)),
            ..PushReport::default()
        })
    }
}
