//! Tests of order, retries, dead letters and limits, with a paused clock.

use std::collections::HashMap;

use futures_util::FutureExt;
use serde_json::Value;
use switchboard_runtime::lock::Lock;

use super::*;
use crate::message::tests::message;

/// Receiver of pushes, which answers with the planned attempts of a user first.
#[derive(Default)]
struct Api {
    planned: Lock<HashMap<String, Vec<Attempt>>>,
    /// Numbers of the pushed messages, by user.
    pushed: Lock<HashMap<String, Vec<u64>>>,
    dead_letters: Lock<Vec<String>>,
    /// Error for every dead letter.
    dead_letter_error: Lock<Option<String>>,
    health: Health,
}

impl Api {
    fn planning(user: &str, attempts: &[Attempt]) -> Arc<Self> {
        let api = Self::default();
        api.planned
            .lock()
            .insert(user.to_owned(), attempts.to_vec());
        Arc::new(api)
    }

    fn answer(&self, push: &Push) -> Attempt {
        let Receiver::User(user) = &push.receiver else {
            panic!("no message has a topic")
        };
        let body: Value = serde_json::from_slice(&push.body).unwrap();
        let planned = self
            .planned
            .lock()
            .get_mut(&**user)
            .filter(|left| !left.is_empty() && body["ack"] != "none")
            .map(|left| left.remove(0));
        let attempt = planned.unwrap_or(Attempt::Done(Outcome::Delivered));
        if matches!(attempt, Attempt::Done(_)) {
            let number = body["data"]["n"].as_u64().unwrap();
            self.pushed
                .lock()
                .entry(user.to_string())
                .or_default()
                .push(number);
        }
        attempt
    }

    fn pushed_to(&self, user: &str) -> Vec<u64> {
        self.pushed.lock().get(user).cloned().unwrap_or_default()
    }

    /// Deliveries through this API, where each attempt takes a second.
    fn deliveries(self: &Arc<Self>, limits: DeliveryLimits) -> Deliveries<u64> {
        let pushing = Arc::clone(self);
        let storing = Arc::clone(self);
        let push: PushFn = Arc::new(move |push| {
            let api = Arc::clone(&pushing);
            let attempt = async move {
                tokio::time::sleep(Duration::from_secs(1)).await;
                api.answer(&push)
            };
            attempt.boxed()
        });
        let store_dead_letter: DeadLetterFn = Arc::new(move |letter| {
            let stored = match storing.dead_letter_error.lock().clone() {
                Some(why) => Err(DeadLetterError::Redis(std::io::Error::other(why).into())),
                None => {
                    storing.dead_letters.lock().push(letter.reason);
                    Ok(())
                }
            };
            std::future::ready(stored).boxed()
        });
        let rules = Rules {
            users: vec!["field:user".parse().unwrap()],
            ..Rules::default()
        };
        let sink = Sink {
            rules: Arc::new(rules),
            push,
            dead_letters: "dead".into(),
            store_dead_letter,
            logs: Arc::default(),
            health: self.health.clone(),
        };
        Deliveries::new(sink, limits)
    }
}

const MANY: DeliveryLimits = DeliveryLimits {
    messages: 1000,
    bytes: 1 << 20,
};

fn numbered(user: &str, n: u64) -> Message {
    message(&format!(r#"{{"user":"{user}","n":{n}}}"#))
}

async fn all_settled(deliveries: &mut Deliveries<u64>) -> Vec<u64> {
    let mut receipts = Vec::new();
    while deliveries.count() > 0 {
        receipts.push(deliveries.settled().await);
    }
    receipts
}

#[tokio::test(start_paused = true)]
async fn messages_of_a_user_stay_in_order_while_others_overtake() {
    let busy = Attempt::Unavailable(String::from("no majority"));
    let api = Api::planning("ann", &[busy.clone(), busy]);
    let mut deliveries = api.deliveries(MANY);
    for n in 1..=3 {
        deliveries.add(numbered("ann", n), n);
        deliveries.add(numbered("bob", n), 10 + n);
    }
    let began = Instant::now();
    assert_eq!(all_settled(&mut deliveries).await, [11, 12, 13, 1, 2, 3]);
    assert_eq!(
        (api.pushed_to("ann"), api.pushed_to("bob")),
        (vec![1, 2, 3], vec![1, 2, 3])
    );
    assert!(
        began.elapsed() < Duration::from_secs(6),
        "different users go in parallel"
    );
}

#[tokio::test(start_paused = true)]
async fn what_can_never_be_delivered_is_a_dead_letter_and_holds_up_nobody() {
    let api = Api::planning("ann", &[Attempt::Refused(String::from("too large"))]);
    let mut deliveries = api.deliveries(MANY);
    deliveries.add(numbered("ann", 1), 1);
    deliveries.add(numbered("ann", 2), 2);
    deliveries.add(message("no object"), 3);
    let mut receipts = all_settled(&mut deliveries).await;
    receipts.sort_unstable();
    assert_eq!((receipts, api.pushed_to("ann")), (vec![1, 2, 3], vec![2]));
    let mut dead_letters = api.dead_letters.lock().clone();
    dead_letters.sort_unstable();
    assert_eq!(
        dead_letters,
        [
            "it names no receiver in field:user",
            "user \"ann\": too large"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn an_outage_lasts_as_long_as_it_wants_and_an_unreached_user_half_a_minute() {
    let outage = vec![Attempt::Unavailable(String::new()); 1000];
    let api = Api::planning("ann", &outage);
    let mut deliveries = api.deliveries(MANY);
    deliveries.add(numbered("ann", 1), 1);
    assert_eq!(
        (all_settled(&mut deliveries).await, api.pushed_to("ann")),
        (vec![1], vec![1])
    );

    let api = Api::planning(
        "ann",
        &vec![Attempt::Unreached(String::from("timeout")); 1000],
    );
    let mut deliveries = api.deliveries(MANY);
    deliveries.add(numbered("ann", 1), 1);
    let began = Instant::now();
    all_settled(&mut deliveries).await;
    assert!(
        (30..45).contains(&began.elapsed().as_secs()),
        "{:?}",
        began.elapsed()
    );
    assert_eq!(*api.dead_letters.lock(), ["user \"ann\": timeout"]);
}

#[tokio::test(start_paused = true)]
async fn a_source_waits_for_room_in_messages_and_bytes() {
    let api = Arc::new(Api::default());
    let mut deliveries = api.deliveries(DeliveryLimits {
        messages: 2,
        bytes: 1 << 20,
    });
    deliveries.add(numbered("ann", 1), 1);
    assert!(deliveries.has_room());
    deliveries.add(numbered("ann", 2), 2);
    assert!(!deliveries.has_room());
    deliveries.settled().await;
    assert!(deliveries.has_room());
    let mut deliveries = api.deliveries(DeliveryLimits {
        messages: 1000,
        bytes: 100,
    });
    deliveries.add(numbered("ann", 3), 3);
    assert!(
        !deliveries.has_room(),
        "a message takes more than 100 bytes"
    );
    deliveries.settled().await;
    assert!(deliveries.has_room() && deliveries.count() == 0);
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_that_is_refused_waits_alone_and_is_reported() {
    let api = Api::planning("ann", &[Attempt::Refused(String::from("too large"))]);
    *api.dead_letter_error.lock() = Some(String::from("WRONGTYPE"));
    let mut deliveries = api.deliveries(MANY);
    deliveries.add(numbered("ann", 1), 1);
    deliveries.add(numbered("ann", 2), 2);
    assert_eq!(deliveries.settled().await, 2);
    assert_eq!(
        api.health.check().unwrap_err(),
        "dead letters can't be stored: WRONGTYPE"
    );
    *api.dead_letter_error.lock() = None;
    assert_eq!(
        (deliveries.settled().await, api.health.check()),
        (1, Ok(()))
    );
}

#[tokio::test(start_paused = true)]
async fn silent_users_do_not_delay_the_next_one() {
    let api = Arc::new(Api::default());
    let mut deliveries = api.deliveries(MANY);
    for user in (0..500).map(|n| format!("silent-{n}")) {
        api.planned
            .lock()
            .insert(user.clone(), vec![Attempt::Unreached(String::new()); 100]);
        deliveries.add(numbered(&user, 0), 0);
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    let began = Instant::now();
    deliveries.add(numbered("ann", 1), 1);
    assert_eq!(
        (deliveries.settled().await, began.elapsed().as_secs()),
        (1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn a_message_for_several_users_is_settled_after_the_last() {
    let api = Api::planning(
        "bob",
        &vec![Attempt::Unavailable(String::from("no majority")); 3],
    );
    let mut deliveries = api.deliveries(MANY);
    deliveries.add(message(r#"{"user":["ann","bob","ann"],"n":1}"#), 1);
    deliveries.add(numbered("ann", 2), 2);
    assert_eq!(deliveries.settled().await, 2);
    assert_eq!(api.health.check().unwrap_err(), "pushes wait: no majority");
    assert_eq!(
        (
            deliveries.settled().await,
            api.pushed_to("ann"),
            api.pushed_to("bob")
        ),
        (1, vec![1, 2], vec![1])
    );
}

#[tokio::test(start_paused = true)]
async fn first_attempts_that_wait_for_their_clients_leave_room_for_others() {
    let api = Arc::new(Api::default());
    let mut deliveries = api.deliveries(MANY);
    for n in 0..500 {
        deliveries.add(numbered(&format!("slow-{n}"), 0), 0);
    }
    tokio::time::sleep(5 * SLOW_AFTER).await;

    let began = Instant::now();
    deliveries.add(numbered("ann", 1), 1);
    while deliveries.settled().await != 1 {}

    assert_eq!(began.elapsed(), Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn the_backlog_of_a_silent_user_is_given_up_only_if_others_need_its_room() {
    for (backlog, given_up) in [(3, 0), (600, 599)] {
        let api = Api::planning("mute", &vec![Attempt::Unreached(String::new()); 10_000]);
        let mut deliveries = api.deliveries(MANY);
        for n in 0..backlog {
            deliveries.add(numbered("mute", n), n);
        }

        let began = Instant::now();
        all_settled(&mut deliveries).await;

        assert!(began.elapsed().as_secs() < 135 + given_up);
        assert_eq!(api.pushed_to("mute"), Vec::from_iter(1..=given_up));
        assert_eq!(api.dead_letters.lock().len() as u64, backlog);
    }
}

#[test]
fn a_push_without_a_payload_keeps_its_null_when_it_skips_its_clients() {
    let rules = Rules {
        users: vec!["field:user".parse().unwrap()],
        data: Some("field:absent".parse().unwrap()),
        ..Rules::default()
    };
    let mut push = rules.pushes(&numbered("ann", 1)).unwrap().remove(0);

    push.skip_clients();

    let body: Value = serde_json::from_slice(&push.body).unwrap();
    assert_eq!(body.get("data"), Some(&Value::Null));
    assert_eq!(body["ack"], "none");
}
