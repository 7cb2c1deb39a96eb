//! Answers to pushes, from clients and from the worker in `docs/guides/custom-gateways.md`.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use switchboard_runtime::platform::PortReservation;

use crate::harness::{Cluster, Socket, eventually, reserve_port};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_answers_a_push_and_the_service_gets_it_from_any_process() {
    let cluster = Cluster::start(1, 2).await;
    let mut socket = Socket::open(cluster.gateway("gw-1"), "/ws?user=alice").await;
    socket.welcome().await;
    for api in [
        cluster.gateway("gw-1").api(),
        cluster.gateway("gw-2").api(),
        cluster.node(1).api(),
    ] {
        let body = json!({ "data": "which page?", "ack": "client" });
        let (answer, ()) = tokio::join!(
            cluster.http.post(&api, "/v1/users/alice/push", body),
            async {
                let push = socket.frame("push").await;
                socket
                    .send(
                        json!({ "type": "ack", "seq": push["seq"], "data": { "page": [1, 2.50] } }),
                    )
                    .await;
            }
        );
        assert_eq!(
            answer.body["results"][0]["reply"],
            json!({ "page": [1, 2.50] }),
            "{answer:?}"
        );
    }
    let api = cluster.node(1).api();
    let silent = json!({ "data": 1, "ack": "client" });
    let (answer, ()) = tokio::join!(
        cluster.http.post(&api, "/v1/users/alice/push", silent),
        async {
            let push = socket.frame("push").await;
            socket
                .send(json!({ "type": "ack", "seq": push["seq"] }))
                .await;
        }
    );
    let result = &answer.body["results"][0];
    assert_eq!(
        (&result["status"], result.get("reply")),
        (&json!("acked"), None)
    );
}

/// Worker of the manual. Dropping it kills the process.
struct Worker {
    child: Child,
    name: String,
    _reservation: PortReservation,
}

impl Worker {
    fn start(file: &Path, api: &str) -> Self {
        let reservation = reserve_port();
        let port = reservation.address().port();
        let mut python = Command::new("python3");
        python
            .arg(file)
            .env("SWITCHBOARD_API", api)
            .env("PORT", port.to_string())
            .env("NAMES", "cart-7,cart-8");
        let child = python
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        Self {
            child,
            name: format!("worker-{port}"),
            _reservation: reservation,
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_worker_of_the_manual_owns_carts_until_it_dies_and_then_another_does() {
    if switchboard_test_kit::installed("python3").is_none() {
        return;
    }
    // The worker uses the shortest possible lease, which allows no scaled timeouts.
    let mut cluster = Cluster::found(1).with_defaults();
    cluster.start_all(&[], 0).await;
    let api = cluster.node(1).api();
    let manual = std::fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/guides/custom-gateways.md"),
    )
    .unwrap();
    let program = manual
        .split_once("```python\n")
        .unwrap()
        .1
        .split_once("```")
        .unwrap()
        .0;
    let file = cluster.file("worker.py");
    std::fs::write(&file, program).unwrap();
    let (one, other) = (Worker::start(&file, &api), Worker::start(&file, &api));
    let add = async |cart: &str, item: &str| {
        let body = json!({ "data": { "add": item }, "ack": "client" });
        let answer = cluster
            .http
            .post(&api, &format!("/v1/users/{cart}/push"), body)
            .await;
        Some(answer.body["results"][0]["reply"].clone())
            .filter(|reply: &Value| reply["owner"].is_string())
    };
    let first = eventually("somebody owns the cart", async || {
        add("cart-7", "apples").await
    })
    .await;
    assert_eq!(first["items"], json!(["apples"]));
    let second = eventually("the same one answers", async || {
        add("cart-7", "pears").await
    })
    .await;
    assert_eq!(
        (&second["owner"], &second["items"]),
        (&first["owner"], &json!(["apples", "pears"]))
    );
    let (owner, heir) = if first["owner"] == one.name {
        (one, other)
    } else {
        (other, one)
    };
    drop(owner);
    let answer = eventually("the other one owns it", async || {
        add("cart-7", "plums").await
    })
    .await;
    assert_eq!(
        (&answer["owner"], &answer["items"]),
        (&json!(heir.name), &json!(["plums"]))
    );
}
