//! Pushes of one sender, whose results come late or call for a second attempt.

use tokio::time::Instant;

use super::*;

/// Carries out a sequence, and returns the result of each push with the time that it took.
async fn carry_out(bench: &Bench, pushes: Vec<PushRequest>) -> Vec<(Duration, PushResult)> {
    let sequence = Sequence::default();
    for (tag, push) in pushes.into_iter().enumerate() {
        sequence.add(tag, push);
    }

    let began = Instant::now();
    let results = Mutex::new(BTreeMap::new());
    let collect = |run: RunResults<'_>| {
        let timed = run
            .into_iter()
            .map(|push| (push.tag, (began.elapsed(), push.result)));
        results.lock().unwrap().extend(timed);
    };
    bench.router.push_sequence(&sequence, &collect).await;
    results.into_inner().unwrap().into_values().collect()
}

fn sent_to(bench: &Bench, serial: u64) -> Vec<String> {
    let own = bench.sent().into_iter().filter(|(to, _)| *to == serial);
    own.map(|(_, id)| id).collect()
}

#[tokio::test(start_paused = true)]
async fn a_late_result_delays_no_other_push_and_no_other_result() {
    let bench = Bench::new();
    bench.client(1, "slow", "web");
    bench.client(2, "quick", "web");
    bench.view.catch_up();
    *bench.sockets.late.lock().unwrap() = Some(1);

    let push = |n: usize| to_user(["slow", "quick"][n % 2], &n.to_string());
    let results = carry_out(&bench, (0..3000).map(push).collect()).await;

    let ids: Vec<_> = bench.sent().into_iter().map(|(_, id)| id).collect();
    assert_eq!(ids, (0..3000).map(|n| n.to_string()).collect::<Vec<_>>());
    for (n, (took, result)) in results.into_iter().enumerate() {
        assert_eq!((took.as_secs(), result.is_ok()), (1 - n as u64 % 2, true));
    }
}

#[tokio::test(start_paused = true)]
async fn pushes_that_find_nobody_share_one_read_before_any_later_push_leaves() {
    let bench = Bench::new();
    bench.client(1, "known", "web");
    bench.view.catch_up();
    bench.client(2, "new", "web");

    let users = ["new", "absent", "known", "absent", "new"];
    let results = carry_out(&bench, users.map(|user| to_user(user, user)).into()).await;

    let serials: Vec<_> = bench.sent().into_iter().map(|(to, _)| to).collect();
    assert_eq!((serials, bench.linearized()), (vec![2, 1, 2], 1));
    assert!(matches!(results[3].1, Err(PushRefused::Offline { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_burst_to_different_users_shares_a_frame_and_passes_no_push_that_goes_alone() {
    let bench = Bench::new();
    let users: Vec<_> = (0..64).map(|n| n.to_string()).collect();
    for (serial, user) in (1..).zip(&users) {
        bench.client(serial, user, "web");
    }
    bench.view.catch_up();

    let mut pushes: Vec<_> = users.iter().map(|user| to_user(user, user)).collect();
    Arc::make_mut(&mut pushes[40].message).ack = Ack::Client;
    carry_out(&bench, pushes).await;

    let ids: Vec<_> = bench.sent().into_iter().map(|(_, id)| id).collect();
    assert_eq!(ids, users);
    assert_eq!(bench.frames(), [40, 1, 23]);
}

#[tokio::test(start_paused = true)]
async fn a_second_attempt_waits_for_no_slow_push_of_its_frame() {
    let (bench, _) = after_a_move();
    *bench.sockets.late.lock().unwrap() = Some(3);

    let results = carry_out(&bench, vec![to_user("other", "1"), to_user("moved", "2")]).await;

    assert_eq!(bench.frames()[0], 2);
    assert_eq!(sent_to(&bench, 4), ["2"]);
    assert_eq!([results[0].0.as_secs(), results[1].0.as_secs()], [1, 0]);
}

/// Bench whose view still shows the connection 1 of a user who has moved to the connection 4.
fn after_a_move() -> (Bench, ConnectionId) {
    let bench = Bench::new();
    let old = bench.client(1, "moved", "web");
    bench.client(3, "other", "web");
    bench.view.catch_up();

    bench.leaves(old);
    *bench.sockets.late.lock().unwrap() = Some(1);
    let new = bench.client(4, "moved", "web");
    (bench, new)
}

#[tokio::test(start_paused = true)]
async fn second_attempts_keep_their_order_beside_pushes_to_others() {
    let (bench, _) = after_a_move();
    let pushes = [("moved", "1"), ("other", "2"), ("moved", "3")];
    carry_out(&bench, pushes.map(|(user, id)| to_user(user, id)).into()).await;

    assert_eq!(sent_to(&bench, 4), ["1", "3"]);
}

#[tokio::test(start_paused = true)]
async fn a_second_attempt_fails_where_a_later_push_may_have_arrived() {
    for is_broadcast in [false, true] {
        let (bench, new) = after_a_move();
        let later = if is_broadcast {
            Target::All
        } else {
            Target::Connection(new)
        };
        let mut pushes = vec![to_user("moved", "first"), request(later, "second")];
        // In one burst, the read for the second push would find the receiver of the first one, too.
        Arc::make_mut(&mut pushes[1].message).timeout_ms += 1;
        let results = carry_out(&bench, pushes).await;

        assert!(!sent_to(&bench, 4).contains(&String::from("first")));
        let report = results[0].1.as_ref().unwrap();
        assert_eq!(statuses(report), [(4, TargetStatus::Unreachable)]);
    }
}

#[test]
fn a_later_run_of_a_burst_rules_out_the_second_attempt_of_an_earlier_one() {
    let sequence = Sequence::default();
    let first = sequence.begin_runs(2);
    let second = first.nth(1);
    let id = ConnectionId {
        epoch: 1,
        serial: 1,
    };
    let mut message = to_user("ann", "2").message;
    Arc::make_mut(&mut message).order = Some(second.order());
    let delivery = Delivery {
        message,
        to: Recipients::Connections([id].into()),
        resolved: 0,
        granted: 0,
    };

    first.join_line(id.epoch, &[delivery]);

    assert!(!first.may_reach(Some(id)) && !first.may_reach(None));
    assert!(second.may_reach(Some(id)));
}
