//! A closed stream ends its session only on a direct path, or if its process asks for that.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::process::Stream;
use crate::harness::{Cluster, eventually};

/// Proxy for one connection. Dropping it closes that connection.
struct Proxy {
    address: SocketAddr,
    _task: JoinSet<()>,
}

impl Proxy {
    /// Replaces a text in the handshake, and then forwards all bytes.
    async fn start(gateway: &str, edit: impl FnOnce(SocketAddr) -> [String; 2]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let [old, new] = edit(address);
        let mut far = TcpStream::connect(gateway).await.unwrap();

        let mut task = JoinSet::new();
        task.spawn(async move {
            let (mut near, _) = listener.accept().await.unwrap();
            let handshake = read_head(&mut near).await;
            assert!(handshake.contains(&old), "{handshake}");
            let edited = handshake.replacen(&old, &new, 1);
            far.write_all(edited.as_bytes()).await.unwrap();
            let _ = copy_bidirectional(&mut near, &mut far).await;
        });
        Self {
            address,
            _task: task,
        }
    }
}

async fn read_head(socket: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(socket.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap()
}

/// Attaches a process with these further fields, and registers a user with its name.
async fn start(address: &str, name: &str, fields: impl FnOnce(&Stream) -> Value) -> Stream {
    let mut stream = Stream::try_open(address, None).await.unwrap();
    stream.options = fields(&stream);
    let mut stream = stream.attached(name, 1, None).await;
    stream.register(&[name], &[]).await;
    stream
}

fn own_end(stream: &Stream) -> Value {
    json!({ "socket": stream.local_address() })
}

async fn is_online(cluster: &Cluster, user: &str) -> bool {
    cluster.user(&cluster.node(1).api(), user).await["online"] == true
}

async fn until_offline(cluster: &Cluster, user: &str) {
    eventually(&format!("{user} is offline"), async || {
        (!is_online(cluster, user).await).then_some(())
    })
    .await;

    let path = format!("/v1/users/{user}/history");
    let history = cluster.http.get(&cluster.node(1).api(), &path).await.body;
    let history = history.to_string();
    assert!(history.contains(r#""reason":"died""#), "{history}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_closes_its_streams_takes_only_those_offline_that_have_asked_for_it() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let gateway = api.trim_start_matches("http://");
    let unchanged = |_| [String::new(), String::new()];
    let rewritten = |own: SocketAddr| [own.to_string(), gateway.to_owned()];
    let announced = |own: SocketAddr| {
        let host = format!("{gateway}\r\nX-Forwarded-For: 192.0.2.1");
        [own.to_string(), host]
    };

    let proxies = [
        Proxy::start(gateway, unchanged).await,
        Proxy::start(gateway, announced).await,
        Proxy::start(gateway, rewritten).await,
        Proxy::start(gateway, rewritten).await,
        Proxy::start(gateway, unchanged).await,
    ];
    let at = proxies.each_ref().map(|proxy| proxy.address.to_string());
    let patient = [
        ("tcp", start(&at[0], "tcp", |_| json!({})).await),
        ("http", start(&at[1], "http", |_| json!({})).await),
        ("own-end", start(&at[2], "own-end", own_end).await),
        (
            "dialed",
            start(&at[3], "dialed", |_| json!({ "socket": at[3] })).await,
        ),
        (
            "chosen",
            start(gateway, "chosen", |_| json!({ "reattach_ms": 60_000 })).await,
        ),
    ];
    let _hasty = start(&at[4], "hasty", |_| json!({ "reattach_ms": 1000 })).await;

    // The session that waits four times as long as a direct one is the clock of this test.
    let sessions = patient.map(|(name, stream)| (name, stream.session));
    drop(proxies);
    until_offline(&cluster, "hasty").await;

    for (name, session) in sessions {
        assert!(is_online(&cluster, name).await, "{name} is offline");
        let next = Stream::open(&cluster, "gw-1").await;
        let next = next.attached(name, 2, Some(&session)).await;
        assert_eq!(next.session, session, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn either_end_of_its_socket_shows_that_a_process_has_ended() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let gateway = api.trim_start_matches("http://");

    drop(start(gateway, "own-end", own_end).await);
    drop(start(gateway, "dialed", |_| json!({ "socket": gateway })).await);

    until_offline(&cluster, "own-end").await;
    until_offline(&cluster, "dialed").await;
}
