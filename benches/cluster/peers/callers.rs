//! 64 callers, each of which sends its next request when it has the answer.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use tokio::time::Instant;

use super::CLIENTS;
use super::clients::MARK;
use crate::floors::connect;

const CALLERS: usize = 64;

/// Pushes in a request with several.
pub(super) const BATCH: usize = 100;

/// Callers of one server.
pub(super) enum Callers {
    /// `wrk` with a script, and the pushes in each request.
    Http { url: String, script: PathBuf, batch: usize },
    /// Publishers of NATS, each of which waits for a `PONG` after its batch.
    Nats { address: String },
}

/// Payload of 100 bytes.
fn payload() -> String {
    format!("{:x<100}", char::from(MARK))
}

/// Receivers of one of the prepared requests, spread over all clients.
fn receivers(request: usize, batch: usize) -> impl Iterator<Item = usize> {
    (request * batch..(request + 1) * batch).map(|push| push * 7919 % CLIENTS)
}

impl Callers {
    /// Callers of Switchboard's routes for pushes, which the other HTTP servers serve, too.
    pub(super) fn http(dir: &Path, address: &str, batch: usize) -> Self {
        let (data, script) = (payload(), dir.join(format!("{address}.lua")));
        let request = |request| match batch {
            1 => format!(r#"{{"/v1/users/u{}/push", '{{"data":"{data}"}}'}},"#, request * 7919 % CLIENTS),
            _ => {
                let items: Vec<_> =
                    receivers(request, batch).map(|n| format!(r#"{{"user":"u{n}","data":"{data}"}}"#)).collect();
                format!(r#"{{"/v1/push:batch", '{{"items":[{}]}}'}},"#, items.join(","))
            }
        };
        let requests: String = (0..CLIENTS / batch).map(request).collect();
        let text = format!(
            "local all, at = {{{requests}}}, 0
             function init() for i, one in ipairs(all) do all[i] = wrk.format('POST', one[1], nil, one[2]) end end
             function request() at = at % #all + 1; return all[at] end"
        );
        std::fs::write(&script, text).expect("a file can be written");
        Self::Http { url: format!("http://{address}"), script, batch }
    }

    /// Pushes for some time. Returns the number of pushes that were answered.
    pub(super) async fn run(&self, time: Duration) -> u64 {
        match self {
            Self::Http { url, script, batch } => wrk(url, script, time).await * *batch as u64,
            Self::Nats { address } => join_all((0..CALLERS).map(|n| publish(address, n, time))).await.into_iter().sum(),
        }
    }
}

async fn wrk(url: &str, script: &Path, time: Duration) -> u64 {
    let mut command = Command::new("wrk");
    command.args(["-t1", &format!("-c{CALLERS}"), &format!("-d{}s", time.as_secs()), "-s"]).arg(script).arg(url);
    let output = command.output().await.expect("wrk runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(!report.contains("Non-2xx"), "{report}");
    let requests = report.lines().find_map(|line| line.trim().split_once(" requests in")?.0.parse().ok());
    requests.unwrap_or_else(|| panic!("{report}{}", String::from_utf8_lossy(&output.stderr)))
}

async fn publish(address: &str, caller: usize, time: Duration) -> u64 {
    let (data, began) = (payload(), Instant::now());
    let batch = |request| {
        let messages = receivers(request, BATCH).map(|n| format!("PUB u{n} {}\r\n{data}\r\n", data.len()));
        messages.collect::<String>() + "PING\r\n"
    };
    let batches: Vec<String> = (0..CLIENTS / BATCH).map(batch).collect();
    let (mut stream, mut line, mut answered) = (BufReader::new(connect(address).await), String::new(), 0);
    stream.write_all(b"CONNECT {\"verbose\":false}\r\n").await.expect("NATS reads");
    for batch in batches.iter().cycle().skip(caller).take_while(|_| began.elapsed() < time) {
        stream.write_all(batch.as_bytes()).await.expect("NATS reads");
        line.clear();
        while !line.ends_with("PONG\r\n") {
            assert_ne!(stream.read_line(&mut line).await.expect("NATS answers"), 0, "{line}");
        }
        answered += BATCH as u64;
    }
    answered
}
