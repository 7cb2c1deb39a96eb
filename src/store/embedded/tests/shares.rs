//! Parties that try to take all room: apps, accounts, streams, readers and idempotency keys.

use switchboard_directory::{Retention, Stream};
use switchboard_wire::store_backup::{Import, StreamPart};
use switchboard_wire::store_link::DiskSpace;
use switchboard_wire::stored::{Append, ReadFrom, StoreError, account};

use super::bench::{Bench, SIZE_MAX, inbox, sized};
use crate::embedded::usage::Refusals;
use crate::suite::{WIDE, keyed, request};

fn to_new_users(app: u64, account: u32, bytes: usize) -> impl Fn(u64) -> Append {
    move |n| sized(&inbox(app, format!("{account}-{n}")), account, bytes)
}

fn follow_new_users(bench: &mut Bench, app: u64, start: &str, count: u64) {
    let read = |n| request(&inbox(app, format!("{start}{n:0>200}")), ReadFrom::Last(0));
    bench.write(|writer| {
        for n in 0..count {
            writer.read(&read(n)).unwrap().unwrap();
        }
    });
    bench.sweep();
}

#[test]
fn a_single_app_gets_all_room_and_gives_a_quarter_to_a_later_one() {
    let mut bench = Bench::of([1]);
    let why = bench.fill(to_new_users(1, 1, 2000));
    assert!(
        why.contains("--message-store-max-size of") && why.contains("messages streams"),
        "{why}"
    );
    assert!(bench.file.state.bytes > SIZE_MAX - 2100);
    let mut bench = bench.reopened();
    bench.set_rule(2, "*", WIDE);
    bench.confirm();
    assert!(bench.fill(to_new_users(2, 1, 2000)).contains("its share"));
    let percents = [bench.percent_of(1), bench.percent_of(2)];
    assert!(matches!(percents, [75 | 76, 25]), "{percents:?}");
    assert!(bench.file.state.bytes <= SIZE_MAX);
    let evicted = (0..400)
        .map(|n| bench.read(&inbox(1, format!("1-{n}"))))
        .find(|page| page.entries.is_empty());
    assert!(
        evicted.is_some_and(|page| page.oldest == page.head),
        "a reader that was behind sees a gap"
    );
}

#[test]
fn an_app_among_others_leaves_them_room_without_any_eviction() {
    let mut bench = Bench::of([1, 2]);
    assert!(bench.fill(to_new_users(1, 1, 2000)).contains("its share"));
    let kept = bench.size_of(&inbox(1, ""));
    assert!((87..=88).contains(&bench.percent_of(1)));
    for n in 0..10 {
        assert!(bench.append(&sized(&inbox(2, n), 1, 10_000)).is_ok());
    }
    assert_eq!(bench.size_of(&inbox(1, "")), kept);
}

#[test]
fn many_apps_together_leave_room_for_each_further_one() {
    let mut bench = Bench::of(1..=20);
    bench.append(&sized(&inbox(20, "ann"), 1, 5000)).unwrap();
    for app in 1..20 {
        bench.fill(|n| sized(&inbox(app, n % 5), 1, 3000));
        assert!(
            bench.percent_of(app) >= 2 && bench.file.state.bytes <= SIZE_MAX + 3000,
            "{app}"
        );
    }
    assert_eq!(bench.read(&inbox(20, "ann")).entries.len(), 1);
}

#[test]
fn a_service_gets_room_from_another_one_of_its_app_and_never_from_another_app() {
    // Tiny messages to a list of users take their room mostly with heads.
    for (apps, bytes) in [(1, 2000), (2, 2000), (1, 200)] {
        let mut bench = Bench::of(1..=apps);
        bench
            .append(&sized(&inbox(apps, "other"), 9, 50_000))
            .unwrap();
        bench.fill(to_new_users(1, 1, bytes));
        let before = bench.file.state.bytes;
        bench.fill(to_new_users(1, 2, bytes));
        let percent = bench.size_of(&inbox(1, "2-")).bytes * 100 / bench.bytes_of(1);
        assert!((20..=26).contains(&percent), "{apps} {bytes}: {percent}");
        assert!(bench.file.state.bytes <= before + 2500);
        assert_eq!(bench.read(&inbox(apps, "other")).entries.len(), 1);
    }
}

#[test]
fn a_key_gains_nothing_by_many_rules_and_its_rules_share_its_room() {
    let to = |sender: u32, rule: u32, n: u64| Append {
        account: account(sender << 20, rule),
        ..sized(&inbox(1, format!("{sender}-{rule}-{n}")), 0, 2000)
    };
    let percent =
        |bench: &Bench, start: &str| bench.size_of(&inbox(1, start)).bytes * 100 / SIZE_MAX;
    let mut bench = Bench::of([1]);
    bench.fill(|n| to(1, n as u32 % 20, n));
    bench.fill(|n| to(2, 0, n));
    assert!(
        matches!(percent(&bench, "2-"), 24 | 25),
        "{}",
        percent(&bench, "2-")
    );
    bench.fill(|n| to(1, 99, n));
    bench.fill(|n| to(2, 1, n));
    let percents = ["2-", "2-1-", "1-99-"].map(|start| percent(&bench, start));
    assert!(matches!(percents, [24 | 25, 5 | 6, 1 | 2]), "{percents:?}");
}

#[test]
fn idle_streams_that_give_way_do_not_count_as_full_and_leave_with_their_rule() {
    let usage = |bench: &Bench| {
        Refusals::default().usage(&bench.file.state, &bench.file.ledger, &bench.room)
    };
    let mut bench = Bench::of([1, 2]);
    follow_new_users(&mut bench, 1, "new-", 6000);
    let found = usage(&bench);
    assert!(
        found.bytes > SIZE_MAX && found.refusal.is_none() && found.full_apps.is_empty(),
        "{found:?}"
    );
    bench.fill(to_new_users(1, 1, 500));
    let mut bench = bench.reopened();
    bench.confirm();
    let found = usage(&bench);
    assert_eq!(found.full_apps, ["1"]);

    let messages = bench.size_of(&inbox(1, "")).messages;
    bench.set_rule(1, "other", WIDE);
    bench.settle();
    assert_eq!(
        (
            bench.size_of(&inbox(1, "new-")).bytes,
            bench.size_of(&inbox(1, "")).messages
        ),
        (0, messages)
    );
}

#[test]
fn a_service_evicts_only_from_a_huge_stream_of_its_own() {
    // Messages of release 0.3.0 have the account 0, and may be those of the same service.
    for account in [1, 0] {
        let mut bench = Bench::of([1]);
        bench.fill(|n| sized(&inbox(1, n % 8), account, 2000));
        let kept = bench.size_of(&inbox(1, "")).messages;
        assert!(matches!(
            bench.append(&sized(&inbox(1, "new"), 1, 2500)),
            Err(StoreError::Full(_))
        ));
        assert_eq!(bench.size_of(&inbox(1, "")).messages, kept);
    }
    let mut bench = Bench::of([1]);
    bench.fill(|_| sized(&inbox(1, "huge"), 1, 2000));
    let newest = bench.read(&inbox(1, "huge")).head;
    bench.fill(to_new_users(1, 1, 2000));
    assert!((24..=26).contains(&(bench.size_of(&inbox(1, "huge")).bytes * 100 / SIZE_MAX)));
    assert_eq!(
        bench
            .read(&inbox(1, "huge"))
            .entries
            .last()
            .unwrap()
            .link
            .position,
        newest
    );
}

#[test]
fn a_reader_of_ever_new_names_displaces_only_its_own_heads() {
    let mut bench = Bench::of([1, 2]);
    bench.append(&sized(&inbox(1, "ann"), 1, 100_000)).unwrap();
    let followed: Vec<Stream> = (0..40)
        .map(|n| inbox(1 + n % 2, format!("old-{n}")))
        .collect();
    let heads = |bench: &mut Bench| {
        followed
            .iter()
            .map(|stream| bench.read(stream).head)
            .collect::<Vec<_>>()
    };
    let before = heads(&mut bench);
    follow_new_users(&mut bench, 1, "new-", 6000);
    assert!(bench.file.state.bytes < SIZE_MAX + SIZE_MAX / 8 + 1000);
    bench.read(&inbox(2, "late"));
    bench.fill(to_new_users(2, 1, 2000));
    bench.fill(to_new_users(1, 1, 2000));
    let percents = [
        bench.percent_of(2),
        bench.size_of(&inbox(1, "1-")).bytes * 100 / SIZE_MAX,
    ];
    assert!(matches!(percents, [24..=26, 40..=60]), "{percents:?}");
    assert_eq!(
        (
            heads(&mut bench),
            bench.read(&inbox(1, "ann")).entries.len()
        ),
        (before, 1)
    );
}

#[test]
fn a_reader_displaces_no_message_from_a_full_store() {
    let mut bench = Bench::of([1]);
    bench.fill(to_new_users(1, 1, 2000));
    let kept = bench.size_of(&inbox(1, "1-"));
    follow_new_users(&mut bench, 1, "new-", 1000);
    assert_eq!(bench.size_of(&inbox(1, "1-")), kept);
}

#[test]
fn idempotency_keys_count_for_their_app_and_give_way_only_with_a_gap() {
    let mut bench = Bench::of([1]);
    let ticker = Stream {
        retention: Retention { count: 1, ..WIDE },
        ..inbox(1, "a")
    };
    let nth = |n: u64| Append {
        account: 1,
        ..keyed(&ticker, "x", &format!("{n:064}"), 1)
    };
    bench.fill(nth);
    let counted = bench.bytes_of(1);
    let stored = bench.file.state.bytes;
    assert!(
        counted.abs_diff(stored) < 100 && stored <= SIZE_MAX + SIZE_MAX / 16 + 300,
        "{counted} {stored}"
    );
    let head = bench.read(&ticker).head;
    bench.fill(to_new_users(2, 1, 2000));
    assert_eq!(bench.percent_of(2), 25);
    assert_ne!(bench.read(&ticker).head, head);
    bench.now_ms += 600_000;
    bench.sweep();
    assert!(bench.bytes_of(1) < 200, "{}", bench.bytes_of(1));
}

#[test]
fn a_full_store_takes_a_message_that_replaces_older_ones() {
    for limits in [
        Retention { count: 2, ..WIDE },
        Retention {
            bytes: 4500,
            ..WIDE
        },
    ] {
        let mut bench = Bench::of([1, 2]);
        let stream = |user| Stream {
            retention: limits,
            ..inbox(1, user)
        };
        bench.fill(|n| sized(&stream(n / 2), 1, 2000));
        let kept = bench.size_of(&inbox(1, "")).messages;
        let body = "x".repeat(2100);
        for n in 0..20 {
            bench
                .append(&keyed(&stream(n % 2), &body, &n.to_string(), 1))
                .unwrap();
        }
        bench.room.size_max /= 2;
        bench.append(&sized(&stream(3), 1, 2000)).unwrap();
        assert!(
            bench.append(&sized(&stream(4), 1, 4000)).is_ok() == (limits.count > 2),
            "{limits:?}"
        );
        assert!(
            bench.size_of(&inbox(1, "")).messages >= kept - 1,
            "a lowered size evicts nothing"
        );
    }
}

#[test]
fn shares_also_apply_to_a_disk_that_is_full_before_the_limit() {
    let mut bench = Bench::of([1, 2]);
    bench.room.size_max = 100 * SIZE_MAX;
    bench.room.disk = DiskSpace {
        free: 18 * SIZE_MAX,
        reserve: 8 * SIZE_MAX,
    };
    assert!(bench.fill(to_new_users(1, 1, 2000)).contains("disk"));
    follow_new_users(&mut bench, 1, "new-", 5000);
    let before = bench.file.state.bytes;
    assert!(before < 2 * SIZE_MAX + 1000, "{before}");
    // The disk hides the room of removed records, which a file of this size has.
    bench.file.state.bytes_peak = 0;
    bench.fill(to_new_users(2, 1, 2000));
    assert!(bench.percent_of(2) >= 40 && bench.file.state.bytes <= before);
}

#[test]
fn the_messages_of_a_full_store_fit_an_empty_one_of_the_same_size() {
    let mut saved = Bench::of(1..=4);
    let brief = Stream {
        retention: Retention { count: 1, ..WIDE },
        ..inbox(1, "brief")
    };
    saved.append(&sized(&brief, 1, 10)).unwrap();
    for app in 1..=4 {
        saved.fill(|n| sized(&inbox(app, n % 5), 1, 3000));
    }
    saved.append(&sized(&brief, 1, 50_000)).unwrap();
    assert!(saved.file.state.bytes > SIZE_MAX);

    let mut empty = Bench::of(1..=4);
    let streams = (1..=4).flat_map(|app| (0..5).map(move |user| inbox(app, user)));
    for stream in streams.chain([brief]) {
        let page = saved.read(&stream);
        let count = page.entries.len() as u64;
        let part = StreamPart {
            head: page.head,
            entries: page.entries.into_iter().rev().collect(),
        };

        let counts = empty.write(|writer| writer.import(&[Import { stream, part }]).unwrap());
        assert_eq!((counts.restored, counts.room_error), (count, None));
    }
}
