//! Integers as users, logouts, bans and message rules.

use axum::http::Method;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};

use super::driver::{Driver, settings};
use super::{assert_has, cached, patient};
use crate::harness::{Cluster, Socket};

const SECRET: &str = "a secret of more than thirty-two bytes";

/// Time in the future, as the API writes it.
const LATER: &str = "2100-01-31T12:00:00.000Z";

/// Bans that fill one page of the libraries.
const PAGE: usize = 1000;

async fn start() -> Option<(Cluster, [Driver; 3])> {
    let mut drivers = Driver::all().await?;
    let mut cluster = Cluster::start(1, 0).await;
    cluster.set_file(
        "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE",
        "secret",
        SECRET,
    );
    cluster.start_steady_gateways(1).await;
    for driver in &mut drivers {
        driver.use_apis(&[cluster.gateway("gw-1").api()]).await;
        driver
            .call_with("signer.new", json!([]), json!({ "secret": SECRET }))
            .await;
    }
    Some((cluster, drivers))
}

async fn open(cluster: &Cluster, token: &Value) -> Option<Socket> {
    let path = format!("/ws?token={}", token.as_str().unwrap());
    let mut socket = Socket::try_open(cluster.gateway("gw-1"), &path)
        .await
        .ok()?;
    socket.try_welcome().await.then_some(socket)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_integer_is_a_user_and_any_other_type_is_refused() {
    let Some((cluster, drivers)) = start().await else {
        return;
    };
    for (user, mut driver) in (0_u64..).zip(drivers) {
        let name = user.to_string();
        driver
            .call_with(
                "service.watch",
                json!([]),
                json!({ "user": user, "types": ["user.offline"] }),
            )
            .await;
        let token = driver
            .call_with(
                "signer.connection",
                json!([user]),
                json!({ "follow": [70] }),
            )
            .await;
        let mut socket = open(&cluster, &token).await.unwrap();
        assert_eq!(
            driver.call("service.user", json!([user])).await["user"],
            name
        );
        assert_eq!(
            driver
                .call("service.users", json!([[user, "nobody"]]))
                .await[&name]["online"],
            true
        );
        assert_eq!(
            driver.call("service.call", json!([user, "ping", 1])).await["reason"],
            "no_calls"
        );
        for (call, args, result) in [
            ("service.push_to_user", json!([user, 1]), String::new()),
            (
                "service.push_to_users",
                json!([[user], 1]),
                format!("/{name}"),
            ),
            (
                "service.push_batch",
                json!([[{ "user": user, "data": 1 }]]),
                String::from("/0"),
            ),
        ] {
            let pushed = driver.call_with(call, args, cached(json!({}))).await;
            assert!(
                pushed.pointer(&result).unwrap()["id"].is_string(),
                "{call}: {pushed}"
            );
            assert_eq!(socket.expect_push().await, 1);
        }
        socket
            .send(json!({ "type": "follow", "id": 1, "users": ["70"] }))
            .await;
        assert_ne!(socket.next().await.unwrap()["type"], "error");
        assert_eq!(
            driver
                .call("service.subscribe", json!([user, ["room"]]))
                .await["connections"],
            1
        );
        assert_eq!(
            driver.call("service.disconnect", json!([user])).await["disconnected"],
            1
        );
        assert_eq!(driver.call("watch.next", json!([])).await["user"], name);

        use_a_registry(&cluster, &mut driver, user + 10).await;
        refuse_other_types(&mut driver).await;
    }
}

async fn use_a_registry(cluster: &Cluster, driver: &mut Driver, user: u64) {
    let settings = json!({ "apis": [cluster.gateway("gw-1").api()], "lease_ms": 60_000 });
    driver.call_with("registry.new", json!([]), settings).await;
    assert_eq!(
        driver
            .call("registry.connect_strictly", json!([user, "plain"]))
            .await,
        true
    );
    assert_eq!(
        driver
            .call_with(
                "registry.push_to_user",
                json!([user, 1]),
                patient(json!({}))
            )
            .await["delivered"],
        1
    );
    let refused = driver
        .try_call("registry.connect", json!([true, "plain"]), json!({}))
        .await
        .unwrap_err();
    assert!(
        refused["message"]
            .as_str()
            .unwrap()
            .starts_with("user: expected"),
        "{refused}"
    );
}

async fn refuse_other_types(driver: &mut Driver) {
    for user in [json!({ "id": 7 }), json!([7]), json!(7.5)] {
        for (call, args) in [
            ("service.push_to_user", json!([user, 1])),
            ("service.push_to_users", json!([[user], 1])),
            ("service.push_batch", json!([[{ "user": user, "data": 1 }]])),
            ("service.call", json!([user, "ping", 1])),
            ("service.user", json!([user])),
            ("service.users", json!([[user]])),
            ("service.user_messages", json!([user])),
            ("service.disconnect", json!([user])),
            ("service.ban", json!([user])),
            ("signer.connection", json!([user])),
        ] {
            let refused = driver.try_call(call, args, json!({})).await.unwrap_err();
            let message = refused["message"].as_str().unwrap();
            assert!(
                message.starts_with("user: expected") && message.contains('7'),
                "{call}: {message}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logouts_bans_and_message_rules_take_effect() {
    let Some((cluster, drivers)) = start().await else {
        return;
    };
    let (api, http) = (&cluster.node(1).api(), &cluster.http);
    let ban = |n| async move {
        http.send(Method::PUT, api, &format!("/v1/bans/z{n}"), &[], None)
            .await
            .unwrap()
    };
    stream::iter(0..PAGE)
        .map(ban)
        .buffer_unordered(50)
        .count()
        .await;
    for (user, mut driver) in (0_u64..).zip(drivers) {
        log_out(&cluster, &mut driver, user).await;
        ban_and_unban(&cluster, &mut driver, user).await;
        change_rules(&mut driver, user).await;

        let mut elsewhere = settings(std::slice::from_ref(api));
        elsewhere["app"] = json!("absent");
        driver.call_with("service.new", json!([]), elsewhere).await;
        assert_eq!(
            driver
                .refusal("service.unban", json!([user]), json!({}))
                .await,
            "not_found"
        );
    }
}

async fn log_out(cluster: &Cluster, driver: &mut Driver, user: u64) {
    let token = driver.call("signer.connection", json!([user])).await;
    let mut socket = open(cluster, &token).await.unwrap();
    let earlier = json!({ "issued_before": "2020-01-31T12:00:00.000Z", "until": LATER });
    assert_has(
        &driver
            .call_with("service.logout", json!([user]), earlier.clone())
            .await,
        &earlier,
    );
    assert_eq!(
        driver.call("service.logout", json!([user])).await["user"],
        user.to_string()
    );
    socket.expect_close(4001).await;
    assert!(open(cluster, &token).await.is_none());
}

async fn ban_and_unban(cluster: &Cluster, driver: &mut Driver, user: u64) {
    let token = driver.call("signer.connection", json!([user])).await;
    let mut socket = open(cluster, &token).await.unwrap();
    let ban = json!({ "user": user.to_string(), "until": LATER, "reason": "spam" });
    let terms = patient(json!({ "until": LATER, "reason": "spam" }));
    let (banned, _) = tokio::join!(
        driver.call_with("service.ban", json!([user]), terms),
        socket.expect_close(4003)
    );
    assert_has(&banned, &ban);
    assert_eq!(banned["pending"], json!([]));
    assert!(open(cluster, &token).await.is_none());

    let bans = driver.call("service.bans", json!([])).await;
    assert_eq!(bans.as_array().unwrap().len(), PAGE + 1);
    assert_has(&bans[0], &ban);
    assert_has(
        &bans[PAGE],
        &json!({ "user": "z999", "until": null, "reason": null }),
    );
    assert_eq!(
        driver
            .call_with("service.bans", json!([]), json!({ "user": user }))
            .await,
        json!([bans[0]])
    );
    for was_banned in [true, false] {
        assert_eq!(
            driver.call("service.unban", json!([user])).await,
            was_banned
        );
    }
    assert!(open(cluster, &token).await.is_some());
}

async fn change_rules(driver: &mut Driver, user: u64) {
    let fields = json!({ "topics": ["room:*"], "users": [user], "count": 5, "age_ms": 59_500 });
    let rule = driver
        .call_with("service.set_message_rule", json!(["a/b"]), fields)
        .await;
    assert_has(
        &rule,
        &json!({ "name": "a/b", "users": [user.to_string()], "count": 5, "bytes": 1 << 20 }),
    );
    assert_has(
        &rule,
        &if driver.name == "node" {
            json!({ "age_ms": 60_000 })
        } else {
            json!({ "age": 60 })
        },
    );
    assert_eq!(
        driver.call("service.message_rules", json!([])).await,
        json!([rule])
    );

    let pushed = driver
        .call_with(
            "service.push_to_user",
            json!([user, 1]),
            json!({ "store": true }),
        )
        .await;
    assert_eq!(
        driver.call("service.user_messages", json!([user])).await["position"],
        pushed["position"]
    );
    for existed in [true, false] {
        assert_eq!(
            driver
                .call("service.delete_message_rule", json!(["a/b"]))
                .await,
            existed
        );
    }
    assert_eq!(
        driver
            .refusal("service.set_message_rule", json!(["empty"]), json!({}))
            .await,
        "bad_request"
    );
}
