//! Counts that don't depend on the machine: allocations for a push and a registration, system calls
//! for a push, and bytes for a connection and a topic. Each limit is about a tenth above the
//! count; lower it with the count.

#![expect(
    clippy::unwrap_used,
    reason = "a test ends where what it believes is wrong"
)]

mod hosts;
mod rare_work;
mod system_calls;
mod topics;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use allocation_counter::{AllocationInfo, measure};
use switchboard_directory::{
    Batch, Command, Entry, GatewayAddresses, Op, OpenSession, Policy, Register,
};
use switchboard_gateway::{self as gateway, Gateway, LoneReplica};
use switchboard_node::{self as node, LoneFilter, LoneNode, Node};
use switchboard_peer::WatchItem;
use switchboard_runtime::net::Listener;
use switchboard_test_support::patience;
use switchboard_wire::frames::WatcherFrame;
use switchboard_wire::pages::PageRequest;
use switchboard_wire::peer::WatchFrame;
use switchboard_wire::watch::WatchRequest;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

const CONNECTIONS: u64 = 100_000;
const BATCH: u64 = 250;

/// Fewer than the usual limit of open files allows, with both ends in this process.
const CLIENTS: u64 = 400;
const PUSHES: u64 = 1000;
const ITEMS: u64 = 100;

#[track_caller]
fn check(what: &str, total: u64, count: u64, limit: f64) {
    check_each(what, total as f64 / count as f64, limit);
}

#[track_caller]
fn check_each(what: &str, each: f64, limit: f64) {
    println!("{what}: {each:.1}");
    assert!(each <= limit, "{what}: {each:.1}, and the limit is {limit}");
}

fn kept_bytes(counted: AllocationInfo) -> u64 {
    u64::try_from(counted.bytes_current).unwrap()
}

/// Registration of a user with a name of 21 bytes.
fn registration(serial: u64) -> Op {
    Op::Register(Register {
        serial,
        user: format!("user:{:016x}", serial.wrapping_mul(0x9E37_79B9_7F4A_7C15)).into(),
        device: "web".into(),
        policy: Policy::multi(16),
        since: None,
        connected_at_ms: 1_700_000_000_000 + serial,
        remote: Some("203.0.113.7:51234".into()),
        meta: None,
    })
}

/// Entries that open a session, and register users in it.
fn entries() -> Vec<Entry> {
    let addresses = GatewayAddresses::default();
    let open = OpenSession {
        gateway: "gw-1".into(),
        nonce: "n".into(),
        attempt: 1,
        lease_ms: 3000,
        addresses,
    };
    let batch = |n| Batch {
        epoch: 1,
        seq: Some(n + 1),
        ops: (n * BATCH..(n + 1) * BATCH).map(registration).collect(),
    };
    let commands = [Command::OpenSession(open)]
        .into_iter()
        .chain((0..CONNECTIONS / BATCH).map(batch).map(Command::Batch));
    commands
        .map(|command| Entry {
            at_ms: 0,
            commands: vec![command],
        })
        .collect()
}

/// Gives a replica the snapshot of a new watch, and returns the filter of that watch.
fn begin_watch(node: &LoneNode, replica: &mut LoneReplica) -> LoneFilter {
    replica.begin();
    replica.open("gw-2");
    node.snapshot()
        .into_iter()
        .for_each(|frame| assert!(replica.take(WatchItem::Frame(frame))));
    node.filter()
}

/// Answers the requests of a replica until it has none.
fn answer_all(node: &LoneNode, filter: &mut LoneFilter, replica: &mut LoneReplica) {
    while let Some(request) = replica.next_request() {
        match request {
            WatcherFrame::Request(request) => {
                for answer in node.take(filter, request) {
                    assert!(replica.take(WatchItem::Answer(answer)));
                }
            }
            WatcherFrame::LastSeen(_) => unreachable!("nobody looks a user up"),
            WatcherFrame::Page(request) => {
                // One page at a time, as a node sends them.
                for start in (0..request.pages).map(|n| request.start.clone().filter(|_| n == 0)) {
                    for page in node.pages(filter, PageRequest { start, pages: 1 }, 64 << 10) {
                        assert!(replica.take(WatchItem::Page(page)));
                    }
                }
            }
        }
    }
}

/// Number of the events after the first revision that a filter lets through.
fn events_through(node: &LoneNode, filter: &LoneFilter) -> u64 {
    let (mut cursor, mut count) = (1, 0);
    while cursor < node.directory.revision() {
        for frame in node.frames(filter, cursor, 64).unwrap() {
            match frame {
                WatchFrame::Events {
                    revision, events, ..
                } => (cursor, count) = (revision, count + events.len()),
                WatchFrame::Progress { revision, .. } => cursor = revision,
                other => panic!("{other:?}"),
            }
        }
    }
    count as u64
}

#[tokio::test]
async fn a_connection_takes_few_bytes_in_a_node_and_in_a_replica() {
    let (entries, mut nodes) = (
        entries(),
        [LoneNode::new(1), LoneNode::new(CONNECTIONS as usize * 2)],
    );
    let [state, retaining] = nodes.each_mut().map(|node| {
        measure(|| {
            (1..)
                .zip(&entries)
                .for_each(|(revision, entry)| node.publish_entry(revision, entry))
        })
    });
    check("bytes in the state", kept_bytes(state), CONNECTIONS, 73.0);
    check(
        "bytes of a retained change",
        kept_bytes(retaining) - kept_bytes(state),
        CONNECTIONS,
        51.0,
    );
    check(
        "allocations of a registration in a node",
        retaining.count_total,
        CONNECTIONS,
        3.7,
    );

    let mut replica = LoneReplica::new(None);
    let loaded = measure(|| {
        let mut filter = begin_watch(&nodes[0], &mut replica);
        answer_all(&nodes[0], &mut filter, &mut replica);
    });
    assert_eq!(replica.held(), (CONNECTIONS, CONNECTIONS as usize));
    check(
        "allocations of a copy, in node and gateway",
        loaded.count_total,
        CONNECTIONS,
        1.0,
    );
    check("bytes in a replica", kept_bytes(loaded), CONNECTIONS, 60.0);
    check(
        "bytes in a replica at the peak of its load",
        loaded.bytes_max,
        CONNECTIONS,
        62.0,
    );
}

#[tokio::test]
async fn a_filtered_watch_has_only_the_changes_that_concern_it_also_after_a_burst() {
    let (mut node, kept) = (
        LoneNode::new(CONNECTIONS as usize * 2),
        format!("user:{:016x}", 0),
    );
    let [mut own, mut keeper, mut other] = [(); 3].map(|()| node.filter());
    for (filter, gateway) in [
        (&mut own, "gw-1"),
        (&mut keeper, "gw-2"),
        (&mut other, "gw-3"),
    ] {
        node.take(filter, WatchRequest::Filter(Some(gateway.into())));
    }
    node.take(&mut keeper, WatchRequest::Keep(vec![kept.into()]));
    (1..)
        .zip(&entries())
        .for_each(|(revision, entry)| node.publish_entry(revision, entry));
    assert_eq!(
        [&own, &keeper, &other].map(|filter| events_through(&node, filter)),
        [CONNECTIONS, 1, 0]
    );
}

/// Counts what the tasks of `runtime` allocate on this thread, while another thread does `work`.
fn while_serving<T: Send>(
    runtime: &Runtime,
    work: impl FnOnce() -> T + Send,
) -> (AllocationInfo, T) {
    let (done, is_done) = tokio::sync::oneshot::channel::<()>();
    std::thread::scope(|scope| {
        let worker = scope.spawn(move || (work(), done).0);
        (
            measure(|| drop(runtime.block_on(is_done))),
            worker.join().unwrap(),
        )
    })
}

/// Sends a request, and reads until the answer contains `end`.
fn exchange(stream: &mut TcpStream, request: &str, end: &str) {
    stream.set_read_timeout(Some(patience())).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let (mut answer, mut piece) = (String::new(), [0; 4096]);
    while !answer.contains(end) {
        let read = stream
            .read(&mut piece)
            .unwrap_or_else(|error| panic!("{error} after {answer}"));
        assert_ne!(read, 0, "{answer}");
        answer += &String::from_utf8_lossy(&piece[..read]);
    }
}

fn connect(clients: SocketAddr, users: std::ops::Range<u64>) -> Vec<TcpStream> {
    let connect = |user| {
        let mut stream = TcpStream::connect(clients).unwrap();
        let head = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key";
        let request = format!(
            "GET /ws?user=u{user} HTTP/1.1\r\nhost: x\r\n{head}: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        exchange(&mut stream, &request, "\"welcome\"");
        stream
    };
    users.map(connect).collect()
}

/// Pushes from a view of any age, so that the count does not depend on the time that pushes take.
fn push(api: SocketAddr, count: u64) {
    let (mut stream, body) = (
        TcpStream::connect(api).unwrap(),
        format!(r#"{{"data":"{:x<100}"}}"#, ""),
    );
    for n in 0..count {
        let head = format!(
            "POST /v1/users/u{}/push?consistency=cached HTTP/1.1\r\nhost: x",
            n % CLIENTS
        );
        exchange(
            &mut stream,
            &format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()),
            "\"written\"}]",
        );
    }
}

/// Sends batches with one push for each of 100 users.
fn push_batches(api: SocketAddr, count: u64) {
    let items: Vec<_> = (0..ITEMS)
        .map(|user| format!(r#"{{"user":"u{user}","data":"{:x<100}"}}"#, ""))
        .collect();
    let (mut stream, body) = (
        TcpStream::connect(api).unwrap(),
        format!(r#"{{"items":[{}]}}"#, items.join(",")),
    );
    let head = "POST /v1/push:batch?consistency=cached HTTP/1.1\r\nhost: x";
    for _ in 0..count {
        exchange(
            &mut stream,
            &format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()),
            "\"written\"}]}]}",
        );
    }
}

/// Starts a node, and a gateway whose tasks run while this thread drives the returned runtime. The
/// last value keeps the node.
fn start_gateway() -> (Runtime, gateway::RunningGateway, impl Sized) {
    switchboard_api::telemetry::install_metrics();
    let (data, of_node, stop) = (
        tempfile::tempdir().unwrap(),
        Runtime::new().unwrap(),
        CancellationToken::new(),
    );
    let (node, peer) = of_node.block_on(async {
        let (api, peer) = (
            Listener::bind("127.0.0.1:0").await.unwrap(),
            Listener::bind("127.0.0.1:0").await.unwrap(),
        );
        let address = peer.address().to_string();
        let (data_dir, peers) = (
            data.path().join("node"),
            BTreeMap::from([(1, address.clone())]),
        );
        let settings = node::Settings {
            id: 1,
            data_dir,
            peers,
            disk_reserve: 0,
            ..node::Settings::default()
        };
        (
            Node::start_on(settings, api, peer, stop.clone())
                .await
                .unwrap(),
            address,
        )
    });
    let (runtime, any) = (
        Builder::new_current_thread().enable_all().build().unwrap(),
        || String::from("127.0.0.1:0"),
    );
    let settings = gateway::Settings {
        id: String::from("gw-1"),
        directory: vec![peer],
        listen_clients: any(),
        listen_api: any(),
        listen_peer: any(),
        lease: switchboard_test_support::scaled(gateway::Settings::default().lease),
        // On a slow machine, pings to all clients would count as the cost of pushes.
        clients: gateway::ClientLimits {
            heartbeat: std::time::Duration::from_secs(600),
            ..gateway::ClientLimits::default()
        },
        ..gateway::Settings::default()
    };
    let gateway = runtime
        .block_on(Gateway::start(settings, stop.clone(), stop))
        .unwrap();
    let ready = switchboard_test_kit::poll(patience(), async || gateway.readiness().check().ok());
    runtime.block_on(ready).expect("the gateway gets ready");
    (runtime, gateway, (node, of_node, data))
}

#[test]
fn a_gateway_allocates_little_for_a_client_and_for_a_push() {
    let (runtime, gateway, _node) = start_gateway();
    let (clients, api, first) = (gateway.clients, gateway.api, CLIENTS / 4);
    let _first = while_serving(&runtime, || connect(clients, 0..first));
    let (connected, _sockets) = while_serving(&runtime, || connect(clients, first..CLIENTS));
    check(
        "bytes of an idle client",
        kept_bytes(connected),
        CLIENTS - first,
        3000.0,
    );
    check(
        "allocations of a new client",
        connected.count_total,
        CLIENTS - first,
        100.0,
    );
    while_serving(&runtime, || push(api, CLIENTS));
    let (pushed, ()) = while_serving(&runtime, || push(api, PUSHES));
    check("allocations of a push", pushed.count_total, PUSHES, 29.0);
    check(
        "allocated bytes of a push",
        pushed.bytes_total,
        PUSHES,
        18_400.0,
    );
    let (batched, ()) = while_serving(&runtime, || push_batches(api, PUSHES / ITEMS));
    check(
        "allocations of an item of a batch",
        batched.count_total,
        PUSHES,
        5.0,
    );

    let Some(strace) = switchboard_test_kit::installed("strace") else {
        return;
    };
    let calls =
        system_calls::of_this_thread(&strace, || while_serving(&runtime, || push(api, PUSHES)).1);
    check("system calls of a push", calls, PUSHES, 3.4);
    let calls = system_calls::of_this_thread(&strace, || {
        while_serving(&runtime, || push_batches(api, 10)).1
    });
    check("system calls of an item of a batch", calls, 10 * ITEMS, 1.2);
}
