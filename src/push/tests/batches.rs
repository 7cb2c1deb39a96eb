//! Batches of different messages.

use super::*;

#[tokio::test]
async fn a_gateway_gets_one_frame_for_a_batch_and_a_second_one_only_for_the_failures() {
    let bench = Bench::new();
    let ids: Vec<_> = (0..100)
        .map(|serial| bench.client(serial, &format!("u{serial}"), "web"))
        .collect();
    bench.view.catch_up();
    let pushes: Vec<_> = (0..100)
        .map(|user| to_user(&format!("u{user}"), "m"))
        .collect();
    assert!(bench.router.push(&pushes).await.iter().all(Result::is_ok));
    assert_eq!((bench.frames(), bench.linearized()), (vec![100], 0));

    bench.view.unregister(ids[7]);
    bench.sockets.open.lock().unwrap().remove(&7);
    bench.view.departed.set_notified(ids[7], 0);
    bench.client(107, "u7", "web");
    let pushed = bench.router.push(&pushes).await;
    assert_eq!(
        statuses(pushed[7].as_ref().unwrap()),
        [(107, TargetStatus::Written)]
    );
    assert_eq!((bench.frames(), bench.linearized()), (vec![100, 100, 1], 1));
}

#[tokio::test]
async fn pushes_that_wait_for_different_clients_share_no_frame() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.client(2, "b", "web");
    bench.view.catch_up();
    let asking = |user: &str| {
        let message = Message {
            id: user.into(),
            ack: Ack::Client,
            ..Message::default()
        };
        PushRequest::new(Target::User(user.into()), message)
    };
    let pushed = bench.router.push(&["b", "a", "a"].map(asking)).await;
    let serials: Vec<_> = pushed
        .iter()
        .map(|pushed| statuses(pushed.as_ref().unwrap())[0].0)
        .collect();
    assert_eq!((serials, bench.frames()), (vec![2, 1, 1], vec![1, 2]));
}

#[tokio::test]
async fn a_retry_keeps_the_order_of_all_pushes_to_its_user() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.view.catch_up();
    bench.client(2, "a", "phone");
    let to_phone = PushRequest {
        devices: ["phone".into()].into(),
        is_cached: true,
        ..to_user("a", "second")
    };
    bench
        .router
        .push(&[
            PushRequest {
                is_cached: true,
                ..to_user("a", "first")
            },
            to_phone,
        ])
        .await;
    assert_eq!(
        bench.sent(),
        [
            (1, "first".into()),
            (2, "first".into()),
            (2, "second".into())
        ]
    );
}

#[tokio::test]
async fn a_user_with_too_many_connections_fails_no_other_push_of_the_batch() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.client(2, "b", "web");
    bench.view.catch_up();
    *bench.view.crowded.lock().unwrap() = Some("crowd");
    let pushed = bench
        .router
        .push(&["a", "crowd", "b"].map(|user| to_user(user, user)))
        .await;
    assert_eq!(pushed[1], Err(FreshnessError::TooMany.into()));
    assert_eq!(bench.sent(), [(1, "a".into()), (2, "b".into())]);
}
