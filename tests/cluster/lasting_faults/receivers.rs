//! Receivers of webhooks and of pushes that fail.

use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::{Fault, PusherApp, PusherSocket, StandIn};
use tokio::sync::Mutex;

use super::meter::{self, Outage};
use super::{Session, for_each_fault, stand_in};
use crate::harness::{Cluster, eventually, within};

/// Time in which all waiting events arrive after an outage.
const CATCH_UP: Duration = Duration::from_secs(60);

async fn start(gateways: u64, fault: Fault) -> (Cluster, StandIn) {
    let mut cluster = meter::found(1);
    let mut receiver = stand_in(&cluster);
    receiver.fail_with(fault, 500).await;
    cluster.start_all(&[], gateways).await;
    (cluster, receiver)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_to_a_faulty_custom_gateway_cost_little() {
    for_each_fault(async |fault| {
        let (cluster, mut gateway) = start(0, fault).await;
        let session = Session::open(&cluster, Some(gateway.url())).await;
        let connection = session.register(1, "alice").await;
        let push = async |body: Value| {
            cluster
                .http
                .post(&session.api, "/v1/users/alice/push", body)
                .await
                .body
        };
        let outage = Outage::new(
            &cluster,
            format!("deliver_url {fault:?}"),
            &[gateway.address()],
        );
        let ask = async |n| {
            if n % 200 == 0 {
                session.sync(json!([])).await;
            }
            let answer = push(json!({ "data": n, "timeout_ms": 500 })).await;
            assert!(
                answer["outcome"] != "delivered" && answer["outcome"] != "offline",
                "{answer}"
            );
        };
        outage.assert_cheap(ask).await;

        let written = json!({ "results": [{ "connection": connection, "status": "written" }] });
        gateway.answer(200, &written.to_string()).await;
        if fault == Fault::Frozen {
            // Pushes are refused until the node has seen the end of its probe. Only they show that.
            eventually("the stall is over", async || {
                let answer = push(json!({ "data": 0 })).await;
                (answer["results"][0]["status"] != "unreachable").then_some(())
            })
            .await;
        }

        let answer = push(json!({ "data": 0 })).await;
        assert_eq!(
            answer["outcome"], "delivered",
            "the first push after the return: {answer}"
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_faulty_webhook_receiver_costs_little_and_loses_nothing() {
    for_each_fault(async |fault| {
        let (cluster, mut receiver) = start(0, fault).await;
        // A status that is no outage, so that only the pace of the webhook limits the attempts.
        receiver.fail_with(fault, 400).await;
        let session = Mutex::new(Session::open(&cluster, None).await);
        let api = cluster.node(1).api();
        let webhook = json!({ "url": receiver.url(), "types": ["user.online"] });
        assert_eq!(
            cluster
                .http
                .post(&api, "/v1/webhooks", webhook)
                .await
                .status,
            201
        );
        let outage = Outage::new(
            &cluster,
            format!("webhook {fault:?}"),
            &[receiver.address()],
        );
        let users = outage
            .assert_cheap(async |n| drop(session.lock().await.register(n, &format!("u{n}")).await))
            .await;

        receiver.answer(200, "").await;
        within(CATCH_UP, "the receiver has taken all events", async || {
            session.lock().await.sync(json!([])).await;
            let status = cluster.http.get(&api, "/v1/webhooks").await.body["webhooks"][0].take();
            (status["delivered"] == users).then(|| assert_eq!(status["dead"], 0, "{status}"))
        })
        .await;
    })
    .await;
}

/// Each app has its own queue and its own pauses, so this takes many apps.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_faulty_receiver_of_many_apps_costs_little_and_loses_nothing() {
    const APPS: u64 = 60;
    for_each_fault(async |fault| {
        let (cluster, mut receiver) = start(1, fault).await;
        let (node, gateway) = (cluster.node(1).api(), cluster.gateway("gw-1"));
        let mut clients = Vec::new();
        for n in 0..APPS {
            let id = n.to_string().leak();
            let app = PusherApp {
                id,
                key: id,
                secret: "secret",
            };
            let mut definition = app.definition();
            definition["webhooks"] =
                json!([{ "url": receiver.url(), "events": ["channel_occupied"], "batch": true }]);
            let create = async || cluster.http.try_post(&node, "/v1/apps", &definition).await;
            eventually("the app is created", async || {
                create().await.filter(|it| it.status == 201)
            })
            .await;
            let connect = async || {
                PusherSocket::connect(gateway.address("clients"), app)
                    .await
                    .ok()
            };
            clients.push(Mutex::new(
                eventually("a client of the app connects", connect).await,
            ));
        }
        let outage = Outage::new(
            &cluster,
            format!("webhook of apps {fault:?}"),
            &[receiver.address()],
        );
        // Every third request begins the failures of another app, whose first pauses are short.
        let ask = async |n: u64| {
            let mut client = clients[(n / 3 % APPS) as usize].lock().await;
            client.subscribe(&format!("room-{n}"), None).await.unwrap();
        };
        let channels = outage.assert_cheap(ask).await;

        receiver.answer(200, "").await;
        within(CATCH_UP, "the receiver has taken all events", async || {
            let metrics = cluster.http.text(&node, "/metrics").await;
            let is_delivery = |line: &&str| {
                line.starts_with("switchboard_app_webhook") && line.contains("delivered")
            };
            let counts = metrics
                .lines()
                .filter(is_delivery)
                .map(|line| line.rsplit(' ').next().unwrap());
            (counts
                .map(|count| count.parse::<u64>().unwrap())
                .sum::<u64>()
                >= channels)
                .then_some(())
        })
        .await;
    })
    .await;
}
