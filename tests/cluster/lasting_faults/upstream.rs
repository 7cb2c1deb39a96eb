//! Services of the operator that fail for a gateway: upstream, authorization and key set.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::join_all;
use rcgen::SigningKey;
use serde_json::{Value, json};
use switchboard_test_kit::{Fault, StandIn};
use tokio::sync::Mutex;

use super::meter::{self, Outage};
use super::{for_each_fault, stand_in};
use crate::harness::{Cluster, Socket, eventually};

/// Starts a node, and a gateway whose setting `flag` names a faulty service.
async fn start(flag: &str, flags: &[&str], (fault, status): (Fault, u16)) -> (Cluster, StandIn) {
    let mut cluster = meter::found(1);
    let mut service = stand_in(&cluster);
    service.fail_with(fault, status).await;
    cluster.start_all(&[], 0).await;
    cluster
        .start_gateway_with("gw-1", &[&[flag, &service.url()], flags].concat())
        .await;
    (cluster, service)
}

/// Time limit of the services, so that requests to a frozen one fail within the test.
const TIMEOUT: &str = "--upstream-timeout=1s";

/// Whether the gateway admits a client with this token.
async fn admits(cluster: &Cluster, token: &str) -> bool {
    match Socket::try_open(cluster.gateway("gw-1"), &format!("/ws?token={token}")).await {
        Ok(mut client) => client.try_welcome().await,
        Err(_) => false,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_a_faulty_upstream_cost_little_and_are_all_answered() {
    for_each_fault(async |fault| {
        let (cluster, mut upstream) = start("--upstream-url", &[TIMEOUT], (fault, 503)).await;
        cluster.wait_ready().await;
        let connect = async |n| Mutex::new(cluster.connect("gw-1", &format!("u{n}")).await);
        let clients = join_all((0..50).map(connect)).await;
        let send = async |n: u64| -> Value {
            let mut client = clients[n as usize % clients.len()].lock().await;
            client.send(json!({ "type": "send", "id": n })).await;
            client.next().await.unwrap()
        };
        let outage = Outage::new(
            &cluster,
            format!("upstream {fault:?}"),
            &[upstream.address()],
        );
        let ask = async |n| {
            let answer = send(n).await;
            assert_eq!(
                json!([answer["type"], answer["re"], answer["temporary"]]),
                json!(["error", n, true])
            );
        };
        let messages = outage.assert_cheap(ask).await;
        let counted = cluster
            .metric(
                &cluster.gateway("gw-1").api(),
                "switchboard_upstream_requests_total",
            )
            .await;
        assert_eq!(counted, messages as f64);

        upstream.answer(200, r#"{"data":7}"#).await;
        eventually("a message is answered", async || {
            (send(0).await["data"] == 7).then_some(())
        })
        .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn notices_for_a_faulty_upstream_cost_little_and_are_all_counted() {
    for_each_fault(async |fault| {
        let (cluster, mut upstream) = start(
            "--upstream-url",
            &[TIMEOUT, "--upstream-events=connect"],
            (fault, 500),
        )
        .await;
        cluster.wait_ready().await;
        let outage = Outage::new(
            &cluster,
            format!("upstream of notices {fault:?}"),
            &[upstream.address()],
        );
        let notices = outage
            .assert_cheap(async |n| {
                cluster
                    .connect("gw-1", &format!("u{n}"))
                    .await
                    .close()
                    .await
            })
            .await;

        upstream.answer(200, "").await;
        let api = cluster.gateway("gw-1").api();
        eventually("every notice has an outcome", async || {
            let metrics = cluster.http.text(&api, "/metrics").await;
            let count = |result: &str| -> u64 {
                let lines = metrics
                    .lines()
                    .filter(|line| line.starts_with("switchboard_upstream_requests_total"));
                let lines = lines.filter(|line| line.contains(&format!("result=\"{result}\"")));
                lines
                    .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
                    .sum()
            };
            (count("ok") + count("dropped") == notices).then(|| assert!(count("ok") > 0))
        })
        .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_faulty_authorization_service_costs_little() {
    for_each_fault(async |fault| {
        let (cluster, mut service) = start("--connect-url", &[TIMEOUT], (fault, 503)).await;
        cluster.wait_ready().await;
        let outage = Outage::new(
            &cluster,
            format!("authorization service {fault:?}"),
            &[service.address()],
        );
        outage
            .assert_cheap(async |_| assert!(!admits(&cluster, "t").await))
            .await;

        service.answer(200, r#"{"sub":"alice"}"#).await;
        eventually("a client is admitted", async || {
            admits(&cluster, "t").await.then_some(())
        })
        .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_with_unknown_keys_cost_a_faulty_key_set_little() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let token = |id: u64| {
        let parts = [
            json!({ "alg": "EdDSA", "kid": id.to_string() }),
            json!({ "sub": "alice", "exp": jiff::Timestamp::now().as_second() + 3600 }),
        ];
        let signed = parts
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        format!(
            "{signed}.{}",
            URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()).unwrap())
        )
    };
    let public = URL_SAFE_NO_PAD.encode(key.public_key_raw());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "0", "x": public }] });
    for_each_fault(async |fault| {
        let (cluster, mut issuer) = start("--client-token-jwks-url", &[], (fault, 500)).await;
        let outage = Outage::new(&cluster, format!("key set {fault:?}"), &[issuer.address()]);
        outage
            .assert_cheap(async |n| assert!(!admits(&cluster, &token(n)).await))
            .await;

        issuer.answer(200, &keys.to_string()).await;
        eventually("a client is admitted", async || {
            admits(&cluster, &token(0)).await.then_some(())
        })
        .await;
    })
    .await;
}
