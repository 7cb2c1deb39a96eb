//! Watches on the members of rooms, frame by frame.

use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use tokio_tungstenite::tungstenite::Message;

use super::process::Stream;
use crate::harness::Cluster;

/// Process with the number of its latest batch.
struct Server {
    stream: Stream,
    seq: u64,
}

impl Server {
    async fn start(cluster: &Cluster, name: &str, key: Option<&str>) -> Self {
        let stream = Stream::try_open(&cluster.gateway("gw-1").api(), key).await;
        let stream = stream.unwrap().attached(name, 1, None).await;
        Self { stream, seq: 0 }
    }

    /// Sends `join_member` or `leave_member` for users in `room:7`.
    async fn change(&mut self, op: &str, users: &[&str]) {
        let op = |user| json!({ "op": op, "topic": "room:7", "user": user });
        self.seq += 1;
        let batch = json!({ "seq": self.seq, "ops": Vec::from_iter(users.iter().map(op)) });
        self.stream.sync(batch).await;
    }

    async fn watch(&mut self, number: u64, user: &str, mark: &Value) {
        let watch = json!({ "watch": number, "topic": "room:7", "user": user, "mark": mark });
        assert_eq!(self.stream.request("watch", watch).await.0, 204);
    }

    /// Body of the next frame that names watches.
    async fn news(&mut self) -> Value {
        loop {
            let mut frame = self.stream.next_frame().await;
            if frame["type"] == "member" && frame["body"]["up_to"].is_null() {
                return frame["body"].take();
            }
        }
    }

    async fn gets(&mut self, watches: &[u64], kind: &str, user: &str) {
        let mut event = self.news().await;
        assert!(event["mark"].take().is_string(), "{event}");
        let expected = json!({ "watches": watches, "type": kind, "user": user, "mark": null });
        assert_eq!(event, expected);
    }
}

async fn set_rule(cluster: &Cluster, query: &str) {
    let rule = json!({ "topics": ["room:*"], "grace_ms": 0 });
    let path = format!("/v1/member-rules/rooms{query}");
    let api = cluster.node(1).api();
    let set = cluster
        .http
        .send(Method::PUT, &api, &path, &[], Some(&rule));
    let set = set.await.unwrap();
    assert_eq!(set.status, 200, "{}", set.body);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_for_gateways_follows_the_room_of_its_own_app() {
    let cluster = Cluster::start_secured(1, 1).await;
    let admin = &cluster.http;
    let api = cluster.gateway("gw-1").api();
    admin.post(&api, "/v1/apps", json!({ "id": "shop" })).await;
    let key = json!({ "name": "web", "roles": ["gateway"], "app": "shop" });
    let created = admin.post(&api, "/v1/keys", key).await;
    set_rule(&cluster, "").await;
    set_rule(&cluster, "?app=shop").await;
    // After a linearizable read, the gateway has the key.
    admin.get(&api, "/v1/users/nobody").await;

    let mut shop = Server::start(&cluster, "shop", created.body["key"].as_str()).await;
    let mut other = Server::start(&cluster, "other", admin.key()).await;
    other.change("join_member", &["eve"]).await;
    other.watch(1, "eve", &Value::Null).await;
    assert_eq!(other.news().await["users"], json!([]));

    // The list waits for its user.
    shop.watch(1, "bob", &Value::Null).await;
    shop.change("join_member", &["zoe", "bob", "ann"]).await;
    let list = shop.news().await;
    assert_eq!(
        [&list["users"], &list["later"]],
        [&json!(["zoe"]), &json!(["ann"])]
    );

    other.change("join_member", &["max"]).await;
    shop.change("leave_member", &["zoe"]).await;
    other.change("leave_member", &["max"]).await;
    shop.gets(&[1], "member.left", "zoe").await;
    other.gets(&[1], "member.joined", "max").await;
    other.gets(&[1], "member.left", "max").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_continues_after_its_mark_and_no_other_watch_notices() {
    let cluster = Cluster::start(1, 1).await;
    set_rule(&cluster, "").await;
    let mut server = Server::start(&cluster, "games", None).await;
    server.change("join_member", &["ann"]).await;
    server.watch(1, "ann", &Value::Null).await;
    let first = server.news().await["mark"].take();

    server.change("join_member", &["bob"]).await;
    server.gets(&[1], "member.joined", "bob").await;
    server.watch(2, "ann", &first).await;
    server.gets(&[2], "member.joined", "bob").await;

    server.change("leave_member", &["bob"]).await;
    server.gets(&[1, 2], "member.left", "bob").await;
    let progress = server.stream.frame("member").await;
    assert_eq!(progress["body"]["up_to"], 2, "{progress}");

    let unwatch = json!({ "type": "unwatch", "watch": 1 }).to_string();
    server.stream.send(Message::text(unwatch)).await;
    server.change("leave_member", &["ann"]).await;
    let end = server.news().await;
    assert_eq!(
        [&end["watches"], &end["error"]["code"]],
        [&json!([2]), &json!("gone")]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_that_can_not_begin_says_why() {
    let cluster = Cluster::start(1, 1).await;
    set_rule(&cluster, "").await;
    let mut server = Server::start(&cluster, "games", None).await;

    let users = Vec::from_iter((0..1000).map(|nth| format!("u{nth}")));
    let users = Vec::from_iter(users.iter().map(String::as_str));
    server.change("join_member", &users).await;
    server.watch(1, "u999", &Value::Null).await;
    assert_eq!(server.news().await["users"], json!(users[..999]));

    server.change("join_member", &["late"]).await;
    server.gets(&[1], "member.joined", "late").await;
    server.watch(2, "late", &Value::Null).await;
    assert_eq!(server.news().await["error"]["code"], "too_large");

    for (field, value) in [
        ("watch", json!(2)),
        ("topic", json!("")),
        ("user", json!("")),
        ("mark", json!("soon")),
        ("mark", json!(u64::MAX.to_string())),
    ] {
        let mut watch = json!({ "watch": 3, "topic": "room:7", "user": "u1" });
        watch[field] = value;
        let (status, body) = server.stream.request("watch", watch).await;
        let message = body["error"]["message"].as_str().unwrap_or_default();
        assert!(status == 400 && message.contains(field), "{field}: {body}");
    }
}
