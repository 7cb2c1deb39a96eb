//! Removed apps, former generations and changed limits, and rules that are older than the data.

use redb::ReadableTableMetadata;
use switchboard_directory::{Retention, RuleChange, StoreChoice, Stream};
use switchboard_wire::stored::ReadFrom;
use tokio::time::Instant;

use super::bench::{Bench, inbox, sized};
use crate::embedded::survey::STEP_HEADS;
use crate::suite::{WIDE, keyed, request};

const DAY_S: u32 = 24 * 3600;

/// Stores 30 messages with keys for each of 10 users.
fn store(bench: &mut Bench, stream: impl Fn(u64) -> Stream) {
    let nth = |n: u64| keyed(&stream(n % 10), "text", &n.to_string(), 1);
    bench.write(|writer| {
        for n in 0..300 {
            assert!(writer.append(&nth(n)).unwrap().is_ok());
        }
    });
}

fn messages(bench: &Bench, app: u64) -> u64 {
    bench.size_of(&inbox(app, "")).messages
}

fn records(bench: &Bench) -> u64 {
    bench.file.snapshot().unwrap().len().unwrap()
}

#[test]
fn all_records_of_a_removed_app_leave_in_bounded_steps() {
    let mut bench = Bench::of([1, 2]);
    store(&mut bench, |user| inbox(2, user));
    let kept = records(&bench);
    let bytes = bench.file.state.bytes;
    store(&mut bench, |user| inbox(1, user));
    bench.read(&inbox(1, "idle"));
    bench.rules.change(RuleChange::Removed("1".into()));
    let mut bench = bench.reopened();
    bench.confirm();
    let mut before = records(&bench);
    while bench.write(|writer| writer.sweep(20).unwrap()) {
        let removed = std::mem::replace(&mut before, records(&bench)) - before;
        assert!(removed <= 40, "{removed}");
    }
    assert_eq!(
        (records(&bench), bench.file.state.bytes, bench.bytes_of(1)),
        (kept, bytes, 0)
    );
}

#[test]
fn streams_of_a_former_generation_leave() {
    let mut bench = Bench::of([1]);
    let renamed = |prefix: &str, user: &str| Stream {
        key: format!("{prefix}{}", inbox(1, user).key).into(),
        retention: WIDE,
    };
    let prefixes = ["", "g1/", "g2/"];
    for prefix in prefixes {
        store(&mut bench, |user| renamed(prefix, &user.to_string()));
    }
    bench.rules.change(RuleChange::Store(StoreChoice {
        generation: 2,
        ..StoreChoice::new(1, false)
    }));
    bench.settle();
    assert_eq!(
        prefixes.map(|prefix| bench.size_of(&renamed(prefix, "")).streams),
        [0, 0, 10]
    );
}

#[test]
fn rules_remove_nothing_that_is_newer_than_their_confirmation() {
    let long_ago = Instant::now();
    let mut bench = Bench::of([1]);
    // This node lags: it lacks the app 2, and the raised limit of the app 1.
    bench.set_rule(1, "*", Retention { count: 1, ..WIDE });
    for app in 1..=2 {
        store(&mut bench, |user| inbox(app, user));
    }
    bench.confirm();
    for _ in 0..2 {
        bench.sweep();
        bench.show_rules(long_ago);
        bench.show_rules(long_ago);
        bench.sweep();
        assert_eq!([messages(&bench, 1), messages(&bench, 2)], [300, 300]);
        bench = bench.reopened();
    }
    bench.settle();
    assert_eq!(
        [messages(&bench, 1), messages(&bench, 2)],
        [10, 0],
        "the rules were true after all"
    );
}

#[test]
fn a_stream_that_was_newer_than_the_rules_is_judged_later() {
    let mut bench = Bench::of([1]);
    store(&mut bench, |user| inbox(1, user));
    bench.settle();
    bench.set_rule(1, "*", Retention { count: 1, ..WIDE });
    bench.append(&sized(&inbox(1, 0), 1, 10)).unwrap();
    for left in [9 + 31, 10] {
        bench.confirm();
        bench.sweep();
        assert_eq!(messages(&bench, 1), left);
    }
    bench.confirm();
    assert!(!bench.file.ledger.review.is_due());
}

#[test]
fn changed_limits_reach_streams_that_nobody_touches() {
    let mut bench = Bench::of([1]);
    let year = Retention {
        age_s: 366 * DAY_S,
        ..WIDE
    };
    store(&mut bench, |user| inbox(1, user));
    for (users, limits, seconds, left) in [
        ("*", year, DAY_S, 300),
        ("*", Retention { count: 20, ..year }, 0, 200),
        ("*", Retention { bytes: 40, ..year }, 0, 100),
        ("1", Retention { count: 1, ..year }, 0, 91),
        (
            "*",
            Retention {
                age_s: DAY_S + 2,
                ..WIDE
            },
            1,
            91,
        ),
        ("none", year, 1, 0),
    ] {
        bench.set_rule(1, users, limits);
        bench.settle();
        bench.now_ms += u64::from(seconds) * 1000;
        bench.sweep();
        assert_eq!(messages(&bench, 1), left, "{users} {limits:?}");
    }
}

#[test]
fn a_lower_age_shortens_the_life_of_more_heads_than_one_step_takes() {
    let mut bench = Bench::of([1]);
    let count = STEP_HEADS as u64 + 10;
    bench.room.size_max = u64::MAX;
    let long = |user| Stream {
        retention: Retention {
            age_s: 366 * DAY_S,
            ..WIDE
        },
        ..inbox(1, user)
    };
    let read = |user| {
        request(
            &if user % 100 == 0 {
                long(user)
            } else {
                inbox(1, user)
            },
            ReadFrom::Last(0),
        )
    };
    bench.write(|writer| {
        for user in 0..count {
            drop(writer.read(&read(user)).unwrap().unwrap());
        }
    });
    bench.settle();
    assert_eq!(bench.size_of(&inbox(1, "")).streams, count);
    bench.now_ms += u64::from(9 * DAY_S) * 1000;
    bench.sweep();
    assert_eq!(
        (bench.file.state.bytes, bench.file.ledger.idle_bytes),
        (0, 0)
    );
}
