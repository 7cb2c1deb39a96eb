//! Time of one join: by a `sync` on a stream, and by one over HTTP.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::LEASE;
use super::process::{OwnProcess, new_names};
use crate::floors::connect;
use crate::push::post;
use crate::table::Times;

const SYNC: &str = "/v1/sessions:sync";

/// Joins one new topic after the other, by turns in both ways. Returns the times on the stream and
/// over HTTP.
pub(super) async fn times(api: &str, count: usize) -> [Times; 2] {
    let mut process = OwnProcess::attach(api, LEASE).await;
    let mut http = connect(api).await;
    let mut request = json!({ "gateway": "by-http", "nonce": "n", "lease_ms": LEASE.as_millis() });
    let mut opened = body_of(&post(&mut http, api, SYNC, &request.to_string()).await);
    request["session"] = opened["session"].take();

    let mut syncs = Times::default();
    let mut posts = Times::default();
    for seq in 1..=count {
        let join = || json!({ "seq": seq, "ops": [{ "op": "join", "topics": new_names(1) }] });

        let began = Instant::now();
        let synced = process.request("sync", join()).await;
        syncs.push(began.elapsed());

        let began = Instant::now();
        request["seq"] = seq.into();
        request["ops"] = join()["ops"].take();
        let posted = body_of(&post(&mut http, api, SYNC, &request.to_string()).await);
        posts.push(began.elapsed());

        for response in [synced, posted] {
            assert_eq!(response["results"][0]["ok"], true, "{response}");
        }
    }
    [syncs, posts]
}

fn body_of(response: &str) -> Value {
    let (_, body) = response.split_once("\r\n\r\n").expect("it has a head");
    serde_json::from_str(body).expect("it is JSON")
}
