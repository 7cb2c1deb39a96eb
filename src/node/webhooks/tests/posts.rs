//! Senders of a node without a log, and a receiver behind a real socket.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use bytes::Bytes;
use futures_util::FutureExt;
use serde_json::{Value, json};
use switchboard_api::signature::Signer;
use switchboard_api::webhook_is_over;
use switchboard_api::webhook_sender::RetryPolicy;
use switchboard_directory::{
    Batch, Command, Entry, GatewayAddresses, Op, OpenSession, Outcome, Policy, Reason, Register,
    Registered, Revision, Secret, Webhook,
};
use switchboard_runtime::net::Listener;
use switchboard_runtime::net::http::{Client, ServeLimits, serve};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::LoneNode;
use crate::webhook_secrets::WebhookSecrets;
use crate::webhooks::route::{ProposeFn, SenderContext};
use switchboard_test_support::patience;

const SECRET: &str = "a secret";

/// Function that chooses the receiver's answer to events.
type Judge = fn(&[Value]) -> StatusCode;

/// Request that arrived.
#[derive(Debug, Clone)]
struct Request {
    id: String,
    events: Vec<Value>,
    taken: bool,
}

struct Receiver {
    url: String,
    requests: Arc<Mutex<Vec<Request>>>,
    judge: Arc<Mutex<Judge>>,
    _served: JoinSet<()>,
}

impl Receiver {
    async fn start(judge: Judge) -> Self {
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let judge = Arc::new(Mutex::new(judge));
        let arrived = Arc::clone(&requests);
        let judged = Arc::clone(&judge);
        let take = async move |headers: HeaderMap, body: Bytes| {
            let header = |name: &str| headers[name].to_str().unwrap().to_owned();
            let id = header("webhook-id");
            let at = header("webhook-timestamp").parse().unwrap();
            let signed = Signer::new(SECRET).unwrap().sign(&id, at, &body);
            assert_eq!(headers["webhook-signature"], signed["webhook-signature"]);
            assert!(
                header("user-agent").starts_with("Switchboard/")
                    && header("authorization").starts_with("Basic ")
            );
            let body: Value = serde_json::from_slice(&body).unwrap();
            assert!(id.starts_with(body["webhook"].as_str().unwrap()), "{id}");
            let events = body["events"].as_array().unwrap().clone();
            let status = (*judged.lock().unwrap())(&events);
            arrived.lock().unwrap().push(Request {
                id,
                events,
                taken: status.is_success(),
            });
            (status, "as it was told")
        };
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://user:password@{}/hook", listener.address());
        let mut served = JoinSet::new();
        let router = Router::new().route("/hook", post(take));
        served.spawn(serve(
            listener,
            router,
            ServeLimits::default(),
            CancellationToken::new(),
        ));
        Self {
            url,
            requests,
            judge,
            _served: served,
        }
    }

    fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }

    /// Types and users of the events that the receiver took, in order.
    fn taken(&self) -> Vec<String> {
        let taken = self
            .requests()
            .into_iter()
            .filter(|request| request.taken)
            .flat_map(|request| request.events);
        taken
            .map(|event| format!("{} {}", text(&event, "type"), text(&event, "user")))
            .collect()
    }
}

fn text<'a>(event: &'a Value, name: &str) -> &'a str {
    event[name].as_str().unwrap_or("-")
}

/// Node without a log that delivers to webhooks.
struct WebhookNode {
    node: Arc<Mutex<LoneNode>>,
    id: Revision,
    senders: JoinSet<()>,
    dead_after: Duration,
}

impl WebhookNode {
    /// Starts a node that gives up on no change during a test, however slow the machine is.
    fn start(node: LoneNode, url: &str, types: &[&str]) -> Self {
        Self::giving_up_after(Duration::from_secs(3600), node, url, types)
    }

    fn giving_up_after(dead_after: Duration, node: LoneNode, url: &str, types: &[&str]) -> Self {
        let mut delivering = Self {
            node: Arc::new(Mutex::new(node)),
            id: 0,
            senders: JoinSet::new(),
            dead_after,
        };
        delivering.id = delivering.webhook(url, 1, types);
        delivering.lead();
        delivering
    }

    /// Registers a webhook.
    fn webhook(&self, url: &str, key: u64, types: &[&str]) -> Revision {
        let webhook = Webhook {
            key,
            url: url.into(),
            secret: Secret::new(SECRET),
            types: types.iter().map(|name| (*name).into()).collect(),
            user: None,
            prefix: None,
        };
        let Outcome::WebhookPut(Ok(id)) = apply(&self.node, Command::PutWebhook(webhook)) else {
            panic!("refused")
        };
        id
    }

    /// Starts new senders from the recorded progress, as the next leader does.
    fn lead(&mut self) {
        self.senders.abort_all();
        let node = Arc::clone(&self.node);
        let record: ProposeFn = Arc::new(move |command| {
            let outcome = apply(&node, command);
            async move { outcome == Outcome::WebhookReported(true) }.boxed()
        });
        let ms = Duration::from_millis;
        let shared = SenderContext {
            feeds: self.node.lock().unwrap().feeds(),
            http: Client::new(),
            http_of_apps: Client::new(),
            secrets: WebhookSecrets::default(),
            record,
            retry_policy: RetryPolicy {
                first: ms(20),
                longest: ms(80),
                ..RetryPolicy::new(self.dead_after)
            },
            report_every: ms(10),
            process: "test".into(),
        };
        for (id, registered) in self.node.lock().unwrap().directory.webhooks() {
            self.senders.spawn(
                shared
                    .sender(
                        id,
                        registered,
                        Duration::ZERO,
                        Arc::new(|| async {}.boxed()),
                    )
                    .run(),
            );
        }
    }

    fn known(&self) -> Arc<Registered> {
        let node = self.node.lock().unwrap();
        Arc::clone(node.directory.webhook(self.id).unwrap())
    }

    fn register(&self, epoch: Revision, serial: u64, user: &str) {
        apply(
            &self.node,
            Command::Batch(Batch {
                epoch,
                seq: None,
                ops: vec![register(serial, user)],
            }),
        );
    }

    fn unregister(&self, epoch: Revision, serial: u64) {
        let ops = vec![Op::Unregister {
            serial,
            reason: Reason::Closed,
        }];
        apply(
            &self.node,
            Command::Batch(Batch {
                epoch,
                seq: None,
                ops,
            }),
        );
    }
}

fn apply(node: &Mutex<LoneNode>, command: Command) -> Outcome {
    let mut node = node.lock().unwrap();
    let revision = node.directory.revision() + 1;
    node.confirm();
    node.apply(
        revision,
        &Entry {
            at_ms: 0,
            commands: vec![command],
        },
    )
    .outcomes
    .remove(0)
}

pub(super) fn register(serial: u64, user: &str) -> Op {
    Op::Register(Register {
        serial,
        user: user.into(),
        device: "".into(),
        policy: Policy::multi(9),
        since: None,
        connected_at_ms: 1,
        remote: None,
        meta: None,
    })
}

pub(super) fn open(gateway: &str) -> Command {
    Command::OpenSession(OpenSession {
        gateway: gateway.into(),
        nonce: "n".into(),
        attempt: 1,
        lease_ms: 3000,
        addresses: GatewayAddresses::default(),
    })
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let wait = async {
        while !is_so() {
            tokio::task::yield_now().await;
        }
    };
    timeout(patience(), wait)
        .await
        .unwrap_or_else(|_| panic!("in vain waited until {what}"));
}

#[tokio::test]
async fn changes_are_posted_signed_in_order_and_recorded() {
    let receiver = Receiver::start(|_| StatusCode::NO_CONTENT).await;
    let mut node = LoneNode::new(1000);
    node.apply(
        1,
        &Entry {
            at_ms: 0,
            commands: vec![open("before")],
        },
    );
    let delivering = WebhookNode::start(node, &receiver.url, &[]);
    let Outcome::Opened(Ok(epoch)) = apply(&delivering.node, open("gw-1")) else {
        panic!("not opened")
    };
    delivering.register(epoch, 1, "ann");
    delivering.unregister(epoch, 1);
    until("all have arrived", || receiver.taken().len() == 5).await;
    let of_ann: Vec<String> = receiver
        .taken()
        .into_iter()
        .filter(|event| event.ends_with("ann"))
        .collect();
    let lived = [
        "connection.opened ann",
        "user.online ann",
        "connection.closed ann",
        "user.offline ann",
    ];
    assert_eq!(of_ann, lived);
    assert!(
        receiver.taken().contains(&"gateway.up -".to_owned()),
        "and nothing from before"
    );
    until("that is recorded", || {
        delivering.known().report.delivered == 5
    })
    .await;
    assert_eq!(
        (
            delivering.known().report.dead,
            &delivering.known().report.failing
        ),
        (0, &None)
    );
}

#[tokio::test]
async fn a_refused_user_holds_up_nobody_and_its_requests_keep_their_name() {
    let receiver = Receiver::start(|events| {
        if events.iter().any(|event| event["user"] == "bad") {
            StatusCode::IM_A_TEAPOT
        } else {
            StatusCode::OK
        }
    })
    .await;
    let mut delivering = WebhookNode::start(
        LoneNode::new(1000),
        &receiver.url,
        &["user.online", "user.offline"],
    );
    let Outcome::Opened(Ok(epoch)) = apply(&delivering.node, open("gw-1")) else {
        panic!("not opened")
    };
    delivering.register(epoch, 1, "bad");
    for serial in 2..30 {
        delivering.register(epoch, serial, &format!("good-{serial}"));
    }
    until("the others have arrived", || receiver.taken().len() == 28).await;
    until("it is tried again", || {
        receiver
            .requests()
            .iter()
            .filter(|request| !request.taken)
            .count()
            > 2
    })
    .await;
    let names: Vec<String> = receiver
        .requests()
        .into_iter()
        .filter(|request| !request.taken)
        .map(|request| request.id)
        .collect();
    let last = names.last().unwrap();
    assert!(
        names.iter().filter(|name| *name == last).count() > 1,
        "{names:?}"
    );
    until("it is told", || delivering.known().report.failing.is_some()).await;
    let failing = delivering.known().report.failing.clone().unwrap();
    assert_eq!(&*failing.error, "answered 418 I'm a teapot: as it was told");

    // The next leader knows which users are up to date.
    until("others are ahead", || {
        delivering.known().report.delivered == 28
    })
    .await;
    delivering.lead();
    *receiver.judge.lock().unwrap() = |_| StatusCode::OK;
    until("it has arrived", || {
        receiver.taken().contains(&"user.online bad".to_owned())
    })
    .await;
    assert_eq!(
        receiver.taken().len(),
        29,
        "nothing was repeated: {:?}",
        receiver.taken()
    );
}

#[tokio::test]
async fn what_is_refused_for_too_long_can_be_looked_at() {
    let receiver = Receiver::start(|events| {
        if events[0]["type"] == "user.online" {
            StatusCode::BAD_GATEWAY
        } else {
            StatusCode::OK
        }
    })
    .await;
    let began = Instant::now();
    let dead_after = Duration::from_millis(500);
    let delivering = WebhookNode::giving_up_after(
        dead_after,
        LoneNode::new(1000),
        &receiver.url,
        &["user.online", "user.offline"],
    );
    let Outcome::Opened(Ok(epoch)) = apply(&delivering.node, open("gw-1")) else {
        panic!("not opened")
    };
    delivering.register(epoch, 1, "ann");
    until("it is tried", || !receiver.requests().is_empty()).await;
    delivering.unregister(epoch, 1);
    until("what follows arrives", || {
        receiver.taken() == ["user.offline ann"]
    })
    .await;
    assert!(began.elapsed() >= dead_after);
    until("that is recorded", || {
        delivering.known().report.delivered == 1
    })
    .await;
    let known = delivering.known();
    let [letter] = &known.letters[..] else {
        panic!("{known:?}")
    };
    let event: Value = serde_json::from_str(&letter.event).unwrap();
    assert_eq!(
        (&event["type"], &event["user"]),
        (&json!("user.online"), &json!("ann"))
    );
    assert!(
        letter.attempts > 2 && letter.error.starts_with("answered 502"),
        "{letter:?}"
    );
    assert_eq!((known.report.dead, &known.report.failing), (1, &None));
}

#[tokio::test]
async fn who_was_away_for_too_long_is_told_that_changes_are_gone() {
    let receiver = Receiver::start(|_| StatusCode::OK).await;
    let mut delivering = WebhookNode::start(LoneNode::new(20), &receiver.url, &["user.online"]);
    delivering.senders.abort_all();
    while delivering.senders.join_next().await.is_some() {}
    let Outcome::Opened(Ok(epoch)) = apply(&delivering.node, open("gw-1")) else {
        panic!("not opened")
    };
    for serial in 1..=50 {
        delivering.register(epoch, serial, &format!("u-{serial}"));
    }
    let floor = delivering.node.lock().unwrap().retained().floor;
    delivering.lead();
    until("the rest has arrived", || {
        receiver.taken().contains(&"user.online u-50".to_owned())
    })
    .await;
    let requests = receiver.requests();
    assert_eq!(
        requests[0].events,
        [json!({"type": "compacted", "oldest_revision": floor})]
    );
    let rest = receiver.taken().len() as u64 - 1;
    assert_eq!(
        rest,
        epoch + 50 - floor,
        "everything after that revision came"
    );
}

#[tokio::test]
async fn a_receiver_that_is_gone_gets_everything_when_it_is_back() {
    let receiver = Receiver::start(|_| StatusCode::SERVICE_UNAVAILABLE).await;
    let delivering = WebhookNode::start(LoneNode::new(100_000), &receiver.url, &["user.online"]);
    let Outcome::Opened(Ok(epoch)) = apply(&delivering.node, open("gw-1")) else {
        panic!("not opened")
    };
    for serial in 1..=300 {
        delivering.register(epoch, serial, &format!("u-{serial}"));
    }
    until("it refuses", || receiver.requests().len() > 20).await;
    *receiver.judge.lock().unwrap() = |_| StatusCode::OK;
    let all = || {
        receiver
            .taken()
            .into_iter()
            .collect::<std::collections::BTreeSet<_>>()
            .len()
            == 300
    };
    until("everything has arrived", all).await;
}

#[tokio::test]
async fn a_receiver_that_is_gone_for_good_is_asked_no_more_by_any_leader() {
    let receiver = Receiver::start(|_| StatusCode::GONE).await;
    let mut delivering = WebhookNode::start(LoneNode::new(1000), &receiver.url, &["user.online"]);
    let Outcome::Opened(Ok(epoch)) = apply(&delivering.node, open("gw-1")) else {
        panic!("not opened")
    };
    delivering.register(epoch, 1, "ann");
    until("it is recorded", || {
        webhook_is_over(&delivering.known().report)
    })
    .await;
    let report = delivering.known().report.clone();
    assert_eq!(
        (&*report.failing.unwrap().error, report.dead),
        ("answered 410 Gone: as it was told", 0)
    );
    let asked = receiver.requests().len();
    // When another webhook has its change, this one would have been asked, too.
    let other = Receiver::start(|_| StatusCode::OK).await;
    delivering.webhook(&other.url, 2, &["user.online"]);
    delivering.lead();
    delivering.register(epoch, 2, "bob");
    until("the other one has it", || {
        other.taken() == ["user.online bob"]
    })
    .await;
    assert_eq!(receiver.requests().len(), asked);
    assert!(webhook_is_over(&delivering.known().report));
}
