//! Stored pushes, and reads and deletions of their messages.

use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_client::{Client, Push, To};

use super::driver::{Driver, bytes};
use super::inbox::Inbox;
use super::{assert_has, cached, connect, patient};
use crate::harness::Cluster;
use crate::stored::maintenance::three_nodes;
use crate::stored::services::{set_rule, start};

fn payloads(read: &Value) -> Value {
    read["messages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|message| message["data"].clone())
        .collect()
}

fn storing() -> Value {
    cached(patient(json!({ "store": true })))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_pushes_report_offline_and_store_once_and_reads_join_pages() {
    let Some(drivers) = Driver::all().await else {
        return;
    };
    let cluster = start().await;
    set_rule(
        &cluster,
        &cluster.http,
        json!({ "users": ["*"], "topics": ["room:*"], "bytes": 8 << 20 }),
    )
    .await;
    let api = cluster.gateway("gw-1").api();
    for _ in 0..3 {
        cluster
            .http
            .post(
                &api,
                "/v1/topics/room:large/push",
                json!({ "data": "x".repeat(400_000) }),
            )
            .await;
    }
    let _online = connect(&cluster, "online").await;
    for mut driver in drivers {
        lose_a_response(&cluster, &mut driver).await;
        driver.use_apis(std::slice::from_ref(&api)).await;
        use_an_inbox(&mut driver).await;
        use_a_topic(&mut driver).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_their_defaults_all_libraries_wait_for_the_next_leader_and_store_once() {
    let Some(mut drivers) = Driver::all().await else {
        return;
    };
    let (mut cluster, node) = three_nodes().await;
    let api = cluster.gateway("gw-1").api();
    for driver in &mut drivers {
        driver
            .call_with("service.new", json!([]), json!({ "apis": [api] }))
            .await;
    }
    let (sdk, message) = (Client::new(&api).unwrap(), Push::json(&1).unwrap());
    cluster.nodes.get_mut(&node).unwrap().kill();
    let pushes = drivers
        .iter_mut()
        .map(|driver| driver.call("service.push_to_topic", json!(["room:1", 1])));
    let (results, of_sdk) = tokio::join!(join_all(pushes), sdk.push(To::Topic("room:1"), &message));
    of_sdk.unwrap();
    assert!(
        results.iter().all(|result| result["position"].is_string()),
        "{results:?}"
    );
    let stored = cluster
        .http
        .get(&api, "/v1/topics/room:1/messages")
        .await
        .body;
    assert_eq!(payloads(&stored), json!([1, 1, 1, 1]));
}

async fn lose_a_response(cluster: &Cluster, driver: &mut Driver) {
    let (mut proxy, api, user) = (
        Inbox::open().await,
        cluster.gateway("gw-1").api(),
        driver.name,
    );
    driver.use_apis(&[proxy.url.clone(), api.clone()]).await;
    let push = driver.call_with("service.push_to_user", json!([user, 1]), storing());
    let (pushed, lost) = tokio::join!(push, proxy.lose_response(cluster, &api));
    assert_has(
        &pushed,
        &json!({ "outcome": "accepted", "offline": true, "position": lost["position"] }),
    );
    assert_eq!(
        payloads(&driver.call("service.user_messages", json!([user])).await),
        json!([1])
    );
}

async fn use_an_inbox(driver: &mut Driver) {
    let user = format!("../{} ?", driver.name);
    let read = async |driver: &mut Driver, range| {
        driver
            .call_with("service.user_messages", json!([user]), range)
            .await
    };
    let start = read(driver, json!({ "last": 0 })).await["position"].take();
    let unstored = driver.call("service.push_to_user", json!([user, 0])).await;
    assert_has(
        &unstored,
        &json!({ "outcome": "offline", "offline": true, "position": null }),
    );
    let list = driver
        .call_with(
            "service.push_to_users",
            json!([[user, "online"], bytes(&[0, 255])]),
            storing(),
        )
        .await;
    assert_eq!(
        [&list[&user]["offline"], &list["online"]["offline"]],
        [true, false]
    );
    let items =
        [Value::Null, json!(3)].map(|data| json!({ "user": user, "data": data, "store": true }));
    let batch = driver.call("service.push_batch", json!([items])).await;

    let all = read(driver, json!({ "since": start })).await;
    assert_eq!(payloads(&all), json!([bytes(&[0, 255]), null, 3]));
    assert_has(
        &all,
        &json!({ "position": batch[1]["position"], "more": false, "recovered": true }),
    );
    let first = read(driver, json!({ "limit": 1 })).await;
    assert_has(
        &first,
        &json!({ "position": list[&user]["position"], "more": true }),
    );
    assert_eq!(
        payloads(&read(driver, json!({ "last": 2 })).await),
        json!([null, 3])
    );
    assert_eq!(
        driver
            .call("service.delete_user_messages", json!([user]))
            .await,
        3
    );
    assert_has(
        &read(driver, json!({ "since": start })).await,
        &json!({ "messages": [], "recovered": false }),
    );
}

async fn use_a_topic(driver: &mut Driver) {
    let lost = json!({ "since": "1-00000000" });
    let large = driver
        .call_with("service.topic_messages", json!(["room:large"]), lost)
        .await;
    let count = large["messages"].as_array().unwrap().len();
    assert_eq!(
        json!([count, large["more"], large["recovered"]]),
        json!([3, false, false]),
        "two pages, one gap"
    );

    assert!(
        driver
            .call("service.push_to_topic", json!(["room:7", 1]))
            .await["position"]
            .is_string()
    );
    let unstored = driver
        .call_with(
            "service.push_to_topic",
            json!(["room:7", 2]),
            json!({ "store": false }),
        )
        .await;
    assert_eq!(unstored["outcome"], "offline");
    assert_eq!(
        driver
            .call("service.delete_topic_messages", json!(["room:7"]))
            .await,
        1
    );
    assert_eq!(
        driver
            .refusal("service.push_to_topic", json!(["hall", 3]), storing())
            .await,
        "conflict"
    );
    assert_eq!(
        driver
            .refusal("service.topic_messages", json!(["hall"]), json!({}))
            .await,
        "conflict"
    );
}
