//! Connections without sockets, which custom gateways register, each with its three topics.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use switchboard_directory::{GatewayAddresses, Op, Reason, Revision};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::processes::Cluster;
use crate::registrations::{Caller, registration};
use crate::topics::{in_operations, name};

pub(crate) const SESSIONS: usize = 100;

/// Members of a small room, each at another gateway.
const SMALL_ROOM: u64 = 10;

/// Number of the large rooms, all of which have members at every gateway.
const LARGE_ROOMS: u64 = 1000;

/// Connections in a batch, and batches in flight, while the directory fills.
const BATCH: u64 = 250;
const IN_FLIGHT: usize = 16;

/// Connections in a batch of [`Servers::replace_next`].
const REPLACED_AT_ONCE: u64 = 100;

const LIFETIME: Duration = Duration::from_secs(600);

/// Largest rate of replacements, as a part of the rate at which the directory has filled. A
/// replacement is twice the work, so this leaves half of the machine.
const CHURN_MAX: f64 = 0.25;

/// Interval between two batches of replacements in a session.
const CHURN_EVERY: Duration = Duration::from_secs(1);

/// Shared topics of a number of connections.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rooms {
    /// Number of the small rooms.
    pub(super) small: u64,
    /// Connections of a session.
    each: u64,
}

impl Rooms {
    pub(crate) fn of(connections: u64) -> Self {
        Self {
            small: connections / SMALL_ROOM,
            each: connections / SESSIONS as u64,
        }
    }

    pub(super) fn small(self, n: u64) -> Arc<str> {
        name("room", n % self.small)
    }

    pub(super) fn large(n: u64) -> Arc<str> {
        name("hall", n % LARGE_ROOMS)
    }

    /// Own topics and small rooms of some connections of a session. The live connections of a
    /// session have consecutive serials, and so different rooms.
    fn of_connections(self, session: usize, serials: Range<u64>) -> Vec<Arc<str>> {
        let session = session as u64;
        let topics = |serial| {
            [
                name("mine", (session << 40) + serial),
                self.small(session * self.small / SESSIONS as u64 + serial),
            ]
        };
        serials.flat_map(topics).collect()
    }

    /// Operations with which a session joins its large rooms: all, if it has enough connections.
    pub(crate) fn large_joins(self) -> Vec<Op> {
        let topics: Vec<_> = (0..LARGE_ROOMS.min(self.each)).map(Self::large).collect();
        in_operations(&topics, |topics| Op::Join { topics }).collect()
    }

    /// Serials of each batch that fills a session.
    pub(crate) fn batches(self) -> impl Iterator<Item = Range<u64>> {
        (0..self.each)
            .step_by(BATCH as usize)
            .map(move |first| first..self.each.min(first + BATCH))
    }

    pub(crate) fn arrivals(self, session: usize, serials: Range<u64>) -> Vec<Op> {
        let topics = self.of_connections(session, serials.clone());
        let joins = in_operations(&topics, |topics| Op::Join { topics });
        serials
            .map(|serial| registration(session, serial))
            .chain(joins)
            .collect()
    }

    pub(crate) fn departures(self, session: usize, serials: Range<u64>) -> Vec<Op> {
        let topics = self.of_connections(session, serials.clone());
        let leaves = in_operations(&topics, |topics| Op::Leave { topics });
        serials
            .map(|serial| Op::Unregister {
                serial,
                reason: Reason::Closed,
            })
            .chain(leaves)
            .collect()
    }

    /// Session and operations of a call of [`Servers::replace_next`].
    pub(crate) fn replacements_of_turn(self, turn: usize) -> (usize, Vec<Op>) {
        let session = turn % SESSIONS;
        let count = self.replaced_at_once();
        let oldest = (turn / SESSIONS) as u64 * count;
        (session, self.replacements(session, oldest..oldest + count))
    }

    /// Connections that each such call replaces.
    pub(crate) fn replaced_at_once(self) -> u64 {
        REPLACED_AT_ONCE.min(self.each)
    }

    fn replacements(self, session: usize, oldest: Range<u64>) -> Vec<Op> {
        let newest = oldest.start + self.each..oldest.end + self.each;
        let mut ops = self.departures(session, oldest);
        ops.extend(self.arrivals(session, newest));
        ops
    }
}

/// Sessions of the custom gateways.
pub(crate) struct Servers {
    sessions: Vec<Caller>,
    rooms: Rooms,
    /// Calls of [`Self::replace_next`] so far.
    turns: usize,
}

impl Servers {
    /// Opens the sessions, whose pushes all go to `deliver_url`.
    pub(crate) async fn open(cluster: &Cluster, deliver_url: Option<&str>, rooms: Rooms) -> Self {
        let mut sessions = Vec::new();
        for n in 0..SESSIONS {
            let addresses = GatewayAddresses {
                deliver_url: deliver_url.map(|url| format!("{url}?{n}").into()),
                ..Default::default()
            };
            let mut session = Caller::at(cluster, n, addresses).await;
            session.apply(rooms.large_joins()).await;
            sessions.push(session);
        }
        Self {
            sessions,
            rooms,
            turns: 0,
        }
    }

    /// Registers all connections, in all sessions by turns. Returns their number in a second.
    pub(crate) async fn fill(&mut self) -> f64 {
        let (began, rooms) = (Instant::now(), self.rooms);
        for (turn, serials) in rooms.batches().enumerate() {
            self.register(0..SESSIONS, &serials).await;
            if turn % 40 == 39 {
                println!(
                    "  {} connections after {:.0} s",
                    serials.end * SESSIONS as u64,
                    began.elapsed().as_secs_f64()
                );
            }
        }
        (rooms.each * SESSIONS as u64) as f64 / began.elapsed().as_secs_f64()
    }

    /// Registers one batch in each of these sessions.
    pub(crate) async fn register(&mut self, sessions: Range<usize>, serials: &Range<u64>) {
        let rooms = self.rooms;
        let batch = async |(n, session): (usize, &mut Caller)| {
            session.apply(rooms.arrivals(n, serials.clone())).await;
        };
        stream::iter(sessions.clone().zip(&mut self.sessions[sessions]))
            .for_each_concurrent(IN_FLIGHT, batch)
            .await;
    }

    /// Replaces the oldest connections of the next session, in one batch.
    pub(crate) async fn replace_next(&mut self) -> Revision {
        let (n, ops) = self.rooms.replacements_of_turn(self.turns);
        self.turns += 1;
        self.sessions[n].apply(ops).await
    }

    /// Replaces the oldest connections by new ones, until `tasks` end. The returned function counts
    /// the replacements.
    pub(super) fn churn(self, fill_rate: f64, tasks: &mut JoinSet<()>) -> impl Fn() -> u64 + use<> {
        let (rooms, replaced) = (self.rooms, Arc::new(AtomicU64::new(0)));
        let rate = (rooms.each as f64 / LIFETIME.as_secs_f64())
            .min(CHURN_MAX * fill_rate / SESSIONS as f64);
        let count = (rate * CHURN_EVERY.as_secs_f64()).ceil() as u64;
        for (n, mut session) in self.sessions.into_iter().enumerate() {
            let replaced = Arc::clone(&replaced);
            let mut turns = interval_at(
                Instant::now() + CHURN_EVERY.mul_f64(n as f64 / SESSIONS as f64),
                CHURN_EVERY,
            );
            turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
            tasks.spawn(async move {
                for oldest in (0..).step_by(count as usize) {
                    turns.tick().await;
                    let ops = rooms.replacements(n, oldest..oldest + count);
                    session.apply(ops).await;
                    replaced.fetch_add(count, Ordering::Relaxed);
                }
            });
        }
        move || replaced.load(Ordering::Relaxed)
    }
}
