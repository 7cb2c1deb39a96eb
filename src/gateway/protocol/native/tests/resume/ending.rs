//! Tests of gateways that shut down, and of the clients that they drain.

use switchboard_deadline::Deadline;
use switchboard_directory::DrainPlan;
use tokio::time::timeout;

use super::*;
use crate::drain;

/// Time in which a gateway shuts down if it waits for no client.
const MOMENT: Duration = Duration::from_millis(300);

/// Drains the gateway as a process does that shuts down, while another gateway is available.
fn end(bench: &Bench) -> JoinSet<()> {
    bench.driver.replica().load_shutdown();
    let driver = Arc::clone(&bench.driver);
    let deadline = Deadline::after(Duration::from_secs(600));
    let plan = DrainPlan {
        rate_per_s: 0,
        deadline_ms: 600_000,
        jitter_ms: 0,
        redirect_to: Vec::new(),
    };
    let mut ending = JoinSet::new();
    ending.spawn(async move { drain::drain_for_shutdown(&driver, &plan, deadline).await });
    ending
}

#[tokio::test]
async fn a_gateway_that_ends_waits_until_its_last_client_has_resumed_elsewhere() {
    let bench = Bench::start(|_| {}).await;
    let elsewhere = bench.world.open_session_of("gw-2", 1);
    let (mut known, _) = bench.come("device=web").await;
    let mut ending = end(&bench);
    known.client.expect("goodbye").await;
    bench.say(&known, "a").await;
    assert!(
        bench.asks_for(&known).await,
        "its new gateway looks whether it can resume"
    );
    bench
        .world
        .register_elsewhere(elsewhere, 1, "alice", Policy::multi(16));
    known.heard().await;
    known.client.send(CLOSE, &4200_u16.to_be_bytes()).await;
    assert_eq!(known.client.frame().await.unwrap().0, CLOSE);
    bench.driver.admission.connection_limit.all_closed().await;
    assert!(
        timeout(MOMENT, ending.join_next()).await.is_err(),
        "its replay buffer was not fetched yet"
    );
    let missed = bench.hand_over(&known, "gw-2", 1, 0).await;
    assert_eq!((missed.complete, missed.tails.len()), (true, 1));
    let ended = timeout(patience(), ending.join_all()).await;
    assert!(ended.is_ok(), "nobody is left to wait for");
}

#[tokio::test]
async fn a_gateway_that_ends_does_not_wait_when_its_clients_have_nowhere_to_go() {
    for loses_directory in [false, true] {
        let bench =
            Bench::start(|settings| settings.clients.drain_grace = Duration::from_secs(600)).await;
        let (mut known, _) = bench.come("device=web").await;
        let ending = end(&bench);
        known.client.expect("goodbye").await;
        if loses_directory {
            bench.driver.peers.lease.lose();
        } else {
            bench.driver.replica().load_nothing();
        }
        assert_eq!(
            known.client.frame().await.unwrap().0,
            CLOSE,
            "loses its directory: {loses_directory}"
        );
        drop(known);
        let ended = timeout(patience(), ending.join_all()).await;
        assert!(
            ended.is_ok(),
            "it does not wait for the end of the resume window"
        );
    }
}
