//! Strangers at the listeners of a secured cluster: all are refused or cut off in time, at little
//! cost, while others are served.

use std::time::{Duration, SystemTime};

use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use serde_json::json;
use switchboard_test_kit::{Authority, Certificate, TlsClient};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::random_text;
use crate::harness::{Cluster, Http, Process, connect_from, eventually, in_time, scaled, within};

/// Request that every listener for HTTP would answer.
const REQUEST: &[u8] = b"GET /livez HTTP/1.1\r\nhost: stranger\r\nconnection: close\r\n\r\n";

/// Longest time that a gateway or node gives to a handshake that does not go on, with some
/// tolerance.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(15);

/// Strangers with the same half of a handshake at once.
const CROWD: usize = 300;

/// Memory that such a crowd may take. An unfinished handshake has a few buffers of some KiB.
const CROWD_BYTES_MAX: u64 = 48 << 20;

/// Stranger with the bytes or the TLS client that it brings.
enum Stranger {
    Bytes(&'static str, Vec<u8>),
    Tls(&'static str, Box<TlsClient>),
}

/// First half of the first message of a TLS client.
fn half_a_hello() -> Vec<u8> {
    let config = TlsClient::trusting_anyone().config();
    let mut client =
        ClientConnection::new(config, ServerName::try_from("localhost").unwrap()).unwrap();
    let mut hello = Vec::new();
    client.write_tls(&mut hello).unwrap();
    hello.truncate(hello.len() / 2);
    hello
}

/// Strangers who do not speak TLS to the end.
fn without_tls() -> Vec<Stranger> {
    // Pseudo-random bytes, the same in each run.
    let garbage: Vec<u8> = (0..4096_u32)
        .map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    vec![
        Stranger::Bytes("garbage", garbage),
        Stranger::Bytes("plain HTTP", REQUEST.to_vec()),
        Stranger::Bytes("half a handshake", half_a_hello()),
        Stranger::Bytes("nothing", Vec::new()),
    ]
}

/// Strangers who speak TLS, with a certificate that no process of the cluster may accept.
fn with_tls(of_the_cluster: Option<&Authority>) -> Vec<Stranger> {
    let client = TlsClient::trusting_anyone();
    let stranger = |name, certificate: Certificate| {
        Stranger::Tls(
            name,
            Box::new(TlsClient::trusting_anyone().with_certificate(certificate)),
        )
    };
    let names = ["spiffe://switchboard/node/1"];
    let mut strangers = vec![
        Stranger::Tls("no certificate", Box::new(client)),
        stranger(
            "a certificate of another authority",
            Authority::new("switchboard").issue(&names),
        ),
    ];
    if let Some(authority) = of_the_cluster {
        let now = SystemTime::now();
        let expired = authority.issue_for(
            &names,
            now - Duration::from_secs(7200)..now - Duration::from_secs(3600),
        );
        strangers.push(stranger("an expired certificate", expired));
        strangers.push(stranger(
            "a certificate without a role",
            authority.issue(&["127.0.0.1"]),
        ));
    }
    strangers
}

/// Everything that arrives until the other side ends the connection, in order or not.
async fn read_to_end(mut stream: impl AsyncRead + Unpin) -> Vec<u8> {
    let mut answer = Vec::new();
    // An error ends the connection, too.
    let _ = stream.read_to_end(&mut answer).await;
    answer
}

impl Stranger {
    fn name(&self) -> &'static str {
        match self {
            Self::Bytes(name, _) | Self::Tls(name, _) => name,
        }
    }

    /// Visits a listener, and returns the answer until the end of the connection.
    async fn visit(&self, address: &str) -> Vec<u8> {
        match self {
            Self::Bytes(_, bytes) => {
                let mut stream = TcpStream::connect(address).await.unwrap();
                // The other side may refuse the first bytes already.
                let _ = stream.write_all(bytes).await;
                read_to_end(stream).await
            }
            Self::Tls(_, client) => {
                // With TLS 1.2 the refusal is a part of the handshake.
                let Ok(mut stream) = client.connect(address, "localhost").await else {
                    return Vec::new();
                };
                let _ = stream.write_all(REQUEST).await;
                read_to_end(stream).await
            }
        }
    }
}

/// Has all strangers visit all listeners at once. Each connection must end in time, without an
/// answer to its request.
async fn refuse_all(listeners: &[(String, String)], strangers: impl Fn() -> Vec<Stranger>) {
    let mut visits = JoinSet::new();
    for (listener, address) in listeners {
        for stranger in strangers() {
            let (listener, address) = (listener.clone(), address.clone());
            visits.spawn(async move {
                let what = format!("{} at the {listener} listener", stranger.name());
                let visit =
                    tokio::time::timeout(scaled(HANDSHAKE_WITHIN), stranger.visit(&address));
                let answer = visit
                    .await
                    .unwrap_or_else(|_| panic!("{what}: the connection is still open"));
                let text = String::from_utf8_lossy(&answer);
                assert!(!text.starts_with("HTTP/1.1 2"), "{what} was served: {text}");
            });
        }
    }
    while let Some(visit) = visits.join_next().await {
        visit.unwrap();
    }
}

fn listeners(cluster: &Cluster, which: &[&str]) -> Vec<(String, String)> {
    let processes = [
        ("node", cluster.node(1)),
        ("gateway", cluster.gateway("gw-1")),
    ];
    let of = |(role, process): (&str, &Process)| {
        let own = which
            .iter()
            .filter(|which| !(role == "node" && **which == "clients"));
        own.map(|which| {
            (
                format!("{role}'s {which}"),
                process.address(which).to_owned(),
            )
        })
        .collect::<Vec<_>>()
    };
    processes.into_iter().flat_map(of).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_listener_refuses_strangers_while_others_are_served() {
    let mut cluster = Cluster::secured(1);
    let authority = Authority::new("of the tests");
    let ips = [
        cluster.peer(1).split(':').next().unwrap().to_owned(),
        cluster.gateway_ip("gw-1"),
    ];
    let certificate = authority.issue(&ips);
    cluster.set_file("SWITCHBOARD_TLS_CERT_FILE", "tls.pem", &certificate.chain);
    cluster.set_file("SWITCHBOARD_TLS_KEY_FILE", "tls.key", &certificate.key);
    let key = cluster.http.key().unwrap().to_owned();
    cluster.http = Http::trusting(&TlsClient::trusting(&authority.pem())).with_key(&key);
    cluster.start_all(&[], 1).await;
    cluster.wait_for_key(&cluster.http).await;

    let (all, peers) = (
        listeners(&cluster, &["api", "peer", "clients"]),
        listeners(&cluster, &["peer"]),
    );
    let strangers = async {
        refuse_all(&all, without_tls).await;
        refuse_all(&peers, || with_tls(None)).await;
    };
    let api = cluster.gateway("gw-1").api();
    let served = async || {
        let answer = in_time(
            "an answer to a service",
            cluster.http.get(&api, "/v1/users/alice"),
        )
        .await;
        assert_eq!(
            answer.status, 200,
            "a service with a key is served meanwhile: {}",
            answer.body
        );
        None::<()>
    };
    tokio::select! {
        () = strangers => {}
        _ = eventually("the strangers are gone", served) => {}
    }
    for process in cluster
        .nodes
        .values_mut()
        .chain(cluster.gateways.values_mut())
    {
        assert!(process.still_runs(), "{} lives", process.ready());
        assert!(!process.log().contains("panicked"), "{}", process.log());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_with_an_expired_certificate_or_one_without_a_role_is_refused() {
    let mut cluster = Cluster::found(1);
    let authority = Authority::new("of strangers");
    let dir = cluster.file("pki").display().to_string();
    for words in [
        &["init"][..],
        &["issue", "node", "1"],
        &["issue", "gateway", "gw-1"],
    ] {
        let done = cluster
            .verb(&[&["cert", words[0], "--dir", &dir], &words[1..]].concat())
            .await;
        assert_eq!(done.code, 0, "cert {words:?}: {done:?}");
    }
    let file = |name: &str| format!("{dir}/{name}");
    // The operator trusts both authorities.
    let trusted = std::fs::read_to_string(file("ca.pem")).unwrap() + &authority.pem();
    cluster.set_file("SWITCHBOARD_PEER_CA_FILE", "trusted.pem", &trusted);
    cluster.set_file("SWITCHBOARD_FIRST_KEY_FILE", "first-key", &random_text());
    let (node, node_key) = (file("node-1.pem"), file("node-1.key"));
    cluster
        .start_node_with(
            1,
            &["--peer-cert-file", &node, "--peer-key-file", &node_key],
        )
        .await;
    let (gateway, gateway_key) = (file("gateway-gw-1.pem"), file("gateway-gw-1.key"));
    cluster
        .start_gateway_with(
            "gw-1",
            &[
                "--peer-cert-file",
                &gateway,
                "--peer-key-file",
                &gateway_key,
            ],
        )
        .await;
    cluster.wait_ready().await;
    refuse_all(&listeners(&cluster, &["peer"]), || {
        with_tls(Some(&authority))
    })
    .await;
    cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hundreds_of_unfinished_handshakes_cost_little_and_end_in_time() {
    let cluster = Cluster::start_secured(1, 1).await;
    let mut client = cluster.connect("gw-1", "alice").await;
    for (name, process) in [
        ("node", cluster.node(1)),
        ("gateway", cluster.gateway("gw-1")),
    ] {
        let (files, memory) = (process.open_files(), process.resident_bytes());
        let (hello, mut crowd) = (half_a_hello(), Vec::new());
        for _ in 0..CROWD {
            // The processes of the cluster have another address, because a process limits the
            // strangers of each, and closes the connections of others at once.
            let mut stream = connect_from([127, 0, 0, 77], process.address("peer"))
                .await
                .unwrap();
            let _ = stream.write_all(&hello).await;
            crowd.push(stream);
        }
        let api = cluster.node(1).api();
        let pushed = in_time(
            "a push",
            cluster
                .http
                .post(&api, "/v1/users/alice/push", json!({ "data": name })),
        )
        .await;
        assert_eq!(
            pushed.status, 200,
            "a service is served beside {CROWD} strangers at the {name}: {}",
            pushed.body
        );
        assert_eq!(client.expect_push().await, name);
        let (now_open, taken) = (
            process.open_files(),
            process.resident_bytes().saturating_sub(memory),
        );
        assert!(
            now_open <= files + CROWD as u64 + 50,
            "the {name} has {now_open} open files, {files} before"
        );
        assert!(
            taken < CROWD_BYTES_MAX,
            "{CROWD} strangers take {taken} bytes of the {name}"
        );
        within(
            HANDSHAKE_WITHIN,
            &format!("the {name} has closed the strangers' connections"),
            async || (process.open_files() <= files + 50).then_some(()),
        )
        .await;
        drop(crowd);
    }
}
