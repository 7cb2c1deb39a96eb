//! Long-lived, multiplexed links to gateways. The first message opens the link; each gateway
//! has one link for messages, and one for each user of queries.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use siphasher::sip::SipHasher13;
use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentId, Epoch, GatewayAddresses, Session};
use switchboard_peer::links::{PendingRequest, PersistentLink, RequestLink, Routes, TaggedAnswer};
use switchboard_runtime::net::has_host_name;
use switchboard_runtime::net::tls::PeerName;
use switchboard_runtime::random::{self, Hashing};
use switchboard_wire::delivery::{
    BatchResults, Delivery, DeliveryBatch, DeliveryFailure, DeliveryResult, EarlyResults,
    Recipients, SmallList,
};
use switchboard_wire::peer::{
    GatewayAnswer, GatewayAsk, GatewayRequest, GatewayResponse, Hello, Purpose,
};
use switchboard_wire::tagged;
use tokio::time::Instant;

use crate::early_results::OnEarlyResults;
use crate::trace::{Trace, log_traced};

/// Connections that one frame names, so that their receipts fit into the answer. A batch with more
/// is sent in parts, each after the answer to the one before.
const CONNECTIONS_PER_FRAME: usize = 250_000;

/// Bytes of the messages in one frame, well below the limit of a frame.
const BYTES_PER_FRAME: usize = tagged::FRAME_BYTES_MAX / 2;

/// Bytes that are counted for a message beside its payload.
const MESSAGE_OVERHEAD: usize = 1024;

/// Longest time to connect to a gateway and get its answer to the hello. A frozen gateway accepts
/// connections and stays silent.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// Time after a failed connection for which further callers fail at once. Without this they would
/// queue up for the next attempt.
const FAILURE_REMEMBERED: Duration = Duration::from_millis(100);

/// Time added to a message's own time-out before its gateway counts as silent: the way there and
/// back.
pub(crate) const ANSWER_GRACE: Duration = Duration::from_millis(500);

/// Links for messages.
pub type Links = GatewayLinks<BatchResults>;

/// Links for queries.
pub type QueryLinks = GatewayLinks<GatewayResponse>;

/// Links to gateways that answer with `A`. Cheap to clone; clones share the links.
#[derive(Debug)]
pub struct GatewayLinks<A: TaggedAnswer> {
    hello: Arc<Hello>,
    routes: Routes,
    slots: Arc<ArcSwap<Slots<A>>>,
    /// Random part of the ids of the routes.
    nonce: u64,
}

/// Slots of all gateways.
type Slots<A> = HashMap<GatewayPeer, Arc<Slot<A>>, Hashing>;

/// Gateway at the other end of a link.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GatewayPeer {
    id: Arc<str>,
    address: Arc<str>,
}

/// Clients of a gateway, or the process behind one of its streams.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Destination<'a> {
    pub(crate) gateway: &'a GatewayPeer,
    pub(crate) stream: Option<AttachmentId>,
    /// Whether that process must close its former streams first.
    pub(crate) is_cutover: bool,
}

impl<'a> Destination<'a> {
    pub(crate) fn gateway(gateway: &'a GatewayPeer) -> Self {
        Self {
            gateway,
            stream: None,
            is_cutover: false,
        }
    }
}

impl GatewayPeer {
    /// Gateway of a session; `None` for a custom gateway, which has no peer address.
    pub fn of(session: &Session) -> Option<Self> {
        Self::at(&session.gateway, &session.addresses)
    }

    /// Gateway that carries the stream of a session, if it has one.
    pub fn carrier_of(session: &Session) -> Option<Self> {
        let attachment = session.attachment.as_ref()?;
        Some(Self {
            id: Arc::clone(&attachment.carrier),
            address: Arc::clone(&attachment.peer),
        })
    }

    /// Like [`Self::of`], from the id and the addresses of the gateway.
    pub fn at(id: &Arc<str>, addresses: &GatewayAddresses) -> Option<Self> {
        Some(Self {
            id: Arc::clone(id),
            address: addresses.peer.clone()?,
        })
    }

    /// Whether a stale host name may have led to the process with this name, in the place of the
    /// gateway. At an IP address, another process is the gateway's successor.
    pub fn is_mistaken_for(&self, name: &str) -> bool {
        has_host_name(&self.address) && name != PeerName::gateway(&*self.id).to_string()
    }

    /// Peer address.
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl<A: TaggedAnswer> Clone for GatewayLinks<A> {
    fn clone(&self) -> Self {
        Self {
            hello: Arc::clone(&self.hello),
            routes: self.routes.clone(),
            slots: Arc::clone(&self.slots),
            nonce: self.nonce,
        }
    }
}

/// Slot for the link to one gateway. The first caller opens the link; the others wait for the
/// result.
#[derive(Debug)]
struct Slot<A: TaggedAnswer> {
    state: tokio::sync::Mutex<State<A>>,
    cached: ArcSwapOption<CachedLink<A>>,
}

/// Link that callers take without the lock of its slot, as long as it works.
#[derive(Debug)]
struct CachedLink<A: TaggedAnswer> {
    link: Arc<RequestLink<A>>,
    /// Version of the credentials of this process. The link is valid only with that version.
    credentials: u64,
}

#[derive(Debug)]
enum State<A: TaggedAnswer> {
    None,
    Open(PersistentLink<A>),
    FailedAt(Instant),
}

impl Links {
    /// Creates the links of a process of `cluster` with this `name` (`gateway gw-1`).
    pub fn new(cluster: &str, name: &str, routes: Routes) -> Self {
        Self::with(Hello::new(cluster, name, Purpose::Link), routes)
    }

    /// Sends messages, and returns one result for each. Calls `entered` when all are in the link.
    pub(crate) async fn deliver(
        &self,
        to: Destination<'_>,
        mut deliveries: &[Delivery],
        trace: Option<&Arc<Trace>>,
        entered: impl FnOnce(),
        on_early: OnEarlyResults<'_>,
    ) -> SmallList<DeliveryResult> {
        let count = deliveries.len();
        let mut results = SmallList::with_capacity(count);
        let mut entered = Some(entered);
        let is_lost = |result: &DeliveryResult| {
            use DeliveryFailure::{NoAnswer, NotSent, StreamLate, StreamLost};
            matches!(
                result.failure,
                Some(NotSent | StreamLost | StreamLate | NoAnswer)
            )
        };

        // No part may overtake one that is lost or late.
        while !deliveries.is_empty() && !results.last().is_some_and(is_lost) {
            let (part, rest) = deliveries.split_at(fitting_count(deliveries));
            let end = results.len() + part.len();
            // Later pushes may follow only when the last part is in the link.
            let entered = entered.take_if(|_| rest.is_empty());
            // The indexes of early results are those of their frame.
            let on_early = on_early.filter(|_| results.is_empty());

            let sent = self.deliver_part(to, part, trace, entered, on_early).await;
            results.extend(sent.into_iter().flatten());
            results.resize(end, DeliveryFailure::NotSent.into());
            deliveries = rest;
        }

        results.resize(count, DeliveryFailure::NotSent.into());
        results
    }

    /// Sends one frame, and returns its results. A gateway that does not read fills its link,
    /// and a frame that gets no room there before its timeout is not sent.
    async fn deliver_part(
        &self,
        to: Destination<'_>,
        deliveries: &[Delivery],
        trace: Option<&Arc<Trace>>,
        entered: Option<impl FnOnce()>,
        on_early: OnEarlyResults<'_>,
    ) -> Option<SmallList<DeliveryResult>> {
        let timeout = timeout_of(deliveries);
        let room_by = Deadline::after(timeout);
        let opening = self.open(to.gateway, trace.map(Arc::as_ref));
        let link = room_by.limit(opening).await.ok()??;

        let frame = |id| {
            let mut batch = DeliveryBatch {
                id,
                deliveries: deliveries.iter().cloned().collect(),
                trace: trace.cloned(),
                takes_early_results: on_early.is_some(),
                ..DeliveryBatch::default()
            };
            self.address(&mut batch, to);
            batch
        };
        let sent = room_by.limit(link.send(frame)).await.ok()?;
        if let Some(entered) = entered {
            entered();
        }

        let answer_by = Deadline::after(timeout + ANSWER_GRACE);
        Some(results_of(&link, sent, to, deliveries, answer_by, on_early).await)
    }

    fn address(&self, batch: &mut DeliveryBatch, to: Destination<'_>) {
        batch.stream = to.stream;
        batch.is_cutover = to.is_cutover;
        if batch.sender().is_some() {
            let mut hasher = SipHasher13::new_with_keys(self.nonce, 0);
            to.gateway.hash(&mut hasher);
            batch.route = hasher.finish();
        }
    }
}

/// Waits for the answer to a frame, and returns one result for each of its deliveries.
async fn results_of(
    link: &RequestLink<BatchResults>,
    sent: PendingRequest<BatchResults>,
    to: Destination<'_>,
    deliveries: &[Delivery],
    deadline: Deadline,
    on_early: OnEarlyResults<'_>,
) -> SmallList<DeliveryResult> {
    let mut known = EarlyResults::new();
    let pass_on = |answer: BatchResults| {
        let mut early = answer.early.unwrap_or_default();
        // These indexes come from another process.
        early.retain(|(index, _)| *index < deliveries.len());
        known.extend_from_slice(&early);
        if let Some(on_early) = on_early {
            on_early(early);
        }
    };

    let mut results = match link.last_answer(sent, deadline.left(), pass_on).await {
        Ok(answer) => answer.results,
        // After the deadline, the answer may have come before the stop notice and unseen.
        Err(_) if link.farewell().is_some() && !deadline.has_passed() => {
            SmallList::from_elem(DeliveryFailure::NotSent.into(), deliveries.len())
        }
        Err(_) if to.stream.is_some() && !link.is_open() => {
            deliveries.iter().map(lost_with_carrier).collect()
        }
        Err(_) => SmallList::new(),
    };
    results.resize(deliveries.len(), DeliveryFailure::NoAnswer.into());

    // Early results outlast their link, so their messages are neither repeated nor called missed.
    for (index, result) in known {
        results[index] = result;
    }
    results
}

/// Longest timeout of these messages.
pub(crate) fn timeout_of(deliveries: &[Delivery]) -> Duration {
    let all = deliveries.iter().map(|one| one.message.timeout_ms);
    Duration::from_millis(all.max().unwrap_or_default().into())
}

/// Result of a delivery to a stream whose carrier is out of reach. The process may have written it
/// seconds ago, and does not remember all writes of a large broadcast for so long.
fn lost_with_carrier(delivery: &Delivery) -> DeliveryResult {
    match &delivery.to {
        Recipients::Broadcast(filter) if !filter.is_for_process => DeliveryFailure::NoAnswer.into(),
        _ => DeliveryFailure::StreamLost.into(),
    }
}

/// Number of deliveries that the next frame takes, at least one.
fn fitting_count(deliveries: &[Delivery]) -> usize {
    let mut connections = 0;
    let mut bytes = 0;
    let has_room = |next: &&Delivery| {
        connections += next.connections().len();
        bytes += next.message.data.bytes() + MESSAGE_OVERHEAD;
        connections <= CONNECTIONS_PER_FRAME && bytes <= BYTES_PER_FRAME
    };
    deliveries.iter().take_while(has_room).count().max(1)
}

impl QueryLinks {
    /// Creates the query links of a process of `cluster` with this `name`.
    pub fn for_queries(cluster: &str, name: &str, routes: Routes) -> Self {
        Self::with(Hello::new(cluster, name, Purpose::Ask), routes)
    }

    /// Sends a query to a gateway. `None` if the gateway can't be reached or does not answer in
    /// time. It may have carried out the query all the same.
    pub async fn ask(
        &self,
        to: &GatewayPeer,
        ask: GatewayAsk,
        within: Duration,
    ) -> Option<GatewayAnswer> {
        let asked = async {
            let link = self.open(to, None).await?;
            let sent = link.send(|id| GatewayRequest { id, ask }).await;
            link.answer(sent, within).await.ok()
        };

        let deadline = Deadline::after(within + ANSWER_GRACE);
        Some(deadline.limit(asked).await.ok()??.answer)
    }

    /// Like [`Self::ask`], for the gateway of a session, or for the process behind its stream.
    pub async fn ask_session(
        &self,
        epoch: Epoch,
        session: &Session,
        ask: GatewayAsk,
        within: Duration,
    ) -> Option<GatewayAnswer> {
        let Some(attachment) = &session.attachment else {
            return self.ask(&GatewayPeer::of(session)?, ask, within).await;
        };

        let carrier = GatewayPeer::carrier_of(session)?;
        let number = attachment.number;
        let ask = GatewayAsk::Carried(AttachmentId { epoch, number }, Box::new(ask));
        let answer = self.ask(&carrier, ask, within).await;
        answer.filter(|answer| *answer != GatewayAnswer::Unanswered)
    }
}

impl<A: TaggedAnswer> GatewayLinks<A> {
    fn with(hello: Hello, routes: Routes) -> Self {
        Self {
            hello: Arc::new(hello),
            routes,
            slots: Arc::default(),
            nonce: random::number(),
        }
    }

    /// Creates query links of the same process, with links of their own.
    pub(crate) fn separate_query_links(&self) -> QueryLinks {
        let hello = Hello {
            purpose: Purpose::Ask,
            ..Hello::clone(&self.hello)
        };
        GatewayLinks::with(hello, self.routes.clone())
    }

    /// Returns the link to a gateway, and opens one if necessary.
    pub(crate) async fn open(
        &self,
        to: &GatewayPeer,
        trace: Option<&Trace>,
    ) -> Option<Arc<RequestLink<A>>> {
        match self.cached(to) {
            None => Box::pin(self.renew(to, trace)).await,
            link => link,
        }
    }

    fn cached(&self, to: &GatewayPeer) -> Option<Arc<RequestLink<A>>> {
        let cached = self.slots.load().get(to)?.cached.load();
        let CachedLink { link, credentials } = cached.as_deref()?;
        (link.is_open() && *credentials == self.routes.credentials()).then(|| Arc::clone(link))
    }

    async fn renew(&self, to: &GatewayPeer, trace: Option<&Trace>) -> Option<Arc<RequestLink<A>>> {
        let slot = self.slot(to);
        // The lock is held during the connect, so that concurrent callers share one attempt.
        let state = &mut *slot.state.lock().await;

        let is_usable = match state {
            State::Open(persistent) => persistent.calls().is_some(),
            State::FailedAt(at) => at.elapsed() < FAILURE_REMEMBERED,
            State::None => false,
        };
        if !is_usable {
            slot.cached.store(None);
            *state = match self.connect(to).await {
                Ok(persistent) => State::Open(persistent),
                Err(error) => {
                    let gateway = &to.address;
                    log_traced!(DEBUG, trace, %gateway, %error, "a gateway can't be reached");
                    State::FailedAt(Instant::now())
                }
            };
        }

        let State::Open(persistent) = state else {
            return None;
        };
        let link = Arc::clone(persistent.calls()?);
        let cached = persistent.lasts_for().map(|credentials| CachedLink {
            link: Arc::clone(&link),
            credentials,
        });
        slot.cached.store(cached.map(Arc::new));
        Some(link)
    }

    async fn connect(&self, to: &GatewayPeer) -> io::Result<PersistentLink<A>> {
        let began = Instant::now();
        let mut persistent =
            PersistentLink::<A>::open(&self.routes, &to.address, &self.hello, CONNECT_TIMEOUT)
                .await?;
        match persistent.calls() {
            Some(link) if to.is_mistaken_for(link.name()) => {
                self.routes.doubt(&to.address, began);
                Err(io::Error::other(format!("{} answers there", link.name())))
            }
            _ => Ok(persistent),
        }
    }

    /// Returns the slot of a gateway. Creating a slot drops all slots without a working link, so
    /// that those of former gateways do not pile up.
    fn slot(&self, to: &GatewayPeer) -> Arc<Slot<A>> {
        let is_needed = |slot: &Arc<Slot<A>>| {
            // A caller that holds the slot may be opening its link.
            if Arc::strong_count(slot) > 1 {
                return true;
            }
            slot.state
                .try_lock()
                .is_ok_and(|state| matches!(&*state, State::Open(link) if link.is_open()))
        };

        loop {
            let slots = self.slots.load();
            if let Some(slot) = slots.get(to) {
                return Arc::clone(slot);
            }

            let needed = slots.iter().filter(|(_, slot)| is_needed(slot));
            let mut next: Slots<A> = needed
                .map(|(peer, slot)| (peer.clone(), Arc::clone(slot)))
                .collect();
            let slot = Slot {
                state: State::None.into(),
                cached: ArcSwapOption::empty(),
            };
            next.insert(to.clone(), Arc::new(slot));

            // If another caller was faster, the next round starts from its map.
            self.slots.compare_and_swap(&slots, Arc::new(next));
        }
    }
}

#[cfg(test)]
mod tests {
    use switchboard_runtime::net::framed::encode;
    use switchboard_wire::delivery::{Message, Payload};

    use super::*;

    #[test]
    fn the_copies_of_a_stored_message_for_a_long_list_fit_into_their_frames() {
        let message = Arc::new(Message {
            data: Payload::Json(vec![b'1'; 6700].into()),
            ..Message::default()
        });
        let all = vec![
            Delivery {
                message,
                to: Recipients::Connections(SmallList::new()),
                resolved: 0,
                granted: 0
            };
            10_000
        ];
        let frame = encode(&DeliveryBatch {
            deliveries: all[..fitting_count(&all)].iter().cloned().collect(),
            ..DeliveryBatch::default()
        });
        assert!(frame.len() < tagged::FRAME_BYTES_MAX);
    }
}
