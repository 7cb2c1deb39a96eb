//! Registrations with `newest_wins` that wait behind a partition, while a newer one is granted.

use std::time::Duration;

use switchboard_client::{Claim, ClaimError, Error, Registry};

use crate::harness::{Cluster, LaggingLink, Socket, eventually, let_pass};

/// Age from which a registration displaces nobody, with a margin. Only time makes one late.
const LATE: Duration = Duration::from_millis(2500);

/// Lease that outlasts the partition, so that the requests of its time still count afterwards.
const LEASE: Duration = Duration::from_secs(60);

async fn until_late() {
    let_pass(LATE, "the waiting registrations become late").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_socket_at_a_gateway_that_was_cut_off_leaves_the_newer_one_alone() {
    let mut cluster = Cluster::found(1);
    let link = cluster.start_node_behind_link().await;
    cluster
        .start_gateway_with(
            "gw-1",
            &[
                "--directory",
                &link.address,
                "--policy=newest_wins",
                "--lease=60s",
            ],
        )
        .await;
    cluster
        .start_gateway_with("gw-2", &["--policy=newest_wins"])
        .await;
    cluster.wait_ready().await;
    cluster.connect("gw-1", "witness").await;

    link.cut_off("gw-1");
    let mut abandoned = Socket::open(cluster.gateway("gw-1"), "/ws?user=charger").await;
    let mut lonely = Socket::open(cluster.gateway("gw-1"), "/ws?user=meter").await;
    let mut newer = cluster.connect("gw-2", "charger").await;
    until_late().await;
    link.heal();

    let goodbye = abandoned.expect_close(4100).await;
    assert_eq!(goodbye["reconnect"], true, "{goodbye}");
    lonely.welcome().await;

    let _newest = eventually("a client that reconnects takes over", async || {
        let mut socket = Socket::open(cluster.gateway("gw-1"), "/ws?user=charger").await;
        socket.try_welcome().await.then_some(socket)
    })
    .await;
    newer.expect_close(4004).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_of_a_process_that_was_cut_off_leaves_the_newer_owner_alone() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").address("api");
    let link = LaggingLink::to(api.to_owned(), Duration::ZERO).await;
    let start = |api: &str| Registry::builder(api).lease(LEASE).start().unwrap();
    let cut_off = start(&link.address);
    let other = start(api);
    let _witness = cut_off.claim("witness").await.unwrap();
    let claim = Claim::new("cart").newest_wins();

    link.cut_off("");
    let (late, newer) = tokio::join!(biased; cut_off.claim(claim.clone()), async {
        let newer = other.claim(claim.clone()).await.unwrap();
        until_late().await;
        link.heal();
        newer
    });

    assert!(
        matches!(late, Err(ClaimError::Failed(Error::Unavailable { .. }))),
        "{late:?}"
    );
    assert!(newer.may_serve());
    let (newest, ()) = tokio::join!(cut_off.claim_when_free(claim), async move {
        newer.lost().await;
    });
    assert!(newest.unwrap().may_serve());
}
