//! Bodies of the largest size that are made to take much memory, or to get a long answer.

use axum::http::{HeaderMap, Method};
use serde_json::json;
use switchboard_test_kit::PusherApp;
use switchboard_test_kit::http::Client;

use crate::harness::{Cluster, patience};

/// Maximum growth of a process during a request, as a multiple of the body.
const FACTOR_MAX: u64 = 8;

/// Body of about `bytes` bytes, with copies of `entry` in place of the `@`.
fn filled(form: &str, entry: &str, bytes: usize) -> String {
    form.replace('@', entry.repeat((bytes - form.len()) / entry.len()).trim_end_matches(','))
}

fn peak_bytes(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.split_whitespace().next().unwrap().parse::<u64>().unwrap() << 10
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_takes_at_most_eight_times_its_size_and_its_refusal_is_short() {
    let mut cluster = Cluster::start(1, 0).await;
    let app = PusherApp { id: "1", key: "key", secret: "secret" };
    assert_eq!(cluster.http.post(&cluster.node(1).api(), "/v1/apps", app.definition()).await.status, 201);
    let (large, medium) = (15 << 20, 3_900_000);
    let info = json!({ "name": "e", "channel": "c", "data": "d", "info": "\u{7f}".repeat(large) });
    for (path, body, status) in [
        ("/v1/push:batch", filled(r#"{"items":[@]}"#, "{},", large), 413),
        ("/v1/push:batch", filled(r#"{"items":[{"user":"a","data":1,"devices":[@]}]}"#, r#""","#, large), 413),
        ("/v1/push:batch", filled(r#"{"items":[{"ttl_ms":"@"}]}"#, "\u{7f}", large), 400),
        ("/v1/push:batch", filled(r#"{"items":"@"}"#, "\u{7f}", large), 400),
        ("/v1/push:batch", filled(r#"{"items":[{"user":"a","data":1,"except":["@"]}]}"#, "\u{7f}", large), 200),
        ("/v1/users:lookup", filled(r#"{"users":[@]}"#, r#""a","#, medium), 413),
        ("/v1/users:push", filled(r#"{"data":1,"users":[@]}"#, r#""a","#, medium), 413),
        ("/v1/sessions:sync", filled(r#"{"gateway":"g","nonce":"n","ops":[@]}"#, r#"{"op":""},"#, medium), 413),
        (&app.signed_path("events", &info), info.to_string(), 400),
    ] {
        // A new process, because an allocator keeps what it has freed.
        let node = cluster.nodes.get_mut(&1).unwrap();
        node.kill();
        node.restart().await;
        cluster.wait_ready().await;
        let (node, size, start) = (cluster.node(1), body.len() as u64, body[..40].to_owned());
        let (before, url) = (peak_bytes(node.pid()), format!("{}{path}", node.api()));
        let answer =
            Client::default().request(Method::POST, &url, HeaderMap::new(), body.into(), patience()).await.unwrap();
        let growth = peak_bytes(node.pid()) - before;
        assert!(answer.body.len() < 2000, "{start:?}: an answer of {} bytes", answer.body.len());
        assert_eq!(answer.status, status, "{start:?}: {:?}", answer.body);
        println!("{start:?}: {:.1} times its size", growth as f64 / size as f64);
        assert!(growth <= FACTOR_MAX * size, "{start:?}: {growth} bytes for {size}");
    }
}
