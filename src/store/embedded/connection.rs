//! Stream to the embedded store of a node. All callers share the attempts to open it.

use std::sync::Arc;
use std::time::Duration;

use switchboard_peer::links::{PersistentLink, RequestLink, Routes};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::attempts::ATTEMPT_INTERVAL;
use switchboard_runtime::net::tls::PeerName;
use switchboard_wire::peer::Hello;
use switchboard_wire::store_copy::{CopyRequest, CopyState};
use switchboard_wire::store_link::{StoreOperation, StoreOutcome, StoreRequest, StoreResponse};
use switchboard_wire::versions::{STORE_MOVES, STORED_MESSAGES};
use tokio::time::{Instant, sleep_until};

use super::placement::Placement;

/// Longest wait for the connection and the answer to its hello.
const CONNECT_WITHIN: Duration = Duration::from_millis(1500);

/// Duration of a failed attempt from which callers don't wait for further ones.
const SLOW_FAILURE: Duration = Duration::from_millis(500);

/// Shortest time between two lookups of an address that fails.
const LOOKUP_EVERY: Duration = Duration::from_secs(2);

const EARLIER_RELEASE: &str = "it runs an earlier release; upgrade it";

pub(super) type Calls = Arc<RequestLink<StoreResponse>>;

/// Stream to the chosen node.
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
    /// Peer address, and the time of the latest lookup.
    address: Option<(String, Instant)>,
    stream: Option<PersistentLink<StoreResponse>>,
    failure: Option<FailedAttempt>,
}

#[derive(Debug, Clone)]
struct FailedAttempt {
    began: Instant,
    is_slow: bool,
    why: String,
}

impl NodeLink {
    fn calls(&mut self) -> Option<Calls> {
        self.stream
            .as_mut()?
            .calls()
            .filter(|calls| calls.name() == self.name)
            .cloned()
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

    /// Open stream, or the reason why there is none. A node that is frozen or cut off fails this
    /// call at once, until [`Self::connect`] reaches the node.
    pub(super) async fn calls(&self, node: u64) -> Result<Calls, String> {
        match self.with(node, |link| {
            link.calls().ok_or_else(|| link.failure.clone())
        }) {
            Ok(calls) => Ok(calls),
            Err(Some(FailedAttempt {
                is_slow: true, why, ..
            })) => Err(why),
            Err(_) => Box::pin(self.connect(node)).await,
        }
    }

    /// Open stream, or the failure of an attempt that ended after this call began.
    pub(super) async fn connect(&self, node: u64) -> Result<Calls, String> {
        let (arrived, turn) = (Instant::now(), self.turn.try_lock());
        let has_waited = turn.is_err();
        let _turn = match turn {
            Ok(turn) => turn,
            Err(_) => self.turn.lock().await,
        };
        match self.with(node, |link| {
            link.calls().ok_or_else(|| link.failure.clone())
        }) {
            Ok(calls) => return Ok(calls),
            Err(Some(failure)) if has_waited && (failure.is_slow || failure.began >= arrived) => {
                return Err(failure.why);
            }
            Err(Some(failure)) => sleep_until(failure.began + ATTEMPT_INTERVAL).await,
            Err(None) => {}
        }
        let began = Instant::now();
        let opened = self.open(node).await;
        self.with(node, |link| {
            let calls = opened.and_then(|stream| link.accept(stream));
            let is_slow = began.elapsed() >= SLOW_FAILURE;
            link.failure = calls.as_ref().err().map(|why| FailedAttempt {
                began,
                is_slow,
                why: why.clone(),
            });
            calls
        })
    }

    /// Time at which the node has announced a stop, until a later stream is open.
    pub(super) fn stopped_at(&self, node: u64) -> Option<Instant> {
        self.with(node, |link| link.stream.as_ref()?.farewell())
    }

    /// Sends a request about a copy to a node that need not have the store.
    pub(super) async fn copy(
        &self,
        node: u64,
        request: CopyRequest,
        within: Duration,
    ) -> Result<CopyState, String> {
        let calls = self.calls(node).await?;
        if calls.version() < STORE_MOVES {
            return Err(EARLIER_RELEASE.to_owned());
        }
        let sent = calls
            .send(|id| StoreRequest {
                id,
                seen: None,
                operation: StoreOperation::Copy(request),
            })
            .await;
        match calls
            .answer(sent, within)
            .await
            .map(|response| response.result)
        {
            Ok(Ok((StoreOutcome::Copy(state), _))) => Ok(state),
            Ok(Err(error)) => Err(error.to_string()),
            _ => Err(String::from("it does not answer")),
        }
    }

    async fn open(&self, node: u64) -> Result<PersistentLink<StoreResponse>, String> {
        let address = match self.with(node, |link| link.address.clone()) {
            Some((address, _)) => address,
            None => self.look_up(node).await?,
        };
        let opened =
            PersistentLink::open(&self.routes, &address, &self.hello, CONNECT_WITHIN).await;
        opened.map_err(|error| format!("{address}: {error}"))
    }

    async fn look_up(&self, node: u64) -> Result<String, String> {
        let found = self.placement.address(node).await;
        self.with(node, |link| {
            let address = found.clone().ok().or_else(|| Some(link.address.take()?.0));
            link.address = address.map(|address| (address, Instant::now()));
        });
        found
    }

    /// Finds a node that has moved. A failed lookup leaves the known address.
    pub(super) async fn refresh_address(&self, node: u64) {
        if self.with(node, |link| {
            link.address
                .as_ref()
                .is_some_and(|(_, at)| at.elapsed() >= LOOKUP_EVERY)
        }) {
            let _ = self.look_up(node).await;
        }
    }
}

impl NodeLink {
    /// Keeps a new stream if it leads to the store.
    fn accept(&mut self, mut stream: PersistentLink<StoreResponse>) -> Result<Calls, String> {
        let calls = stream.calls().cloned().ok_or("it has closed the stream")?;
        if calls.name() != self.name {
            return Err(format!("{} answers at {}", calls.name(), calls.address()));
        }
        if calls.version() < STORED_MESSAGES {
            return Err(EARLIER_RELEASE.to_owned());
        }
        self.stream = Some(stream);
        Ok(calls)
    }
}
