//! Resident memory of an idle client in its gateway: server-sent events beside a WebSocket.

use std::time::Duration;

use tokio::time::sleep;

use super::client::{Client, gather};
use crate::crowd::upgrade;
use crate::processes::Cluster;
use crate::table::{Table, Target};

/// Time for a gateway to give back the memory of the arrivals.
const SETTLING: Duration = Duration::from_secs(2);

pub(super) async fn run(table: &mut Table, cluster: &Cluster, count: usize) {
    let cases = [
        ("idle SSE client, resident in the gateway", false),
        ("... with an inbox", true),
    ];
    for ((what, recover), gateway) in cases.into_iter().zip([3, 5]) {
        let events =
            |host: &str, query: &str| format!("GET /sse?{query} HTTP/1.1\r\nhost: {host}\r\n\r\n");
        let sse = bytes_each(cluster, gateway, count, recover, events).await;
        let web_socket = bytes_each(cluster, gateway + 1, count, recover, upgrade).await;
        table.line(
            what,
            "B",
            Target::RatioAtMost(1.0),
            sse,
            Some(("a WebSocket with the same options", web_socket)),
        );
    }
}

/// Measures in a new gateway, because an old one would use the memory of former clients.
async fn bytes_each(
    cluster: &Cluster,
    number: usize,
    count: usize,
    recover: bool,
    request: fn(&str, &str) -> String,
) -> f64 {
    let gateway = cluster.gateway(number, "3s").await;
    let (address, last_frame) = (
        &gateway.clients,
        if recover { "\"synced\"" } else { "\"welcome\"" },
    );
    let connect = async |group: &str, n: usize| {
        let query = format!("user={group}-{number}-{n:05}&recover={recover}");
        // Source addresses of their own, because the ports of former clients are not free yet.
        Client::request(
            address,
            number * count + n,
            &request(address, &query),
            last_frame,
        )
        .await
    };
    // Creates threads, pools and the first pages of all data before the measurement.
    let _warm = gather(count / 20, async |n| connect("warm", n).await).await;
    sleep(SETTLING).await;
    let before = gateway.resident_bytes();
    let _idle = gather(count, async |n| connect("idle", n).await).await;
    sleep(SETTLING).await;
    let connected = gateway
        .metric(&cluster.http, "switchboard_gateway_connections")
        .await;
    assert_eq!(
        connected as usize,
        count + count / 20,
        "the gateway has lost clients"
    );
    (gateway.resident_bytes() as f64 - before as f64) / count as f64
}
