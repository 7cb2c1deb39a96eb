//! Readiness of a gateway: whether it should get clients, and what it waits for.

use std::sync::Arc;

use switchboard_peer::Directory;
use switchboard_push::view::View;
use switchboard_wire::peer::Failure;

use crate::lease::Lease;
use crate::replica::Replica;
use crate::session::obstacles::{Obstacle, Obstacles};
use crate::settings::Settings;
use crate::table::ConnectionTable;

/// Reason why a gateway takes no clients. Its text is for clients and names no address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotReady {
    /// The gateway sends its clients away.
    #[error("the gateway is draining: it sends its clients to others and takes no new ones")]
    Draining,
    /// No leader has granted a session.
    #[error("the gateway has no session yet")]
    NoSession,
    /// The lease is over.
    #[error("the gateway is fenced: its lease could not be renewed in time")]
    Fenced,
    /// The replica has no state to read.
    #[error("the gateway has not loaded the directory yet")]
    NotLoaded,
    /// The replica stays unconfirmed although the lease is renewed.
    #[error("the directory has a quorum, but the gateway's copy does not follow it")]
    Stale,
    /// The directory node in the same process is stalled, or has not joined its cluster yet.
    #[error("the directory node in this process is not ready")]
    NodeUnready,
}

/// Readiness check of a gateway.
#[derive(Debug, Clone)]
pub struct Readiness {
    settings: Arc<Settings>,
    table: Arc<ConnectionTable>,
    lease: Arc<Lease>,
    replica: Arc<Replica>,
    /// Reason why there is no session or no renewal. The session keeper writes it.
    pub(super) obstacles: Arc<Obstacles>,
}

impl Readiness {
    pub(super) fn new(
        settings: &Arc<Settings>,
        table: &Arc<ConnectionTable>,
        lease: &Arc<Lease>,
        replica: &Arc<Replica>,
    ) -> Self {
        Self {
            settings: Arc::clone(settings),
            table: Arc::clone(table),
            lease: Arc::clone(lease),
            replica: Arc::clone(replica),
            obstacles: Arc::default(),
        }
    }

    /// Whether the gateway should get clients.
    ///
    /// # Errors
    /// The reason and the remedy, as a sentence.
    pub fn check(&self) -> Result<(), String> {
        if let Some(of_node) = self.node_progress().or_else(|| self.node_obstacle()) {
            return Err(of_node);
        }

        let id = &self.settings.id;
        self.wants_clients().map_err(|unready| match unready {
            NotReady::NotLoaded | NotReady::Stale if self.replica.health.is_stale() => {
                format!("{unready}; {}", self.replica.health.cause())
            }
            NotReady::Draining => {
                format!("{unready}; `switchboard gateways undrain {id}` lets it take clients again")
            }
            _ => format!("{unready}; {}", self.cause()),
        })
    }

    /// Progress of the directory node in this process, until that node has started.
    pub(super) fn node_progress(&self) -> Option<String> {
        let progress = self.settings.node_progress.as_ref()?;
        let is_starting = progress.has_changed().is_ok();
        is_starting.then(|| progress.borrow().clone())
    }

    fn node_obstacle(&self) -> Option<String> {
        self.settings.node_check.as_ref()?.0()
    }

    /// Whether load balancers should send clients to this gateway. With a stale replica it still
    /// takes those that come, because the other gateways may be no better.
    pub(super) fn wants_clients(&self) -> Result<(), NotReady> {
        self.takes_clients()?;
        if self.replica.health.is_stale() {
            Err(NotReady::Stale)
        } else if self.replica.staleness().is_none() {
            // Before its first confirmation, the replica answers no read.
            Err(NotReady::NotLoaded)
        } else if self.node_obstacle().is_some() {
            Err(NotReady::NodeUnready)
        } else {
            Ok(())
        }
    }

    /// Whether this gateway accepts clients. If not, returns the reason.
    pub(super) fn takes_clients(&self) -> Result<(), NotReady> {
        // The replica may show the drain mark before the gateway acts on it.
        let is_marked = self
            .replica
            .drains()
            .get(&*self.settings.id)
            .is_some_and(|mark| mark.session.is_none());
        if is_marked || self.table.draining.is_draining() {
            return Err(NotReady::Draining);
        }

        if self.lease.epoch().is_none() {
            return Err(NotReady::NoSession);
        }
        if !self.lease.is_held() {
            return Err(NotReady::Fenced);
        }
        if self.replica.is_loaded() && self.node_progress().is_none() {
            Ok(())
        } else {
            Err(NotReady::NotLoaded)
        }
    }

    fn directory(&self) -> &Directory {
        self.replica.directory()
    }

    /// Reason why this gateway can't answer requests now; `None` if it can reach a directory node.
    pub(super) fn unreachable(&self) -> Option<String> {
        let is_everywhere = self.directory().trouble().is_everywhere();
        let sentence = is_everywhere.then(|| self.trouble())??;
        Some(format!(
            "{sentence}; start the nodes, or correct --directory or --cluster of this gateway"
        ))
    }

    /// Sentence about the directory nodes that can't be reached, with their addresses.
    fn trouble(&self) -> Option<String> {
        let sentence = self.directory().trouble().sentence()?;
        Some(self.directory().routes().with_addresses(sentence))
    }

    fn cause(&self) -> String {
        if let Some(unreachable) = self.unreachable() {
            return unreachable;
        }

        match self.obstacles.latest() {
            Some(Obstacle::Taken(epoch)) => {
                let id = &self.settings.id;
                return format!(
                    "another process holds the gateway id {id:?} (session s-{epoch}); stop it, or choose another --id"
                );
            }
            Some(Obstacle::Failed(
                failure @ (Failure::NoSpace { .. }
                | Failure::Refused { .. }
                | Failure::Ignored { .. }
                | Failure::ShutOut { .. }
                | Failure::Overloaded),
            )) => return failure.to_string(),
            Some(Obstacle::Failed(_)) => {}
            None if self.lease.is_held() => {
                return String::from("its copy of the directory is being loaded");
            }
            None => return String::from("it asks the directory for one"),
        }

        let (why, fix) = match self.directory().cluster_id() {
            Some(_) => {
                let fix = "a majority of its voters must run and reach each other, see `switchboard status`";
                ("the directory has no leader", fix)
            }
            None => {
                let fix = "/readyz of each directory node says what it waits for. If --directory names a gateway, name directory \
                           nodes instead";
                ("the cluster is not founded yet", fix)
            }
        };

        let reached = self.trouble().map(|sentence| format!(" ({sentence})"));
        format!("{why}{}; {fix}", reached.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::settings::ReplicaMode;
    use switchboard_peer::Cause;
    use switchboard_runtime::clock;

    fn readiness() -> Readiness {
        let settings = Arc::new(Settings {
            id: String::from("gw-1"),
            ..Settings::default()
        });
        let replica = Arc::new(Replica::alone(ReplicaMode::Full));
        Readiness::new(&settings, &Arc::default(), &Arc::default(), &replica)
    }

    #[tokio::test]
    async fn the_cause_is_what_an_operator_can_mend() {
        let readiness = readiness();
        let why = |part: &str| {
            let why = readiness.check().unwrap_err();
            assert!(why.contains(part), "{why}");
        };
        why("no session yet");
        readiness.directory().trouble().note("a:1", Cause::Refused);
        readiness
            .obstacles
            .note(Some(Obstacle::Failed(Failure::NotLeader { leader: None })));
        why("no directory node can be reached: a:1 (connection refused");
        readiness.directory().trouble().reached("b:1");
        why("not founded yet (b:1 can be reached, but not a:1 (");
        readiness.obstacles.note(Some(Obstacle::Taken(7)));
        why("another process holds the gateway id \"gw-1\" (session s-7)");

        readiness
            .lease
            .hold(8, clock::boottime() + Duration::from_secs(3600));
        readiness.obstacles.note(None);
        why("its copy of the directory is being loaded");
        readiness.replica.load_nothing();
        why("has not loaded the directory yet");
        readiness.replica.confirm();
        assert_eq!(readiness.check(), Ok(()));
        readiness.table.draining.set_draining(true);
        why("gateways undrain gw-1");
    }
}
