//! Peer link to the embedded store of a node. All callers share the attempts to open it.

use std::sync::Arc;
use std::time::Duration;

use switchboard_peer::links::{PersistentLink, RequestLink, Routes};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::attempts::ATTEMPT_INTERVAL;
use switchboard_runtime::net::tls::PeerName;
use switchboard_wire::peer::Hello;
use switchboard_wire::store_copy::{CopyRequest, CopyState};
use switchboard_wire::store_link::{StoreOperation, StoreOutcome, StoreRequest, StoreResponse};
use tokio::time::{Instant, sleep_until};

use super::error::{LinkError, LookupError};
use super::placement::Placement;

/// Longest wait for the connection and the answer to its hello.
const CONNECT_WITHIN: Duration = Duration::from_millis(1500);

/// Duration of a failed attempt from which callers don't wait for further ones.
const SLOW_FAILURE: Duration = Duration::from_millis(500);

/// Shortest time between two lookups of an address that fails.
const LOOKUP_EVERY: Duration = Duration::from_secs(2);

pub(super) type Calls = Arc<RequestLink<StoreResponse>>;

/// Peer link to the chosen node.
#[derive(Debug)]
pub(super) struct Connection {
    routes: Routes,
    hello: Hello,
    placement: Arc<dyn Placement>,
    state: Lock<NodeLink>,
    /// Held during an attempt.
    turn: tokio::sync::Mutex<()>,
}

/// Knowledge about one node.
#[derive(Debug, Default)]
struct NodeLink {
    node: u64,
    /// Name of the node in its hello and its certificate.
    name: String,
    address: Option<KnownAddress>,
    stream: Option<PersistentLink<StoreResponse>>,
    failure: Option<FailedAttempt>,
}

#[derive(Debug, Clone)]
struct KnownAddress {
    peer: String,
    /// Time of the latest lookup, also of one that failed.
    looked_up: Instant,
}

#[derive(Debug, Clone)]
struct FailedAttempt {
    began: Instant,
    is_slow: bool,
    error: Arc<LinkError>,
}

impl NodeLink {
    fn calls(&mut self) -> Option<Calls> {
        self.stream
            .as_mut()?
            .calls()
            .filter(|calls| calls.name() == self.name)
            .cloned()
    }

    /// Open link, or else the latest attempt if that has failed.
    fn calls_or_failure(&mut self) -> Result<Calls, Option<FailedAttempt>> {
        self.calls().ok_or_else(|| self.failure.clone())
    }

    /// Keeps a new link if it leads to the store.
    fn accept(&mut self, mut stream: PersistentLink<StoreResponse>) -> Result<Calls, LinkError> {
        let calls = stream.calls().cloned().ok_or(LinkError::Closed)?;
        if calls.name() != self.name {
            return Err(LinkError::OtherPeer {
                name: calls.name().to_string(),
                address: calls.address().to_string(),
            });
        }

        self.stream = Some(stream);
        Ok(calls)
    }
}

impl Connection {
    pub(super) fn new(routes: Routes, hello: Hello, placement: Arc<dyn Placement>) -> Self {
        Self {
            routes,
            hello,
            placement,
            state: Lock::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Works on the state for `node`, which replaces that for another node.
    fn with<T>(&self, node: u64, work: impl FnOnce(&mut NodeLink) -> T) -> T {
        let mut state = self.state.lock();
        if state.node != node || state.name.is_empty() {
            *state = NodeLink {
                node,
                name: PeerName::node(node).to_string(),
                ..NodeLink::default()
            };
        }
        work(&mut state)
    }

    /// Open link, or the reason why there is none. A node that is frozen or cut off fails this
    /// call at once, until [`Self::connect`] reaches the node.
    pub(super) async fn calls(&self, node: u64) -> Result<Calls, Arc<LinkError>> {
        match self.with(node, NodeLink::calls_or_failure) {
            Ok(calls) => Ok(calls),
            Err(Some(failure)) if failure.is_slow => Err(failure.error),
            Err(_) => Box::pin(self.connect(node)).await,
        }
    }

    /// Open link, or the failure of an attempt that ended after this call began.
    pub(super) async fn connect(&self, node: u64) -> Result<Calls, Arc<LinkError>> {
        let arrived = Instant::now();
        let turn = self.turn.try_lock();
        let has_waited = turn.is_err();
        let _turn = match turn {
            Ok(turn) => turn,
            Err(_) => self.turn.lock().await,
        };

        match self.with(node, NodeLink::calls_or_failure) {
            Ok(calls) => return Ok(calls),
            Err(Some(failure)) if has_waited && (failure.is_slow || failure.began >= arrived) => {
                return Err(failure.error);
            }
            Err(Some(failure)) => sleep_until(failure.began + ATTEMPT_INTERVAL).await,
            Err(None) => {}
        }

        let began = Instant::now();
        let opened = self.open(node).await;
        self.with(node, |link| {
            let calls = opened
                .and_then(|stream| link.accept(stream))
                .map_err(Arc::new);
            let is_slow = began.elapsed() >= SLOW_FAILURE;
            link.failure = calls.as_ref().err().map(|error| FailedAttempt {
                began,
                is_slow,
                error: Arc::clone(error),
            });
            calls
        })
    }

    /// Time at which the node has announced a stop, until a later link is open.
    pub(super) fn stopped_at(&self, node: u64) -> Option<Instant> {
        self.with(node, |link| link.stream.as_ref()?.farewell())
    }

    /// Sends a request about a copy to a node that need not have the store.
    pub(super) async fn copy(
        &self,
        node: u64,
        request: CopyRequest,
        within: Duration,
    ) -> Result<CopyState, Arc<LinkError>> {
        let calls = self.calls(node).await?;
        let sent = calls
            .send(|id| StoreRequest {
                id,
                seen: None,
                operation: StoreOperation::Copy(request),
            })
            .await;
        let response = calls.answer(sent, within).await;
        match response.map(|response| response.result) {
            Ok(Ok((StoreOutcome::Copy(state), _))) => Ok(state),
            Ok(Err(error)) => Err(Arc::new(LinkError::Refused(error))),
            _ => Err(Arc::new(LinkError::NoAnswer)),
        }
    }

    async fn open(&self, node: u64) -> Result<PersistentLink<StoreResponse>, LinkError> {
        let address = match self.with(node, |link| link.address.clone()) {
            Some(known) => known.peer,
            None => self.look_up(node).await?,
        };

        let opened =
            PersistentLink::open(&self.routes, &address, &self.hello, CONNECT_WITHIN).await;
        opened.map_err(|source| LinkError::Connect { address, source })
    }

    async fn look_up(&self, node: u64) -> Result<String, LookupError> {
        let found = self.placement.address(node).await;
        self.with(node, |link| {
            let peer = found
                .clone()
                .ok()
                .or_else(|| Some(link.address.take()?.peer));
            link.address = peer.map(|peer| KnownAddress {
                peer,
                looked_up: Instant::now(),
            });
        });
        found
    }

    /// Finds a node that has moved. A failed lookup leaves the known address.
    pub(super) async fn refresh_address(&self, node: u64) {
        let is_old = |known: &KnownAddress| known.looked_up.elapsed() >= LOOKUP_EVERY;
        if self.with(node, |link| link.address.as_ref().is_some_and(is_old)) {
            let _ = self.look_up(node).await;
        }
    }
}
