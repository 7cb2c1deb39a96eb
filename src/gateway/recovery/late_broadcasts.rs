//! Late broadcasts: they arrive at a client's old gateway after the client has moved to another
//! one, because their senders did not know that yet.
//!
//! *The old gateway* remembers for a while where the client is, and from which revision every
//! sender knows it. If a broadcast was resolved before that revision, the client may have missed
//! it, so the old gateway reports it to the new one.
//!
//! *The new gateway* gives the client the broadcasts that were resolved at that revision or later.
//! Earlier ones belong to the old gateway. If a reported broadcast was sent twice, the second time
//! with newer knowledge, the client may have it nevertheless. Otherwise the client has to start
//! over.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use switchboard_directory::{ConnectionId, Revision, Serial, scope};
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::limit::Limit;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::Hashing;
use switchboard_wire::delivery::{BroadcastFilter, Message};
use switchboard_wire::peer::ResumeTarget;
use tokio::sync::Notify;

/// Broadcasts that are remembered, about 30 bytes for each. Nobody knows whether an older one
/// arrived.
const SEEN_MAX: Limit = Limit::new("seen_broadcasts", 16_384);

/// Broadcasts that are reported for one client. With more of them the client starts over without a
/// check.
const MISSED_MAX: Limit = Limit::new("late_broadcasts", 64);

/// Broadcasts that arrived here, and clients that have moved to other gateways.
#[derive(Debug, Default)]
pub(crate) struct LateBroadcasts {
    seen: Lock<SeenBroadcasts>,
    elsewhere: Lock<MovedClients>,
    /// Senders that know this revision know the new gateway of every moved client.
    known_at: AtomicU64,
    /// Wakes the task that reports missed broadcasts.
    pub(crate) news: Notify,
}

/// Broadcasts that arrived at this gateway.
#[derive(Debug, Default)]
struct SeenBroadcasts {
    hashing: Hashing,
    /// Revision that the sender knew, by the hash of the message id.
    known: ExpiringMap<u64, Revision, ()>,
}

#[derive(Debug, Default)]
struct MovedClients {
    /// Times are in milliseconds since the gateway started.
    clients: ExpiringMap<Serial, MovedClient, u64>,
    by_topic: HashMap<Arc<str>, Vec<Serial>, Hashing>,
    /// Clients with broadcasts to report.
    unreported: Vec<Serial>,
}

/// Client that has moved to another gateway.
#[derive(Debug)]
pub(crate) struct MovedClient {
    /// Connection that the client had here.
    pub(crate) id: ConnectionId,
    pub(crate) user: Arc<str>,
    pub(crate) device: Arc<str>,
    /// Topics of that connection.
    pub(crate) topics: Vec<Arc<str>>,
    /// New connection of the client, and its gateway.
    pub(crate) onward: ResumeTarget,
    /// Broadcasts that the client may have missed, and that were not reported yet.
    pub(crate) late: Vec<Arc<str>>,
}

/// Report to the new gateway of one client.
#[derive(Debug)]
pub(crate) struct LateBroadcastReport {
    pub(crate) user: Arc<str>,
    pub(crate) onward: ResumeTarget,
    /// Ids of the broadcasts that the client may have missed.
    pub(crate) messages: Vec<Arc<str>>,
}

impl LateBroadcasts {
    /// Records a broadcast, and the revision that its sender knew. Returns `false` if it has
    /// arrived before, so that no client gets it again: a sender that knows this process and an
    /// earlier one at the same address sends it to both. For a message with a key it is always
    /// `true`, because each connection remembers those that it had.
    pub(crate) fn note(&self, message: &Message, resolved: Revision) -> bool {
        let SeenBroadcasts { hashing, known } = &mut *self.seen.lock();
        let hash = hashing.hash_one(&*message.id);
        if let Some(before) = known.get_mut(&hash) {
            if message.is_keyed {
                *before = resolved.max(*before);
            }
            return message.is_keyed;
        }

        known.pop_if_full(SEEN_MAX.get());
        known.insert(hash, resolved, ());
        true
    }

    /// Whether this message arrived from a sender that knew this revision.
    pub(crate) fn has_seen(&self, id: &str, known_at: Revision) -> bool {
        let seen = self.seen.lock();
        seen.known
            .get(&seen.hashing.hash_one(id))
            .is_some_and(|resolved| *resolved >= known_at)
    }

    /// Adds a client that has moved, until `until_ms`. The table of detached clients limits the
    /// number of moves.
    pub(crate) fn left(&self, moved: MovedClient, until_ms: u64) {
        let mut elsewhere = self.elsewhere.lock();
        let serial = moved.id.serial;
        for topic in &moved.topics {
            elsewhere
                .by_topic
                .entry(Arc::clone(topic))
                .or_default()
                .push(serial);
        }

        self.known_at
            .fetch_max(moved.onward.known_at, Ordering::SeqCst);
        elsewhere.clients.insert(serial, moved, until_ms);
    }

    /// Returns the moved clients that may miss a broadcast to this topic, or to all clients,
    /// because its sender knew only this revision.
    pub(crate) fn moved_unnoticed(
        &self,
        topic: Option<&Arc<str>>,
        resolved: Revision,
    ) -> Vec<Serial> {
        if resolved >= self.known_at.load(Ordering::SeqCst) {
            return Vec::new();
        }

        let elsewhere = self.elsewhere.lock();
        let is_unknown = |serial: &Serial| {
            elsewhere
                .clients
                .get(serial)
                .is_some_and(|moved| resolved < moved.onward.known_at)
        };

        // A topic with an empty name stands for all clients of its app.
        let (app, name) = topic.map_or((None, ""), |topic| scope::split(topic));
        match topic.filter(|_| !name.is_empty()) {
            Some(topic) => elsewhere
                .by_topic
                .get(topic)
                .into_iter()
                .flatten()
                .copied()
                .filter(is_unknown)
                .collect(),
            None => {
                let of_app = elsewhere
                    .clients
                    .iter()
                    .filter(|(_, moved)| scope::app_of(&moved.user) == app);
                of_app
                    .map(|(serial, _)| *serial)
                    .filter(is_unknown)
                    .collect()
            }
        }
    }

    /// Records messages that a moved client may have missed, if `filter` selects the client.
    /// Returns `false` if the client has not moved to another gateway.
    pub(crate) fn missed<'a>(
        &self,
        serial: Serial,
        resolved: Revision,
        filter: &BroadcastFilter,
        messages: impl Iterator<Item = &'a str>,
    ) -> bool {
        let mut elsewhere = self.elsewhere.lock();
        let MovedClients {
            clients,
            unreported,
            ..
        } = &mut *elsewhere;
        let Some(moved) = clients.get_mut(&serial) else {
            return false;
        };

        let is_meant = filter.devices.is_empty() || filter.devices.contains(&moved.device);
        let is_excepted = filter
            .except
            .iter()
            .any(|id| *id == moved.id || *id == moved.onward.connection);
        if resolved >= moved.onward.known_at || !is_meant || is_excepted {
            return true;
        }

        let is_first = moved.late.is_empty();
        for id in messages {
            if moved.late.len() == MISSED_MAX.get() {
                // The new gateway then takes all of them for missed.
                moved.onward.known_at = Revision::MAX;
                break;
            }
            if moved.late.iter().all(|late| **late != *id) {
                moved.late.push(id.into());
            }
        }

        if is_first && !moved.late.is_empty() {
            unreported.push(serial);
            self.news.notify_one();
        }
        true
    }

    /// Takes the reports that are due.
    pub(crate) fn take(&self) -> Vec<LateBroadcastReport> {
        let mut elsewhere = self.elsewhere.lock();
        let MovedClients {
            clients,
            unreported,
            ..
        } = &mut *elsewhere;

        let report = |serial| {
            let moved = clients.get_mut(&serial)?;
            Some(LateBroadcastReport {
                user: Arc::clone(&moved.user),
                onward: moved.onward.clone(),
                messages: std::mem::take(&mut moved.late),
            })
        };
        unreported.drain(..).filter_map(report).collect()
    }

    /// Removes clients whose time is over.
    pub(crate) fn expire(&self, now_ms: u64) {
        let mut elsewhere = self.elsewhere.lock();
        while let Some((serial, moved)) = elsewhere.clients.pop_expired(now_ms) {
            elsewhere.leave_topics(serial, &moved);
        }
    }
}

impl MovedClients {
    /// Removes a former entry of `clients` from the index by topic.
    fn leave_topics(&mut self, serial: Serial, moved: &MovedClient) {
        for topic in &moved.topics {
            let Some(of_topic) = self.by_topic.get_mut(topic) else {
                continue;
            };
            of_topic.retain(|of| *of != serial);
            if of_topic.is_empty() {
                self.by_topic.remove(topic);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved(serial: Serial, topics: &[&str], known_at: Revision) -> MovedClient {
        let connection = ConnectionId { epoch: 9, serial };
        MovedClient {
            id: ConnectionId { epoch: 1, serial },
            user: "alice".into(),
            device: "web".into(),
            topics: topics.iter().map(|topic| Arc::from(*topic)).collect(),
            onward: ResumeTarget {
                connection,
                gateway: "gw-2".into(),
                known_at,
            },
            late: Vec::new(),
        }
    }

    fn told(late_broadcasts: &LateBroadcasts) -> Vec<(Serial, Revision, usize)> {
        let report = |report: LateBroadcastReport| {
            (
                report.onward.connection.serial,
                report.onward.known_at,
                report.messages.len(),
            )
        };
        late_broadcasts.take().into_iter().map(report).collect()
    }

    #[test]
    fn broadcasts_are_remembered_for_a_while() {
        let late_broadcasts = LateBroadcasts::default();
        let note = |id: &str, resolved| {
            late_broadcasts.note(
                &Message {
                    id: id.into(),
                    is_keyed: id == "keyed",
                    ..Message::default()
                },
                resolved,
            )
        };
        assert!(note("a", 9) && note("b", 9));
        assert!(!note("a", 10), "it came before");
        assert!(note("keyed", 9) && note("keyed", 10));
        assert!(
            late_broadcasts.has_seen("a", 9)
                && late_broadcasts.has_seen("keyed", 10)
                && !late_broadcasts.has_seen("a", 10)
                && !late_broadcasts.has_seen("c", 0)
        );
        for n in 0..SEEN_MAX.get() {
            assert!(note(&n.to_string(), 9));
        }
        assert!(!late_broadcasts.has_seen("a", 0) && late_broadcasts.has_seen("0", 9));
    }

    #[test]
    fn a_broadcast_misses_clients_whose_move_its_sender_did_not_know() {
        let late_broadcasts = LateBroadcasts::default();
        let room = Arc::from("room");
        let hall = Arc::from("hall");
        late_broadcasts.left(moved(1, &["room", "hall"], 10), 100);
        late_broadcasts.left(moved(2, &["room"], 20), 200);
        assert_eq!(late_broadcasts.moved_unnoticed(Some(&room), 9), [1, 2]);
        assert_eq!(late_broadcasts.moved_unnoticed(Some(&room), 10), [2]);
        assert!(late_broadcasts.moved_unnoticed(Some(&hall), 10).is_empty());
        assert_eq!(late_broadcasts.moved_unnoticed(None, 10), [2]);
        assert!(late_broadcasts.moved_unnoticed(None, 20).is_empty());
        late_broadcasts.expire(100);
        assert_eq!(late_broadcasts.moved_unnoticed(Some(&room), 0), [2]);
        late_broadcasts.left(moved(3, &["hall"], 20), 300);
        late_broadcasts.expire(200);
        assert_eq!(
            (
                late_broadcasts.moved_unnoticed(Some(&room), 0),
                late_broadcasts.moved_unnoticed(Some(&hall), 0)
            ),
            (vec![], vec![3])
        );
        late_broadcasts.expire(300);
        assert!(
            late_broadcasts.elsewhere.lock().by_topic.is_empty()
                && late_broadcasts.elsewhere.lock().clients.is_empty()
        );
    }

    #[test]
    fn a_missed_broadcast_is_reported_once_if_it_was_for_the_client() {
        let late_broadcasts = LateBroadcasts::default();
        late_broadcasts.left(moved(1, &["room"], 10), 100);
        let ids = |count: usize| {
            (0..count)
                .map(|n| Arc::from(n.to_string()))
                .collect::<Vec<Arc<str>>>()
        };
        let missed = |filter: &BroadcastFilter, count| {
            late_broadcasts.missed(1, 9, filter, ids(count).iter().map(|id| &**id))
        };
        assert!(
            !late_broadcasts.missed(
                7,
                9,
                &BroadcastFilter::default(),
                ids(1).iter().map(|id| &**id)
            ),
            "it has not moved"
        );
        assert!(
            late_broadcasts.missed(
                1,
                10,
                &BroadcastFilter::default(),
                ids(1).iter().map(|id| &**id)
            ),
            "the sender knew the new gateway"
        );
        assert!(missed(
            &BroadcastFilter {
                devices: ["ios".into()].into(),
                ..BroadcastFilter::default()
            },
            1
        ));
        for except in [
            ConnectionId {
                epoch: 1,
                serial: 1,
            },
            ConnectionId {
                epoch: 9,
                serial: 1,
            },
        ] {
            assert!(missed(
                &BroadcastFilter {
                    except: [except].into(),
                    ..BroadcastFilter::default()
                },
                1
            ));
        }
        assert_eq!(told(&late_broadcasts), []);
        assert!(missed(&BroadcastFilter::default(), 2) && missed(&BroadcastFilter::default(), 3));
        assert_eq!(told(&late_broadcasts), [(1, 10, 3)]);
        assert_eq!(told(&late_broadcasts), []);
        assert!(missed(&BroadcastFilter::default(), MISSED_MAX.get() + 1));
        assert_eq!(told(&late_broadcasts), [(1, u64::MAX, MISSED_MAX.get())]);
    }
}
