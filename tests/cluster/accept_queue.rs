//! Clients that connect while a process pauses.

use futures_util::future::try_join_all;
use tokio::net::TcpStream;

use crate::harness::{Cluster, in_time};

/// Clients at the listener for clients, and at each other one.
const CLIENTS: [usize; 2] = [2000, 200];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_listener_queues_as_many_connections_as_the_system_allows() {
    let system_max: usize = std::fs::read_to_string("/proc/sys/net/core/somaxconn")
        .unwrap()
        .trim()
        .parse()
        .unwrap();
    let files = switchboard_runtime::net::raise_open_files_limit();
    let cluster = Cluster::start(1, 1).await;
    let (node, gateway) = (cluster.node(1), cluster.gateway("gw-1"));
    node.freeze();
    gateway.freeze();
    let others = [
        node.address("api"),
        node.address("peer"),
        gateway.address("api"),
        gateway.address("peer"),
    ];
    for (address, clients) in others
        .map(|other| (other, CLIENTS[1]))
        .into_iter()
        .chain([(gateway.address("clients"), CLIENTS[0])])
    {
        // The cluster itself has some connections in these queues.
        let clients = clients.min(system_max / 2).min(files / 4);
        in_time(
            address,
            try_join_all((0..clients).map(|_| TcpStream::connect(address))),
        )
        .await
        .unwrap();
    }
    node.thaw();
    gateway.thaw();
}
