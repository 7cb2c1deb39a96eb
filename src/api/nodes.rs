//! Requests to the API of a directory node from another process.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::HeaderName;
use switchboard_deadline::Deadline;
use switchboard_peer::links::Routes;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::CONNECT_TIMEOUT;
use switchboard_runtime::net::http::{Client, PeerKind};
use switchboard_wire::http::Member;

/// Header of a relayed answer, with the id of its node.
pub const X_NODE: HeaderName = HeaderName::from_static("x-node");

/// Most nodes with a client of their own. Beyond that all are dropped, and so those of former
/// members.
const CLIENTS_MAX: usize = 64;

/// HTTP clients for directory nodes.
#[derive(Debug)]
pub struct NodeClients {
    /// Client for the API listeners of nodes, which may want a key.
    plain: Client,
    routes: Routes,
    /// Clients over the authenticated links between processes. Each node has its own, so that a
    /// stale name leaves no connection to another node in its pool.
    trusted: Lock<BTreeMap<u64, Client>>,
    accepts_plain: bool,
}

/// HTTP API of a directory node.
#[derive(Debug)]
pub struct NodeApi {
    /// URL without a path.
    pub url: String,
    /// Client that reaches it.
    pub http: Client,
}

impl NodeApi {
    fn new(address: &str, http: Client) -> Self {
        let host = address.strip_prefix("http://").unwrap_or(address);
        Self {
            url: format!("http://{host}"),
            http,
        }
    }
}

impl NodeClients {
    /// Creates the clients of a process with these routes to others.
    pub fn new(routes: &Routes) -> Self {
        let accepts_plain = routes.tls().is_none_or(|tls| tls.accepts_plain());
        let plain = Client::new().limit_attempts(PeerKind::Process);
        Self {
            plain,
            routes: routes.clone(),
            trusted: Lock::default(),
            accepts_plain,
        }
    }

    /// Client over the authenticated links to one node, if this process has credentials.
    fn trusted(&self, node: u64) -> Option<Client> {
        self.routes.tls()?;

        let mut clients = self.trusted.lock();
        if clients.len() >= CLIENTS_MAX && !clients.contains_key(&node) {
            clients.clear();
        }

        let client = clients.entry(node).or_insert_with(|| {
            let routes = self.routes.clone();
            Client::dialing(Arc::new(move |address: String| {
                let routes = routes.clone();
                Box::pin(async move {
                    routes
                        .connect_http(node, &address, Deadline::after(CONNECT_TIMEOUT))
                        .await
                })
            }))
            .limit_attempts(PeerKind::Process)
        });
        Some(client.clone())
    }

    /// Ways to the API of a node, in the order in which they should be tried.
    pub fn of(&self, member: &Member) -> Vec<NodeApi> {
        let Member { id, peer, api, .. } = member;
        let mut ways = Vec::new();
        if let Some(trusted) = self.trusted(*id)
            && !peer.is_empty()
        {
            ways.push(NodeApi::new(peer, trusted));
        }
        if self.accepts_plain && !api.is_empty() {
            ways.push(NodeApi::new(api, self.plain.clone()));
        }
        ways
    }
}
