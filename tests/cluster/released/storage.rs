//! Data directories and backups that the last release writes during the test.

use axum::http::Method;
use serde_json::{Value, json};
use switchboard_test_kit::StandIn;

use super::rolling::replace;
use super::state::{self, APPS, USERS};
use super::{Program, wait_usable};
use crate::harness::{Cluster, CustomSession, PROGRAM, SYNC, Socket, eventually};

/// Secret of the tokens of clients.
const SECRET: &str = "a secret of the tests that is long enough";

/// Node of a release with a state, part of which is in a snapshot and part in the log after it.
struct Filled {
    cluster: Cluster,
    /// State as the release shows it.
    shown: Value,
    /// Token of a user who has logged out since.
    revoked_token: String,
    _receiver: StandIn,
}

/// Sends a request until it succeeds.
async fn write(cluster: &Cluster, method: Method, path: &str, body: Value) -> Value {
    let api = cluster.node(1).api();
    eventually(&format!("{method} {path} succeeds"), async || {
        let answer = cluster
            .http
            .send(method.clone(), &api, path, &[], Some(&body))
            .await
            .unwrap();
        assert!(
            answer.status < 300 || answer.body["error"]["temporary"] == true,
            "{path}: {}",
            answer.body
        );
        (answer.status < 300).then_some(answer.body)
    })
    .await
}

async fn register(cluster: &Cluster, gateway: &str, ops: Vec<Value>) {
    let open = json!({ "gateway": gateway, "nonce": "n", "url": "ws://gateway.example/ws", "lease_ms": 60_000 });
    let opened = write(cluster, Method::POST, SYNC, open.clone()).await;
    let session = CustomSession::new(&cluster.http, open, &opened);

    let batch = json!({ "seq": 1, "ops": ops });
    let done = session.batch(&cluster.node(1).api(), batch).await;
    assert!(
        done["results"]
            .as_array()
            .unwrap()
            .iter()
            .all(|result| result["ok"] == true),
        "{done}"
    );
}

/// Writes a key, an app, a ban in that app, and a logout.
async fn write_access(cluster: &Cluster, half: usize) {
    let (name, app) = APPS[half];
    let key = json!({ "name": format!("service-{name}"), "roles": ["read", "push"], "users": ["acme:*"] });
    write(cluster, Method::POST, "/v1/keys", key).await;
    write(cluster, Method::POST, "/v1/apps", app.definition()).await;
    write(
        cluster,
        Method::PUT,
        &format!("/v1/bans/cheat?app={}", app.id),
        json!({ "reason": "in one app" }),
    )
    .await;
    write(
        cluster,
        Method::POST,
        &format!("/v1/users/left-{name}/logout"),
        json!({}),
    )
    .await;
}

async fn fill(release: &Program, engine: &str) -> Filled {
    let mut cluster = release.found(1);
    let mut receiver = StandIn::at(format!("{}:9000", cluster.gateway_ip("receiver-100")));
    receiver.answer(200, "").await;
    cluster.start_all(&["--log-engine", engine], 0).await;
    wait_usable(&cluster).await;
    let claims = json!({ "iat": jiff::Timestamp::now().as_second() - 60 }).to_string();
    let token = release
        .output(&[
            "token", "mint", "--user", "left-a", "--secret", SECRET, "--claims", &claims,
        ])
        .await;

    let mut ops = vec![
        json!({ "op": "register", "serial": 1, "user": "ann", "device": "web", "meta": { "n": 1.5, "name": "Ann" } }),
        json!({ "op": "register", "serial": 2, "user": "ann", "device": "ios", "remote": "203.0.113.7" }),
        json!({ "op": "register", "serial": 3, "user": "bob" }),
        json!({ "op": "register", "serial": 4, "user": "exclusive", "policy": "newest_wins" }),
        json!({ "op": "register", "serial": 5, "user": USERS[5], "device": "x/y z" }),
        json!({ "op": "join", "serial": 1, "topics": ["room:1", "room:2"] }),
    ];
    ops.extend(
        (6..1500).map(|n| json!({ "op": "register", "serial": n, "user": format!("many-{n}") })),
    );
    register(&cluster, "gw-a", ops).await;
    write(
        &cluster,
        Method::PUT,
        "/v1/bans/mallory",
        json!({ "until": "2099-01-31T12:00:00Z", "reason": "spam" }),
    )
    .await;
    let webhook = json!({ "url": receiver.url(), "types": ["user.online"], "secret": SECRET });
    write(&cluster, Method::POST, "/v1/webhooks", webhook).await;
    write_access(&cluster, 0).await;
    write(&cluster, Method::POST, "/v1/cluster/snapshot", json!({})).await;

    let ops = vec![
        json!({ "op": "register", "serial": 1, "user": "zoe" }),
        json!({ "op": "meta", "serial": 1, "meta": { "late": true } }),
        json!({ "op": "join", "serial": 1, "topics": ["room:2"] }),
    ];
    register(&cluster, "gw-b", ops).await;
    write(&cluster, Method::POST, "/v1/gateways/gw-b/drain", json!({})).await;
    write_access(&cluster, 1).await;
    write(
        &cluster,
        Method::PUT,
        "/v1/bans/late",
        json!({ "reason": "after the snapshot" }),
    )
    .await;
    let shown = eventually("the audit log has the last request", async || {
        let shown = state::read(&cluster.http, &cluster.node(1).api()).await;
        (shown["audit"][0]["target"] == "late").then_some(shown)
    });
    let shown = shown.await;
    assert_eq!(
        shown["users"]["ann"]["connections"]
            .as_array()
            .unwrap()
            .len(),
        2,
        "{shown}"
    );
    Filled {
        cluster,
        shown,
        revoked_token: token.trim().to_owned(),
        _receiver: receiver,
    }
}

/// Asserts that a gateway refuses the token of a user who has logged out, and takes a new one.
async fn assert_logged_out(cluster: &mut Cluster, token: &str) {
    cluster.program = PROGRAM.into();
    cluster
        .start_gateway_with("gw-1", &["--client-token-hmac-secret-key", SECRET])
        .await;
    cluster.wait_ready().await;
    let admits = async |token: &str| match Socket::try_open(
        cluster.gateway("gw-1"),
        &format!("/ws?token={token}"),
    )
    .await
    {
        Ok(mut client) => client.try_welcome().await,
        Err(_) => false,
    };
    assert!(!admits(token).await, "the logout is lost");
    let new = Program::today()
        .output(&["token", "mint", "--user", "ann", "--secret", SECRET])
        .await;
    assert!(admits(new.trim()).await);
}

async fn data_directory_opens(engine: &str) {
    let Some(release) = Program::released() else {
        return;
    };
    let Filled {
        mut cluster,
        mut shown,
        revoked_token,
        _receiver,
    } = fill(&release, engine).await;
    let what = format!("{} with {engine}", release.name);
    let api = cluster.node(1).api();
    let folder = cluster.data_dir(1).display().to_string();
    let node = cluster.nodes.get_mut(&1).unwrap();
    node.kill();
    Program::today()
        .output(&["check", "--data-dir", &folder])
        .await;
    node.launch().program = PROGRAM.into();
    node.restart().await;
    state::assert_kept(&what, &shown, &cluster.http, &api).await;

    // Without a new feature in use, the release also reads what today's program has written.
    write(&cluster, Method::POST, "/v1/cluster/snapshot", json!({})).await;
    shown.as_object_mut().unwrap().remove("audit");
    for program in [&release, &Program::today()] {
        replace(cluster.nodes.get_mut(&1).unwrap(), |launch| {
            launch.program.clone_from(&program.path)
        })
        .await;
        state::assert_kept(
            &format!("{what}, then {}", program.name),
            &shown,
            &cluster.http,
            &api,
        )
        .await;
    }
    state::assert_works(&cluster.http, &api).await;
    assert_logged_out(&mut cluster, &revoked_token).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_of_the_last_release_opens_with_raft_log() {
    data_directory_opens("raft-log").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_of_the_last_release_opens_with_sled() {
    data_directory_opens("sled").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_the_last_release_is_restored() {
    let Some(release) = Program::released() else {
        return;
    };
    let Filled {
        mut cluster,
        shown,
        revoked_token,
        _receiver,
    } = fill(&release, "raft-log").await;
    let [file, folder] =
        [cluster.file("backup"), cluster.data_dir(1)].map(|path| path.display().to_string());
    let saved = release.run_at(&cluster, &["snapshot", "save", &file]).await;
    assert_eq!(saved.code, 0, "{saved:?}");
    let node = cluster.nodes.get_mut(&1).unwrap();
    node.kill();
    std::fs::remove_dir_all(&folder).unwrap();
    Program::today()
        .output(&["snapshot", "inspect", &file])
        .await;
    Program::today()
        .output(&["snapshot", "restore", &file, "--data-dir", &folder])
        .await;
    node.launch().program = PROGRAM.into();
    node.restart().await;
    state::assert_restored(release.name, &shown, &cluster).await;
    state::assert_works(&cluster.http, &cluster.node(1).api()).await;
    assert_logged_out(&mut cluster, &revoked_token).await;
}
