//! Slow and dead networks of clients, and clients that only listen.

use std::time::Duration;

use futures_util::StreamExt;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::Message;

use crate::harness::{Cluster, Socket, in_time};

/// Starts a gateway with short ping timeouts.
async fn impatient(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::found(1);
    cluster.start_node(1).await;
    let flags = [&["--ping", "1s", "--pong-timeout", "1s"], flags].concat();
    cluster.start_gateway_with("gw-1", &flags).await;
    cluster.wait_ready().await;
    cluster
}

/// A simple client program: it only reads, and does not know `ping` frames.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_that_only_listens_stays_connected() {
    let cluster = impatient(&[]).await;
    let address = cluster.gateway("gw-1").address("clients");
    let opened = tokio_tungstenite::connect_async(format!("ws://{address}/ws?user=listener"));
    let (mut socket, _) = in_time("an upgrade", opened).await.unwrap();
    let mut next = async || loop {
        if let Message::Text(text) = in_time("a frame", socket.next()).await.unwrap().unwrap() {
            return serde_json::from_str::<Value>(&text).unwrap();
        }
    };
    assert_eq!(next().await["type"], "welcome");
    for _ in 0..5 {
        assert_eq!(next().await["type"], "ping");
    }
    let api = cluster.gateway("gw-1").api();
    let pushed = cluster
        .http
        .post(&api, "/v1/users/listener/push", json!({ "data": 1 }))
        .await;
    assert_eq!(pushed.status, 200, "{}", pushed.body);
    while next().await["type"] != "push" {}
}

/// Forwards one connection, with a limited rate from the gateway to the client.
async fn slow_link(to: String, bytes_per_s: usize) -> (String, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut link = JoinSet::new();
    link.spawn(async move {
        let (client, _) = listener.accept().await.unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        // A small buffer, because the gateway must not take buffered data for received data.
        socket.set_recv_buffer_size(8 << 10).unwrap();
        let gateway = socket.connect(to.parse().unwrap()).await.unwrap();
        let ((mut from_client, mut to_client), (mut from_gateway, mut to_gateway)) =
            (client.into_split(), gateway.into_split());
        let down = async {
            let mut piece = vec![0; bytes_per_s / 20];
            let mut pace = tokio::time::interval(Duration::from_millis(50));
            loop {
                pace.tick().await;
                match from_gateway.read(&mut piece).await {
                    Ok(read @ 1..) if to_client.write_all(&piece[..read]).await.is_ok() => {}
                    _ => return,
                }
            }
        };
        let up = tokio::io::copy(&mut from_client, &mut to_gateway);
        tokio::select! {
            () = down => {}
            _ = up => {}
        }
    });
    (address, link)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_message_arrives_on_a_slow_link() {
    let cluster = impatient(&[]).await;
    let (address, _link) = slow_link(
        cluster.gateway("gw-1").address("clients").to_owned(),
        200_000,
    )
    .await;
    let mut slow = Socket::try_open_at(&address, "/ws?user=slow")
        .await
        .unwrap();
    slow.welcome().await;
    let (api, text) = (cluster.gateway("gw-1").api(), "x".repeat(900_000));
    let body = json!({ "data": &text, "ack": "none" });
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/users/slow/push", body)
            .await
            .status,
        200
    );
    assert_eq!(slow.expect_push().await, text);
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/users/slow/push", json!({ "data": 2 }))
            .await
            .status,
        200
    );
    assert_eq!(slow.expect_push().await, 2);
}

/// A killed app leaves its socket open if the network does not report the loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_connections_make_room_for_a_newcomer_before_they_are_missed() {
    let mut cluster = Cluster::found(1);
    cluster.start_node(1).await;
    cluster
        .start_gateway_with(
            "gw-1",
            &["--max", "2", "--ping", "60s", "--pong-timeout", "1s"],
        )
        .await;
    cluster.wait_ready().await;
    let _dead = [
        cluster.connect("gw-1", "phone").await,
        cluster.connect("gw-1", "phone").await,
    ];
    let mut third = Socket::open(cluster.gateway("gw-1"), "/ws?user=phone&topics=room").await;
    third.welcome().await;
    let api = cluster.gateway("gw-1").api();
    let pushed = cluster
        .http
        .post(&api, "/v1/topics/room/push", json!({ "data": 1 }))
        .await;
    assert_eq!(
        (pushed.status, &pushed.body["delivered"]),
        (200, &json!(1)),
        "{}",
        pushed.body
    );
    assert_eq!(third.expect_push().await, 1);
}
