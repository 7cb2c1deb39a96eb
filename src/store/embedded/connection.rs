//! Peer links to the embedded stores of the nodes. All callers share the attempts to open one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_peer::links::{PersistentLink, RequestLink, Routes};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::attempts::ATTEMPT_INTERVAL;
use switchboard_runtime::net::tls::PeerName;
use switchboard_wire::peer::Hello;
use switchboard_wire::store_link::{StoreOperation, StoreRequest, StoreResponse};
use switchboard_wire::stored::StoreError;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use super::engine::Answer;
use super::error::LinkError;
use super::placement::Placement;

/// Longest wait for the connection and the answer to its hello.
const CONNECT_WITHIN: Duration = Duration::from_millis(1500);

/// Shortest time between two lookups of an address that fails.
const LOOKUP_EVERY: Duration = Duration::from_secs(2);

pub(super) type Calls = Arc<RequestLink<StoreResponse>>;

/// Links of one process.
#[derive(Debug)]
pub(super) struct Connections {
    routes: Routes,
    hello: Hello,
    pub(super) placement: Arc<dyn Placement>,
    nodes: Lock<BTreeMap<u64, Arc<NodeLink>>>,
}

/// Knowledge about one node.
#[derive(Debug, Default)]
struct NodeLink {
    address: Lock<Option<KnownAddress>>,
    stream: Lock<Option<PersistentLink<StoreResponse>>>,
    /// Latest attempt, if it has failed. Held during an attempt.
    failure: Mutex<Option<FailedAttempt>>,
}

#[derive(Debug, Clone)]
struct KnownAddress {
    peer: String,
    looked_up: Instant,
}

#[derive(Debug)]
struct FailedAttempt {
    began: Instant,
    ended: Instant,
    error: StoreError,
}

impl NodeLink {
    fn calls(&self) -> Option<Calls> {
        self.stream.lock().as_mut()?.calls().cloned()
    }
}

impl Connections {
    pub(super) fn new(routes: Routes, hello: Hello, placement: Arc<dyn Placement>) -> Self {
        Self {
            routes,
            hello,
            placement,
            nodes: Lock::default(),
        }
    }

    /// Sends a request to a node once.
    pub(super) async fn exchange(
        &self,
        node: u64,
        operation: StoreOperation,
        deadline: Deadline,
    ) -> Answer {
        let calls = self.calls(node, deadline).await?;
        send(&calls, node, operation, deadline).await
    }

    /// Open link to a node, or the failure of an attempt that ended after this call began.
    pub(super) async fn calls(&self, node: u64, deadline: Deadline) -> Result<Calls, StoreError> {
        let link = Arc::clone(self.nodes.lock().entry(node).or_default());
        if let Some(calls) = link.calls() {
            return Ok(calls);
        }

        let connected = deadline.limit(Box::pin(self.connect(node, &link))).await;
        connected.unwrap_or_else(|_| Err(unreachable(node, &LinkError::NoAnswer)))
    }

    async fn connect(&self, node: u64, link: &NodeLink) -> Result<Calls, StoreError> {
        let arrived = Instant::now();
        let mut failure = link.failure.lock().await;
        if let Some(calls) = link.calls() {
            return Ok(calls);
        }
        match &*failure {
            Some(failure) if failure.ended > arrived => return Err(failure.error.clone()),
            Some(failure) => sleep_until(failure.began + ATTEMPT_INTERVAL).await,
            None => {}
        }

        let began = Instant::now();
        let opened = self.open(node, link, failure.is_some()).await;
        let opened = opened.map_err(|error| unreachable(node, &error));
        *failure = opened.as_ref().err().map(|error| FailedAttempt {
            began,
            ended: Instant::now(),
            error: error.clone(),
        });
        opened
    }

    async fn open(&self, node: u64, link: &NodeLink, has_failed: bool) -> Result<Calls, LinkError> {
        // A node that fails may have moved. A failed lookup leaves the known address.
        let is_good =
            |known: &KnownAddress| !has_failed || known.looked_up.elapsed() < LOOKUP_EVERY;
        if !link.address.lock().as_ref().is_some_and(is_good) {
            let _ = self.members().await;
        }
        let address = link
            .address
            .lock()
            .clone()
            .ok_or(LinkError::NoAddress)?
            .peer;

        let began = Instant::now();
        let opened =
            PersistentLink::open(&self.routes, &address, &self.hello, CONNECT_WITHIN).await;
        let mut stream = opened.map_err(|source| LinkError::Connect { address, source })?;
        let calls = stream.calls().cloned().ok_or(LinkError::Closed)?;
        if calls.name() != PeerName::node(node).to_string() {
            self.routes.doubt(calls.address(), began);
            return Err(LinkError::OtherPeer {
                name: calls.name().to_string(),
                address: calls.address().to_string(),
            });
        }

        *link.stream.lock() = Some(stream);
        Ok(calls)
    }

    /// Looks up the ids of all nodes. Their addresses are kept, so that a change of the leader
    /// needs no lookup.
    pub(super) async fn members(&self) -> Result<Vec<u64>, StoreError> {
        let unknown = || StoreError::Unavailable(String::from("no directory node answers"));
        let addresses = self.placement.addresses().await.ok_or_else(unknown)?;

        let mut nodes = self.nodes.lock();
        nodes.retain(|node, _| addresses.contains_key(node));
        for (node, peer) in &addresses {
            *nodes.entry(*node).or_default().address.lock() = Some(KnownAddress {
                peer: peer.clone(),
                looked_up: Instant::now(),
            });
        }
        Ok(addresses.into_keys().collect())
    }
}

/// Sends a request on the link to a node.
pub(super) async fn send(
    calls: &Calls,
    node: u64,
    operation: StoreOperation,
    deadline: Deadline,
) -> Answer {
    let answer = async {
        let sent = calls.send(|id| StoreRequest::new(id, operation)).await;
        calls.answer(sent, deadline.left()).await
    };

    match deadline.limit(answer).await {
        Ok(Ok(response)) => response.into_result(),
        // After the deadline, the answer may have come before the notice and unseen.
        Ok(Err(_)) if calls.farewell().is_some() && !deadline.has_passed() => {
            Err(unreachable(node, &LinkError::Stops))
        }
        _ => Err(no_answer(node)),
    }
}

pub(super) fn no_answer(node: u64) -> StoreError {
    StoreError::Unknown(format!(
        "node {node} did not answer a request to the message store"
    ))
}

fn unreachable(node: u64, error: &LinkError) -> StoreError {
    StoreError::NotServing(format!(
        "the message store of node {node} can't be reached: {error}"
    ))
}
