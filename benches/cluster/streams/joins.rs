//! Time of one join: by a `sync` on a stream, and by a `batch`, which renews no lease.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::LEASE;
use super::process::{OwnProcess, new_names};
use crate::floors::connect;
use crate::push::post;
use crate::table::Times;

/// Joins one new topic after the other, by turns in both ways. Returns the times of `sync` and of
/// `batch`.
pub(super) async fn times(api: &str, count: usize) -> [Times; 2] {
    let mut process = OwnProcess::attach(api, LEASE).await;
    let mut http = connect(api).await;
    let opening = json!({ "gateway": "batches", "lease_ms": LEASE.as_millis() });
    let opened = body_of(&post(&mut http, api, "/v1/sessions", &opening.to_string()).await);
    let session = opened["session"].as_str().expect("a session begins");
    let path = format!("/v1/sessions/{session}/batch");

    let mut syncs = Times::default();
    let mut batches = Times::default();
    for seq in 1..=count {
        let join = || json!({ "seq": seq, "ops": [{ "op": "join", "topics": new_names(1) }] });

        let began = Instant::now();
        let synced = process.request("sync", join()).await;
        syncs.push(began.elapsed());

        let began = Instant::now();
        let batched = body_of(&post(&mut http, api, &path, &join().to_string()).await);
        batches.push(began.elapsed());

        for response in [synced, batched] {
            assert_eq!(response["results"][0]["ok"], true, "{response}");
        }
    }
    [syncs, batches]
}

fn body_of(response: &str) -> Value {
    let (_, body) = response.split_once("\r\n\r\n").expect("it has a head");
    serde_json::from_str(body).expect("it is JSON")
}
