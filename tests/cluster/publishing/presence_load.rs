//! Costs of presence: viewers that are behind, and traffic between gateways.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Map, Value, json};
use switchboard_test_kit::released_program;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::harness::{Cluster, Events, Socket};
use crate::session_streams::process::Stream;

/// Presence of a room as its frames describe it.
#[derive(Default)]
struct Room {
    entries: Map<String, Value>,
    states: usize,
}

impl Room {
    fn apply(&mut self, frame: &Value) {
        if let Some(state) = frame["state"].as_object() {
            self.entries.clone_from(state);
            self.states += 1;
        }
        self.entries
            .retain(|id, _| frame["leaves"].get(id).is_none());
        self.entries
            .extend(frame["joins"].as_object().cloned().unwrap_or_default());
    }

    /// Number of entries that have this text in a field.
    fn count(&self, field: &str, text: &Value) -> usize {
        self.entries
            .values()
            .filter(|entry| entry[field] == *text)
            .count()
    }
}

/// Client that sees the presence of `room`.
struct Viewer {
    socket: Socket,
    room: Room,
}

fn subscription() -> Value {
    json!({ "type": "subscribe", "topics": ["room"], "presence": true })
}

impl Viewer {
    async fn enter(cluster: &Cluster, gateway: &str, user: &str) -> Self {
        let mut viewer = Self {
            socket: cluster.connect(gateway, user).await,
            room: Room::default(),
        };
        viewer.socket.send(subscription()).await;
        viewer.until(|room| room.states == 1).await;
        viewer
    }

    async fn until(&mut self, is_reached: impl Fn(&Room) -> bool) {
        while !is_reached(&self.room) {
            self.room.apply(&self.socket.next().await.unwrap());
        }
    }
}

async fn members(cluster: &Cluster, gateway: &str, count: usize) -> Vec<Socket> {
    let enter = async |n| {
        cluster
            .connect(gateway, &format!("member-{n}&topics=room"))
            .await
    };
    futures_util::future::join_all((0..count).map(enter)).await
}

/// Sets a status of 500 bytes, and returns it.
async fn set_status(members: &mut [Socket], number: usize) -> Value {
    let status = json!(format!("{number:500}"));
    for member in members {
        member
            .send(json!({ "type": "status", "data": status }))
            .await;
    }
    status
}

/// Pushes to a client that does not read, until its socket is full.
async fn stall(cluster: &Cluster, user: &str) {
    let api = cluster.gateway("gw-1").api();
    let path = format!("/v1/users/{user}/push");
    let body = json!({ "data": "x".repeat(200_000), "timeout_ms": 700 });
    let mut timeouts = 0;
    for _ in 0..500 {
        let is_written = cluster.http.post(&api, &path, body.clone()).await.body["delivered"] == 1;
        timeouts = if is_written { 0 } else { timeouts + 1 };
        if timeouts == 3 {
            return;
        }
    }
    panic!("the socket of {user} takes everything");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_viewer_that_is_behind_gets_one_fresh_state() {
    let cluster = with_steady_gateway().await;
    let mut members = members(&cluster, "gw-1", 80).await;
    let mut quick = Viewer::enter(&cluster, "gw-1", "quick").await;
    let mut slow = Viewer::enter(&cluster, "gw-1", "slow").await;

    let mut events = Events::open(cluster.gateway("gw-1"), "user=events&post=true").await;
    let mut of_events = Room::default();
    events.frame("welcome").await;
    events
        .post_to(
            cluster.gateway("gw-1").address("clients"),
            json!({ "first": 1, "frames": [subscription()] }),
        )
        .await;
    of_events.apply(&events.frame("presence").await);

    tokio::join!(stall(&cluster, "slow"), stall(&cluster, "events"));
    let mut status = Value::Null;
    for round in 0..12 {
        status = set_status(&mut members, round).await;
        quick
            .until(|room| room.count("status", &status) == members.len())
            .await;
    }

    slow.until(|room| room.entries == quick.room.entries).await;
    while of_events.count("status", &status) < members.len() {
        of_events.apply(&events.next().await.unwrap());
    }
    assert_eq!(
        [quick.room.states, slow.room.states, of_events.states],
        [1, 2, 2]
    );

    members.pop().unwrap().close().await;
    slow.until(|room| room.count("status", &status) == members.len())
        .await;
    assert_eq!(slow.room.states, 2, "changes follow the state");
}

async fn with_steady_gateway() -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    cluster
}

/// Counter of the bytes that a gateway sends to the callers of its peer listener.
struct PeerTraffic {
    bytes: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl PeerTraffic {
    /// Starts a gateway behind a proxy.
    async fn of_new_gateway(cluster: &mut Cluster, id: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let advertised = listener.local_addr().unwrap().to_string();
        cluster
            .start_gateway_with(id, &["--advertise-peer", &advertised, "--lease", "30s"])
            .await;

        let server = cluster.gateway(id).address("peer").to_owned();
        let bytes = Arc::<AtomicUsize>::default();
        let counter = Arc::clone(&bytes);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut links = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                links.spawn(pass_on(
                    client,
                    TcpStream::connect(&server).await.unwrap(),
                    Arc::clone(&counter),
                ));
            }
        });
        cluster.wait_ready().await;
        Self {
            bytes,
            _tasks: tasks,
        }
    }

    /// Bytes since the last call.
    fn take(&self) -> usize {
        self.bytes.swap(0, Ordering::Relaxed)
    }
}

async fn pass_on(mut client: TcpStream, mut server: TcpStream, counter: Arc<AtomicUsize>) {
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let answers = async {
        let mut piece = vec![0; 64 << 10];
        while let Ok(read @ 1..) = from_server.read(&mut piece).await {
            counter.fetch_add(read, Ordering::Relaxed);
            if to_client.write_all(&piece[..read]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = answers => {}
        _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_one_member_moves_only_that_member_between_gateways() {
    let mut cluster = with_steady_gateway().await;
    let traffic = PeerTraffic::of_new_gateway(&mut cluster, "gw-2").await;
    let mut members = members(&cluster, "gw-2", 60).await;
    let status = set_status(&mut members, 0).await;
    let mut viewer = Viewer::enter(&cluster, "gw-1", "viewer").await;
    viewer
        .until(|room| room.count("status", &status) == members.len())
        .await;

    let of_list = traffic.take();
    for number in 1..=5 {
        let status = set_status(&mut members[..1], number).await;
        viewer
            .until(|room| room.count("status", &status) == 1)
            .await;
    }
    let of_changes = traffic.take();
    assert!(
        of_changes < 15_000 && of_list > 30_000,
        "{of_changes} bytes for the changes, {of_list} for the list"
    );

    let mut stream = Stream::start(&cluster, "gw-2", "chat").await;
    stream.register(&["ann"], &["room"]).await;
    let member = |serial, text: &str| json!({ "serial": serial, "user": "ann", "meta": { "text": format!("{text:400}") } });
    let mut listed: Vec<_> = (1..=200).map(|serial| member(serial, "old")).collect();
    let mut query = stream.frame("query").await;
    query = stream.report_members(query, &listed, 1).await;
    viewer.until(|room| room.entries.len() == 261).await;

    traffic.take();
    listed[0] = member(1, "new");
    listed.pop();
    stream.report_members(query, &listed, 2).await;
    viewer
        .until(|room| room.count("meta", &listed[0]["meta"]) == 1 && room.entries.len() == 260)
        .await;
    let of_changes = traffic.take();
    assert!(
        of_changes < 15_000,
        "{of_changes} bytes for two changes at an own server"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_gateway_shares_each_change() {
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::start(1, 1).await;
    cluster.program = released;
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    let mut viewers = [
        Viewer::enter(&cluster, "gw-1", "new").await,
        Viewer::enter(&cluster, "gw-2", "old").await,
    ];

    for (number, gateway) in ["gw-1", "gw-2"].into_iter().enumerate() {
        let mut member = members(&cluster, gateway, 1).await;
        let status = set_status(&mut member, number).await;
        for viewer in &mut viewers {
            viewer
                .until(|room| room.count("status", &status) == 1 && room.entries.len() == 3)
                .await;
        }
        member.remove(0).close().await;
        for viewer in &mut viewers {
            viewer.until(|room| room.entries.len() == 2).await;
        }
    }
}
