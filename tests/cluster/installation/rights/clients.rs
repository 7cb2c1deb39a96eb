//! Every way in and every frame, against every client.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use switchboard_test_kit::{PusherApp, PusherSocket, SocketEvent};

use super::{Installation, MARK};
use crate::harness::{Events, Socket, in_time};
use crate::security::sign;

/// Source with the catalogue of frames.
const FRAME_TYPES: &str =
    include_str!("../../../../src/gateway/protocol/native/json_frames/diagnosis.rs");

/// Frames, and whether a guest, a user and a client of another app get `ok`. The last one acts in
/// its own app. `None` stands for a frame without an answer.
const FRAMES: [(&str, Option<[bool; 3]>); 16] = [
    (
        r#"{"type":"subscribe","topics":["board"]}"#,
        Some([false, false, true]),
    ),
    (
        r#"{"type":"subscribe","topics":["lobby"]}"#,
        Some([true, true, true]),
    ),
    (
        r#"{"type":"subscribe","topics":["lobby"],"presence":true}"#,
        Some([false, false, true]),
    ),
    (
        r#"{"type":"subscribe","topics":["own"],"presence":true}"#,
        Some([false, true, true]),
    ),
    (
        r#"{"type":"subscribe","topics":["board"],"token":"BOSS"}"#,
        Some([false, false, true]),
    ),
    (
        r#"{"type":"unsubscribe","topics":["other"]}"#,
        Some([true, true, true]),
    ),
    (
        r#"{"type":"publish","topic":"board","data":1}"#,
        Some([false, false, true]),
    ),
    (
        r#"{"type":"follow","users":["boss"]}"#,
        Some([false, false, true]),
    ),
    (
        r#"{"type":"unfollow","users":["boss"]}"#,
        Some([true, true, true]),
    ),
    (r#"{"type":"status","data":1}"#, Some([false, true, true])),
    (
        r#"{"type":"refresh","token":"BOSS"}"#,
        Some([false, false, false]),
    ),
    (
        r#"{"type":"connect","token":"BOSS"}"#,
        Some([false, false, false]),
    ),
    (r#"{"type":"send","data":1}"#, Some([false, false, false])),
    (r#"{"type":"ack","seq":1}"#, None),
    (
        r#"{"type":"answer","re":"1","data":1}"#,
        Some([false, false, false]),
    ),
    (r#"{"type":"pong"}"#, None),
];

const SHOP: PusherApp = PusherApp {
    id: "shop",
    key: "public-key",
    secret: "0123456789abcdef0123456789abcdef",
};

/// Client on one of the transports of our protocol.
enum Client {
    Socket(Box<Socket>),
    /// Stream, with the address for its posts and the number of frames posted so far.
    Events(Box<Events>, String, u64),
}

impl Client {
    async fn send(&mut self, frame: Value) {
        match self {
            Self::Socket(socket) => socket.send(frame).await,
            Self::Events(events, address, posted) => {
                *posted += 1;
                let answer = events
                    .post_to(address, json!({ "first": posted, "frames": [frame] }))
                    .await;
                assert!(answer.status < 300, "{}", answer.body);
            }
        }
    }

    /// Next frame of one of these types. No frame before it may show the victim.
    async fn next_of(&mut self, types: &[&str]) -> Value {
        loop {
            let frame = match self {
                Self::Socket(socket) => socket.next().await.unwrap(),
                Self::Events(events, ..) => events.next().await.unwrap(),
            };
            assert!(!frame.to_string().contains(MARK), "{frame}");
            if types.iter().any(|kind| frame["type"] == *kind) {
                return frame;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_frame_has_a_row_and_works_only_with_its_right() {
    let catalogue = FRAME_TYPES.split_once("const KINDS").unwrap().1;
    let catalogue = catalogue
        .split_once("];\n")
        .unwrap()
        .0
        .split('"')
        .skip(1)
        .step_by(2);
    let listed = FRAMES
        .iter()
        .map(|(frame, _)| frame.split('"').nth(3).unwrap());
    assert_eq!(catalogue.collect::<BTreeSet<_>>(), listed.collect());

    let mut installation = Installation::start().await;
    let host = &installation.host;
    let boss = sign(
        &installation.token_secret,
        json!({ "sub": "boss", "subscribe": "board" }),
    );
    let tokens = [
        installation.guest_token(),
        installation.user_token(),
        installation.blog_token(),
    ];

    let mut clients = Vec::new();
    for (column, token) in tokens.iter().enumerate() {
        let socket = Socket::open(host, &format!("/ws?token={token}")).await;
        let events = Events::open(host, &format!("post=1&token={token}")).await;
        let address = host.address("clients").to_owned();

        for mut client in [
            Client::Socket(socket.into()),
            Client::Events(events.into(), address, 0),
        ] {
            client.next_of(&["welcome"]).await;
            for (text, expected) in FRAMES {
                let mut frame: Value = serde_json::from_str(&text.replace("BOSS", &boss)).unwrap();
                let Some(expected) = expected else {
                    client.send(frame).await;
                    continue;
                };

                frame["id"] = json!(1);
                client.send(frame).await;
                let answer = client.next_of(&["ok", "error"]).await;
                assert_eq!(
                    answer["type"] == "ok",
                    expected[column],
                    "{text} in column {column}: {answer}"
                );
            }
            clients.push(client);
        }
    }

    installation.assert_victim_undisturbed().await;
    for request in [
        "POST /v1/topics/lobby/push",
        "POST /v1/topics/lobby/push?app=blog",
    ] {
        installation
            .change(request, json!({ "event": "end", "data": 1 }))
            .await;
    }
    for mut client in clients {
        while client.next_of(&["push"]).await["event"] != "end" {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_way_in_admits_anybody_as_the_victim() {
    let mut installation = Installation::start().await;
    let of_operator = |claims| sign(&installation.token_secret, claims);
    let of_blog = |claims| sign(&installation.blog_secret, claims);
    installation
        .change("POST /v1/apps", SHOP.definition())
        .await;

    let queries = [
        String::from("user=boss"),
        format!("user=boss&token={}", installation.guest_token()),
        format!("token={}", installation.admin.key().unwrap()),
        format!(
            "token={}",
            of_operator(json!({ "sub": "boss", "exp": null }))
        ),
        format!(
            "token={}",
            of_operator(json!({ "sub": "boss", "topic": "lobby" }))
        ),
        format!(
            "token={}",
            of_operator(json!({ "sub": "boss", "app": "unknown" }))
        ),
        format!(
            "app=unknown&token={}",
            of_operator(json!({ "sub": "boss" }))
        ),
        format!("token={}", of_blog(json!({ "sub": "boss" }))),
        format!(
            "token={}",
            of_blog(json!({ "sub": "boss", "app": "default" }))
        ),
        format!("token={}", of_blog(json!({ "sub": "boss", "app": "shop" }))),
    ];
    let host = &installation.host;
    let page = [
        ("origin", "https://foreign.example"),
        ("cookie", "session=boss"),
    ];
    for query in &queries {
        for headers in [&[][..], &page] {
            let opened = Socket::try_open_with(host, &format!("/ws?{query}"), headers).await;
            assert!(opened.is_err(), "{query}");
        }
        let status = Events::open(host, query).await.status();
        assert!(matches!(status, 401 | 403), "{query}: {status}");
    }

    assert!(Socket::try_open(host, "/sub").await.is_err(), "goim is off");
    let blog = installation
        .admin
        .get(&host.api(), "/v1/apps/blog")
        .await
        .body;
    assert_eq!(blog["key"], Value::Null, "the app has not asked for Pusher");
    installation.assert_victim_undisturbed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_public_key_of_pusher_opens_only_the_events_of_pusher() {
    let installation = Installation::start().await;
    installation
        .change("POST /v1/apps", SHOP.definition())
        .await;
    let address = installation.host.address("clients");

    let mut stranger = PusherSocket::connect(address, SHOP).await.unwrap();
    stranger.subscribe("orders.42", None).await.unwrap();
    let mut customer = PusherSocket::connect(address, SHOP).await.unwrap();
    customer.subscribe("private-orders.42", None).await.unwrap();

    for target in [
        "topics/orders.42/push",
        "topics/private-orders.42/push",
        "broadcast",
    ] {
        let path = format!("/v1/{target}?app=shop");
        installation
            .admin
            .post(&installation.host.api(), &path, json!({ "data": MARK }))
            .await;
    }
    let event = json!({ "name": "sale", "channel": "orders.42", "data": "public" });
    let trigger = format!("POST {}", SHOP.signed_path("events", &event));
    installation.change(&trigger, event).await;

    let next = async |socket: &mut PusherSocket| match in_time("an event", socket.event()).await {
        SocketEvent::Frame(frame) => frame["data"].clone(),
        SocketEvent::Closed(code) => panic!("closed with {code:?}"),
    };
    assert_eq!(next(&mut stranger).await, "public");
    assert_eq!(next(&mut customer).await, MARK);
    assert_eq!(next(&mut customer).await, MARK);
}
