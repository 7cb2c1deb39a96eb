//! Lists of members, as custom gateways and session streams fill them.

use std::collections::BTreeSet;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::{MemberWatch, list, put_rule, remove_rule, until_users};
use crate::harness::{Cluster, Http, eventually};
use crate::session_streams::process::Stream;

/// Gateway that syncs over HTTP.
struct CustomGateway<'a> {
    http: &'a Http,
    api: &'a str,
    request: Value,
}

impl<'a> CustomGateway<'a> {
    async fn open(http: &'a Http, api: &'a str) -> Self {
        let request = json!({ "gateway": "own", "nonce": "n", "lease_ms": 60_000 });
        let mut gateway = Self { http, api, request };
        let opened = gateway.sync(&[]).await;
        gateway.request["session"] = opened["session"].clone();
        gateway
    }

    async fn sync(&self, ops: &[Value]) -> Value {
        let mut request = self.request.clone();
        request["ops"] = json!(ops);
        eventually("the operations have results", async || {
            let path = "/v1/sessions:sync";
            let answer = self.http.try_post(self.api, path, &request).await?;
            assert_eq!(answer.status, 200, "{}", answer.body);
            Some(answer.body).filter(|body| body["error"].is_null())
        })
        .await
    }
}

fn join(topic: &str, user: &str) -> Value {
    json!({ "op": "join_member", "topic": topic, "user": user })
}

fn leave(topic: &str, user: &str) -> Value {
    json!({ "op": "leave_member", "topic": topic, "user": user })
}

/// Entries of all pages of a list, which has one on each page.
async fn entries(http: &Http, api: &str, path: &str, field: &str) -> Vec<Value> {
    let mut entries = Vec::new();
    let mut cursor = String::new();
    for _ in 0..20 {
        let path = format!("{path}?limit=1&cursor={cursor}");
        let page = http.get(api, &path).await.body;
        assert_eq!(page[field].as_array().map(Vec::len), Some(1), "{page}");
        entries.push(page[field][0].clone());

        match page["next_cursor"].as_str() {
            Some(next) => cursor = next.to_owned(),
            None => return entries,
        }
    }
    panic!("{path} has no last page: {entries:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_custom_gateway_learns_the_rules_and_reports_members_up_to_the_limit() {
    let mut cluster = Cluster::found(1);
    cluster
        .start_node_with(1, &["--memberships-max", "2"])
        .await;
    cluster.wait_ready().await;
    let http = &cluster.http;
    let api = &cluster.node(1).api();

    let mut own = CustomGateway::open(http, api).await;
    assert!(own.sync(&[]).await.get("member_rules").is_none());
    assert_eq!(http.get(api, "/v1/topics/room:7/users").await.status, 409);
    put_rule(http, api, "rooms", &["room:*"], Duration::ZERO).await;

    let register = json!({ "op": "register", "serial": 1, "user": "ann" });
    let subscribe = json!({ "op": "join", "topics": ["room:7"] });
    let rules = own.sync(&[register, subscribe]).await["member_rules"].take();
    assert!(rules["version"].is_u64() && rules["topics"].is_null());
    own.request["member_rules"] = true.into();
    assert_eq!(own.sync(&[]).await["member_rules"]["topics"][0], "room:*");

    for path in ["/v1/topics/room:7/users", "/v1/users/ann/topics"] {
        let page = http.get(api, path).await.body;
        assert_eq!(page["complete"], false, "{page}");
        assert_eq!(page["unknown"], json!(["own"]));
    }

    let joins = ["ann", "bob", "cy"].map(|user| join("room:7", user));
    let results = own.sync(&joins).await["results"].take();
    assert_eq!(results[1], json!({ "ok": true }));
    assert_eq!(results[2]["error"]["code"], "too_large");
    assert!(results[2].to_string().contains("--memberships-max"));

    let report = json!({ "op": "members_reported", "version": rules["version"] });
    own.sync(&[leave("room:7", "bob"), report]).await;
    until_users(http, api, "room:7", &["ann"]).await;
    let topics = http.get(api, "/v1/users/ann/topics").await.body;
    assert_eq!(topics["complete"], true, "{topics}");
    assert_eq!(topics["topics"][0]["member"], true);

    remove_rule(http, api, "rooms").await;
    assert_eq!(own.sync(&[]).await["member_rules"]["topics"], json!([]));
    let topics = http.get(api, "/v1/users/ann/topics").await.body;
    assert!(topics.get("complete").is_none(), "{topics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_keep_names_as_text_and_a_watch_continues_them() {
    let mut cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    put_rule(&cluster.http, &api, "all", &["*"], Duration::ZERO).await;

    let own = CustomGateway::open(&cluster.http, &api).await;
    check_names(&own).await;
    check_changes_between_pages(&own).await;

    cluster.nodes.get_mut(&1).unwrap().kill();
    let path = "/v1/users/ann/topics?consistency=cached";
    let cached = cluster.http.get(&api, path).await.body;
    assert_eq!(cached["complete"], false, "{cached}");
}

async fn check_names(own: &CustomGateway<'_>) {
    let CustomGateway { http, api, .. } = *own;
    let mut names = [
        "\"",
        "../%2F",
        "*",
        "<script>",
        "__proto__",
        "a\u{2028}",
        "😀",
    ];
    names.sort_unstable();
    own.sync(&names.map(|name| join("names", name))).await;
    own.sync(&names.map(|name| join(name, "ann"))).await;

    let users = entries(http, api, "/v1/topics/names/users", "users").await;
    assert_eq!(json!(users), json!(names));
    let topics = entries(http, api, "/v1/users/ann/topics", "topics").await;
    let expected = names.map(|name| json!({ "topic": name, "connections": 0, "member": true }));
    assert_eq!(topics, expected);
    for name in names {
        let topic = utf8_percent_encode(name, NON_ALPHANUMERIC).to_string();
        assert_eq!(list(http, api, &topic).await["users"], json!(["ann"]));
    }

    for name in ["", "\u{1f}shop\u{1f}a", "a\n", &"x".repeat(256)] {
        let answer = own.sync(&[join(name, "ann"), join("names", name)]).await;
        assert_eq!(answer["results"][0]["error"]["code"], "bad_request");
        assert_eq!(answer["results"][1]["error"]["code"], "bad_request");
    }
    for query in ["limit=0", "cursor=ann", "cursor=2.1.1f"] {
        let path = format!("/v1/topics/names/users?{query}");
        assert_eq!(http.get(api, &path).await.status, 400, "{query}");
    }
}

async fn check_changes_between_pages(own: &CustomGateway<'_>) {
    let CustomGateway { http, api, .. } = *own;
    own.sync(&["b", "c", "d", "e"].map(|user| join("room", user)))
        .await;
    let first = http.get(api, "/v1/topics/room/users?limit=2").await.body;

    own.sync(&["a", "f"].map(|user| join("room", user))).await;
    own.sync(&["c", "d"].map(|user| leave("room", user))).await;
    let cursor = first["next_cursor"].as_str().unwrap();
    let path = format!("/v1/topics/room/users?cursor={cursor}");
    let second = http.get(api, &path).await.body;
    assert_eq!(second["revision"], first["revision"]);

    let mut users = BTreeSet::new();
    for page in [&first, &second] {
        let names: Vec<String> = serde_json::from_value(page["users"].clone()).unwrap();
        users.extend(names);
    }

    let query = format!("&topic=room&from_revision={}", first["revision"]);
    let mut watch = MemberWatch::open(http, api, &query).await;
    for _ in 0..4 {
        let event = watch.next().await;
        let user = event["user"].as_str().unwrap();
        if event["type"] == "member.joined" {
            users.insert(user.to_owned());
        } else {
            users.remove(user);
        }
    }
    assert_eq!(json!(users), json!(["a", "b", "e", "f"]));
    assert_eq!(json!(users), list(http, api, "room").await["users"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_stay_within_their_app_and_the_reach_of_a_key() {
    let cluster = Cluster::start_secured(1, 1).await;
    let http = &cluster.http;
    let api = &cluster.gateway("gw-1").api();
    let created = http.post(api, "/v1/apps", json!({ "id": "shop" })).await;
    assert_eq!(created.status, 201, "{}", created.body);
    put_rule(http, api, "all", &["*"], Duration::ZERO).await;
    put_rule(http, api, "rooms?app=shop", &["room:*"], Duration::ZERO).await;

    let key = async |body: Value| {
        let created = http.post(api, "/v1/keys?app=shop", body).await;
        assert_eq!(created.status, 201, "{}", created.body);
        created.body["key"].as_str().unwrap().to_owned()
    };
    let server = key(json!({ "name": "server", "roles": ["gateway"] })).await;
    let reader =
        key(json!({ "name": "reader", "roles": ["read"], "users": ["*"], "topics": ["room:2"] }))
            .await;

    let mut stream = Stream::try_open(api, Some(&server)).await.unwrap();
    let (_, attached) = stream.attach("own", 1, None).await;
    assert_eq!(attached["member_rules"]["topics"], json!(["room:*"]));
    let ops = [join("room:1", "ann"), join("room:2", "ann")];
    let body = json!({ "seq": 1, "ops": ops, "member_rules": true });
    let synced = stream.sync(body).await;
    assert_eq!(synced["member_rules"], attached["member_rules"]);
    assert_eq!(list(http, api, "room:2").await["users"], json!([]));

    let reader = http.with_key(&reader);
    assert_eq!(list(&reader, api, "room:2").await["users"], json!(["ann"]));
    assert_eq!(reader.get(api, "/v1/topics/room:1/users").await.status, 403);
    let topics = entries(&reader, api, "/v1/users/ann/topics", "topics").await;
    let expected = json!({ "topic": "room:2", "connections": 0, "member": true });
    assert_eq!(topics, [expected]);
}
