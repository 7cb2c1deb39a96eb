//! Services of goim on a real cluster: pushes to clients, and numbers of clients. The clients speak
//! Switchboard's own protocol, and have the users and topics of goim's clients.

use axum::http::Method;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use switchboard_test_kit::http::{Client, HeaderMap};

use crate::harness::{Cluster, Socket, eventually, patience};

const DONE: &str = r#"{"code":0,"message":""}"#;

/// Service that knows only goim.
#[derive(Default)]
struct Service(Client);

impl Service {
    /// Status and body of an answer. Like goim's own tools, the service calls every body a form.
    async fn send(&self, method: Method, api: &str, path: &str, body: &[u8]) -> (u16, String) {
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let headers: HeaderMap = headers
            .into_iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect();
        let url = format!("{api}/goim/{path}");
        let got = self
            .0
            .request(
                method,
                &url,
                headers,
                Bytes::copy_from_slice(body),
                patience(),
            )
            .await
            .unwrap();
        assert_eq!(
            got.headers["content-type"], "application/json; charset=utf-8",
            "{path}: {got:?}"
        );
        (
            got.status.as_u16(),
            String::from_utf8(got.body.to_vec()).unwrap(),
        )
    }

    async fn push(&self, api: &str, path: &str, body: &[u8]) {
        let got = self
            .send(Method::POST, api, &format!("push/{path}"), body)
            .await;
        assert_eq!(got, (200, DONE.to_owned()), "{api} {path}");
    }

    async fn get(&self, api: &str, path: &str) -> String {
        let (status, body) = self.send(Method::GET, api, path, b"").await;
        assert_eq!(status, 200, "{api} {path}: {body}");
        body
    }
}

fn data(data: &str) -> String {
    format!(r#"{{"code":0,"message":"","data":{data}}}"#)
}

/// Cluster with a client of goim's mid 123 and one of the key `device-1`, which are in a room.
async fn with_clients() -> (Cluster, [Socket; 2]) {
    let mut cluster = Cluster::start(1, 2).await;
    // Holds only some users, and asks the node for totals.
    cluster
        .start_gateway_with("gw-3", &["--replica", "lru:10"])
        .await;
    cluster.wait_ready().await;
    let clients = [
        cluster.connect("gw-1", "123").await,
        cluster.connect("gw-2", "goim-key:device-1").await,
    ];
    for user in ["123", "goim-key:device-1"] {
        let topics = json!({"topics": ["goim-clients", "live://1000"]});
        let path = format!("/v1/users/{user}/subscribe");
        let subscribed = cluster
            .http
            .post(&cluster.node(1).api(), &path, topics)
            .await;
        assert_eq!(subscribed.body["connections"], 1, "{}", subscribed.body);
    }
    (cluster, clients)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_of_goim_reach_clients_from_any_process() {
    let (cluster, [mut mid, mut key]) = with_clients().await;
    let service = Service::default();
    for api in cluster.apis() {
        let message = format!("a=1&b=%41 {api} \u{0}").into_bytes();
        let expected =
            |event: &str, topic: Value| (json!(event), json!(STANDARD.encode(&message)), topic);
        let received = async |client: &mut Socket| {
            let push = client.frame("push").await;
            (
                push["event"].clone(),
                push["data_b64"].clone(),
                push["topic"].clone(),
            )
        };
        service
            .push(
                &api,
                "keys?operation=1000&keys=device-1&keys=device-2",
                &message,
            )
            .await;
        assert_eq!(
            received(&mut key).await,
            expected("1000", Value::Null),
            "{api}"
        );
        service
            .push(&api, "mids?operation=1001&mids=7&mids=123&mids=0", &message)
            .await;
        assert_eq!(
            received(&mut mid).await,
            expected("1001", Value::Null),
            "{api}"
        );
        service
            .push(&api, "room?operation=1002&type=live&room=1000", &message)
            .await;
        service.push(&api, "all?operation=1003", &message).await;
        for client in [&mut mid, &mut key] {
            assert_eq!(
                received(client).await,
                expected("1002", json!("live://1000")),
                "{api}"
            );
            assert_eq!(
                received(client).await,
                expected("1003", Value::Null),
                "{api}"
            );
        }
        let outcome = service
            .send(
                Method::POST,
                &api,
                "push/mids?operation=1&mids=123&mids=7&outcome=1",
                b"",
            )
            .await
            .1;
        assert_eq!(
            outcome,
            data(r#"{"delivered":1,"failed":0,"queued":0,"offline":["7"]}"#),
            "{api}"
        );
        assert_eq!(mid.frame("push").await["data_b64"], "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_of_goim_count_clients_as_they_are_now() {
    let (cluster, [mid, key]) = with_clients().await;
    let service = Service::default();
    for api in cluster.apis() {
        let rooms = service
            .get(&api, "online/room?type=live&rooms=1000&rooms=1001")
            .await;
        assert_eq!(rooms, data(r#"{"1000":2,"1001":0}"#), "{api}");
        let top = service.get(&api, "online/top?type=live&limit=5").await;
        assert_eq!(top, data(r#"[{"room_id":"1000","count":2}]"#), "{api}");
        assert_eq!(
            service.get(&api, "online/total").await,
            data(r#"{"ip_count":1,"conn_count":2}"#),
            "{api}"
        );

        let weighted: Value =
            serde_json::from_str(&service.get(&api, "nodes/weighted").await).unwrap();
        let address = |gateway: &str| {
            cluster
                .gateway(gateway)
                .address("clients")
                .rsplit_once(':')
                .unwrap()
        };
        let hosts = ["gw-1", "gw-2", "gw-3"].map(|gateway| address(gateway).0);
        let nodes = weighted["data"]["nodes"].as_array().unwrap();
        assert!(
            nodes
                .iter()
                .all(|node| hosts.contains(&node.as_str().unwrap()))
                && !nodes.is_empty(),
            "{weighted}"
        );
        let ports =
            ["gw-1", "gw-2", "gw-3"].map(|gateway| address(gateway).1.parse::<u16>().unwrap());
        let port = weighted["data"]["ws_port"].as_u64().unwrap();
        assert!(
            ports.iter().any(|known| u64::from(*known) == port),
            "{weighted}"
        );

        let instances: Value =
            serde_json::from_str(&service.get(&api, "nodes/instances").await).unwrap();
        let counts = instances["data"].as_array().unwrap().iter();
        let counts = counts.map(|gateway| {
            (
                gateway["hostname"].clone(),
                gateway["metadata"]["conn_count"].clone(),
            )
        });
        let mut counts: Vec<_> = counts.collect();
        counts.sort_by_key(|(name, _)| name.to_string());
        let expected = [("gw-1", "1"), ("gw-2", "1"), ("gw-3", "0")];
        assert_eq!(
            counts,
            expected.map(|(name, count)| (json!(name), json!(count))),
            "{api}"
        );
    }
    mid.close().await;
    let api = cluster.node(1).api();
    eventually("the room has one client less", async || {
        (service.get(&api, "online/room?type=live&rooms=1000").await == data(r#"{"1000":1}"#))
            .then_some(())
    })
    .await;
    key.close().await;
    eventually("nobody is left", async || {
        let total = service.get(&api, "online/total").await;
        (total == data(r#"{"ip_count":0,"conn_count":0}"#)).then_some(())
    })
    .await;
    assert_eq!(
        service.get(&api, "online/top?type=live&limit=5").await,
        data("[]")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_services_of_goim_learn_that_a_push_has_failed() {
    let (cluster, [mut mid, _key]) = with_clients().await;
    let (service, api) = (Service::default(), cluster.gateway("gw-2").api());
    cluster.node(1).freeze();
    service
        .push(&api, "mids?operation=1000&mids=123", b"known")
        .await;
    assert_eq!(
        mid.frame("push").await["data_b64"],
        STANDARD.encode("known")
    );
    let failed = |path: &'static str| service.send(Method::POST, &api, path, b"");
    let (status, body) = failed("push/mids?operation=1000&mids=7").await;
    assert!(
        status == 200 && body.starts_with(r#"{"code":-500,"message":""#) && body.len() > 30,
        "{body}"
    );
    let (status, body) = failed("push/keys?operation=1000&keys=device-2").await;
    assert_eq!((status, &*body), (200, r#"{"code":-400,"message":""}"#));
    cluster.node(1).thaw();
}
