//! TLS at the listeners for clients and services, with real TLS clients. A missing program is
//! skipped with a message.

use std::io;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::extract::State;
use axum::response::Html;
use axum::routing::{get, post};
use rustls::HandshakeKind;
use serde_json::json;
use switchboard_test_kit::{Authority, Socket as WebSocket, SocketEvent, TlsClient, installed};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;

use super::{random_text, replace};
use crate::harness::packages::chromium;
use crate::harness::{Cluster, Http, eventually, in_time, scaled};

/// Names of two certificates that share the listeners.
const NAMES: [&str; 2] = ["chat.test", "api.test"];

/// Cluster with TLS at the listeners for clients and services.
struct TlsCluster {
    cluster: Cluster,
    /// Certificate and key with the first name, and with the addresses of all processes.
    files: [PathBuf; 2],
}

impl TlsCluster {
    /// Starts a node and a gateway with certificates of these authorities, one for each name. The
    /// gateway requires tokens.
    async fn start(authorities: [&Authority; 2], trusted: &str) -> Self {
        let mut cluster = Cluster::found(1);
        let (mut chains, mut keys) = (Vec::new(), Vec::new());
        for (name, authority) in NAMES.into_iter().zip(authorities) {
            let [chain, key] = ["pem", "key"].map(|kind| cluster.file(&format!("{name}.{kind}")));
            authority
                .issue(&hosts(&cluster, name))
                .write(&chain, &key)
                .unwrap();
            chains.push(chain.display().to_string());
            keys.push(key.display().to_string());
        }
        cluster.set("SWITCHBOARD_TLS_CERT_FILE", &chains.join(","));
        cluster.set("SWITCHBOARD_TLS_KEY_FILE", &keys.join(","));
        cluster.set_file(
            "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE",
            "token-secret",
            &random_text(),
        );
        cluster.http = Http::trusting(&TlsClient::trusting(trusted));
        cluster.start_all(&[], 1).await;
        Self {
            files: [&chains[0], &keys[0]].map(PathBuf::from),
            cluster,
        }
    }

    /// Addresses of all listeners.
    fn listeners(&self) -> [String; 3] {
        let (node, gateway) = (self.cluster.node(1), self.cluster.gateway("gw-1"));
        [
            node.address("api"),
            gateway.address("api"),
            gateway.address("clients"),
        ]
        .map(str::to_owned)
    }

    async fn token(&self, user: &str) -> String {
        let secret = self.cluster.file("token-secret").display().to_string();
        let minted = self
            .cluster
            .verb(&["token", "mint", "--user", user, "--secret-file", &secret])
            .await;
        assert_eq!(minted.code, 0, "{minted:?}");
        minted.out.trim().to_owned()
    }

    /// Connects a client with a token over TLS, and waits for its welcome.
    async fn connect(&self, tls: &TlsClient, user: &str) -> WebSocket<TlsStream<TcpStream>> {
        let address = self.cluster.gateway("gw-1").address("clients");
        let stream = in_time("a handshake", tls.connect(address, NAMES[0]))
            .await
            .unwrap();
        let authorization = format!("Bearer {}", self.token(user).await);
        let headers = [("authorization", authorization.as_str())];
        let upgrade = WebSocket::upgrade(stream, address, "/ws", &headers);
        let mut socket = in_time("an upgrade", upgrade).await.unwrap();
        let SocketEvent::Frame(welcome) = in_time("a welcome", socket.event()).await else {
            panic!("{user} is closed")
        };
        assert_eq!(
            (&welcome["type"], &welcome["user"]),
            (&json!("welcome"), &json!(user)),
            "{welcome}"
        );
        socket
    }

    /// Pushes at the gateway, and waits until the push arrives.
    async fn push(&self, socket: &mut WebSocket<TlsStream<TcpStream>>, user: &str, data: &str) {
        let (api, path) = (
            self.cluster.gateway("gw-1").api(),
            format!("/v1/users/{user}/push"),
        );
        let pushed = self
            .cluster
            .http
            .post(&api, &path, json!({ "data": data }))
            .await;
        assert_eq!(pushed.status, 200, "{}", pushed.body);
        let SocketEvent::Frame(push) = in_time("a push", socket.event()).await else {
            panic!("{user} is closed")
        };
        assert_eq!(push["data"], data, "{push}");
    }
}

/// A name; the first one together with the addresses of all processes.
fn hosts(cluster: &Cluster, name: &str) -> Vec<String> {
    let mut hosts = vec![name.to_owned()];
    if name == NAMES[0] {
        hosts.extend([
            cluster.peer(1).split(':').next().unwrap().to_owned(),
            cluster.gateway_ip("gw-1"),
        ]);
    }
    hosts
}

/// Cluster with a secret and this many gateways, and the files of its certificate.
async fn sharing_tickets(authority: &Authority, gateways: u64) -> (Cluster, [PathBuf; 2]) {
    let mut cluster = Cluster::found(1);
    let [chain, key] = ["pem", "key"].map(|kind| cluster.file(&format!("tls.{kind}")));
    authority.issue(&[NAMES[0]]).write(&chain, &key).unwrap();

    cluster.set("SWITCHBOARD_TLS_CERT_FILE", &chain.display().to_string());
    cluster.set("SWITCHBOARD_TLS_KEY_FILE", &key.display().to_string());
    cluster.set("SWITCHBOARD_INSECURE", "yes");
    cluster.set_file("SWITCHBOARD_CLUSTER_SECRET_FILE", "secret", &random_text());
    cluster.http = Http::trusting(&TlsClient::trusting_anyone());
    cluster.start_all(&[], gateways).await;
    (cluster, [chain, key])
}

/// Kind of a handshake with a listener, after which the client has its ticket.
async fn handshake(tls: &TlsClient, address: &str) -> io::Result<HandshakeKind> {
    let mut stream = in_time("a handshake", tls.connect(address, NAMES[0])).await?;
    stream
        .write_all(b"GET /livez HTTP/1.1\r\nHost: chat.test\r\n\r\n")
        .await?;
    in_time("an answer", stream.read_u8()).await?;

    Ok(stream.get_ref().1.handshake_kind().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_opens_only_with_the_key_of_its_certificate_also_after_a_reload() {
    let [first, second, stranger] = ["first", "second", "stranger"].map(Authority::new);
    let (mut cluster, [chain, key]) = sharing_tickets(&first, 1).await;
    let [other_chain, other_key] =
        ["pem", "key"].map(|kind| cluster.file(&format!("other.{kind}")));
    stranger
        .issue(&NAMES)
        .write(&other_chain, &other_key)
        .unwrap();

    // Both have the cluster secret. The first one has a further certificate, the second only that.
    let flags = |chains: &[&PathBuf], keys: &[&PathBuf]| {
        let list = |files: &[&PathBuf]| {
            files
                .iter()
                .map(|file| file.to_str().unwrap())
                .collect::<Vec<_>>()
                .join(",")
        };
        [
            format!("--tls-cert-file={}", list(chains)),
            format!("--tls-key-file={}", list(keys)),
        ]
    };
    let both = flags(&[&chain, &other_chain], &[&key, &other_key]);
    cluster
        .start_gateway_with("gw-2", &both.each_ref().map(String::as_str))
        .await;
    cluster
        .start_gateway_with(
            "gw-3",
            &flags(&[&other_chain], &[&other_key])
                .each_ref()
                .map(String::as_str),
        )
        .await;
    let [own, same, foreign] =
        ["gw-1", "gw-2", "gw-3"].map(|gateway| cluster.gateway(gateway).address("clients"));

    let check = async |authority: &Authority| {
        for only in [TlsClient::with_tls12, TlsClient::with_tls13] {
            let tls = only(TlsClient::trusting(&authority.pem())).resuming();
            assert_eq!(handshake(&tls, own).await.unwrap(), HandshakeKind::Full);
            assert_eq!(handshake(&tls, same).await.unwrap(), HandshakeKind::Resumed);

            let refused = handshake(&tls, foreign).await.unwrap_err();
            assert!(refused.to_string().contains("certificate"), "{refused}");
        }
    };
    check(&first).await;

    second.issue(&[NAMES[0]]).write(&chain, &key).unwrap();
    let tls = TlsClient::trusting(&second.pem());
    for (gateway, address) in [("gw-1", own), ("gw-2", same)] {
        cluster.gateway(gateway).reload();
        eventually("the new certificate is in use", async || {
            handshake(&tls, address).await.ok()
        })
        .await;
    }
    check(&second).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_a_dead_gateway_resume_their_tls_sessions_at_another_one() {
    let (mut cluster, _) = sharing_tickets(&Authority::new("of the test"), 2).await;
    let connect = async |tls: &TlsClient, address: &str| {
        let stream = in_time("a handshake", tls.connect(address, NAMES[0]))
            .await
            .unwrap();
        let kind = stream.get_ref().1.handshake_kind();
        let mut socket = in_time(
            "an upgrade",
            WebSocket::upgrade(stream, address, "/ws?user=ann", &[]),
        )
        .await
        .unwrap();
        assert!(matches!(
            in_time("a welcome", socket.event()).await,
            SocketEvent::Frame(_)
        ));
        kind.unwrap()
    };
    let clients = [TlsClient::with_tls12, TlsClient::with_tls13]
        .map(|only| only(TlsClient::trusting_anyone()).resuming());
    for tls in &clients {
        assert_eq!(
            connect(tls, cluster.gateway("gw-1").address("clients")).await,
            HandshakeKind::Full
        );
    }
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    for tls in &clients {
        assert_eq!(
            connect(tls, cluster.gateway("gw-2").address("clients")).await,
            HandshakeKind::Resumed
        );
    }
}

/// First line of the answer to a health check at a server of this name.
async fn health(tls: &TlsClient, address: &str, name: &str) -> io::Result<String> {
    let mut stream = tls.connect(address, name).await?;
    let request = format!("GET /livez HTTP/1.1\r\nhost: {name}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer)
        .lines()
        .next()
        .unwrap_or_default()
        .to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_name_has_its_certificate_with_both_versions_of_tls() {
    let root = Authority::new("root");
    let below = root.intermediate("below the root");
    let served = TlsCluster::start([&below, &root], &root.pem()).await;
    let tls = TlsClient::trusting(&root.pem());
    for address in served.listeners() {
        let ip = address.split(':').next().unwrap();
        for (version, tls) in [
            ("1.2", tls.clone().with_tls12()),
            ("1.3", tls.clone().with_tls13()),
        ] {
            for name in [NAMES[0], NAMES[1], ip] {
                let what = format!("TLS {version} with {address} as {name}");
                let line = in_time(&what, health(&tls, &address, name)).await;
                assert_eq!(
                    line.unwrap_or_else(|error| panic!("{what}: {error}")),
                    "HTTP/1.1 200 OK",
                    "{what}"
                );
            }
            let other = in_time("another name", health(&tls, &address, "other.test")).await;
            assert!(
                other.is_err(),
                "{address} has no certificate for other.test, but: {other:?}"
            );
        }
        let stranger = TlsClient::trusting(&Authority::new("root").pem());
        let untrusted = in_time("another trust", health(&stranger, &address, NAMES[0])).await;
        assert!(
            untrusted.is_err(),
            "the client trusts another authority, but: {untrusted:?}"
        );
    }
    let mut alice = served.connect(&tls, "alice").await;
    served.push(&mut alice, "alice", "over TLS").await;
    let authority = served.cluster.file("root.pem");
    std::fs::write(&authority, root.pem()).unwrap();
    let api = served.cluster.node(1).api();
    let status = [
        "--ca-file",
        authority.to_str().unwrap(),
        "status",
        "--api",
        &api,
    ];
    let done = served.cluster.verb(&status).await;
    assert_eq!(
        done.code, 0,
        "the command line speaks TLS with {api}: {done:?}"
    );
    let gateways = served.cluster.http.get(&api, "/v1/gateways").await.body;
    let url = gateways["gateways"][0]["url"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    assert!(
        url.starts_with("wss://"),
        "clients are sent to an encrypted address: {gateways}"
    );
}

/// Runs a foreign program to its end; `None` if it is not installed.
async fn run(program: &str, arguments: &[&str]) -> Option<Output> {
    let mut command = Command::new(installed(program)?);
    command
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    Some(in_time(program, command.output()).await.unwrap())
}

/// Exit codes of curl for a certificate that it does not accept, by version.
const CURL_REFUSES: [Option<i32>; 2] = [Some(60), Some(51)];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn curl_accepts_the_certificates_and_refuses_another_name() {
    let root = Authority::new("root");
    let served =
        TlsCluster::start([&root.intermediate("below the root"), &root], &root.pem()).await;
    let authority = served.cluster.file("root.pem").display().to_string();
    std::fs::write(&authority, root.pem()).unwrap();
    for address in served.listeners() {
        let (ip, port) = address.split_once(':').unwrap();
        for (name, version, is_accepted) in [
            (NAMES[0], "1.2", true),
            (NAMES[0], "1.3", true),
            (NAMES[1], "1.3", true),
            ("other.test", "1.3", false),
        ] {
            let (place, url) = (
                format!("{name}:{port}:{ip}"),
                format!("https://{name}:{port}/livez"),
            );
            let (least, most) = (format!("--tlsv{version}"), ["--tls-max", version]);
            let arguments = [
                "--silent",
                "--show-error",
                "--fail",
                "--noproxy",
                "*",
                "--cacert",
                &authority,
                &least,
            ];
            let Some(done) = run(
                "curl",
                &[&arguments[..], &most, &["--resolve", &place, &url]].concat(),
            )
            .await
            else {
                return;
            };
            if is_accepted {
                assert!(
                    done.status.success(),
                    "{url} at {ip}, TLS {version}: {done:?}"
                )
            } else {
                assert!(
                    CURL_REFUSES.contains(&done.status.code()),
                    "{url} at {ip} is refused: {done:?}"
                )
            }
        }
    }
}

/// Prints the version of TLS and the status of an upgrade request, for each version, and `refused`
/// for another name.
const PYTHON: &str = r#"
import socket, ssl, sys
authority, host, port, name, token = sys.argv[1:]
def connect(version, name):
    context = ssl.create_default_context(cafile=authority)
    context.minimum_version = context.maximum_version = version
    return context.wrap_socket(socket.create_connection((host, int(port)), 10), server_hostname=name)
for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
    with connect(version, name) as tls:
        head = ["GET /ws HTTP/1.1", "host: " + name, "connection: upgrade", "upgrade: websocket",
                "sec-websocket-version: 13", "sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==",
                "authorization: Bearer " + token, "", ""]
        tls.sendall("\r\n".join(head).encode())
        print(tls.version(), tls.recv(4096).split()[1].decode())
try:
    connect(ssl.TLSVersion.TLSv1_3, "other.test")
except ssl.SSLCertVerificationError:
    print("refused")
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_opens_a_websocket_and_refuses_another_name() {
    let root = Authority::new("root");
    let served =
        TlsCluster::start([&root.intermediate("below the root"), &root], &root.pem()).await;
    let authority = served.cluster.file("root.pem").display().to_string();
    std::fs::write(&authority, root.pem()).unwrap();
    let (ip, port) = served
        .cluster
        .gateway("gw-1")
        .address("clients")
        .split_once(':')
        .unwrap();
    let token = served.token("alice").await;
    if let Some(done) = run(
        "python3",
        &["-c", PYTHON, &authority, ip, port, NAMES[0], &token],
    )
    .await
    {
        let expected = "TLSv1.2 101\nTLSv1.3 101\nrefused\n";
        assert_eq!(
            String::from_utf8_lossy(&done.stdout),
            expected,
            "{}",
            String::from_utf8_lossy(&done.stderr)
        );
    }
}

/// Page that opens a WebSocket, and reports its first frame to its own server.
fn page(url: &str, token: &str) -> String {
    format!(
        "<script>
        const report = text => fetch('/report', {{ method: 'POST', body: text }});
        const socket = new WebSocket('{url}', ['switchboard.v1', 'bearer.{token}']);
        socket.onmessage = event => report(event.data);
        socket.onerror = () => report('the socket failed');
        </script>"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_browser_opens_a_websocket() {
    let Some(browser) = chromium() else { return };
    let root = Authority::new("root");
    let served = TlsCluster::start([&root, &root], &root.pem()).await;
    let (ip, port) = served
        .cluster
        .gateway("gw-1")
        .address("clients")
        .split_once(':')
        .unwrap();
    let page = page(
        &format!("wss://{}:{port}/ws", NAMES[0]),
        &served.token("alice").await,
    );
    let (tell, mut told) = mpsc::unbounded_channel::<String>();
    let report = async |State(tell): State<mpsc::UnboundedSender<String>>, text: String| {
        drop(tell.send(text))
    };
    let routes = Router::new()
        .route("/", get(async move || Html(page)))
        .route("/report", post(report))
        .with_state(tell);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let server = tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() });

    let profile = served.cluster.file("browser").display().to_string();
    let mut command = Command::new(browser);
    command.args([
        "--headless",
        "--no-sandbox",
        "--disable-gpu",
        "--disable-background-networking",
        "--no-first-run",
    ]);
    // It reads trusted authorities from a store of the user, so it trusts everybody instead.
    command
        .arg("--ignore-certificate-errors")
        .arg(format!("--user-data-dir={profile}"));
    // No other name is resolved, so the browser reaches nothing but this test.
    command.arg(format!(
        "--host-resolver-rules=MAP {} {ip}, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        NAMES[0]
    ));
    command
        .args(["--remote-debugging-port=0", &url])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let mut browser = command.kill_on_drop(true).spawn().unwrap();
    let frame = in_time("a report of the browser", told.recv())
        .await
        .unwrap();
    assert!(
        frame.contains("\"welcome\"") && frame.contains("\"alice\""),
        "{frame}"
    );
    browser.kill().await.unwrap();
    server.abort();
}

/// Time within which a process must use new files after SIGHUP. Without the signal it looks at them
/// every 10 s.
const AFTER_SIGHUP: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_certificates_are_used_and_no_connection_is_dropped() {
    let [first, second, third] = ["first", "second", "third"].map(Authority::new);
    let all = [&first, &second, &third].map(Authority::pem).concat();
    let served = TlsCluster::start([&first, &first], &all).await;
    let [chain, key] = &served.files;
    let hosts = hosts(&served.cluster, NAMES[0]);
    let gateway = served.cluster.gateway("gw-1");
    let mut alice = served
        .connect(&TlsClient::trusting(&first.pem()), "alice")
        .await;
    let presents = async |authority: &Authority| {
        let tls = TlsClient::trusting(&authority.pem());
        for address in served.listeners() {
            health(&tls, &address, NAMES[0]).await.ok()?;
        }
        Some(())
    };

    second.issue(&hosts).write(chain, key).unwrap();
    eventually("all listeners present the second certificate", async || {
        presents(&second).await
    })
    .await;
    served.push(&mut alice, "alice", "second").await;

    for authority in [&third, &second, &third] {
        authority.issue(&hosts).write(chain, key).unwrap();
        let signalled = gateway.reload() & served.cluster.node(1).reload();
        let began = Instant::now();
        eventually("all listeners present the new certificate", async || {
            presents(authority).await
        })
        .await;
        assert!(
            !signalled || began.elapsed() <= scaled(AFTER_SIGHUP),
            "processes read new files soon after SIGHUP"
        );
    }
    served.push(&mut alice, "alice", "third").await;

    let name = chain.file_name().unwrap().to_str().unwrap();
    replace(chain, "no certificate");
    gateway.reload();
    eventually("the log warns of the unusable file", async || {
        gateway
            .log()
            .lines()
            .any(|line| line.contains("WARN") && line.contains(name))
            .then_some(())
    })
    .await;
    assert!(
        presents(&third).await.is_some(),
        "the former certificate stays in use"
    );
    served.push(&mut alice, "alice", "still here").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_certificate_is_a_metric_and_a_warning() {
    const DAY: Duration = Duration::from_secs(86_400);
    let root = Authority::new("root");
    let mut cluster = Cluster::found(1);
    let [chain, key] = ["tls.pem", "tls.key"].map(|name| cluster.file(name));
    let hosts = hosts(&cluster, NAMES[0]);
    let now = SystemTime::now();
    root.issue_for(&hosts, now - DAY..now + DAY)
        .write(&chain, &key)
        .unwrap();
    cluster.set("SWITCHBOARD_TLS_CERT_FILE", chain.to_str().unwrap());
    cluster.set("SWITCHBOARD_TLS_KEY_FILE", key.to_str().unwrap());
    cluster.http = Http::trusting(&TlsClient::trusting(&root.pem()));
    cluster.start_all(&[], 0).await;
    let node = cluster.node(1);
    let ends = async |at: SystemTime| {
        let expected = at.duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
        eventually(
            &format!("the metric has the end of the certificate, {expected}"),
            async || {
                let shown = cluster
                    .metric(
                        &node.api(),
                        "switchboard_certificate_expiry_timestamp_seconds",
                    )
                    .await;
                ((shown - expected).abs() < 1.5).then_some(())
            },
        )
        .await;
    };
    ends(now + DAY).await;
    eventually("the log warns that the certificate ends soon", async || {
        node.log()
            .lines()
            .any(|line| {
                line.contains("WARN") && line.contains("certificate") && line.contains(NAMES[0])
            })
            .then_some(())
    })
    .await;
    root.issue_for(&hosts, now - DAY..now + 300 * DAY)
        .write(&chain, &key)
        .unwrap();
    node.reload();
    ends(now + 300 * DAY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_file_does_not_block_the_renewal_of_another_certificate() {
    let [first, second] = ["first", "second"].map(Authority::new);
    let served = TlsCluster::start([&first, &first], &first.pem()).await;
    let [chain, key] =
        ["pem", "key"].map(|kind| served.cluster.file(&format!("{}.{kind}", NAMES[1])));
    std::fs::remove_file(&served.files[0]).unwrap();
    second
        .issue(&hosts(&served.cluster, NAMES[1]))
        .write(&chain, &key)
        .unwrap();
    let gateway = served.cluster.gateway("gw-1");
    gateway.reload();
    served.cluster.node(1).reload();
    for address in served.listeners() {
        let renewed = TlsClient::trusting(&second.pem());
        eventually("the other name is renewed", async || {
            health(&renewed, &address, NAMES[1]).await.ok()
        })
        .await;
        health(&TlsClient::trusting(&first.pem()), &address, NAMES[0])
            .await
            .expect("the former one stays in use");
    }
    let is_warning = |line: &str| line.contains("WARN") && line.contains("chat.test.pem");
    eventually("the log names the file", async || {
        gateway.log().lines().any(is_warning).then_some(())
    })
    .await;
}
