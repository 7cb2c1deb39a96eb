//! Frames of goim on every transport, byte by byte.

use serde_json::json;
use switchboard_test_kit::{Authority, TlsClient};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::message;
use crate::harness::{Cluster, GoimClient, Http, Socket, eventually, goim_frame, in_time};

/// Body of an authentication.
const AUTH: &str = r#"{"mid":123,"key":"device-1","room_id":"live://1000","platform":"web","accepts":[1000,1001]}"#;

/// Checks requests, answers and pushes on one transport.
async fn check<S: AsyncRead + AsyncWrite + Unpin>(cluster: &Cluster, client: &mut GoimClient<S>) {
    client.send(&goim_frame(2, 1, b"")).await;
    client.send(&goim_frame(7, 1, AUTH.as_bytes())).await;
    let accepted = b"\0\0\0\x10\0\x10\0\x01\0\0\0\x08\0\0\0\x01";
    assert_eq!(
        client.next().await.as_deref(),
        Some(&accepted[..]),
        "frames before the authentication are skipped"
    );
    assert_eq!(client.online().await, 1);

    // `hello` by user and key, and a text of our own API.
    let pushed = cluster
        .push_to("gw-1", "users/123", message("1000", "aGVsbG8="))
        .await;
    assert_eq!(pushed["outcome"], "delivered", "{pushed}");
    client.expect(1000, b"hello").await;
    cluster
        .push_to(
            "gw-1",
            "users/goim-key:device-1",
            message("1001", "aGVsbG8="),
        )
        .await;
    client.expect(1001, b"hello").await;
    cluster
        .push_to("gw-1", "users/123", json!({ "data": "hello" }))
        .await;
    client.expect(1000, b"hello").await;

    // An operation that the client does not accept reaches it only in its room.
    let refused = cluster
        .push_to("gw-1", "users/123", message("2000", "eA=="))
        .await;
    assert_eq!(refused["results"][0]["status"], "refused", "{refused}");
    cluster
        .push_to("gw-1", "topics/live%3A%2F%2F1000", message("2000", "YQ=="))
        .await;
    client.expect(2000, b"a").await;
    client.ask(14, b"2000,2001", 15, b"2000,2001").await;
    client.ask(16, b"2001,x", 17, b"2001,x").await;
    let all = cluster
        .push_to("gw-1", "broadcast", message("2000", "Yg=="))
        .await;
    client.expect(2000, b"b").await;
    assert_eq!(
        all["delivered"], 1,
        "a client with a user and a key gets it once: {all}"
    );

    // The room, and operations of applications.
    client.ask(12, b"live://7", 13, b"live://7").await;
    assert_eq!(client.online().await, 1);
    cluster
        .push_to("gw-1", "topics/live%3A%2F%2F7", message("1", "Yw=="))
        .await;
    client.expect(1, b"c").await;
    client.ask(12, b"", 13, b"").await;
    assert_eq!(client.online().await, 0);
    for operation in [4, 7, 1000] {
        client.ask(operation, b"body", operation, b"").await;
    }
    let large = "x".repeat(200_000);
    cluster
        .push_to("gw-1", "users/123", json!({ "data": large }))
        .await;
    client.expect(1000, large.as_bytes()).await;
}

/// Waits until the user is offline, so that the next client of the test starts anew.
async fn left(cluster: &Cluster) {
    let api = cluster.gateway("gw-1").api();
    eventually("the client has left", async || {
        let users = ["123", "goim-key:device-1"];
        let found = cluster
            .http
            .post(&api, "/v1/users:lookup", json!({ "users": users }))
            .await
            .body;
        users
            .iter()
            .all(|user| found["users"][*user]["online"] == false)
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_are_those_of_goim_over_websocket_and_tcp() {
    let cluster = Cluster::start_with_goim(1, 1, &[]).await;
    let gateway = cluster.gateway("gw-1");
    check(&cluster, &mut GoimClient::tcp(gateway).await).await;
    left(&cluster).await;
    let offered = "Sec-WebSocket-Protocol: chat, switchboard.v1\r\nSec-WebSocket-Extensions: permessage-deflate\r\n";
    let mut web = GoimClient::web(gateway, offered).await;
    assert!(web.head.starts_with("HTTP/1.1 101 "), "{}", web.head);
    assert!(
        !web.head
            .to_ascii_lowercase()
            .contains("sec-websocket-protocol"),
        "{}",
        web.head
    );
    assert!(
        !web.head
            .to_ascii_lowercase()
            .contains("sec-websocket-extensions"),
        "{}",
        web.head
    );
    web.ping().await;
    check(&cluster, &mut web).await;
    web.ping().await;
    // A close frame is answered by the end of the connection.
    web.send_as(0x88, b"\x03\xe8").await;
    web.expect_end().await;
    left(&cluster).await;

    // Text is taken as well, whatever bytes it has. What follows the frame is ignored.
    let mut text = GoimClient::web(gateway, "").await;
    let auth = format!("{{\"mid\":123,\"platform\":\"{}\"}}", "x".repeat(200));
    text.send_as(
        0x81,
        &[goim_frame(7, 9, auth.as_bytes()), goim_frame(2, 1, b"")].concat(),
    )
    .await;
    assert_eq!(text.next().await, Some(goim_frame(8, 9, b"")));
    // Clients of our own protocol are served beside those of goim.
    let mut own = cluster.connect("gw-1", "123").await;
    let pushed = cluster
        .push_to("gw-1", "users/123", message("7", "eA=="))
        .await;
    assert_eq!(pushed["results"].as_array().unwrap().len(), 2, "{pushed}");
    let push = own.frame("push").await;
    assert_eq!(
        (&push["event"], &push["data_b64"]),
        (&json!("7"), &json!("eA=="))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_frames_and_authentications_end_the_connection_without_a_byte() {
    let cluster = Cluster::start_with_goim(1, 1, &[]).await;
    let gateway = cluster.gateway("gw-1");
    let key = format!("{{\"key\":\"{}\"}}", "k".repeat(300));
    let room = format!("{{\"room_id\":\"{}\"}}", "r".repeat(200));
    let bodies = [
        "",
        "hello",
        "[]",
        r#"{"mid":"123"}"#,
        r#"{"mid":5.0}"#,
        r#"{"key":"\u0000"}"#,
        &key,
        &room,
    ];
    let mut frames: Vec<Vec<u8>> = bodies
        .iter()
        .map(|body| goim_frame(7, 1, body.as_bytes()))
        .collect();
    frames.push(goim_frame(7, 1, &[b' '; 4097]));
    frames.push(b"\0\0\0\x10\0\x11\0\x01\0\0\0\x07\0\0\0\x01".to_vec());
    for bytes in frames {
        for mut client in [
            GoimClient::tcp(gateway).await,
            GoimClient::web(gateway, "").await,
        ] {
            client.send(&bytes).await;
            client.expect_end().await;
        }
    }
    for short in [
        &b"\0\0\0\x10"[..],
        b"\0\0\0\x12\0\x10\0\x01\0\0\0\x07\0\0\0\x01{",
    ] {
        let mut client = GoimClient::web(gateway, "").await;
        client.send(short).await;
        client.expect_end().await;
    }
    // Nor does a client stay that never authenticates.
    let [mut tcp, mut web] = [
        GoimClient::tcp(gateway).await,
        GoimClient::web(gateway, "").await,
    ];
    tcp.expect_end().await;
    web.expect_end().await;
    assert_eq!(
        cluster.http.get(&gateway.api(), "/v1/stats").await.body["connections"],
        0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_setting_the_path_belongs_to_others() {
    let mut cluster = Cluster::found(1);
    cluster.start_node(1).await;
    cluster.start_gateway("gw-1").await;
    cluster
        .start_gateway_with("gw-2", &["--client-path", "/sub"])
        .await;
    cluster.wait_ready().await;
    let refused = GoimClient::web(cluster.gateway("gw-1"), "").await;
    assert!(
        refused.head.starts_with("HTTP/1.1 404 "),
        "{}",
        refused.head
    );
    Socket::open(cluster.gateway("gw-2"), "/sub?user=alice")
        .await
        .welcome()
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_transports_are_encrypted_with_the_certificates_of_the_gateway() {
    let mut cluster = Cluster::found(1);
    let authority = Authority::new("root");
    let [chain, key] = ["pem", "key"].map(|kind| cluster.file(&format!("goim.{kind}")));
    let hosts = [
        String::from("chat.test"),
        cluster.gateway_ip("gw-1"),
        ip_of(&cluster.peer(1)),
    ];
    authority.issue(&hosts).write(&chain, &key).unwrap();
    for (variable, file) in [
        ("SWITCHBOARD_TLS_CERT_FILE", &chain),
        ("SWITCHBOARD_TLS_KEY_FILE", &key),
    ] {
        cluster
            .environment
            .push((variable.to_owned(), file.display().to_string()));
    }
    let tls = TlsClient::trusting(&authority.pem());
    cluster.http = Http::trusting(&tls);
    cluster.start_node(1).await;
    cluster.start_goim_gateways(1, &[]).await;
    let gateway = cluster.gateway("gw-1");
    let tcp = in_time(
        "a handshake",
        tls.connect(gateway.address("goim"), "chat.test"),
    )
    .await
    .unwrap();
    check(&cluster, &mut GoimClient::on(tcp)).await;
    left(&cluster).await;
    let web = in_time(
        "a handshake",
        tls.connect(gateway.address("clients"), "chat.test"),
    )
    .await
    .unwrap();
    check(&cluster, &mut GoimClient::upgrade(web, "").await).await;
    let mut plain = GoimClient::tcp(gateway).await;
    plain.send(&goim_frame(7, 1, AUTH.as_bytes())).await;
    plain.expect_end().await;
}

fn ip_of(address: &str) -> String {
    address.rsplit_once(':').unwrap().0.to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_names_the_client_and_each_address_has_its_limit() {
    let flags = [
        "--anonymous-clients",
        "--trusted-proxies",
        "127.0.0.0/8",
        "--proxy-protocol",
        "--connections-per-address-max",
        "1",
    ];
    let cluster = Cluster::start_with_goim(1, 1, &flags).await;
    let gateway = cluster.gateway("gw-1");
    let from = async |source: &str| {
        let mut stream = TcpStream::connect(gateway.address("goim")).await.unwrap();
        stream
            .write_all(format!("PROXY TCP4 {source} 10.0.0.1 4711 3101\r\n").as_bytes())
            .await
            .unwrap();
        GoimClient::on(stream)
    };
    let mut first = from("198.51.100.1").await;
    first.enter(r#"{"mid":1}"#).await;
    let found = cluster.user(&gateway.api(), "1").await;
    assert_eq!(found["connections"][0]["remote"], "198.51.100.1", "{found}");
    let mut second = from("198.51.100.1").await;
    second.send(&goim_frame(7, 1, b"{}")).await;
    second.expect_end().await;
    from("198.51.100.2").await.enter("{}").await;
    assert_eq!(first.online().await, 0);
}
