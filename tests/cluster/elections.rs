//! Clusters after many elections, and gateways whose watches fail beside a healthy majority.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use switchboard_runtime::net::framed;
use switchboard_wire::peer::{Hello, PREAMBLE, Purpose};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::harness::{Cluster, Process, Socket, eventually};

/// Changes the leader until the term exceeds the length of every peer address.
async fn grow_old(cluster: &Cluster) {
    while cluster
        .metric(&cluster.node(1).api(), "switchboard_raft_term")
        .await
        < 25.0
    {
        cluster.transfer_leader(cluster.follower().await).await;
    }
}

async fn assert_pushed(cluster: &Cluster, through: &str, user: &str, client: &mut Socket) {
    let path = format!("/v1/users/{user}/push");
    let pushed = cluster
        .http
        .post(
            &cluster.gateway(through).api(),
            &path,
            json!({ "data": through }),
        )
        .await;
    assert_eq!(
        pushed.body["outcome"], "delivered",
        "through {through}: {}",
        pushed.body
    );
    assert_eq!(client.expect_push().await, through);
}

/// Connects a new client, which the other gateway finds and reaches.
async fn assert_sees(cluster: &Cluster, gateway: &str, other: &str) {
    let user = format!("new-at-{other}");
    let mut client = cluster.connect(other, &user).await;
    let (api, path) = (cluster.gateway(gateway).api(), format!("/v1/users/{user}"));
    let finds = async || {
        cluster
            .http
            .try_get(&api, &path)
            .await
            .filter(|found| found.body["online"] == true)
    };
    eventually(&format!("{gateway} finds a new client"), finds).await;
    assert_pushed(cluster, gateway, &user, &mut client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateways_see_new_clients_after_many_elections() {
    let cluster = Cluster::start(3, 2).await;
    grow_old(&cluster).await;
    assert_sees(&cluster, "gw-1", "gw-2").await;
    assert_sees(&cluster, "gw-2", "gw-1").await;
}

/// Passes streams on to a node. While `garbles` is set, watches get a frame that means nothing.
async fn proxy(listener: TcpListener, node: String, garbles: Arc<AtomicBool>) {
    let mut streams = JoinSet::new();
    while let Ok((caller, _)) = listener.accept().await {
        streams.spawn(pass_on(caller, node.clone(), Arc::clone(&garbles)));
    }
}

async fn pass_on(
    mut caller: TcpStream,
    node: String,
    garbles: Arc<AtomicBool>,
) -> std::io::Result<()> {
    let mut node = TcpStream::connect(node).await?;
    let mut preamble = [0; PREAMBLE.len()];
    caller.read_exact(&mut preamble).await?;
    let hello = frame(&mut caller).await?;
    node.write_all(&[&preamble[..], &hello].concat()).await?;
    let is_watch = framed::decode(&hello[4..])
        .is_ok_and(|hello: Hello| matches!(hello.purpose, Purpose::Watch(_)));
    caller.write_all(&frame(&mut node).await?).await?;
    let ((mut from_caller, mut to_caller), (mut from_node, mut to_node)) =
        (caller.split(), node.split());
    let back = async {
        loop {
            let mut frame = frame(&mut from_node).await?;
            if is_watch && garbles.load(Ordering::Relaxed) {
                frame = vec![0, 0, 0, 1, 99];
            }
            to_caller.write_all(&frame).await?;
        }
    };
    tokio::select! {
        ended = tokio::io::copy(&mut from_caller, &mut to_node) => ended.map(|_| ()),
        ended = back => ended,
    }
}

/// Reads a frame with its length.
async fn frame(from: &mut (impl AsyncReadExt + Unpin)) -> std::io::Result<Vec<u8>> {
    let length = from.read_u32().await?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.resize(4 + length as usize, 0);
    from.read_exact(&mut frame[4..]).await.map(|_| frame)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_can_not_decode_its_watch_says_so_and_blames_no_quorum() {
    let mut cluster = Cluster::found(1);
    let (listener, garbles) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        Arc::<AtomicBool>::default(),
    );
    let (address, mut tasks) = (listener.local_addr().unwrap().to_string(), JoinSet::new());
    tasks.spawn(proxy(listener, cluster.peer(1), Arc::clone(&garbles)));
    let mut arguments = cluster.node_arguments(1);
    *arguments.last_mut().unwrap() = format!("1={address}");
    cluster.nodes.insert(
        1,
        Process::start(&arguments, &cluster.file("node.log")).await,
    );
    let arguments =
        switchboard_test_kit::arguments::gateway("gw-1", &cluster.gateway_ip("gw-1"), &[address]);
    let mut gateway = Process::start(&arguments, &cluster.file("gateway.log")).await;
    gateway.allow_undecodable_frames();
    let (api, clients) = (
        gateway.api(),
        format!("http://{}", gateway.address("clients")),
    );
    cluster.gateways.insert("gw-1".to_owned(), gateway);
    cluster.wait_ready().await;

    garbles.store(true, Ordering::Relaxed);
    for (listener, path, cause) in [
        (&api, "/readyz", "a frame that can't be read"),
        (&clients, "/readyz", "has a quorum"),
        (&api, "/v1/users/alice", "has a quorum"),
    ] {
        let names_cause = async || {
            let answer = cluster.http.try_get(listener, path).await?;
            (answer.status == 503 && answer.body.to_string().contains(cause)).then_some(())
        };
        eventually(&format!("{listener}{path} names the cause"), names_cause).await;
    }
    assert!(
        cluster
            .metric(&api, "switchboard_undecodable_frames_total")
            .await
            >= 1.0
    );
    eventually("it is a metric", async || {
        (cluster.metric(&api, "switchboard_cache_stale").await == 1.0).then_some(())
    })
    .await;
    let log = cluster.gateway("gw-1").log();
    for warning in ["a frame can't be decoded", "does not follow it"] {
        assert!(
            log.lines()
                .any(|line| line.contains("WARN") && line.contains(warning)),
            "{warning}: {log}"
        );
    }

    garbles.store(false, Ordering::Relaxed);
    cluster.wait_ready().await;
    assert_sees(&cluster, "gw-1", "gw-1").await;
}
