//! The client `bilibili-live-ws` from npm, unchanged, over both transports.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use switchboard_test_kit::OwnedChild;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStdout, Command};

use super::message;
use crate::harness::packages::NODE_LIBRARIES;
use crate::harness::{Cluster, in_time};

/// Program that reports what the library tells it. It always names its server, because the library
/// has a default one.
const PROGRAM: &str = r"
const { LiveWS, LiveTCP } = require('bilibili-live-ws');
const [kind, host, port] = process.argv.slice(1);
const authBody = { mid: 77, key: 'js', room_id: 'live://js', platform: 'web', accepts: [1000] };
const client = kind === 'ws'
  ? new LiveWS(1, { address: `ws://${host}:${port}/sub`, authBody })
  : new LiveTCP(1, { host, port: Number(port), authBody });
const tell = (event) => console.log(JSON.stringify(event));
client.on('live', () => tell({ live: true }));
client.on('heartbeat', (online) => tell({ online }));
client.on('message', (bytes) => tell({ bytes: Buffer.from(bytes).toString('hex') }));
client.on('error', () => tell({ error: true }));
client.on('close', () => tell({ closed: true }));
";

/// Running program, and what it tells.
struct Library {
    _child: OwnedChild,
    events: Lines<BufReader<ChildStdout>>,
}

impl Library {
    fn start(folder: &Path, kind: &str, address: &str) -> Self {
        let (host, port) = address.rsplit_once(':').unwrap();
        let mut command = Command::new("node");
        command
            .args(["--eval", PROGRAM, kind, host, port])
            .current_dir(folder)
            .stdout(Stdio::piped());
        let mut child = OwnedChild::spawn(&mut command).unwrap();
        let events = BufReader::new(child.stdout.take().unwrap()).lines();
        Self {
            _child: child,
            events,
        }
    }

    /// Expects these events, in this order.
    async fn expect(&mut self, events: &[Value]) {
        for expected in events {
            let line = in_time("an event", self.events.next_line())
                .await
                .unwrap()
                .expect("another event");
            assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), *expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_library_of_goim_works_unchanged() {
    let Some(folder) = NODE_LIBRARIES.folder().await else {
        return;
    };
    let cluster = Cluster::start_with_goim(1, 1, &[]).await;
    let gateway = cluster.gateway("gw-1");
    let bytes = |hex: &str| json!({ "bytes": hex.replace(' ', "") });
    for (kind, listener, push) in [
        (
            "ws",
            "clients",
            "00000025 0010 0001 00000009 00000000 00000015 0010 0001 000003e8 00000000 68656c6c6f",
        ),
        (
            "tcp",
            "goim",
            "00000015 0010 0001 000003e8 00000000 68656c6c6f",
        ),
    ] {
        let mut library = Library::start(&folder, kind, gateway.address(listener));
        let accepted = bytes("00000010 0010 0001 00000008 00000001");
        let heartbeat = bytes("00000014 0010 0001 00000003 00000001 00000001");
        library
            .expect(&[
                accepted,
                json!({ "live": true }),
                heartbeat,
                json!({ "online": 1 }),
            ])
            .await;
        cluster
            .push_to("gw-1", "users/77", message("1000", "aGVsbG8="))
            .await;
        library.expect(&[bytes(push)]).await;
        cluster
            .push_to(
                "gw-1",
                "topics/live%3A%2F%2Fjs",
                message("1000", "aGVsbG8="),
            )
            .await;
        library.expect(&[bytes(push)]).await;
        cluster
            .http
            .post(&gateway.api(), "/v1/users/77/disconnect", json!({}))
            .await;
        library.expect(&[json!({ "closed": true })]).await;
    }
}
