//! Reloads of each configuration, while clients of all earlier ones stay connected.

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::programs::{self, Configuration, Proxy};
use crate::harness::{Cluster, Socket, eventually, in_time};

/// Gateways that keep clients which never answer. Their pings keep the proxies from timeouts.
const FLAGS: [&str; 3] = ["--anonymous-clients", "--pong-timeout", "1h"];

/// Setting that ends the workers from before a reload, as printed and as the test shortens it.
type WorkerLimit = (&'static str, &'static str);

const OF_NGINX: WorkerLimit = ("worker_shutdown_timeout 1h", "worker_shutdown_timeout 1s");
const OF_HAPROXY: WorkerLimit = ("mworker-max-reloads 50", "mworker-max-reloads 1");

/// Connections that last until they are dropped.
struct Visitor {
    _socket: Socket,
    _event_stream: TcpStream,
}

impl Visitor {
    /// Connects by WebSocket and by server-sent events. A reload may cut an attempt off.
    async fn connect(proxy: &Proxy, user: &str) -> Self {
        let attempt = async || {
            Some(Self {
                _socket: open_socket(proxy, user).await?,
                _event_stream: open_event_stream(proxy, user).await?,
            })
        };
        eventually(&format!("{user} connects"), attempt).await
    }
}

async fn open_socket(proxy: &Proxy, user: &str) -> Option<Socket> {
    let path = format!("/ws?user={user}");
    let mut socket = Socket::try_open_at(&proxy.clients, &path).await.ok()?;
    socket.try_welcome().await.then_some(socket)
}

async fn open_event_stream(proxy: &Proxy, user: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(&proxy.clients).await.ok()?;
    let request = format!(
        "GET /sse?user={user} HTTP/1.1\r\nHost: {}\r\n\r\n",
        proxy.clients
    );
    stream.write_all(request.as_bytes()).await.ok()?;

    let mut status = [0; 12];
    let read = in_time("a response", stream.read_exact(&mut status)).await;
    (read.is_ok() && status.ends_with(b"200")).then_some(stream)
}

async fn start_cluster() -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(gateway, &FLAGS).await;
    }
    cluster.wait_ready().await;
    cluster
}

/// Adds a visitor before the first reload and after each one, and returns all of them.
async fn reload_with_visitors(proxy: &Proxy, reloads: usize) -> Vec<Visitor> {
    let mut visitors = vec![Visitor::connect(proxy, proxy.name).await];
    for reload in 1..=reloads {
        proxy.reload().await;
        let user = format!("{}.after-reload-{reload}", proxy.name);
        visitors.push(Visitor::connect(proxy, &user).await);
    }
    visitors
}

async fn outlast(cluster: &Cluster, configuration: &Configuration, reloads: usize) {
    if let Some(proxy) = configuration.start(cluster, &[]).await {
        let _visitors = reload_with_visitors(&proxy, reloads).await;
        cluster.http.wait_ready(&proxy.api).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apache_takes_clients_after_more_reloads_than_it_has_processes_by_default() {
    outlast(&start_cluster().await, &programs::APACHE, 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts thousands of processes: .ci/full balancers"]
async fn every_configuration_takes_clients_after_300_reloads() {
    let cluster = start_cluster().await;
    for configuration in &programs::ALL {
        outlast(&cluster, configuration, 300).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nginx_and_haproxy_end_the_workers_from_before_a_reload() {
    let cluster = start_cluster().await;
    let limits = [
        ("nginx", OF_NGINX),
        ("haproxy", OF_HAPROXY),
        ("compose", OF_HAPROXY),
    ];

    join_all(limits.map(async |(name, limit)| {
        let configuration = programs::ALL.iter().find(|one| one.name == name).unwrap();
        let Some(proxy) = configuration.start(&cluster, &[limit]).await else {
            return;
        };

        let _visitors = reload_with_visitors(&proxy, 4).await;
        eventually(&format!("{name} has at most one old worker"), async || {
            (proxy.workers() <= 2).then_some(())
        })
        .await;
    }))
    .await;
}
