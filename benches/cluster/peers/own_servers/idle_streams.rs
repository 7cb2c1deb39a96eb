//! Memory of a carrier for each attached process that only renews its lease.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use switchboard_test_kit::{Socket, SocketEvent};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::crowd::PATIENCE;
use crate::processes::Cluster;
use crate::table::{Table, Target};

/// Streams before the first reading, which pay for what a carrier needs only once.
const FIRST: usize = 10;

/// Streams that attach at the same time.
const AT_ONCE: usize = 16;

/// Lease that the libraries ask for, and the interval of its renewals.
const LEASE: Duration = Duration::from_secs(10);
const RENEWAL: Duration = Duration::from_secs(2);

/// Time for each stream to renew, and for the carrier to give freed memory back.
const SETTLING: Duration = Duration::from_secs(3);

pub(super) async fn run(count: usize, table: &mut Table) {
    let cluster = Cluster::start().await;
    // A low limit of open files would otherwise go to clients.
    let carrier = cluster
        .gateway_with(1, "3s", &["--connections-max", "100"])
        .await;
    let (mut streams, mut resident) = (JoinSet::new(), Vec::new());
    for numbers in [0..FIRST, FIRST..FIRST + count] {
        let mut attached = stream::iter(numbers)
            .map(|n| attach(&carrier.api, n))
            .buffer_unordered(AT_ONCE);
        while let Some(socket) = attached.next().await {
            streams.spawn(renew(socket));
        }
        sleep(SETTLING).await;
        resident.push(carrier.resident_bytes() as f64);
    }
    assert!(
        streams.try_join_next().is_none(),
        "all streams stay attached"
    );
    streams.shutdown().await;
    let what = format!("memory of a carrier for each of {count} attached idle processes");
    table.line(
        &what,
        "bytes",
        Target::AtMost(100_000.0),
        (resident[1] - resident[0]) / count as f64,
        None,
    );
}

/// Opens a stream with a session that has one user.
async fn attach(api: &str, n: usize) -> Socket {
    let mut socket = Socket::open(api, "/v1/sessions:stream", PATIENCE)
        .await
        .expect("the gateway takes streams");
    let name = format!("idle-{n}");
    let session =
        json!({ "gateway": name, "nonce": name, "attachment": 1, "lease_ms": LEASE.as_millis() });
    request(&mut socket, "attach", session).await;
    request(
        &mut socket,
        "sync",
        json!({ "seq": 1, "ops": [{ "op": "register", "serial": 1, "user": name }] }),
    )
    .await;
    socket
}

async fn renew(mut socket: Socket) {
    loop {
        sleep(RENEWAL).await;
        request(&mut socket, "sync", json!({})).await;
    }
}

/// Sends a request, and reads up to its response, which must be a success.
async fn request(socket: &mut Socket, kind: &str, body: Value) {
    socket
        .send(&json!({ "type": kind, "id": 1, "body": body }))
        .await
        .expect("the carrier reads");
    loop {
        match timeout(PATIENCE, socket.event())
            .await
            .expect("the carrier responds")
        {
            SocketEvent::Frame(frame) if frame["type"] == "response" => {
                assert_eq!(frame["status"], 200, "{kind}: {frame}");
                return;
            }
            SocketEvent::Frame(_) => {}
            SocketEvent::Closed(code) => {
                panic!("{kind}: the carrier closed the stream with {code:?}")
            }
        }
    }
}
