//! Tests of the waits of confirmations, and of reads ahead of pushes.

use tokio::time::{Instant, advance, timeout};

use super::*;
use crate::view::{Confirmation, VIEW_AGE_MAX};

impl Bench {
    /// Time that the confirmation of a user and a topic takes.
    async fn confirmation(&self, user: &str, topic: &str) -> Duration {
        self.view.catch_up();
        let (began, users, topics) = (Instant::now(), [user.into()], [topic.into()]);
        Confirmation {
            revision: 0,
            users: &users,
            topics: &topics,
        }
        .until_reachable(&*self.view, Duration::ZERO)
        .await;
        began.elapsed()
    }

    fn change_topic(&self, epoch: Epoch, op: fn(Vec<Arc<str>>) -> Op) {
        self.view.apply(Command::Batch(Batch {
            epoch,
            seq: None,
            ops: vec![op(vec!["room".into()])],
        }));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_name_that_an_old_view_gives_to_somebody_else_waits() {
    let bench = Bench::new();
    let other = bench.view.open("other", Some("other:1"));
    assert_eq!(
        bench.confirmation("a", "room").await,
        VIEW_AGE_MAX,
        "a new session"
    );
    bench.client(1, "a", "web");
    bench.change_topic(other, |topics| Op::Join { topics });
    assert_eq!(
        bench.confirmation("a", "room").await,
        Duration::ZERO,
        "the first ones"
    );
    bench.client(2, "a", "ios");
    assert_eq!(
        bench.confirmation("b", "room").await,
        Duration::ZERO,
        "another user"
    );
    assert_eq!(
        bench.confirmation("a", "hall").await,
        VIEW_AGE_MAX,
        "a second device"
    );
    bench.change_topic(bench.here, |topics| Op::Join { topics });
    assert_eq!(
        bench.confirmation("b", "room").await,
        VIEW_AGE_MAX,
        "a second gateway"
    );
    assert_eq!(
        bench.confirmation("b", "room").await,
        Duration::ZERO,
        "a further subscriber"
    );
    bench.change_topic(other, |topics| Op::Leave { topics });
    assert_eq!(
        bench.confirmation("b", "room").await,
        VIEW_AGE_MAX,
        "the other gateway has just left"
    );
}

#[tokio::test(start_paused = true)]
async fn only_pushes_that_are_more_frequent_than_reads_are_read_ahead_of() {
    let reachability = Reachability::default();
    let gap = async || {
        let began = Instant::now();
        timeout(Duration::from_secs(1), reachability.read_is_due())
            .await
            .ok()
            .map(|()| began.elapsed())
    };
    for _ in 0..300 {
        reachability.note_push();
        advance(VIEW_AGE_MAX).await;
        reachability.note_push();
        assert_eq!(gap().await, None);
        reachability.note_push();
        advance(Duration::from_millis(30)).await;
        reachability.note_push();
        let mut reads = 0;
        while let Some(gap) = gap().await {
            assert!(gap < VIEW_AGE_MAX / 2, "{gap:?}");
            reads += 1;
        }
        assert!((2..5).contains(&reads), "{reads}");
    }
}

#[tokio::test(start_paused = true)]
async fn quick_reads_are_rarer_until_one_is_slow() {
    let reachability = Reachability::default();
    let gap_after = async |took_ms| {
        reachability.note_read(Duration::from_millis(took_ms));
        (0..2).for_each(|_| reachability.note_push());
        reachability.read_is_due().await;
        let began = Instant::now();
        (0..2).for_each(|_| reachability.note_push());
        reachability.read_is_due().await;
        began.elapsed().as_millis()
    };
    for _ in 0..30 {
        gap_after(1).await;
    }
    assert_eq!(
        [
            gap_after(1).await,
            gap_after(12).await,
            gap_after(500).await,
            gap_after(1).await
        ],
        [32, 23, 15, 15]
    );
}

#[tokio::test(start_paused = true)]
async fn a_list_reaches_the_first_subscriber_of_one_topic_beside_those_of_another() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.change_topic(bench.here, |topics| Op::Join { topics });
    bench.view.catch_up();
    let other = bench.view.open("other", None);
    bench.view.apply(Command::Batch(Batch {
        epoch: other,
        seq: None,
        ops: vec![Op::Join {
            topics: vec!["hall".into()],
        }],
    }));
    let report = bench
        .push(request(
            Target::Topics(["room".into(), "hall".into()].into()),
            "m",
        ))
        .await
        .unwrap();
    assert_eq!(report.totals.unwrap().unanswered, ["other".into()]);
}
