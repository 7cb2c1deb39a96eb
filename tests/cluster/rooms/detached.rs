//! Memberships of clients that only wait for their resume.

use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};

use super::departures::{
    ARRIVAL, DEPARTURE, expect_no_event, resume, until_offline, until_offline_user,
};
use super::{MemberWatch, list, put_rule};
use crate::harness::{Cluster, Socket, let_pass};

const PAGE_HIDDEN: u16 = 4210;
const SECRET: &str = "a secret of the tests that is long enough";
const LONG_WINDOW: [&str; 2] = ["--resume-window", "60s"];

/// Starts two gateways with a long resume window, and a rule without a grace.
async fn start(flags: &[&str]) -> (Cluster, MemberWatch) {
    let mut cluster = Cluster::start(1, 0).await;
    let flags = [&LONG_WINDOW, flags].concat();
    for gateway in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(gateway, &flags).await;
    }
    cluster.wait_ready().await;

    let api = &cluster.node(1).api();
    put_rule(&cluster.http, api, "rooms", &["room:*"], Duration::ZERO).await;
    let watch = MemberWatch::open(&cluster.http, api, "&topic=room:1").await;
    (cluster, watch)
}

/// Breaks the socket of Alice, and returns her welcome.
async fn detach(cluster: &Cluster, socket: Socket) -> Value {
    let welcome = socket.greeting.clone();
    drop(socket);
    until_offline(cluster).await;
    welcome
}

async fn request(cluster: &Cluster, method: Method, path: &str, body: Value) -> u16 {
    let api = cluster.gateway("gw-2").api();
    let body = Some(&body).filter(|body| !body.is_null());
    let answer = cluster.http.send(method, &api, path, &[], body).await;
    answer.unwrap().status
}

/// Shows that a client could resume all the time, and gets a push that has waited for it.
async fn expect_resume(cluster: &Cluster, watch: &mut MemberWatch, welcome: &Value) -> Socket {
    let push = json!({ "data": "meanwhile", "ttl_ms": 60_000 });
    request(cluster, Method::POST, "/v1/topics/room:1/push", push).await;

    let mut alice = resume(cluster, "gw-2", welcome).await;
    assert_eq!(alice.greeting["resumed"], true, "{}", alice.greeting);
    assert_eq!(alice.expect_push().await, "meanwhile");
    watch.expect(&ARRIVAL).await;
    alice
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hidden_page_outlasts_a_reload_and_then_leaves_but_a_broken_socket_stays() {
    let (cluster, mut watch) = start(&[]).await;
    drop(cluster.connect("gw-1", "bob&topics=room:2").await);
    let page = cluster.connect("gw-1", "alice&topics=room:1").await;
    watch.expect(&ARRIVAL).await;

    let welcome = page.greeting.clone();
    assert!(welcome["reload_ms"].as_u64().unwrap() > 3000, "{welcome}");
    page.close_with(PAGE_HIDDEN).await;
    let page = resume(&cluster, "gw-1", &welcome).await;
    let_pass(Duration::from_secs(4), "the time of the reload ends").await;
    let api = &cluster.node(1).api();
    assert_eq!(
        list(&cluster.http, api, "room:1").await["users"][0],
        "alice"
    );

    let welcome = page.greeting.clone();
    page.close_with(PAGE_HIDDEN).await;
    watch.expect(&DEPARTURE).await;
    assert_eq!(list(&cluster.http, api, "room:2").await["users"][0], "bob");
    expect_resume(&cluster, &mut watch, &welcome).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_later_socket_that_leaves_on_purpose_takes_a_detached_one_along() {
    let (cluster, mut watch) = start(&[]).await;
    let api = &cluster.node(1).api();
    let mut alice = cluster.connect("gw-2", "alice&topics=room:1,room:2").await;
    watch.expect(&ARRIVAL).await;

    for (gateway, closes) in [("gw-1", false), ("gw-1", true), ("gw-2", false)] {
        let welcome = detach(&cluster, alice).await;
        let mut later = cluster.connect(gateway, "alice&topics=room:1").await;
        if !closes {
            let unsubscribe = json!({ "type": "unsubscribe", "id": 1, "topics": ["room:1"] });
            later.send(unsubscribe).await;
            later.frame("ok").await;
            watch.expect(&DEPARTURE).await;
        }
        later.close().await;
        if closes {
            watch.expect(&DEPARTURE).await;
        }

        // A scan of the subscriptions does not bring the membership back.
        let name = format!("{gateway}-{closes}");
        put_rule(&cluster.http, api, &name, &[&name], Duration::ZERO).await;
        assert_eq!(list(&cluster.http, api, "room:1").await["users"], json!([]));
        assert_eq!(
            list(&cluster.http, api, "room:2").await["users"][0],
            "alice"
        );

        alice = expect_resume(&cluster, &mut watch, &welcome).await;
        alice.ack(1).await;
        alice.close().await;
        watch.expect(&DEPARTURE).await;
        alice = cluster.connect("gw-2", "alice&topics=room:1,room:2").await;
        watch.expect(&ARRIVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_end_that_is_reported_late_spares_a_later_socket() {
    expect_late_end_to_spare_a_socket_at("gw-2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_end_that_arrives_late_spares_a_later_socket() {
    expect_late_end_to_spare_a_socket_at("gw-3").await;
}

/// Alice leaves `gw-2` on purpose. Before the report arrives, her next socket breaks at `gateway`.
async fn expect_late_end_to_spare_a_socket_at(gateway: &str) {
    let (mut cluster, mut watch) = start(&[]).await;
    cluster.start_gateway_with("gw-3", &LONG_WINDOW).await;
    cluster.wait_ready().await;
    let api = &cluster.node(1).api();
    let mut second_room = MemberWatch::open(&cluster.http, api, "&topic=room:2").await;

    // The report of Bob's end waits for the frozen gateway, and so holds up the next report.
    drop(cluster.connect("gw-1", "bob&topics=room:3").await);
    until_offline_user(&cluster, "bob").await;
    let bob = cluster.connect("gw-2", "bob&topics=room:3").await;
    let alice = cluster.connect("gw-2", "alice&topics=room:1").await;
    let carol = cluster.connect(gateway, "carol&topics=room:2").await;
    watch.expect(&ARRIVAL).await;
    drop(carol);
    until_offline_user(&cluster, "carol").await;
    cluster.gateway("gw-1").freeze();
    bob.close().await;
    until_offline_user(&cluster, "bob").await;

    alice.close().await;
    watch.expect(&DEPARTURE).await;
    let alice = cluster.connect(gateway, "alice&topics=room:1").await;
    watch.expect(&ARRIVAL).await;
    detach(&cluster, alice).await;

    cluster.gateway(gateway).freeze();
    cluster.gateway("gw-1").thaw();
    let_pass(Duration::from_millis(300), "the report is on its way").await;
    cluster.gateway(gateway).thaw();

    // Carol's end is reported with that of Alice, or after it.
    let carol = cluster.connect("gw-2", "carol&topics=room:2").await;
    carol.close().await;
    let of_carol = [
        "topic.occupied room:2",
        "member.joined room:2 carol",
        "member.left room:2 carol",
    ];
    second_room.expect(&of_carol).await;
    expect_no_event(&cluster, gateway, &mut watch).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_end_by_a_service_reaches_a_detached_client() {
    let (cluster, mut watch) = start(&["--client-token-hmac-secret-key", SECRET]).await;
    let path_of = async |user, topic| {
        let mint = ["token", "mint", "--secret", SECRET, "--user", user];
        let minted = cluster
            .verb(&[&mint[..], &["--topic", topic]].concat())
            .await;
        format!("/ws?token={}&device=web", minted.out.trim())
    };
    let path = path_of("alice", "room:1").await;
    let path_of_bob = path_of("bob", "room:2").await;
    let room = json!({ "topics": ["room:1"] });
    let ends = [
        (Method::POST, "/v1/users/alice/unsubscribe", room),
        (Method::POST, "/v1/users/alice/disconnect", json!({})),
        (Method::DELETE, "/v1/connections/ID", Value::Null),
        (Method::PUT, "/v1/bans/alice", json!({})),
        (Method::POST, "/v1/users/alice/logout", json!({})),
    ];

    for (method, end, body) in ends {
        // Bob breaks first, so his membership shows that the resume window of Alice is not over.
        let mut bob = Socket::open(cluster.gateway("gw-1"), &path_of_bob).await;
        bob.welcome().await;
        drop(bob);

        let mut alice = Socket::open(cluster.gateway("gw-1"), &path).await;
        alice.welcome().await;
        watch.expect(&ARRIVAL).await;
        let id = alice.id.clone();
        detach(&cluster, alice).await;

        for others in [json!({ "devices": ["phone"] }), json!({ "except": [id] })] {
            request(&cluster, Method::POST, "/v1/users/alice/disconnect", others).await;
        }
        let api = &cluster.node(1).api();
        assert_eq!(
            list(&cluster.http, api, "room:1").await["users"][0],
            "alice"
        );

        request(&cluster, method, &end.replace("ID", &id), body).await;
        watch.expect(&DEPARTURE).await;
        assert_eq!(list(&cluster.http, api, "room:2").await["users"][0], "bob");
        request(&cluster, Method::DELETE, "/v1/bans/alice", Value::Null).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_end_leaves_open_sockets_and_later_breaks_alone() {
    let (cluster, mut watch) = start(&[]).await;
    let laptop = cluster.connect("gw-1", "alice&topics=room:1").await;
    watch.expect(&ARRIVAL).await;

    let phone = cluster.connect("gw-2", "alice&topics=room:1").await;
    phone.close().await;
    let_pass(Duration::from_secs(1), "the gateway reports the end").await;
    detach(&cluster, laptop).await;
    expect_no_event(&cluster, "gw-2", &mut watch).await;
}
