//! Options of a `deliver_url`: signatures, batches, and the warning about a shared one.

use serde_json::{Value, json};
use switchboard_runtime::signature::Signer;

use super::LONG_MS;
use crate::harness::Cluster;
use crate::service_libraries::inbox::{Inbox, Request};

const SECRET: &str = "whsec_c2VjcmV0IG9mIGEgdGVzdA==";

/// Body of a request, which must be signed and must not show the secret.
fn verified(request: &Request) -> Value {
    let (id, at) = (
        request.header("webhook-id"),
        request.header("webhook-timestamp").parse().unwrap(),
    );
    let signed = Signer::new(SECRET).unwrap().sign(id, at, &request.body);
    assert_eq!(
        request.headers["webhook-signature"],
        signed["webhook-signature"]
    );
    assert!(!format!("{:?}", request.headers.keys().collect::<Vec<_>>()).contains("signing"));
    assert_eq!(request.header("authorization"), "Basic dTpw");
    request.json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_requests_are_signed_and_a_batch_is_one_request() {
    let (cluster, mut inbox) = (Cluster::start_secured(1, 1).await, Inbox::open().await);
    let (api, url) = (
        cluster.gateway("gw-1").api(),
        inbox.url.replace("://", "://u:p@"),
    );
    let mut sync = json!({ "gateway": "custom", "nonce": "n", "lease_ms": 60_000, "deliver_url": url, "deliver_secret": SECRET, "deliver_batches": true });
    sync["session"] = cluster
        .begin(&api, "/v1/sessions:sync", sync.clone())
        .body()
        .await["session"]
        .take();
    let mut register = sync.clone();
    register["ops"] = json!([{ "op": "register", "serial": 1, "user": "ann" }]);
    let ann = cluster
        .begin(&api, "/v1/sessions:sync", register)
        .body()
        .await["results"][0]["connection"]
        .take();

    let items: Vec<_> = (0..100)
        .map(|n| json!({ "user": "ann", "data": n, "timeout_ms": LONG_MS }))
        .collect();
    for api in cluster.apis() {
        let push = cluster.begin(&api, "/v1/push:batch", json!({ "items": items }));
        let request = inbox.next().await;
        let data: Vec<_> = verified(&request)["batch"]
            .as_array()
            .unwrap()
            .iter()
            .map(|push| push["data"].clone())
            .collect();
        assert_eq!(data, (0..100).map(Value::from).collect::<Vec<_>>());
        let answer = |n| json!({ "results": [{ "connection": ann, "status": if n == 7 { "slow" } else { "written" } }] });
        request.answer(json!({ "batch": (0..99).map(answer).collect::<Vec<_>>() }).to_string());
        let results = push.body().await["results"].take();
        assert_eq!(
            [
                &results[6]["outcome"],
                &results[7]["outcome"],
                &results[99]["error"]["code"]
            ],
            ["delivered", "failed", "timeout"]
        );
    }
    for (path, body, field) in [
        ("push", json!({ "data": 1 }), "data"),
        ("call", json!({ "event": "run" }), "call"),
        ("disconnect", json!({}), "code"),
    ] {
        let _open = cluster.begin(&api, &format!("/v1/users/ann/{path}"), body);
        let request = loop {
            let request = inbox.next().await;
            // A push that is not answered in time leaves a notice.
            if verified(&request)["missed"].is_null() {
                break request;
            }
        };
        assert!(!request.json()[field].is_null(), "{path}");
        request
            .answer(json!({ "results": [{ "connection": ann, "status": "written" }] }).to_string());
    }
    sync["deliver_secret"] = json!("whsec_!");
    sync["session"].take();
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/sessions:sync", sync)
            .await
            .status,
        400
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_live_sessions_with_one_url_are_named_in_the_response_and_by_check() {
    let (cluster, inbox) = (Cluster::start(1, 0).await, Inbox::open().await);
    let open = async |name: &str, url: String| {
        let body =
            json!({ "gateway": name, "nonce": name, "lease_ms": 60_000, "deliver_url": url });
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/sessions:sync", body)
            .await
            .body["warning"]
            .take()
    };
    assert_eq!(open("a", format!("{}/in", inbox.url)).await, Value::Null);
    assert_eq!(
        open("other", format!("{}/other", inbox.url)).await,
        Value::Null
    );
    assert_eq!(cluster.check().await["warnings"], json!([]));
    for (name, others) in [("b", "that of a,"), ("c", "that of a, b,")] {
        let warning = open(
            name,
            format!("{}/in", inbox.url.replace("://", &format!("://{name}:p@"))),
        )
        .await;
        assert!(
            warning.as_str().is_some_and(|text| text.contains(others)),
            "{warning}"
        );
    }
    let warnings = cluster.check().await["warnings"].take();
    assert!(
        warnings[0]
            .as_str()
            .unwrap()
            .starts_with("a, b, c share a deliver_url"),
        "{warnings}"
    );
}
