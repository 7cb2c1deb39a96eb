//! Detached clients: the gateways that they were connected to keep messages for them, if the caller
//! allows that. Otherwise they get a message that waits for 0 ms, once, and so the client learns at
//! its return that it missed something.
//!
//! Detached clients are looked for after the connected ones. If a client has come back meanwhile,
//! its old gateway names the new connection, which may have got the push already. So each client
//! gets a message by one way only, however it moves.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use switchboard_directory::{ConnectionId, Revision, Session};
use switchboard_wire::peer::{Ack, Deliver, Delivery, Message, Payload, TargetStatus, Targets, Whereabouts};
use switchboard_wire::stored::Link;

use crate::attempt::Outcome;
use crate::hops::HopLog;
use crate::key;
use crate::order::{Order, PushRefused, PushReport, Target, TargetResult};
use crate::router::{Local, Router};
use crate::view::{AtRevision, FormerConnection, LINEARIZE_MAX, View};

/// Largest number of moves of one client that a push follows.
const MOVES_MAX: usize = 4;

/// Clients that may be detached, with the names of their last gateways.
type DetachedCandidates = BTreeMap<ConnectionId, Arc<str>>;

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
    pub(super) fn may_miss_detached(&self, order: &Order, answer: &Result<PushReport, PushRefused>) -> bool {
        match answer {
            Ok(pushed) if pushed.results.iter().any(has_left) => true,
            Ok(PushReport { revision, .. }) | Err(PushRefused::Offline { as_of: revision, .. }) => {
                self.has_departed(order, *revision)
            }
            Err(refused) => matches!(refused, PushRefused::Unavailable(_)),
        }
    }

    /// Whether gateways of former connections have to hear of an order, resolved at this revision.
    pub(super) fn has_departed(&self, order: &Order, resolved: Revision) -> bool {
        !self.departed(order, resolved).is_empty()
    }

    /// Leaves a message for those targets that are detached, and adds them to the results of the
    /// others.
    pub(super) async fn keep(
        &self,
        order: &Order,
        answer: Result<PushReport, PushRefused>,
    ) -> Result<PushReport, PushRefused> {
        let (mut pushed, is_offline) = match answer {
            Ok(pushed) => (pushed, false),
            Err(PushRefused::Offline { as_of, .. }) => (PushReport { revision: as_of, ..PushReport::default() }, true),
            Err(PushRefused::Unavailable(_)) => {
                self.report_failure(order).await;
                return answer;
            }
            Err(_) => return answer,
        };
        let just_left = pushed.results.iter().filter(|result| has_left(result));
        let (mut sought, mut passed) = (self.departed(order, pushed.revision), Vec::new());
        sought.extend(just_left.map(|result| (result.id, Arc::clone(&result.gateway))));
        for _ in 0..MOVES_MAX {
            sought.retain(|id, _| !has_result(&pushed, *id));
            if sought.is_empty() {
                break;
            }
            let mut moved = Vec::new();
            for (id, gateway, whereabouts) in self.look_for(order, std::mem::take(&mut sought)).await? {
                match whereabouts {
                    Whereabouts::Unknown => continue,
                    Whereabouts::Away if !order.may_wait => continue,
                    Whereabouts::Away => {
                        pushed.results.push(TargetResult { id, gateway, status: TargetStatus::Queued, reply: None });
                    }
                    Whereabouts::Moved(_) if !order.may_wait && matches!(order.target, Target::Connection(_)) => {
                        continue;
                    }
                    Whereabouts::Moved(to) => {
                        moved.push(to);
                        passed.push(id);
                    }
                }
                pushed.results.retain(|result| result.id != id || !has_left(result));
            }
            moved.retain(|to| !has_result(&pushed, *to));
            sought = self.follow(order, moved, &mut pushed).await;
        }
        passed.into_iter().for_each(|id| self.view.departed().set_notified(id, self.view.revision()));
        match is_offline && pushed.results.is_empty() {
            true => Err(PushRefused::Offline { as_of: pushed.revision, queued: 0 }),
            false => {
                let is_waiting = |result: &TargetResult| result.status == TargetStatus::Queued;
                Ok(PushReport { is_offline: is_offline && pushed.results.iter().all(is_waiting), ..pushed })
            }
        }
    }

    /// Reports a push that failed for lack of a majority. The directory can't remove connections
    /// then, so it still lists those whose clients are detached.
    async fn report_failure(&self, order: &Order) {
        let order = Order { may_wait: false, ..order.clone() };
        let listed = self.resolve(&order.target).now_or_never().and_then(Result::ok).map(|at| at.value);
        let listed = order.select(&listed.unwrap_or_default()).into_iter();
        let mut sought = self.departed(&order, 0);
        sought.extend(listed.map(|found| (found.id, Arc::clone(&found.session.gateway))));
        // The caller learns of the failure in any case.
        let _ = self.look_for(&order, sought).await;
    }

    /// Former connections whose gateways have to hear of an order, resolved at this revision.
    fn departed(&self, order: &Order, resolved: Revision) -> DetachedCandidates {
        let former = match &order.target {
            Target::User(user) => self.view.departed().of_user(user),
            Target::Connection(id) => self.view.departed().connection(*id).into_iter().collect(),
            Target::Topic(_) | Target::All => Vec::new(),
        };
        let is_meant = |former: &FormerConnection| {
            (order.may_wait || resolved < former.notified_from) && !order.except.contains(&former.id)
        };
        former.into_iter().filter(is_meant).map(|former| (former.id, former.gateway)).collect()
    }

    /// Asks the last gateways of these clients to keep a message for those who are detached.
    async fn look_for(
        &self,
        order: &Order,
        sought: DetachedCandidates,
    ) -> Result<Vec<(ConnectionId, Arc<str>, Whereabouts)>, PushRefused> {
        let mut by_gateway: BTreeMap<Arc<str>, Vec<ConnectionId>> = BTreeMap::new();
        for (id, gateway) in sought {
            by_gateway.entry(gateway).or_default().push(id);
        }
        let mut found = Vec::new();
        for (gateway, ids) in by_gateway {
            let whereabouts = self.keep_at(order, &gateway, &ids).await?;
            found.extend(ids.into_iter().zip(whereabouts).map(|(id, of)| (id, Arc::clone(&gateway), of)));
        }
        Ok(found)
    }

    /// Asks a gateway to keep a message for clients that were connected to it. A gateway without a
    /// session keeps nothing.
    async fn keep_at(
        &self,
        order: &Order,
        gateway: &Arc<str>,
        ids: &[ConnectionId],
    ) -> Result<Vec<Whereabouts>, PushRefused> {
        let unknown = vec![Whereabouts::Unknown; ids.len()];
        let sessions = self.view.sessions().value.into_iter();
        // The same process may have a new session by now, so the name counts and not the epoch.
        let Some((epoch, session, _)) = sessions.into_iter().find(|(_, session, _)| session.gateway == *gateway) else {
            return Ok(unknown);
        };
        let targets = Targets::Away(order.devices.clone(), ids.to_vec());
        let link = Link::of_message_id(&order.message.id);
        let message = if order.may_wait { Arc::clone(&order.message) } else { Arc::new(notice_of_miss(link)) };
        let delivery = Deliver { id: 0, message, targets, resolved: 0 };
        let kept = match self.local.epoch() == Some(epoch) {
            true => Some(self.kept_here(delivery, order).await),
            false => self.kept_by(&session, delivery, order).await,
        };
        match kept {
            Some(Delivery::Away(whereabouts)) if whereabouts.len() == ids.len() => {
                // A client that recovers a stored message has still missed nothing.
                if !order.may_wait && order.devices.is_empty() && link.is_none() {
                    let stayed = ids.iter().zip(&whereabouts).filter(|(_, of)| !matches!(of, Whereabouts::Moved(_)));
                    stayed.for_each(|(id, _)| self.view.departed().set_notified(*id, 0));
                }
                Ok(whereabouts)
            }
            // Other gateways may have the message already, because connected clients come first.
            Some(delivery) if key::is_refusal(&delivery) => Err(PushRefused::KeyReused { partly: true }),
            _ => Ok(unknown),
        }
    }

    async fn kept_here(&self, delivery: Deliver, order: &Order) -> Delivery {
        let log = HopLog::new(order.trace.as_ref(), &delivery.message);
        let kept = self.local.outcome(self.local.enter_one(delivery).await).await.delivery;
        log.handled(None, &kept);
        kept
    }

    async fn kept_by(&self, session: &Session, delivery: Deliver, order: &Order) -> Option<Delivery> {
        Some(self.send_to(session, delivery, order).await?.outcome().await?.delivery)
    }

    /// Pushes to the new connections of clients that have moved. Returns those that are gone again,
    /// to be looked for.
    async fn follow(&self, order: &Order, moved: Vec<ConnectionId>, pushed: &mut PushReport) -> DetachedCandidates {
        let mut sought = DetachedCandidates::new();
        if moved.is_empty() || self.view.refresh(LINEARIZE_MAX).await.is_err() {
            return sought;
        }
        for id in moved {
            let Ok(AtRevision { value: Some(found), revision }) = self.view.connection(id).await else {
                sought.extend(self.view.departed().connection(id).map(|absent| (id, absent.gateway)));
                continue;
            };
            let gateway = Arc::clone(&found.session.gateway);
            let tried = self.attempt(std::iter::once((order, revision, order.select(&[found])))).await;
            match tried.into_iter().flatten().next() {
                None => {}
                Some((_, Outcome::Status(TargetStatus::Gone))) => drop(sought.insert(id, gateway)),
                Some((_, outcome)) => {
                    pushed.results.push(TargetResult { id, gateway, status: outcome.status(), reply: None });
                }
            }
        }
        sought
    }
}

/// Message that stands for one that may not wait. Gateways of earlier releases store it and never
/// send it.
fn notice_of_miss(link: Option<Link>) -> Message {
    const ID: &str = "m-missed";
    let (id, data) = (link.map_or_else(|| ID.into(), |link| link.message_id(ID).into()), Payload::Json("null".into()));
    Message { id, topic: None, event: None, data, ack: Ack::None, timeout_ms: NOTICE_TIMEOUT_MS, keep_ms: 0 }
}
