//! Backend of the HTTP API of a directory node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use switchboard_api::nodes::NodeClients;
use switchboard_api::{
    AccessBackend, Backend, BackendRole, Backup, DeliveryBackend, DirectoryBackend, Feed,
    FeedError, FeedRequest, History, NodeRole, StateError, StateHashRequest, TopicsRequest,
    offline_causes,
};
use switchboard_deadline::Deadline;
use switchboard_directory::{
    ApiKey, Apps, Directory, Epoch, KeyHash, MemberRules, Members, Revision, Session, Topic,
};
use switchboard_peer as client;
use switchboard_push::early_results::OnEarlyResults;
use switchboard_push::storage::store::MessageStore;
use switchboard_push::view::{AtRevision, View};
use switchboard_push::{
    CallRequest, CallResult, Local, OnResults, PushRequest, PushResult, PushTally, QueryLinks,
    Router, SearchResult, Sequence,
};
use switchboard_raft::Space;
use switchboard_runtime::clock::millis;
use switchboard_wire::delivery::{Delivery, DeliveryFailure, DeliveryResult, SmallList};
use switchboard_wire::detached::ExplicitEnd;
use switchboard_wire::http::{Info, SnapshotTaken, StateHash, cluster_id};
use switchboard_wire::peer::{Answer, Failure, GatewayAnswer, GatewayAsk, MissedPushes, Who};
use switchboard_wire::process_report::ProcessReport;
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::watch;
use tokio::time::Instant;

use super::backups::Backups;
use super::report;
use super::topics::Topics;
use crate::feed::{Feeds, history};
use crate::log::hash::StateHasher;
use crate::log::view::NodeView;
use crate::readiness::Readiness;
use crate::requests::{Requests, members};

/// Time limit of a request that the leader answers.
const ASK_TIMEOUT: Duration = Duration::from_secs(8);

/// Longest wait of a reader for a backfill. A gateway gives a node 3 s before it asks the next one.
const BACKFILL_WAIT: Duration = Duration::from_secs(1);

/// Backend of the HTTP API, with everything that its handlers use.
#[derive(Debug)]
pub(crate) struct NodeBackend {
    pub(crate) view: Arc<NodeView>,
    pub(crate) readiness: Readiness,
    pub(crate) hashes: Arc<StateHasher>,
    pub(crate) backups: Backups,
    pub(crate) topics: Topics,
    pub(crate) requests: Requests,
    /// Client of the other nodes, for requests that only the leader can answer.
    pub(crate) others: client::Directory,
    pub(crate) nodes: NodeClients,
    pub(crate) router: Router<NodeView, NoSockets>,
    pub(crate) pushes: PushTally,
    /// Queries to gateways.
    pub(crate) queries: QueryLinks,
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) info: Info,
    pub(crate) started: Instant,
}

/// Stand-in for local sockets, because a directory node has no clients.
#[derive(Debug)]
pub(crate) struct NoSockets;

impl Local for NoSockets {
    fn epoch(&self) -> Option<Epoch> {
        None
    }

    async fn deliver(
        &self,
        deliveries: &[Delivery],
        _entered: impl FnOnce() + Send,
        _on_early: OnEarlyResults<'_>,
    ) -> SmallList<DeliveryResult> {
        SmallList::from_elem(DeliveryFailure::NotSent.into(), deliveries.len())
    }
}

impl NodeBackend {
    /// Waits a moment for the changes before a snapshot that this node has just loaded.
    async fn wait_for_backfill(&self) {
        let backfilled = self.feeds.hub.backfilled();
        let _ = Deadline::after(BACKFILL_WAIT).limit(backfilled).await;
    }

    /// Checks that this node has caught up since its start. Before that, it may lack keys, and
    /// have revoked ones.
    fn check_keys_are_known(&self) -> Result<(), String> {
        if self.view.staleness().is_some() {
            return Ok(());
        }

        self.readiness.check()?;
        Err(String::from("this node is catching up"))
    }
}

impl Backend for NodeBackend {
    fn role(&self) -> BackendRole<'_> {
        BackendRole::Node(self)
    }

    fn info(&self) -> Info {
        let uptime_ms = millis(self.started.elapsed());
        let cluster_id = self.requests.raft.status().cluster_id.map(cluster_id);
        Info {
            uptime_ms,
            cluster_id,
            ..self.info.clone()
        }
    }

    fn ready(&self) -> Result<(), String> {
        self.readiness.check()
    }

    fn report(&self) -> ProcessReport {
        report::of(&self.readiness, &self.requests)
    }

    fn shut_out(&self) -> Option<String> {
        members::shut_out(&self.requests.raft)
    }

    fn loading(&self) -> Option<String> {
        self.readiness.loading()
    }

    fn nodes(&self) -> Option<&NodeClients> {
        Some(&self.nodes)
    }
}

impl AccessBackend for NodeBackend {
    fn key(&self, hash: &KeyHash) -> Result<Option<Arc<ApiKey>>, String> {
        self.check_keys_are_known()?;
        Ok(self.requests.state.read().key(hash).cloned())
    }

    fn keys(&self) -> Result<Vec<Arc<ApiKey>>, String> {
        self.check_keys_are_known()?;
        Ok(self.requests.state.read().keys().cloned().collect())
    }

    fn has_paused_webhooks(&self) -> bool {
        self.requests.state.read().has_paused_webhooks()
    }

    fn apps(&self) -> Apps {
        self.requests.app_secrets.plain_apps().0
    }

    fn access_changes(&self) -> watch::Receiver<()> {
        self.requests.state.access_changes()
    }
}

impl DirectoryBackend for NodeBackend {
    fn view(&self) -> &dyn View {
        &*self.view
    }

    fn ask(&self, request: DirectoryRequest) -> BoxFuture<'_, Result<Answer, Failure>> {
        Box::pin(async move {
            let result = self.requests.answer(request.clone()).await;
            if !matches!(result, Err(Failure::NotLeader { .. } | Failure::NoQuorum)) {
                return result;
            }

            // If no leader is known, an election may be in progress, which the client waits for.
            match request {
                DirectoryRequest::Change(change) => self.others.change(change).await,
                request => self.others.ask(request, ASK_TIMEOUT).await,
            }
        })
    }

    fn member_rules(&self) -> Arc<MemberRules> {
        Arc::clone(&self.requests.state.member_rules())
    }

    fn feed(&self, request: FeedRequest) -> BoxFuture<'_, Result<Feed, FeedError>> {
        Box::pin(async move {
            if let Some(progress) = self.loading() {
                return Err(FeedError::Unavailable(progress));
            }

            // A feed from now on needs this, too: a node that lags would show old changes.
            self.view
                .linearize()
                .await
                .map_err(|stale| FeedError::Unavailable(stale.to_string()))?;

            self.feeds.hub.reached(self.view.revision()).await;
            if request.from.is_some() {
                self.wait_for_backfill().await;
            }
            self.feeds.open(request)
        })
    }

    fn history<'a>(
        &'a self,
        user: &'a str,
        revision: Revision,
    ) -> BoxFuture<'a, Result<History, FeedError>> {
        Box::pin(async move {
            self.wait_for_backfill().await;

            let state = &self.requests.state;
            let (mut history, end) = history::of(&self.feeds.hub, user, revision).await;

            let last_end = end.map(|end| state.ends.explain(&end));
            history.causes = offline_causes(&state.read(), user, last_end);
            Ok(history)
        })
    }

    fn last_seen<'a>(
        &'a self,
        users: &'a [&'a str],
        revision: Revision,
        wait: Option<Duration>,
    ) -> BoxFuture<'a, Option<Vec<Option<u64>>>> {
        Box::pin(async move {
            let hub = &self.feeds.hub;
            let Some(wait) = wait else {
                hub.reached(revision).await;
                return Some(hub.last_seen(users));
            };

            let seen = hub.last_seen_at(users, revision);
            Deadline::after(wait).limit(seen).await.ok()
        })
    }

    fn members<'a>(&'a self, _topics: &'a [Arc<str>]) -> BoxFuture<'a, Option<Members>> {
        Box::pin(ready(Some(self.state().members().clone())))
    }

    fn occupied(&self, prefix: &str) -> Option<Vec<Arc<str>>> {
        let state = self.state();
        Some(state.topics(prefix).map(|topic| topic.topic).collect())
    }
}

impl DeliveryBackend for NodeBackend {
    fn push<'a>(&'a self, requests: &'a [PushRequest]) -> BoxFuture<'a, SmallList<PushResult>> {
        Box::pin(self.pushes.push(&self.router, requests))
    }

    fn push_sequence<'a>(
        &'a self,
        sequence: &'a Sequence,
        on_results: &'a OnResults<'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(
            self.pushes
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
        &self.pushes
    }

    fn ask_gateway<'a>(
        &'a self,
        epoch: Epoch,
        session: &'a Session,
        ask: GatewayAsk,
        within: Duration,
    ) -> BoxFuture<'a, Option<GatewayAnswer>> {
        Box::pin(self.queries.ask_session(epoch, session, ask, within))
    }
}

impl NodeRole for NodeBackend {
    fn state(&self) -> Directory {
        self.topics.state.frozen()
    }

    fn warning(&self) -> Option<String> {
        let Space {
            dir,
            free,
            reserve,
            short,
        } = self.requests.raft.space();
        let dir = dir.display();

        short.then(|| {
            format!(
                "{free} bytes are free in {dir}, {reserve} are kept free: new writes are refused"
            )
        })
    }

    fn stored_key(&self, hash: &KeyHash) -> Option<Arc<ApiKey>> {
        if self.loading().is_some() || !self.readiness.can_not_catch_up() {
            return None;
        }
        self.requests.state.read().key(hash).cloned()
    }

    fn awaits_processes(&self) -> bool {
        self.topics.state.comeback.is_pending()
    }

    fn topics(
        &self,
        ask: TopicsRequest,
    ) -> BoxFuture<'_, Result<AtRevision<Vec<Topic>>, StateError>> {
        Box::pin(self.topics.top_topics(ask))
    }

    fn hash(&self, ask: StateHashRequest) -> BoxFuture<'_, Result<StateHash, StateError>> {
        Box::pin(self.hashes.hash(ask))
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotTaken, StateError>> {
        Box::pin(self.backups.snapshot())
    }

    fn backup(&self) -> BoxFuture<'_, Result<Backup, StateError>> {
        Box::pin(self.backups.backup())
    }
}
