//! Streams that libraries for Python read: `requests`, `sseclient-py`, `httpx` and `httpx-sse`.

use std::process::Stdio;

use serde_json::{Value, json};
use switchboard_test_kit::OwnedChild;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::ChildStdout;

use super::{push, start};
use crate::harness::packages::{project_file, python};
use crate::harness::{Cluster, in_time};

/// Functions of `reader.py`.
const READERS: [&str; 6] = [
    "requests_lines",
    "requests_unicode",
    "requests_content",
    "sseclient_events",
    "httpx_lines",
    "httpx_events",
];

/// Text beyond ASCII, with every character at which `str.splitlines` splits.
const TEXT: &str = "Grüße \n \r \r\n \u{b} \u{c} \u{1c} \u{1d} \u{1e} \u{85} \u{2028} \u{2029} 🙂";

struct Reader {
    name: &'static str,
    lines: Lines<BufReader<ChildStdout>>,
    process: OwnedChild,
}

impl Reader {
    async fn start_all(url: &str) -> Option<Vec<Self>> {
        let mut readers = Vec::new();
        for name in READERS {
            let mut command = python().await?;
            command
                .arg(project_file("tests/cluster/sse/reader.py"))
                .args([name, url]);
            let mut process = OwnedChild::spawn(command.stdout(Stdio::piped())).unwrap();
            readers.push(Self {
                name,
                lines: BufReader::new(process.stdout.take().unwrap()).lines(),
                process,
            });
        }
        Some(readers)
    }

    /// Next event of this type.
    async fn next(&mut self, kind: &str) -> Value {
        let name = self.name;
        let found = async {
            loop {
                let line = self
                    .lines
                    .next_line()
                    .await
                    .unwrap()
                    .unwrap_or_else(|| panic!("{name} has ended"));
                let event: Value = serde_json::from_str(&line).unwrap();
                if event["type"] == kind {
                    return event;
                }
            }
        };
        in_time(&format!("a {kind} in {name}"), found).await
    }
}

/// The gateways send no pings here, so no later bytes can release an event from a buffer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_push_arrives_at_once_and_intact_and_the_stream_ends_without_an_error() {
    let cluster = start(&[]).await;
    let url = format!(
        "http://{}/sse?user=alice",
        cluster.gateway("gw-1").address("clients")
    );
    let Some(mut readers) = Reader::start_all(&url).await else {
        return;
    };
    for reader in &mut readers {
        reader.next("welcome").await;
    }
    for data in [
        json!(1),
        json!(TEXT),
        json!({ TEXT: [TEXT.repeat(2000)] }),
        json!(2),
    ] {
        push(&cluster, "users/alice", json!({ "data": data })).await;
        for reader in &mut readers {
            assert!(reader.next("push").await["data"] == data, "{}", reader.name);
        }
    }
    cluster
        .http
        .post(
            &cluster.node(1).api(),
            "/v1/users/alice/disconnect",
            json!({}),
        )
        .await;
    for reader in &mut readers {
        reader.next("goodbye").await;
        assert!(
            in_time("the end", reader.process.wait())
                .await
                .unwrap()
                .success(),
            "{}",
            reader.name
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_changes_of_a_watch_arrive_intact() {
    let cluster = Cluster::start(1, 1).await;
    let _client = cluster
        .connect("gw-1", "Gr%C3%BC%C3%9Fe%E2%80%A8%E2%80%A9")
        .await;
    let url = format!(
        "{}/v1/watch?from_revision=1&types=user.online",
        cluster.node(1).api()
    );
    for mut reader in Reader::start_all(&url).await.unwrap_or_default() {
        assert_eq!(
            reader.next("user.online").await["user"],
            "Grüße\u{2028}\u{2029}",
            "{}",
            reader.name
        );
    }
}
