//! Takeover of a user by another gateway: time until the newcomer's welcome, if only one of both
//! may be served.

use std::time::Duration;

use switchboard_test_kit::Socket;
use tokio::time::{Instant, timeout};

use super::floors::connect;
use super::processes::{Cluster, load};
use super::table::{Table, Target, Times};

/// Number of measured moves, and of moves before the measurement.
const MOVES: usize = 500;
const WARM_UP: usize = 20;

const PATIENCE: Duration = Duration::from_secs(10);

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let flags = ["--policy", "newest_wins"];
    let gateways = [
        cluster.gateway_with(1, "3s", &flags).await,
        cluster.gateway_with(2, "3s", &flags).await,
    ];
    let (mut fresh, mut moved, mut there) = (Times::default(), Times::default(), None);
    for n in 0..WARM_UP + MOVES {
        let clients = &gateways[n % 2].clients;
        let (_socket, first) = welcome(clients, &format!("fresh-{n}")).await;
        let (socket, took) = welcome(clients, "moves").await;
        if n >= WARM_UP {
            fresh.push(first);
            moved.push(took);
        }
        // The gateway has closed the previous socket.
        there = Some(socket);
    }
    drop(there);
    println!("  load {}", load());
    for (share, name) in [(0.5, "median"), (0.99, "p99")] {
        let (moved, fresh) = (moved.percentile_ms(share), fresh.percentile_ms(share));
        let beside = Some(("a user who was offline", fresh));
        table.line(
            &format!("takeover by another gateway, handover wait, {name}"),
            "ms",
            Target::None,
            moved,
            beside,
        );
    }
}

/// Connects a user and waits for its welcome.
async fn welcome(clients: &str, user: &str) -> (Socket, Duration) {
    let began = Instant::now();
    let stream = connect(clients).await;
    let opened = Socket::open_on(stream, clients, &format!("/ws?user={user}"), &[]).await;
    let mut socket = opened.expect("an upgrade");
    let welcome = timeout(PATIENCE, async {
        loop {
            match socket.text().await {
                Ok(text) if text.contains("\"type\":\"welcome\"") => return,
                Ok(_) => {}
                Err(close) => panic!("{user} gets no welcome: {close:?}"),
            }
        }
    });
    welcome.await.expect("a welcome in time");
    (socket, began.elapsed())
}
