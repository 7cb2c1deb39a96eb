//! Pushes and calls that are still on their way to a gateway when it ends in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use switchboard_test_kit::arguments::PEER_PORT;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::harness::{Answer, Cluster, Socket, eventually, in_time};

/// Data of the messages that never arrive at the gateway that ends.
const LATE: &str = "too late";

/// Proxy before the peer port of `gw-1`. From the first [`LATE`] on, a link carries only answers.
struct SlowWay {
    late_frames: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl SlowWay {
    /// Starts `gw-1` behind the proxy, and `gw-2`.
    async fn start_gateways(cluster: &mut Cluster) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let advertised = format!("--advertise-peer={}", listener.local_addr().unwrap());
        let gateway = format!("{}:{PEER_PORT}", cluster.gateway_ip("gw-1"));
        let late_frames = Arc::<AtomicUsize>::default();

        let count = Arc::clone(&late_frames);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut links = JoinSet::new();
            while let Ok((sender, _)) = listener.accept().await {
                if let Ok(gateway) = TcpStream::connect(&gateway).await {
                    links.spawn(pass_on(sender, gateway, Arc::clone(&count)));
                }
            }
        });

        let flags = ["--drain=60s", &advertised];
        cluster.start_gateway_with("gw-1", &flags).await;
        cluster.start_gateway("gw-2").await;
        cluster.wait_ready().await;
        Self {
            late_frames,
            _task: task,
        }
    }

    async fn wait_for_late_frames(&self, count: usize) {
        eventually("the frames are on their way", async || {
            (self.late_frames.load(Ordering::Relaxed) == count).then_some(())
        })
        .await;
    }
}

async fn pass_on(mut sender: TcpStream, mut gateway: TcpStream, late_frames: Arc<AtomicUsize>) {
    let (mut from_sender, mut to_sender) = sender.split();
    let (mut from_gateway, mut to_gateway) = gateway.split();
    let requests = async {
        let mut piece = vec![0; 16 << 10];
        let mut is_late = false;
        while let Ok(read @ 1..) = from_sender.read(&mut piece).await {
            let found = String::from_utf8_lossy(&piece[..read])
                .matches(LATE)
                .count();
            late_frames.fetch_add(found, Ordering::Relaxed);
            is_late |= found > 0;
            if !is_late && to_gateway.write_all(&piece[..read]).await.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        biased;
        _ = copy(&mut from_gateway, &mut to_sender) => {}
        () = requests => {}
    }
}

async fn connect(cluster: &Cluster, gateway: &str, query: &str) -> Socket {
    let path = format!("/ws?user=alice&calls=true{query}");
    let mut socket = Socket::open(cluster.gateway(gateway), &path).await;
    socket.welcome().await;
    socket
}

/// Ends `gw-1`, whose client resumes at `gw-2`. Returns the new socket.
async fn end_gateway(cluster: &mut Cluster, mut old: Socket) -> Socket {
    cluster.gateway("gw-1").terminate();
    old.frame("goodbye").await;

    let token = old.greeting["resume"].as_str().unwrap();
    let new = connect(cluster, "gw-2", &format!("&resume={token}&seq=0")).await;
    assert_eq!(new.greeting["resumed"], true);
    old.close().await;

    assert_eq!(cluster.gateways.remove("gw-1").unwrap().ended().await, 0);
    new
}

/// Sends a request that goes on beside the test.
fn begin(cluster: &Cluster, api: String, path: &'static str, body: Value) -> JoinSet<Answer> {
    let http = cluster.http.clone();
    let mut request = JoinSet::new();
    request.spawn(async move { http.post(&api, path, body).await });
    request
}

async fn response(mut request: JoinSet<Answer>) -> Answer {
    let done = in_time("the response", request.join_next()).await;
    done.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_pushes_follow_their_client_to_its_next_gateway() {
    let mut cluster = Cluster::start(1, 0).await;
    let way = SlowWay::start_gateways(&mut cluster).await;
    let old = connect(&cluster, "gw-1", "&topics=news").await;

    let paths = ["/v1/users/alice/push", "/v1/topics/news/push"];
    let pushes = paths.map(|path| {
        let body = json!({ "event": path, "data": LATE, "timeout_ms": 60_000 });
        begin(&cluster, cluster.node(1).api(), path, body)
    });
    way.wait_for_late_frames(paths.len()).await;
    let mut new = end_gateway(&mut cluster, old).await;

    for (path, push) in paths.into_iter().zip(pushes) {
        let Answer { status, body, .. } = response(push).await;
        let result = (status, &body["delivered"], &body["failed"]);
        assert_eq!(result, (200, &json!(1), &json!(0)), "{path}: {body}");
    }

    let mut events = Vec::new();
    for _ in paths {
        events.push(new.frame("push").await["event"].clone());
    }
    assert!(paths.iter().all(|path| events.contains(&json!(path))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_broadcast_that_its_client_has_missed_names_the_gateway() {
    let mut cluster = Cluster::start(1, 0).await;
    let way = SlowWay::start_gateways(&mut cluster).await;
    let old = connect(&cluster, "gw-1", "").await;
    let mut bob = cluster.connect("gw-2", "bob").await;

    let body = json!({ "data": LATE, "timeout_ms": 60_000 });
    let push = begin(&cluster, cluster.node(1).api(), "/v1/broadcast", body);
    way.wait_for_late_frames(1).await;
    assert_eq!(bob.expect_push().await, LATE);
    let _new = end_gateway(&mut cluster, old).await;

    let Answer { body, .. } = response(push).await;
    let result = (&body["delivered"], &body["unanswered"]);
    assert_eq!(result, (&json!(1), &json!(["gw-1"])), "{body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_call_follows_its_client_to_its_next_gateway() {
    let mut cluster = Cluster::found(1);
    let link = cluster.start_node_behind_link().await;
    let way = SlowWay::start_gateways(&mut cluster).await;
    let flags = ["--directory", &link.address, "--lease=60s"];
    cluster.start_gateway_with("gw-3", &flags).await;
    cluster.wait_ready().await;
    let old = connect(&cluster, "gw-1", "").await;

    let body = json!({ "event": "run", "data": LATE, "timeout_ms": 60_000, "wait_ms": 60_000 });
    let api = cluster.gateway("gw-3").api();
    let call = begin(&cluster, api, "/v1/users/alice/call", body);
    way.wait_for_late_frames(1).await;

    // A caller that sees the end of the connection gives the call up.
    link.cut_off("gw-3");
    let mut new = end_gateway(&mut cluster, old).await;
    link.heal();

    let answer = async {
        let id = new.frame("call").await["id"].clone();
        new.send(json!({ "type": "answer", "re": id, "data": 1 }))
            .await;
        std::future::pending().await
    };
    let Answer { status, body, .. } = tokio::select! {
        response = response(call) => response,
        never = answer => never,
    };
    assert_eq!((status, &body["gateway"]), (200, &json!("gw-2")), "{body}");
}
