//! Detached clients: the gateways that they were connected to keep messages for them, if the caller
//! allows that. Otherwise they hear of the push once, and so the client learns at its return that
//! it missed something.
//!
//! Detached clients are looked for after the connected ones. If a client has come back meanwhile,
//! its old gateway names the new connection, which may have got the push already. So each client
//! gets a message by one way only, however it moves.
//!
//! A push is *unsettled* if a gateway that may have a detached client does not answer, or if the
//! push loses track of a client that moves. Its response says so: a message that should have waited
//! fails if nobody got it, and any other response is `stale`. The gateway gets a report later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::FutureExt;
use switchboard_directory::{ConnectionId, Revision};
use switchboard_runtime::limit::Limit;
use switchboard_wire::delivery::{
    CONNECTIONS_MAX, Delivery, DeliveryFailure, DetachedRecipients, Message, Receipt, Recipients,
    SmallList,
};
use switchboard_wire::detached::ExplicitEnd;
use switchboard_wire::peer::{TargetStatus, Who};

use crate::named::Attempt;
use crate::recovery::gateway_search::SearchResult;
use crate::request::{PushRefused, PushReport, PushRequest, PushResult, Target};
use crate::router::{BatchContext, GatewayBatch, Local, Router};
use crate::view::{Endpoints, FormerConnection, LINEARIZE_MAX, SessionLoad, View};

/// Largest number of moves of one client that a push follows.
const MOVES_MAX: Limit = Limit::new("followed_moves", 4);

/// Clients that may be detached, with the names of their last gateways.
type DetachedCandidates = BTreeMap<ConnectionId, Arc<str>>;

/// Gateways whose detached clients may have neither the message nor the news of it.
#[derive(Debug, Default)]
struct Unsettled {
    gateways: BTreeSet<Arc<str>>,
    /// Whether one of them may have the message.
    is_in_doubt: bool,
    /// Gateway that has ended, and can't name the clients that have resumed from it.
    ended: Option<Arc<str>>,
}

/// Longest wait for a gateway to record a missed push, in ms.
const NOTICE_TIMEOUT_MS: u32 = 250;

/// Whether the socket of a target is closing or closed, so that its client may be detached.
fn has_left(result: &Receipt) -> bool {
    matches!(result.status, TargetStatus::Gone | TargetStatus::Slow)
}

/// Whether a push has a final result for a connection.
fn has_result(pushed: &PushReport, id: ConnectionId) -> bool {
    pushed
        .results
        .iter()
        .any(|result| result.id == id && !has_left(result))
}

impl<V: View, L: Local> Router<V, L> {
    /// Whether a push with this answer may concern detached clients.
    pub(crate) fn may_miss_detached(&self, request: &PushRequest, answer: &PushResult) -> bool {
        match answer {
            Ok(pushed) if pushed.results.iter().any(has_left) => true,
            Ok(pushed) => self.has_former_connections(request, pushed.revision),
            Err(PushRefused::Offline { as_of, .. }) => {
                !self.remembered_candidates(request, *as_of).is_empty()
                    || self.has_candidates(request)
            }
            Err(refused) => matches!(refused, PushRefused::Unavailable(_)),
        }
    }

    /// Whether gateways of former connections have to hear of a request, resolved at this revision.
    pub(crate) fn has_former_connections(&self, request: &PushRequest, resolved: Revision) -> bool {
        !self.remembered_candidates(request, resolved).is_empty()
            || (matches!(request.target, Target::User(_)) && self.has_candidates(request))
    }

    /// Whether gateways may have detached clients for a request that this process does not know.
    fn has_candidates(&self, request: &PushRequest) -> bool {
        request
            .target
            .who()
            .is_some_and(|who| !self.search.candidates(&who).is_empty())
    }

    /// Asks the gateways for detached clients that [`View::former_connections`] may lack. A caller
    /// reads that memory first.
    pub async fn search_detached(&self, who: &Who) -> SearchResult {
        self.search.find(who).await
    }

    /// Ends the memberships of the detached clients that these ends concern, at their gateways.
    pub async fn report_explicit_ends(&self, ends: &[ExplicitEnd]) {
        self.search.report_explicit_ends(ends).await;
    }

    /// Leaves a message for those targets that are detached, and adds them to the results of the
    /// others.
    pub(crate) async fn reach_detached(
        &self,
        request: &PushRequest,
        answer: PushResult,
        context: BatchContext<'_>,
    ) -> PushResult {
        let is_offline = matches!(answer, Err(PushRefused::Offline { .. }));
        let mut pushed = match answer {
            Ok(pushed) => pushed,
            Err(PushRefused::Offline { as_of, .. }) => PushReport {
                revision: as_of,
                ..PushReport::default()
            },
            Err(PushRefused::Unavailable(_)) => {
                self.report_failure(request, context).await;
                return answer;
            }
            Err(_) => return answer,
        };

        let mut unsettled = Unsettled::default();
        let mut candidates = self
            .candidates(request, pushed.revision, &mut unsettled)
            .await;
        let just_left = pushed.results.iter().filter(|result| has_left(result));
        candidates.extend(just_left.map(|result| (result.id, Arc::clone(&result.gateway))));

        // The earlier connections of one client lead to each other, and each is looked for once.
        let mut visited = BTreeSet::new();
        for moves_followed in 0.. {
            candidates.retain(|id, _| !has_result(&pushed, *id) && !visited.contains(id));
            visited.extend(candidates.keys().copied());
            if candidates.is_empty() || moves_followed == MOVES_MAX.get() {
                break;
            }

            let found = self
                .find_detached(
                    request,
                    std::mem::take(&mut candidates),
                    &mut unsettled,
                    context,
                )
                .await?;
            let mut moves = note_receipts(request, found, &mut pushed);
            if let Some(gateway) = unsettled.ended.take() {
                let further = self.moves_from_ended(request, &gateway, pushed.revision);
                moves.extend(further.await);
            }

            candidates = self
                .follow(request, moves, &mut pushed, &mut unsettled, context)
                .await?;
        }

        // Candidates remain only if a client has moved more often than a push follows.
        unsettled.gateways.extend(candidates.into_values());
        if !unsettled.gateways.is_empty() {
            self.settle_later(request, &mut pushed, unsettled)?;
        }

        if is_offline && pushed.results.is_empty() {
            return Err(PushRefused::Offline {
                as_of: pushed.revision,
                queued: 0,
                is_stale: pushed.is_stale,
            });
        }

        let is_waiting = |result: &Receipt| result.status == TargetStatus::Queued;
        pushed.is_offline = is_offline && pushed.results.iter().all(is_waiting);
        Ok(pushed)
    }

    /// Connections that a user has opened since a push was resolved. Each may continue a client of
    /// a gateway that has ended since.
    async fn moves_from_ended(
        &self,
        request: &PushRequest,
        gateway: &Arc<str>,
        resolved: Revision,
    ) -> Vec<Move> {
        if !matches!(request.target, Target::User(_)) || self.view.revision() <= resolved {
            return Vec::new();
        }

        let all = self
            .resolve(&request.target)
            .await
            .map(|at| at.value)
            .unwrap_or_default();
        let later = all.iter().filter(|found| found.granted > resolved);
        later
            .map(|found| Move {
                from: None,
                gateway: Arc::clone(gateway),
                to: found.id,
            })
            .collect()
    }

    /// Tells the sender of an unsettled push now, and the gateways later.
    fn settle_later(
        &self,
        request: &PushRequest,
        pushed: &mut PushReport,
        unsettled: Unsettled,
    ) -> Result<(), PushRefused> {
        self.search.count_unsettled();
        if request.may_wait && pushed.results.is_empty() {
            if unsettled.is_in_doubt {
                return Err(PushRefused::Timeout);
            }
            let gateways = unsettled.gateways.into_iter().collect();
            return Err(PushRefused::Unreached { gateways });
        }

        self.search.report(
            &unsettled.gateways,
            &request.target,
            &request.devices,
            pushed.revision,
        );
        pushed.is_stale = true;
        Ok(())
    }

    /// Former connections that have to hear of a request: the known ones, and those that the
    /// gateways name.
    async fn candidates(
        &self,
        request: &PushRequest,
        resolved: Revision,
        unsettled: &mut Unsettled,
    ) -> DetachedCandidates {
        let mut candidates = self.remembered_candidates(request, resolved);

        // A connection has one gateway, but a user may have further clients at others.
        let is_found = |who: &Who| matches!(who, Who::Holder(_)) && !candidates.is_empty();
        if let Some(who) = request.target.who().filter(|who| !is_found(who)) {
            let SearchResult { found, unanswered } = self.search.find(&who).await;
            let meant = found
                .into_iter()
                .filter(|ended| !request.except.contains(&ended.id));
            candidates.extend(meant.map(|ended| (ended.id, ended.gateway)));
            unsettled.gateways.extend(unanswered);
        }
        candidates
    }

    /// Reports a push that failed for lack of a majority. The directory can't remove connections
    /// then, so it still lists those whose clients are detached.
    async fn report_failure(&self, request: &PushRequest, context: BatchContext<'_>) {
        let request = PushRequest {
            may_wait: false,
            ..request.clone()
        };
        let listed = self
            .resolve(&request.target)
            .now_or_never()
            .and_then(Result::ok)
            .map(|at| at.value)
            .unwrap_or_default();

        let mut unsettled = Unsettled::default();
        let mut candidates = self.candidates(&request, 0, &mut unsettled).await;
        for found in request.select(&listed) {
            candidates.insert(found.id, Arc::clone(&found.session.gateway));
        }

        // The caller learns of the failure in any case.
        let _ = self
            .find_detached(&request, candidates, &mut unsettled, context)
            .await;
    }

    /// Former connections whose gateways have to hear of a request, resolved at this revision.
    fn remembered_candidates(
        &self,
        request: &PushRequest,
        resolved: Revision,
    ) -> DetachedCandidates {
        let former = match &request.target {
            Target::User(user) => self.view.former_connections().of_user(user),
            Target::Connection(id) => self
                .view
                .former_connections()
                .connection(*id)
                .into_iter()
                .collect(),
            Target::Topic(_)
            | Target::All
            | Target::Topics(_)
            | Target::Session(_)
            | Target::Processes(_) => Vec::new(),
        };

        let is_meant = |former: &FormerConnection| {
            (request.may_wait || resolved < former.notified_from)
                && !request.except.contains(&former.id)
        };
        former
            .into_iter()
            .filter(is_meant)
            .map(|former| (former.id, former.gateway))
            .collect()
    }

    /// Asks the last gateways of these clients to keep a message for those who are detached.
    async fn find_detached(
        &self,
        request: &PushRequest,
        candidates: DetachedCandidates,
        unsettled: &mut Unsettled,
        context: BatchContext<'_>,
    ) -> Result<Vec<Receipt>, PushRefused> {
        let mut by_gateway: BTreeMap<Arc<str>, Vec<ConnectionId>> = BTreeMap::new();
        for (id, gateway) in candidates {
            by_gateway.entry(gateway).or_default().push(id);
        }

        let mut found = Vec::new();
        for (gateway, ids) in by_gateway {
            for ids in ids.chunks(CONNECTIONS_MAX) {
                let receipts = self.queue_at(request, &gateway, ids, unsettled, context);
                found.extend(receipts.await?);
            }
        }
        Ok(found)
    }

    /// Asks a gateway to keep a message for clients that were connected to it. A gateway without a
    /// session keeps nothing, and its clients resume without replay.
    async fn queue_at(
        &self,
        request: &PushRequest,
        gateway: &Arc<str>,
        ids: &[ConnectionId],
        unsettled: &mut Unsettled,
        context: BatchContext<'_>,
    ) -> Result<SmallList<Receipt>, PushRefused> {
        let sessions = self.view.sessions().value;
        // The same process may have a new session by now, so the name counts and not the epoch.
        let Some(SessionLoad { epoch, session, .. }) = sessions
            .into_iter()
            .find(|live| live.session.gateway == *gateway)
        else {
            unsettled.ended = Some(Arc::clone(gateway));
            return Ok(SmallList::new());
        };
        // A custom gateway has no replay buffers.
        if self.local.epoch() != Some(epoch) && session.addresses.peer.is_none() {
            return Ok(SmallList::new());
        }
        // A notice can follow in a report, so only a message waits for a silent gateway.
        if !request.may_wait && self.search.is_silent(epoch) {
            unsettled.gateways.insert(Arc::clone(gateway));
            return Ok(SmallList::new());
        }

        let mut batches = SmallList::new();
        let batch = GatewayBatch::of(&mut batches, epoch, &session);
        batch.deliveries.push(for_detached(request, ids));
        self.send_all(&mut batches, context).await;

        let result = batches[0].results.remove(0);
        match result.failure {
            // Other gateways may have the message already, because connected clients come first.
            Some(DeliveryFailure::KeyReused) => {
                return Err(PushRefused::KeyReused { partly: true });
            }
            Some(failure) => {
                self.search.note_silence(epoch);
                unsettled.gateways.insert(Arc::clone(gateway));
                unsettled.is_in_doubt |= failure == DeliveryFailure::NoAnswer;
            }
            // A client that recovers a stored message has still missed nothing.
            None if request.may_wait
                || !request.devices.is_empty()
                || request.message.link.is_some() => {}
            None => {
                // The gateway now knows that these clients have missed a push, and needs no further
                // notice.
                for receipt in &result.receipts {
                    if receipt.moved_to.is_none() {
                        self.view.former_connections().set_notified(receipt.id, 0);
                    }
                }
            }
        }
        Ok(result.receipts)
    }

    /// Pushes to the new connections of clients that have moved. Returns those that are gone again,
    /// to be looked for.
    async fn follow(
        &self,
        request: &PushRequest,
        moves: Vec<Move>,
        pushed: &mut PushReport,
        unsettled: &mut Unsettled,
        context: BatchContext<'_>,
    ) -> Result<DetachedCandidates, PushRefused> {
        let mut candidates = DetachedCandidates::new();
        // The new connections may be newer than the view.
        let is_current = moves.iter().all(|of| has_result(pushed, of.to))
            || self.view.refresh(LINEARIZE_MAX).await.is_ok();

        for moved in moves {
            let id = moved.to;
            if !has_result(pushed, id) {
                let found = if is_current {
                    self.view.connection(id).await.ok()
                } else {
                    None
                };
                let Some(found) = found else {
                    unsettled.gateways.insert(moved.gateway);
                    continue;
                };

                let left = self
                    .push_to_next(request, id, found.endpoints(), pushed, context)
                    .await?;
                if let Some(gateway) = left {
                    candidates.insert(id, gateway);
                }
            }

            // Pushes that are resolved from this revision on find the new connection themselves.
            if let Some(from) = moved.from {
                self.view
                    .former_connections()
                    .set_notified(from, self.view.revision());
            }
        }
        Ok(candidates)
    }

    /// Pushes to the connection with which a client has resumed. Returns its gateway if the client
    /// has left again.
    async fn push_to_next(
        &self,
        request: &PushRequest,
        id: ConnectionId,
        found: Endpoints,
        pushed: &mut PushReport,
        context: BatchContext<'_>,
    ) -> Result<Option<Arc<str>>, PushRefused> {
        if found.value.is_empty() {
            let session = self
                .view
                .sessions()
                .value
                .into_iter()
                .find(|live| live.epoch == id.epoch);
            let remembered = || {
                self.view
                    .former_connections()
                    .connection(id)
                    .map(|former| former.gateway)
            };
            return Ok(session
                .map(|live| Arc::clone(&live.session.gateway))
                .or_else(remembered));
        }

        let mut attempt = [Attempt::new(request, Ok(found))];
        self.attempt(&mut attempt, context).await;
        if attempt[0].refusal.is_some() {
            return Err(PushRefused::KeyReused { partly: true });
        }

        match attempt[0].receipts.pop() {
            Some(receipt) if receipt.status == TargetStatus::Gone => {
                return Ok(Some(receipt.gateway));
            }
            Some(receipt) => pushed.results.push(receipt),
            None => {}
        }
        Ok(None)
    }
}

/// Client that has resumed with another connection.
#[derive(Debug)]
struct Move {
    /// Former connection, if it is known.
    from: Option<ConnectionId>,
    /// Name of the former gateway.
    gateway: Arc<str>,
    to: ConnectionId,
}

/// Adds the clients for which a message waits to its results, and returns those that have moved.
fn note_receipts(request: &PushRequest, found: Vec<Receipt>, pushed: &mut PushReport) -> Vec<Move> {
    let mut moves = Vec::new();
    for receipt in found {
        let id = receipt.id;
        match receipt.moved_to {
            Some(_) if !request.may_wait && matches!(request.target, Target::Connection(_)) => {
                continue;
            }
            Some(to) => moves.push(Move {
                from: Some(id),
                gateway: receipt.gateway,
                to,
            }),
            None if request.may_wait && receipt.status == TargetStatus::Queued => {
                pushed.results.push(receipt)
            }
            None => continue,
        }

        // The client is found, so its closed socket no longer counts as a failure.
        pushed
            .results
            .retain(|result| result.id != id || !has_left(result));
    }
    moves
}

/// Delivery to the detached clients of these connections. A message that may not wait is only a
/// notice, without its payload.
fn for_detached(request: &PushRequest, ids: &[ConnectionId]) -> Delivery {
    let message = if request.may_wait {
        Arc::clone(&request.message)
    } else {
        Arc::new(Message {
            id: request.message.id.clone(),
            link: request.message.link,
            timeout_ms: NOTICE_TIMEOUT_MS,
            ..Message::default()
        })
    };
    let to = DetachedRecipients {
        connections: ids.to_vec(),
        devices: Arc::clone(&request.devices),
        may_wait: request.may_wait,
    };

    Delivery {
        message,
        to: Recipients::Detached(Box::new(to)),
        resolved: 0,
        granted: 0,
    }
}
