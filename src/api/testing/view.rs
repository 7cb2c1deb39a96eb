//! View of the backend for tests.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use switchboard_directory::{
    Command, ConnectionId, Directory, Entry, Epoch, LiveConnection, MessageRules, Outcome, Revision,
};
use switchboard_push::view::{
    AtRevision, ConnectionCounts, Drains, FormerConnections, FreshnessError, LocatedConnection,
    Outage, Reachability, SessionLoad, View, Waiters,
};
use switchboard_wire::peer::Answer;
use tokio::sync::watch;

/// Part of the settings of the backend that the view needs.
#[derive(Default)]
pub(super) struct ViewOverrides {
    pub(super) stale: Option<FreshnessError>,
    pub(super) staleness: Option<Duration>,
    pub(super) lookup_failure: Option<FreshnessError>,
}

/// View of a state that is in memory.
pub(crate) struct TestView {
    pub(super) directory: Mutex<Directory>,
    pub(super) revision: watch::Sender<Revision>,
    pub(super) overrides: Mutex<ViewOverrides>,
    departed: FormerConnections,
    reachability: Reachability,
    waiters: Waiters,
    outage: Outage,
}

impl TestView {
    pub(super) fn new() -> Self {
        Self {
            outage: Outage::default(),
            directory: Mutex::new(Directory::new()),
            revision: watch::channel(0).0,
            overrides: Mutex::new(ViewOverrides {
                staleness: Some(Duration::from_millis(7)),
                ..ViewOverrides::default()
            }),
            departed: FormerConnections::default(),
            reachability: Reachability::default(),
            waiters: Waiters::default(),
        }
    }

    pub(super) fn look(&self, user: &str) -> AtRevision<Vec<LocatedConnection>> {
        let directory = self.directory.lock().unwrap();
        let value = directory.connections_of(user).iter().map(found).collect();
        AtRevision {
            value,
            revision: directory.revision(),
        }
    }

    pub(super) fn look_for(&self, id: ConnectionId) -> AtRevision<Option<LocatedConnection>> {
        let directory = self.directory.lock().unwrap();
        AtRevision {
            value: directory.connection(id).as_ref().map(found),
            revision: directory.revision(),
        }
    }

    pub(crate) fn apply(&self, command: Command) -> (Revision, Outcome) {
        let mut directory = self.directory.lock().unwrap();
        let revision = directory.revision() + 1;
        let mut applied = directory.apply(
            revision,
            &Entry {
                at_ms: 0,
                commands: vec![command],
            },
        );

        self.revision.send_replace(revision);
        (revision, applied.outcomes.remove(0))
    }

    pub(super) fn renew(&self, epoch: Epoch) -> Answer {
        let directory = self.directory.lock().unwrap();
        let Some(live) = directory.session(epoch) else {
            return Answer::Gone;
        };

        let release = directory
            .asked(epoch)
            .map(|asked| (asked.id, asked.release.clone()))
            .collect();
        Answer::Renewed {
            lease_ms: live.session.lease_ms,
            release,
            revision: directory.revision(),
        }
    }
}

fn found(live: &LiveConnection<'_>) -> LocatedConnection {
    LocatedConnection {
        id: live.id,
        connection: Arc::clone(&live.connection),
        session: Arc::clone(live.session),
    }
}

impl View for TestView {
    fn outage(&self) -> &Outage {
        &self.outage
    }

    fn users<'a>(
        &'a self,
        users: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<AtRevision<Vec<LocatedConnection>>>, FreshnessError>> {
        Box::pin(async move {
            let overrides = self.overrides.lock().unwrap();
            // An incomplete view has to ask another process.
            if let Some(error) = overrides.lookup_failure {
                return Err(error);
            }
            Ok(users.iter().map(|user| self.look(user)).collect())
        })
    }

    fn connection(
        &self,
        id: ConnectionId,
    ) -> BoxFuture<'_, Result<AtRevision<Option<LocatedConnection>>, FreshnessError>> {
        Box::pin(ready(Ok(self.look_for(id))))
    }

    fn holds_all(&self) -> bool {
        self.overrides.lock().unwrap().lookup_failure.is_none()
    }

    fn scan(
        &self,
        after: Option<ConnectionId>,
        limit: usize,
    ) -> AtRevision<Vec<LocatedConnection>> {
        let directory = self.directory.lock().unwrap();
        let value = directory
            .scan(after)
            .take(limit)
            .map(|live| found(&live))
            .collect();
        AtRevision {
            value,
            revision: directory.revision(),
        }
    }

    fn sessions(&self) -> AtRevision<Vec<SessionLoad>> {
        let directory = self.directory.lock().unwrap();
        let value = directory.sessions().map(SessionLoad::from).collect();
        AtRevision {
            value,
            revision: directory.revision(),
        }
    }

    fn drains(&self) -> Drains {
        let directory = self.directory.lock().unwrap();
        Arc::new(
            directory
                .drains()
                .map(|(gateway, mark)| (Arc::clone(gateway), mark.clone()))
                .collect(),
        )
    }

    fn former_connections(&self) -> &FormerConnections {
        &self.departed
    }

    fn waiters(&self) -> &Waiters {
        &self.waiters
    }

    fn reachability(&self) -> &Reachability {
        &self.reachability
    }

    fn subscribed(&self, topic: &Arc<str>) -> Option<AtRevision<switchboard_push::view::Sessions>> {
        let directory = self.directory.lock().unwrap();
        let session = |epoch| Some((epoch, Arc::clone(directory.session(epoch)?.session)));
        Some(AtRevision {
            value: directory
                .sessions_of(topic)
                .into_iter()
                .filter_map(session)
                .collect(),
            revision: directory.revision(),
        })
    }

    fn message_rules(&self) -> Arc<MessageRules> {
        Arc::clone(self.directory.lock().unwrap().message_rules())
    }

    fn counts(&self) -> AtRevision<ConnectionCounts> {
        let directory = self.directory.lock().unwrap();
        let stats = directory.stats();
        let value = ConnectionCounts {
            connections: stats.connections,
            users: stats.users,
        };
        AtRevision {
            value,
            revision: directory.revision(),
        }
    }

    fn revision(&self) -> Revision {
        self.directory.lock().unwrap().revision()
    }

    fn staleness(&self) -> Option<Duration> {
        self.overrides.lock().unwrap().staleness
    }

    fn linearize(&self) -> BoxFuture<'_, Result<(), FreshnessError>> {
        let stale = self.overrides.lock().unwrap().stale;
        Box::pin(ready(stale.map_or(Ok(()), Err)))
    }

    fn reach(
        &self,
        revision: Revision,
        within: Duration,
    ) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            let mut now = self.revision.subscribe();
            let reached = tokio::time::timeout(within, now.wait_for(|now| *now >= revision)).await;
            reached.map(|_| ()).map_err(|_| FreshnessError::Timeout)
        })
    }
}
