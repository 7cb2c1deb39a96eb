//! Back end of the HTTP API on a gateway.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_api::nodes::NodeClients;
use switchboard_api::{
    AccessBackend, Backend, BackendRole, DeliveryBackend, DirectoryBackend, Feed, FeedError,
    FeedRequest, ForwardedResponse, GatewayRole, History, OfflineUsers,
};
use switchboard_deadline::Deadline;
use switchboard_directory::{
    ApiKey, Apps, Epoch, KeyHash, MemberRules, Members, Revision, Session,
};
use switchboard_peer::Directory;
use switchboard_push::carrier::Carrier;
use switchboard_push::storage::store::MessageStore;
use switchboard_push::view::{LINEARIZE_MAX, View};
use switchboard_push::{
    CallRequest, CallResult, OnResults, PushRequest, PushResult, PushTally, Router, SearchResult,
    Sequence,
};
use switchboard_runtime::clock::millis;
use switchboard_wire::delivery::SmallList;
use switchboard_wire::detached::ExplicitEnd;
use switchboard_wire::http::{Info, cluster_id};
use switchboard_wire::peer::{Answer, Failure, GatewayAnswer, GatewayAsk, MissedPushes, Who};
use switchboard_wire::process_report::ProcessReport;
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::delivery::Deliveries;
use crate::feed;
use crate::peers::context::PeerContext;
use crate::peers::queries;
use crate::replica::Replica;
use crate::settings::Settings;

/// Longest wait for the status of the directory nodes.
const CLUSTER_WITHIN: Duration = Duration::from_secs(3);

/// Users in one request to a directory node.
const USERS_PER_REQUEST: usize = 1024;

/// Gateway behind the HTTP API.
pub(super) struct GatewayBackend {
    pub(super) settings: Arc<Settings>,
    pub(super) directory: Directory,
    /// Queries to the other gateways.
    pub(super) peers: Arc<PeerContext>,
    pub(super) router: Router<Replica, Deliveries>,
    /// HTTP clients for directory nodes.
    pub(super) nodes: NodeClients,
    pub(super) nonce: Arc<str>,
    pub(super) started: Instant,
}

impl Backend for GatewayBackend {
    fn role(&self) -> BackendRole<'_> {
        BackendRole::Gateway(self)
    }

    fn info(&self) -> Info {
        Info {
            role: String::from("gateway"),
            id: self.settings.id.clone(),
            cluster: self.settings.cluster.clone(),
            cluster_id: self.directory.cluster_id().map(cluster_id),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            nonce: self.nonce.to_string(),
            uptime_ms: millis(self.started.elapsed()),
        }
    }

    fn ready(&self) -> Result<(), String> {
        self.peers.readiness.check()
    }

    fn report(&self) -> ProcessReport {
        self.peers.report()
    }

    fn shut_out(&self) -> Option<String> {
        None
    }

    fn loading(&self) -> Option<String> {
        self.peers.readiness.node_progress()
    }

    fn nodes(&self) -> Option<&NodeClients> {
        Some(&self.nodes)
    }
}

impl AccessBackend for GatewayBackend {
    fn key(&self, hash: &KeyHash) -> Result<Option<Arc<ApiKey>>, String> {
        self.directory.keys().key(hash)
    }

    fn keys(&self) -> Result<Vec<Arc<ApiKey>>, String> {
        self.directory.keys().keys()
    }

    fn has_paused_webhooks(&self) -> bool {
        self.directory.apps().has_paused_webhooks()
    }

    fn apps(&self) -> Apps {
        self.directory.apps().current()
    }

    fn access_changes(&self) -> watch::Receiver<()> {
        self.directory.access_changes().subscribe()
    }
}

impl DirectoryBackend for GatewayBackend {
    fn view(&self) -> &dyn View {
        &*self.peers.replica
    }

    fn ask(&self, request: DirectoryRequest) -> BoxFuture<'_, Result<Answer, Failure>> {
        Box::pin(async move {
            if let DirectoryRequest::Change(change) = request {
                return self.directory.change(change).await;
            }

            let within = self.settings.ask;
            // Operators ask for the status of the cluster to find a fault, so this answer must not
            // take long.
            let within = if matches!(
                request,
                DirectoryRequest::Cluster | DirectoryRequest::Loading
            ) {
                within.min(CLUSTER_WITHIN)
            } else {
                within
            };

            let mut answer = self.directory.ask(request, within).await;
            match &mut answer {
                Ok(Answer::Cluster(cluster)) => cluster.node = None,
                // Nothing was applied in either case, but `ShutOut` says why.
                Err(failure @ Failure::NotLeader { .. }) => {
                    if let Some(why) = self.peers.readiness.unreachable() {
                        *failure = Failure::ShutOut { why };
                    }
                }
                _ => {}
            }
            answer
        })
    }

    fn member_rules(&self) -> Arc<MemberRules> {
        self.directory.member_rules().current()
    }

    fn feed(&self, request: FeedRequest) -> BoxFuture<'_, Result<Feed, FeedError>> {
        Box::pin(async move {
            let files = self.settings.api.listener.files.as_ref();
            let feed = feed::open(&self.directory, &self.nodes, files, &request).await?;

            // The node has found the app by its id. This gateway has to know whether that is still
            // the app of the caller.
            if request.app().is_some() {
                let confirmed = self.view().refresh(LINEARIZE_MAX).await;
                confirmed.map_err(|stale| FeedError::Unavailable(stale.to_string()))?;
            }
            Ok(feed)
        })
    }

    fn history<'a>(
        &'a self,
        user: &'a str,
        revision: Revision,
    ) -> BoxFuture<'a, Result<History, FeedError>> {
        Box::pin(async move { feed::history(&self.directory, &self.nodes, user, revision).await })
    }

    fn last_seen<'a>(
        &'a self,
        users: &'a [&'a str],
        revision: Revision,
        wait: Option<Duration>,
    ) -> BoxFuture<'a, Option<Vec<Option<u64>>>> {
        Box::pin(async move {
            let Some(deadline) = wait.map(Deadline::after) else {
                return Some(vec![None; users.len()]);
            };

            if let Some(node) = self.peers.replica.watched_node() {
                return node.last_seen(users, revision, wait).await;
            }

            let mut seen = Vec::with_capacity(users.len());
            for chunk in users.chunks(USERS_PER_REQUEST) {
                let request = DirectoryRequest::LastSeen {
                    users: chunk.iter().map(|user| Arc::from(*user)).collect(),
                    revision,
                };
                match self.directory.ask(request, deadline.left()).await {
                    Ok(Answer::LastSeen(times)) if times.len() == chunk.len() => seen.extend(times),
                    _ => return None,
                }
            }
            Some(seen)
        })
    }

    fn members<'a>(&'a self, topics: &'a [Arc<str>]) -> BoxFuture<'a, Option<Members>> {
        Box::pin(self.peers.replica.members(topics))
    }

    fn occupied(&self, prefix: &str) -> Option<Vec<Arc<str>>> {
        self.peers.replica.occupied(prefix)
    }
}

impl DeliveryBackend for GatewayBackend {
    fn push<'a>(&'a self, requests: &'a [PushRequest]) -> BoxFuture<'a, SmallList<PushResult>> {
        Box::pin(self.pushes().push(&self.router, requests))
    }

    fn push_sequence<'a>(
        &'a self,
        sequence: &'a Sequence,
        on_results: &'a OnResults<'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(
            self.pushes()
                .push_sequence(&self.router, sequence, on_results),
        )
    }

    fn tell_missed(&self, epoch: Epoch, missed: MissedPushes) {
        self.router.tell_missed(epoch, missed);
    }

    fn call<'a>(&'a self, request: &'a CallRequest) -> BoxFuture<'a, CallResult> {
        Box::pin(self.router.call(request))
    }

    fn search_detached<'a>(&'a self, who: &'a Who) -> BoxFuture<'a, SearchResult> {
        Box::pin(self.router.search_detached(who))
    }

    fn report_explicit_ends<'a>(&'a self, ends: &'a [ExplicitEnd]) -> BoxFuture<'a, ()> {
        Box::pin(self.router.report_explicit_ends(ends))
    }

    fn store(&self) -> &dyn MessageStore {
        self.router.store()
    }

    fn pushes(&self) -> &PushTally {
        &self.peers.pushes
    }

    fn ask_gateway<'a>(
        &'a self,
        epoch: Epoch,
        session: &'a Session,
        ask: GatewayAsk,
        within: Duration,
    ) -> BoxFuture<'a, Option<GatewayAnswer>> {
        Box::pin(async move { queries::ask(&self.peers, epoch, session, ask, within).await })
    }
}

impl GatewayRole for GatewayBackend {
    fn carrier(&self) -> &Arc<Carrier> {
        &self.peers.carrier
    }

    fn revoked_key(&self, hash: &KeyHash) -> Option<Arc<str>> {
        self.directory.keys().revoked(hash)
    }

    fn pass_on<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<ForwardedResponse, FeedError>> {
        Box::pin(async move { feed::pass_on(&self.directory, &self.nodes, path).await })
    }

    fn offline_at_next_read(&self, users: &[Arc<str>]) -> Option<oneshot::Receiver<OfflineUsers>> {
        self.peers.replica.offline_at_next_read(users)
    }
}
