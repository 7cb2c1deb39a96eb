//! Tests of pushes to sockets.

use switchboard_directory::ConnectionId;
use switchboard_wire::peer::{Ack, Payload, TargetStatus};

use super::*;

pub(super) fn delivery(bench: &Bench, id: &str, data: &str, ack: Ack, serial: u64) -> Delivery {
    let message = Message {
        id: id.into(),
        is_keyed: id.starts_with("m-k-"),
        event: Some("e".into()),
        data: Payload::Json(data.to_owned().into()),
        ack,
        timeout_ms: 2000,
        keep_ms: 0,
        ..Message::default()
    };
    let targets = vec![ConnectionId {
        epoch: bench.epoch,
        serial,
    }];
    Delivery {
        message: Arc::new(message),
        to: Recipients::Connections(targets.into()),
        resolved: 0,
        granted: 0,
    }
}

#[tokio::test]
async fn a_push_is_written_in_order_and_acknowledged_when_the_client_says_so() {
    let bench = Bench::start(|_| {}).await;
    let (mut client, serial) = bench.welcomed("alice").await;
    for seq in 1..=20 {
        let ack = if seq % 2 == 0 {
            Ack::Written
        } else {
            Ack::None
        };
        let statuses = bench
            .deliver(delivery(
                &bench,
                "m-1",
                &format!("{{\"i\":{seq}}}"),
                ack,
                serial,
            ))
            .await;
        assert_eq!(statuses, [TargetStatus::Written]);
    }
    for seq in 1..=20 {
        let push = client.expect("push").await;
        assert_eq!(
            (&push["seq"], &push["data"]["i"], &push["event"]),
            (&seq.into(), &seq.into(), &"e".into())
        );
    }
    let (statuses, ()) = tokio::join!(
        bench.deliver(delivery(&bench, "m-2", "1", Ack::Client, serial)),
        async {
            assert_eq!(client.expect("push").await["ack"], true);
            client.say(r#"{"type":"ack","seq":21}"#).await;
        }
    );
    assert_eq!(statuses, [TargetStatus::Acked]);
}

#[tokio::test]
async fn a_push_for_another_identity_is_gone() {
    let bench = Bench::start(|_| {}).await;
    let (mut client, serial) = bench.welcomed("alice").await;
    let mut wrong = delivery(&bench, "m-1", "1", Ack::Written, serial);
    wrong.to = Recipients::Connections(smallvec::smallvec![
        ConnectionId {
            epoch: bench.epoch + 1,
            serial
        },
        ConnectionId {
            epoch: bench.epoch,
            serial: serial + 1
        },
        ConnectionId {
            epoch: bench.epoch,
            serial
        },
    ]);
    let statuses = bench.deliver(wrong).await;
    assert_eq!(
        statuses,
        [
            TargetStatus::Gone,
            TargetStatus::Gone,
            TargetStatus::Written
        ]
    );
    assert_eq!(client.expect("push").await["seq"], 1);
}

#[tokio::test]
async fn a_keyed_push_is_written_once() {
    let bench = Bench::start(|_| {}).await;
    let (mut client, serial) = bench.welcomed("alice").await;
    for _ in 0..3 {
        let statuses = bench
            .deliver(delivery(&bench, "m-k-1", "1", Ack::Written, serial))
            .await;
        assert_eq!(statuses, [TargetStatus::Written]);
    }
    bench
        .deliver(delivery(&bench, "m-2", "2", Ack::Written, serial))
        .await;
    assert_eq!(client.expect("push").await["id"], "m-k-1");
    assert_eq!(client.expect("push").await["id"], "m-2");
}

#[tokio::test]
async fn a_client_that_does_not_read_is_closed_and_nobody_waits_for_it() {
    let bench = Bench::start(|settings| settings.clients.outbox_messages_max = 4).await;
    let (_slow, serial) = bench.welcomed("slow").await;
    let payload = format!("\"{}\"", "x".repeat(256 << 10));
    let mut statuses = Vec::new();
    for _ in 0..200 {
        statuses = bench
            .deliver(delivery(&bench, "m-1", &payload, Ack::None, serial))
            .await;
        if statuses != [TargetStatus::Written] {
            break;
        }
        tokio::task::yield_now().await;
    }
    assert_eq!(statuses, [TargetStatus::Slow]);
    let statuses = bench
        .deliver(delivery(&bench, "m-1", "1", Ack::None, serial))
        .await;
    assert_eq!(statuses, [TargetStatus::Gone]);
}

#[tokio::test]
async fn a_client_is_not_slow_because_its_task_has_not_run() {
    let bench = Bench::start(|settings| settings.clients.outbox_messages_max = 4).await;
    let (mut client, serial) = bench.welcomed("alice").await;

    // The only thread enters the whole batch before the task of the socket runs.
    let batch = vec![delivery(&bench, "m-1", "1", Ack::None, serial); 50];
    bench.deliveries.deliver(&batch, || (), None).await;

    for seq in 1..=50 {
        assert_eq!(client.expect("push").await["seq"], seq);
    }
}

#[tokio::test]
async fn a_slow_client_is_cut_off_soon_and_unregistered() {
    let bench = Bench::start(|settings| {
        settings.clients.outbox_messages_max = 4;
        settings.clients.close_wait = Duration::from_millis(50);
    })
    .await;
    let (_slow, serial) = bench.welcomed("slow").await;
    let payload = format!("\"{}\"", "x".repeat(256 << 10));
    while bench
        .deliver(delivery(&bench, "m-1", &payload, Ack::None, serial))
        .await
        == [TargetStatus::Written]
    {
        tokio::task::yield_now().await;
    }
    bench.held(0).await;
    tokio::time::timeout(
        patience(),
        bench.driver.admission.connection_limit.all_closed(),
    )
    .await
    .unwrap();
    assert_eq!(bench.driver.peers.connection_context.outbox_bytes(), 0);
}
