//! Members at our gateways: rules that come and go, policies, the limit, and a released gateway.

use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};

use super::{MemberWatch, list, put_rule, remove_rule, until_users};
use crate::harness::{Cluster, Socket, eventually};

fn request(kind: &str, topic: &str) -> Value {
    json!({ "type": kind, "id": 1, "topics": [topic] })
}

async fn expect_limit(socket: &mut Socket) {
    let error = socket.frame("error").await;
    assert_eq!(error["code"], "limit", "{error}");
    assert!(error.to_string().contains("--memberships-max"), "{error}");
}

#[tokio::test]
async fn a_user_is_a_member_from_the_first_to_the_last_connection_while_a_rule_exists() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster
        .start_gateway_with("gw-2", &["--replica", "lru:2"])
        .await;
    cluster.wait_ready().await;
    let http = &cluster.http;
    let api = &cluster.node(1).api();
    let mut watch = MemberWatch::open(http, api, "").await;

    let first = cluster.connect("gw-2", "alice&topics=room:1,news").await;
    put_rule(http, api, "rooms", &["room:*"], Duration::ZERO).await;
    watch
        .expect(&["topic.occupied room:1", "member.joined room:1 alice"])
        .await;
    until_users(http, api, "room:1", &["alice"]).await;

    let mut second = cluster.connect("gw-1", "alice&topics=room:1").await;
    first.close().await;

    // This request does not wait for the welcome.
    let mut bob = Socket::open(cluster.gateway("gw-2"), "/ws?user=bob").await;
    bob.send(request("subscribe", "room:1")).await;
    bob.welcome().await;
    bob.frame("ok").await;
    assert_eq!(
        list(http, api, "room:1").await["users"],
        json!(["alice", "bob"])
    );

    second.send(request("unsubscribe", "room:1")).await;
    watch
        .expect(&["member.joined room:1 bob", "member.left room:1 alice"])
        .await;

    let _carol = cluster.connect("gw-1", "carol").await;
    for verb in ["subscribe", "unsubscribe"] {
        let path = format!("/v1/users/carol/{verb}");
        let answer = http.post(api, &path, json!({ "topics": ["room:1"] })).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
    }
    watch
        .expect(&["member.joined room:1 carol", "member.left room:1 carol"])
        .await;

    remove_rule(http, api, "rooms").await;
    watch
        .expect(&["member.left room:1 bob", "topic.vacated room:1"])
        .await;
}

#[tokio::test]
async fn refused_superseded_and_banned_connections_are_no_members() {
    let mut cluster = Cluster::start(1, 0).await;
    for (gateway, policy) in [("gw-1", "newest_wins"), ("gw-2", "oldest_wins")] {
        cluster
            .start_gateway_with(gateway, &["--policy", policy])
            .await;
    }
    cluster.wait_ready().await;
    let http = &cluster.http;
    let api = &cluster.node(1).api();
    put_rule(http, api, "rooms", &["room:*"], Duration::ZERO).await;
    let _host = cluster.connect("gw-1", "host&topics=room:1").await;
    let mut watch = MemberWatch::open(http, api, "").await;
    let expect_refusal = async |gateway: &str, user: &str| {
        let path = format!("/ws?user={user}&device=other&topics=room:2");
        let mut socket = Socket::open(cluster.gateway(gateway), &path).await;
        assert!(!socket.try_welcome().await);
    };

    let _older = cluster.connect("gw-1", "alice&topics=room:1").await;
    expect_refusal("gw-2", "alice").await;
    let _newer = cluster.connect("gw-1", "alice").await;
    watch
        .expect(&["member.joined room:1 alice", "member.left room:1 alice"])
        .await;

    let _bob = cluster.connect("gw-1", "bob&topics=room:1").await;
    let ban = json!({ "reason": "spam" });
    let banned = http
        .send(Method::PUT, api, "/v1/bans/bob", &[], Some(&ban))
        .await;
    assert_eq!(banned.unwrap().status, 200);
    watch
        .expect(&["member.joined room:1 bob", "member.left room:1 bob"])
        .await;

    expect_refusal("gw-1", "bob").await;
    let _carol = cluster.connect("gw-1", "carol&topics=room:1").await;
    watch.expect(&["member.joined room:1 carol"]).await;
}

#[tokio::test]
async fn the_limit_refuses_new_subscriptions_and_earlier_ones_wait_for_room() {
    let cluster = Cluster::start_with(1, 1, &["--memberships-max", "1"]).await;
    let http = &cluster.http;
    let api = &cluster.node(1).api();
    put_rule(http, api, "rooms", &["room:*"], Duration::ZERO).await;
    let first = cluster.connect("gw-1", "alice&topics=room:1").await;

    // A new client loses only the topic that exceeds the limit.
    let mut second = cluster.connect("gw-1", "alice&topics=room:1,room:2").await;
    expect_limit(&mut second).await;
    first.close().await;

    let mut bob = cluster.connect("gw-1", "bob&topics=game:1").await;
    bob.send(request("subscribe", "room:1")).await;
    expect_limit(&mut bob).await;
    until_users(http, api, "room:1", &["alice"]).await;

    let late_rule = put_rule(http, api, "games", &["game:*"], Duration::ZERO);
    let make_room = async {
        eventually("the gateway says why it is behind", async || {
            let log = cluster.gateway("gw-1").log();
            log.contains("can't become members").then_some(())
        })
        .await;
        let page = list(http, api, "game:1").await;
        assert_eq!(page["unknown"], json!(["gw-1"]), "{page}");
        second.close().await;
    };
    tokio::join!(late_rule, make_room);

    until_users(http, api, "game:1", &["bob"]).await;
    until_users(http, api, "room:1", &[]).await;
}
