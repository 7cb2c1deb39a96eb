//! Pace of the attempts to connect to a node that is dead, frozen or refusing.
//!
//! openraft pauses only between the requests of a stream, so it repeats a failed connection at
//! once. Heartbeats, votes and reads have rhythms of their own. All of them wait here, in one queue
//! for each node. The first welcome ends every wait, so a node that returns is back in all streams
//! after one interval at most.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use switchboard_deadline::Deadline;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::log_throttle::LogThrottle;
use crate::settings::NodeId;

/// Attempts without a welcome that need not wait. A new leader opens several streams at once.
const BURST: u32 = 4;
/// Time between two further attempts: 8 a second.
const INTERVAL: Duration = Duration::from_millis(125);
/// Length of an outage that is logged. A restart takes less.
const LOGGED_AFTER: Duration = Duration::from_secs(2);

/// Attempts to connect, by node and address.
#[derive(Default)]
pub(crate) struct Pacing(Mutex<BTreeMap<(NodeId, String), Arc<Pace>>>);

impl Pacing {
    /// Pace of the node with this id at this address.
    pub(super) fn of(&self, id: NodeId, address: &str) -> Arc<Pace> {
        let mut paces = self
            .0
            .lock()
            .expect("nothing panics while it holds the paces");
        let key = (id, address.to_owned());
        if !paces.contains_key(&key) {
            // Only a new key grows the map, so unused paces are removed then.
            paces.retain(|_, pace| Arc::strong_count(pace) > 1 || pace.is_recent());
        }

        paces
            .entry(key)
            .or_insert_with(|| Arc::new(Pace::new(id)))
            .clone()
    }
}

/// Attempts to connect to one node.
pub(super) struct Pace {
    id: NodeId,
    /// Held by the next attempt. The lock is fair, so no stream starves another one.
    queue: tokio::sync::Mutex<()>,
    outage: watch::Sender<Option<Outage>>,
    warnings: LogThrottle,
}

/// Attempts since the last welcome. An attempt counts from its start, because it may never end.
#[derive(Clone, Copy)]
struct Outage {
    attempts: u32,
    first: Instant,
    latest: Instant,
    logged: bool,
}

impl Pace {
    fn new(id: NodeId) -> Pace {
        Pace {
            id,
            queue: tokio::sync::Mutex::default(),
            outage: watch::Sender::new(None),
            warnings: LogThrottle::default(),
        }
    }

    /// Whether somebody still tries to reach the node in vain.
    fn is_recent(&self) -> bool {
        self.outage
            .borrow()
            .is_some_and(|outage| outage.latest.elapsed() < LOGGED_AFTER)
    }

    /// Waits until the next attempt may start, and counts it.
    pub(super) async fn turn(&self) {
        let _next = self.queue.lock().await;
        let mut changes = self.outage.subscribe();
        let outage = *changes.borrow();
        if let Some(outage) = outage
            && outage.attempts >= BURST
        {
            // A welcome ends the wait early.
            let _ = Deadline::since(outage.latest, INTERVAL)
                .limit(changes.wait_for(Option::is_none))
                .await;
        }

        let now = Instant::now();
        self.outage.send_modify(|outage| {
            let outage = outage.get_or_insert(Outage {
                attempts: 0,
                first: now,
                latest: now,
                logged: false,
            });
            outage.attempts = outage.attempts.saturating_add(1);
            outage.latest = now;
        });
    }

    /// Ends the outage.
    pub(super) fn welcomed(&self) {
        if let Some(outage) = self.outage.send_replace(None)
            && outage.logged
        {
            info!(
                node = self.id,
                after = ?outage.first.elapsed(),
                "a node takes connections again"
            );
        }
    }

    /// Logs the reason of a lasting outage, once.
    pub(super) fn failed(&self, error: &impl Display) {
        let is_logged_now = self.outage.send_if_modified(|outage| {
            let Some(outage) = outage.as_mut().filter(|outage| !outage.logged) else {
                return false;
            };
            outage.logged = outage.first.elapsed() >= LOGGED_AFTER && self.warnings.is_due();
            outage.logged
        });
        if is_logged_now {
            warn!(node = self.id, %error, "a node takes no connections; this is logged once");
        }
    }
}
