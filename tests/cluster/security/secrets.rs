//! Secrets with random values, planted everywhere in a cluster, and a search for them in everything
//! that the cluster shows, logs or stores.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::{Method, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::harness::{
    Cluster, CustomSession, Http, Process, SYNC, Socket, eventually, in_time, verb,
};
use crate::waiting::{gateway, reason};

/// Part of the webhook's URL. It shows that a search of the files can find something.
const MARKER: &str = "visible-marker";

/// Random value that survives every encoding of URLs and JSON.
fn random_value() -> String {
    let mut bytes = [0; 20];
    getrandom::fill(&mut bytes).unwrap();
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Secret of a test.
struct Secret {
    name: &'static str,
    /// Texts that show the secret: itself, and its encodings.
    forms: Vec<String>,
}

impl Secret {
    fn new(name: &'static str, value: &str) -> Self {
        let mut forms = vec![
            value.to_owned(),
            utf8_percent_encode(value, NON_ALPHANUMERIC).to_string(),
        ];
        // In base64, a value looks different at each position in a group of three bytes. The
        // characters at both ends also depend on the bytes beside the value.
        forms.extend((0..3).map(|position| {
            let encoded = STANDARD_NO_PAD.encode([&vec![0; position], value.as_bytes()].concat());
            let whole = (position + value.len()) * 8 / 6;
            encoded[(position * 8).div_ceil(6)..whole].to_owned()
        }));
        Self { name, forms }
    }

    fn is_in(&self, text: &str) -> bool {
        self.forms.iter().any(|form| text.contains(form))
    }
}

/// First of these secrets that a text shows.
fn shown<'a>(secrets: impl IntoIterator<Item = &'a Secret>, text: &str) -> Option<&'a Secret> {
    // The other alphabet of base64 differs in two characters.
    let same_alphabet = text.replace('-', "+").replace('_', "/");
    secrets
        .into_iter()
        .find(|secret| secret.is_in(text) || secret.is_in(&same_alphabet))
}

/// Asserts that a text shows none of these secrets.
fn assert_hidden<'a>(secrets: impl IntoIterator<Item = &'a Secret>, place: &str, text: &str) {
    if let Some(secret) = shown(secrets, text) {
        let line = text.lines().find(|line| shown([secret], line).is_some());
        panic!(
            "{place} shows {}: {}",
            secret.name,
            line.unwrap_or_default()
        );
    }
}

#[test]
fn a_secret_is_found_in_every_encoding() {
    let value = "swk_0123-456789abcdef";
    let secret = [Secret::new("a key", value)];
    for (text, is_shown) in [
        (format!("key={value} "), true),
        (STANDARD_NO_PAD.encode(format!("u:{value}")), true),
        (
            base64::engine::general_purpose::URL_SAFE.encode(format!("user:{value}!")),
            true,
        ),
        (
            format!("?key={}", utf8_percent_encode(value, NON_ALPHANUMERIC)),
            true,
        ),
        (value[..10].to_owned(), false),
    ] {
        assert_eq!(shown(&secret, &text).is_some(), is_shown, "{text}");
    }
}

/// Services of the operator on one loopback address. The webhook is refused until `accepts` is set.
struct Services {
    address: SocketAddr,
    accepts: Arc<AtomicBool>,
    _tasks: JoinSet<()>,
}

impl Services {
    async fn start() -> Self {
        let accepts = Arc::<AtomicBool>::default();
        let accepting = Arc::clone(&accepts);
        let webhook = async move || {
            if accepting.load(Ordering::Relaxed) {
                StatusCode::OK
            } else {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        let routes = Router::new()
            .route(&format!("/{MARKER}"), post(webhook))
            .route("/hear", post(async || Json(json!({ "data": "heard" }))))
            .route("/deliver", post(async || StatusCode::BAD_GATEWAY));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { axum::serve(listener, routes).await.unwrap() });
        Self {
            address,
            accepts,
            _tasks: tasks,
        }
    }

    /// URL with a password.
    fn url(&self, path: &str, password: &str) -> String {
        format!("http://service:{password}@{}/{path}", self.address)
    }
}

/// Requests of a service, each of whose answers must show no secret.
struct Caller<'a> {
    http: &'a Http,
    secrets: &'a [Secret],
}

impl Caller<'_> {
    async fn ask(&self, method: Method, api: &str, path: &str, body: Option<Value>) -> Value {
        let answer = self
            .http
            .send(method.clone(), api, path, &[], body.as_ref())
            .await
            .unwrap();
        // The path may itself contain a secret.
        let place = format!(
            "the answer {} to {method} {}",
            answer.status,
            path.split('?').next().unwrap()
        );
        assert_hidden(
            self.secrets,
            &place,
            &format!("{:?} {}", answer.headers, answer.body),
        );
        answer.body
    }

    /// Reads everything that an API shows.
    async fn read_all(&self, api: &str, webhook: &str) {
        let of_webhook = [
            format!("/v1/webhooks/{webhook}"),
            format!("/v1/webhooks/{webhook}/dead"),
        ];
        let of_users = [
            "/v1/users/alice",
            "/v1/users/alice/history",
            "/v1/connections",
            "/v1/bans",
            "/v1/topics",
        ];
        let of_cluster = [
            "/v1/info",
            "/v1/cluster",
            "/v1/gateways",
            "/v1/stats",
            "/v1/keys",
            "/v1/audit",
        ];
        let others = [
            "/v1/webhooks",
            "/readyz",
            "/livez",
            "/v1/openapi.json",
            "/v1/nothing",
        ];
        for path in [&of_users[..], &of_cluster, &others].concat() {
            self.ask(Method::GET, api, path, None).await;
        }
        for path in of_webhook {
            self.ask(Method::GET, api, &path, None).await;
        }
        assert_hidden(
            self.secrets,
            &format!("{api}/metrics"),
            &self.http.text(api, "/metrics").await,
        );
    }
}

/// Values of all secrets, in the order of their use.
struct Values {
    token_secret: String,
    upstream_secret: String,
    upstream_password: String,
    webhook_secret: String,
    webhook_password: String,
    deliver_password: String,
    other_cluster_secret: String,
}

impl Values {
    fn random() -> Self {
        Self {
            token_secret: random_value(),
            upstream_secret: random_value(),
            upstream_password: random_value(),
            webhook_secret: random_value(),
            webhook_password: random_value(),
            deliver_password: random_value(),
            other_cluster_secret: random_value(),
        }
    }

    fn secrets(&self) -> Vec<Secret> {
        let secrets = [
            ("the token secret", &self.token_secret),
            ("the upstream secret", &self.upstream_secret),
            ("the password in --upstream-url", &self.upstream_password),
            ("the webhook's secret", &self.webhook_secret),
            ("the password in the webhook's URL", &self.webhook_password),
            ("the password in deliver_url", &self.deliver_password),
            ("the secret of another cluster", &self.other_cluster_secret),
        ];
        secrets
            .into_iter()
            .map(|(name, value)| Secret::new(name, value))
            .collect()
    }
}

/// Starts a cluster with these secrets that logs at the level `debug`.
async fn start(values: &Values, services: &Services) -> Cluster {
    let mut cluster = Cluster::secured(1);
    cluster.set("SWITCHBOARD_LOG", "debug");
    cluster.set_file(
        "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE",
        "token-secret",
        &values.token_secret,
    );
    cluster.set_file(
        "SWITCHBOARD_UPSTREAM_SECRET_FILE",
        "upstream-secret",
        &values.upstream_secret,
    );
    cluster.set(
        "SWITCHBOARD_UPSTREAM_URL",
        &services.url("hear", &values.upstream_password),
    );
    cluster.set("SWITCHBOARD_UPSTREAM_EVENTS", "send,connect,disconnect");
    cluster.start_all(&[], 1).await;
    cluster.wait_for_key(&cluster.http).await;
    cluster
}

/// Uses tokens and keys, correct and wrong ones, at all places that take them.
async fn use_credentials(cluster: &Cluster, caller: &Caller<'_>, key: &str, token: &str) {
    let gateway = cluster.gateway("gw-1");
    let mut alice = Socket::open(gateway, &format!("/ws?token={token}")).await;
    alice.welcome().await;
    alice
        .send(json!({ "type": "send", "id": 1, "data": "hello" }))
        .await;
    assert_eq!(alice.frame("ok").await["data"], "heard");
    alice
        .send(json!({ "type": "refresh", "id": 2, "token": format!("{token}AAAA") }))
        .await;
    let error = alice.frame("error").await;
    assert_hidden(caller.secrets, "an error frame", &error.to_string());
    for path in [
        format!("/ws?token={token}AAAA"),
        format!("/ws?user=alice&key={key}"),
        format!("/{token}"),
    ] {
        assert!(
            Socket::try_open(gateway, &path).await.is_err(),
            "a client without a valid token is refused"
        );
    }
    for api in cluster.apis() {
        let wrong = Http::default().with_key(&format!("{key}x"));
        Caller {
            http: &wrong,
            ..*caller
        }
        .ask(Method::GET, &api, "/v1/users/alice", None)
        .await;
        // Keys do not belong into URLs, but some callers put them there.
        for path in [
            format!("/v1/users/alice?key={key}"),
            format!("/v1/{key}"),
            format!("/v1/info?token={token}"),
        ] {
            caller
                .http
                .send(Method::GET, &api, &path, &[], None)
                .await
                .unwrap();
        }
    }
    alice.close().await;
}

/// Registers a webhook and a custom gateway with passwords in their URLs, and has both fail first.
/// Returns the id of the webhook.
async fn use_callbacks(
    cluster: &Cluster,
    caller: &Caller<'_>,
    values: &Values,
    services: &Services,
) -> String {
    let api = cluster.gateway("gw-1").api();
    let url = services.url(MARKER, &values.webhook_password);
    let wrong = json!({ "url": url.replace("http:", "ftp:"), "secret": values.webhook_secret });
    let refused = caller
        .ask(Method::POST, &api, "/v1/webhooks", Some(wrong))
        .await;
    assert!(refused["error"].is_object(), "{refused}");
    let webhook = json!({ "url": url, "secret": values.webhook_secret });
    let added = caller
        .ask(Method::POST, &api, "/v1/webhooks", Some(webhook))
        .await;
    let id = added["id"]
        .as_str()
        .unwrap_or_else(|| panic!("{added}"))
        .to_owned();

    let deliver_url = services.url("deliver", &values.deliver_password);
    let open =
        json!({ "gateway": "own", "nonce": "n", "lease_ms": 60_000, "deliver_url": deliver_url });
    let opened = caller
        .ask(Method::POST, &api, SYNC, Some(open.clone()))
        .await;
    let session = CustomSession::new(&cluster.http, open, &opened);
    let ops = json!({ "seq": 1, "ops": [{ "op": "register", "serial": 1, "user": "elsewhere" }] });
    caller
        .ask(Method::POST, &api, SYNC, Some(session.request(ops)))
        .await;
    let push = Some(json!({ "data": 1 }));
    caller
        .ask(
            Method::POST,
            &api,
            "/v1/users/elsewhere/push?consistency=linearizable",
            push,
        )
        .await;

    let path = format!("/v1/webhooks/{id}");
    eventually("the webhook fails", async || {
        caller.ask(Method::GET, &api, &path, None).await["failing"]
            .is_object()
            .then_some(())
    })
    .await;
    services.accepts.store(true, Ordering::Relaxed);
    eventually("the webhook is delivered", async || {
        (caller.ask(Method::GET, &api, &path, None).await["delivered"].as_u64()? > 0).then_some(())
    })
    .await;
    id
}

/// Texts of all files below a folder, with their paths.
fn files(folder: &Path) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if entry.is_dir() {
            found.extend(files(&entry))
        } else {
            found.push((
                entry.display().to_string(),
                String::from_utf8_lossy(&std::fs::read(&entry).unwrap()).into_owned(),
            ))
        }
    }
    found
}

/// Searches command lines and environments. The environment may have what the operator put there.
fn search_process(process: &Process, secrets: &[Secret]) {
    for (file, of_operator) in [
        ("cmdline", ""),
        ("environ", "the password in --upstream-url"),
    ] {
        let path = format!("/proc/{}/{file}", process.pid());
        let text = String::from_utf8_lossy(&std::fs::read(&path).unwrap()).into_owned();
        let others = secrets.iter().filter(|secret| secret.name != of_operator);
        assert_hidden(others, &format!("the {file} of {}", process.ready()), &text);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planted_secrets_appear_in_no_log_answer_metric_or_file() {
    let (values, services) = (Values::random(), Services::start().await);
    let mut cluster = start(&values, &services).await;
    let mut secrets = values.secrets();
    let cluster_secret = std::fs::read_to_string(cluster.file("cluster-secret")).unwrap();
    secrets.push(Secret::new("the cluster secret", &cluster_secret));
    let first_key = cluster.http.key().unwrap().to_owned();
    secrets.push(Secret::new("the first key", &first_key));
    let created = cluster.create_key("created", &["admin"]).await;
    let key = created.key().unwrap().to_owned();
    secrets.push(Secret::new("a created key", &key));
    let secret_file = cluster.file("token-secret").display().to_string();
    let minted = cluster
        .verb(&[
            "token",
            "mint",
            "--user",
            "alice",
            "--secret-file",
            &secret_file,
        ])
        .await;
    let token = minted.out.trim().to_owned();
    secrets.push(Secret::new(
        "the signature of a client token",
        token.rsplit('.').next().unwrap(),
    ));

    let caller = Caller {
        http: &created,
        secrets: &secrets,
    };
    use_credentials(&cluster, &caller, &key, &token).await;
    let webhook = use_callbacks(&cluster, &caller, &values, &services).await;
    let other = cluster.file("other-secret");
    std::fs::write(&other, &values.other_cluster_secret).unwrap();
    let flags = ["--cluster-secret-file", other.to_str().unwrap()];
    let mut stranger = gateway(&cluster, "stranger", &[&cluster.peer(1)], &flags);
    let line = stranger.line().await;
    reason(&cluster, line["api"].as_str().unwrap(), &["secret"]).await;

    let node = cluster.node(1).api();
    caller
        .ask(Method::POST, &node, "/v1/cluster/snapshot", Some(json!({})))
        .await;
    let backup = cluster.file("backup");
    let saved = cluster
        .verb(&["snapshot", "save", backup.to_str().unwrap(), "--api", &node])
        .await;
    assert_eq!(saved.code, 0, "{saved:?}");
    for process in cluster.nodes.values().chain(cluster.gateways.values()) {
        search_process(process, &secrets);
    }
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    cluster.wait_ready().await;
    for api in cluster.apis() {
        caller.read_all(&api, &webhook).await;
    }
    // A running node renames and deletes files.
    cluster.nodes.get_mut(&1).unwrap().kill();
    search_files(&cluster, &secrets);
}

/// Searches the logs for all secrets, and stored data for those that are hashed or encrypted.
fn search_files(cluster: &Cluster, secrets: &[Secret]) {
    let unreadable = [
        "the webhook's secret",
        "the cluster secret",
        "the first key",
        "a created key",
    ];
    let stored = files(&cluster.data_dir(1)).into_iter();
    let backup = files(cluster.data())
        .into_iter()
        .filter(|(path, _)| path.ends_with("/backup"));
    let mut with_marker = 0;
    for (path, text) in stored.chain(backup) {
        with_marker += usize::from(text.contains(MARKER));
        assert_hidden(
            secrets
                .iter()
                .filter(|secret| unreadable.contains(&secret.name)),
            &path,
            &text,
        );
    }
    assert!(
        with_marker >= 3,
        "the log, a snapshot and the backup have the webhook in a readable form: {with_marker}"
    );
    let mut detailed = 0;
    for (path, text) in files(cluster.data())
        .into_iter()
        .filter(|(path, _)| path.ends_with(".log"))
    {
        detailed += usize::from(text.contains("DEBUG"));
        assert_hidden(secrets, &path, &text);
    }
    assert!(
        detailed >= 2,
        "the node and the gateway log at the level debug: {detailed}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_printed_configuration_shows_no_secret() {
    let (token_secret, password) = (random_value(), random_value());
    let url = format!("http://service:{password}@127.0.0.1:1/hear");
    let variables = [
        ("SWITCHBOARD_ID", "gw-1"),
        ("SWITCHBOARD_DIRECTORY", "127.0.0.1:7201"),
        ("SWITCHBOARD_LISTEN_CLIENTS", "127.0.0.1:0"),
        ("SWITCHBOARD_LISTEN_API", "127.0.0.1:0"),
        ("SWITCHBOARD_LISTEN_PEER", "127.0.0.1:0"),
        ("SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_KEY", &token_secret),
        ("SWITCHBOARD_UPSTREAM_URL", &url),
    ];
    let secrets = [
        Secret::new("the token secret", &token_secret),
        Secret::new("the password", &password),
    ];
    for words in [
        &["config", "print", "gateway"][..],
        &["config", "check", "gateway"],
    ] {
        let done = verb(words, &variables).await;
        assert_eq!(done.code, 0, "{done:?}");
        assert_hidden(
            &secrets,
            &format!("{words:?}"),
            &format!("{}{}", done.out, done.err),
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_among_the_arguments_is_not_in_the_list_of_processes() {
    let secret = random_value();
    let mut dev = Command::new(env!("CARGO_BIN_EXE_switchboard"))
        .args([
            "dev",
            "--ports",
            "auto",
            "--directories",
            "1",
            "--gateways",
            "1",
        ])
        .args(["--client-token-hmac-secret-key", &secret])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines();
    in_time("a line on stdout", lines.next_line())
        .await
        .unwrap()
        .expect("the cluster runs");
    let arguments = std::fs::read(format!("/proc/{}/cmdline", dev.id().unwrap())).unwrap();
    let arguments = String::from_utf8(arguments).unwrap();
    assert!(
        arguments.contains("--gateways") && !arguments.contains(&secret),
        "{arguments:?}"
    );
}
