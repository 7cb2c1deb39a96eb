//! Clients of topics with member rules (I18), for real and simulated runs.
//! [`check::rooms`](crate::check::rooms) describes and judges their operations.

mod reader;
mod visitor;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::calls::Targets;
use crate::check::rooms::{ALL_ROOMS, Comparison, QUIET};
use crate::history::Recorder;
use reader::Reader;
use visitor::Visitor;

/// Rooms, each with the grace of its rule in ms. Some absences end within the grace.
const ROOMS: [(&str, u32); 3] = [("room:a", 0), ("room:b", 400), (LOBBY, 400)];

/// Room with a lasting member at each gateway. The other rooms are often empty.
const LOBBY: &str = "room:lobby";

/// User and room of each device that hops between gateways.
const HOPPERS: [(&str, &str); 8] = [
    ("ann", "room:a"),
    ("ann", "room:a"),
    ("bob", "room:a"),
    ("bob", "room:b"),
    ("cat", "room:b"),
    ("dan", LOBBY),
    ("dan", LOBBY),
    ("eve", LOBBY),
];

/// Resume window for the gateways. A detached client stays a member, so with the usual window no
/// room would become empty.
pub(crate) const RESUME_WINDOW: Duration = Duration::from_millis(300);

/// Delay of the rules, so that they find subscribers.
const RULES_AFTER: Duration = Duration::from_millis(500);

/// Maximum wait for right lists. A gateway needs 35 s to notice a client that left in silence.
const SETTLED_WITHIN: Duration = Duration::from_secs(45);

const POLL_EVERY: Duration = Duration::from_millis(200);

/// State that all clients of a run share.
struct Venue {
    targets: Targets,
    recorder: Recorder,
    /// Signal for the visitors to stay where they are.
    quiet: CancellationToken,
    /// Room and user of each device with a confirmed subscription.
    subscribers: Mutex<BTreeMap<String, (&'static str, String)>>,
    /// Latest revision that a watch of all rooms has reached.
    watched: AtomicU64,
}

/// Runs all clients until `quiet`, and then compares the lists with the sockets.
pub(crate) async fn run(
    targets: Targets,
    recorder: Recorder,
    mut rng: Rng,
    quiet: CancellationToken,
) {
    let venue = Venue {
        targets,
        recorder,
        quiet,
        subscribers: Mutex::default(),
        watched: AtomicU64::new(0),
    };
    let mut clients = venue.clients(&mut rng);

    tokio::select! {
        biased;
        () = venue.settle(rng) => {}
        () = async { while clients.next().await.is_some() {} } => {}
    }
}

impl Venue {
    fn clients(&self, rng: &mut Rng) -> FuturesUnordered<BoxFuture<'_, ()>> {
        let clients = FuturesUnordered::new();
        for (user, room) in HOPPERS {
            let visitor = Visitor::new(self, clients.len(), room, rng.fork());
            clients.push(visitor.hop(user).boxed());
        }
        for gateway in &self.targets.gateways {
            let visitor = Visitor::new(self, clients.len(), LOBBY, rng.fork());
            clients.push(visitor.reside(gateway.clone()).boxed());
        }

        let mut reader = || Reader::new(self, rng.fork());
        for (room, grace_ms) in ROOMS {
            clients.push(reader().put_rule(room, grace_ms).boxed());
            clients.push(reader().keep_listing(room).boxed());
            clients.push(reader().follow(room, room).boxed());
        }
        clients.push(reader().follow(LOBBY, ALL_ROOMS).boxed());
        clients
    }

    /// Records the last comparison of each room, and lets the watches catch up with its list.
    async fn settle(&self, rng: Rng) {
        self.quiet.cancelled().await;
        let give_up = Instant::now() + SETTLED_WITHIN;
        let mut reader = Reader::new(self, rng);

        let mut comparisons = BTreeMap::new();
        let mut revision = 0;
        let mut is_settled = false;
        while !is_settled && Instant::now() < give_up {
            sleep(POLL_EVERY).await;
            for (room, _) in ROOMS {
                if let Some(list) = reader.list(room).await {
                    revision = list.revision;
                    let subscribed = self.users_of(room);
                    comparisons.insert(room, Comparison { list, subscribed });
                }
            }
            is_settled =
                comparisons.len() == ROOMS.len() && comparisons.values().all(Comparison::agrees);
        }

        let client = self.recorder.client();
        for (room, comparison) in comparisons {
            client.observe(QUIET, room, json!(comparison));
        }

        while self.watched.load(Ordering::Relaxed) < revision && Instant::now() < give_up {
            sleep(POLL_EVERY).await;
        }
    }

    fn users_of(&self, room: &str) -> BTreeSet<String> {
        self.subscribers()
            .values()
            .filter(|(subscribed, _)| *subscribed == room)
            .map(|(_, user)| user.clone())
            .collect()
    }

    fn subscribers(&self) -> MutexGuard<'_, BTreeMap<String, (&'static str, String)>> {
        self.subscribers
            .lock()
            .expect("nothing panics while it holds the subscribers")
    }
}
