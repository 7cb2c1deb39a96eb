//! Numbers of clients in rooms, for the answers to heartbeats.
//!
//! Subscribers of this gateway are counted at once. Those of others are asked for at most once a
//! second for each room, however many clients there are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_directory::{Epoch, Session};
use switchboard_push::view::TopicSessions;
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::lock::Lock;
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::peers::context::PeerContext;
use crate::peers::queries;

/// Time for which the numbers of other gateways count.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// Longest wait for other gateways. A client waits for its heartbeat, and its pushes do, too.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);

/// Rooms whose numbers are remembered.
const ROOMS_MAX: usize = 65_536;

/// Time for which the numbers of a room are remembered, so that a gateway that does not answer
/// keeps its last one.
const REMEMBER_FOR: Duration = Duration::from_secs(60);

/// Numbers of clients in rooms.
#[derive(Debug)]
pub(super) struct RoomCounts {
    peers: Arc<PeerContext>,
    elsewhere: Lock<ExpiringMap<Arc<str>, Arc<Mutex<RemoteCount>>, Instant>>,
}

/// Subscribers of a room at other gateways.
#[derive(Debug, Default)]
struct RemoteCount {
    asked_at: Option<Instant>,
    by_gateway: BTreeMap<Epoch, u64>,
}

impl RoomCounts {
    pub(super) fn new(peers: Arc<PeerContext>) -> Self {
        Self {
            peers,
            elsewhere: Lock::default(),
        }
    }

    /// Number of clients in a room in the cluster.
    pub(super) async fn count(&self, room: &Arc<str>) -> i32 {
        let own = self.peers.lease.epoch();
        let mut gateways = TopicSessions::find(&*self.peers.replica, room)
            .await
            .sessions;
        gateways.retain(|(epoch, _)| Some(*epoch) != own);

        let elsewhere = if gateways.is_empty() {
            0
        } else {
            self.elsewhere(room, gateways).await
        };
        let here = self.peers.table.subscriptions().count(room) as u64;
        i32::try_from(here + elsewhere).unwrap_or(i32::MAX)
    }

    async fn elsewhere(&self, room: &Arc<str>, gateways: Vec<(Epoch, Arc<Session>)>) -> u64 {
        let remote = self.remembered(room);

        // The first client asks, and the others wait for its answer.
        let mut remote = remote.lock().await;
        if remote.asked_at.is_none_or(|at| at.elapsed() >= FRESH_FOR) {
            let ask = |(epoch, session): (Epoch, Arc<Session>)| async move {
                let ask = GatewayAsk::Counts(vec![Arc::clone(room)]);
                let answer = queries::ask(&self.peers, epoch, &session, ask, QUERY_TIMEOUT).await;
                (epoch, answer)
            };

            remote
                .by_gateway
                .retain(|known, _| gateways.iter().any(|(epoch, _)| epoch == known));
            for (epoch, answer) in join_all(gateways.into_iter().map(ask)).await {
                if let Some(GatewayAnswer::Counts(counts)) = answer {
                    remote
                        .by_gateway
                        .insert(epoch, counts.first().copied().unwrap_or_default());
                }
            }
            remote.asked_at = Some(Instant::now());
        }

        remote.by_gateway.values().sum()
    }

    fn remembered(&self, room: &Arc<str>) -> Arc<Mutex<RemoteCount>> {
        let now = Instant::now();
        let mut rooms = self.elsewhere.lock();
        while rooms.pop_expired(now).is_some() || rooms.pop_if_full(ROOMS_MAX).is_some() {}

        if let Some(known) = rooms.get(room) {
            return Arc::clone(known);
        }

        let new = Arc::<Mutex<RemoteCount>>::default();
        rooms.insert(Arc::clone(room), Arc::clone(&new), now + REMEMBER_FOR);
        new
    }
}
