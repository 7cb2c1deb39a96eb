//! Webhooks, with receivers that refuse changes and leaders that die.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::routing::post;
use bytes::Bytes;
use serde_json::{Value, json};
use switchboard_runtime::signature::Signer;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::task::JoinHandle;

use crate::harness::packages::python;
use crate::harness::{Cluster, Load, Socket, eventually, in_time, scaled};

/// Receiver of webhooks. It refuses all requests that contain the user [`REFUSED`], until `refuses`
/// is cleared.
pub struct Receiver {
    pub url: String,
    /// Accepted changes, in the order of their arrival.
    taken: Arc<Mutex<Vec<Value>>>,
    refuses: Arc<AtomicBool>,
    server: JoinHandle<()>,
}

pub const REFUSED: &str = "refused";

impl Receiver {
    pub async fn start(secret: &'static str) -> Self {
        let (taken, refuses) = (
            Arc::<Mutex<Vec<Value>>>::default(),
            Arc::new(AtomicBool::new(true)),
        );
        let (noted, refusing) = (Arc::clone(&taken), Arc::clone(&refuses));
        let take = async move |headers: HeaderMap, body: Bytes| {
            let header = |name: &str| headers[name].to_str().unwrap().to_owned();
            let (id, at) = (header("webhook-id"), header("webhook-timestamp"));
            let signed = Signer::new(secret)
                .unwrap()
                .sign(&id, at.parse().unwrap(), &body);
            if headers["webhook-signature"] != signed["webhook-signature"] {
                return StatusCode::UNAUTHORIZED;
            }
            let body: Value = serde_json::from_slice(&body).unwrap();
            let events = body["events"].as_array().unwrap();
            if refusing.load(Ordering::Relaxed)
                && events.iter().any(|event| event["user"] == REFUSED)
            {
                return StatusCode::UNPROCESSABLE_ENTITY;
            }
            noted.lock().unwrap().extend(events.iter().cloned());
            StatusCode::OK
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/changes", listener.local_addr().unwrap());
        let router = Router::new().route("/changes", post(take));
        let server = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self {
            url,
            taken,
            refuses,
            server,
        }
    }

    /// First copy of each change, in the order of arrival.
    pub fn first_copies(&self) -> Vec<Value> {
        let mut seen = BTreeSet::new();
        let mut taken = self.taken.lock().unwrap().clone();
        taken.retain(|event| seen.insert(mark(event)));
        taken
    }

    fn by_user(&self) -> BTreeMap<String, Vec<Value>> {
        by_user(self.first_copies().into_iter())
    }

    pub fn accept_all(&self) {
        self.refuses.store(false, Ordering::Relaxed);
    }

    pub fn has(&self, user: &str) -> bool {
        self.taken
            .lock()
            .unwrap()
            .iter()
            .any(|event| event["user"] == user)
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.server.abort();
    }
}

fn mark(event: &Value) -> (u64, u64) {
    (
        event["revision"].as_u64().unwrap(),
        event["n"].as_u64().unwrap(),
    )
}

fn by_user(events: impl Iterator<Item = Value>) -> BTreeMap<String, Vec<Value>> {
    let mut users = BTreeMap::<String, Vec<Value>>::new();
    for event in events {
        users
            .entry(event["user"].as_str().unwrap_or_default().to_owned())
            .or_default()
            .push(event);
    }
    users
}

impl Cluster {
    /// Watches all changes after a revision, up to the first change of the user `last`.
    async fn watched(&self, api: &str, from: u64, last: &str) -> Vec<Value> {
        let mut lines = self
            .http
            .lines(api, &format!("/v1/watch?from_revision={from}"))
            .await;
        let mut events = Vec::new();
        loop {
            let line = in_time("a change", lines.line()).await.unwrap().unwrap();
            let Ok(event) = serde_json::from_slice::<Value>(&line) else {
                continue;
            };
            if event["type"] != "progress" {
                events.push(event);
            }
            if events.last().is_some_and(|event| event["user"] == last) {
                return events;
            }
        }
    }

    /// Registers a user in a new session that outlives the test.
    async fn register_alone(&self, api: &str, gateway: &str, user: &str) {
        let session = self
            .http
            .open_session(api, json!({ "gateway": gateway }))
            .await;
        let ops = json!({ "seq": 1, "ops": [{ "op": "register", "serial": 1, "user": user }] });
        session.batch(api, ops).await;
    }

    async fn webhook(&self, id: &str) -> Value {
        self.http
            .get(&self.apis()[0], &format!("/v1/webhooks/{id}"))
            .await
            .body
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_gets_every_change_in_order_although_the_leader_dies_and_one_user_is_refused() {
    const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let mut cluster = Cluster::start(3, 1).await;
    let (receiver, gateway) = (Receiver::start(SECRET).await, cluster.gateway("gw-1").api());
    let added = cluster
        .http
        .post(
            &gateway,
            "/v1/webhooks",
            json!({ "url": receiver.url, "secret": SECRET }),
        )
        .await;
    assert_eq!(
        (added.status, &added.body["secret"]),
        (201, &Value::Null),
        "{}",
        added.body
    );
    let (id, from) = (
        added.body["id"].as_str().unwrap(),
        added.body["revision"].as_u64().unwrap(),
    );
    cluster.register_alone(&gateway, "own", REFUSED).await;
    let load = Load::start(&cluster.apis(), 2);
    load.more(100).await;
    eventually("others are not held up", async || {
        receiver.has("w1-9-0").then_some(())
    })
    .await;

    let leader = cluster.leader().await;
    cluster.nodes.get_mut(&leader).unwrap().kill();
    load.more(200).await;
    let users = load.finish().await;
    cluster
        .register_alone(&gateway, "last", "the last one")
        .await;
    eventually("the last change arrives", async || {
        receiver.has("the last one").then_some(())
    })
    .await;
    assert!(!receiver.has(REFUSED));
    let status = eventually("it is told what is refused", async || {
        let status = cluster.webhook(id).await;
        status["behind"]
            .as_array()?
            .iter()
            .any(|behind| behind["user"] == REFUSED)
            .then_some(status)
    });
    let status = status.await;
    assert!(
        status["failing"]["error"]
            .as_str()
            .unwrap()
            .starts_with("answered 422"),
        "{status}"
    );

    receiver.refuses.store(false, Ordering::Relaxed);
    let watched = by_user(
        cluster
            .watched(&gateway, from, "the last one")
            .await
            .into_iter(),
    );
    assert!(watched.len() > users.len());
    eventually("everything has arrived", async || {
        let arrived = receiver.by_user();
        watched
            .iter()
            .all(|(user, events)| arrived.get(user).is_some_and(|it| it.len() >= events.len()))
            .then_some(())
    })
    .await;
    let arrived = receiver.by_user();
    for (user, events) in &watched {
        assert_eq!(
            arrived[user][..events.len()],
            events[..],
            "{user}: as a watch shows it"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_webhook_refuses_for_too_long_is_a_dead_letter_that_outlives_the_node() {
    let mut cluster = Cluster::start_with(1, 0, &["--webhook-dead-after", "1s"]).await;
    let api = cluster.node(1).api();
    let receiver = Receiver::start("over the counter").await;
    let secret = cluster.file("secret");
    std::fs::write(&secret, "over the counter\n").unwrap();
    let verb = async |words: &[&str]| {
        let done = cluster
            .verb(&[&["webhooks"], words, &["--api", &api]].concat())
            .await;
        assert_eq!(done.code, 0, "{done:?}");
        done.out
    };
    let secret = secret.to_str().unwrap();
    let add = [
        "add",
        &receiver.url,
        "--types",
        "user.online",
        "--secret-file",
        secret,
        "-o",
        "json",
    ];
    let added: Value = serde_json::from_str(&verb(&add).await).unwrap();
    let id = added["id"].as_str().unwrap();
    cluster.register_alone(&api, "own", REFUSED).await;
    cluster.register_alone(&api, "other", "ann").await;
    eventually("it is given up", async || {
        (cluster.webhook(id).await["dead"] == 1).then_some(())
    })
    .await;
    assert!(receiver.has("ann") && !receiver.has(REFUSED));
    eventually("that is counted", async || {
        let given_up = cluster
            .metric(&api, "switchboard_webhook_events_total{outcome=\"dead\"}")
            .await;
        (given_up == 1.0).then_some(())
    })
    .await;

    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    cluster.wait_ready().await;
    let verb = async |words: &[&str]| {
        cluster
            .verb(&[&["webhooks"], words, &["--api", &api]].concat())
            .await
    };
    let list = verb(&["list"]).await.out;
    assert!(
        list.contains(id) && list.contains(&receiver.url) && !list.contains("over the counter"),
        "{list}"
    );
    let dead = verb(&["dead", id, "-o", "json"]).await.json();
    let letter = &dead["letters"][0];
    assert_eq!(
        (&letter["event"]["type"], &letter["event"]["user"]),
        (&json!("user.online"), &json!(REFUSED))
    );
    assert!(
        letter["attempts"].as_u64().unwrap() > 1
            && letter["error"] == "answered 422 Unprocessable Entity",
        "{dead}"
    );
    assert!(verb(&["dead", id]).await.out.contains(REFUSED));

    assert_eq!(verb(&["remove", id]).await.code, 0);
    assert_eq!(verb(&["remove", id]).await.code, 3);
    let gone = cluster
        .http
        .send(
            Method::DELETE,
            &api,
            &format!("/v1/webhooks/{id}"),
            &[],
            None,
        )
        .await
        .unwrap();
    assert_eq!(
        (
            gone.status,
            cluster.http.get(&api, "/v1/webhooks").await.body["webhooks"].clone()
        ),
        (404, json!([]))
    );
}

/// Receiver that verifies requests with the official library, and authorizes every client.
const OFFICIAL: &str = r#"
import http.server, sys
from standardwebhooks import Webhook
webhook = Webhook(sys.argv[1])
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        try:
            webhook.verify(body, dict(self.headers))
            status = 200
        except Exception:
            status = 401
        answer = b'{"sub":"ann"}'
        self.send_response(status)
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
print(server.server_port, flush=True)
server.serve_forever()
"#;

/// Starts this receiver, and returns it with its URL.
async fn official(secret: &str) -> Option<(Child, String)> {
    let mut receiver = python().await?;
    receiver
        .args(["-c", OFFICIAL, secret])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true);
    let mut receiver = receiver.spawn().unwrap();
    let mut port = String::new();
    let mut stdout = BufReader::new(receiver.stdout.take().unwrap());
    in_time("a receiver", stdout.read_line(&mut port))
        .await
        .unwrap();
    assert!(!port.is_empty(), "the library refuses the secret {secret}");
    Some((receiver, format!("http://127.0.0.1:{}/", port.trim())))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_official_library_takes_what_is_signed_with_any_secret() {
    let mut cluster = Cluster::start(1, 0).await;
    let api = cluster.node(1).api();
    for (number, secret) in [
        "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD",
        "C2FVsBQIhrscChlQIMV+b5sSYspob7oD",
        "over the counter",
    ]
    .into_iter()
    .enumerate()
    {
        let Some((_receiver, url)) = official(secret).await else {
            return;
        };
        let added = cluster
            .http
            .post(
                &api,
                "/v1/webhooks",
                json!({ "url": url, "secret": secret }),
            )
            .await;
        let id = added.body["id"].as_str().unwrap();
        let file = cluster.file(&format!("secret-{number}"));
        std::fs::write(&file, secret).unwrap();
        let gateway = format!("gw-{number}");
        let flags = [
            "--connect-url",
            &url,
            "--upstream-secret-file",
            file.to_str().unwrap(),
        ];
        cluster.start_gateway_with(&gateway, &flags).await;
        cluster.wait_ready().await;
        let mut client = Socket::open(cluster.gateway(&gateway), "/ws?user=eve").await;
        assert_eq!(client.welcome().await["user"], "ann", "{secret}");
        eventually("the webhook has it", async || {
            (cluster.webhook(id).await["delivered"] != 0).then_some(())
        })
        .await;
        client.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_that_is_loaded_again_is_no_event_for_a_patient_webhook() {
    const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let cluster = Cluster::start(3, 1).await;
    let (gateway, receiver) = (cluster.gateway("gw-1"), Receiver::start(SECRET).await);
    let grace = scaled(Duration::from_secs(1)).as_millis() as u64;
    let types = ["user.online", "user.offline"];
    let webhook =
        json!({ "url": receiver.url, "types": types, "secret": SECRET, "offline_after_ms": grace });
    let added = cluster
        .http
        .post(&gateway.api(), "/v1/webhooks", webhook)
        .await;
    assert_eq!(
        (added.status, &added.body["offline_after_ms"]),
        (201, &json!(grace)),
        "{added:?}"
    );
    for _ in 0..3 {
        let mut page = Socket::open(gateway, "/ws?user=alice").await;
        page.welcome().await;
        page.close().await;
    }
    let told = eventually("alice is told of once she has left", async || {
        receiver
            .by_user()
            .remove("alice")
            .filter(|events| events.iter().any(|event| event["type"] == "user.offline"))
    })
    .await;
    assert_eq!(
        told.iter().map(|event| &event["type"]).collect::<Vec<_>>(),
        types
    );
    let listed = cluster
        .http
        .get(
            &cluster.node(1).api(),
            "/v1/webhooks?consistency=linearizable",
        )
        .await;
    assert_eq!(
        listed.body["webhooks"][0]["offline_after_ms"], grace,
        "{listed:?}"
    );
}
