//! Choice of the one receiver, and the wait for it.

use serde_json::{Value, json};
use switchboard_test_kit::{PusherApp, PusherSocket, released_program};

use super::{LONG_MS, OpenCall, echo, expect_nothing_else, start};
use crate::harness::{Cluster, GoimClient, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_without_exactly_one_receiver_reaches_nobody() {
    let cluster = start(&[]).await;
    let mut phone = cluster.agent("gw-1", "alice&device=phone").await;
    let mut watch = cluster.agent("gw-2", "alice&device=watch").await;
    let mut silent = cluster.connect("gw-1", "bob").await;
    assert_eq!(silent.greeting.get("answer_bytes_max"), None);
    for api in cluster.apis() {
        let call = |to: &str, body: Value| OpenCall::begin(&cluster.http, &api, to, body);
        for (to, body, verdict) in [
            ("users/nobody", json!({}), "404 no offline"),
            ("users/nobody", json!({ "wait_ms": 50 }), "404 no offline"),
            ("connections/c-1-99", json!({}), "404 no offline"),
            (
                "users/alice",
                json!({ "devices": ["car"] }),
                "404 no offline",
            ),
            (
                "users/alice",
                json!({ "wait_ms": LONG_MS }),
                "409 no several_connections",
            ),
            (
                "users/bob",
                json!({ "wait_ms": LONG_MS }),
                "409 no no_calls",
            ),
        ] {
            assert_eq!(
                call(to, body.clone()).verdict().await,
                verdict,
                "{to} {body}"
            );
        }
        let listed = call("users/alice", json!({})).response().await.body["connections"].take();
        let expected = [(&phone.id, "phone"), (&watch.id, "watch")];
        assert_eq!(
            listed,
            json!(expected.map(|(id, device)| json!({ "connection": id, "device": device })))
        );
        let chosen = call("users/alice", json!({ "devices": ["car", "watch"] }));
        echo(&mut watch).await;
        assert_eq!(chosen.answered().await["connection"], watch.id);
    }
    for socket in [&mut phone, &mut watch, &mut silent] {
        expect_nothing_else(&cluster, socket).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_waits_for_its_user_also_at_a_gateway_with_a_partial_replica() {
    for flags in [&[][..], &["--replica", "lru:2"]] {
        let cluster = start(flags).await;
        for (n, api) in cluster.apis().iter().enumerate() {
            let users: Vec<_> = (0..20).map(|i| format!("user-{n}-{i}")).collect();
            let body = |user| json!({ "wait_ms": LONG_MS, "devices": ["main"], "data": user });
            let begin =
                |user| OpenCall::begin(&cluster.http, api, &format!("users/{user}"), body(user));
            let calls: Vec<_> = users.iter().map(begin).collect();
            cluster.expect_open_calls(api, 20).await;
            for (user, call) in users.iter().zip(calls) {
                let mut spare = cluster.agent("gw-2", &format!("{user}&device=spare")).await;
                echo(&mut cluster.agent("gw-1", &format!("{user}&device=main")).await).await;
                assert_eq!(call.answered().await["reply"], **user);
                expect_nothing_else(&cluster, &mut spare).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_call_goes_to_the_successor_of_a_killed_gateway() {
    let mut cluster = start(&["--policy", "newest_wins"]).await;
    let _former = cluster.agent("gw-1", "alice").await;
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    let call = cluster.call_at_node("users/alice", json!({ "wait_ms": LONG_MS }));
    let mut successor = cluster.agent("gw-2", "alice").await;
    echo(&mut successor).await;
    assert_eq!(call.answered().await["connection"], successor.id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_client_finishes_its_calls_and_gets_new_ones_at_its_next_gateway() {
    for is_stopped in [false, true] {
        let cluster = start(&[
            "--drain-grace",
            "100ms",
            "--drain-jitter",
            "0s",
            "--drain",
            "60s",
        ])
        .await;
        let mut old = cluster.agent("gw-1", "alice").await;
        let running = cluster.call_at_node("users/alice", json!({}));
        let frame = old.frame("call").await;
        if is_stopped {
            cluster.gateway("gw-1").terminate();
        } else {
            assert_eq!(
                cluster
                    .http
                    .post(
                        &cluster.node(1).api(),
                        "/v1/gateways/gw-1/drain",
                        json!({ "jitter_ms": 0 })
                    )
                    .await
                    .status
                    / 100,
                2
            );
        }
        assert_eq!(
            old.frame("goodbye").await["after_ms"].as_u64().unwrap_or(0),
            0
        );
        let patient = cluster.call_at_node("users/alice", json!({ "wait_ms": LONG_MS }));
        // This wait outlasts the grace.
        assert_eq!(
            cluster
                .call_at_node("users/alice", json!({ "wait_ms": 2500 }))
                .verdict()
                .await,
            "503 no closing"
        );
        super::answer(&mut old, &frame, json!("done")).await;
        assert_eq!(running.answered().await["reply"], "done");
        assert_eq!(
            old.next().await.unwrap_err().map(|close| close.code.into()),
            Some(4200_u16)
        );
        let mut new = cluster.agent("gw-2", "alice").await;
        echo(&mut new).await;
        assert_eq!(patient.answered().await["connection"], new.id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_a_known_client_is_called_and_nobody_is_offline() {
    let mut cluster = start(&[]).await;
    let (mut agent, api) = (
        cluster.agent("gw-1", "alice").await,
        cluster.gateway("gw-2").api(),
    );
    cluster.user(&api, "alice").await;
    cluster.nodes.get_mut(&1).unwrap().kill();
    let call = OpenCall::begin(&cluster.http, &api, "users/alice", json!({ "data": 1 }));
    echo(&mut agent).await;
    assert_eq!(call.answered().await["reply"], 1);
    assert_eq!(
        OpenCall::begin(&cluster.http, &api, "users/nobody", json!({}))
            .verdict()
            .await,
        "503 no no_majority"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_pusher_and_goim_and_workers_refuse() {
    let mut cluster = Cluster::start(1, 0).await;
    let listen = format!("{}:0", cluster.gateway_ip("gw-1"));
    cluster
        .start_gateway_with("gw-1", &["--listen-goim", &listen])
        .await;
    cluster.wait_ready().await;
    let (api, gateway) = (cluster.node(1).api(), cluster.gateway("gw-1"));
    let app = PusherApp {
        id: "shop",
        key: "key-of-the-shop",
        secret: "secret-of-the-shop-0123456789",
    };
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/apps", app.definition())
            .await
            .status,
        201
    );
    cluster.user(&gateway.api(), "nobody").await;
    let mut of_pusher = PusherSocket::connect(gateway.address("clients"), app)
        .await
        .unwrap();
    of_pusher.sign_in("alice").await.unwrap();
    let mut of_goim = GoimClient::tcp(gateway).await;
    of_goim.enter(r#"{"mid":7}"#).await;
    let registry = switchboard_client::Registry::new(&gateway.api()).unwrap();
    let _cart = registry.claim("cart").await.unwrap();
    for path in ["alice/call?app=shop", "7/call", "cart/call"] {
        let refused = cluster
            .http
            .post(
                &api,
                &format!("/v1/users/{path}"),
                json!({ "event": "run" }),
            )
            .await;
        assert_eq!(
            (refused.status, &refused.body["reason"]),
            (409, &json!("no_calls")),
            "{path}: {}",
            refused.body
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_gateway_passes_a_call_on() {
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.program = released;
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;

    let mut agent = cluster.agent("gw-1", "alice").await;
    let call = cluster.call_at_node("users/alice", json!({ "data": "ping" }));
    echo(&mut agent).await;
    assert_eq!(call.answered().await["reply"], "ping");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_names_the_url_of_the_owner() {
    let cluster = Cluster::start(3, 1).await;
    let claim = |room: &str| json!([{ "op": "register", "serial": 1, "user": room, "policy": "oldest_wins" }]);
    let sync = async |api: &str, gateway: String, url: Value, ops: Value| {
        let mut body = json!({ "gateway": gateway, "nonce": "n", "url": url, "lease_ms": 60_000 });
        let open = async || {
            cluster
                .http
                .post(api, "/v1/sessions:sync", body.clone())
                .await
                .body["session"]
                .as_str()
                .map(str::to_owned)
        };
        (body["session"], body["ops"]) = (json!(eventually("a session", open).await), ops);
        cluster.http.post(api, "/v1/sessions:sync", body).await.body
    };
    for (n, api) in cluster.apis().iter().enumerate() {
        let (room, url) = (
            format!("room-{n}"),
            if n == 0 {
                Value::Null
            } else {
                json!(format!("ws://host-{n}/ws"))
            },
        );
        let won = sync(
            &cluster.node(1).api(),
            format!("owner-{n}"),
            url.clone(),
            claim(&room),
        )
        .await;
        assert_eq!(won["results"][0]["ok"], true, "{won}");
        let lost = sync(api, format!("rival-{n}"), Value::Null, claim(&room)).await;
        let owner = &lost["results"][0]["error"]["owner"];
        assert_eq!(
            (&owner["gateway"], &owner["url"]),
            (&json!(format!("owner-{n}")), &url),
            "{lost}"
        );
    }
}
