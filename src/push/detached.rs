//! Detached clients: the gateways that they were connected to keep messages for them, if the caller
//! allows that. Otherwise they get a message that waits for 0 ms, once, and so the client learns at
//! its return that it missed something.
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
use switchboard_directory::{ConnectionId, Revision, Session};
use switchboard_runtime::limit::Limit;
use switchboard_wire::peer::{Ack, Deliver, Delivery, DetachedStatus, Message, Payload, TargetStatus, Targets, Who};
use switchboard_wire::stored::Link;

use crate::attempt::Outcome;
use crate::gateway_batch::TARGETS_MAX;
use crate::gateway_search::SearchResult;
use crate::hops::HopLog;
use crate::key;
use crate::request::{PushRefused, PushReport, PushRequest, Target, TargetResult};
use crate::router::{Local, Router};
use crate::view::{AtRevision, FormerConnection, LINEARIZE_MAX, LocatedConnection, View};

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
fn has_left(result: &TargetResult) -> bool {
    matches!(result.status, TargetStatus::Gone | TargetStatus::Slow)
}

/// Whether a push has a final result for a connection.
fn has_result(pushed: &PushReport, id: ConnectionId) -> bool {
    pushed.results.iter().any(|result| result.id == id && !has_left(result))
}

impl<V: View, L: Local> Router<V, L> {
    /// Whether a push with this answer may concern detached clients.
    pub(super) fn may_miss_detached(&self, request: &PushRequest, answer: &Result<PushReport, PushRefused>) -> bool {
        match answer {
            Ok(pushed) if pushed.results.iter().any(has_left) => true,
            Ok(pushed) => self.has_departed(request, pushed.revision),
            Err(PushRefused::Offline { as_of, .. }) => {
                !self.departed(request, *as_of).is_empty() || self.has_candidates(request)
            }
            Err(refused) => matches!(refused, PushRefused::Unavailable(_)),
        }
    }

    /// Whether gateways of former connections have to hear of a request, resolved at this revision.
    pub(super) fn has_departed(&self, request: &PushRequest, resolved: Revision) -> bool {
        !self.departed(request, resolved).is_empty()
            || (matches!(request.target, Target::User(_)) && self.has_candidates(request))
    }

    /// Whether gateways may have detached clients for a request that this process does not know.
    fn has_candidates(&self, request: &PushRequest) -> bool {
        request.target.who().is_some_and(|who| !self.search.candidates(&who).is_empty())
    }

    /// Asks the gateways for detached clients that [`View::departed`] may lack. A caller reads that
    /// memory first.
    pub async fn search_detached(&self, who: &Who) -> SearchResult {
        self.search.find(who).await
    }

    /// Leaves a message for those targets that are detached, and adds them to the results of the
    /// others.
    pub(super) async fn keep(
        &self,
        request: &PushRequest,
        answer: Result<PushReport, PushRefused>,
    ) -> Result<PushReport, PushRefused> {
        let (mut pushed, is_offline) = match answer {
            Ok(pushed) => (pushed, false),
            Err(PushRefused::Offline { as_of, .. }) => (PushReport { revision: as_of, ..PushReport::default() }, true),
            Err(PushRefused::Unavailable(_)) => {
                self.report_failure(request).await;
                return answer;
            }
            Err(_) => return answer,
        };
        let mut unsettled = Unsettled::default();
        let mut sought = self.sought(request, pushed.revision, &mut unsettled).await;
        let just_left = pushed.results.iter().filter(|result| has_left(result));
        sought.extend(just_left.map(|result| (result.id, Arc::clone(&result.gateway))));
        // The earlier connections of one client lead to each other, and each is looked for once.
        let mut looked_for = BTreeSet::new();
        for moves_followed in 0.. {
            sought.retain(|id, _| !has_result(&pushed, *id) && looked_for.insert(*id));
            if sought.is_empty() || moves_followed == MOVES_MAX.get() {
                break;
            }
            let found = self.find_detached(request, std::mem::take(&mut sought), &mut unsettled).await?;
            let mut moves = note_statuses(request, found, &mut pushed);
            if let Some(gateway) = unsettled.ended.take() {
                moves.extend(self.moves_from_ended(request, &gateway, pushed.revision).await);
            }
            sought = self.follow(request, moves, &mut pushed, &mut unsettled).await;
        }
        unsettled.gateways.extend(sought.into_values());
        if !unsettled.gateways.is_empty() {
            self.settle_later(request, &mut pushed, unsettled)?;
        }
        match is_offline && pushed.results.is_empty() {
            true => Err(PushRefused::Offline { as_of: pushed.revision, queued: 0, is_stale: pushed.is_stale }),
            false => {
                let is_waiting = |result: &TargetResult| result.status == TargetStatus::Queued;
                Ok(PushReport { is_offline: is_offline && pushed.results.iter().all(is_waiting), ..pushed })
            }
        }
    }

    /// Connections that a user has opened since a push was resolved. Each may continue a client of
    /// a gateway that has ended since.
    async fn moves_from_ended(&self, request: &PushRequest, gateway: &Arc<str>, resolved: Revision) -> Vec<Move> {
        if !matches!(request.target, Target::User(_)) || self.view.revision() <= resolved {
            return Vec::new();
        }
        let all = self.resolve(&request.target).await.map(|at| at.value).unwrap_or_default();
        let later = all.iter().filter(|found| found.connection.granted > resolved);
        later.map(|found| Move { from: None, gateway: Arc::clone(gateway), to: found.id }).collect()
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
            return Err(match unsettled.is_in_doubt {
                true => PushRefused::Timeout,
                false => PushRefused::Unreached { gateways: unsettled.gateways.into_iter().collect() },
            });
        }
        self.search.report(&unsettled.gateways, &request.target, &request.devices, pushed.revision);
        pushed.is_stale = true;
        Ok(())
    }

    /// Former connections that have to hear of a request: the known ones, and those that the
    /// gateways name.
    async fn sought(&self, request: &PushRequest, resolved: Revision, unsettled: &mut Unsettled) -> DetachedCandidates {
        let mut sought = self.departed(request, resolved);
        let is_found = |who: &Who| matches!(who, Who::Holder(_)) && !sought.is_empty();
        if let Some(who) = request.target.who().filter(|who| !is_found(who)) {
            let SearchResult { found, unanswered } = self.search.find(&who).await;
            let meant = found.into_iter().filter(|ended| !request.except.contains(&ended.id));
            sought.extend(meant.map(|ended| (ended.id, ended.gateway)));
            unsettled.gateways.extend(unanswered);
        }
        sought
    }

    /// Reports a push that failed for lack of a majority. The directory can't remove connections
    /// then, so it still lists those whose clients are detached.
    async fn report_failure(&self, request: &PushRequest) {
        let request = PushRequest { may_wait: false, ..request.clone() };
        let listed = self.resolve(&request.target).now_or_never().and_then(Result::ok).map(|at| at.value);
        let listed = request.select(&listed.unwrap_or_default()).into_iter();
        let mut unsettled = Unsettled::default();
        let mut sought = self.sought(&request, 0, &mut unsettled).await;
        sought.extend(listed.map(|found| (found.id, Arc::clone(&found.session.gateway))));
        // The caller learns of the failure in any case.
        let _ = self.find_detached(&request, sought, &mut unsettled).await;
    }

    /// Former connections whose gateways have to hear of a request, resolved at this revision.
    fn departed(&self, request: &PushRequest, resolved: Revision) -> DetachedCandidates {
        let former = match &request.target {
            Target::User(user) => self.view.departed().of_user(user),
            Target::Connection(id) => self.view.departed().connection(*id).into_iter().collect(),
            Target::Topic(_) | Target::All => Vec::new(),
        };
        let is_meant = |former: &FormerConnection| {
            (request.may_wait || resolved < former.notified_from) && !request.except.contains(&former.id)
        };
        former.into_iter().filter(is_meant).map(|former| (former.id, former.gateway)).collect()
    }

    /// Asks the last gateways of these clients to keep a message for those who are detached.
    async fn find_detached(
        &self,
        request: &PushRequest,
        sought: DetachedCandidates,
        unsettled: &mut Unsettled,
    ) -> Result<Vec<(ConnectionId, Arc<str>, DetachedStatus)>, PushRefused> {
        let mut by_gateway: BTreeMap<Arc<str>, Vec<ConnectionId>> = BTreeMap::new();
        for (id, gateway) in sought {
            by_gateway.entry(gateway).or_default().push(id);
        }
        let mut found = Vec::new();
        for (gateway, ids) in by_gateway {
            for ids in ids.chunks(TARGETS_MAX) {
                let statuses = self.keep_at(request, &gateway, ids, unsettled).await?;
                found.extend(ids.iter().zip(statuses).map(|(id, of)| (*id, Arc::clone(&gateway), of)));
            }
        }
        Ok(found)
    }

    /// Asks a gateway to keep a message for clients that were connected to it. A gateway without a
    /// session keeps nothing, and its clients resume without replay.
    async fn keep_at(
        &self,
        request: &PushRequest,
        gateway: &Arc<str>,
        ids: &[ConnectionId],
        unsettled: &mut Unsettled,
    ) -> Result<Vec<DetachedStatus>, PushRefused> {
        let unknown = vec![DetachedStatus::Unknown; ids.len()];
        let sessions = self.view.sessions().value.into_iter();
        // The same process may have a new session by now, so the name counts and not the epoch.
        let Some((epoch, session, _)) = sessions.into_iter().find(|(_, session, _)| session.gateway == *gateway) else {
            unsettled.ended = Some(Arc::clone(gateway));
            return Ok(unknown);
        };
        let is_here = self.local.epoch() == Some(epoch);
        if !is_here && session.addresses.peer.is_none() {
            return Ok(unknown);
        }
        if !request.may_wait && self.search.is_silent(epoch) {
            unsettled.gateways.insert(Arc::clone(gateway));
            return Ok(unknown);
        }
        let targets = Targets::Away(request.devices.clone(), ids.to_vec());
        let link = Link::of_message_id(&request.message.id);
        let message = if request.may_wait { Arc::clone(&request.message) } else { Arc::new(notice_of_miss(link)) };
        let delivery = Deliver { id: 0, message, targets, resolved: 0 };
        let kept = match is_here {
            true => Some(self.kept_here(delivery, request).await),
            false => self.kept_by(&session, delivery, request, unsettled).await,
        };
        match kept {
            Some(Delivery::Away(statuses)) if statuses.len() == ids.len() => {
                // A client that recovers a stored message has still missed nothing.
                if !request.may_wait && request.devices.is_empty() && link.is_none() {
                    let stayed = ids.iter().zip(&statuses).filter(|(_, of)| !matches!(of, DetachedStatus::Moved(_)));
                    stayed.for_each(|(id, _)| self.view.departed().set_notified(*id, 0));
                }
                Ok(statuses)
            }
            // Other gateways may have the message already, because connected clients come first.
            Some(delivery) if key::is_refusal(&delivery) => Err(PushRefused::KeyReused { partly: true }),
            _ => {
                self.search.note_silence(epoch);
                unsettled.gateways.insert(Arc::clone(gateway));
                Ok(unknown)
            }
        }
    }

    async fn kept_here(&self, delivery: Deliver, request: &PushRequest) -> Delivery {
        let log = HopLog::new(request.trace.as_ref(), &delivery.message);
        let kept = self.local.outcome(self.local.enter_one(delivery).await).await.delivery;
        log.handled(None, &kept);
        kept
    }

    async fn kept_by(
        &self,
        session: &Session,
        delivery: Deliver,
        request: &PushRequest,
        unsettled: &mut Unsettled,
    ) -> Option<Delivery> {
        let kept = self.send_to(session, delivery, request).await?.outcome().await;
        unsettled.is_in_doubt |= kept.is_none();
        Some(kept?.delivery)
    }

    /// Pushes to the new connections of clients that have moved. Returns those that are gone again,
    /// to be looked for.
    async fn follow(
        &self,
        request: &PushRequest,
        moves: Vec<Move>,
        pushed: &mut PushReport,
        unsettled: &mut Unsettled,
    ) -> DetachedCandidates {
        let mut sought = DetachedCandidates::new();
        let is_current =
            moves.iter().all(|of| has_result(pushed, of.to)) || self.view.refresh(LINEARIZE_MAX).await.is_ok();
        for Move { from, gateway: old_gateway, to: id } in moves {
            if !has_result(pushed, id) {
                let found = if is_current { self.view.connection(id).await.ok() } else { None };
                let Some(found) = found else {
                    unsettled.gateways.insert(old_gateway);
                    continue;
                };
                sought.extend(self.push_to_next(request, id, found, pushed).await.map(|gateway| (id, gateway)));
            }
            from.into_iter().for_each(|from| self.view.departed().set_notified(from, self.view.revision()));
        }
        sought
    }

    /// Pushes to the connection with which a client has resumed. Returns its gateway if the client
    /// has left again.
    async fn push_to_next(
        &self,
        request: &PushRequest,
        id: ConnectionId,
        AtRevision { value, revision }: AtRevision<Option<LocatedConnection>>,
        pushed: &mut PushReport,
    ) -> Option<Arc<str>> {
        let Some(found) = value else {
            let session = self.view.sessions().value.into_iter().find(|(epoch, ..)| *epoch == id.epoch);
            let remembered = || self.view.departed().connection(id).map(|former| former.gateway);
            return session.map(|(_, session, _)| Arc::clone(&session.gateway)).or_else(remembered);
        };
        let gateway = Arc::clone(&found.session.gateway);
        let tried = self.attempt(std::iter::once((request, revision, request.select(&[found])))).await;
        match tried.into_iter().flatten().next()? {
            (_, Outcome::Status(TargetStatus::Gone)) => Some(gateway),
            (_, outcome) => {
                pushed.results.push(TargetResult { id, gateway, status: outcome.status(), reply: None });
                None
            }
        }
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
fn note_statuses(
    request: &PushRequest,
    found: Vec<(ConnectionId, Arc<str>, DetachedStatus)>,
    pushed: &mut PushReport,
) -> Vec<Move> {
    let mut moves = Vec::new();
    for (id, gateway, statuses) in found {
        match statuses {
            DetachedStatus::Unknown => continue,
            DetachedStatus::Away if !request.may_wait => continue,
            DetachedStatus::Away => {
                pushed.results.push(TargetResult { id, gateway, status: TargetStatus::Queued, reply: None });
            }
            DetachedStatus::Moved(_) if !request.may_wait && matches!(request.target, Target::Connection(_)) => {
                continue;
            }
            DetachedStatus::Moved(to) => moves.push(Move { from: Some(id), gateway, to }),
        }
        pushed.results.retain(|result| result.id != id || !has_left(result));
    }
    moves
}

/// Message that stands for one that may not wait. Gateways of earlier releases store it and never
/// send it.
fn notice_of_miss(link: Option<Link>) -> Message {
    const ID: &str = "m-missed";
    let (id, data) = (link.map_or_else(|| ID.into(), |link| link.message_id(ID).into()), Payload::Json("null".into()));
    Message { id, topic: None, event: None, data, ack: Ack::None, timeout_ms: NOTICE_TIMEOUT_MS, keep_ms: 0 }
}
