//! HTTP connections that outlast a request. Behind a load balancer that forwards TCP, each of them
//! binds its client to one gateway.

use axum::http::Method;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::{Cluster, Socket, in_time};

const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: c3dpdGNoYm9hcmQgdGVzdA==\r\n";

/// Starts a gateway that keeps idle connections for longer than a test lasts.
async fn start(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &[&["--handshake-timeout", "10min"], flags].concat())
        .await;
    cluster.wait_ready().await;
    cluster
}

async fn connect(cluster: &Cluster) -> TcpStream {
    TcpStream::connect(cluster.gateway("gw-1").address("clients"))
        .await
        .unwrap()
}

/// Sends a request, and returns the head of the response in lower case.
async fn get(stream: &mut TcpStream, path: &str, headers: &str) -> String {
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n{headers}\r\n").as_bytes())
        .await
        .unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(
            in_time("a response", stream.read_u8()).await.unwrap(),
        ));
    }
    head.to_lowercase()
}

async fn expect_end(mut stream: TcpStream) -> String {
    let mut rest = String::new();
    in_time(
        "the gateway closes the connection",
        stream.read_to_string(&mut rest),
    )
    .await
    .unwrap();
    rest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_temporary_refusal_ends_its_connection() {
    let cluster = start(&["--connections-per-address-max", "1"]).await;
    let mut only = Socket::open(cluster.gateway("gw-1"), "/ws?user=ann").await;
    only.welcome().await;
    for (path, headers, status) in [
        ("/sse?user=bob", "", "200"),
        ("/ws?user=bob", UPGRADE, "429"),
    ] {
        let mut stream = connect(&cluster).await;
        let head = get(&mut stream, path, headers).await;
        assert!(
            head.starts_with(&format!("http/1.1 {status}")) && head.contains("connection: close"),
            "{head}"
        );
        assert!(expect_end(stream).await.contains("connection limit"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_keeps_no_connection_alive_while_it_drains() {
    let cluster = start(&[]).await;
    let (unused, mut idle) = (connect(&cluster).await, connect(&cluster).await);
    assert!(
        !get(&mut idle, "/livez", "")
            .await
            .contains("connection: close")
    );

    let (api, path) = (cluster.node(1).api(), "/v1/gateways/gw-1/drain");
    assert!(cluster.http.post(&api, path, json!({})).await.status < 300);
    expect_end(unused).await;
    expect_end(idle).await;
    let mut late = connect(&cluster).await;
    assert!(
        get(&mut late, "/livez", "")
            .await
            .contains("connection: close")
    );
    expect_end(late).await;

    assert!(
        cluster
            .http
            .send(Method::DELETE, &api, path, &[], None)
            .await
            .unwrap()
            .status
            < 300
    );
    cluster
        .http
        .get(
            &cluster.gateway("gw-1").api(),
            "/v1/gateways?consistency=linearizable",
        )
        .await;
    cluster.wait_ready().await;
    assert!(
        !get(&mut connect(&cluster).await, "/livez", "")
            .await
            .contains("connection: close")
    );
}
