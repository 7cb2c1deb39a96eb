//! Custom gateways: programs that use the HTTP API.

use axum::http::Method;
use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::harness::{Answer, Cluster, SYNC, eventually, in_time};

impl Cluster {
    async fn delete(&self, api: &str, path: &str) -> Answer {
        self.http
            .send(Method::DELETE, api, path, &[], None)
            .await
            .unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_of_ones_own_holds_connections_through_any_node() {
    let cluster = Cluster::start(3, 1).await;
    let (follower, gateway) = (
        cluster.node(cluster.follower().await).api(),
        cluster.gateway("gw-1").api(),
    );
    let session = cluster
        .http
        .open_session(&follower, json!({ "gateway": "gw-9" }))
        .await;
    let epoch = session.epoch();

    // The batch is sent through a gateway, and its operations are executed in order, each with its
    // own result.
    let batch = json!({ "seq": 1, "ops": [
        { "op": "register", "serial": 7, "user": "zoe", "device": "car", "meta": { "v": 1 } },
        { "op": "register", "serial": 8, "user": "zoe" },
        { "op": "meta", "serial": 7, "meta": { "v": 2 }, "if_version": 1 },
        { "op": "meta", "serial": 7, "meta": { "v": 3 }, "if_version": 1 },
        { "op": "unregister", "serial": 8 },
        { "op": "unregister", "serial": 8 },
        { "op": "register", "serial": 8, "user": "again" },
    ]});
    let first = session.batch(&gateway, batch.clone()).await;
    let results = first["results"].as_array().unwrap();
    assert_eq!(results[0]["connection"], format!("c-{epoch}-7"));
    assert_eq!(results[0]["granted"], first["revision"]);
    assert_eq!(results[2]["meta_version"], 2);
    assert_eq!(results[3]["error"]["code"], "fenced");
    assert_eq!(
        (&results[4]["ok"], &results[5]["ok"]),
        (&json!(true), &json!(true))
    );
    assert_eq!(
        results[6]["error"]["code"], "conflict",
        "a serial is never used twice"
    );
    let again = session.batch(&follower, batch).await;
    assert_eq!(
        again, first,
        "a repeated batch is answered as the first was"
    );
    let early = json!({ "seq": 3, "ops": [{ "op": "unregister", "serial": 7 }] });
    let gap = session.sync(&follower, early).await;
    assert_eq!(gap.body["error"]["code"], "conflict");

    let user = cluster.user(&gateway, "zoe").await;
    assert_eq!(user["connections"].as_array().unwrap().len(), 1);
    assert_eq!(user["connections"][0]["meta"], json!({ "v": 2 }));
    assert_eq!(user["connections"][0]["gateway"], "gw-9");

    let taken = cluster
        .http
        .post(
            &gateway,
            SYNC,
            json!({ "gateway": "gw-9", "nonce": "other", "lease_ms": 60_000 }),
        )
        .await;
    assert_eq!(
        (taken.status, &taken.body["error"]["code"]),
        (409, &json!("conflict"))
    );
    for lease_ms in [1000, 61_000] {
        let refused = cluster
            .http
            .post(
                &gateway,
                SYNC,
                json!({ "gateway": "x", "nonce": "n", "lease_ms": lease_ms }),
            )
            .await;
        assert_eq!(refused.status, 400);
    }

    let renewed = session.sync(&follower, json!({})).await.body;
    assert_eq!(
        (
            &renewed["serve_ms"],
            &renewed["renew_every_ms"],
            &renewed["requests"]
        ),
        (&json!(48_000), &json!(12_000), &json!([]))
    );
    assert_eq!(cluster.delete(&gateway, &session.path()).await.status, 204);
    assert_eq!(cluster.user(&follower, "zoe").await["online"], false);

    let late = json!({ "ops": [{ "op": "register", "serial": 9, "user": "zoe" }] });
    let late = session.sync(&follower, late).await.body;
    assert_ne!(late["session"], session.id);
    assert_eq!(late["results"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one scenario")]
async fn pushes_reach_a_program_of_ones_own_by_http() {
    let cluster = Cluster::start(1, 1).await;
    let (arrived, mut arrivals) = mpsc::unbounded_channel();
    let deliver = async move |Json(body): Json<Value>| {
        if body["connections"].is_null() {
            arrived.send(body).unwrap();
            return Json(json!({ "delivered": 2 }));
        }
        let results: Vec<Value> = body["connections"].as_array().unwrap().iter().map(|connection| {
            json!({ "connection": connection, "status": if body["event"] == "refuse" { "gone" } else { "written" } })
        }).collect();
        arrived.send(body).unwrap();
        Json(json!({ "results": results }))
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let deliver_url = format!("http://{}/deliver", listener.local_addr().unwrap());
    let server = tokio::spawn(async move {
        axum::serve(listener, Router::new().route("/deliver", post(deliver))).await
    });

    let api = cluster.gateway("gw-1").api();
    let session = cluster
        .http
        .open_session(
            &api,
            json!({ "gateway": "gw-9", "deliver_url": deliver_url, "lease_ms": 60_000 }),
        )
        .await;
    let ops = json!({ "ops": [
        { "op": "register", "serial": 1, "user": "yan" }, { "op": "register", "serial": 2, "user": "yan" },
        { "op": "register", "serial": 3, "user": "xia" },
    ]});
    let registered = session.batch(&api, ops).await;
    let ids: Vec<Value> = registered["results"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| r["connection"].clone())
        .collect();

    for api in cluster.apis() {
        let answer = cluster
            .http
            .post(
                &api,
                "/v1/users/yan/push",
                json!({ "data": { "a": 1 }, "event": "e" }),
            )
            .await;
        assert_eq!(answer.body["delivered"], 2, "{}", answer.body);
        let body = in_time("a delivery", arrivals.recv()).await.unwrap();
        assert_eq!(body["connections"], json!(ids[..2]), "one message for both");
        assert_eq!(
            (&body["data"], &body["event"]),
            (&json!({ "a": 1 }), &json!("e"))
        );
        assert_eq!(
            (&body["id"], &body["granted"]),
            (&answer.body["id"], &registered["revision"])
        );
        let list = json!({ "users": ["xia", "nobody", "yan"], "data": 2 });
        let answer = cluster.http.post(&api, "/v1/users:push", list).await;
        assert_eq!(
            answer.body["outcomes"],
            json!({ "delivered": 2, "offline": 1 }),
            "{}",
            answer.body
        );
        let body = in_time("a delivery", arrivals.recv()).await.unwrap();
        assert_eq!(
            body["connections"].as_array().unwrap().len(),
            3,
            "one message for all users of a list"
        );
    }
    let joined = json!({ "ops": [{ "op": "join", "topics": ["room"] }] });
    let revision = session.batch(&api, joined).await["revision"].take();
    for api in cluster.apis() {
        let path = format!("/v1/topics/room/push?min_revision={revision}");
        let answer = cluster
            .http
            .post(&api, &path, json!({ "data": 7, "except": ["c-1-1"] }))
            .await;
        assert_eq!(
            (answer.status, &answer.body["delivered"]),
            (200, &json!(2)),
            "{}",
            answer.body
        );
        let body = in_time("a delivery", arrivals.recv()).await.unwrap();
        assert_eq!(
            body,
            json!({ "id": answer.body["id"], "topic": "room", "except": ["c-1-1"], "data": 7 })
        );
    }
    let refused = cluster
        .http
        .post(
            &api,
            "/v1/users/yan/push",
            json!({ "data": 1, "event": "refuse" }),
        )
        .await;
    assert_eq!(refused.body["outcome"], "failed", "{}", refused.body);
    assert_eq!(refused.body["results"][0]["status"], "gone");
    server.abort();
    let unreachable = eventually("the server is gone", async || {
        let answer = cluster
            .http
            .post(&api, "/v1/users/yan/push", json!({ "data": 1 }))
            .await;
        (answer.body["results"][0]["status"] == "unreachable").then_some(answer)
    })
    .await;
    assert_eq!(unreachable.body["outcome"], "failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_come_in_pages_and_lookups_in_bulk() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.node(1).api();
    let session = cluster
        .http
        .open_session(&api, json!({ "gateway": "gw-9", "lease_ms": 60_000 }))
        .await;
    let ops: Vec<Value> = (1..=25)
        .map(|n| json!({ "op": "register", "serial": n, "user": format!("user/{}", n % 5) }))
        .collect();
    session.apply(&api, json!(ops)).await;

    for api in cluster.apis() {
        let mut seen = Vec::new();
        let mut cursor = String::new();
        loop {
            let page = cluster
                .http
                .get(
                    &api,
                    &format!("/v1/connections?gateway=gw-9&limit=10{cursor}"),
                )
                .await
                .body;
            seen.extend(
                page["connections"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|c| c["id"].as_str().unwrap().to_owned()),
            );
            match page["next_cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => break,
            }
        }
        seen.sort();
        seen.dedup();
        assert_eq!(seen.len(), 25, "{api}");
        let bulk = json!({ "users": ["user/0", "user/1", "nobody"] });
        let found = cluster.http.post(&api, "/v1/users:lookup", bulk).await.body;
        assert_eq!(
            found["users"]["user/0"]["connections"]
                .as_array()
                .unwrap()
                .len(),
            5,
            "{api}"
        );
        assert_eq!(found["users"]["nobody"]["online"], false);
        // An encoded slash is part of the user's name.
        assert_eq!(cluster.user(&api, "user%2F1").await["online"], true);
    }
}
