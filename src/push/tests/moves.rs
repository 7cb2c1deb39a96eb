//! Pushes that could lose track of a client that moves.

use super::*;

const OFFLINE: PushResult = Err(PushRefused::Offline {
    as_of: 3,
    queued: 0,
    is_stale: false,
});

#[tokio::test]
async fn the_sender_is_told_of_a_client_that_moves_too_often() {
    let bench = Bench::new();
    bench.leaves(bench.client(1, "a", "web"));
    bench.view.catch_up();
    let moved = |serial| {
        (
            serial,
            DetachedStatus::Moved(ConnectionId {
                epoch: bench.here,
                serial: serial + 1,
            }),
        )
    };
    bench.sockets.away.lock().unwrap().extend((1..9).map(moved));
    let waiting = bench
        .reach_detached(
            &PushRequest {
                may_wait: true,
                ..to_user("a", "m-1")
            },
            OFFLINE,
        )
        .await;
    assert_eq!(
        waiting,
        Err(PushRefused::Unreached {
            gateways: vec!["here".into()]
        })
    );
    bench.view.departed.set_notified(
        ConnectionId {
            epoch: bench.here,
            serial: 1,
        },
        Revision::MAX,
    );
    let passing = bench.reach_detached(&to_user("a", "m-2"), OFFLINE).await;
    assert_eq!(
        passing,
        Err(PushRefused::Offline {
            as_of: 3,
            queued: 0,
            is_stale: true
        })
    );
}

#[tokio::test]
async fn a_message_follows_a_client_whose_old_gateway_has_ended_meanwhile() {
    let bench = Bench::new();
    let (id, reason) = (
        ConnectionId {
            epoch: 99,
            serial: 1,
        },
        Reason::Drained,
    );
    let ended = switchboard_directory::Event::Closed {
        id,
        user: "a".into(),
        gateway: "old".into(),
        granted: 1,
        reason,
        last: true,
    };
    bench.view.departed.note(3, &[ended]);
    bench.leaves(bench.client(1, "b", "web"));
    bench.client(2, "a", "web");
    bench.view.catch_up();
    let pushed = bench
        .reach_detached(&to_user("a", "m-1"), OFFLINE)
        .await
        .unwrap();
    assert_eq!(statuses(&pushed), [(2, TargetStatus::Written)]);
}

#[tokio::test]
async fn the_known_past_of_a_client_counts_as_no_moves() {
    let bench = Bench::new();
    (1..9).for_each(|serial| bench.leaves(bench.client(serial, "a", "web")));
    bench.client(9, "a", "web");
    bench.view.catch_up();
    let moved = |serial| {
        (
            serial,
            DetachedStatus::Moved(ConnectionId {
                epoch: bench.here,
                serial: serial + 1,
            }),
        )
    };
    bench.sockets.away.lock().unwrap().extend((1..9).map(moved));
    let pushed = bench
        .push(PushRequest {
            may_wait: true,
            ..to_user("a", "m-1")
        })
        .await
        .unwrap();
    assert_eq!(
        (statuses(&pushed), pushed.is_stale),
        (vec![(9, TargetStatus::Written)], false)
    );
}

#[tokio::test]
async fn a_key_that_the_next_gateway_knows_with_another_body_is_refused() {
    let bench = Bench::new();
    bench.leaves(bench.client(1, "a", "web"));
    let next = bench.client(2, "a", "web");
    bench.view.catch_up();
    bench
        .sockets
        .away
        .lock()
        .unwrap()
        .insert(1, DetachedStatus::Moved(next));
    bench.sockets.key_reused_at.lock().unwrap().insert(next);
    let pushed = bench
        .reach_detached(
            &PushRequest {
                may_wait: true,
                ..to_user("a", "m-1")
            },
            OFFLINE,
        )
        .await;
    assert_eq!(
        (pushed, bench.sent()),
        (Err(PushRefused::KeyReused { partly: true }), vec![])
    );
}
