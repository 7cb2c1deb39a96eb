//! Requests to `https` URLs through the proxy in `HTTPS_PROXY`.

use serde_json::json;
use switchboard_test_kit::Authority;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::harness::{Cluster, in_time, verb};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_only_the_proxy_knows_is_reached_and_warnings_are_shown() {
    let cluster = Cluster::found(1);
    let (authority, ca) = (Authority::new("test"), cluster.file("ca.pem"));
    std::fs::write(&ca, authority.pem()).unwrap();
    let acceptor = authority.issue(&["api.invalid"]).acceptor();
    let [proxy, server] = [
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    ];
    let (url, target) = (
        format!("http://user:pass@{}", proxy.local_addr().unwrap()),
        server.local_addr().unwrap(),
    );
    let tunnel = tokio::spawn(async move {
        let mut client = BufReader::new(proxy.accept().await.unwrap().0);
        let mut head = String::new();
        while client.read_line(&mut head).await.unwrap() > 2 {}
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let _ =
            copy_bidirectional(&mut client, &mut TcpStream::connect(target).await.unwrap()).await;
        head
    });
    tokio::spawn(async move {
        let mut client = BufReader::new(
            acceptor
                .accept(server.accept().await.unwrap().0)
                .await
                .unwrap(),
        );
        while client.read_line(&mut String::new()).await.unwrap() > 2 {}
        let body = json!({ "keys": [], "revision": 1 }).to_string();
        let head = "HTTP/1.1 200 OK\r\nwarning: 299 - \"unknown field `x` is ignored\"";
        client
            .write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes())
            .await
            .unwrap();
        client.shutdown().await.unwrap();
    });
    let words = [
        "keys",
        "--api",
        "https://api.invalid",
        "--ca-file",
        ca.to_str().unwrap(),
    ];
    let done = verb(
        &words,
        &[("HTTPS_PROXY", &url), ("NO_PROXY", "other.invalid")],
    )
    .await;
    assert!(
        done.code == 0 && done.err.contains("warning: unknown field `x` is ignored"),
        "{done:?}"
    );
    let head = in_time("the end of the tunnel", tunnel).await.unwrap();
    assert!(
        head.starts_with("CONNECT api.invalid:443 ") && head.contains("Basic dXNlcjpwYXNz"),
        "{head}"
    );
}
