//! Long-lived, multiplexed links to gateways. The first message opens the link; each gateway
//! has one link for messages and one for queries.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{GatewayAddresses, Session};
use switchboard_peer::links::{BrokenLink, PendingRequest, PersistentLink, RequestLink, Routes, TaggedAnswer};
use switchboard_runtime::net::has_host_name;
use switchboard_runtime::net::tls::PeerName;
use switchboard_runtime::random::Hashing;
use switchboard_wire::frames::{DeliverFrame, DeliveredFrame};
use switchboard_wire::peer::{
    Deliver, DeliveryReport, GatewayAnswer, GatewayAsk, GatewayRequest, GatewayResponse, Hello, Purpose,
};
use switchboard_wire::versions::TRACES;
use tokio::time::Instant;

use crate::trace::{Trace, log_traced};

/// Longest time to connect to a gateway and get its answer to the hello. A frozen gateway accepts
/// connections and stays silent.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// Time after a failed connection for which further callers fail at once. Without this they would
/// queue up for the next attempt.
const FAILURE_REMEMBERED: Duration = Duration::from_millis(100);

/// Time added to a message's own time-out before its gateway counts as silent: the way there and
/// back.
const ANSWER_GRACE: Duration = Duration::from_millis(500);

/// Links for messages.
pub type Links = GatewayLinks<DeliveredFrame>;

/// Links for queries.
pub type QueryLinks = GatewayLinks<GatewayResponse>;

/// Reason why a query has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueryFailure {
    /// The gateway can't be reached, or has not answered in time.
    Silent,
    /// The gateway is of a release that does not know the query.
    Unsupported,
}

/// Links to gateways that answer with `A`. Cheap to clone; clones share the links.
#[derive(Debug)]
pub struct GatewayLinks<A: TaggedAnswer> {
    hello: Arc<Hello>,
    routes: Routes,
    slots: Arc<Mutex<Slots<A>>>,
}

/// Slots of all gateways.
type Slots<A> = HashMap<GatewayPeer, Arc<Slot<A>>, Hashing>;

/// Gateway at the other end of a link.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GatewayPeer {
    id: Arc<str>,
    address: Arc<str>,
}

impl GatewayPeer {
    /// Gateway of a session; `None` for a custom gateway, which has no peer address.
    pub fn of(session: &Session) -> Option<Self> {
        Self::at(&session.gateway, &session.addresses)
    }

    /// Like [`Self::of`], from the id and the addresses of the gateway.
    pub fn at(id: &Arc<str>, addresses: &GatewayAddresses) -> Option<Self> {
        Some(Self { id: Arc::clone(id), address: addresses.peer.clone()? })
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
        Self { hello: Arc::clone(&self.hello), routes: self.routes.clone(), slots: Arc::clone(&self.slots) }
    }
}

/// Slot for the link to one gateway. The first caller opens the link; the others wait for the
/// result.
#[derive(Debug)]
struct Slot<A: TaggedAnswer>(tokio::sync::Mutex<State<A>>);

#[derive(Debug)]
enum State<A: TaggedAnswer> {
    None,
    Open(PersistentLink<A>),
    FailedAt(Instant),
}

/// Message that was sent and has no result yet.
#[derive(Debug)]
pub struct SentMessage {
    link: Arc<RequestLink<DeliveredFrame>>,
    sent: PendingRequest<DeliveredFrame>,
    within: Duration,
}

impl Links {
    /// Creates the links of a process of `cluster` with this `name` (`gateway gw-1`).
    pub fn new(cluster: &str, name: &str, routes: Routes) -> Self {
        Self::with(Hello::new(cluster, name, Purpose::Link), routes)
    }

    /// Sends a message to a gateway. After the return no later message can overtake it. `None`
    /// means that the gateway can't be reached and nothing was sent. A gateway of an earlier
    /// release gets the message without `trace`.
    pub async fn send(&self, to: &GatewayPeer, delivery: Deliver, trace: Option<&Arc<Trace>>) -> Option<SentMessage> {
        let link = self.open(&mut *self.slot(to).0.lock().await, to, trace.map(Arc::as_ref)).await?;
        let trace = trace.filter(|_| link.version() >= TRACES).cloned();
        let within = Duration::from_millis(delivery.message.timeout_ms.into()) + ANSWER_GRACE;
        let sent = link.send(|id| DeliverFrame { deliver: Deliver { id, ..delivery }, trace }).await;
        Some(SentMessage { link, sent, within })
    }
}

impl QueryLinks {
    /// Creates the query links of a process of `cluster` with this `name`.
    pub fn for_questions(cluster: &str, name: &str, routes: Routes) -> Self {
        Self::with(Hello::new(cluster, name, Purpose::Ask), routes)
    }

    /// Sends a query to a gateway. `None` if the gateway can't be reached or does not answer in
    /// time. It may have carried out the query all the same.
    pub async fn ask(&self, to: &GatewayPeer, ask: GatewayAsk, within: Duration) -> Option<GatewayAnswer> {
        self.try_ask(to, ask, within).await.ok()
    }

    /// Like [`Self::ask`], with the reason for a missing answer.
    pub(crate) async fn try_ask(
        &self,
        to: &GatewayPeer,
        ask: GatewayAsk,
        within: Duration,
    ) -> Result<GatewayAnswer, QueryFailure> {
        let asked = async {
            let slot = self.slot(to);
            let link = self.open(&mut *slot.0.lock().await, to, None).await.ok_or(QueryFailure::Silent)?;
            if link.version() < ask.since() {
                return Err(QueryFailure::Unsupported);
            }
            let sent = link.send(|id| GatewayRequest { id, ask }).await;
            link.answer(sent, within).await.map_err(|_| QueryFailure::Silent)
        };
        Ok(Deadline::after(within + ANSWER_GRACE).limit(asked).await.map_err(|_| QueryFailure::Silent)??.answer)
    }
}

impl<A: TaggedAnswer> GatewayLinks<A> {
    fn with(hello: Hello, routes: Routes) -> Self {
        Self { hello: Arc::new(hello), routes, slots: Arc::default() }
    }

    /// Creates query links of the same process, with links of their own.
    pub(crate) fn another(&self) -> QueryLinks {
        GatewayLinks::with(Hello { purpose: Purpose::Ask, ..Hello::clone(&self.hello) }, self.routes.clone())
    }

    /// Returns the link to a gateway, and opens one if necessary.
    async fn open(&self, state: &mut State<A>, to: &GatewayPeer, trace: Option<&Trace>) -> Option<Arc<RequestLink<A>>> {
        match state {
            State::Open(line) => {
                if let Some(link) = line.calls() {
                    return Some(Arc::clone(link));
                }
            }
            State::FailedAt(at) if at.elapsed() < FAILURE_REMEMBERED => return None,
            State::FailedAt(_) | State::None => {}
        }
        *state = match Box::pin(self.connect(to)).await {
            Ok(line) => State::Open(line),
            Err(error) => {
                log_traced!(DEBUG, trace, gateway = %to.address, %error, "a gateway can't be reached");
                State::FailedAt(Instant::now())
            }
        };
        match state {
            State::Open(line) => line.calls().cloned(),
            State::FailedAt(_) | State::None => None,
        }
    }

    async fn connect(&self, to: &GatewayPeer) -> io::Result<PersistentLink<A>> {
        let mut line = PersistentLink::<A>::open(&self.routes, &to.address, &self.hello, CONNECT_TIMEOUT).await?;
        match line.calls() {
            Some(link) if to.is_mistaken_for(link.name()) => {
                Err(io::Error::other(format!("{} answers there", link.name())))
            }
            _ => Ok(line),
        }
    }

    /// Returns the slot of a gateway. Creating a slot drops all slots without a working link, so
    /// that those of former gateways do not pile up.
    fn slot(&self, to: &GatewayPeer) -> Arc<Slot<A>> {
        let mut slots = self.slots.lock().expect("no code panics while holding this lock");
        if let Some(slot) = slots.get(to) {
            return Arc::clone(slot);
        }
        slots.retain(|_, slot| {
            Arc::strong_count(slot) > 1 || slot.0.try_lock().is_ok_and(|s| matches!(&*s, State::Open(l) if l.is_open()))
        });
        let empty = || Arc::new(Slot(tokio::sync::Mutex::new(State::None)));
        Arc::clone(slots.entry(to.clone()).or_insert_with(empty))
    }
}

impl SentMessage {
    /// Waits for the result. `None` if it is unknown: the gateway may have written the message.
    pub async fn outcome(self) -> Option<DeliveryReport> {
        match self.link.answer(self.sent, self.within).await {
            Ok(delivered) => Some(delivered.report),
            Err(BrokenLink) => None,
        }
    }
}
