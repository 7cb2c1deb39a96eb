//! Replica against the state machine itself: at equal revisions both show the same.

use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{
    Batch, Command, ConnectionId, Directory, Entry, Event, GatewayAddresses, Op, OpenSession,
    Policy, Reason, Register, Revision,
};
use switchboard_peer::WatchItem;
use switchboard_push::view::{FreshnessError, SessionLoad, View};
use switchboard_wire::frames::WatcherFrame;
use switchboard_wire::pages::{PackedPage, PageKind};
use switchboard_wire::peer::{WatchFrame, WatchFrom};
use switchboard_wire::watch::{LastSeenAnswer, WatchRequest};
use tokio::sync::oneshot::error::TryRecvError;

use super::Replica;
use super::follow::{WatchEnd, WatchFollower};
use crate::settings::ReplicaMode;
use switchboard_test_support::effort;

const GATEWAYS: u64 = 3;
const USERS: u64 = 12;

/// Directory with random changes.
struct RandomDirectory {
    directory: Directory,
    rng: fastrand::Rng,
    serial: u64,
    attempts: u64,
}

impl RandomDirectory {
    fn new(seed: u64) -> Self {
        Self {
            directory: Directory::new(),
            rng: fastrand::Rng::with_seed(seed),
            serial: 0,
            attempts: 0,
        }
    }

    /// Applies one more log entry, and returns its frame.
    fn step(&mut self) -> WatchItem {
        let revision = self.directory.revision() + 1;
        let count = self.rng.usize(1..4);
        let mut opened = false;
        let commands = (0..count).map(|_| self.command(&mut opened)).collect();
        let applied = self
            .directory
            .apply(revision, &Entry { at_ms: 0, commands });
        WatchItem::Frame(WatchFrame::Events {
            revision,
            at_ms: 0,
            events: applied.events,
        })
    }

    fn command(&mut self, opened: &mut bool) -> Command {
        let epochs: Vec<u64> = self.directory.sessions().map(|live| live.epoch).collect();
        let gateway = self.rng.u64(0..GATEWAYS);
        if epochs.is_empty() || (!*opened && self.rng.u8(..) < 12) {
            *opened = true;
            return self.open(gateway);
        }
        let epoch = epochs[self.rng.usize(0..epochs.len())];
        match self.rng.u8(0..20) {
            0 => Command::EndSession {
                epoch,
                reason: Reason::Expired,
                fenced: true,
            },
            1 => Command::Reclaim { epoch, limit: 3 },
            _ => Command::Batch(Batch {
                epoch,
                seq: None,
                ops: (0..3).map(|_| self.op(epoch)).collect(),
            }),
        }
    }

    fn open(&mut self, gateway: u64) -> Command {
        self.attempts += 1;
        Command::OpenSession(OpenSession {
            gateway: format!("gw-{gateway}").into(),
            nonce: format!("n-{gateway}").into(),
            attempt: self.attempts,
            lease_ms: 3000,
            addresses: GatewayAddresses::default(),
        })
    }

    fn op(&mut self, epoch: u64) -> Op {
        let held: Vec<u64> = self
            .directory
            .scan_session(epoch, None)
            .map(|live| live.id.serial)
            .collect();
        let one_of_them = if held.is_empty() {
            0
        } else {
            held[self.rng.usize(0..held.len())]
        };
        match self.rng.u8(0..10) {
            0..=2 => Op::Unregister {
                serial: one_of_them,
                reason: Reason::Closed,
            },
            3 => Op::Meta {
                serial: one_of_them,
                meta: "{\"x\":1}".into(),
                if_version: None,
            },
            _ => {
                self.serial += 1;
                Op::Register(Register {
                    serial: self.serial,
                    user: format!("u-{}", self.rng.u64(0..USERS)).into(),
                    device: "web".into(),
                    policy: Policy::multi(4),
                    since: None,
                    connected_at_ms: 0,
                    remote: None,
                    meta: None,
                })
            }
        }
    }

    /// Frames of a snapshot, and a page with all connections.
    fn snapshot(&self) -> Vec<WatchItem> {
        let sessions = self
            .directory
            .sessions()
            .map(|live| (live.epoch, Arc::clone(live.session)))
            .collect();
        let drains = self
            .directory
            .drains()
            .map(|(gateway, mark)| (Arc::clone(gateway), mark.clone()))
            .collect();
        let revision = self.directory.revision();
        let page = |kind, records: Vec<u8>| {
            WatchItem::Page(PackedPage {
                revision,
                kind,
                more: false,
                records: records.into(),
            })
        };

        let mut connections = Vec::new();
        self.directory
            .pack_connections(None, 1 << 30, &mut connections);
        vec![
            WatchItem::Frame(WatchFrame::SnapshotSessions {
                sessions,
                drains,
                reserved: None,
            }),
            WatchItem::Frame(WatchFrame::SnapshotEnd { revision }),
            page(PageKind::Connections, connections),
            page(PageKind::Topics, Vec::new()),
        ]
    }

    fn check(&self, replica: &Replica, why: &str) {
        let revision = self.directory.revision();
        let mut users = 0;
        for user in (0..USERS).map(|user| format!("u-{user}")) {
            let mut expected: Vec<_> = self
                .directory
                .connections_of(&user)
                .iter()
                .map(|l| (l.id, Arc::clone(&l.connection)))
                .collect();
            expected.sort_by_key(|(id, connection)| (connection.granted, *id));
            users += u64::from(!expected.is_empty());
            let at = replica.store.load().user(&user).unwrap();
            let shown: Vec<_> = at
                .value
                .iter()
                .map(|f| (f.id, Arc::clone(&f.connection)))
                .collect();
            assert_eq!((at.revision, shown), (revision, expected), "{why}: {user}");
        }
        let all: Vec<ConnectionId> = self.directory.scan(None).map(|live| live.id).collect();
        let scanned: Vec<ConnectionId> = replica
            .scan(None, usize::MAX)
            .value
            .iter()
            .map(|found| found.id)
            .collect();
        assert_eq!(scanned, all, "{why}");
        for id in all {
            assert_eq!(
                replica
                    .store
                    .load()
                    .connection(id)
                    .unwrap()
                    .value
                    .map(|found| found.id),
                Some(id),
                "{why}"
            );
        }
        let counts = replica.counts().value;
        assert_eq!(
            (counts.connections, counts.users),
            (self.directory.stats().connections, users),
            "{why}"
        );
        let sessions: Vec<_> = self.directory.sessions().map(SessionLoad::from).collect();
        assert_eq!(replica.sessions().value, sessions, "{why}");
    }
}

fn replica() -> (Arc<Replica>, WatchFollower) {
    let replica = Arc::new(Replica::alone(ReplicaMode::Full));
    let follower = WatchFollower::new(Arc::clone(&replica));
    (replica, follower)
}

fn take_all(follower: &mut WatchFollower, frames: Vec<WatchItem>) {
    for frame in frames {
        follower.take(frame).unwrap();
    }
}

#[test]
fn a_replica_shows_what_the_directory_shows_at_every_revision() {
    for seed in 1..effort(15, 60) {
        let mut world = RandomDirectory::new(seed);
        for _ in 0..world.rng.usize(0..40) {
            world.step();
        }
        let (replica, mut follower) = replica();
        assert_eq!(follower.begin(), WatchFrom::Sessions);
        take_all(&mut follower, world.snapshot());
        world.check(&replica, "after the snapshot");
        for step in 0..120 {
            let frame = world.step();
            follower.take(frame).unwrap();
            if world.rng.bool() {
                follower.reclaim(2);
            }
            world.check(&replica, &format!("seed {seed}, step {step}"));
        }
        assert_eq!(
            follower.begin(),
            WatchFrom::After(world.directory.revision())
        );
    }
}

#[test]
fn a_new_snapshot_replaces_what_is_shown_only_when_it_is_complete_and_not_older() {
    let mut world = RandomDirectory::new(7);
    for _ in 0..30 {
        world.step();
    }
    let old = world.snapshot();
    let missed: Vec<WatchItem> = (0..20).map(|_| world.step()).collect();
    let (replica, mut follower) = replica();
    take_all(&mut follower, world.snapshot());
    assert_eq!(
        follower.take(WatchItem::Frame(WatchFrame::Compacted { oldest: 1 })),
        Err(WatchEnd::Compacted)
    );
    assert_eq!(follower.begin(), WatchFrom::Sessions);
    // The next node lags behind: its snapshot is older than the shown state.
    take_all(&mut follower, old);
    world.check(&replica, "an older snapshot stays aside");
    let resume = WatchFrom::After(30);
    assert_eq!(follower.begin(), resume, "it is not asked for twice");
    take_all(&mut follower, missed);
    world.check(&replica, "caught up");
    let frame = world.step();
    follower.take(frame).unwrap();
    world.check(&replica, "and goes on");
}

#[test]
fn a_broken_snapshot_is_forgotten() {
    let mut world = RandomDirectory::new(3);
    for _ in 0..30 {
        world.step();
    }
    let (replica, mut follower) = replica();
    let mut frames = world.snapshot();
    frames.truncate(1);
    take_all(&mut follower, frames);
    assert!(!replica.is_loaded());
    assert_eq!(follower.begin(), WatchFrom::Sessions);
    world.step();
    take_all(&mut follower, world.snapshot());
    world.check(&replica, "the second snapshot alone");
}

#[test]
fn what_was_applied_before_is_not_applied_again() {
    let mut world = RandomDirectory::new(5);
    let frames: Vec<WatchItem> = (0..30).map(|_| world.step()).collect();
    let (replica, mut follower) = replica();
    take_all(&mut follower, world.snapshot());
    take_all(&mut follower, frames);
    world.check(&replica, "nothing twice");
}

#[test]
fn a_stamp_asks_for_the_offline_users_and_answers_for_those_who_stay_so() {
    let users = Vec::from_iter((0..USERS).map(|n| Arc::from(format!("u-{n}"))));
    let mut changed = 0;

    for seed in 1..30 {
        let mut world = RandomDirectory::new(seed);
        for _ in 0..5 {
            world.step();
        }
        let (replica, mut follower) = replica();
        take_all(&mut follower, world.snapshot());
        follower.begin();
        follower.open();

        let mut answers = [&users[..], &users[2..]].map(|some| replica.offline_at_next_read(some));
        follower.stamp(true);
        let Some(WatcherFrame::LastSeen(request)) = follower.outgoing.0.pop_back() else {
            panic!("the stamp has no users");
        };
        let is_offline =
            |world: &RandomDirectory, user| world.directory.connections_of(user).is_empty();
        assert!(request.users.iter().all(|user| is_offline(&world, user)));

        take_all(&mut follower, (0..3).map(|_| world.step()).collect());
        let time_of = |user: &str| user["u-".len()..].parse().ok();
        let answer = LastSeenAnswer {
            revision: world.directory.revision(),
            times: request.users.iter().map(|user| time_of(user)).collect(),
        };
        follower.take(WatchItem::LastSeen(answer)).unwrap();

        for (some, answer) in [&users[..], &users[2..]].into_iter().zip(&mut answers) {
            let offline = answer.as_mut().unwrap().try_recv().unwrap();
            let asked = some.iter().filter(|user| request.users.contains(user));
            let expected = asked.clone().filter(|user| is_offline(&world, user));
            let answered = offline
                .value
                .iter()
                .map(|of| (&some[of.position], of.last_seen));

            assert!(answered.eq(expected.map(|user| (user, time_of(user)))));
            assert_eq!(offline.revision, world.directory.revision());
            changed += asked.count() - offline.value.len();
        }
    }
    assert!(changed > 0, "some users connect before the answer");
}

#[test]
fn questions_end_with_their_watch() {
    let (replica, mut follower) = replica();
    take_all(&mut follower, RandomDirectory::new(1).snapshot());

    follower.begin();
    follower.open();
    let mut answer = replica.offline_at_next_read(&["nobody".into()]).unwrap();
    follower.stamp(true);
    let sent = follower.outgoing.0.back();
    assert!(matches!(sent, Some(WatcherFrame::LastSeen(_))), "{sent:?}");

    follower.begin();
    assert_eq!(answer.try_recv().unwrap_err(), TryRecvError::Closed);
}

#[tokio::test(start_paused = true)]
async fn a_linearizable_read_waits_for_a_stamp_that_was_taken_after_it_began() {
    let (replica, mut follower) = replica();
    assert_eq!(replica.staleness(), None);
    take_all(&mut follower, RandomDirectory::new(1).snapshot());
    let early = replica.take_stamp();
    let reader = tokio::spawn({
        let replica = Arc::clone(&replica);
        async move { replica.linearize().await }
    });
    replica.wanted.notified().await;
    follower
        .take(WatchItem::Frame(WatchFrame::Progress {
            revision: 4,
            stamp: Some(early),
        }))
        .unwrap();
    tokio::task::yield_now().await;
    assert!(
        !reader.is_finished(),
        "that stamp may have been read before the call"
    );
    let late = replica.take_stamp();
    follower
        .take(WatchItem::Frame(WatchFrame::Progress {
            revision: 5,
            stamp: Some(late),
        }))
        .unwrap();
    assert_eq!(reader.await.unwrap(), Ok(()));
    assert_eq!(replica.revision(), 5);
    tokio::time::advance(Duration::from_millis(700)).await;
    // The stamp was taken within the real time that the test has run for, which the paused clock
    // does not count.
    let age = replica.staleness().unwrap();
    assert!(
        (Duration::from_millis(400)..=Duration::from_millis(700)).contains(&age),
        "{age:?}"
    );
    assert_eq!(
        replica.linearize().await,
        Err(FreshnessError::NoQuorum),
        "nobody echoes"
    );
}

#[tokio::test(start_paused = true)]
async fn reaching_a_revision_ends_with_it_or_in_time() {
    let (replica, mut follower) = replica();
    take_all(&mut follower, RandomDirectory::new(1).snapshot());
    assert_eq!(
        replica.reach(9, Duration::from_secs(1)).await,
        Err(FreshnessError::Timeout)
    );
    let (reached, ()) = tokio::join!(replica.reach(9, Duration::from_secs(1)), async {
        follower
            .take(WatchItem::Frame(WatchFrame::Events {
                revision: 9,
                at_ms: 0,
                events: Vec::<Event>::new(),
            }))
            .unwrap();
    });
    assert_eq!(reached, Ok(()));
    let far: Revision = 9;
    assert_eq!(replica.reach(far, Duration::ZERO).await, Ok(()));
}

#[test]
fn readers_see_whole_revisions_while_the_writer_works() {
    use std::sync::atomic::{AtomicBool, Ordering};
    let mut world = RandomDirectory::new(11);
    for _ in 0..20 {
        world.step();
    }
    let (replica, mut follower) = replica();
    take_all(&mut follower, world.snapshot());
    let stop = AtomicBool::new(false);
    // Connections that a reader has to see, by revision.
    let mut expected = vec![(world.directory.revision(), users_shown(&world))];
    let frames: Vec<WatchItem> = (0..effort(1000, 3000))
        .map(|_| {
            let frame = world.step();
            expected.push((world.directory.revision(), users_shown(&world)));
            frame
        })
        .collect();
    let first = expected[0].0;
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut reads = 0_u64;
            while !stop.load(Ordering::Relaxed) {
                let at = replica.store.load().user("u-1").unwrap();
                let shown: Vec<ConnectionId> = at.value.iter().map(|found| found.id).collect();
                assert_eq!(
                    shown,
                    expected[usize::try_from(at.revision - first).unwrap()].1,
                    "at {}",
                    at.revision
                );
                reads += 1;
            }
            reads
        });
        take_all(&mut follower, frames);
        stop.store(true, Ordering::Relaxed);
        assert!(reader.join().unwrap() > 0);
    });
}

fn users_shown(world: &RandomDirectory) -> Vec<ConnectionId> {
    let mut held: Vec<_> = world
        .directory
        .connections_of("u-1")
        .iter()
        .map(|l| (l.connection.granted, l.id))
        .collect();
    held.sort_unstable();
    held.into_iter().map(|(_, id)| id).collect()
}

#[tokio::test(start_paused = true)]
async fn a_full_replica_asks_for_a_revision_that_brings_no_frame() {
    let world = RandomDirectory::new(1);
    let (replica, mut follower) = replica();
    take_all(&mut follower, world.snapshot());

    let mut reached = replica.reach(7, Duration::from_secs(1));
    for (waited_ms, is_asked) in [(1, false), (5, true)] {
        let wait = tokio::time::timeout(Duration::from_millis(waited_ms), &mut reached);
        assert!(wait.await.is_err());
        let asked = replica.requests.take();
        assert_eq!(asked == [WatchRequest::Reach(7)], is_asked, "{asked:?}");
    }

    let progress = WatchFrame::Progress {
        revision: 7,
        stamp: None,
    };
    take_all(&mut follower, vec![WatchItem::Frame(progress)]);
    assert_eq!(reached.await, Ok(()));
}
