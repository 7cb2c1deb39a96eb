//! Clients that follow the presence of users.

use serde_json::{Value, json};

use crate::harness::{Cluster, Socket};

/// Online and offline users of the next presence frame.
async fn news(socket: &mut Socket) -> (Value, Value) {
    let frame = socket.frame("users").await;
    assert!(frame["revision"].is_u64(), "{frame}");
    (frame["online"].clone(), frame["offline"].clone())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_is_told_when_users_come_and_go_anywhere_also_by_the_death_of_their_gateway() {
    let mut cluster = Cluster::start(1, 3).await;
    let mut alice = Socket::open(cluster.gateway("gw-1"), "/ws?user=alice").await;
    alice.welcome().await;
    let mut bob = Socket::open(cluster.gateway("gw-2"), "/ws?user=bob").await;
    bob.welcome().await;
    alice
        .send(json!({ "type": "follow", "id": 1, "users": ["bob", "eve"] }))
        .await;
    assert_eq!(alice.frame("ok").await["re"], 1);
    assert_eq!(news(&mut alice).await, (json!(["bob"]), json!(["eve"])));

    let mut eve = Socket::open(cluster.gateway("gw-3"), "/ws?user=eve").await;
    eve.welcome().await;
    assert_eq!(news(&mut alice).await, (json!(["eve"]), json!([])));
    // A second connection does not change the presence.
    let mut second = Socket::open(cluster.gateway("gw-1"), "/ws?user=bob").await;
    second.welcome().await;
    cluster.gateways.get_mut("gw-3").unwrap().kill();
    assert_eq!(news(&mut alice).await, (json!([]), json!(["eve"])));

    alice
        .send(json!({ "type": "unfollow", "id": 2, "users": ["eve"] }))
        .await;
    assert_eq!(alice.frame("ok").await["re"], 2);
    eve = Socket::open(cluster.gateway("gw-2"), "/ws?user=eve").await;
    eve.welcome().await;
    second.close().await;
    bob.close().await;
    assert_eq!(news(&mut alice).await, (json!([]), json!(["bob"])));

    let many: Vec<String> = (0..101).map(|n| format!("user-{n}")).collect();
    for (users, code) in [
        (json!(many), "limit"),
        (json!([]), "bad_request"),
        (json!([""]), "bad_request"),
    ] {
        alice
            .send(json!({ "type": "follow", "id": 3, "users": users }))
            .await;
        let refused = alice.frame("error").await;
        assert_eq!(
            (&refused["re"], &refused["code"]),
            (&json!(3), &json!(code)),
            "{refused}"
        );
    }
}
