//! Management of apps: routes, commands, fixed apps, secrets at rest, and the app of `dev`.

use axum::http::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Cluster, Process, eventually};

async fn send(cluster: &Cluster, method: Method, path: &str, body: Value) -> Answer {
    cluster
        .http
        .send(
            method,
            cluster.apis().last().unwrap(),
            path,
            &[],
            Some(&body),
        )
        .await
        .unwrap()
}

/// Creates an app, as soon as the leader knows the releases of all nodes.
async fn create(cluster: &Cluster, body: Value) -> Value {
    let created = async || {
        Some(send(cluster, Method::POST, "/v1/apps", body.clone()).await)
            .filter(|it| it.status == 201)
    };
    eventually("the app is created", created).await.body
}

/// Waits until exactly these apps exist, and returns them.
async fn wait_for_apps(cluster: &Cluster, ids: &[&str]) -> Vec<Value> {
    eventually(&format!("the apps are {ids:?}"), async || {
        let apps = cluster
            .http
            .try_get(cluster.apis().last()?, "/v1/apps")
            .await?
            .body["apps"]
            .as_array()?
            .clone();
        apps.iter()
            .map(|app| app["id"].as_str().unwrap())
            .eq(ids.iter().copied())
            .then_some(apps)
    })
    .await
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, words: &str) {
    let message = answer.body["error"]["message"].as_str().unwrap_or_default();
    assert!(
        answer.status == status && message.contains(words),
        "{words}: {} {}",
        answer.status,
        answer.body
    );
}

fn apps_file(cluster: &Cluster, name: &str, bytes: impl AsRef<[u8]>) -> String {
    std::fs::write(cluster.file(name), bytes).unwrap();
    format!("--apps-file={}", cluster.file(name).display())
}

fn entry(id: &str) -> String {
    format!("[[apps]]\r\nid = '{id}'\r\nkey = 'key-{id}'\r\nsecret = 'hush-{id}'\r\n")
}

async fn restart(cluster: &mut Cluster, id: u64, flags: &[&str]) {
    cluster.nodes.get_mut(&id).unwrap().kill();
    cluster.start_node_with(id, flags).await;
    cluster.wait_ready().await;
}

async fn backup(cluster: &Cluster) -> String {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let saved = cluster
        .verb(&[
            "snapshot",
            "save",
            file.to_str().unwrap(),
            "--api",
            &cluster.node(1).api(),
        ])
        .await;
    assert_eq!(saved.code, 0, "{saved:?}");
    String::from_utf8_lossy(&std::fs::read(file).unwrap()).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_manages_an_app_that_outlasts_a_restart() {
    let mut cluster = Cluster::start_secured(1, 1).await;
    let created = create(&cluster, json!({ "client_events": true })).await;
    let id = created["id"].as_str().unwrap();
    let path = format!("/v1/apps/{}", id.parse::<u32>().unwrap());
    let changed = send(
        &cluster,
        Method::PATCH,
        &path,
        json!({ "connections_max": 7 }),
    )
    .await
    .body;
    assert_eq!(
        json!([
            changed["connections_max"],
            changed["client_events"],
            changed["secret"]
        ]),
        json!([7, true, null])
    );
    let mut rotated = send(&cluster, Method::POST, &format!("{path}/rotate"), json!({}))
        .await
        .body;
    let secret = rotated.as_object_mut().unwrap().remove("secret").unwrap();
    assert!(
        secret != created["secret"] && rotated["previous_secret_expires"].is_string(),
        "{rotated}"
    );
    let saved = backup(&cluster).await;
    let found = [&created["key"], &created["secret"], &secret]
        .map(|text| saved.contains(text.as_str().unwrap()));
    assert_eq!(found, [true, false, false]);

    restart(&mut cluster, 1, &[]).await;
    assert_eq!(wait_for_apps(&cluster, &[id]).await, [rotated]);
    let (api, other) = (
        cluster.node(1).api(),
        cluster.create_key("other", &["read", "control"]).await,
    );
    assert_eq!(other.get(&api, &path).await.status, 403);
    assert_eq!(
        send(&cluster, Method::DELETE, &path, Value::Null)
            .await
            .status,
        204
    );
    assert_refused(&cluster.http.get(&api, &path).await, 404, "there is no app");
    eventually("the audit log has all changes", async || {
        let log = cluster.http.get(&api, "/v1/audit").await.body.to_string();
        ["app.create", "app.update", "app.rotate", "app.remove", id]
            .iter()
            .all(|it| log.contains(it))
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_of_an_app_names_its_cause() {
    let cluster = Cluster::start(1, 0).await;
    assert_eq!(
        create(&cluster, json!({ "id": 4711, "key": "taken" })).await["id"],
        "4711"
    );
    let own = cluster.node(1).api();
    for (body, status, words) in [
        (json!({ "id": "4711" }), 409, "this id"),
        (json!({ "key": "taken" }), 409, "this key"),
        (json!({ "id": "default" }), 400, "the default app"),
        (
            json!({ "id": 1.5 }),
            400,
            "id: not a text or a whole number",
        ),
        (json!({ "key": "a/b" }), 400, "key: \"a/b\""),
        (json!({ "secret": "" }), 400, "secret: 0 bytes"),
        (json!({ "secret": "swsealed1:abc" }), 400, "encrypted"),
        (json!({ "client_event": true }), 400, "client_events"),
        (json!({ "event_bytes_max": 262_145 }), 400, "1 to 262144"),
        (json!({ "batch_events_max": 1001 }), 400, "1 to 1000"),
        (json!({ "presence_members_max": 0 }), 400, "1 to 10000"),
        (
            json!({ "webhooks": [{ "url": "nowhere" }] }),
            400,
            "webhooks[0].url",
        ),
        (
            json!({ "webhooks": [{ "url": own }] }),
            400,
            "webhooks[0].url",
        ),
        (
            json!({ "webhooks": [{ "url": own, "events": ["joined"] }] }),
            400,
            "member_added",
        ),
    ] {
        assert_refused(
            &send(&cluster, Method::POST, "/v1/apps", body).await,
            status,
            words,
        );
    }
    for (body, words) in [
        (json!({ "id": 1 }), "never changes"),
        (json!({ "secret": "new" }), "/rotate"),
        (json!({ "webhooks": [{ "url": own }] }), "webhooks[0].url"),
    ] {
        assert_refused(
            &send(&cluster, Method::PATCH, "/v1/apps/4711", body).await,
            400,
            words,
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_create_change_and_remove_an_app() {
    let cluster = Cluster::start(1, 0).await;
    let run = async |words: &[&str]| {
        let (code, out, err) = cluster.run(&[&["apps"], words].concat()).await;
        assert_eq!(code, 0, "{words:?}: {err}");
        out
    };
    let file = cluster.file("secret");
    std::fs::write(&file, "\u{feff}hush\r\n").unwrap();
    let words = [
        "create",
        "--client-events",
        "7",
        "--app-key",
        "key-7",
        "--app-secret-file",
        file.to_str().unwrap(),
    ];
    assert_eq!(
        run(&words).await,
        "PUSHER_APP_ID=7\nPUSHER_APP_KEY=key-7\nPUSHER_APP_SECRET=hush\n"
    );
    let receiver = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", receiver.local_addr().unwrap());
    run(&[
        "update",
        "7",
        "--webhook",
        &url,
        "--webhook-events",
        "cache_miss,member_added",
    ])
    .await;
    run(&["update", "7", "--enabled=false", "--presence-grace", "1s"]).await;
    assert!(
        !run(&["rotate", "7", "--grace", "0s"])
            .await
            .contains("hush")
    );
    let app = &wait_for_apps(&cluster, &["7"]).await[0];
    let fields = [
        "client_events",
        "enabled",
        "presence_grace_ms",
        "previous_secret_expires",
    ]
    .map(|field| &app[field]);
    assert_eq!(json!(fields), json!([true, false, 1000, null]));
    assert_eq!(
        app["webhooks"][0]["events"],
        json!(["member_added", "cache_miss"])
    );
    assert!(run(&[]).await.contains("key-7"));
    run(&["remove", "7"]).await;
    let (code, _, err) = cluster.run(&["apps", "remove", "7"]).await;
    assert!(code != 0 && err.contains("there is no app 7"), "{err}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_an_earlier_file_or_none_leaves_fixed_apps_alone() {
    let mut cluster = Cluster::found(3);
    let utf16: Vec<u8> = format!("\u{feff}{}{}", entry("a"), entry("b"))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let old = apps_file(&cluster, "old", utf16);
    cluster.start_all(&[&old], 0).await;
    assert_eq!(wait_for_apps(&cluster, &["a", "b"]).await[0]["fixed"], true);
    for (method, path) in [
        (Method::PATCH, "a"),
        (Method::DELETE, "a"),
        (Method::POST, "a/rotate"),
    ] {
        assert_refused(
            &send(&cluster, method, &format!("/v1/apps/{path}"), json!({})).await,
            409,
            "--apps-file",
        );
    }
    restart(&mut cluster, 3, &[]).await;
    cluster.transfer_leader(3).await;
    create(&cluster, json!({ "id": "own" })).await;

    let new = apps_file(
        &cluster,
        "new",
        r#"[{"id":"a","key":"key-a","secret":"hush-a"}]"#,
    );
    restart(&mut cluster, 1, &[&new]).await;
    cluster.transfer_leader(1).await;
    let has_disabled_b = async || {
        let apps = wait_for_apps(&cluster, &["a", "b", "own"]).await;
        (apps[1]["enabled"] == false).then_some(())
    };
    eventually("the new file applies", has_disabled_b).await;
    eventually("the leader with the earlier file warns", async || {
        if cluster.leader().await != 2 {
            cluster.transfer_leader(2).await;
        }
        cluster
            .node(2)
            .log()
            .contains("another file later")
            .then_some(())
    })
    .await;
    assert!(has_disabled_b().await.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_apps_file_is_explained_without_its_secrets() {
    let cluster = Cluster::found(1);
    for (text, words) in [
        (String::new(), "`apps = []`"),
        (entry("a").replace("[[apps]]", "[apps]"), "[[apps]]"),
        (entry("a").replace("'hush-a'", "hush-a"), "line 4"),
        (
            entry("a").replace("secret", "# secret"),
            "entry 1: secret: missing",
        ),
        (
            entry("a").repeat(2),
            "entry 2: an earlier entry has the id a",
        ),
        (
            entry("a") + &entry("b").replace("key-b", "key-a"),
            "the app a has the same key",
        ),
        (entry("a") + "client_event = true", "client_events"),
        (String::from(r#"{"apps":[{"secret":"hush",}]}"#), "not JSON"),
        (
            String::from(r#"{"appManager.array.apps":[{"id":"a","key":"k","secret":"hush"}]}"#),
            "a file of soketi",
        ),
        (
            String::from(r#"{"debug":true,"appManager":{"array":{"apps":[{"secret":"hush"}]}}}"#),
            "a file of soketi",
        ),
    ] {
        let arguments = [
            cluster.node_arguments(1),
            vec![apps_file(&cluster, "apps", text)],
        ]
        .concat();
        let done = cluster
            .verb(&arguments.iter().map(String::as_str).collect::<Vec<_>>())
            .await;
        assert!(
            done.code != 0 && done.err.contains(words) && !done.err.contains("hush"),
            "{words}: {done:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_of_apps_follow_the_cluster_secret() {
    let mut cluster = Cluster::start(1, 0).await;
    let mut revision =
        create(&cluster, json!({ "id": "a", "secret": "hush-a" })).await["revision"].clone();
    assert!(backup(&cluster).await.contains("hush-a"));
    let [key, first, second] =
        ["key", "first", "second"].map(|name| format!("{name}-0123456789abcdef0123456789abcdef"));
    cluster.set_file("SWITCHBOARD_FIRST_KEY_FILE", "key", &key);
    cluster.set_file(
        "SWITCHBOARD_APPS_FILE",
        "apps",
        &(entry("b") + "previous_secret = 'hush-old'"),
    );
    cluster.http = cluster.http.with_key(&key);
    for secrets in [first.clone(), format!("{second}\n{first}")] {
        cluster.set_file("SWITCHBOARD_CLUSTER_SECRET_FILE", "secrets", &secrets);
        restart(&mut cluster, 1, &[]).await;
        revision = eventually("the secret is encrypted anew", async || {
            Some(wait_for_apps(&cluster, &["a", "b"]).await[0]["revision"].clone())
                .filter(|now| *now != revision)
        })
        .await;
        assert!(!backup(&cluster).await.contains("hush-"));
    }
    cluster.set_file("SWITCHBOARD_CLUSTER_SECRET_FILE", "secrets", &second);
    restart(&mut cluster, 1, &[]).await;
    let rotated = send(&cluster, Method::POST, "/v1/apps/a/rotate", json!({}))
        .await
        .body;
    assert!(
        rotated["previous_secret_expires"].is_string(),
        "only a readable secret stays valid: {rotated}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_development_cluster_has_its_app_when_it_is_ready() {
    let cluster = Cluster::found(0);
    let start = async |flags: &[&str]| {
        let words = [
            "dev",
            "--ports",
            "auto",
            "--directories",
            "1",
            "--gateways",
            "1",
        ]
        .iter()
        .chain(flags);
        Process::start(
            &words.map(ToString::to_string).collect::<Vec<_>>(),
            &cluster.file("dev.log"),
        )
        .await
    };
    let file = apps_file(&cluster, "apps", entry("1"));
    for (flags, key, secret) in [
        (&[][..], "app-key", Some("app-secret")),
        (&[&*file][..], "key-1", None),
    ] {
        let mut dev = start(flags).await;
        assert_eq!(
            dev.ready()["app"],
            json!({ "id": "1", "key": key, "secret": secret })
        );
        let api = format!(
            "http://{}",
            dev.ready()["gateways"][0]["api"].as_str().unwrap()
        );
        let app = cluster.http.get(&api, "/v1/apps/1").await.body;
        assert!(
            app["client_events"] == flags.is_empty()
                && app["clients_without_token"] == flags.is_empty(),
            "{app}"
        );
        dev.terminate();
        assert_eq!(dev.ended().await, 0);
    }
    let mut secure = start(&["--secure"]).await;
    assert!(secure.ready()["app"]["secret"].as_str().unwrap().len() >= 32);
    secure.terminate();
    assert_eq!(secure.ended().await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_for_pusher_clients_serves_no_others() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_gateway_with("gw-1", &["--pusher-only"]).await;
    cluster.wait_ready().await;
    let clients = format!("http://{}", cluster.gateway("gw-1").address("clients"));
    assert_refused(
        &cluster.http.get(&clients, "/ws?user=alice").await,
        404,
        "/app/",
    );
    assert_eq!(cluster.http.get(&clients, "/readyz").await.status, 200);
}
