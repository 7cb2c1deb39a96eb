//! Topics at gateways that hold only those which they use.

use axum::http::Method;
use serde_json::{Value, json};
use switchboard_test_kit::{PusherApp, PusherSocket, SocketEvent};

use crate::harness::{Cluster, Socket, eventually, in_time};

const APP: PusherApp = PusherApp {
    id: "shop",
    key: "shop-key",
    secret: "shop-secret",
};

/// Starts `gw-1` and `gw-2`, each with room for one topic.
async fn start(nodes: u64) -> Cluster {
    let mut cluster = Cluster::start(nodes, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--replica", "lru:1"])
            .await;
    }
    cluster.wait_ready().await;
    cluster
}

async fn subscribe(socket: &mut Socket, topic: &str, presence: bool) {
    socket
        .send(json!({ "type": "subscribe", "id": 1, "topics": [topic], "presence": presence }))
        .await;
    socket.frame("ok").await;
}

/// Pushes the name of a topic to it, and returns the response.
async fn push(cluster: &Cluster, api: &str, topic: &str) -> Value {
    cluster
        .http
        .post(
            api,
            &format!("/v1/topics/{topic}/push"),
            json!({ "data": topic }),
        )
        .await
        .body
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_finds_each_confirmed_subscriber_of_a_topic_that_its_gateway_never_heard_of() {
    let cluster = start(3).await;
    let (mut first, mut second) = (
        cluster.connect("gw-1", "ann").await,
        cluster.connect("gw-2", "ben").await,
    );
    for (n, api) in cluster.apis().iter().cycle().take(30).enumerate() {
        let topic = format!("room-{n}");
        assert_eq!(
            push(&cluster, api, &topic).await["error"]["code"],
            "offline"
        );
        subscribe(&mut first, &topic, false).await;
        assert_eq!(
            push(&cluster, api, &topic).await["delivered"],
            1,
            "through {api}"
        );
        assert_eq!(first.expect_push().await, topic);
        // The sender now has a young view with the first gateway alone.
        subscribe(&mut second, &topic, false).await;
        assert_eq!(
            push(&cluster, api, &topic).await["delivered"],
            2,
            "through {api}"
        );
        assert_eq!(
            (first.expect_push().await, second.expect_push().await),
            (json!(topic), json!(topic))
        );
    }
    let api = cluster.gateway("gw-1").api();
    let list = json!({ "topics": ["nobody", "room-3", "room-4"], "data": 1 });
    assert_eq!(
        cluster.http.post(&api, "/v1/topics:push", list).await.body["delivered"],
        2
    );
    let counted = cluster.http.get(&api, "/v1/topics/room-5").await.body;
    assert_eq!(
        (&counted["connections"], &counted["gateways"]),
        (&json!(2), &json!(["gw-1", "gw-2"]))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_node_a_topic_that_is_not_held_is_served_by_all_gateways() {
    let mut cluster = start(1).await;
    let (api, mut client) = (
        cluster.gateway("gw-1").api(),
        cluster.connect("gw-2", "ann").await,
    );
    subscribe(&mut client, "room", false).await;
    cluster.nodes.get_mut(&1).unwrap().kill();
    for _ in 0..300 {
        assert_eq!(push(&cluster, &api, "room").await["delivered"], 1);
        assert_eq!(client.expect_push().await, "room");
    }
    assert_eq!(
        push(&cluster, &api, "nobody").await["error"]["code"],
        "unavailable",
        "unknown is not offline"
    );
    let counted = cluster
        .http
        .get(&api, "/v1/topics/room?consistency=cached")
        .await
        .body;
    assert_eq!(
        (&counted["connections"], &counted["gateways"]),
        (&json!(1), &json!(["gw-2"])),
        "{counted}"
    );
}

/// Waits for a frame about a member, and returns its user.
async fn next_member(socket: &mut PusherSocket, event: &str) -> Value {
    match in_time("a member", socket.event()).await {
        SocketEvent::Frame(frame) if frame["event"] == event => frame["data"]["user_id"].clone(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn presence_goes_on_while_other_topics_pass_through_the_replica() {
    let cluster = start(1).await;
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/apps", APP.definition())
            .await
            .status,
        201
    );
    let member = async |gateway: &str, user: &str| {
        let connect = async || {
            PusherSocket::connect(cluster.gateway(gateway).address("clients"), APP)
                .await
                .ok()
        };
        let mut socket = eventually("the gateway knows the app", connect).await;
        let list = in_time(
            "a subscription",
            socket.subscribe("presence-room", Some(user)),
        )
        .await
        .unwrap();
        (socket, list["presence"]["count"].clone())
    };
    let (_ann, _) = member("gw-2", "ann").await;
    let (mut ben, count) = member("gw-1", "ben").await;
    assert_eq!(count, 2, "the gateway has asked for the members");
    let (api, mut viewer) = (
        cluster.gateway("gw-1").api(),
        cluster.connect("gw-1", "viewer").await,
    );
    subscribe(&mut viewer, "room", true).await;
    viewer.frame("presence").await;
    for n in 0..5 {
        for topic in ["a", "b", "c"] {
            push(&cluster, &api, topic).await;
        }
        let (cy, _) = member("gw-2", "cy").await;
        assert_eq!(
            next_member(&mut ben, "pusher_internal:member_added").await,
            "cy"
        );
        let mut other = cluster.connect("gw-2", &format!("other-{n}")).await;
        subscribe(&mut other, "room", false).await;
        assert!(viewer.frame("presence").await["joins"][&other.id].is_object());
        let (mut cy, id) = (cy, other.id.clone());
        cy.send("pusher:unsubscribe", json!({ "channel": "presence-room" }))
            .await;
        assert_eq!(
            next_member(&mut ben, "pusher_internal:member_removed").await,
            "cy"
        );
        other.close().await;
        assert!(viewer.frame("presence").await["leaves"][&id].is_object());
    }
    for (route, expected) in [
        ("channels", json!({ "channels": { "presence-room": {} } })),
        (
            "channels/presence-room/users",
            json!({ "users": [{ "id": "ann" }, { "id": "ben" }] }),
        ),
    ] {
        let listed = cluster
            .http
            .send(Method::GET, &api, &APP.signed_read(route), &[], None)
            .await
            .unwrap();
        assert_eq!(listed.body, expected);
    }
}
