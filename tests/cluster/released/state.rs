//! State of a cluster as its API shows it, in the form of the JSON files beside archived data.

use serde_json::{Value, json};
use switchboard_test_kit::PusherApp;
use switchboard_test_kit::http::Client;

use super::{assert_none, losses};
use crate::harness::{Cluster, Http, eventually, patience};
use crate::retention::story::request;

/// Users whose connections are shown.
pub const USERS: [&str; 7] = [
    "ann",
    "bob",
    "exclusive",
    "nobody",
    "zoe",
    "Ünï cödé 😀",
    "worker-user",
];

/// Apps, with the names of their results under `signed`.
pub const APPS: [(&str, PusherApp); 2] = [
    (
        "a",
        PusherApp {
            id: "shop-a",
            key: "key-a",
            secret: "example-secret-a",
        },
    ),
    (
        "b",
        PusherApp {
            id: "shop-b",
            key: "key-b",
            secret: "example-secret-b",
        },
    ),
];

/// Lists: name, path, and field of the answer.
const LISTS: [(&str, &str, &str); 4] = [
    ("bans", "/v1/bans", "bans"),
    ("gateways", "/v1/gateways", "gateways"),
    ("topics", "/v1/topics", "topics"),
    ("webhooks", "/v1/webhooks", "webhooks"),
];

/// Lists of releases with apps.
const LATER_LISTS: [(&str, &str, &str); 4] = [
    ("apps", "/v1/apps", "apps"),
    ("audit", "/v1/audit", "entries"),
    ("bans of an app", "/v1/bans?app=shop-a", "bans"),
    ("keys", "/v1/keys", "keys"),
];

/// Fields that change while a node runs.
const VOLATILE: [&str; 7] = [
    "lease_remaining_ms",
    "weight",
    "delivered",
    "mark",
    "behind",
    "failing",
    "last_used",
];

/// Parts that a restore ends or adds to.
const NOT_RESTORED: [&str; 5] = ["gateways", "topics", "users", "members", "audit"];

/// Reads the state at a node. The cluster has apps if the client has a key.
pub async fn read(http: &Http, api: &str) -> Value {
    let get = async |path: &str| {
        let answer = async || {
            http.try_get(api, path)
                .await
                .filter(|answer| answer.status == 200)
        };
        eventually(&format!("{api} answers {path}"), answer)
            .await
            .body
    };
    let mut state = json!({});
    let later = http.key().map(|_| LATER_LISTS);
    for (name, path, field) in LISTS.into_iter().chain(later.into_iter().flatten()) {
        state[name] = get(path).await[field].take();
        assert!(state[name].is_array(), "{path} has no {field}");
    }
    for user in USERS {
        let encoded =
            percent_encoding::utf8_percent_encode(user, percent_encoding::NON_ALPHANUMERIC);
        let found = get(&format!("/v1/users/{encoded}")).await;
        let fields = ["user", "online", "connections", "last_seen"]
            .map(|name| (name.to_owned(), found[name].clone()));
        state["users"][user] = fields.into_iter().collect();
    }
    for (name, app) in APPS.into_iter().filter(|_| later.is_some()) {
        let event = json!({ "name": "e", "channel": "c", "data": "1" });
        let answer = app
            .post(
                &Client::default(),
                api.trim_start_matches("http://"),
                "events",
                &event,
                patience(),
            )
            .await;
        state["signed"][name] = answer.unwrap().status.into();
    }
    state
}

/// Asserts that a node shows all that a release has shown.
pub async fn assert_kept(what: &str, released: &Value, http: &Http, api: &str) {
    let same = |field: &str, released: &Value, today: &Value| {
        // The list of keys spells out what a release has granted by silence.
        let is_spelled_out = ["users", "topics"].contains(&field)
            && *released == json!([])
            && *today == json!(["*"]);
        released == today || is_spelled_out || VOLATILE.contains(&field)
    };
    let mut today = read(http, api).await;
    today["rules"] = http.get(api, "/v1/message-rules").await.body["rules"].take();
    today["member rules"] = http.get(api, "/v1/member-rules").await.body["rules"].take();
    for (topic, _) in released["members"].as_object().into_iter().flatten() {
        let path = format!("/v1/topics/{topic}/users");
        today["members"][topic] = http.get(api, &path).await.body["users"].take();
    }

    assert_none(&losses(what, released, &today, &same));
}

/// Asserts that a restored cluster has no connection, and all else that a release has shown. Ends
/// the pause of its webhooks.
pub async fn assert_restored(what: &str, released: &Value, cluster: &Cluster) {
    let mut kept = released.clone();
    kept.as_object_mut()
        .unwrap()
        .retain(|name, _| !NOT_RESTORED.contains(&name.as_str()));
    kept["gateways"] = json!([]);
    kept["users"] = USERS
        .map(|user| (user, json!({ "online": false })))
        .into_iter()
        .collect();
    let api = cluster.node(1).api();
    assert_kept(what, &kept, &cluster.http, &api).await;

    request(&cluster.http, &api, "POST /v1/webhooks:resume", Value::Null).await;
}

/// Asserts that a node takes a new connection, and posts it to the stored webhook.
pub async fn assert_works(http: &Http, api: &str) {
    let delivered = async || http.get(api, "/v1/webhooks").await.body["webhooks"][0].take();
    let session = http
        .open_session(api, json!({ "gateway": "newcomer" }))
        .await;
    let ops = json!({ "seq": 1, "ops": [{ "op": "register", "serial": 1, "user": "newcomer" }] });
    let done = session.batch(api, ops).await;
    assert_eq!(done["results"][0]["ok"], true, "{done}");
    eventually(
        "the receiver of the webhook has taken the new user",
        async || {
            let status = delivered().await;
            let revision = status["mark"].as_str()?.split('.').next()?.parse().ok();
            (revision >= done["revision"].as_u64() && status["failing"].is_null()).then_some(())
        },
    )
    .await;
}
