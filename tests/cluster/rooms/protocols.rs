//! Members among the clients of event streams, goim and Pusher.

use std::time::Duration;

use serde_json::json;
use switchboard_test_kit::{PusherApp, PusherSocket, SocketEvent};

use super::{MemberWatch, list, put_rule, until_users};
use crate::harness::{Cluster, Events, GoimClient, goim_frame, in_time};

const APP: PusherApp = PusherApp {
    id: "shop",
    key: "key-of-shop",
    secret: "a-secret-of-the-shop-for-these-tests",
};

/// Operations of goim.
const AUTH: u32 = 7;
const CHANGE_ROOM: u32 = 12;

#[tokio::test]
async fn event_streams_and_goim_clients_with_a_user_are_members() {
    let mut cluster = Cluster::start_with(1, 0, &["--memberships-max", "2"]).await;
    let listen = format!("{}:0", cluster.gateway_ip("gw-1"));
    cluster
        .start_gateway_with("gw-1", &["--listen-goim", &listen])
        .await;
    cluster.wait_ready().await;
    let gateway = cluster.gateway("gw-1");
    let http = &cluster.http;
    let api = &cluster.node(1).api();
    put_rule(http, api, "all", &["*"], Duration::ZERO).await;

    let mut anonymous = GoimClient::tcp(gateway).await;
    anonymous.enter(r#"{"key":"k1","room_id":"a"}"#).await;
    let mut user = GoimClient::tcp(gateway).await;
    user.enter(r#"{"mid":7,"key":"k2","room_id":"a"}"#).await;
    assert_eq!(list(http, api, "a").await["users"], json!(["7"]));

    user.ask(CHANGE_ROOM, b"b", CHANGE_ROOM + 1, b"b").await;
    until_users(http, api, "a", &[]).await;
    let mut stream = Events::open(gateway, "user=alice&topics=b").await;
    stream.frame("welcome").await;
    assert_eq!(list(http, api, "b").await["users"], json!(["7", "alice"]));

    let mut third = GoimClient::tcp(gateway).await;
    third
        .send(&goim_frame(AUTH, 1, br#"{"mid":8,"room_id":"b"}"#))
        .await;
    third.expect_end().await;

    drop(user);
    until_users(http, api, "b", &["alice"]).await;
}

#[tokio::test]
async fn a_pusher_client_is_a_member_as_the_user_of_its_channel_or_of_its_sign_in() {
    let mut cluster = Cluster::secured(1);
    cluster.start_all(&["--memberships-max", "3"], 1).await;
    cluster.wait_for_key(&cluster.http).await;
    let api = &cluster.node(1).api();
    let mut app = APP.definition();
    app["presence_grace_ms"] = json!(300_000);
    let created = cluster.http.post(api, "/v1/apps", app).await;
    assert_eq!(created.status, 201, "{}", created.body);

    let key = json!({ "name": "service", "roles": ["admin"], "app": APP.id });
    let key = cluster.http.post(api, "/v1/keys", key).await.body;
    let http = &cluster.http.with_key(key["key"].as_str().unwrap());
    let mut watch = MemberWatch::open(http, api, "&topic=news").await;

    // A linearizable read brings the app to the gateway.
    let gateway = cluster.gateway("gw-1");
    cluster.user(&gateway.api(), "nobody").await;
    let _of_other_app = cluster.connect("gw-1", "dave&topics=news").await;

    let visit = async {
        let address = gateway.address("clients");
        let mut client = PusherSocket::connect(address, APP).await.unwrap();
        client.subscribe("news", None).await.unwrap();
        client.subscribe("presence-a", Some("alice")).await.unwrap();
        put_rule(http, api, "all", &["*"], Duration::ZERO).await;
        until_users(http, api, "presence-a", &["alice"]).await;
        until_users(http, api, "news", &[]).await;

        client.subscribe("presence-b", Some("bob")).await.unwrap();
        assert_eq!(list(http, api, "presence-b").await["users"], json!(["bob"]));
        client.sign_in("carol").await.unwrap();
        assert_eq!(list(http, api, "news").await["users"], json!(["carol"]));

        let error = client.subscribe("more", None).await.unwrap_err();
        assert!(error.contains("--memberships-max"), "{error}");
        let SocketEvent::Frame(refusal) = client.event().await else {
            panic!("the socket is closed");
        };
        assert_eq!(refusal["data"]["type"], "LimitReached", "{refusal}");
    };
    in_time("the first client", visit).await;
    watch
        .expect(&["topic.occupied news", "member.joined news carol"])
        .await;
    watch
        .expect(&["member.left news carol", "topic.vacated news"])
        .await;

    let drained = async {
        let address = gateway.address("clients");
        let mut client = PusherSocket::connect(address, APP).await.unwrap();
        client.sign_in("erin").await.unwrap();
        client.subscribe("news", None).await.unwrap();
        cluster
            .http
            .post(api, "/v1/gateways/gw-1/drain", json!({}))
            .await;
        while let SocketEvent::Frame(_) = client.event().await {}
    };
    in_time("the drained client", drained).await;
    assert_eq!(list(http, api, "news").await["users"], json!(["erin"]));
}
