//! State and room of the message store in the API, the command line and the metrics.

use axum::http::Method;
use serde_json::{Value, json};

use super::redis::{PORT, Redis, open_store, store, try_store};
use crate::harness::{Cluster, eventually};

const STORE: &str = "/v1/message-store";

/// Waits until a process reports this state, and returns the report.
async fn report(cluster: &Cluster, api: &str, state: &str) -> Value {
    let get = async || {
        Some(cluster.http.try_get(api, STORE).await?.body).filter(|report| report["state"] == state)
    };
    eventually(&format!("the store is {state}"), get).await
}

/// Like [`report`], and waits for the gauge, too.
async fn shown(cluster: &Cluster, api: &str, state: &str) -> String {
    let series = format!("switchboard_store_state{{state=\"{state}\"}}");
    eventually(&series, async || {
        (cluster.metric(api, &series).await == 1.0).then_some(())
    })
    .await;
    report(cluster, api, state).await["message"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

/// Expects that all three commands succeed and show these texts, and this state as JSON.
async fn assert_commands_show(cluster: &Cluster, api: &str, state: &str, texts: &[&str]) {
    for command in [&["status"][..], &["members"], &["messages", "store"]] {
        let text = cluster.verb(&[command, &["--api", api]].concat()).await;
        assert!(
            text.code == 0 && texts.iter().all(|part| text.out.contains(part)),
            "{command:?}: {text:?}"
        );
        let json = cluster
            .verb(&[command, &["--api", api, "-o", "json"]].concat())
            .await
            .json();
        assert_eq!(
            json.get("message_store").unwrap_or(&json)["state"],
            state,
            "{command:?}: {json}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_learns_that_the_store_is_ready_with_a_majority_and_unavailable_without() {
    let mut cluster = Cluster::start_secured(3, 1).await;
    let api = cluster.gateway("gw-1").api();
    open_store(&cluster).await;
    let reader = cluster.create_key("reader", &["read"]).await;
    let admin = std::mem::replace(&mut cluster.http, reader);
    let ready = report(&cluster, &api, "ready").await;
    assert!(
        ready["bytes"].is_u64() && ready["bytes_max"] == 1 << 30 && ready["in_use"] == true,
        "{ready}"
    );

    let first = cluster.leader().await;
    cluster.nodes.get_mut(&first).unwrap().kill();
    eventually("a push is stored", async || {
        try_store(&admin, &api, "ann", "kept").await
    })
    .await;
    assert_commands_show(&cluster, &api, "ready", &[": ready", "of 1.0 GiB used"]).await;

    let second = cluster.leader().await;
    cluster.nodes.get_mut(&second).unwrap().kill();
    let last = cluster.node(6 - first - second).api();
    for command in [&["status"][..], &["messages", "store"]] {
        let output = cluster.verb(&[command, &["--api", &last]].concat()).await;
        assert!(
            output.code == 4 && output.out.contains("message store: unavailable"),
            "{output:?}"
        );
    }
    assert_eq!(try_store(&admin, &last, "ann", "refused").await, None);
    let series = "switchboard_store_state{state=\"unavailable\"}";
    eventually(series, async || {
        (cluster.metric(&last, series).await == 1.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_is_full_from_a_refusal_until_it_has_room() {
    let mut cluster = Cluster::start_with(1, 1, &["--message-store-max-size", "64KiB"]).await;
    let api = cluster.gateway("gw-1").api();
    open_store(&cluster).await;
    let large = json!({ "data": "x".repeat(20_000), "store": true });
    let is_refused = async || {
        cluster
            .http
            .post(&api, "/v1/users/ann/push", large.clone())
            .await
            .status
            == 503
    };
    eventually("a push is refused", async || {
        is_refused().await.then_some(())
    })
    .await;
    assert!(
        shown(&cluster, &api, "full")
            .await
            .contains("--message-store-max-size")
    );
    assert!(cluster.metric(&api, "switchboard_store_used_ratio").await > 0.85);
    assert_commands_show(&cluster, &api, "full", &[": full", "of 64.0 KiB used (9"]).await;
    cluster
        .http
        .send(Method::DELETE, &api, "/v1/users/ann/messages", &[], None)
        .await
        .unwrap();
    shown(&cluster, &api, "ready").await;

    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    cluster
        .http
        .send(Method::DELETE, &api, "/v1/message-rules/all", &[], None)
        .await
        .unwrap();
    let is_idle =
        async || (cluster.metric(&api, "switchboard_store_state").await == 0.0).then_some(());
    eventually("a store without rules raises nothing", is_idle).await;
    assert_eq!(report(&cluster, &api, "ready").await["in_use"], false);

    let undrained = async |count| {
        let gauge = async || {
            cluster
                .metric(&cluster.node(1).api(), "switchboard_sessions_undrained")
                .await
        };
        eventually("the undrained gateways are counted", async || {
            (gauge().await == count).then_some(())
        })
        .await;
    };
    undrained(2.0).await;
    assert!(
        cluster
            .http
            .post(&api, "/v1/gateways/gw-2/drain", json!({}))
            .await
            .status
            < 300
    );
    undrained(1.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_shows_its_memory_and_each_reason_to_refuse_writes() {
    let mut cluster = Cluster::found(1);
    let Some(redis) = Redis::start(&cluster, PORT, "", None).await else {
        return;
    };
    cluster.environment.push(redis.setting("sender"));
    cluster.start_all(&[], 1).await;
    let api = cluster.gateway("gw-1").api();
    open_store(&cluster).await;
    store(&cluster, &api, "ann", "a").await;
    assert_commands_show(&cluster, &api, "ready", &["Redis", "used, no limit"]).await;

    redis.ask::<()>("CONFIG SET maxmemory 100kb").await;
    assert!(shown(&cluster, &api, "full").await.contains("maxmemory"));
    redis.ask::<()>("CONFIG SET maxmemory 64mb").await;
    assert_eq!(report(&cluster, &api, "ready").await["bytes_max"], 64 << 20);

    // The request itself exceeds the limit, and the server is below it again afterwards.
    let limit = redis.figure("used_memory").await.unwrap() + 400_000;
    redis
        .ask::<()>(&format!("CONFIG SET maxmemory {limit}"))
        .await;
    let large = json!({ "data": "x".repeat(900_000), "store": true });
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/users/ann/push", large)
            .await
            .status,
        503
    );
    report(&cluster, &cluster.node(1).api(), "full").await;

    redis
        .ask::<()>("CONFIG SET maxmemory 0 min-replicas-to-write 1")
        .await;
    let message = report(&cluster, &api, "unavailable").await["message"].take();
    assert!(
        message.to_string().contains("min-replicas-to-write"),
        "{message}"
    );
    redis.ask::<()>("CONFIG SET min-replicas-to-write 0").await;
    report(&cluster, &api, "ready").await;

    let ip = redis.ip.clone();
    drop(redis);
    let message = shown(&cluster, &api, "unavailable").await;
    assert!(
        message.contains(&ip) && !message.contains("hush"),
        "{message}"
    );
}
