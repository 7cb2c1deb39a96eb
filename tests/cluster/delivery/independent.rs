//! Batches of independent pushes, each of which counts as a request of its own.

use axum::http::{HeaderMap, Method};
use serde_json::{Value, json};
use switchboard_test_kit::http::Client;
use switchboard_test_support::patience;

use crate::harness::{Cluster, Socket};

const BATCH: &str = "/v1/push:batch";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_push_has_the_id_and_the_answer_of_its_own_route() {
    let cluster = Cluster::start(1, 2).await;
    let (http, api) = (&cluster.http, cluster.gateway("gw-2").api());
    let mut alice = Socket::open(cluster.gateway("gw-1"), "/ws?user=alice&topics=room").await;
    let connection = alice.welcome().await["connection"]
        .as_str()
        .unwrap()
        .to_owned();
    let pushes = [
        ("user", "alice", json!({ "data": 1 })),
        (
            "connection",
            &connection,
            json!({ "data": 2, "event": "e" }),
        ),
        ("topic", "room", json!({ "data": 3, "ack": "none" })),
        ("user", "nobody", json!({ "data": 4 })),
        ("user", "alice", json!({ "data": 5, "timeout_ms": 0 })),
    ];
    let item = |(number, (kind, name, body)): (usize, &(&str, &str, Value))| {
        let mut item = body.clone();
        (item[*kind], item["idempotency_key"]) = (json!(name), json!(format!("key-{number}")));
        item
    };
    let items: Vec<_> = pushes.iter().enumerate().map(item).collect();
    let together = http
        .post(&api, BATCH, json!({ "independent": items }))
        .await;
    assert_eq!(together.status, 200, "{together:?}");

    for (number, (kind, name, body)) in pushes.iter().enumerate() {
        let (path, key) = (format!("/v1/{kind}s/{name}/push"), format!("key-{number}"));
        let mut alone = http
            .send(
                Method::POST,
                &api,
                &path,
                &[("idempotency-key", &key)],
                Some(body),
            )
            .await
            .unwrap();
        alone.body["status"] = json!(alone.status);
        assert_eq!(together.body["results"][number], alone.body);
        assert_eq!(alone.status, [200, 200, 202, 404, 400][number]);
    }
    let other_body = json!({ "user": "alice", "data": 9, "idempotency_key": "key-0" });
    let last = http
        .post(
            &api,
            BATCH,
            json!({ "independent": [other_body, { "user": "alice", "data": 6 }] }),
        )
        .await;
    assert_eq!(
        [0, 1].map(|number| &last.body["results"][number]["status"]),
        [422, 200]
    );
    for data in [1, 2, 3, 6] {
        assert_eq!(alice.expect_push().await, data, "each arrives once");
    }

    // The gateway passes on what it need not understand.
    let body = format!(
        r#"{{"independent":[{{"user":"alice","data":["\ud83d",1e999,{}{}]}}]}}"#,
        "[".repeat(200),
        "]".repeat(200)
    );
    let (client, url) = (Client::default(), format!("{api}{BATCH}"));
    let passed = client
        .request(
            Method::POST,
            &url,
            HeaderMap::new(),
            body.into(),
            patience(),
        )
        .await
        .unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(&passed.body).unwrap()["results"][0]["status"],
        200
    );

    let body = json!({ "independent": [] });
    let refused = http
        .send(
            Method::POST,
            &api,
            BATCH,
            &[("idempotency-key", "k")],
            Some(&body),
        )
        .await
        .unwrap();
    assert_eq!(refused.status, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_batch_reaches_another_gateway_whole_and_in_order() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--outbox-bytes-max", "32MiB"])
        .await;
    cluster.start_gateway_with("gw-2", &[]).await;
    cluster.wait_ready().await;
    let mut alice = Socket::open(cluster.gateway("gw-1"), "/ws?user=alice").await;
    alice.welcome().await;
    let (filler, api) = ("x".repeat(16_000), cluster.gateway("gw-2").api());
    let item = |number| json!({ "user": "alice", "data": [number, filler], "timeout_ms": 60_000 });
    let read = async {
        for number in 0..1000 {
            assert_eq!(alice.expect_push().await[0], number);
        }
    };
    let (pushed, ()) = tokio::join!(
        cluster.http.post(
            &api,
            BATCH,
            json!({ "items": Vec::from_iter((0..1000).map(item)) })
        ),
        read
    );
    let results = pushed.body["results"].as_array().unwrap();
    assert_eq!(
        results
            .iter()
            .filter(|result| result["outcome"] == "delivered")
            .count(),
        1000
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_item_of_a_plain_batch_can_have_no_key() {
    let cluster = Cluster::start(1, 0).await;
    let body = json!({ "items": [{ "user": "alice", "data": 1, "idempotency_key": "k" }] });

    let refused = cluster.http.post(&cluster.node(1).api(), BATCH, body).await;
    let why = refused.body.to_string();
    assert!(
        refused.status == 400 && why.contains("idempotency_key"),
        "{why}"
    );
}
