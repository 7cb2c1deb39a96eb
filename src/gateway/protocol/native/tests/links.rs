//! Tests of slow networks, and of clients that send nothing but pongs.

use switchboard_wire::peer::Ack;

use super::deliver::delivery;
use super::*;

async fn impatient() -> Bench {
    Bench::start(|settings| {
        settings.clients.heartbeat = Duration::from_millis(400);
        settings.clients.pong_timeout = Duration::from_millis(800);
        settings.clients.write_stall = Duration::from_millis(1000);
    })
    .await
}

#[tokio::test]
async fn a_long_message_arrives_however_slowly_its_client_takes_it() {
    let bench = impatient().await;
    let mut client = RawClient::open_narrow(bench.address, "/ws?user=slow").await;
    client.expect("welcome").await;
    let payload = format!("\"{}\"", "x".repeat(3 << 20));
    let began = tokio::time::Instant::now();
    let (statuses, bytes) = tokio::join!(
        bench.deliver(delivery(&bench, "m-1", &payload, Ack::None, 1)),
        client.trickle(3 << 20, 32 << 10, Duration::from_millis(30))
    );
    assert_eq!(statuses, [TargetStatus::Written]);
    assert!(
        bytes >= 3 << 20 && began.elapsed() > Duration::from_millis(1800),
        "{bytes} after {:?}",
        began.elapsed()
    );
    bench.held(1).await;
}

#[tokio::test]
async fn a_client_that_takes_nothing_is_closed_in_the_middle_of_a_message() {
    let bench = impatient().await;
    let (_silent, serial) = bench.welcomed("silent").await;
    let payload = format!("\"{}\"", "x".repeat(8 << 20));
    assert_eq!(
        bench
            .deliver(delivery(&bench, "m-1", &payload, Ack::None, serial))
            .await,
        [TargetStatus::Written]
    );
    bench.held(0).await;
}

#[tokio::test]
async fn a_client_that_only_answers_control_pings_stays() {
    let bench = impatient().await;
    let (mut client, _) = bench.welcomed("listener").await;
    let mut pings = 0;
    let mut controls = 0;
    while pings < 6 {
        match client.frame().await.unwrap() {
            (PING, payload) => {
                controls += 1;
                client.send(PONG, &payload).await;
            }
            (TEXT, _) => pings += 1,
            other => panic!("{other:?}"),
        }
    }
    assert!(controls >= 5, "{controls} for {pings} heartbeats");
    bench.held(1).await;
}
