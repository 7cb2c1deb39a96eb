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
        let timed = run.results.into_iter().map(|one| (began.elapsed(), one));
        let mut results = results.lock().unwrap();
        results.extend(run.tags.iter().copied().zip(timed));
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
        let pushes = vec![to_user("moved", "first"), request(later, "second")];
        let results = carry_out(&bench, pushes).await;

        assert!(!sent_to(&bench, 4).contains(&String::from("first")));
        let report = results[0].1.as_ref().unwrap();
        assert_eq!(statuses(report), [(4, TargetStatus::Unreachable)]);
    }
}
