//! The Pusher protocol on two gateways, beside two nodes of sockudo. Both get the same clients in
//! turns.

mod events;
mod sockudo;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::OptionFuture;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{PusherApp, PusherSocket, Signal, SocketEvent, resident_bytes};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::sockudo::Sockudo;
use crate::crowd::{Crowd, PATIENCE, Pace, connect_from};
use crate::processes::{Cluster, Process};
use crate::table::{Table, Target};

const APP: PusherApp = PusherApp {
    id: "1",
    key: "key-1",
    secret: "secret-1",
};
const WITHOUT_GRACE: PusherApp = PusherApp {
    id: "2",
    key: "key-2",
    secret: "secret-2",
};

/// Idle connections, and their public channels. A debug build only shows that the part runs.
const IDLE: usize = if cfg!(debug_assertions) { 1000 } else { 10_000 };
const CHANNELS: usize = 100;

/// Connections that create threads, pools and channels before the measurement.
const WARM: usize = 2 * CHANNELS;

/// Clients that connect at the same time.
const ARRIVING: usize = 128;

/// Members of the presence channel at the node that is killed.
const MEMBERS: usize = 20;

/// Time for a server to finish the work of arrivals or departures.
const REST: Duration = Duration::from_secs(3);

/// Two nodes of either product.
struct Server {
    clients: [String; 2],
    /// Address of the first node for services.
    api: String,
    node_pids: Vec<u32>,
    /// Directory nodes, or Redis.
    store_pids: Vec<u32>,
}

/// Measures connections, events and presence.
#[expect(clippy::too_many_lines, reason = "its steps share their values")]
pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let gateways = [
        cluster.gateway(1, "3s").await,
        cluster.gateway(2, "3s").await,
    ];
    let ours = Server {
        clients: gateways.each_ref().map(|gateway| gateway.clients.clone()),
        api: gateways[0].api.clone(),
        node_pids: gateways.iter().map(Process::pid).collect(),
        store_pids: cluster.nodes.iter().map(Process::pid).collect(),
    };
    create_apps(&cluster).await;
    let mut sockudo = Sockudo::start(&cluster)
        .await
        .inspect_err(|why| println!("  sockudo is left out: {why}"))
        .ok();
    let peer = sockudo.as_ref().map(|sockudo| &sockudo.server);

    let (own, other) = (idle(&ours).await, OptionFuture::from(peer.map(idle)).await);
    let [rate, bytes, all_bytes] = [0, 1, 2].map(|n| other.map(|figures| figures[n]));
    table.line(
        "Pusher clients connected and subscribed",
        "1/s",
        Target::None,
        own[0],
        beside(rate),
    );
    table.line(
        "idle Pusher connection, resident in its node",
        "B",
        half(bytes),
        own[1],
        beside(bytes),
    );
    table.line(
        "... with the directory nodes, or Redis",
        "B",
        Target::None,
        own[2],
        beside(all_bytes),
    );

    let (own, other) = (
        events::highest_rate(&ours).await,
        OptionFuture::from(peer.map(events::highest_rate)).await,
    );
    table.line(
        "events from a trigger to a client of the other node",
        "1/s",
        Target::None,
        own,
        beside(other),
    );
    let rate = own.min(other.unwrap_or(own)) / 2.0;
    let own = events::latencies(&ours, rate).await;
    let other = OptionFuture::from(peer.map(|peer| events::latencies(peer, rate))).await;
    let [p50, p99] = [0, 1].map(|n| other.map(|figures| figures[n]));
    table.line(
        &format!("... at {rate:.0}/s, p50"),
        "ms",
        Target::None,
        own[0],
        beside(p50),
    );
    table.line(
        &format!("... at {rate:.0}/s, p99"),
        "ms",
        half(p99),
        own[1],
        beside(p99),
    );

    let rooms = (
        Room::fill(&ours, WITHOUT_GRACE).await,
        Room::fill(&ours, APP).await,
    );
    let killed = Instant::now();
    gateways[1].signal(Signal::KILL);
    let own = tokio::join!(rooms.0.right_after(killed), rooms.1.right_after(killed));
    let other = OptionFuture::from(sockudo.as_mut().map(presence_of_peer)).await;
    table.line(
        "presence right after a node was killed, no grace",
        "ms",
        Target::AtMost(100.0),
        own.0,
        beside(other),
    );
    table.line(
        "... with the default grace of 3 s",
        "ms",
        Target::None,
        own.1,
        beside(other),
    );

    let native = idle_native(&cluster).await;
    table.line(
        "idle connection of Switchboard's own protocol",
        "B",
        Target::AtMost(3584.0),
        native,
        None,
    );
}

fn beside(peer: Option<f64>) -> Option<(&'static str, f64)> {
    peer.map(|value| ("sockudo", value))
}

fn half(peer: Option<f64>) -> Target {
    peer.map_or(Target::None, |value| Target::AtMost(value / 2.0))
}

async fn create_apps(cluster: &Cluster) {
    let (url, mut without_grace) = (
        format!("http://{}/v1/apps", cluster.nodes[0].api),
        WITHOUT_GRACE.definition(),
    );
    without_grace["presence_grace_ms"] = json!(0);
    for app in [APP.definition(), without_grace] {
        let answer = cluster
            .http
            .json(Method::POST, &url, &[], Some(&app), PATIENCE)
            .await
            .expect("an answer");
        assert_eq!(answer.status, 201, "{}", answer.body);
    }
}

/// Connects client number `n` and subscribes. Also returns the data of the confirmation.
async fn subscriber(
    address: &str,
    n: usize,
    app: PusherApp,
    channel: &str,
    user: Option<&str>,
) -> (PusherSocket, Value) {
    let arriving = async {
        let mut socket =
            PusherSocket::connect_on(connect_from(address, n).await, address, app).await?;
        socket
            .subscribe(channel, user)
            .await
            .map(|data| (socket, data))
    };
    timeout(PATIENCE, arriving)
        .await
        .expect("the server answers")
        .expect("the client is subscribed")
}

/// Arrivals per second, and the bytes of an idle connection without and with the store.
async fn idle(server: &Server) -> [f64; 3] {
    let arrive = async |n: usize| {
        subscriber(
            &server.clients[n % 2],
            n,
            APP,
            &format!("idle-{}", n / 2 % CHANNELS),
            None,
        )
        .await
        .0
    };
    let gather = |count| {
        stream::iter(0..count)
            .map(&arrive)
            .buffer_unordered(ARRIVING)
            .collect::<Vec<_>>()
    };
    let resident = || {
        [&server.node_pids, &server.store_pids]
            .map(|pids| pids.iter().copied().map(resident_bytes).sum::<u64>())
    };
    let warm = gather(WARM).await;
    let (before, began) = (resident(), Instant::now());
    let sockets = gather(IDLE).await;
    let rate = IDLE as f64 / began.elapsed().as_secs_f64();
    sleep(REST).await;
    let after = resident();
    drop((warm, sockets));
    sleep(REST).await;
    let [nodes, store] = [0, 1].map(|n| (after[n] as f64 - before[n] as f64) / IDLE as f64);
    [rate, nodes, nodes + store]
}

/// Bytes of an idle connection at `/ws`, in a new gateway of the cluster.
async fn idle_native(cluster: &Cluster) -> f64 {
    let gateway = cluster.gateway(3, "3s").await;
    let gather = |count| {
        let users = (0..count).map(|n| format!("user=idle-{n:05}")).collect();
        Crowd::gather(&gateway.clients, users, Pace::AtOnce(ARRIVING))
    };
    let _warm = gather(WARM).await;
    let before = gateway.resident_bytes();
    let _crowd = gather(IDLE).await;
    sleep(REST).await;
    (gateway.resident_bytes() as f64 - before as f64) / IDLE as f64
}

async fn presence_of_peer(sockudo: &mut Sockudo) -> f64 {
    let room = Room::fill(&sockudo.server, APP).await;
    let killed = Instant::now();
    sockudo.kill_second_node();
    room.right_after(killed).await
}

/// Presence channel with members at the second node, and a witness at the first.
struct Room {
    witness: PusherSocket,
    members: Vec<PusherSocket>,
}

impl Room {
    async fn fill(server: &Server, app: PusherApp) -> Self {
        let join = async |node: usize, user: &str| {
            subscriber(&server.clients[node], 0, app, "presence-room", Some(user)).await
        };
        let mut members = Vec::new();
        for n in 0..MEMBERS {
            members.push(join(1, &format!("member-{n}")).await.0);
        }
        sleep(REST / 3).await;
        let (witness, list) = join(0, "witness").await;
        assert_eq!(list["presence"]["count"], MEMBERS + 1, "{list}");
        Self { witness, members }
    }

    /// Time until the witness has seen all members leave, in ms; at most [`PATIENCE`].
    async fn right_after(mut self, killed: Instant) -> f64 {
        let mut gone = BTreeSet::new();
        while gone.len() < self.members.len() {
            match timeout_at(killed + PATIENCE, self.witness.event()).await {
                Ok(SocketEvent::Frame(frame))
                    if frame["event"] == "pusher_internal:member_removed" =>
                {
                    gone.insert(frame["data"]["user_id"].to_string());
                }
                Ok(SocketEvent::Frame(_)) => {}
                Ok(SocketEvent::Closed(code)) => panic!("the witness was closed with {code:?}"),
                Err(_) => {
                    println!(
                        "  presence was still wrong after {PATIENCE:?}; that figure is a lower bound"
                    );
                    break;
                }
            }
        }
        killed.elapsed().as_secs_f64() * 1e3
    }
}
