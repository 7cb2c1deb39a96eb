//! Requests to the API of a directory node from another process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderName;
use switchboard_deadline::Deadline;
use switchboard_peer::Directory;
use switchboard_peer::links::Routes;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::CONNECT_TIMEOUT;
use switchboard_runtime::net::http::{Client, PeerKind};
use switchboard_wire::http::Member;
use switchboard_wire::peer::{Answer, Failure};
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::Semaphore;

use crate::shared_reads::SharedReads;

/// Header of a relayed answer, with the id of its node.
pub const X_NODE: HeaderName = HeaderName::from_static("x-node");

/// Most nodes with a client of their own. Beyond that all are dropped, and so those of former
/// members.
const CLIENTS_MAX: usize = 64;

/// Forwarded reads that one node gets from this process at a time. Each needs two sockets.
const READS_MAX: usize = 12;

/// Longest wait for the list of nodes.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// Permits for the forwarded reads of each node.
    reads: Lock<BTreeMap<u64, Arc<Semaphore>>>,
    members: SharedReads<(), Result<Vec<Member>, Failure>>,
}

/// HTTP API of a directory node.
#[derive(Debug)]
pub struct NodeApi {
    /// URL without a path.
    pub url: String,
    /// Client that reaches it.
    pub http: Client,
    /// Permits for the reads that this process forwards to the node.
    pub reads: Arc<Semaphore>,
}

impl NodeApi {
    fn new(address: &str, http: Client, reads: &Arc<Semaphore>) -> Self {
        let host = address.strip_prefix("http://").unwrap_or(address);
        Self {
            url: format!("http://{host}"),
            http,
            reads: Arc::clone(reads),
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
            reads: Lock::default(),
            members: SharedReads::default(),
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

    /// Directory nodes, as one of them knows them. Concurrent callers share the request.
    ///
    /// # Errors
    /// If no node answers in time.
    pub async fn members(&self, directory: &Directory) -> Result<Vec<Member>, Failure> {
        let directory = directory.clone();
        let read = async move {
            match directory
                .ask(DirectoryRequest::Cluster, MEMBERS_TIMEOUT)
                .await?
            {
                Answer::Cluster(cluster) => Ok(cluster.members),
                _ => Err(Failure::Unknown),
            }
        };
        self.members.read((), read).await
    }

    fn reads(&self, node: u64) -> Arc<Semaphore> {
        let mut all = self.reads.lock();
        all.retain(|id, reads| *id == node || Arc::strong_count(reads) > 1);

        let reads = all.entry(node);
        Arc::clone(reads.or_insert_with(|| Arc::new(Semaphore::new(READS_MAX))))
    }

    /// Ways to the API of a node, in the order in which they should be tried.
    pub fn of(&self, member: &Member) -> Vec<NodeApi> {
        let Member { id, peer, api, .. } = member;
        let reads = self.reads(*id);
        let mut ways = Vec::new();
        if let Some(trusted) = self.trusted(*id)
            && !peer.is_empty()
        {
            ways.push(NodeApi::new(peer, trusted, &reads));
        }
        if self.accepts_plain && !api.is_empty() {
            ways.push(NodeApi::new(api, self.plain.clone(), &reads));
        }
        ways
    }
}
