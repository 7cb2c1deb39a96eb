//! Tests of draining: clients are told to leave, and served until they do.

use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{DrainPlan, Handover, Per, Policy};
use switchboard_wire::close::CloseCode;
use switchboard_wire::peer::{Ack, TargetStatus};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Bench;
use super::deliver::delivery;
use super::raw::{CLOSE, RawClient};
use crate::drain;

fn plan(rate_per_s: u32, deadline: Duration) -> DrainPlan {
    let deadline_ms = deadline.as_millis().try_into().unwrap();
    DrainPlan {
        rate_per_s,
        deadline_ms,
        jitter_ms: 0,
        redirect_to: Vec::new(),
    }
}

const LONG: Duration = Duration::from_secs(600);

impl Bench {
    async fn pushed(&self, serial: u64) -> Vec<TargetStatus> {
        self.deliver(delivery(self, "m-1", "1", Ack::Written, serial))
            .await
    }

    /// Drains the gateway while another one is available.
    fn drain(&self, plan: DrainPlan) -> JoinSet<bool> {
        self.driver
            .replica()
            .load_gateway(1, "gw-2", "ws://gw-2/ws");
        let mut draining = JoinSet::new();
        let driver = Arc::clone(&self.driver);
        draining.spawn(async move { drain::drain_clients(&driver, &plan).await });
        draining
    }
}

#[tokio::test]
async fn a_drained_client_is_served_beside_a_new_connection_of_its_user_and_device() {
    let bench = Bench::start(|settings| settings.clients.drain_grace = LONG).await;
    let elsewhere = bench.world.open_session_of("gw-2", 1);
    let (mut client, serial) = bench.welcomed("alice").await;
    let mut draining = bench.drain(plan(0, LONG));
    let goodbye = client.expect("goodbye").await;
    assert_eq!(
        (&goodbye["code"], &goodbye["reconnect"]),
        (&4200.into(), &true.into()),
        "{goodbye}"
    );
    assert_eq!(goodbye["redirect"], "ws://gw-2/ws");

    assert_eq!(bench.pushed(serial).await, [TargetStatus::Written]);
    client.expect("push").await;
    client.say(r#"{"type":"what","id":1}"#).await;
    assert_eq!(client.expect("error").await["re"], 1, "its frames are read");
    bench.held(1).await;

    bench
        .world
        .register_elsewhere(elsewhere, 1, "alice", Policy::multi(16));
    assert_eq!(bench.pushed(serial).await, [TargetStatus::Written]);
    client.expect("push").await;

    client.send(CLOSE, &1000_u16.to_be_bytes()).await;
    assert_eq!(client.frame().await.unwrap().0, CLOSE);
    assert!(
        draining.join_next().await.unwrap().unwrap(),
        "all have left"
    );
    bench.held(1).await;
}

#[tokio::test]
async fn one_that_does_not_leave_is_closed_when_its_grace_is_over() {
    let bench =
        Bench::start(|settings| settings.clients.drain_grace = Duration::from_millis(50)).await;
    let (mut client, _) = bench.welcomed("alice").await;
    let mut draining = bench.drain(plan(0, LONG));
    client.expect("goodbye").await;
    let close = client.frame().await.unwrap();
    assert_eq!(
        (close.0, &close.1[..2]),
        (CLOSE, &4200_u16.to_be_bytes()[..])
    );
    bench.held(0).await;
    drop(client);
    assert!(
        draining.join_next().await.unwrap().unwrap(),
        "all have left"
    );
}

#[tokio::test]
async fn without_another_gateway_nobody_is_kept() {
    let bench = Bench::start(|settings| settings.clients.drain_grace = LONG).await;
    let (mut client, _) = bench.welcomed("alice").await;
    let driver = Arc::clone(&bench.driver);
    let mut draining = JoinSet::new();
    draining.spawn(async move { drain::drain_clients(&driver, &plan(0, LONG)).await });
    assert_eq!(client.expect_end(4200).await["reconnect"], true);
    drop(client);
    assert!(
        draining.join_next().await.unwrap().unwrap(),
        "all have left"
    );
    bench.held(0).await;
}

#[tokio::test]
async fn clients_are_told_at_the_pace_that_was_asked_for() {
    let bench = Bench::start(|settings| settings.policy = Policy::multi(100)).await;
    let mut clients = Vec::new();
    for _ in 0..12 {
        clients.push(bench.welcomed("alice").await.0);
    }
    let began = Instant::now();
    let _draining = bench.drain(plan(20, LONG));
    for client in &mut clients {
        client.expect("goodbye").await;
    }
    let least = Duration::from_millis(11 * 1000 / 20);
    assert!(
        began.elapsed() >= least,
        "the last of 12 at 20 a second was told after {:?}",
        began.elapsed()
    );
}

#[tokio::test]
async fn the_deadline_closes_those_that_are_left_and_an_end_of_the_drain_lets_clients_in() {
    let bench = Bench::start(|settings| settings.clients.drain_grace = LONG).await;
    let (mut told, _) = bench.welcomed("alice").await;
    let mut draining = bench.drain(plan(0, Duration::from_millis(300)));
    told.expect("goodbye").await;
    let (_, head) = RawClient::ask(bench.address, "/ws?user=bob", "").await;
    assert!(
        head.starts_with("HTTP/1.1 503 ")
            && head.to_ascii_lowercase().contains("\r\nretry-after: "),
        "{head}"
    );
    assert!(
        !draining.join_next().await.unwrap().unwrap(),
        "not all have left"
    );
    bench.driver.admission.close_all(CloseCode::Restart);
    assert_eq!(told.expect_end(4203).await["reconnect"], true);
    bench.held(0).await;
    bench.driver.admission.take_clients_again();
    bench.welcomed("bob").await;
}

#[tokio::test]
async fn one_that_is_told_to_leave_and_finds_its_place_elsewhere_is_not_told_to_stay_away() {
    let newest = Policy::NewestWins {
        per: Per::User,
        handover: Handover::Wait,
    };
    let bench = Bench::start(|settings| {
        settings.clients.drain_grace = LONG;
        settings.policy = newest;
    })
    .await;
    let elsewhere = bench.world.open_session_of("gw-2", 1);
    let (mut client, _) = bench.welcomed("alice").await;
    let _draining = bench.drain(plan(0, LONG));
    client.expect("goodbye").await;
    bench
        .world
        .register_elsewhere(elsewhere, 1, "alice", newest);
    let close = client.frame().await.unwrap();
    assert_eq!(
        (close.0, &close.1[..2]),
        (CLOSE, &4200_u16.to_be_bytes()[..]),
        "4004 would keep it away"
    );
    let owner = bench
        .world
        .read(|directory| directory.connections_of("alice")[0].id.epoch);
    assert_eq!(owner, elsewhere, "the place was handed over");
}
