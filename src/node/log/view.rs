//! View of the state machine for readers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Deadline;
use switchboard_directory::{
    ConnectionId, ConnectionVisitor, Directory, Epoch, LiveConnection, MessageRules, Revision,
    Session, Skipped, StoreChoice, Stream, StreamKind, Wanted,
};
use switchboard_push::view::{
    AtRevision, ConnectionCounts, Drains, ENDPOINTS_AT_ONCE, Endpoint, Endpoints,
    FormerConnections, FreshnessError, LINEARIZE_MAX, LocatedConnection, Outage, Reachability,
    SessionLoad, Sessions, USERS_AT_ONCE, View, Waiters,
};
use switchboard_raft::Raft;
use switchboard_runtime::clock;
use switchboard_wire::delivery::SmallList;
use switchboard_wire::peer::Who;
use tokio::sync::watch;
use tokio::time::Instant;

use super::replicated::ReplicatedDirectory;

/// Interval at which a node confirms its state without being asked, so that cached reads can state
/// their age.
const CONFIRM_EVERY: Duration = Duration::from_millis(250);

/// Maximum reads ahead of pushes at a time.
const READS_UNDER_WAY: usize = 4;

/// View of this node's state machine.
#[derive(Debug)]
pub(crate) struct NodeView {
    raft: Raft,
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) confirmed: Arc<LastConfirmedRead>,
}

/// Start of the latest confirmed read.
#[derive(Debug, Default)]
pub(crate) struct LastConfirmedRead {
    began: watch::Sender<Option<Instant>>,
    outage: Outage,
}

impl LastConfirmedRead {
    /// Records the start of a confirmed read.
    pub(crate) fn note(&self, began: Instant) {
        // Reads overlap, so an earlier one may be confirmed after a later one.
        self.began
            .send_modify(|latest| *latest = (*latest).max(Some(began)));
        self.outage.end();
    }

    /// Time since the latest confirmed read began; `None` if there was none.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.began.borrow().map(|began| began.elapsed())
    }

    /// Waits until a read is confirmed that began after `time`.
    pub(crate) async fn after(&self, time: Instant) {
        // The sender lives as long as `self`.
        let _ = self
            .began
            .subscribe()
            .wait_for(|began| *began > Some(time))
            .await;
    }
}

impl NodeView {
    pub(crate) fn new(raft: Raft, state: Arc<ReplicatedDirectory>) -> Self {
        Self {
            raft,
            state,
            confirmed: Arc::default(),
        }
    }

    /// Confirms the state of this node at regular intervals, and ahead of pushes.
    pub(crate) async fn keep_confirming(self: Arc<Self>) {
        let mut reads = FuturesUnordered::from_iter([self.linearize()]);
        loop {
            tokio::select! {
                () = clock::tick(CONFIRM_EVERY), if reads.is_empty() => {
                    reads.push(self.linearize());
                }
                () = self.reachability().read_is_due(), if reads.len() < READS_UNDER_WAY => {
                    reads.push(self.linearize());
                }
                // The staleness shows a failure.
                Some(_) = reads.next() => {}
            }
        }
    }
}

fn located_connection(live: LiveConnection<'_>) -> LocatedConnection {
    LocatedConnection {
        id: live.id,
        connection: live.connection,
        session: Arc::clone(live.session),
    }
}

impl View for NodeView {
    fn users<'a>(
        &'a self,
        users: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<AtRevision<Vec<LocatedConnection>>>, FreshnessError>> {
        Box::pin(async move {
            let look_up = |user: &&str| {
                // One lock for each user, because applying waits while the state is read.
                let directory = self.state.read();
                let value = directory
                    .connections_of(user)
                    .into_iter()
                    .map(located_connection)
                    .collect();
                AtRevision {
                    value,
                    revision: directory.revision(),
                }
            };

            Ok(users.iter().map(look_up).collect())
        })
    }

    fn visit_users(&self, users: &[&str], visit: &mut ConnectionVisitor<'_>) -> Option<Revision> {
        let directory = self.state.read();
        directory.visit_users(users, visit);
        Some(directory.revision())
    }

    fn count_of(&self, user: &str) -> Option<usize> {
        Some(self.state.read().count_of(user))
    }

    fn endpoints(&self, whom: &mut dyn Iterator<Item = Who>) -> Option<SmallList<Endpoints>> {
        let directory = self.state.read();
        let mut left = ENDPOINTS_AT_ONCE;

        let look_up = |who| {
            let mut value = SmallList::new();
            match who {
                Who::User(user) => directory.grants_of(&user, |id, granted, device| {
                    if let Some(live) = directory.session(id.epoch) {
                        value.push(Endpoint {
                            id,
                            granted,
                            device,
                            session: Arc::clone(live.session),
                        });
                    }
                }),
                Who::Holder(id) => {
                    let found = directory.connection(id).map(located_connection);
                    value.extend(found.map(Endpoint::from));
                }
            }
            left = left.checked_sub(value.len())?;

            value.sort_unstable_by_key(|found| (found.granted, found.id));
            Some(AtRevision {
                value,
                revision: directory.revision(),
            })
        };
        whom.map(look_up).collect()
    }

    fn connection(
        &self,
        id: ConnectionId,
    ) -> BoxFuture<'_, Result<AtRevision<Option<LocatedConnection>>, FreshnessError>> {
        Box::pin(async move {
            let directory = self.state.read();
            Ok(AtRevision {
                value: directory.connection(id).map(located_connection),
                revision: directory.revision(),
            })
        })
    }

    fn scan(
        &self,
        after: Option<ConnectionId>,
        limit: usize,
    ) -> AtRevision<Vec<LocatedConnection>> {
        let page = |directory: &Directory| AtRevision {
            value: directory
                .scan(after)
                .take(limit)
                .map(located_connection)
                .collect(),
            revision: directory.revision(),
        };

        // Applying should not wait for a long page.
        if limit <= USERS_AT_ONCE {
            page(&self.state.read())
        } else {
            page(&self.state.frozen())
        }
    }

    fn seek(&self, after: Option<ConnectionId>, budget: usize, is_wanted: &Wanted<'_>) -> Skipped {
        self.state.read().seek(after, budget, is_wanted)
    }

    fn sessions(&self) -> AtRevision<Vec<SessionLoad>> {
        let directory = self.state.read();
        let value = directory.sessions().map(SessionLoad::from).collect();
        AtRevision {
            value,
            revision: directory.revision(),
        }
    }

    fn session(&self, epoch: Epoch) -> AtRevision<Option<Arc<Session>>> {
        let directory = self.state.read();
        let value = directory
            .session(epoch)
            .map(|live| Arc::clone(live.session));
        AtRevision {
            value,
            revision: directory.revision(),
        }
    }

    fn drains(&self) -> Drains {
        Arc::new(
            self.state
                .read()
                .drains()
                .map(|(gateway, mark)| (Arc::clone(gateway), mark.clone()))
                .collect(),
        )
    }

    fn former_connections(&self) -> &FormerConnections {
        self.state.former_connections()
    }

    fn waiters(&self) -> &Waiters {
        &self.state.waiters
    }

    fn reachability(&self) -> &Reachability {
        &self.state.reachability
    }

    fn subscribed(&self, topic: &Arc<str>) -> Option<AtRevision<Sessions>> {
        let directory = self.state.read();
        let session = |epoch| {
            directory
                .session(epoch)
                .map(|live| (epoch, Arc::clone(live.session)))
        };
        let value = directory
            .sessions_of(topic)
            .into_iter()
            .filter_map(session)
            .collect();

        Some(AtRevision {
            value,
            revision: directory.revision(),
        })
    }

    fn message_rules(&self) -> Arc<MessageRules> {
        Arc::clone(&self.state.rules())
    }

    fn stream(&self, kind: StreamKind, name: &str) -> Option<Stream> {
        self.state.rules().stream(kind, name)
    }

    fn store_choice(&self) -> Option<StoreChoice> {
        self.state.rules().store()
    }

    fn counts(&self) -> AtRevision<ConnectionCounts> {
        let directory = self.state.read();
        let stats = directory.stats();
        AtRevision {
            value: ConnectionCounts {
                connections: stats.connections,
                users: stats.users,
            },
            revision: directory.revision(),
        }
    }

    fn revision(&self) -> Revision {
        self.state.read().revision()
    }

    fn staleness(&self) -> Option<Duration> {
        self.confirmed.age()
    }

    fn linearize(&self) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            let began = Instant::now();
            match Deadline::after(LINEARIZE_MAX)
                .limit(self.raft.read_index())
                .await
            {
                Ok(Ok(_)) => {
                    self.confirmed.note(began);
                    self.reachability().note_read(began.elapsed());
                    Ok(())
                }
                Ok(Err(_)) => Err(FreshnessError::NoQuorum),
                Err(_) => Err(FreshnessError::Timeout),
            }
        })
    }

    fn outage(&self) -> &Outage {
        &self.confirmed.outage
    }

    fn reach(
        &self,
        revision: Revision,
        within: Duration,
    ) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            self.raft
                .wait_applied(revision, within)
                .await
                .map_err(|_| FreshnessError::Timeout)
        })
    }
}
