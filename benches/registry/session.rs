//! Server of one's own that registers connections in Switchboard by its HTTP API. Runs as a process
//! of its own.

use std::future::pending;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use switchboard_test_kit::http::{Client, Method};
use tokio::time::sleep;

/// First argument of this process.
pub(crate) const ROLE: &str = "session";

/// Operations in one batch, the maximum of the API.
const BATCH: usize = 4096;

/// Maximum wait for an answer.
const ANSWER: Duration = Duration::from_secs(30);

/// Second argument of this process, in JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) name: String,
    /// Base URL of a directory node.
    pub(crate) api: String,
    /// Connections to register.
    pub(crate) connections: usize,
}

/// Keeps the connections registered until the benchmark kills the process. Prints a line when all
/// are registered.
pub(crate) async fn run(settings: &str) {
    let Settings {
        name,
        api,
        connections,
    } = serde_json::from_str(settings).expect("settings of the benchmark");
    let http = Client::default();
    let session = send(
        &http,
        Method::POST,
        &format!("{api}/v1/sessions"),
        &json!({ "gateway": name }),
    )
    .await;
    let url = format!(
        "{api}/v1/sessions/{}",
        session["session"].as_str().expect("a session")
    );
    let renew_every =
        Duration::from_millis(session["renew_every_ms"].as_u64().expect("an interval"));
    let renew = async {
        loop {
            sleep(renew_every).await;
            send(&http, Method::PUT, &format!("{url}/renew"), &json!({})).await;
        }
    };
    let register = async {
        let serials: Vec<usize> = (1..=connections).collect();
        for (batch, seq) in serials.chunks(BATCH).zip(1..) {
            let register = |serial| json!({ "op": "register", "serial": serial, "user": format!("{name}-{serial}") });
            let ops: Vec<Value> = batch.iter().map(register).collect();
            let done = send(
                &http,
                Method::POST,
                &format!("{url}/batch"),
                &json!({ "seq": seq, "ops": ops }),
            )
            .await;
            let results = done["results"]
                .as_array()
                .expect("a result for each operation");
            assert!(
                results.iter().all(|result| result["ok"] == true),
                "{name}: not all are registered"
            );
        }
        println!("{}", json!({ "connections": connections }));
        pending::<()>().await;
    };
    tokio::join!(renew, register);
}

async fn send(http: &Client, method: Method, url: &str, body: &Value) -> Value {
    let answer = http
        .json(method, url, &[], Some(body), ANSWER)
        .await
        .expect("a node answers");
    assert!(
        (200..300).contains(&answer.status),
        "{url}: {} {}",
        answer.status,
        answer.body
    );
    answer.body
}
