//! Gateways with complete replicas, and gateways with a limited number of users in memory.

use serde_json::{Value, json};

use crate::harness::{Cluster, CustomSession, eventually};

const USERS: [&str; 5] = ["ann", "ben", "cleo", "dan", "eli"];

/// Cached read of a user: status, `online`, and whether the answer states its age.
async fn cached(cluster: &Cluster, api: &str, user: &str) -> (u16, Value, bool) {
    let answer = cluster
        .http
        .get(api, &format!("/v1/users/{user}?consistency=cached"))
        .await;
    (
        answer.status,
        answer.body["online"].clone(),
        answer.headers.contains_key("x-staleness-ms"),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one scenario")]
async fn a_gateway_that_holds_two_users_answers_for_all_of_them() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster
        .start_gateway_with("gw-2", &["--replica", "lru:2"])
        .await;
    cluster.wait_ready().await;
    let (full, few) = (cluster.gateway("gw-1").api(), cluster.gateway("gw-2").api());
    let mut clients = Vec::new();
    for user in USERS {
        clients.push(cluster.connect("gw-1", user).await);
    }
    let mut own = cluster.connect("gw-2", "own").await;

    for (user, client) in USERS.iter().zip(&mut clients) {
        assert_eq!(
            cluster.user(&few, user).await["connections"][0]["id"],
            client.id
        );
        let by_id = cluster
            .http
            .get(&few, &format!("/v1/connections/{}", client.id))
            .await;
        assert_eq!((by_id.status, &by_id.body["user"]), (200, &json!(user)));
        let pushed = cluster
            .http
            .post(
                &few,
                &format!("/v1/users/{user}/push"),
                json!({ "data": user }),
            )
            .await;
        assert_eq!(
            (pushed.status, &pushed.body["delivered"]),
            (200, &json!(1)),
            "{}",
            pushed.body
        );
        assert_eq!(client.expect_push().await, *user);
        let path = format!("/v1/connections/{}/push", client.id);
        assert_eq!(
            cluster
                .http
                .post(&few, &path, json!({ "data": 2 }))
                .await
                .status,
            200
        );
        assert_eq!(client.expect_push().await, 2);
    }
    assert_eq!(
        cluster
            .http
            .post(&few, "/v1/users/own/push", json!({ "data": 1 }))
            .await
            .status,
        200
    );
    assert_eq!(own.expect_push().await, 1);
    let nobody = cluster
        .http
        .post(&few, "/v1/users/nobody/push", json!({ "data": 1 }))
        .await;
    assert_eq!(
        (nobody.status, &nobody.body["error"]["code"]),
        (404, &json!("offline"))
    );
    let looked = cluster
        .http
        .post(&few, "/v1/users:lookup", json!({ "users": USERS }))
        .await
        .body;
    assert!(
        USERS
            .iter()
            .all(|user| looked["users"][user]["online"] == true),
        "{looked}"
    );
    eventually("the figures are up to date", async || {
        (cluster.metric(&few, "switchboard_cache_users").await == 2.0).then_some(())
    })
    .await;

    // Lists and statistics of all users come from a node.
    for path in [
        "/v1/connections?gateway=gw-1",
        "/v1/connections?user=ann",
        "/v1/connections?limit=100",
    ] {
        let (all, passed_on) = (
            cluster.http.get(&full, path).await.body,
            cluster.http.get(&few, path).await,
        );
        assert_eq!(passed_on.body["connections"], all["connections"], "{path}");
        assert!(passed_on.headers.contains_key("x-revision"));
    }
    assert_eq!(
        cluster.http.get(&few, "/v1/stats").await.body["connections"],
        6
    );
    assert_eq!(
        cluster.http.get(&few, "/v1/gateways").await.body["gateways"][0]["connections"],
        5
    );

    // A user who leaves is offline at once, whether the replica holds the user or not.
    let (ann, ben) = (clients.remove(0), clients.remove(0));
    assert_eq!(cluster.user(&few, "ann").await["online"], true);
    let _held = cluster.user(&few, "cleo").await;
    ann.close().await;
    ben.close().await;
    for user in ["ann", "ben"] {
        eventually("both are gone", async || {
            (cluster.user(&few, user).await["online"] == false).then_some(())
        })
        .await;
    }
    let _held = cluster.user(&few, "cleo").await;
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    eventually("the session of the killed gateway ends", async || {
        (cluster.user(&few, "cleo").await["online"] == false).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_who_is_not_held_is_unknown_and_never_offline() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster
        .start_gateway_with("gw-2", &["--replica", "lru:10"])
        .await;
    cluster.wait_ready().await;
    let few = cluster.gateway("gw-2").api();
    let _clients = (
        cluster.connect("gw-1", "ann").await,
        cluster.connect("gw-1", "ben").await,
    );
    for user in ["ann", "nobody"] {
        eventually("the user is held", async || {
            cluster.user(&few, user).await;
            (cluster.metric(&few, "switchboard_cache_users").await >= 1.0).then_some(())
        })
        .await;
    }
    for id in 1..=3 {
        cluster.node(id).freeze();
    }
    let (status, online, staleness) = cached(&cluster, &few, "ann").await;
    assert_eq!(
        (status, online, staleness),
        (200, json!(true), true),
        "who is held is shown, with its age"
    );
    assert_eq!(
        cached(&cluster, &few, "ben").await.0,
        503,
        "who is not held is unknown"
    );
    let pushed = cluster
        .http
        .post(&few, "/v1/users/ben/push", json!({ "data": 1 }))
        .await;
    assert_eq!(
        (pushed.status, &pushed.body["error"]["code"]),
        (503, &json!("unavailable"))
    );
    assert_eq!(cluster.http.get(&few, "/v1/users/ann").await.status, 503);
    eventually("what is in memory grows old, and says so", async || {
        let old = cluster
            .http
            .get(&few, "/v1/users/ann?consistency=cached&max_stale_ms=1500")
            .await;
        (old.status == 503
            && cluster
                .metric(&few, "switchboard_cache_staleness_seconds")
                .await
                > 1.5)
            .then_some(())
    })
    .await;
    for id in 1..=3 {
        cluster.node(id).thaw();
    }
    eventually("everybody is known again", async || {
        let ben = cluster.http.try_get(&few, "/v1/users/ben").await?;
        (ben.status == 200 && ben.body["online"] == true).then_some(())
    })
    .await;
}

/// Registers the user `u<n>` for each number.
async fn register(
    cluster: &Cluster,
    session: &CustomSession,
    numbers: std::ops::Range<u64>,
    meta: &str,
) {
    let op = |n| json!({ "op": "register", "serial": n + 1, "user": format!("u{n}"), "meta": { "x": meta } });
    for ops in numbers.map(op).collect::<Vec<_>>().chunks(64) {
        session.apply(&cluster.node(1).api(), json!(ops)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_gateway_knows_every_user_while_it_loads_many_pages_of_large_connections() {
    const BEFORE: u64 = 2000;
    const MEANWHILE: u64 = 50;
    let mut cluster = Cluster::start(1, 0).await;
    let open = json!({ "gateway": "custom" });
    let session = cluster
        .http
        .open_session(&cluster.node(1).api(), open)
        .await;
    let meta = "x".repeat(4000);
    register(&cluster, &session, 0..BEFORE, &meta).await;
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;
    let api = cluster.gateway("gw-1").api();
    for n in 0..MEANWHILE {
        register(&cluster, &session, BEFORE + n..BEFORE + n + 1, &meta).await;
        for user in [BEFORE - 1 - n * 37, BEFORE + n] {
            let found = cluster.user(&api, &format!("u{user}")).await;
            assert_eq!(found["connections"][0]["meta"]["x"], meta, "u{user}");
        }
        assert_eq!(cluster.user(&api, "nobody").await["online"], false);
    }
    eventually("the copy is complete", async || {
        (cluster.metric(&api, "switchboard_cache_users").await == (BEFORE + MEANWHILE) as f64)
            .then_some(())
    })
    .await;
    cluster.check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_of_a_partial_replica_follows_users_who_have_left_its_memory() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster
        .start_gateway_with("gw-2", &["--replica", "lru:2", "--lease", "30s"])
        .await;
    cluster.wait_ready().await;
    let (few, mut alice) = (
        cluster.gateway("gw-2").api(),
        cluster.connect("gw-2", "alice").await,
    );
    alice
        .send(json!({ "type": "follow", "id": 1, "users": ["bob"] }))
        .await;
    alice.frame("ok").await;
    assert_eq!(alice.frame("users").await["offline"], json!(["bob"]));
    for _ in 0..3 {
        for user in USERS {
            assert_eq!(cluster.user(&few, user).await["online"], false);
        }
        let bob = cluster.connect("gw-1", "bob").await;
        assert_eq!(alice.frame("users").await["online"], json!(["bob"]));
        bob.close().await;
        assert_eq!(alice.frame("users").await["offline"], json!(["bob"]));
    }
}
