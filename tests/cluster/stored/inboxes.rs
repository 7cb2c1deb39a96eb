//! Confirmed inboxes, and the history of a chat window, with both engines.

use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};

use super::clients::{connect, position};
use super::redis::{PORT, Redis, open_store, read, store, texts};
use crate::harness::{Answer, Cluster, Socket, eventually, in_time, let_pass};
use crate::webhooks::Receiver;

const SECRET: &str = "a secret of the tests that is long enough";

/// Rights that the manual adds for reports and for the deletion of one message.
const FURTHER_RIGHTS: &str = "+zadd +zrem +zrangebyscore +lset";

/// Cluster with two gateways, and a rule for all users and `room:*`.
async fn start(nodes: u64, has_redis: bool) -> Option<(Cluster, Option<Redis>)> {
    let mut cluster = Cluster::found(nodes);
    let mut redis = None;
    if has_redis {
        let server = Redis::start(&cluster, PORT, "", None).await?;
        server
            .ask::<()>(&format!("ACL SETUSER sender {FURTHER_RIGHTS}"))
            .await;
        cluster.environment.push(server.setting("sender"));
        redis = Some(server);
    }

    cluster.start_all(&[], 2).await;
    open_store(&cluster).await;
    let rule = put_rule(&cluster, "all", json!({ "topics": ["room:*"] })).await;
    assert_eq!(rule.status, 200, "{}", rule.body);
    Some((cluster, redis))
}

fn api(cluster: &Cluster) -> String {
    cluster.gateway("gw-2").api()
}

async fn request(cluster: &Cluster, method: Method, path: &str, body: Option<&Value>) -> Answer {
    let api = api(cluster);
    cluster
        .http
        .send(method, &api, path, &[], body)
        .await
        .unwrap()
}

async fn put_rule(cluster: &Cluster, name: &str, rule: Value) -> Answer {
    let path = format!("/v1/message-rules/{name}");
    request(cluster, Method::PUT, &path, Some(&rule)).await
}

async fn confirm(cluster: &Cluster, user: &str, position: &str) -> Answer {
    let path = format!("/v1/users/{user}/messages/confirm");
    let body = json!({ "position": position });
    request(cluster, Method::POST, &path, Some(&body)).await
}

async fn wait_for_badge(cluster: &Cluster, confirmed: &str, unconfirmed: u64) {
    eventually("the inbox has its confirmation", async || {
        let page = read(cluster, &api(cluster), "last=0").await;
        (page["confirmed"] == confirmed && page["unconfirmed"] == unconfirmed).then_some(())
    })
    .await;
}

/// Data of the pushes before `synced`. A gap fails.
async fn until_synced(socket: &mut Socket) -> Vec<Value> {
    let mut all = Vec::new();
    loop {
        let frame = socket.next().await.unwrap();
        match frame["type"].as_str().unwrap() {
            "push" => all.push(frame["data"].clone()),
            "synced" if frame["recovered"] == true => return all,
            _ => panic!("{frame}"),
        }
    }
}

async fn tabs_begin_after_the_confirmed_messages(has_redis: bool) {
    let Some((cluster, _redis)) = start(1, has_redis).await else {
        return;
    };
    let api = api(&cluster);
    let mut positions = Vec::new();
    for text in ["a", "b", "c"] {
        positions.push(store(&cluster, &api, "ann", text).await);
    }

    let (mut first, _) = connect(&cluster, "gw-1", "user=ann&inbox_since=confirmed").await;
    assert_eq!(until_synced(&mut first).await, ["a", "b", "c"]);
    first
        .send(json!({ "type": "ack", "inbox": positions[0] }))
        .await;
    wait_for_badge(&cluster, &positions[0], 2).await;
    first
        .send(json!({ "type": "ack", "id": 7, "inbox": 3 }))
        .await;
    assert_eq!(first.frame("error").await["re"], 7);

    let query = "user=ann&inbox_since=Confirmed&returning=true";
    let (mut second, _) = connect(&cluster, "gw-2", query).await;
    assert_eq!(until_synced(&mut second).await, ["b", "c"]);

    // Own servers know only the id of a message.
    let page = read(&cluster, &api, "since=confirmed").await;
    assert_eq!(
        (texts(&page), &page["recovered"]),
        (vec!["b", "c"], &json!(true))
    );
    let id = page["messages"][0]["id"].as_str().unwrap();
    let state = json!({ "confirmed": positions[1], "unconfirmed": 1 });
    assert_eq!(confirm(&cluster, "ann", id).await.body, state);
    assert_eq!(confirm(&cluster, "ann", &positions[0]).await.body, state);

    let of_bob = store(&cluster, &api, "bob", "x").await;
    for (position, status) in [(&*of_bob, 409), ("", 400), ("confirmed", 400)] {
        assert_eq!(confirm(&cluster, "ann", position).await.status, status);
    }
    let of_topic = cluster
        .http
        .get(&api, "/v1/topics/room:1/messages?since=confirmed")
        .await;
    assert_eq!(of_topic.status, 400);

    // A live push has the time of its reads, also if it is a repetition.
    let (mut plain, _) = connect(&cluster, "gw-1", "user=ann").await;
    store(&cluster, &api, "ann", "c").await;
    assert_eq!(plain.frame("push").await["at"], page["messages"][1]["at"]);
    let last = store(&cluster, &api, "ann", "d").await;
    let page = read(&cluster, &api, "last=1").await;
    assert!(page["messages"][0]["at"].is_string());
    assert_eq!(second.frame("push").await["at"], page["messages"][0]["at"]);

    request(&cluster, Method::DELETE, "/v1/users/ann/messages", None).await;
    wait_for_badge(&cluster, &last, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn embedded_tabs_begin_after_the_confirmed_messages() {
    tabs_begin_after_the_confirmed_messages(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_tabs_begin_after_the_confirmed_messages() {
    tabs_begin_after_the_confirmed_messages(true).await;
}

async fn only_unconfirmed_messages_are_reported_through_a_killed_leader(has_redis: bool) {
    let Some((mut cluster, _redis)) = start(3, has_redis).await else {
        return;
    };
    let api = api(&cluster);
    let receiver = Receiver::start(SECRET).await;
    let webhook = json!({ "url": receiver.url, "secret": SECRET, "types": ["inbox.unconfirmed"] });
    let from = cluster.http.post(&api, "/v1/webhooks", webhook).await.body["revision"].clone();

    // The delay starts later, so that a slow machine can confirm in time.
    let confirmed = store(&cluster, &api, "bob", "seen").await;
    put_rule(&cluster, "all", json!({ "unconfirmed_after_s": 3000 })).await;
    let seen = store(&cluster, &api, "bob", "seen, too").await;
    confirm(&cluster, "bob", &confirmed).await;
    confirm(&cluster, "bob", &seen).await;
    put_rule(&cluster, "all", json!({ "unconfirmed_after_s": 2 })).await;

    // A socket that takes the message confirms nothing.
    let (_silent, _) = connect(&cluster, "gw-1", "user=ann&inbox_since=confirmed").await;
    let of_ann = store(&cluster, &api, "ann", "unseen").await;
    eventually("ann is reported", async || {
        receiver.has("ann").then_some(())
    })
    .await;

    let of_cy = store(&cluster, &api, "cy", "unseen").await;
    let leader = cluster.leader().await;
    cluster.nodes.get_mut(&leader).unwrap().kill();
    eventually("cy is reported", async || receiver.has("cy").then_some(())).await;

    let summary = |event: &Value| json!([event["user"], event["position"], event["count"]]);
    let mut events = Vec::from_iter(receiver.first_copies().iter().map(summary));
    events.dedup();
    assert_eq!(events, [json!(["ann", of_ann, 1]), json!(["cy", of_cy, 1])]);

    // A watch has these events only by their name, and filters them by user.
    let (_later, _) = connect(&cluster, "gw-1", "user=cy").await;
    for (types, first) in [
        ("&types=inbox.unconfirmed", "inbox.unconfirmed"),
        ("", "connection.opened"),
    ] {
        let path = format!("/v1/watch?from_revision={from}&user=cy{types}");
        let open = async || cluster.http.try_lines(&api, &path).await.ok();
        let mut lines = eventually("the watch opens", open).await;
        let first_of_user = async {
            loop {
                let line = lines.line().await.unwrap().unwrap();
                let event: Value = serde_json::from_slice(&line).unwrap();
                if event["user"].is_string() {
                    break event;
                }
            }
        };
        let event = in_time("an event comes", first_of_user).await;
        assert_eq!(
            (&event["type"], &event["user"]),
            (&json!(first), &json!("cy"))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn embedded_only_unconfirmed_messages_are_reported_through_a_killed_leader() {
    only_unconfirmed_messages_are_reported_through_a_killed_leader(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_only_unconfirmed_messages_are_reported_through_a_killed_leader() {
    only_unconfirmed_messages_are_reported_through_a_killed_leader(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_stores_no_message_without_its_timer() {
    let Some((cluster, Some(redis))) = start(1, true).await else {
        return;
    };
    let api = api(&cluster);
    store(&cluster, &api, "ann", "before").await;
    put_rule(&cluster, "all", json!({ "unconfirmed_after_s": 30 })).await;
    redis.ask::<()>("ACL SETUSER sender -zadd").await;

    let push = json!({ "data": "refused", "store": true });
    let refused = cluster.http.post(&api, "/v1/users/ann/push", push).await;
    assert_eq!(refused.status, 503, "{}", refused.body);

    redis.ask::<()>("ACL SETUSER sender +zadd").await;
    store(&cluster, &api, "ann", "after").await;
    let page = read(&cluster, &api, "since=confirmed").await;
    assert_eq!(
        (texts(&page), &page["recovered"]),
        (vec!["before", "after"], &json!(true))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_keeps_its_delay_and_hands_it_to_the_rules_that_take_its_inboxes() {
    let (cluster, _) = start(1, false).await.unwrap();
    for (name, body, expected) in [
        ("all", json!({ "unconfirmed_after_s": 30 }), Ok(json!(30))),
        ("all", json!({ "count": 5 }), Ok(json!(30))),
        ("vip", json!({ "users": ["vip:*"] }), Ok(json!(30))),
        ("vip", json!({ "unconfirmed_after_s": 0 }), Ok(Value::Null)),
        ("vip", json!({ "count": 5 }), Ok(Value::Null)),
        ("all", json!({ "age_s": 30 }), Err("not below age_s")),
        (
            "all",
            json!({ "unconfirmed_after_s": u64::MAX }),
            Err("not below age_s"),
        ),
        (
            "news",
            json!({ "topics": ["news"], "unconfirmed_after_s": 1 }),
            Err("no `users`"),
        ),
        ("all", json!({ "users": [] }), Ok(Value::Null)),
    ] {
        let answer = put_rule(&cluster, name, body.clone()).await;
        let text = answer.body.to_string();
        match expected {
            Ok(delay) => assert!(
                answer.status == 200 && answer.body["unconfirmed_after_s"] == delay,
                "{body}: {text}"
            ),
            Err(words) => assert!(
                answer.status == 400 && text.contains(words),
                "{body}: {text}"
            ),
        }
    }

    // Clients ask for the confirmed position by default, so a missing rule is no gap.
    let (mut socket, _) = connect(&cluster, "gw-1", "user=ann&inbox_since=confirmed").await;
    let_pass(Duration::from_millis(200), "a gap would come now").await;
    let push = json!({ "data": 1 });
    cluster
        .http
        .post(&api(&cluster), "/v1/users/ann/push", push)
        .await;
    assert_eq!(socket.next().await.unwrap()["type"], "push");
}

async fn a_window_pages_backwards_and_misses_a_deleted_message_without_a_gap(has_redis: bool) {
    let Some((cluster, _redis)) = start(1, has_redis).await else {
        return;
    };
    let api = api(&cluster);
    let mut positions = Vec::new();
    for text in ["a", "b", "c", "d", "e"] {
        let push = json!({ "data": text });
        let pushed = cluster
            .http
            .post(&api, "/v1/topics/room:1/push", push)
            .await;
        positions.push(position(&pushed.body));
    }
    let follow = async || {
        let (mut socket, _) = connect(&cluster, "gw-1", "user=ann").await;
        socket
            .send(json!({ "type": "subscribe", "id": 1, "topics": ["room:1"], "last": 9 }))
            .await;
        socket.frame("ok").await;
        until_synced(&mut socket).await
    };
    assert_eq!(follow().await, ["a", "b", "c", "d", "e"]);

    let path = "/v1/topics/room:1/messages";
    for (message, status) in [
        (&*positions[2], 200),
        (&positions[2], 404),
        ("x", 400),
        ("", 404),
    ] {
        let answer = request(&cluster, Method::DELETE, &format!("{path}/{message}"), None).await;
        assert_eq!(answer.status, status, "{message}: {}", answer.body);
    }
    assert_eq!(
        follow().await,
        ["a", "b", "d", "e"],
        "the gateway had the page in memory"
    );
    let all = cluster.http.get(&api, path).await.body;
    assert_eq!(
        (texts(&all), &all["recovered"]),
        (vec!["a", "b", "d", "e"], &json!(true))
    );

    let mut before = positions[4].clone();
    for (wanted, more) in [(&["d"][..], true), (&["a", "b"], false)] {
        let page = cluster
            .http
            .get(&api, &format!("{path}?before={before}&limit=2"))
            .await
            .body;
        assert_eq!(texts(&page), wanted);
        assert_eq!(
            (&page["more"], &page["recovered"]),
            (&json!(more), &json!(true))
        );
        before = position(&page);
    }
    let both = format!("{path}?before={before}&since={before}");
    assert_eq!(cluster.http.get(&api, &both).await.status, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn embedded_a_window_pages_backwards_and_misses_a_deleted_message_without_a_gap() {
    a_window_pages_backwards_and_misses_a_deleted_message_without_a_gap(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_a_window_pages_backwards_and_misses_a_deleted_message_without_a_gap() {
    a_window_pages_backwards_and_misses_a_deleted_message_without_a_gap(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sdk_and_the_command_line_confirm_page_backwards_and_delete_one_message() {
    let (cluster, _) = start(1, false).await.unwrap();
    let api = api(&cluster);
    let mut positions = Vec::new();
    for text in ["a", "b", "c", "d", "e"] {
        positions.push(store(&cluster, &api, "ann", text).await);
    }

    let client = switchboard_client::Client::new(&api).unwrap();
    assert!(client.delete_user_message("ann", "").await.is_err());
    client
        .delete_user_message("ann", &positions[1])
        .await
        .unwrap();
    let state = client.confirm_messages("ann", &positions[0]).await.unwrap();
    assert_eq!((&state.confirmed, state.unconfirmed), (&positions[0], 3));

    let mut pages = client
        .user_messages("ann")
        .before(&positions[4])
        .page_size(2);
    let mut seen = Vec::new();
    while let Some(page) = pages.next().await.unwrap() {
        seen.extend(page.messages.into_iter().map(|message| message.position));
    }
    assert_eq!(seen, [2, 3, 0].map(|nth| positions[nth].clone()));

    for (words, expected) in [
        (
            format!("delete --user ann --position {}", positions[2]),
            "deleted 1 message",
        ),
        (
            String::from("list --user ann --since confirmed"),
            "unconfirmed: 2",
        ),
        (
            format!("list --user ann --before {} --last 1", positions[4]),
            "there are more: --before",
        ),
        (String::from("rules set all --unconfirmed-after 5m"), "5m"),
    ] {
        let line = format!("messages {words} --api {api}");
        let (code, out, err) = cluster.run(&Vec::from_iter(line.split(' '))).await;
        assert!(
            code == 0 && (out + &err).contains(expected),
            "{line}: {err}"
        );
    }
}
