//! Batches that a sender without a session continues, and its reports of lost pushes.

use std::collections::BTreeSet;

use axum::http::Method;
use serde_json::{Value, json};

use super::LONG_MS;
use super::process::Stream;
use crate::harness::{Answer, Cluster, in_time};

const BATCH: &str = "/v1/push:batch";

/// Sender of one open batch.
struct Sender<'a> {
    cluster: &'a Cluster,
    cursor: Value,
    /// Indexes of the items with results.
    finished: BTreeSet<u64>,
}

impl<'a> Sender<'a> {
    async fn begin(cluster: &'a Cluster, api: &str, items: Value) -> Self {
        let body = json!({ "items": items });
        let headers = [("switchboard-batch", "open")];
        let request = cluster
            .http
            .send(Method::POST, api, BATCH, &headers, Some(&body));

        let mut sender = Self {
            cluster,
            cursor: Value::Null,
            finished: BTreeSet::new(),
        };
        sender.take(request.await.unwrap());
        assert!(sender.cursor.is_string());
        sender
    }

    async fn send(&mut self, api: &str, items: Value) {
        let body = json!({ "continuation": { "cursor": self.cursor, "items": items } });
        self.take(self.cluster.http.post(api, BATCH, body).await);
    }

    async fn wait_for(&mut self, api: &str, indexes: &[u64]) {
        let polls = async {
            while self.finished.len() < indexes.len() {
                self.send(api, json!([])).await;
            }
        };
        in_time("the results", polls).await;
        assert!(self.finished.iter().eq(indexes), "{:?}", self.finished);
    }

    fn take(&mut self, mut answer: Answer) {
        assert_eq!(answer.status, 200, "{}", answer.body);
        for result in answer.body["results"].as_array().unwrap() {
            assert!(self.finished.insert(result["index"].as_u64().unwrap()));
        }
        self.cursor = answer.body["cursor"].take();
    }
}

fn push(topic: &str, data: usize) -> Value {
    json!({ "sessions_of": [topic], "data": data, "timeout_ms": LONG_MS })
}

/// Starts a process with a user and a topic of its name.
async fn start(cluster: &Cluster, name: &str) -> Stream {
    let mut stream = Stream::open(cluster, "gw-2").await;
    stream.options = json!({ "reattach_ms": LONG_MS });

    let mut stream = stream.attached(name, 1, None).await;
    stream.register(&[name], &[name]).await;
    stream
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_process_delays_no_other_push_or_result_through_any_process() {
    let cluster = Cluster::start(1, 2).await;
    let apis = [
        cluster.gateway("gw-1").api(),
        cluster.gateway("gw-2").api(),
        cluster.node(1).api(),
    ];
    let mut silent = start(&cluster, "silent").await;
    let mut healthy = start(&cluster, "healthy").await;

    let items = json!([push("silent", 0), push("healthy", 1), {}]);
    let mut sender = Sender::begin(&cluster, &apis[0], items).await;
    let first_cursor = sender.cursor.clone();
    let open = silent.frame("deliver").await;
    silent.acknowledge(&open).await;
    assert_eq!(healthy.take().await["data"], 1);

    for (number, api) in (3..).zip(&apis) {
        sender.send(api, json!([push("healthy", number)])).await;
        assert_eq!(healthy.take().await["data"], number);
    }
    sender.wait_for(&apis[1], &[1, 2, 3, 4, 5]).await;

    for (cursor, item, status) in [
        (&first_cursor, push("healthy", 9), 409),
        (&json!("none"), push("healthy", 9), 400),
        (&sender.cursor, json!({ "user": "healthy", "data": 9 }), 400),
    ] {
        let body = json!({ "continuation": { "cursor": cursor, "items": [item] } });
        assert_eq!(
            cluster.http.post(&apis[1], BATCH, body).await.status,
            status
        );
    }

    silent.answer(&open, json!("written")).await;
    sender.wait_for(&apis[0], &[0, 1, 2, 3, 4, 5]).await;
    assert_eq!(sender.cursor, Value::Null);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_returns_gets_the_pushes_of_a_sender_that_has_left_in_order() {
    let cluster = Cluster::start(1, 2).await;
    let apis = ["gw-1", "gw-2"].map(|name| cluster.gateway(name).api());
    let former = start(&cluster, "away").await;
    let session = former.session.clone();
    let next = Stream::open(&cluster, "gw-2").await;
    former.close().await;

    let mut sender = Sender::begin(&cluster, &apis[0], json!([push("away", 0)])).await;
    for number in 1..4 {
        sender
            .send(&apis[number % 2], json!([push("away", number)]))
            .await;
    }

    let mut next = next.attached("away", 2, Some(&session)).await;
    for number in 0..4 {
        assert_eq!(next.take_push().await["data"], number);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_report_of_lost_pushes_skips_invalid_names_and_has_a_limit() {
    let cluster = Cluster::start(1, 2).await;
    let api = cluster.node(1).api();
    let mut process = start(&cluster, "ann").await;
    let report = async |body| {
        cluster
            .http
            .post(&api, "/v1/push:missed", body)
            .await
            .status
    };

    assert_eq!(report(json!({ "users": vec!["ann"; 1001] })).await, 413);

    let names = ["", "nobody", "ann"];
    assert_eq!(
        report(json!({ "users": names, "connections": names, "topics": names })).await,
        204
    );
    let notice = process.take().await;
    assert_eq!(notice["topics"], json!(["ann"]));
    assert_eq!(notice["connections"].as_array().unwrap().len(), 1);
    assert_eq!(notice["all"], false);
}
