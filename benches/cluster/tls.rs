//! Cost of encryption: an encrypted cluster beside a plain one, and its gateway beside a server
//! with nothing but TLS.

use std::path::Path;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use switchboard_test_kit::{Authority, TlsClient, cpu_seconds, resident_bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::crowd::{SHARE, connect_from, upgrade};
use super::floors::{self, Program};
use super::processes::{Cluster, Process, SECRET_VARIABLE, load};
use super::push::{RATE, Receivers};
use super::registrations;
use super::sockets::SERVER;
use super::table::{Table, Target, Times, median};

/// Argument with which this program runs as a server with nothing but TLS.
pub(crate) const BARE: &str = "bare-tls";

/// Clients that open one connection after the other, and the duration.
const CALLERS: usize = 32;
const HANDSHAKES: Duration = Duration::from_secs(4);

/// Idle clients, and how many of them connect at the same time.
const IDLE: usize = 4000;
const ARRIVING: usize = 32;

/// Rounds of pushes and their duration. Those with and without TLS alternate, because the machine
/// changes as well.
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(3);

/// Buffer of the bare server for each client.
const BUFFER: usize = 512;

/// Starts an encrypted cluster. It also accepts requests without TLS and without a key, so that the
/// requests of the driver are the same for both clusters.
pub(crate) async fn start_encrypted() -> Cluster {
    Cluster::start_with(|dir: &Path| {
        let file = |name: &str, text: &str| {
            let path = dir.join(name);
            std::fs::write(&path, text).expect("a file can be written");
            path.display().to_string()
        };
        let certificate = Authority::new("of the benchmark").issue(&[SERVER]);
        let variables = [
            (
                SECRET_VARIABLE,
                file("secret", "a secret of the benchmark that is long enough"),
            ),
            (
                "SWITCHBOARD_TLS_CERT_FILE",
                file("tls.pem", &certificate.chain),
            ),
            (
                "SWITCHBOARD_TLS_KEY_FILE",
                file("tls.key", &certificate.key),
            ),
            ("SWITCHBOARD_INSECURE", String::from("yes")),
        ];
        variables
            .map(|(name, value)| (name.to_owned(), value))
            .to_vec()
    })
    .await
}

pub(crate) async fn run(table: &mut Table) {
    let (plain, encrypted) = (Cluster::start().await, start_encrypted().await);
    let rates = (
        registrations::batched_rate(&encrypted).await,
        registrations::batched_rate(&plain).await,
    );
    let beside = Some(("without encryption", rates.1));
    table.line(
        "registrations, batched, over encrypted streams",
        "1/s",
        Target::None,
        rates.0,
        beside,
    );
    pushes(table, &plain, &encrypted).await;

    let gateway = encrypted.gateway(3, "3s").await;
    let tls = TlsClient::trusting_anyone();
    let bare = format!("{}:9002", encrypted.host(99));
    let server = Program::start(&[BARE, &bare]);
    drop(floors::connect(&bare).await);
    let of_gateway = handshakes_a_core(&tls, &gateway.clients, || gateway.cpu()).await;
    let of_bare = handshakes_a_core(&tls, &bare, || cpu_seconds(server.id())).await;
    let name = "a bare server on rustls";
    table.line(
        "TLS handshakes per second and core",
        "1/s",
        Target::None,
        of_gateway,
        Some((name, of_bare)),
    );

    storm(table, &encrypted, &encrypted.gateway(5, "3s").await).await;

    let with_tls = idle_bytes(Some(&tls), &gateway.clients, || gateway.resident_bytes()).await;
    let of_bare = idle_bytes(Some(&tls), &bare, || resident_bytes(server.id())).await;
    table.line(
        "memory of an idle client with TLS",
        "bytes",
        Target::None,
        with_tls,
        Some((name, of_bare)),
    );
    let other = plain.gateway(3, "3s").await;
    let without = idle_bytes(None, &other.clients, || other.resident_bytes()).await;
    table.line(
        "... the same",
        "bytes",
        Target::None,
        with_tls,
        Some(("a client without TLS", without)),
    );
}

/// Measures pushes to the sockets of another gateway. With encryption, both the stream between the
/// gateways and the sockets have TLS.
async fn pushes(table: &mut Table, plain: &Cluster, encrypted: &Cluster) {
    let tls = TlsClient::trusting_anyone();
    let mut ways = Vec::new();
    for (cluster, tls) in [(plain, None), (encrypted, Some(&tls))] {
        let (entrance, exit) = (
            cluster.gateway(1, "3s").await,
            cluster.gateway(2, "3s").await,
        );
        let receivers = Receivers::gather_with(&entrance, &exit, tls).await;
        ways.push((entrance, exit, receivers));
    }
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for ((entrance, _, receivers), times) in ways.iter().zip(&mut times) {
            times.push(receivers.times(&entrance.api, RATE, ROUND).await);
        }
    }
    println!(
        "  {ROUNDS} rounds of {ROUND:?} with and without encryption; load {}",
        load()
    );
    for (what, share) in [
        ("push over encrypted streams and sockets, p50", 0.5),
        ("... p99", 0.99),
    ] {
        let of = |rounds: &mut Vec<Times>| {
            let each: Vec<f64> = rounds
                .iter_mut()
                .map(|times| times.percentile_ms(share))
                .collect();
            median(&each).0
        };
        let [without, with] = &mut times;
        let without = of(without);
        table.line(
            what,
            "ms",
            Target::None,
            of(with),
            Some(("without encryption", without)),
        );
    }
}

/// Measures the clients of a killed gateway as they arrive at another one, with their tickets and
/// without.
async fn storm(table: &mut Table, cluster: &Cluster, survivor: &Process) {
    let mut lost = cluster.gateway(4, "3s").await;
    let clients =
        |tls: fn(TlsClient) -> TlsClient| (0..IDLE).map(move |_| tls(TlsClient::trusting_anyone()));
    let (resuming, new): (Vec<_>, Vec<_>) = (
        clients(TlsClient::resuming).collect(),
        clients(|tls| tls).collect(),
    );
    let connect_all = async |clients: &[TlsClient], address: &str| {
        let connect = async |(n, tls): (usize, &TlsClient)| {
            arrive(
                tls.handshake(connect_from(address, n).await, SERVER)
                    .await
                    .expect("a handshake"),
                address,
                n,
            )
            .await
        };
        stream::iter(clients.iter().enumerate())
            .map(connect)
            .buffer_unordered(ARRIVING)
            .collect::<Vec<_>>()
            .await
    };
    let _before = connect_all(&resuming, &lost.clients).await;
    lost.kill();
    let (mut costs, mut sockets) = (Vec::new(), Vec::new());
    for clients in [resuming, new] {
        let before = survivor.cpu();
        sockets.push(connect_all(&clients, &survivor.clients).await);
        costs.push((survivor.cpu() - before) * 1e6 / IDLE as f64);
    }
    let what = "CPU time of a connect that resumes the TLS session of a killed gateway";
    table.line(
        what,
        "us",
        Target::None,
        costs[0],
        Some(("with a full handshake", costs[1])),
    );
}

/// Opens and closes connections with full handshakes for some time. Returns the handshakes per
/// second of the server's CPU time.
async fn handshakes_a_core(tls: &TlsClient, address: &str, cpu: impl Fn() -> f64) -> f64 {
    let (before, began) = (cpu(), Instant::now());
    let mut callers = JoinSet::new();
    for n in 0..CALLERS {
        let (tls, address) = (tls.clone(), address.to_owned());
        callers.spawn(async move {
            let mut done = 0_u32;
            while began.elapsed() < HANDSHAKES {
                // Each caller has its own IP address, because closed connections occupy ports.
                let tcp = connect_from(&address, n * SHARE).await;
                let mut stream = tls.handshake(tcp, SERVER).await.expect("a handshake");
                stream.shutdown().await.expect("the server reads");
                done += 1;
            }
            done
        });
    }
    let done = f64::from(callers.join_all().await.into_iter().sum::<u32>());
    let (cpu, rate) = (cpu() - before, done / began.elapsed().as_secs_f64());
    println!(
        "  {address}: {rate:.0} handshakes/s, {:.0} us CPU each; load {}",
        cpu * 1e6 / done,
        load()
    );
    done / cpu
}

/// Connects idle clients, and returns the resident memory that each takes.
async fn idle_bytes(tls: Option<&TlsClient>, address: &str, resident: impl Fn() -> u64) -> f64 {
    let before = resident();
    let mut clients: Vec<Box<dyn Send>> = Vec::with_capacity(IDLE);
    let mut arriving = JoinSet::new();
    for n in 0..IDLE {
        if arriving.len() >= ARRIVING {
            clients.extend(
                arriving
                    .join_next()
                    .await
                    .map(|client| client.expect("no client panics")),
            );
        }
        let (tls, address) = (tls.cloned(), address.to_owned());
        arriving.spawn(async move {
            let tcp = connect_from(&address, n).await;
            let client: Box<dyn Send> = match tls {
                Some(tls) => Box::new(
                    arrive(
                        tls.handshake(tcp, SERVER).await.expect("a handshake"),
                        &address,
                        n,
                    )
                    .await,
                ),
                None => Box::new(arrive(tcp, &address, n).await),
            };
            client
        });
    }
    clients.extend(arriving.join_all().await);
    (resident().saturating_sub(before)) as f64 / clients.len() as f64
}

/// Sends the upgrade request of a client, and waits for its welcome.
async fn arrive<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, address: &str, n: usize) -> S {
    stream
        .write_all(upgrade(address, &format!("user=idle-{n}")).as_bytes())
        .await
        .expect("the server reads");
    // A write to a TLS stream may leave its bytes in a buffer.
    stream.flush().await.expect("the server reads");
    let mut got = Vec::with_capacity(BUFFER);
    while !got.windows(9).any(|nine| nine == b"\"welcome\"") {
        let read = stream.read_buf(&mut got).await;
        assert!(
            matches!(read, Ok(1..)),
            "client {n} at {address}: {read:?} after {}",
            String::from_utf8_lossy(&got)
        );
    }
    stream
}

/// Accepts clients over TLS, welcomes each, and reads what they send into a small buffer. Runs
/// forever.
pub(crate) async fn serve(address: &str) {
    let listener = TcpListener::bind(address)
        .await
        .expect("the address is free");
    let acceptor = Authority::new("of the benchmark")
        .issue(&[SERVER])
        .acceptor();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            continue;
        };
        let _ = stream.set_nodelay(true);
        let acceptor = acceptor.clone();
        tokio::spawn(async move {
            let Ok(mut stream) = acceptor.accept(stream).await else {
                return;
            };
            let mut buffer = [0; BUFFER];
            let Ok(1..) = stream.read(&mut buffer).await else {
                return;
            };
            let welcome = b"HTTP/1.1 101 Switching Protocols\r\n\r\n\x81\x12{\"type\":\"welcome\"}";
            if stream.write_all(welcome).await.is_ok() && stream.flush().await.is_ok() {
                while let Ok(1..) = stream.read(&mut buffer).await {}
            }
        });
    }
}
