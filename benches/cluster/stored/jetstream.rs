//! Three servers of NATS with a stream of three replicas, and their default flush.

use std::fmt::Write;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use switchboard_test_kit::{installed, poll};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::crowd::PATIENCE;
use crate::floors::{Program, connect};
use crate::processes::Cluster;
use crate::push::{BATCH, CALLERS};

/// Running servers.
pub(super) struct JetStream {
    address: String,
    _servers: Vec<Program>,
}

/// Connection with a subscription for its replies.
struct Publisher {
    stream: BufReader<TcpStream>,
    inbox: String,
}

impl Publisher {
    async fn connect(address: &str) -> Self {
        let mut publisher = Self {
            stream: BufReader::new(connect(address).await),
            inbox: format!("replies.{}", fastrand::u64(..)),
        };
        let greeting = format!(
            "CONNECT {{\"verbose\":false}}\r\nSUB {} 1\r\n",
            publisher.inbox
        );
        publisher.write(&greeting).await;
        publisher
    }

    async fn write(&mut self, text: &str) {
        self.stream
            .write_all(text.as_bytes())
            .await
            .expect("NATS reads");
    }

    /// Sends one payload to each subject, and returns the number of replies with this text.
    async fn ask(&mut self, subjects: &[String], payload: &str, wanted: &str) -> usize {
        let mut requests = String::new();
        for subject in subjects {
            let head = format_args!("PUB {subject} {} {}", self.inbox, payload.len());
            write!(requests, "{head}\r\n{payload}\r\n").expect("a string takes text");
        }
        self.write(&requests).await;

        let (mut replies, mut successes, mut line) = (0, 0, String::new());
        while replies < subjects.len() {
            line.clear();
            assert_ne!(
                self.stream
                    .read_line(&mut line)
                    .await
                    .expect("NATS answers"),
                0
            );
            if line.starts_with("PING") {
                self.write("PONG\r\n").await;
            } else if line.starts_with('{') {
                replies += 1;
                successes += usize::from(line.contains(wanted) && !line.contains("\"error\""));
            }
        }
        successes
    }
}

impl JetStream {
    /// `None` if NATS is not installed.
    pub(super) async fn start(cluster: &Cluster) -> Option<Self> {
        let program = installed("nats-server")?;
        let hosts = [97, 98, 99].map(|n| cluster.host(n));
        let routes = json!(hosts.each_ref().map(|host| format!("nats://{host}:6222")));
        let start = |host: &String| {
            let file = cluster.dir().join(format!("{host}.nats"));
            let text = format!(
                "server_name: \"{}\"\nlisten: \"{host}:4222\"\njetstream {{ store_dir: {} }}\n\
                 cluster {{ name: bench, listen: \"{host}:6222\", routes: {routes} }}\n",
                host.replace('.', "-"),
                json!(cluster.dir().join(host)),
            );
            std::fs::write(&file, text).expect("a file can be written");
            Program::run(Command::new(&program).arg("-c").arg(file))
        };

        let nats = Self {
            _servers: hosts.iter().map(start).collect(),
            address: format!("{}:4222", hosts[0]),
        };
        let stream =
            json!({ "name": "all", "subjects": ["t.*"], "num_replicas": 3, "storage": "file" });
        nats.insist(
            "$JS.API.STREAM.CREATE.all",
            &stream.to_string(),
            "\"created\"",
        )
        .await;
        nats.insist("t.0", "first", "\"seq\"").await;
        Some(nats)
    }

    async fn insist(&self, subject: &str, payload: &str, wanted: &str) {
        let subjects = [subject.to_owned()];
        let done = poll(PATIENCE, async || {
            let mut publisher = Publisher::connect(&self.address).await;
            let asking = timeout(
                Duration::from_secs(1),
                publisher.ask(&subjects, payload, wanted),
            );
            (asking.await == Ok(1)).then_some(())
        });
        done.await
            .unwrap_or_else(|| panic!("NATS refuses {subject}"));
    }

    /// Acknowledged messages per second, while each caller sends batches and awaits their replies.
    pub(super) async fn rate(&self, topics: usize, bytes: usize, time: Duration) -> f64 {
        let (began, payload) = (Instant::now(), "x".repeat(bytes));
        let call = async |caller: usize| {
            let (mut publisher, mut stored) = (Publisher::connect(&self.address).await, 0);
            while began.elapsed() < time {
                let first = stored * CALLERS + caller * BATCH;
                let subject = |push: usize| format!("t.{}", push * 7919 % topics);
                let subjects: Vec<String> = (first..first + BATCH).map(subject).collect();
                assert_eq!(publisher.ask(&subjects, &payload, "\"seq\"").await, BATCH);
                stored += BATCH;
            }
            stored
        };

        let stored: usize = join_all((0..CALLERS).map(call)).await.into_iter().sum();
        stored as f64 / began.elapsed().as_secs_f64()
    }
}
