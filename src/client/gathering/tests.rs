//! Tests of lanes, limits and pauses, with a paused clock.

use futures_util::future::{join, join_all};
use futures_util::poll;
use hyper::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use tokio::time::{Instant, advance};

use super::*;

/// Time of a usual request, which is less than [`HOLD`].
const QUICK: Duration = Duration::from_millis(1);

/// Gatherer with a sender that records requests.
struct Rig {
    gatherer: Gatherer,
    /// Start and number of pushes of each request.
    requests: Arc<Mutex<Vec<(Duration, usize)>>>,
    began: Instant,
    latency: Duration,
    /// Status of a whole batch, and its body if that is not the echo of the items.
    answer: (u16, Option<&'static str>),
}

fn to(user: &str) -> Item<'_> {
    Item {
        target: Target::User(user),
        body: br#"{"data":1}"#,
        idempotency_key: None,
        waits: Waits::default(),
    }
}

impl Rig {
    fn new(latency: Duration) -> Self {
        let (gatherer, requests) = Default::default();
        Self {
            gatherer,
            requests,
            began: Instant::now(),
            latency,
            answer: (200, None),
        }
    }

    /// Pushes, and returns the answer from a batch; `None` for a push that went alone.
    async fn push(&self, item: Item<'_>) -> Option<Result<Response, NoAnswer>> {
        let (
            requests,
            Self {
                began,
                latency,
                answer: (status, text),
                ..
            },
        ) = (Arc::clone(&self.requests), self);
        let began = *began;
        let latency = *latency;
        let status = *status;
        let text = *text;
        let send = move |body: Bytes, reader: ResultReader| async move {
            let mut items = serde_json::from_slice::<Value>(&body).unwrap()["independent"]
                .as_array()
                .unwrap()
                .clone();
            locked(&requests).push((began.elapsed(), items.len()));
            Deadline::after(latency).passed().await;
            let mut echo = String::new();
            for (index, item) in items.iter_mut().enumerate() {
                item["status"] = json!(200);
                item["index"] = json!(index);
                echo += &item.to_string();
                echo.push('\n');
            }
            let body: Bytes = text.map_or(echo, str::to_owned).into();
            let status = StatusCode::from_u16(status).unwrap();
            if status.is_success() {
                for part in body.chunks(7) {
                    reader.feed(0, part);
                }
            }
            Reply {
                api: 0,
                answer: Ok(Response {
                    status,
                    headers: HeaderMap::new(),
                    body,
                }),
            }
        };
        match self.gatherer.route(item, send).await {
            Route::Gathered(reply) => Some(reply.answer),
            Route::Alone(place) => {
                locked(&self.requests).push((began.elapsed(), 1));
                place.hold(Deadline::after(latency).passed()).await;
                None
            }
        }
    }

    /// Pushes all items at once, and returns the sizes of their requests, the largest first.
    async fn sizes(&self, items: impl IntoIterator<Item = Item<'_>>) -> Vec<usize> {
        locked(&self.requests).clear();
        // The budget of a task would let requests end before all pushes have begun.
        tokio::task::coop::unconstrained(join_all(items.into_iter().map(|item| self.push(item))))
            .await;
        let mut sizes: Vec<usize> = locked(&self.requests)
            .iter()
            .map(|(_, size)| *size)
            .collect();
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        sizes
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_push_goes_at_once_and_concurrent_ones_get_their_own_results() {
    let rig = Rig::new(QUICK);
    assert!(rig.push(to("ann")).await.is_none());
    assert_eq!(*locked(&rig.requests), [(Duration::ZERO, 1)]);

    let users: Vec<String> = (0..20).map(|n| format!("u\"{n}")).collect();
    let answers = join_all(users.iter().map(|user| {
        rig.push(Item {
            idempotency_key: Some(user),
            ..to(user)
        })
    }))
    .await;
    assert_eq!(
        locked(&rig.requests)[1..],
        [(QUICK, 1), (QUICK, 1), (2 * QUICK, 18)]
    );
    for (index, (user, answer)) in users.iter().zip(answers).skip(PLACES).enumerate() {
        let echo: Value = serde_json::from_slice(&answer.unwrap().unwrap().body).unwrap();
        assert_eq!(
            echo,
            json!({ "user": user, "idempotency_key": user, "data": 1, "status": 200, "index": index })
        );
    }
}

#[tokio::test(start_paused = true)]
async fn slow_and_unpolled_requests_hold_later_pushes_back_only_briefly() {
    let rig = Rig::new(STALL / 2);
    let late = async {
        Deadline::after(3 * HOLD).passed().await;
        rig.push(to("late")).await
    };
    join(rig.sizes([to("ann"); 5]), late).await;
    assert_eq!(locked(&rig.requests)[PLACES..], [(HOLD, 3), (3 * HOLD, 1)]);

    let rig = Rig::new(QUICK);
    let mut unpolled = [Box::pin(rig.push(to("ann"))), Box::pin(rig.push(to("bob")))];
    for push in &mut unpolled {
        assert!(poll!(push).is_pending());
    }
    rig.sizes([to("cat"); 3]).await;
    assert_eq!(*locked(&rig.requests), [(HOLD, 3)]);
}

#[tokio::test(start_paused = true)]
async fn dropped_pushes_harm_no_others_and_are_withdrawn_before_the_batch_leaves() {
    let rig = Rig::new(10 * HOLD);
    let mut pushes: Vec<_> = (0..PLACES + 4)
        .map(|_| Box::pin(rig.push(to("ann"))))
        .collect();
    for push in &mut pushes {
        assert!(poll!(push).is_pending());
    }
    // The first of the batch has brought the sender, and the second one starts the request.
    drop(pushes.remove(PLACES));
    advance(HOLD).await;
    assert!(poll!(pushes.remove(PLACES)).is_pending());
    assert_eq!(locked(&rig.requests)[PLACES..], [(HOLD, 3)]);
    assert!(
        join_all(pushes).await[PLACES..]
            .iter()
            .all(|answer| matches!(answer, Some(Ok(_))))
    );

    let mut pushes: Vec<_> = (0..PLACES + 2)
        .map(|_| Box::pin(rig.push(to("ann"))))
        .collect();
    for push in &mut pushes {
        assert!(poll!(push).is_pending());
    }
    drop(pushes);
    assert_eq!(
        rig.sizes([to("ann"); 5]).await,
        [3, 1, 1],
        "an abandoned batch leaves nothing behind"
    );
}

#[tokio::test(start_paused = true)]
async fn only_similar_pushes_share_a_batch_and_batches_have_limits() {
    let rig = Rig::new(QUICK);
    let ann = to("ann");
    let with = |ack, store| Item {
        waits: Waits { ack, store },
        ..ann
    };
    let kinds = [
        ann,
        Item {
            target: Target::Topic("room"),
            ..ann
        },
        with(Ack::None, None),
        with(Ack::Written, Some(true)),
    ];
    assert_eq!(rig.sizes(kinds.repeat(5)).await[..5], [3, 3, 3, 3, 1]);

    let body = |bytes: usize| json!({ "data": "x".repeat(bytes) }).to_string();
    let large = body(ITEM_BYTES_MAX);
    let medium = body(BATCH_BYTES_MAX / 20);
    let padded = Item {
        idempotency_key: Some("key "),
        ..ann
    };
    for alone in [
        with(Ack::Client, None),
        to(""),
        padded,
        Item {
            body: large.as_bytes(),
            ..ann
        },
    ] {
        assert_eq!(rig.sizes([alone; 5]).await, [1; 5], "{:?}", alone.target);
    }
    assert_eq!(
        rig.sizes([ann; PLACES + ITEMS_MAX + 7]).await,
        [ITEMS_MAX, 7, 1, 1]
    );
    assert_eq!(
        rig.sizes(
            [Item {
                body: medium.as_bytes(),
                ..ann
            }; PLACES + 25]
        )
        .await,
        [19, 6, 1, 1]
    );
}

#[tokio::test(start_paused = true)]
async fn a_refused_or_stalled_batch_pauses_the_gathering() {
    let five = [to("ann"); 5];
    for status in [400, 403, 404, 413] {
        let rig = Rig {
            answer: (status, Some("no")),
            ..Rig::new(QUICK)
        };
        assert_eq!(rig.sizes(five).await, [3, 1, 1, 1, 1, 1], "{status}");
        assert_eq!(rig.sizes(five).await, [1; 5]);
        advance(PAUSE_AFTER_REFUSAL).await;
        assert_eq!(rig.sizes(five).await[0], 3);
    }
    let rig = Rig {
        answer: (429, Some("later")),
        ..Rig::new(QUICK)
    };
    for _ in 0..2 {
        assert_eq!(rig.sizes(five).await, [3, 1, 1, 1, 1, 1]);
    }
    let rig = Rig::new(2 * STALL);
    assert_eq!(
        (rig.sizes(five).await, rig.sizes(five).await),
        (vec![3, 1, 1], vec![1; 5])
    );
    advance(PAUSE_AFTER_STALL).await;
    assert_eq!(rig.sizes(five).await[0], 3);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_may_have_been_pushed_is_not_sent_again() {
    let answers = async |status, body| {
        let rig = Rig {
            answer: (status, Some(body)),
            ..Rig::new(QUICK)
        };
        let answers = join_all([to("ann"); PLACES + 2].map(|item| rig.push(item))).await;
        answers
            .into_iter()
            .skip(PLACES)
            .map(Option::unwrap)
            .collect::<Vec<_>>()
    };
    assert!(
        answers(502, "<html>")
            .await
            .iter()
            .all(|answer| answer.as_ref().unwrap().status == 502)
    );
    for unreadable in ["<html>", r#"{"status":200}"#, r#"{"index":0}"#] {
        assert!(
            answers(200, unreadable)
                .await
                .iter()
                .all(|answer| answer.as_ref().unwrap_err().was_sent)
        );
    }
    let errors = answers(
        200,
        r#"{"error":{},"status":429,"index":0}
{"status":404,"error":{},"queued":1,"index":1}"#,
    )
    .await;
    let [limited, offline] = [0, 1].map(|n| errors[n].as_ref().unwrap());
    assert_eq!(
        (
            limited.status.as_u16(),
            limited.headers["retry-after"].as_bytes()
        ),
        (429, &b"1"[..])
    );
    assert_eq!(
        (offline.headers.len(), &offline.body[..]),
        (0, &br#"{"error":{},"queued":1}"#[..])
    );
}

#[tokio::test(start_paused = true)]
async fn lines_reach_their_callers_in_any_order_and_a_lacking_one_is_unknown() {
    let lines = r#"{"error":{},"status":404,"index":2}
{"status":200,"index":9}
{"status":202,"index":0}
{"status":200,"ind"#;
    let rig = Rig {
        answer: (200, Some(lines)),
        ..Rig::new(QUICK)
    };

    let answers = join_all([to("ann"); PLACES + 3].map(|item| rig.push(item))).await;
    let answers: Vec<_> = answers.into_iter().flatten().collect();

    assert_eq!(answers[0].as_ref().unwrap().status, 202);
    assert!(answers[1].as_ref().unwrap_err().was_sent);
    assert_eq!(answers[2].as_ref().unwrap().body, r#"{"error":{}}"#);
}

#[test]
fn a_push_joins_no_batch_of_another_runtime() {
    let runtime = || {
        runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap()
    };
    let idle = runtime();
    let rig = Rig::new(QUICK);
    let mut pushes: Vec<_> = (0..=PLACES)
        .map(|_| Box::pin(rig.push(to("ann"))))
        .collect();
    idle.block_on(async {
        for push in &mut pushes {
            assert!(poll!(push).is_pending());
        }
    });
    assert_eq!(runtime().block_on(rig.sizes([to("bob"); 3])), [1; 3]);
}
