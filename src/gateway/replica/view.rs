//! Reads of a gateway: from its replica, from its own node, or by a lookup along the watch.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_deadline::Deadline;
use switchboard_directory::{
    ConnectionId, ConnectionVisitor, Epoch, MessageRules, Revision, Session, Skipped, StoreChoice,
    Stream, StreamKind, Wanted,
};
use switchboard_push::view::{
    AtRevision, ConnectionCounts, Drains, Endpoints, FormerConnections, FreshnessError,
    LINEARIZE_MAX, LocatedConnection, Need, Outage, Reachability, SessionLoad, Sessions, View,
    Waiters,
};
use switchboard_wire::delivery::SmallList;
use switchboard_wire::peer::Who;

use super::Replica;
use super::own_node::{NodeSource, Source};

/// Wait for a revision after which a full replica asks its node for it. Most revisions arrive by
/// themselves within this time, but one without changes has no frame.
const ASK_AFTER: Duration = Duration::from_millis(2);

impl Replica {
    /// View of the own node, if reads go there now.
    fn node_view(&self) -> Option<&dyn View> {
        match self.source() {
            Source::Node(node) => Some(node.view()),
            Source::Store | Source::Neither(_) => None,
        }
    }

    /// Like [`Self::node_view`], after the watch has brought what the source lacks.
    async fn await_source(&self) -> Result<Option<&dyn View>, FreshnessError> {
        match self.source() {
            Source::Node(node) => Ok(Some(node.view())),
            Source::Store => Ok(None),
            Source::Neither(revision) => self.reach(revision, LINEARIZE_MAX).await.map(|()| None),
        }
    }

    /// Whether the own node answers all reads, until the watch moves.
    fn reads_only_its_node(&self) -> bool {
        let own = self.own_node.as_ref();
        own.is_some_and(|own| !own.has_rival()) && self.node_view().is_some()
    }

    /// Whether a read counts as a hit also if it finds no connection, as in a cache.
    fn counts_absences(&self) -> bool {
        self.users_max.is_some() && self.node_view().is_none()
    }

    /// Connections of a user, if the replica holds the user.
    fn look(&self, user: &str) -> Option<AtRevision<Vec<LocatedConnection>>> {
        let found = self.store.load().user(user);
        let is_hit = found
            .as_ref()
            .is_some_and(|at| self.users_max.is_some() || !at.value.is_empty());
        self.metrics.looked_up(is_hit);
        found
    }

    /// Connections of users, from the replica or along the watch.
    async fn stored_users(
        &self,
        users: &[&str],
    ) -> Result<Vec<AtRevision<Vec<LocatedConnection>>>, FreshnessError> {
        let mut found: Vec<_> = users.iter().map(|user| self.look(user)).collect();
        let missing: Vec<usize> = (0..users.len()).filter(|at| found[*at].is_none()).collect();
        if !missing.is_empty() {
            let whom: Vec<Who> = missing
                .iter()
                .map(|at| Who::User(users[*at].into()))
                .collect();
            for (at, answer) in missing.into_iter().zip(Box::pin(self.find(&whom)).await?) {
                found[at] = Some(answer);
            }
        }

        Ok(found
            .into_iter()
            .map(|found| found.expect("all that were missing were asked for"))
            .collect())
    }

    /// Waits until the watch has brought `revision`. Returns whether it did so in time.
    async fn follows_to(&self, revision: Revision, deadline: Deadline) -> bool {
        let mut shown = self.revisions.subscribe();
        let reached = deadline.limit(shown.wait_for(|shown| *shown >= revision));
        matches!(reached.await, Ok(Ok(_)))
    }
}

impl View for Replica {
    fn visit_users(&self, users: &[&str], visit: &mut ConnectionVisitor<'_>) -> Option<Revision> {
        let mut online = 0;
        let mut latest = None;
        let counted: &mut ConnectionVisitor<'_> = &mut |position, connection| {
            online += usize::from(latest.replace(position) != Some(position));
            visit(position, connection);
        };
        let revision = match self.source() {
            Source::Node(node) => node.view().visit_users(users, counted),
            Source::Store => self.store.load().visit_users(users, counted),
            Source::Neither(_) => None,
        }?;

        let hits = if self.counts_absences() {
            users.len()
        } else {
            online
        };
        self.metrics.looked_up_many(hits, users.len() - hits);
        Some(revision)
    }

    fn users<'a>(
        &'a self,
        users: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<AtRevision<Vec<LocatedConnection>>>, FreshnessError>> {
        Box::pin(async move {
            let Some(node) = self.await_source().await? else {
                return self.stored_users(users).await;
            };

            let found = node.users(users).await?;
            let hits = found.iter().filter(|at| !at.value.is_empty()).count();
            self.metrics.looked_up_many(hits, users.len() - hits);
            Ok(found)
        })
    }

    fn count_of(&self, user: &str) -> Option<usize> {
        match self.source() {
            Source::Node(node) => node.view().count_of(user),
            Source::Store => self.store.load().count_of(user),
            Source::Neither(_) => None,
        }
    }

    fn endpoints(&self, whom: &mut dyn Iterator<Item = Who>) -> Option<SmallList<Endpoints>> {
        let all = match self.source() {
            Source::Node(node) => node.view().endpoints(whom),
            Source::Store => self.store.load().endpoints(whom),
            Source::Neither(_) => None,
        }?;

        let counts_absences = self.counts_absences();
        for at in &all {
            self.metrics
                .looked_up(counts_absences || !at.value.is_empty());
        }
        Some(all)
    }

    fn connection(
        &self,
        id: ConnectionId,
    ) -> BoxFuture<'_, Result<AtRevision<Option<LocatedConnection>>, FreshnessError>> {
        Box::pin(async move {
            let found = match self.await_source().await? {
                Some(node) => Some(node.connection(id).await?),
                None => self.store.load().connection(id),
            };
            let is_hit = |at: &AtRevision<Option<_>>| at.value.is_some() || self.counts_absences();
            self.metrics.looked_up(found.as_ref().is_some_and(is_hit));
            if let Some(found) = found {
                return Ok(found);
            }

            let found = Box::pin(self.find(&[Who::Holder(id)])).await?.pop();
            let AtRevision { value, revision } = found.ok_or(FreshnessError::NoQuorum)?;
            Ok(AtRevision {
                value: value.into_iter().find(|found| found.id == id),
                revision,
            })
        })
    }

    fn holds_all(&self) -> bool {
        self.reads_only_its_node() || self.store.load().is_whole()
    }

    fn scan(
        &self,
        after: Option<ConnectionId>,
        limit: usize,
    ) -> AtRevision<Vec<LocatedConnection>> {
        match self.node_view() {
            Some(node) => node.scan(after, limit),
            None => self.store.load().scan(after, limit),
        }
    }

    fn seek(&self, after: Option<ConnectionId>, budget: usize, is_wanted: &Wanted<'_>) -> Skipped {
        match self.node_view() {
            Some(node) => node.seek(after, budget, is_wanted),
            None => self.store.load().seek(after, budget, is_wanted),
        }
    }

    fn sessions(&self) -> AtRevision<Vec<SessionLoad>> {
        self.node_view()
            .map_or_else(|| self.store.load().sessions(), View::sessions)
    }

    fn session(&self, epoch: Epoch) -> AtRevision<Option<Arc<Session>>> {
        match self.node_view() {
            Some(node) => node.session(epoch),
            None => self.store.load().session(epoch),
        }
    }

    fn drains(&self) -> Drains {
        self.node_view()
            .map_or_else(|| self.store.load().drains(), View::drains)
    }

    fn former_connections(&self) -> &FormerConnections {
        let node = self.own_node.as_ref().map(NodeSource::view);
        node.map_or(&self.departed, View::former_connections)
    }

    fn waiters(&self) -> &Waiters {
        let node = self.own_node.as_ref().map(NodeSource::view);
        node.map_or(&self.waiters, View::waiters)
    }

    fn reachability(&self) -> &Reachability {
        &self.reachability
    }

    fn subscribed(&self, topic: &Arc<str>) -> Option<AtRevision<Sessions>> {
        match self.source() {
            Source::Node(node) => node.view().subscribed(topic),
            Source::Store => self.store.load().subscribed(topic),
            Source::Neither(_) => None,
        }
    }

    fn holds_all_topics(&self) -> bool {
        self.reads_only_its_node() || self.store.load().has_all_topics()
    }

    fn look_up_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
        need: Need,
    ) -> BoxFuture<'a, Option<Vec<AtRevision<Sessions>>>> {
        Box::pin(async move { Some(self.find_topics(topics, need).await?.sessions) })
    }

    fn message_rules(&self) -> Arc<MessageRules> {
        match self.node_view() {
            Some(node) => node.message_rules(),
            None => Arc::clone(&self.directory.rules().current()),
        }
    }

    fn stream(&self, kind: StreamKind, name: &str) -> Option<Stream> {
        match self.node_view() {
            Some(node) => node.stream(kind, name),
            None => self.directory.rules().current().stream(kind, name),
        }
    }

    fn store_choice(&self) -> Option<StoreChoice> {
        match self.node_view() {
            Some(node) => node.store_choice(),
            None => self.directory.rules().current().store(),
        }
    }

    fn counts(&self) -> AtRevision<ConnectionCounts> {
        self.node_view()
            .map_or_else(|| self.store.load().counts(), View::counts)
    }

    fn revision(&self) -> Revision {
        self.node_view()
            .map_or_else(|| self.followed(), View::revision)
    }

    fn staleness(&self) -> Option<Duration> {
        let echoed = self.last_echo.load(Ordering::SeqCst);
        (self.is_loaded() && echoed > 0)
            .then(|| Duration::from_nanos(self.now().saturating_sub(echoed)))
    }

    fn linearize(&self) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            // Any larger stamp is taken, and so sent, after this call.
            let before = self.stamped.load(Ordering::SeqCst);
            let mut echoed = self.echoed.subscribe();
            self.wanted.notify_one();

            match Deadline::after(LINEARIZE_MAX)
                .limit(echoed.wait_for(|echoed| *echoed > before))
                .await
            {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(self.obstacle()),
            }
        })
    }

    fn outage(&self) -> &Outage {
        &self.health.outage
    }

    fn obstacle(&self) -> FreshnessError {
        self.health.obstacle()
    }

    fn reach(
        &self,
        revision: Revision,
        within: Duration,
    ) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            if self.followed() >= revision {
                return Ok(());
            }

            let deadline = Deadline::after(within);
            let unasked = deadline.min(Deadline::after(ASK_AFTER));
            if self.users_max.is_none() && self.follows_to(revision, unasked).await {
                return Ok(());
            }

            self.requests.reach(revision);
            if self.follows_to(revision, deadline).await {
                Ok(())
            } else {
                Err(FreshnessError::Timeout)
            }
        })
    }
}
