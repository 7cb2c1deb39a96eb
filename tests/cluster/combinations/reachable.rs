//! Pushes right after a confirmation, through a gateway whose replica lags. Another client of the
//! same user or topic is connected, so the old view has a receiver.

use std::time::Duration;

use serde_json::{Value, json};

use super::Case;
use super::clients::{Client, Protocol};
use crate::harness::{Cluster, LaggingLink, eventually};

/// A view with the first lag counts as young, so the confirmation has to wait. With the second one
/// the sender has to.
const LAGS: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(120)];

/// Starts a cluster whose second gateway lags.
async fn start(lag: Duration) -> (Cluster, LaggingLink) {
    let mut cluster = Cluster::start(1, 0).await;
    let link = LaggingLink::to(cluster.peer(1), lag).await;
    for (gateway, directory) in [("gw-1", cluster.peer(1)), ("gw-2", link.address.clone())] {
        let listen = format!("{}:0", cluster.gateway_ip(gateway));
        cluster
            .start_gateway_with(
                gateway,
                &[
                    "--directory",
                    &directory,
                    "--listen-goim",
                    &listen,
                    "--lease",
                    "30s",
                ],
            )
            .await;
    }
    cluster.wait_ready().await;
    (cluster, link)
}

/// Connects the first client of a case at the lagging gateway, and begins a steady load there.
async fn first_client(cluster: &Cluster, case: &Case) -> Client {
    let first = Case {
        gateway: "gw-2",
        ..*case
    };
    let client = eventually("the gateway knows the app", async || {
        Client::connect(cluster, &first).await.ok()
    })
    .await;
    for _ in 0..2 {
        assert_eq!(receivers(cluster, case, "topics").await.unwrap_or(1), 1);
    }
    client
}

/// Pushes to the user or the topic of a case. `None` if the answer says that its view was old.
async fn receivers(cluster: &Cluster, case: &Case, kind: &str) -> Option<u64> {
    let name = if kind == "users" {
        case.name.to_owned()
    } else {
        case.topic()
    };
    let answer = case
        .ok(
            cluster,
            &format!("POST /v1/{kind}/{name}/push"),
            json!({ "event": "9", "data": "x" }),
        )
        .await;
    (answer["stale"] != true)
        .then(|| answer["delivered"].as_u64().unwrap() + answer["failed"].as_u64().unwrap())
}

fn case(protocol: Protocol, number: usize) -> Case {
    let app_max = (protocol == Protocol::Pusher).then_some(0);
    Case {
        protocol,
        gateway: "gw-1",
        app_max,
        name: (number + 1).to_string().leak(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_of_any_protocol_is_reached_as_soon_as_it_is_confirmed() {
    for lag in LAGS {
        let (cluster, _link) = start(lag).await;
        let protocols = [Protocol::Native, Protocol::GoimTcp, Protocol::Pusher];
        for (number, kind) in ["users", "topics"]
            .into_iter()
            .cycle()
            .take(2 * protocols.len())
            .enumerate()
        {
            let case = case(protocols[number / 2], number);
            if case.app_max.is_some() {
                assert_eq!(
                    cluster
                        .http
                        .post(&cluster.node(1).api(), "/v1/apps", case.app().definition())
                        .await
                        .status,
                    201
                );
            }
            let _first = first_client(&cluster, &case).await;
            let _second = Client::connect(&cluster, &case).await.unwrap();
            assert_eq!(
                receivers(&cluster, &case, kind).await.unwrap_or(2),
                2,
                "{kind} of {case:?} after {lag:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscriptions_of_clients_services_and_custom_gateways_are_reached_once_confirmed() {
    for lag in LAGS {
        let (cluster, _link) = start(lag).await;
        let (mut socket, api) = (
            cluster.connect("gw-1", "other").await,
            cluster.node(1).api(),
        );
        let session = cluster
            .http
            .open_session(&api, json!({ "gateway": "custom" }))
            .await;
        for (number, by) in ["client", "service", "custom topic", "custom user"]
            .into_iter()
            .enumerate()
        {
            let case = case(Protocol::Native, number);
            let (_first, topics) = (first_client(&cluster, &case).await, json!([case.topic()]));
            let post = async |path: &str, body: Value| {
                assert_eq!(cluster.http.post(&api, path, body).await.status, 200)
            };
            match by {
                "client" => {
                    socket
                        .send(json!({ "type": "subscribe", "id": 1, "topics": topics }))
                        .await;
                    socket.frame("ok").await;
                }
                "service" => post("/v1/users/other/subscribe", json!({ "topics": topics })).await,
                "custom topic" => {
                    session
                        .apply(&api, json!([{ "op": "join", "topics": topics }]))
                        .await;
                }
                _ => {
                    session
                        .apply(
                            &api,
                            json!([{ "op": "register", "serial": 1, "user": case.name }]),
                        )
                        .await;
                }
            }
            let kind = if by == "custom user" {
                "users"
            } else {
                "topics"
            };
            assert_eq!(
                receivers(&cluster, &case, kind).await.unwrap_or(2),
                2,
                "{by} after {lag:?}"
            );
        }
    }
}
