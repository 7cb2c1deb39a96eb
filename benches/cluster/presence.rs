//! CPU time of gateways while nothing changes in their topics with presence, and in Pusher's
//! channels with counts. Each topic has one subscriber at each of two gateways.

use std::time::Duration;

use serde_json::json;
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{PusherApp, exact_cpu_seconds};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

use super::crowd::{Crowd, PATIENCE, Pace, arrive, masked};
use super::processes::{Cluster, Process};
use super::table::{Table, Target, shown};

const SIZES: [usize; 2] = [500, 5000];
const TOPICS_OF_CLIENT: usize = 250;

/// Length of each measurement.
const PHASE: Duration = Duration::from_secs(4);

/// Interval between unrelated subscriptions.
const PACE: Duration = Duration::from_millis(100);

const APP: PusherApp = PusherApp {
    id: "counted",
    key: "key",
    secret: "secret",
};

/// Subscribes clients of each gateway to the same topics, and waits for the answers.
async fn gather(gateways: &[Process], topics: usize, query: &str, presence: bool) -> Vec<Crowd> {
    let (mut crowds, clients) = (Vec::new(), topics / TOPICS_OF_CLIENT);
    for gateway in gateways {
        let queries = (0..clients)
            .map(|n| format!("user=viewer-{n}{query}"))
            .collect();
        let subscribe = |client: usize| {
            let topics: Vec<_> = (0..TOPICS_OF_CLIENT)
                .map(|n| format!("room-{client}-{n}"))
                .collect();
            Some(
                json!({ "type": "subscribe", "id": 1, "topics": topics, "presence": presence })
                    .to_string(),
            )
        };
        let crowd =
            Crowd::gather_saying(&gateway.clients, queries, Pace::AtOnce(1), subscribe).await;
        crowd
            .hear((clients + topics * usize::from(presence)) as u64)
            .await;
        crowds.push(crowd);
    }
    sleep(PHASE / 2).await;
    crowds
}

/// Percent of a core that a gateway takes, with or without unrelated subscriptions there.
async fn load(gateway: &Process, has_others: bool) -> f64 {
    let mut other = arrive(&gateway.clients, 0, "user=other").await.0;
    let began = Instant::now();
    let before = exact_cpu_seconds(gateway.pid());
    let mut n = 0;
    while began.elapsed() < PHASE {
        if has_others {
            n += 1;
            let subscribe =
                json!({ "type": "subscribe", "topics": [format!("other-{n}")] }).to_string();
            other
                .write_all(&masked(subscribe.as_bytes()))
                .await
                .expect("the gateway reads");
        }
        sleep(PACE).await;
    }
    100.0 * (exact_cpu_seconds(gateway.pid()) - before) / began.elapsed().as_secs_f64()
}

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let gateways = [
        cluster
            .gateway_with(1, "3s", &["--replica", "lru:1000"])
            .await,
        cluster.gateway(2, "3s").await,
    ];
    let (unit, idle) = (
        "% of a core",
        Some(("without topics", load(&gateways[0], false).await)),
    );
    for size in SIZES {
        let _crowds = gather(&gateways, size, "", true).await;
        let what = format!(
            "a gateway with unchanged presence in {} topics",
            shown(size as f64)
        );
        table.line(
            &what,
            unit,
            Target::AtMost(2.0),
            load(&gateways[0], false).await,
            idle,
        );
        let beside = load(&gateways[0], true).await;
        table.line(
            "... beside 10 unrelated subscriptions a second",
            unit,
            Target::AtMost(2.0),
            beside,
            idle,
        );
    }
    let (mut app, url) = (
        APP.definition(),
        format!("http://{}/v1/apps", gateways[0].api),
    );
    (app["subscription_count"], app["clients_without_token"]) = (json!(true), json!(true));
    let created = cluster
        .http
        .json(Method::POST, &url, &[], Some(&app), PATIENCE)
        .await
        .expect("the gateway answers");
    assert_eq!(created.status, 201, "{}", created.body);
    sleep(PHASE / 4).await;
    for size in SIZES {
        let _crowds = gather(&gateways, size, &format!("&app={}", APP.id), false).await;
        let what = format!(
            "a gateway with unchanged counts in {} channels of Pusher",
            shown(size as f64)
        );
        table.line(
            &what,
            unit,
            Target::None,
            load(&gateways[0], false).await,
            idle,
        );
    }
}
