//! Cost of large frames from a client, for which the gateway's read buffer is too small.

use std::time::Duration;

use switchboard_test_kit::exact_cpu_seconds;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::crowd::{arrive, masked};
use super::floors::{Program, connect};
use super::peers::bare::BARE;
use super::processes::Cluster;
use super::table::{Table, Target, median};

const FRAME_BYTES: usize = 32 << 10;
const CLIENTS: usize = 100;
const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_secs(2);

/// Pause between two frames of a client, which stays below the gateway's limits.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let (gateway, address) = (
        cluster.gateway(1, "3s").await,
        format!("{}:8000", cluster.host(90)),
    );
    let bare = Program::start(&[BARE, &address]);
    drop(connect(&address).await);
    let mut ways = Vec::new();
    for (pid, address, query) in [
        (gateway.pid(), &gateway.clients, ""),
        (bare.id(), &address, "&welcome=1&buffer=256"),
        (bare.id(), &address, "&welcome=1&buffer=131072"),
    ] {
        let mut sockets = Vec::new();
        for n in 0..CLIENTS {
            sockets.push(
                arrive(address, 0, &format!("user=u{}-{n}{query}", ways.len()))
                    .await
                    .0,
            );
        }
        ways.push((pid, sockets, Vec::new()));
    }
    for _ in 0..ROUNDS {
        for (pid, sockets, rounds) in &mut ways {
            rounds.push(cpu_us(*pid, sockets).await);
        }
    }
    for (way, name) in [
        (1, "a bare server with a buffer of 256 B"),
        (2, "the same with 128 KiB"),
    ] {
        let beside = Some((name, median(&ways[way].2).0));
        table.line(
            "CPU time to read a frame of 32 KiB",
            "us",
            Target::None,
            median(&ways[0].2).0,
            beside,
        );
    }
}

async fn cpu_us(pid: u32, sockets: &mut [TcpStream]) -> f64 {
    let frame = masked(format!("{:<FRAME_BYTES$}", r#"{"type":"pong"}"#).as_bytes());
    let began = Instant::now();
    let before = exact_cpu_seconds(pid);
    let mut frames = 0.0;
    while began.elapsed() < ROUND {
        for socket in &mut *sockets {
            socket.write_all(&frame).await.expect("the server reads");
            frames += 1.0;
        }
        sleep(PAUSE).await;
    }
    (exact_cpu_seconds(pid) - before) * 1e6 / frames
}
