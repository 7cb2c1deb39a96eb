//! Random receivers and changing leaders: every change arrives or is given up, and arrives in order
//! the first time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;
use switchboard_directory::{DeadLetter, FeedPlace, WebhookReport};
use tokio::time::Instant;

use crate::webhook_sender::retry_queues::{
    EventBatch, QueueKey, Refusal, RetryPolicy, RetryQueues,
};

const USERS: u64 = 150;
const CHANGES: u64 = 3000;

/// Requests in flight, each with the number of its leader.
type InFlight = Vec<(usize, EventBatch)>;

struct World {
    rng: Rng,
    now: Instant,
    /// User of the change at each revision; `None` if the change is about no user.
    log: Vec<QueueKey>,
    /// Changes that the receiver has, in the order of their first arrival.
    arrived: BTreeMap<QueueKey, Vec<u64>>,
    seen: BTreeSet<u64>,
    dead: BTreeSet<u64>,
    /// Users whose changes the receiver refuses at the moment.
    disliked: BTreeSet<u64>,
    recorded: WebhookReport,
}

fn policy() -> RetryPolicy {
    let second = Duration::from_secs(1);
    RetryPolicy {
        first: second,
        longest: 4 * second,
        ..RetryPolicy::new(6 * second)
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let user = |n: u64| {
            if n == 0 {
                None
            } else {
                Some(format!("u{n}").into())
            }
        };
        let log = (0..CHANGES).map(|_| user(rng.u64(0..USERS))).collect();
        let recorded = WebhookReport {
            next: FeedPlace { revision: 0, n: 0 },
            ..WebhookReport::default()
        };
        let (arrived, seen, dead, disliked) = Default::default();
        Self {
            rng,
            now: Instant::now(),
            log,
            arrived,
            seen,
            dead,
            disliked,
            recorded,
        }
    }

    /// Delivers a request to the receiver. The answer may get lost although the receiver took the
    /// request.
    fn receives(&mut self, batch: &EventBatch) -> bool {
        let revisions: Vec<u64> = batch
            .events
            .iter()
            .map(|event| std::str::from_utf8(event).unwrap().parse().unwrap())
            .collect();
        let user_of = |revision: &u64| self.log[*revision as usize].clone();
        let dislikes = |revision: &u64| {
            user_of(revision)
                .is_some_and(|user| self.disliked.contains(&user[1..].parse().unwrap()))
        };
        if revisions.iter().any(dislikes) || self.rng.u8(..) < 8 {
            return false;
        }
        for revision in revisions {
            if self.seen.insert(revision) {
                self.arrived
                    .entry(user_of(&revision))
                    .or_default()
                    .push(revision);
            }
        }
        self.rng.u8(..) >= 8
    }

    fn buries(&mut self, letters: &[DeadLetter]) {
        self.dead.extend(
            letters
                .iter()
                .map(|letter| letter.event.parse::<u64>().unwrap()),
        );
    }

    /// Reads while there is room. Returns the revision up to which it has read.
    fn read(&self, queues: &mut RetryQueues, mut read: u64, until: u64) -> u64 {
        while read < until && queues.has_room() {
            let place = FeedPlace {
                revision: read,
                n: 0,
            };
            queues.push(
                self.log[read as usize].clone(),
                place,
                read.to_string().into(),
            );
            read += 1;
        }
        read
    }
}

/// Runs until every change is completed. Returns the number of changes of leader, and of dead
/// letters.
fn run(seed: u64) -> (usize, usize) {
    let mut world = World::new(seed);
    let mut leader = 0;
    let mut written = 0;
    let mut queues = RetryQueues::new(policy(), world.recorded.clone());
    let mut read = queues.start_place().revision;
    let mut under_way: InFlight = Vec::new();
    for step in 0.. {
        written = (written + world.rng.u64(0..12)).min(CHANGES);
        if step % 50 == 0 && written < CHANGES {
            world.disliked = (0..world.rng.u64(0..30))
                .map(|_| world.rng.u64(1..USERS))
                .collect();
        } else if written == CHANGES {
            world.disliked.clear();
        }
        read = world.read(&mut queues, read, written);
        let now = world.now;
        under_way.extend(std::iter::from_fn(|| queues.next(now)).map(|batch| (leader, batch)));
        let answered = world.rng.usize(0..=under_way.len());
        for _ in 0..answered {
            let (of, batch) = under_way.swap_remove(world.rng.usize(0..under_way.len()));
            let taken = world.receives(&batch);
            // Answers to a former leader have no effect.
            match (of == leader, taken) {
                (true, true) => queues.complete(batch, now),
                (true, false) => {
                    queues.refuse(
                        batch,
                        &Refusal {
                            error: "no".into(),
                            retry_after: Duration::ZERO,
                        },
                        now,
                        7,
                    );
                }
                (false, _) => {}
            }
        }
        if world.rng.u8(..) < 30 {
            let (report, letters) = queues.report(FeedPlace {
                revision: read,
                n: 0,
            });
            assert!(
                report.next >= world.recorded.next,
                "seed {seed}: it goes back: {report:?}"
            );
            assert!(report.behind.len() <= 128, "seed {seed}");
            world.buries(&letters);
            queues.confirm(&report);
            world.recorded = report;
        }
        if written < CHANGES && world.rng.u8(..) < 6 {
            leader += 1;
            queues = RetryQueues::new(policy(), world.recorded.clone());
            read = queues.start_place().revision;
        }
        if written == CHANGES && read == CHANGES && queues.waiting() == 0 {
            break;
        }
        world.now += Duration::from_millis(world.rng.u64(0..400));
        assert!(step < 100_000, "seed {seed}: it does not end");
    }
    let (report, letters) = queues.report(FeedPlace {
        revision: read,
        n: 0,
    });
    world.buries(&letters);
    let end = FeedPlace {
        revision: CHANGES,
        n: 0,
    };
    assert_eq!(
        (report.next, report.behind.len(), report.failing),
        (end, 0, None),
        "seed {seed}"
    );
    let lost: Vec<u64> = (0..CHANGES)
        .filter(|n| !world.seen.contains(n) && !world.dead.contains(n))
        .collect();
    assert!(
        lost.is_empty(),
        "seed {seed}: neither arrived nor given up: {lost:?}"
    );
    for (user, revisions) in &world.arrived {
        let alive: Vec<_> = revisions
            .iter()
            .filter(|revision| !world.dead.contains(revision))
            .collect();
        assert!(
            alive.is_sorted(),
            "seed {seed}: {user:?} came in another order: {revisions:?}"
        );
    }
    (leader, world.dead.len())
}

#[test]
fn every_change_arrives_in_order_or_is_given_up_whoever_leads() {
    let fresh = Rng::new().u64(..);
    let (leaders, dead): (Vec<_>, Vec<_>) = (1..60).chain([fresh]).map(run).unzip();
    let leaders = leaders.iter().sum::<usize>();
    let dead = dead.iter().sum::<usize>();
    assert!(
        leaders > 300 && dead > 300,
        "too little happened: {leaders} leaders, {dead} dead letters"
    );
}
