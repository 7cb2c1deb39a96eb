//! Timing of requests to a receiver, by a simulated clock.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use switchboard_directory::{FeedPlace, WebhookReport};
use tokio::time::Instant;

use crate::webhook_sender::retry_queues::{
    BLOCKING_REFUSALS_MAX, EventBatch, Refusal, RetryPolicy, RetryQueues,
};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn place(revision: u64) -> FeedPlace {
    FeedPlace { revision, n: 0 }
}

fn queues() -> RetryQueues {
    RetryQueues::new(RetryPolicy::new(HOUR), WebhookReport::default())
}

/// Adds a change whose text consists of its user and revision.
fn push(queues: &mut RetryQueues, revision: u64, user: &str) {
    let event = format!("{user}{revision}");
    queues.push(
        Some(user.into()).filter(|_| user != "-"),
        place(revision),
        event.into(),
    );
}

fn names(batch: &EventBatch) -> String {
    batch
        .events
        .iter()
        .map(|event| std::str::from_utf8(event).unwrap())
        .collect::<Vec<_>>()
        .join(" ")
}

fn refused(error: &str, retry_after_s: u64) -> Refusal {
    Refusal {
        error: error.into(),
        retry_after: Duration::from_secs(retry_after_s),
    }
}

/// Returns all requests that are sent at this moment.
fn sent(queues: &mut RetryQueues, now: Instant) -> Vec<EventBatch> {
    std::iter::from_fn(|| queues.next(now)).collect()
}

#[test]
fn a_refused_user_is_tried_again_with_growing_pauses_and_nobody_waits_for_it() {
    let mut queues = RetryQueues::new(RetryPolicy::new(3 * DAY), WebhookReport::default());
    let began = Instant::now();
    for (revision, user) in (1..).zip(["a", "b", "a", "-"]) {
        push(&mut queues, revision, user);
    }
    let mut first = sent(&mut queues, began);
    assert_eq!(
        first.iter().map(names).collect::<Vec<_>>(),
        ["a1 a3", "b2", "-4"]
    );
    let of_a = first.remove(0);
    queues.refuse(of_a, &refused("no", 0), began, 7);
    for batch in first {
        queues.complete(batch, began);
    }
    push(&mut queues, 5, "a");
    push(&mut queues, 6, "b");
    let of_b = queues.next(began).unwrap();
    assert_eq!(names(&of_b), "b6", "a waits, and others don't");
    queues.complete(of_b, began);

    let mut now = began;
    let growing = (0..12).map(|doubled| f64::from(1 << doubled));
    for pause in growing.chain([3600.0, 3600.0]) {
        let due = queues.due().unwrap();
        let paused = (due - now).as_secs_f64() / pause;
        assert!(
            (0.75..=1.25).contains(&paused),
            "{pause} s: {:?}",
            due - now
        );
        assert!(queues.next(due - Duration::from_millis(1)).is_none());
        now = due;
        let again = queues.next(now).unwrap();
        assert_eq!(
            names(&again),
            "a1 a3",
            "the same changes, so that the receiver knows them again"
        );
        queues.refuse(again, &refused("still no", 0), now, 8);
    }
    let (report, letters) = queues.report(place(7));
    assert_eq!(
        (report.next, &report.behind[..]),
        (place(7), &[(Some(Arc::from("a")), place(1))][..])
    );
    assert_eq!((report.delivered, report.dead, letters.len()), (3, 0, 0));
    let failing = report.failing.unwrap();
    assert_eq!((failing.since_ms, &*failing.error), (7, "still no"));

    let again = queues.next(queues.due().unwrap()).unwrap();
    queues.complete(again, now);
    let rest = queues.next(now).unwrap();
    assert_eq!(names(&rest), "a5");
    queues.complete(rest, now);
    let (report, _) = queues.report(place(7));
    assert_eq!(
        (
            report.next,
            report.behind.len(),
            report.delivered,
            report.failing
        ),
        (place(7), 0, 6, None)
    );
}

#[test]
fn what_is_refused_for_too_long_is_given_up_and_what_follows_has_its_time() {
    let mut queues = queues();
    let began = Instant::now();
    push(&mut queues, 1, "a");
    let batch = queues.next(began).unwrap();
    push(&mut queues, 2, "a");
    queues.refuse(batch, &refused("no", 0), began, 7);
    let mut attempts = 1;
    let gave_up = loop {
        let now = queues.due().unwrap();
        let batch = queues.next(now).unwrap();
        assert_eq!(names(&batch), "a1");
        queues.refuse(batch, &refused("no", 0), now, 9);
        attempts += 1;
        if queues.due().is_none() {
            break now;
        }
    };
    assert_eq!(
        gave_up - began,
        HOUR,
        "the last attempt comes when the time is over"
    );
    let (report, letters) = queues.report(place(3));
    assert_eq!(
        (report.dead, report.next, report.failing.is_some()),
        (1, place(2), false)
    );
    let letter = &letters[0];
    assert_eq!(
        (
            letter.number,
            letter.attempts,
            letter.at_ms,
            &*letter.error,
            &*letter.event
        ),
        (1, attempts, 9, "no", "a1")
    );
    assert!(
        queues.next(gave_up + HOUR).is_none(),
        "nothing overtakes it before it is recorded that it is dead"
    );
    queues.confirm(&report);
    assert!(queues.report(place(3)).1.is_empty());
    let next = queues.next(gave_up).unwrap();
    assert_eq!(names(&next), "a2");
    queues.refuse(next, &refused("no", 0), gave_up, 9);
    assert_eq!(queues.report(place(3)).0.dead, 1);
}

#[test]
fn a_receiver_that_asks_for_silence_is_sent_nothing_until_then() {
    let mut queues = queues();
    let now = Instant::now();
    push(&mut queues, 1, "a");
    let batch = queues.next(now).unwrap();
    queues.refuse(batch, &refused("busy", 30), now, 7);
    push(&mut queues, 2, "b");
    let until = now + Duration::from_secs(30);
    assert_eq!(queues.due(), Some(until));
    assert!(queues.next(until - Duration::from_millis(1)).is_none());
    let mut all: Vec<String> = sent(&mut queues, until).iter().map(names).collect();
    all.sort();
    assert_eq!(all, ["a1", "b2"]);
}

#[test]
fn many_users_share_requests_and_are_tried_alone_when_one_is_refused() {
    let mut queues = queues();
    let now = Instant::now();
    for revision in 1..=3000 {
        push(&mut queues, revision, &format!("u{revision}-"));
    }
    let batches = sent(&mut queues, now);
    assert_eq!(batches.len(), 16, "so many requests are under way");
    assert!(batches.iter().all(|batch| batch.events.len() == 100));
    for batch in batches {
        queues.refuse(batch, &refused("no", 0), now, 7);
    }
    let fresh = sent(&mut queues, now);
    assert!(
        fresh.iter().all(|batch| batch.events.len() > 50),
        "others are not held up: {}",
        fresh.len()
    );
    for batch in fresh {
        queues.complete(batch, now);
    }
    let later = now + Duration::from_secs(2);
    let retries = sent(&mut queues, later);
    assert_eq!(
        retries
            .iter()
            .filter(|batch| batch.events.len() == 1)
            .count(),
        8,
        "half of the places are for them"
    );
}

#[test]
fn a_request_has_its_limits() {
    let mut queues = queues();
    let now = Instant::now();
    for revision in 1..=3 {
        queues.push(None, place(revision), Bytes::from(vec![b'x'; 100 << 10]));
    }
    let batch = queues.next(now).unwrap();
    assert_eq!(batch.events.len(), 2, "256 KiB at most");
    queues.complete(batch, now);
    let mut revision = 3;
    while queues.has_room() {
        revision += 1;
        queues.push(None, place(revision), Bytes::from(vec![b'x'; 100 << 10]));
    }
    assert!(queues.waiting() <= 21, "2 MiB at most");
}

#[test]
fn what_is_refused_gives_way_where_there_is_no_room_and_others_are_taken() {
    let policy = RetryPolicy {
        longest: Duration::from_secs(16),
        ..RetryPolicy::new(HOUR)
    };
    let mut queues = RetryQueues::new(policy, WebhookReport::default());
    let mut now = Instant::now();
    let mut revision = 0;
    let mut fill = |queues: &mut RetryQueues| {
        while queues.has_room() {
            revision += 1;
            push(queues, revision, &format!("u{revision}-"));
        }
    };
    // A receiver that is down for a minute loses nothing.
    fill(&mut queues);
    for _ in 0..60 {
        now += Duration::from_secs(1);
        while let Some(batch) = queues.next(now) {
            queues.refuse(batch, &refused("down", 0), now, 7);
        }
        assert!(!queues.has_room());
    }
    // A receiver that is back must get the changes that it takes, in spite of those that it
    // refuses.
    let is_refused = |batch: &EventBatch| {
        batch
            .events
            .iter()
            .any(|event| event.last().unwrap() % 2 == 0)
    };
    let mut delivered = 0;
    let mut gave_way = 0;
    for _ in 0..100 {
        now += Duration::from_secs(1);
        while let Some(batch) = queues.next(now) {
            fill(&mut queues);
            if is_refused(&batch) {
                queues.refuse(batch, &refused("no such type", 0), now, 7);
            } else {
                delivered += batch.events.len();
                queues.complete(batch, now);
            }
        }
        let (report, letters) = queues.report(place(1));
        assert!(
            letters.iter().all(|letter| &*letter.error == "no such type"
                && letter.attempts > BLOCKING_REFUSALS_MAX)
        );
        queues.confirm(&report);
        gave_way = report.dead;
    }
    assert!(
        delivered > 6000 && gave_way > 2000,
        "{delivered} were delivered, {gave_way} gave way"
    );
}

#[test]
fn a_receiver_that_is_back_after_days_gets_what_waits_as_soon_as_it_takes_anything() {
    let mut queues = RetryQueues::new(RetryPolicy::new(3 * DAY), WebhookReport::default());
    let mut now = Instant::now();
    let began = now;
    for (revision, user) in (1..).zip(["a", "b", "c"]) {
        push(&mut queues, revision, user);
    }
    while now - began < 2 * DAY {
        while let Some(batch) = queues.next(now) {
            queues.refuse(batch, &refused("no answer", 0), now, 7);
        }
        now = queues.due().unwrap();
    }
    assert_eq!(queues.report(place(4)).0.dead, 0);
    push(&mut queues, 4, "d");
    let first = queues.next(now).unwrap();
    queues.complete(first, now);
    let rest = sent(&mut queues, now + Duration::from_secs(1));
    assert_eq!(rest.len(), 3, "{rest:?}");
}

#[test]
fn what_is_refused_for_good_keeps_others_from_being_read_for_an_hour_at_most() {
    let mut queues = RetryQueues::new(RetryPolicy::new(3 * DAY), WebhookReport::default());
    let mut now = Instant::now();
    let began = now;
    let mut revision = 0;
    let mut delivered = 0;
    // Changes come so fast that refused ones fill the queues before it is clear which are refused
    // for good.
    while delivered < 2500 {
        while queues.has_room() {
            revision += 1;
            push(&mut queues, revision, &format!("u{revision}-"));
        }
        while let Some(batch) = queues.next(now) {
            if batch
                .events
                .iter()
                .any(|event| event.last().unwrap() % 2 == 0)
            {
                queues.refuse(batch, &refused("no such type", 0), now, 7);
            } else {
                delivered += batch.events.len();
                queues.complete(batch, now);
            }
        }
        now += Duration::from_secs(15);
        queues.make_room(now, 7);
        let (report, _) = queues.report(place(1));
        queues.confirm(&report);
        assert!(now - began < 2 * HOUR, "{delivered} of {revision}");
    }
}
