//! Cost of ten times the connections of one user, and of ten times the channels of one connection.

use switchboard_test_kit::exact_cpu_seconds;
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{PusherApp, PusherSocket};

use crate::crowd::{Crowd, PATIENCE, Pace};
use crate::processes::{Cluster, Process};
use crate::table::{Table, Target};

/// The smaller number of connections or channels.
const FEW: usize = 500;

/// Largest ratio of the CPU times that counts as linear.
const LINEAR: f64 = 15.0;

const APP: PusherApp = PusherApp {
    id: "1",
    key: "key-1",
    secret: "secret-1",
};

/// Measures the CPU time of both, each beside that of a tenth.
pub(crate) async fn run(table: &mut Table) {
    let mut line = |what: &str, [few, many]: [f64; 2]| {
        table.line(
            what,
            "CPU s",
            Target::AtMost(LINEAR * few),
            many,
            Some(("a tenth of them", few)),
        );
    };
    for (policy, flags) in [
        ("multi", &["--max", "100000"][..]),
        ("multi per device", &["--max", "1", "--per", "device"]),
        (
            "newest_wins per device",
            &["--policy", "newest_wins", "--per", "device"],
        ),
    ] {
        let seconds = [
            connections(flags, FEW).await,
            connections(flags, 10 * FEW).await,
        ];
        line(
            &format!(
                "{} connections of one user, {policy}, in its gateway and the nodes",
                10 * FEW
            ),
            seconds,
        );
    }
    let seconds = [channels(FEW).await, channels(10 * FEW).await];
    line(
        &format!(
            "{} channels of one connection, in its gateway and the nodes",
            10 * FEW
        ),
        seconds,
    );
}

/// CPU seconds of all processes. The small jobs take less than a tick of the usual clock.
fn cpu(cluster: &Cluster, gateway: &Process) -> f64 {
    cluster
        .nodes
        .iter()
        .chain([gateway])
        .map(|process| exact_cpu_seconds(process.pid()))
        .sum()
}

async fn connections(flags: &[&str], count: usize) -> f64 {
    let cluster = Cluster::start().await;
    let gateway = cluster.gateway_with(1, "30s", flags).await;
    let queries = (0..count)
        .map(|n| format!("user=one&device=d{n}"))
        .collect();
    let before = cpu(&cluster, &gateway);
    let _crowd = Crowd::gather(&gateway.clients, queries, Pace::AtOnce(64)).await;
    cpu(&cluster, &gateway) - before
}

async fn channels(count: usize) -> f64 {
    let cluster = Cluster::start().await;
    let url = format!("http://{}/v1/apps", cluster.nodes[0].api);
    cluster
        .http
        .json(Method::POST, &url, &[], Some(&APP.definition()), PATIENCE)
        .await
        .expect("an answer");
    let flags = [
        "--subscriptions-max",
        "10000",
        "--messages-per-second",
        "100000",
        "--messages-burst",
        "100000",
    ];
    let gateway = cluster.gateway_with(1, "30s", &flags).await;
    let mut socket = PusherSocket::connect(&gateway.clients, APP)
        .await
        .expect("a connection");
    let before = cpu(&cluster, &gateway);
    for first in (0..count).step_by(100) {
        for n in first..first + 100 {
            socket
                .send(
                    "pusher:subscribe",
                    serde_json::json!({ "channel": format!("c{n}") }),
                )
                .await;
        }
        for _ in 0..100 {
            let event = format!("{:?}", socket.event().await);
            assert!(event.contains("subscription_succeeded"), "{event}");
        }
    }
    cpu(&cluster, &gateway) - before
}
