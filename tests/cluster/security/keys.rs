//! Keys of services: roles, revocation, limits, the command line, and the audit log.

use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};

use super::random_text;
use crate::harness::{Cluster, CommandOutput, Http, eventually, verb, within};

/// Time within which a revoked key stops working in every process.
const REVOKED_WITHIN: Duration = Duration::from_secs(1);

/// Status of a request, and the message of its error.
async fn asked(
    http: &Http,
    method: Method,
    api: &str,
    path: &str,
    body: Option<&Value>,
) -> (u16, String) {
    let answer = http.send(method.clone(), api, path, &[], body).await;
    let answer = answer.unwrap_or_else(|error| panic!("{method} {api}{path}: {error}"));
    (
        answer.status,
        answer.body["error"]["message"]
            .as_str()
            .unwrap_or_default()
            .to_owned(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_known_key_with_the_role_gets_an_answer() {
    let cluster = Cluster::start_secured(3, 2).await;
    let _alice = cluster.connect("gw-1", "alice").await;
    let (pusher, anonymous) = (
        cluster.create_key("pusher", &["push"]).await,
        cluster.http.without_key(),
    );
    let (push, stranger) = (
        json!({ "data": 1 }),
        cluster.http.with_key(&format!("swk_{}", random_text())),
    );
    for api in cluster.apis() {
        for path in ["/livez", "/readyz"] {
            assert_eq!(
                asked(&anonymous, Method::GET, &api, path, None).await.0,
                200,
                "{api}{path} is open"
            );
        }
        for (who, http) in [("no key", &anonymous), ("an unknown key", &stranger)] {
            let refused = http
                .send(Method::GET, &api, "/v1/users/alice", &[], None)
                .await
                .unwrap();
            assert_eq!(refused.status, 401, "{who} at {api}: {}", refused.body);
            assert!(
                refused.headers.contains_key("www-authenticate"),
                "{who} at {api}: {:?}",
                refused.headers
            );
        }
        let pushed = asked(
            &pusher,
            Method::POST,
            &api,
            "/v1/users/alice/push",
            Some(&push),
        )
        .await;
        assert_eq!(pushed.0, 200, "the key may push at {api}: {pushed:?}");
        for (method, path, body, role) in [
            (Method::GET, "/v1/users/alice", None, "read"),
            (Method::PUT, "/v1/bans/alice", Some(json!({})), "control"),
            (
                Method::POST,
                "/v1/sessions:sync",
                Some(json!({ "gateway": "own" })),
                "gateway",
            ),
            (Method::GET, "/v1/keys", None, "admin"),
        ] {
            let (status, why) = asked(&pusher, method, &api, path, body.as_ref()).await;
            assert!(
                status == 403 && why.contains(role),
                "{api}{path} names the role {role}: {status} {why}"
            );
        }
    }
    let api = cluster.gateway("gw-1").api();
    let key = pusher.key().unwrap();
    let other_header = [("x-api-key", key)];
    let pushed = anonymous
        .send(
            Method::POST,
            &api,
            "/v1/users/alice/push",
            &other_header,
            Some(&push),
        )
        .await
        .unwrap();
    assert_eq!(pushed.status, 200, "the key in X-API-Key: {}", pushed.body);
    for process in cluster.nodes.values().chain(cluster.gateways.values()) {
        assert!(!process.log().contains(key), "no log contains a key");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_created_listed_and_revoked_on_the_command_line() {
    let cluster = Cluster::start_secured(3, 2).await;
    let verb = async |words: &[&str]| {
        let done = cluster
            .verb(&[words, &["--api", &cluster.gateway("gw-1").api()]].concat())
            .await;
        assert_eq!(done.code, 0, "{words:?}: {done:?}");
        done.out
    };
    let out = verb(&[
        "keys", "create", "billing", "--role", "read", "--role", "push",
    ])
    .await;
    let key = out.trim();
    assert!(
        key.starts_with("swk_") && key.len() == 47,
        "stdout has the key alone: {out:?}"
    );
    let billing = cluster.http.with_key(key);
    cluster.wait_for_key(&billing).await;
    let listed = verb(&["keys", "list"]).await;
    assert!(
        listed.contains("billing") && listed.contains("push") && !listed.contains(key),
        "{listed}"
    );

    verb(&["keys", "revoke", "billing"]).await;
    let apis = cluster.apis();
    within(
        REVOKED_WITHIN,
        "the revoked key is refused everywhere",
        async || {
            for api in &apis {
                (billing.try_get(api, "/v1/info").await?.status == 401).then_some(())?;
            }
            Some(())
        },
    )
    .await;
    let again = cluster
        .verb(&["keys", "revoke", "billing", "--api", &apis[0]])
        .await;
    assert!(
        again.code != 0 && again.err.contains("billing"),
        "an unknown key is named: {again:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_key_that_was_revoked_stays_revoked_after_a_restart() {
    let mut cluster = Cluster::start_secured(1, 0).await;
    let successor = cluster.create_key("successor", &["admin"]).await;
    let (api, first) = (cluster.node(1).api(), cluster.http.clone());
    let removed = successor
        .send(Method::DELETE, &api, "/v1/keys/first", &[], None)
        .await
        .unwrap();
    assert!(removed.status < 300, "{} {}", removed.status, removed.body);
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    cluster.wait_ready().await;
    cluster.wait_for_key(&successor).await;
    assert_eq!(
        asked(&first, Method::GET, &api, "/v1/info", None).await.0,
        401,
        "the file still has the first key"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_checked_without_a_majority() {
    let cluster = Cluster::start_secured(3, 1).await;
    let reader = cluster.create_key("reader", &["read"]).await;
    let leader = cluster.leader().await;
    let alone = cluster.follower().await;
    for id in (1..=3).filter(|id| *id != alone) {
        cluster.node(id).freeze();
    }
    let stranger = reader.with_key(&format!("swk_{}", random_text()));
    for api in [cluster.node(alone).api(), cluster.gateway("gw-1").api()] {
        let path = "/v1/users/alice?consistency=cached";
        for (who, http, status) in [
            ("a known key", &reader, 200),
            ("an unknown key", &stranger, 401),
        ] {
            let answer = asked(http, Method::GET, &api, path, None).await;
            assert_eq!(
                answer.0, status,
                "{who} at {api}, while node {leader} and another stand still: {answer:?}"
            );
        }
        let answer = asked(
            &reader,
            Method::POST,
            &api,
            "/v1/users/alice/push",
            Some(&json!({ "data": 1 })),
        )
        .await;
        assert_eq!(
            answer.0, 403,
            "roles are checked, too, at {api}: {answer:?}"
        );
    }
    for id in (1..=3).filter(|id| *id != alone) {
        cluster.node(id).thaw();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_has_an_end_a_rate_and_patterns_of_users_and_topics() {
    let mut cluster = Cluster::secured(1);
    cluster.set("SWITCHBOARD_OPEN_ROUTES", "health");
    cluster.start_all(&[], 1).await;
    cluster.wait_for_key(&cluster.http).await;
    let api = cluster.gateway("gw-1").api();
    let anonymous = cluster.http.without_key();
    assert_eq!(
        asked(&anonymous, Method::GET, &api, "/metrics", None)
            .await
            .0,
        401,
        "only health checks are open"
    );
    assert_eq!(
        asked(&cluster.http, Method::GET, &api, "/metrics", None)
            .await
            .0,
        200
    );

    let create = async |body: Value| {
        let created = cluster.http.post(&api, "/v1/keys", body).await;
        assert_eq!(created.status, 201, "{}", created.body);
        let http = cluster.http.with_key(created.body["key"].as_str().unwrap());
        eventually("the gateway knows the key", async || {
            let answer = http.try_get(&api, "/v1/users/nobody").await?;
            (answer.status != 401).then_some(())
        })
        .await;
        http
    };
    let short = create(json!({ "name": "short", "roles": ["read"], "ttl": "3s" })).await;
    let limited =
        create(json!({ "name": "limited", "roles": ["read"], "rate_per_second": 1 })).await;
    let patterns =
        json!({ "name": "of-team-a", "roles": ["push"], "users": ["a:*"], "topics": ["room:a*"] });
    let team = create(patterns).await;
    let refused = eventually("the rate limit refuses a request", async || {
        limited
            .try_get(&api, "/v1/users/alice")
            .await
            .filter(|answer| answer.status == 429)
    })
    .await;
    assert!(refused.headers.contains_key("retry-after"), "{refused:?}");
    for (path, is_allowed) in [
        ("/v1/users/a:1/push", true),
        ("/v1/users/b:1/push", false),
        ("/v1/topics/room:a1/push", true),
        ("/v1/topics/room:b1/push", false),
        ("/v1/broadcast", false),
    ] {
        let (status, why) =
            asked(&team, Method::POST, &api, path, Some(&json!({ "data": 1 }))).await;
        // Nobody is connected, so an allowed push finds nobody.
        assert_eq!(status, if is_allowed { 404 } else { 403 }, "{path}: {why}");
    }
    eventually("the short key ends", async || {
        (short.try_get(&api, "/v1/users/alice").await?.status == 401).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_takes_its_key_from_the_environment_a_file_or_a_profile() {
    let cluster = Cluster::start_secured(1, 1).await;
    let (api, key) = (
        cluster.gateway("gw-1").api(),
        cluster.http.key().unwrap().to_owned(),
    );
    let [file, profiles] =
        ["key", "profiles.toml"].map(|name| cluster.file(name).display().to_string());
    std::fs::write(&file, format!("{key}\n")).unwrap();
    let profiles = ("SWITCHBOARD_PROFILES", profiles.as_str());
    let run = async |words: &[&str], more: &[(&str, &str)]| {
        verb(words, &[&[profiles], more].concat()).await
    };
    let accepted = |how: &str, done: &CommandOutput| assert_eq!(done.code, 0, "{how}: {done:?}");

    let refused = run(&["gateways", "list", "--api", &api], &[]).await;
    assert!(
        refused.code != 0 && refused.err.contains("--key"),
        "without a key, the remedy is named: {refused:?}"
    );
    accepted(
        "a variable",
        &run(
            &["gateways", "list", "--api", &api],
            &[("SWITCHBOARD_KEY", &key)],
        )
        .await,
    );
    accepted(
        "a flag with a file",
        &run(
            &["gateways", "list", "--api", &api, "--key-file", &file],
            &[],
        )
        .await,
    );
    let variables = [
        ("SWITCHBOARD_KEY_FILE", file.as_str()),
        ("SWITCHBOARD_API", &api),
    ];
    accepted(
        "a variable with a file",
        &run(&["gateways", "list"], &variables).await,
    );

    accepted(
        "a saved profile",
        &run(
            &[
                "profiles",
                "save",
                "here",
                "--api",
                &api,
                "--key-file",
                &file,
            ],
            &[],
        )
        .await,
    );
    accepted(
        "a profile",
        &run(&["gateways", "list", "--profile", "here"], &[]).await,
    );
    accepted(
        "a variable with a profile",
        &run(&["gateways", "list"], &[("SWITCHBOARD_PROFILE", "here")]).await,
    );
    accepted(
        "the choice of a profile",
        &run(&["profiles", "use", "here"], &[]).await,
    );
    accepted("the chosen profile", &run(&["gateways", "list"], &[]).await);
    let listed = run(&["profiles", "list"], &[]).await;
    assert!(
        listed.out.contains("here") && !listed.out.contains(&key),
        "{listed:?}"
    );
    accepted(
        "a removed profile",
        &run(&["profiles", "remove", "here"], &[]).await,
    );
    let gone = run(&["gateways", "list", "--profile", "here"], &[]).await;
    assert!(gone.code != 0 && gone.err.contains("here"), "{gone:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_audit_log_shows_who_did_what_also_after_the_leader_died() {
    let mut cluster = Cluster::start_secured(3, 1).await;
    let (gateway, node) = (cluster.gateway("gw-1").api(), cluster.node(1).api());
    let (operator, reader) = (
        cluster.create_key("operator", &["control"]).await,
        cluster.create_key("reader", &["read"]).await,
    );
    let ban = json!({ "reason": "spam" });
    let banned = asked(
        &operator,
        Method::PUT,
        &gateway,
        "/v1/bans/mallory",
        Some(&ban),
    )
    .await;
    assert_eq!(banned.0, 200, "{banned:?}");
    let refused = asked(&reader, Method::PUT, &node, "/v1/bans/alice", Some(&ban)).await;
    assert_eq!(refused.0, 403, "{refused:?}");

    let leader = cluster.leader().await;
    cluster.nodes.get_mut(&leader).unwrap().kill();
    cluster.leader().await;
    let expected = [
        ("operator", "mallory", 200, "gateway gw-1"),
        ("reader", "alice", 403, "node 1"),
    ];
    for api in cluster.apis() {
        let entries = eventually(&format!("{api} shows both requests"), async || {
            let entries = cluster
                .http
                .try_get(&api, "/v1/audit?limit=100")
                .await?
                .body["entries"]
                .as_array()?
                .clone();
            let bans: Vec<Value> = entries
                .into_iter()
                .filter(|entry| entry["action"] == "user.ban")
                .collect();
            (bans.len() == expected.len()).then_some(bans)
        })
        .await;
        // The newest entry comes first.
        for (entry, (key, target, status, process)) in entries.iter().rev().zip(expected) {
            let shown = (
                &entry["key"],
                &entry["target"],
                &entry["status"],
                &entry["process"],
            );
            assert_eq!(
                shown,
                (&json!(key), &json!(target), &json!(status), &json!(process)),
                "{api}: {entry}"
            );
            assert!(
                entry["from"]
                    .as_str()
                    .is_some_and(|from| from.starts_with("127.")),
                "{entry}"
            );
            assert!(
                entry["request_id"]
                    .as_str()
                    .is_some_and(|id| !id.is_empty()),
                "{entry}"
            );
        }
    }
    let shown = cluster.verb(&["audit", "--api", &gateway]).await;
    assert!(
        shown.code == 0
            && ["operator", "user.ban", "mallory"]
                .iter()
                .all(|it| shown.out.contains(it)),
        "{shown:?}"
    );
    let log = cluster.gateway("gw-1").log();
    let line = log
        .lines()
        .find(|line| line.contains("switchboard::audit") && line.contains("mallory"));
    assert!(
        line.is_some_and(|line| line.contains("operator") && line.contains("user.ban")),
        "{log}"
    );
}
