//! Broadcasts: which gateways get them, and the result if a gateway can't be reached.

use axum::Json;
use axum::routing::post;
use serde_json::{Value, json};
use switchboard_runtime::net::Listener;
use switchboard_runtime::net::http::{ServeLimits, serve};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;

impl Sockets {
    /// Delivers to all open sockets, as if they were subscribed to every topic.
    pub(super) fn broadcast(&self, message: &Message) -> DeliveryResult {
        let epoch = self.epoch.lock().unwrap().unwrap();
        let open = self.open.lock().unwrap();
        self.sent.lock().unwrap().extend(
            open.iter()
                .map(|serial| (*serial, Arc::<str>::from(&*message.id))),
        );
        let receipt = |serial: &u64| {
            Receipt::new(
                ConnectionId {
                    epoch,
                    serial: *serial,
                },
                TargetStatus::Written,
            )
        };
        let totals = BroadcastTotals {
            delivered: open.len() as u64,
            ..BroadcastTotals::default()
        };
        DeliveryResult {
            receipts: open.iter().map(receipt).collect(),
            ..totals.into()
        }
    }
}

impl LaggingView {
    fn join(&self, epoch: Epoch, topic: &str) {
        self.apply(Command::Batch(Batch {
            epoch,
            seq: None,
            ops: vec![Op::Join {
                topics: vec![topic.into()],
            }],
        }));
    }

    fn end(&self, epoch: Epoch) {
        self.apply(Command::EndSession {
            epoch,
            reason: Reason::Expired,
            fenced: true,
        });
    }
}

fn to_topic(id: &str) -> PushRequest {
    request(Target::Topic("room".into()), id)
}

/// Address without a listener.
fn nowhere() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

#[tokio::test]
async fn a_topic_goes_to_the_gateways_that_have_subscribers() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.client(2, "b", "web");
    // This gateway has no subscriber, so it is not asked, and may be unreachable.
    bench.view.open("elsewhere", Some(&nowhere()));
    bench.view.join(bench.here, "room");
    bench.view.catch_up();
    let pushed = bench.push(to_topic("m")).await.unwrap();
    let totals = BroadcastTotals {
        delivered: 2,
        ..BroadcastTotals::default()
    };
    assert_eq!(
        (statuses(&pushed).len(), pushed.totals, pushed.revision),
        (2, Some(Box::new(totals)), 5)
    );
    assert_eq!((bench.sent().len(), bench.linearized()), (2, 0));
    assert_eq!(
        *bench.sockets.resolved.lock().unwrap(),
        5,
        "the gateway can tell who has gone elsewhere since"
    );
}

#[tokio::test]
async fn a_topic_that_nobody_is_known_to_have_is_looked_for_once_linearizably() {
    let bench = Bench::new();
    assert_eq!(
        bench.push(to_topic("m")).await,
        Err(PushRefused::Offline {
            as_of: 1,
            queued: 0,
            is_stale: false
        })
    );
    bench.client(1, "a", "web");
    bench.view.join(bench.here, "room");
    *bench.view.no_quorum.lock().unwrap() = true;
    assert_eq!(
        bench.push(to_topic("m")).await,
        Err(PushRefused::Unavailable(FreshnessError::NoQuorum))
    );
    *bench.view.no_quorum.lock().unwrap() = false;
    let pushed = bench.push(to_topic("m")).await.unwrap();
    assert_eq!(
        (statuses(&pushed), bench.linearized()),
        (vec![(1, TargetStatus::Written)], 3)
    );
    // The directory still shows the last subscriber, but the gateway knows that the subscriber has
    // left.
    bench.sockets.open.lock().unwrap().clear();
    assert_eq!(
        bench.push(to_topic("m")).await,
        Err(PushRefused::Offline {
            as_of: 3,
            queued: 0,
            is_stale: false
        })
    );
}

#[tokio::test]
async fn a_gateway_that_can_not_be_asked_is_named_and_never_offline() {
    let bench = Bench::new();
    let dead = bench.view.open("dead", Some(&nowhere()));
    bench.view.join(dead, "room");
    bench.view.catch_up();
    let unreached = bench.push(to_topic("m")).await;
    assert_eq!(
        unreached,
        Err(PushRefused::Unreached {
            gateways: vec!["dead".into()]
        })
    );
    bench.client(1, "a", "web");
    bench.view.join(bench.here, "room");
    let totals = |pushed: PushReport| pushed.totals.unwrap();
    let partial = totals(bench.push(to_topic("m")).await.unwrap());
    assert_eq!(
        partial,
        Box::new(BroadcastTotals {
            delivered: 1,
            failed: 1,
            unanswered: vec!["dead".into()],
            ..BroadcastTotals::default()
        })
    );
    let everybody = totals(bench.push(request(Target::All, "m")).await.unwrap());
    assert_eq!(everybody, partial);
    // The end of its session ends its subscriptions, and so the uncertainty.
    bench.view.end(dead);
    let whole = totals(bench.push(to_topic("m")).await.unwrap());
    assert_eq!((whole.delivered, whole.unanswered), (1, Vec::new()));
    assert_eq!(bench.sent().len(), 3, "nobody gets anything twice");
}

#[tokio::test]
async fn a_gateway_that_has_ended_is_named_if_its_clients_may_have_moved_to_an_asked_one() {
    let bench = Bench::new();
    let ended = bench.view.open("ended", Some(&nowhere()));
    bench.view.join(ended, "room");
    bench.view.join(bench.here, "room");
    bench.view.catch_up();

    // The new gateway leaves the broadcasts of the old view to the old gateway.
    bench.view.register(bench.here, 1, "a", "web");
    bench.view.end(ended);

    let gateways = vec!["ended".into()];
    let pushed = bench.push(to_topic("m")).await;
    assert_eq!(pushed, Err(PushRefused::Unreached { gateways }));
}

#[tokio::test]
async fn a_process_that_has_another_session_by_now_is_not_asked_twice() {
    let bench = Bench::new();
    bench.view.join(bench.here, "room");
    bench.view.catch_up();
    bench.view.end(bench.here);
    let next = bench.view.open("here", Some(&nowhere()));
    bench.view.join(next, "room");
    // The gateway had no recipient, so the router reads once more.
    assert!(matches!(
        bench.push(to_topic("m")).await,
        Err(PushRefused::Offline { .. })
    ));
    assert_eq!(bench.linearized(), 1);
}

#[tokio::test]
async fn in_a_batch_what_goes_to_many_keeps_its_place_among_the_others() {
    let bench = Bench::new();
    let id = bench.client(1, "a", "web");
    bench.view.join(bench.here, "room");
    bench.view.catch_up();
    let requests = vec![
        to_user("a", "1"),
        to_topic("2"),
        request(Target::All, "3"),
        request(Target::Connection(id), "4"),
        to_user("nobody", "5"),
        to_topic("6"),
    ];
    let answers = bench.router.push(&requests).await;
    assert_eq!(
        answers.iter().map(Result::is_ok).collect::<Vec<_>>(),
        [true, true, true, true, false, true]
    );
    let sent: Vec<String> = bench.sent().into_iter().map(|(_, id)| id).collect();
    assert_eq!(sent, ["1", "2", "3", "4", "6"]);
}

/// Custom gateway that is reached by HTTP.
struct CustomGateway {
    epoch: Epoch,
    /// Requests that it got.
    sent: mpsc::UnboundedReceiver<Value>,
    _server: JoinSet<()>,
}

impl CustomGateway {
    /// Opens a custom gateway that is subscribed to a topic and always gives this answer.
    async fn open(bench: &Bench, name: &str, answer: Value) -> Self {
        let (tell, sent) = mpsc::unbounded_channel();
        let deliver = async move |Json(body): Json<Value>| {
            tell.send(body).unwrap();
            Json(answer)
        };
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let deliver_url = Some(format!("http://{}/", listener.address()).into());
        let routes = axum::Router::new().route("/", post(deliver));
        let mut server = JoinSet::new();
        server.spawn(serve(
            listener,
            routes,
            ServeLimits::default(),
            CancellationToken::new(),
        ));
        let epoch = bench.view.open_at(
            name,
            GatewayAddresses {
                deliver_url,
                ..GatewayAddresses::default()
            },
        );
        bench.view.join(epoch, "room");
        Self {
            epoch,
            sent,
            _server: server,
        }
    }
}

#[tokio::test]
async fn a_gateway_of_ones_own_is_posted_what_is_for_many_and_says_how_many_it_reached() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.view.join(bench.here, "room");
    let mut own = CustomGateway::open(&bench, "own", json!({"delivered": 3, "failed": 1})).await;
    bench.view.catch_up();
    let named = |id: &str| {
        let request = to_topic(id);
        let message = Message {
            topic: Some("room".into()),
            event: Some("e".into()),
            ..(*request.message).clone()
        };
        PushRequest {
            message: Arc::new(message),
            devices: ["web".into()].into(),
            ..request
        }
    };
    let answers = bench.router.push(&[named("m-1"), named("m-2")]).await;
    for (answer, id) in answers.into_iter().zip(["m-1", "m-2"]) {
        let totals = answer.unwrap().totals.unwrap();
        assert_eq!(
            totals,
            Box::new(BroadcastTotals {
                delivered: 4,
                failed: 1,
                unanswered: Vec::new(),
                ..BroadcastTotals::default()
            })
        );
        let expected =
            json!({"id": id, "topic": "room", "event": "e", "data": 1, "devices": ["web"]});
        assert_eq!(own.sent.recv().await.unwrap(), expected, "in order");
    }
    // A custom gateway without connections gets no broadcast to all. `topic` is absent in such a
    // broadcast.
    bench.view.register(own.epoch, 9, "z", "web");
    bench.view.catch_up();
    bench.push(request(Target::All, "m-3")).await.unwrap();
    assert_eq!(
        own.sent.recv().await.unwrap(),
        json!({"id": "m-3", "all": true, "data": 1})
    );
    assert_eq!(bench.linearized(), 0);
}

#[tokio::test]
async fn one_of_ones_own_that_does_not_say_how_many_counts_as_unanswered() {
    let bench = Bench::new();
    let mut own = CustomGateway::open(&bench, "own", json!({"results": []})).await;
    bench.view.catch_up();
    assert_eq!(
        bench.push(to_topic("m")).await,
        Err(PushRefused::Timeout),
        "it may have written it"
    );
    assert!(
        own.sent.recv().await.is_some() && own.sent.try_recv().is_err(),
        "it is not sent twice"
    );
    bench.client(1, "a", "web");
    bench.view.join(bench.here, "room");
    let totals = bench.push(to_topic("m")).await.unwrap().totals.unwrap();
    assert_eq!(
        totals,
        Box::new(BroadcastTotals {
            delivered: 1,
            failed: 1,
            unanswered: vec!["own".into()],
            ..BroadcastTotals::default()
        })
    );
}
