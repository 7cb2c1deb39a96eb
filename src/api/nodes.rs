//! Requests to the API of a directory node from another process.

use std::sync::Arc;

use axum::http::HeaderName;
use switchboard_deadline::Deadline;
use switchboard_peer::streams::Routes;
use switchboard_runtime::net::CONNECT_TIMEOUT;
use switchboard_runtime::net::http::{Client, PeerKind};
use switchboard_wire::http::Member;

/// Header of a relayed answer, with the id of its node. Earlier releases ignore the parameter and
/// answer for themselves, without this header.
pub const X_NODE: HeaderName = HeaderName::from_static("x-node");

/// HTTP clients for directory nodes.
#[derive(Debug)]
pub struct NodeClients {
    /// Client for the API listeners of nodes, which may want a key.
    plain: Client,
    /// Client over the authenticated streams between processes, if this process has credentials.
    trusted: Option<Client>,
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

impl NodeClients {
    /// Creates the clients of a process with these routes to others.
    pub fn new(routes: &Routes) -> Self {
        let trusted = routes.tls().map(|_| {
            let routes = routes.clone();
            Client::dialing(Arc::new(move |address: String| {
                let routes = routes.clone();
                Box::pin(async move { routes.connect_http(&address, Deadline::after(CONNECT_TIMEOUT)).await })
            }))
            .limit_attempts(PeerKind::Process)
        });
        let accepts_plain = routes.tls().is_none_or(|tls| tls.accepts_plain());
        Self { plain: Client::new().limit_attempts(PeerKind::Process), trusted, accepts_plain }
    }

    /// Ways to the API of a node, in the order in which they should be tried.
    pub fn of(&self, member: &Member) -> Vec<NodeApi> {
        let trusted = self.trusted.iter().map(|http| (&member.peer, http));
        let plain = self.accepts_plain.then_some((&member.api, &self.plain));
        let ways = trusted.chain(plain).filter(|(address, _)| !address.is_empty());
        ways.map(|(address, http)| {
            let host = address.strip_prefix("http://").unwrap_or(address);
            NodeApi { url: format!("http://{host}"), http: http.clone() }
        })
        .collect()
    }
}
