//! Connections that ended recently and whose clients may resume. A push to an offline user can wait
//! in the replay buffers of their gateways.
//!
//! The memory can have a *gap*: a process that starts from a snapshot has not seen the ends before
//! it, and a full memory drops its oldest ones. A sender then asks the gateways themselves.

mod ring;

use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{ConnectionId, Event, Reason, Revision};
use switchboard_runtime::limit::Limit;
use switchboard_runtime::lock::ReadMostly;
use switchboard_wire::watch::EndedConnection;
use tokio::sync::watch;
use tokio::time::Instant;

use ring::{End, Ring};

/// Maximum resume window: no gateway keeps messages for a detached client longer than this.
pub const RESUME_WINDOW_MAX: Duration = Duration::from_secs(60);

/// Maximum number of remembered connections, about 250 MB. Ten million connections that last ten
/// minutes each need a quarter of it.
const FORMER_CONNECTIONS_MAX: Limit = Limit::new("former_connections", 4_000_000);

/// Expired ends that each new one removes, so that no single change frees a whole drain.
const EXPIRED_AT_ONCE: usize = 4096;

/// Connection that ended recently, and whose client may resume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerConnection {
    /// Former id of the connection.
    pub id: ConnectionId,
    /// Name of its gateway, which may have a replay buffer for the client.
    pub gateway: Arc<str>,
    /// Revision from which pushes that may not wait pass that gateway by: it knows that the client
    /// has missed one, or the revision shows the client's next connection.
    pub notified_from: Revision,
}

/// Memory of the connections that ended within [`RESUME_WINDOW_MAX`].
#[derive(Debug)]
pub struct FormerConnections {
    state: ReadMostly<State>,
    /// Signal for each growth of the gap.
    pub(crate) gap_grown: watch::Sender<()>,
    began: Instant,
    capacity: usize,
}

#[derive(Debug, Default)]
struct State {
    ring: Ring,
    gap: Gap,
    /// Ends that were dropped early, and not counted in the metric yet.
    dropped: u64,
}

/// Ends that may be missing.
#[derive(Debug, Default, Clone, Copy)]
struct Gap {
    /// Revision of the latest one.
    revision: Revision,
    expiry_s: u32,
}

impl Default for FormerConnections {
    fn default() -> Self {
        Self {
            state: ReadMostly::default(),
            gap_grown: watch::Sender::default(),
            began: Instant::now(),
            capacity: FORMER_CONNECTIONS_MAX.get(),
        }
    }
}

/// Whether the client of a connection that ended for this reason may resume. A superseded one may,
/// because its own reconnect may have taken its place.
fn may_resume(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::Closed
            | Reason::NoPong
            | Reason::SlowConsumer
            | Reason::Drained
            | Reason::Superseded
    )
}

impl FormerConnections {
    /// Adds the connections that the events of a revision end. Call this before reads show them.
    pub fn note(&self, revision: Revision, events: &[Event]) {
        for event in events {
            if let Event::Closed {
                id,
                user,
                gateway,
                reason,
                ..
            } = event
                && may_resume(*reason)
            {
                self.add(revision, *id, user, gateway);
            }
        }
    }

    /// Adds former connections that a directory node has named at this revision.
    pub fn learn(&self, revision: Revision, former: &[EndedConnection]) {
        for ended in former {
            self.add(revision, ended.id, &ended.user, &ended.gateway);
        }
    }

    /// Records that ends up to this revision may be missing. Call this before reads show it.
    pub fn note_gap(&self, revision: Revision) {
        self.widen_gap(&mut self.state.write(), revision);
    }

    /// Revision up to which the ends of resumable connections may be missing. A caller reads it
    /// after the ends, because the memory may drop one in between.
    pub fn gap(&self) -> Option<Revision> {
        let Gap { revision, expiry_s } = self.state.read().gap;
        (revision > 0 && self.now_s() < expiry_s).then_some(revision)
    }

    /// Former connections of a user, in the order in which they ended.
    pub fn of_user(&self, user: &str) -> Vec<FormerConnection> {
        let state = self.state.read();
        let mut former: Vec<_> = state
            .ring
            .of_user(user)
            .filter(|end| self.is_recent(end))
            .map(former)
            .collect();
        former.reverse();
        former
    }

    /// Sets [`FormerConnection::notified_from`].
    pub(crate) fn set_notified(&self, id: ConnectionId, from: Revision) {
        self.state.write().ring.set_notified(id, from);
    }

    /// User of a former connection, if it is remembered.
    pub fn user_of(&self, id: ConnectionId) -> Option<Arc<str>> {
        self.state
            .read()
            .ring
            .get(id)
            .filter(|end| self.is_recent(end))
            .map(|end| end.user.into())
    }

    /// Former connection by id, if it is remembered.
    pub fn connection(&self, id: ConnectionId) -> Option<FormerConnection> {
        self.state
            .read()
            .ring
            .get(id)
            .filter(|end| self.is_recent(end))
            .map(former)
    }

    /// Number of ends that were dropped early since the last call.
    pub(crate) fn take_dropped(&self) -> u64 {
        std::mem::take(&mut self.state.write().dropped)
    }

    fn add(&self, revision: Revision, id: ConnectionId, user: &str, gateway: &Arc<str>) {
        let state = &mut *self.state.write();
        let now_s = self.now_s();
        // The same end can come from an event and from the answers of nodes.
        if state.ring.get(id).is_some() {
            return;
        }

        for _ in 0..EXPIRED_AT_ONCE {
            match state.ring.oldest() {
                Some(oldest) if oldest.expiry_s <= now_s => state.ring.pop(),
                _ => break,
            }
        }

        if state.ring.len() >= self.capacity
            && let Some(End { revision, .. }) = state.ring.oldest()
        {
            state.ring.pop();
            state.dropped += 1;
            self.widen_gap(state, revision);
        }

        state.ring.push(End {
            id,
            user,
            gateway,
            notified_from: Revision::MAX,
            revision,
            expiry_s: expiry(now_s),
        });
    }

    fn widen_gap(&self, state: &mut State, revision: Revision) {
        if revision > state.gap.revision {
            let expiry_s = expiry(self.now_s());
            state.gap = Gap { revision, expiry_s };
            self.gap_grown.send_replace(());
        }
    }

    fn is_recent(&self, end: &End<'_>) -> bool {
        self.now_s() < end.expiry_s
    }

    fn now_s(&self) -> u32 {
        u32::try_from(self.began.elapsed().as_secs()).unwrap_or(u32::MAX)
    }
}

/// Expiry of an end that is seen in this second, rounded up.
fn expiry(now_s: u32) -> u32 {
    now_s.saturating_add(RESUME_WINDOW_MAX.as_secs() as u32 + 1)
}

fn former(end: End<'_>) -> FormerConnection {
    FormerConnection {
        id: end.id,
        gateway: Arc::clone(end.gateway),
        notified_from: end.notified_from,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn closed(serial: u64, user: &str, reason: Reason) -> Event {
        let id = ConnectionId { epoch: 1, serial };
        Event::Closed {
            id,
            user: user.into(),
            gateway: "gw-1".into(),
            granted: 1,
            reason,
            last: true,
        }
    }

    fn serials(departed: &FormerConnections, user: &str) -> Vec<u64> {
        departed
            .of_user(user)
            .iter()
            .map(|former| former.id.serial)
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_may_come_back_is_remembered_for_a_while() {
        let departed = FormerConnections::default();
        departed.note(
            1,
            &[
                closed(1, "a", Reason::Closed),
                closed(2, "a", Reason::Kicked),
            ],
        );
        tokio::time::advance(RESUME_WINDOW_MAX).await;
        departed.note(2, &[closed(3, "a", Reason::Drained)]);
        assert_eq!(serials(&departed, "a"), [1, 3]);
        assert_eq!(
            departed.connection(ConnectionId {
                epoch: 1,
                serial: 2
            }),
            None
        );
        tokio::time::advance(SECOND).await;
        assert_eq!(serials(&departed, "a"), [3]);
        departed.note(3, &[closed(4, "b", Reason::Closed)]);
        assert_eq!(departed.state.write().ring.len(), 2);
        assert_eq!(departed.gap(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_drain_displaces_nobody() {
        let departed = FormerConnections::default();
        departed.note(1, &[closed(0, "a", Reason::Closed)]);
        (1..=110_000).for_each(|serial| {
            departed.note(2, &[closed(serial, &serial.to_string(), Reason::Drained)])
        });
        assert_eq!(
            (
                serials(&departed, "a"),
                serials(&departed, "77"),
                departed.gap()
            ),
            (vec![0], vec![77], None)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_end_leaves_a_gap_until_its_client_can_resume_no_more() {
        let departed = FormerConnections {
            capacity: 2,
            ..FormerConnections::default()
        };
        (1..=3)
            .for_each(|serial| departed.note(10 * serial, &[closed(serial, "a", Reason::Closed)]));
        assert_eq!(
            (serials(&departed, "a"), departed.take_dropped()),
            (vec![2, 3], 1)
        );
        tokio::time::advance(RESUME_WINDOW_MAX).await;
        assert!(departed.gap() >= Some(10));
        departed.note_gap(5);
        tokio::time::advance(SECOND).await;
        assert_eq!(departed.gap(), None);
    }
}
