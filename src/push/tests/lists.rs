//! Pushes of one message to a list of users.

use super::*;

fn list(users: &[&str]) -> Vec<PushRequest> {
    let first = to_user("", "m");
    users
        .iter()
        .map(|user| PushRequest {
            target: Target::User((*user).into()),
            ..first.clone()
        })
        .collect()
}

#[tokio::test]
async fn a_gateway_gets_one_message_for_all_users_of_a_list() {
    let bench = Bench::new();
    for (serial, user) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        bench.client(serial, user, "web");
    }
    bench.view.catch_up();
    let pushed = bench.router.push(&list(&["c", "a", "b"])).await;
    let serials = |pushed: &Result<PushReport, PushRefused>| {
        let statuses = statuses(pushed.as_ref().unwrap());
        assert!(
            statuses
                .iter()
                .all(|(_, status)| *status == TargetStatus::Written)
        );
        statuses
            .into_iter()
            .map(|(serial, _)| serial)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        pushed.iter().map(serials).collect::<Vec<_>>(),
        [vec![4], vec![1, 2], vec![3]]
    );
    assert_eq!(
        (*bench.sockets.taken.lock().unwrap(), bench.linearized()),
        (1, 0)
    );
}

#[tokio::test]
async fn whoever_of_a_list_is_not_known_is_looked_for_once_and_never_called_offline_without() {
    let bench = Bench::new();
    let old = bench.client(1, "moved", "web");
    bench.client(2, "there", "web");
    bench.view.catch_up();
    bench.leaves(old);
    bench.client(3, "moved", "web");
    let users = ["there", "moved", "nobody"];
    *bench.view.no_quorum.lock().unwrap() = true;
    let pushed = bench.router.push(&list(&users)).await;
    assert_eq!(
        statuses(pushed[0].as_ref().unwrap()),
        [(2, TargetStatus::Written)]
    );
    for unknown in &pushed[1..] {
        assert_eq!(
            *unknown,
            Err(PushRefused::Unavailable(FreshnessError::NoQuorum))
        );
    }
    *bench.view.no_quorum.lock().unwrap() = false;
    let pushed = bench.router.push(&list(&users)).await;
    assert_eq!(
        statuses(pushed[0].as_ref().unwrap()),
        [(2, TargetStatus::Written)]
    );
    assert_eq!(
        statuses(pushed[1].as_ref().unwrap()),
        [(3, TargetStatus::Written)]
    );
    assert!(matches!(pushed[2], Err(PushRefused::Offline { .. })));
    assert_eq!(bench.sent().len(), 3, "each push reaches a connection once");
}

#[tokio::test]
async fn a_key_that_came_with_another_body_refuses_the_message() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.view.catch_up();
    *bench.sockets.key_reused.lock().unwrap() = true;
    let refused = Err(PushRefused::KeyReused { partly: false });
    assert_eq!(bench.push(to_user("a", "m")).await, refused);
    assert_eq!(bench.push(request(Target::All, "m")).await, refused);
    assert_eq!(bench.router.push(&list(&["a", "b"])).await[0], refused);
    assert_eq!(bench.sent(), []);
}
