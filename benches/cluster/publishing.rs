//! Latency of messages between clients: 20 clients at two gateways each publish 20 times a second
//! to one topic, as the cursors of a shared document do.

use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use switchboard_test_kit::Socket;
use tokio::time::{Instant, interval_at, sleep_until};

use super::crowd::PATIENCE;
use super::floors::{self, Program};
use super::processes::{Cluster, Process, program};
use super::table::{Table, Target, Times};

const CLIENTS: usize = 20;
const EVERY: Duration = Duration::from_millis(50);
const MESSAGES_OF_CLIENT: usize = 200;
const SECRET: &str = "a secret of the benchmark that is long enough";

/// Text of a frame before the time at which it was published.
const BEFORE_TIME: &str = "\"at_us\":";

async fn connect(gateway: &Process, n: usize) -> Socket {
    let words = [
        "token",
        "mint",
        "--secret",
        SECRET,
        "--topic=doc",
        "--publish=doc",
        &format!("--user=u-{n}"),
    ];
    let token = Command::new(program())
        .args(words)
        .output()
        .expect("the program runs")
        .stdout;
    let path = format!("/ws?token={}", String::from_utf8_lossy(&token).trim());
    let mut socket = Socket::open(&gateway.clients, &path, PATIENCE)
        .await
        .expect("an upgrade");
    assert!(socket.text().await.expect("a frame").contains("welcome"));
    socket
}

/// Publishes the messages of one client, and returns the latencies of those that it gets.
async fn take_part(mut socket: Socket, start: Instant, is_volatile: bool) -> Times {
    let (mut ticks, mut times) = (
        interval_at(start + EVERY.mul_f64(fastrand::f64()), EVERY),
        Times::default(),
    );
    let (mut sent, end) = (0, start + EVERY * (MESSAGES_OF_CLIENT as u32 + 20));
    loop {
        tokio::select! {
            _ = ticks.tick(), if sent < MESSAGES_OF_CLIENT => {
                let data = json!({ "at_us": start.elapsed().as_micros(), "x": 512, "y": 384 });
                let frame = json!({ "type": "publish", "topic": "doc", "event": "cursor", "data": data, "volatile": is_volatile });
                socket.send(&frame).await.expect("the gateway reads");
                sent += 1;
            }
            text = socket.text() => {
                let text = text.expect("the socket stays open");
                let at_us = text.split_once(BEFORE_TIME).and_then(|(_, rest)| rest.split_once(',')?.0.parse().ok());
                if let Some(at_us) = at_us {
                    times.push(start.elapsed() - Duration::from_micros(at_us));
                }
            }
            () = sleep_until(end) => return times,
        }
    }
}

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let secret = cluster.dir().join("token-secret");
    std::fs::write(&secret, SECRET).expect("the folder takes a file");
    let flags = ["--client-token-hmac-secret-file", &secret.to_string_lossy()];
    let gateways = [
        cluster.gateway_with(1, "3s", &flags).await,
        cluster.gateway_with(2, "3s", &flags).await,
    ];
    let address = format!("{}:9000", cluster.host(99));
    let _echo = Program::start(&[floors::ECHO, &address]);
    let rate = CLIENTS as f64 / EVERY.as_secs_f64();
    let mut floor = floors::ping_pong(&address, CLIENTS, Some(rate), Duration::from_secs(5)).await;
    for (kind, is_volatile) in [("volatile message", true), ("message", false)] {
        let sockets = join_all((0..CLIENTS).map(|n| connect(&gateways[n % 2], n))).await;
        let (start, mut all) = (Instant::now(), Times::default());
        let parts = sockets
            .into_iter()
            .map(|socket| take_part(socket, start, is_volatile));
        join_all(parts)
            .await
            .into_iter()
            .for_each(|times| all.extend(times));
        for (name, share, target) in [
            ("p50", 0.5, Target::None),
            ("p99", 0.99, Target::AtMost(20.0)),
        ] {
            let beside = Some(("round trip of a packet", floor.percentile_ms(share)));
            table.line(
                &format!("{kind} of a client to 19 others, {name}"),
                "ms",
                target,
                all.percentile_ms(share),
                beside,
            );
        }
        let lost = CLIENTS * (CLIENTS - 1) * MESSAGES_OF_CLIENT - all.len();
        table.line(
            "... copies that did not arrive",
            "count",
            Target::AtMost(0.0),
            lost as f64,
            None,
        );
    }
}
