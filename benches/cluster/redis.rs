//! Redis as a peer: `appendfsync always`, one durable copy. Skipped if Redis is
//! not installed.

use std::path::Path;
use std::time::Duration;

use switchboard_test_kit::RedisServer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::floors::connect;

/// Starts Redis; `None` if there is no `redis-server`.
pub(crate) async fn start(host: &str, dir: &Path) -> Option<RedisServer> {
    let lines = "appendonly yes\nappendfsync always\nauto-aof-rewrite-percentage 0";
    RedisServer::start(dir, Some(&address(host)), lines).await
}

/// Address of a Redis on this host.
pub(crate) fn address(host: &str) -> String {
    format!("{host}:6390")
}

/// Measures `SET` commands per second, with `depth` of them in flight on each connection.
pub(crate) async fn sets(
    address: &str,
    connections: usize,
    depth: usize,
    value_bytes: usize,
    time: Duration,
) -> f64 {
    let began = Instant::now();
    let callers: Vec<_> = (0..connections)
        .map(|_| {
            let address = address.to_owned();
            tokio::spawn(async move {
                let mut stream = connect(&address).await;
                let mut done = 0_usize;
                let mut answers = vec![0; depth * OK.len()];
                while began.elapsed() < time {
                    let commands: String = (0..depth).map(|_| set(value_bytes)).collect();
                    stream
                        .write_all(commands.as_bytes())
                        .await
                        .expect("Redis reads");
                    stream
                        .read_exact(&mut answers)
                        .await
                        .expect("Redis answers");
                    assert!(answers.starts_with(OK), "Redis refuses");
                    done += depth;
                }
                done
            })
        })
        .collect();
    let mut done = 0;
    for caller in callers {
        done += caller.await.expect("no caller panics");
    }
    done as f64 / began.elapsed().as_secs_f64()
}

/// Sends one command over a new connection, and waits for an answer that is no error.
pub(crate) async fn command(address: &str, words: &[&str]) {
    let mut stream = connect(address).await;
    let line = format!("{}\r\n", words.join(" "));
    let sent = stream.write_all(line.as_bytes()).await;
    sent.expect("Redis reads");
    let first = stream.read_u8().await.expect("Redis answers");
    assert_ne!(first, b'-', "Redis refuses {line}");
}

/// Answer to a `SET`.
pub(crate) const OK: &[u8] = b"+OK\r\n";

fn set(value_bytes: usize) -> String {
    let key = format!("user:{:016x}", fastrand::u64(..));
    format!(
        "*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${value_bytes}\r\n{}\r\n",
        key.len(),
        "x".repeat(value_bytes)
    )
}
