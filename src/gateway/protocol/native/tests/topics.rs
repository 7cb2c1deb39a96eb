//! Tests of topic subscriptions.

use serde_json::json;
use switchboard_directory::{Batch, Command, ConnectionId, Op};
use switchboard_wire::delivery::{BroadcastFilter, BroadcastTotals, DeliveryFailure};
use switchboard_wire::peer::{Ack, GatewayAnswer, GatewayAsk, Payload};

use super::*;
use crate::connection::handle::{ClientInfo, Handle};
use crate::peers::queries;
use crate::protocol::native::json_frames::{self, ClientRequest};
use crate::protocol::native::subscribe;
use crate::tokens::Grant;

impl Bench {
    /// Returns the topics that the directory has for this gateway.
    fn topics(&self) -> Vec<String> {
        let epoch = self.driver.peers.lease.epoch().unwrap();
        self.world.read(|directory| {
            directory
                .topics_of(epoch, None)
                .map(ToString::to_string)
                .collect()
        })
    }

    /// Waits until the directory has exactly these topics.
    async fn joined(&self, topics: &[&str]) {
        let reached = tokio::time::timeout(patience(), async {
            while self.topics() != topics {
                tokio::task::yield_now().await;
            }
        });
        reached
            .await
            .unwrap_or_else(|_| panic!("{:?} instead of {topics:?}", self.topics()));
    }
}

#[tokio::test]
async fn a_subscription_is_confirmed_when_the_directory_knows_and_ends_at_once() {
    let bench = Bench::start(|settings| settings.clients.resume_window = Duration::ZERO).await;
    let (mut client, _) = bench.welcomed("alice").await;
    client
        .say(r#"{"type":"subscribe","id":1,"topics":["room:7","b","room:7"]}"#)
        .await;
    let ok = client.expect("ok").await;
    assert_eq!(
        (&ok["re"], bench.topics()),
        (&json!(1), vec!["b".to_owned(), "room:7".to_owned()])
    );
    assert_eq!(
        ok["revision"].as_u64(),
        Some(bench.world.read(|directory| directory.revision()))
    );
    let (mut other, _) = bench.welcomed("bob").await;
    other
        .say(r#"{"type":"subscribe","id":"x","topics":["room:7"]}"#)
        .await;
    assert_eq!(other.expect("ok").await["re"], "x");
    // The gateway leaves a topic when the last subscriber does, and not before.
    client
        .say(r#"{"type":"unsubscribe","id":2,"topics":["room:7","b","c"]}"#)
        .await;
    assert_eq!(client.expect("ok").await["re"], 2);
    bench.joined(&["room:7"]).await;
    drop(other);
    bench.joined(&[]).await;
    assert_eq!(bench.driver.table().subscriptions().totals(), (0, 0));
}

#[tokio::test]
async fn subscriptions_that_can_not_be_had_are_refused_and_change_nothing() {
    let bench = Bench::start(|settings| settings.clients.subscriptions_max = 2).await;
    let (mut client, _) = bench.welcomed("alice").await;
    for (topics, code) in [
        (json!(["a", "b", "c"]), "limit"),
        (json!([]), "bad_request"),
        (json!(["a", ""]), "bad_request"),
        (json!(["a\nb"]), "bad_request"),
        (json!(["x".repeat(129)]), "bad_request"),
    ] {
        client
            .say(&json!({"type": "subscribe", "id": 5, "topics": topics}).to_string())
            .await;
        let error = client.expect("error").await;
        assert_eq!(
            (&error["re"], &error["code"]),
            (&json!(5), &json!(code)),
            "{error}"
        );
    }
    assert_eq!(bench.driver.table().subscriptions().totals(), (0, 0));

    let claims = json!({"sub": "carol", "topics": ["mine"], "subscribe": ["room:*"]});
    let grant = Grant::read(claims.as_object().unwrap().clone(), "sub").unwrap();
    let user = "carol".into();
    let device = "".into();
    let who = ClientInfo {
        user,
        device,
        remote: None,
        meta: None,
        connected_at_ms: 0,
    };
    let handle = Arc::new(
        Handle::new(who, Arc::clone(&bench.driver.peers.connection_context), 0).with_token(&grant),
    );
    assert!(handle.permissions.may_subscribe("mine"));
    let ClientRequest::Topics(request) =
        json_frames::read(r#"{"type":"subscribe","topics":["room:7","news"]}"#)
    else {
        panic!()
    };
    let refused = subscribe::take(&bench.native, &handle, request)
        .await
        .unwrap()
        .to_json();
    assert!(
        refused.contains("forbidden") && refused.contains("news"),
        "{refused}"
    );
}

#[tokio::test]
async fn topics_of_the_connect_request_are_subscribed_before_the_welcome() {
    let bench = Bench::start(|_| {}).await;
    let mut client =
        RawClient::open(bench.address, "/ws?user=alice&topics=a,room%3A7&topics=c").await;
    client.expect("welcome").await;
    assert_eq!(bench.topics(), ["a", "c", "room:7"]);
    let mut second = RawClient::open(bench.address, "/ws").await;
    second.expect("hello").await;
    second
        .say(r#"{"type":"connect","user":"bob","topics":["d"],"id":1}"#)
        .await;
    second.expect("welcome").await;
    assert_eq!(bench.topics(), ["a", "c", "d", "room:7"]);
    let mut wrong = RawClient::open(bench.address, "/ws").await;
    wrong.expect("hello").await;
    wrong
        .say(r#"{"type":"connect","user":"carol","topics":["d",""],"id":9}"#)
        .await;
    wrong.expect("welcome").await;
    let error = wrong.expect("error").await;
    assert_eq!(
        (&error["re"], &error["code"]),
        (&json!(9), &json!("bad_request")),
        "the client stays"
    );
}

#[tokio::test]
async fn a_new_session_joins_topics_before_it_registers_clients() {
    let bench = Bench::start(|_| {}).await;
    let mut client = RawClient::open(bench.address, "/ws?user=alice&topics=a,b").await;
    client.expect("welcome").await;
    bench.world.end_session(bench.epoch);
    assert_eq!(bench.topics(), [""; 0]);
    let epoch = bench.world.open_session(2);
    bench.lease(epoch);
    client.expect("rebound").await;
    assert_eq!(bench.topics(), ["a", "b"]);
    client
        .say(r#"{"type":"subscribe","id":1,"topics":["a"]}"#)
        .await;
    client.expect("ok").await;
}

#[tokio::test]
async fn presence_shows_the_metadata_that_a_connection_has_now_and_a_new_session_keeps_it() {
    let bench = Bench::start(|_| {}).await;
    let mut client = RawClient::open(bench.address, "/ws").await;
    client.expect("hello").await;
    client
        .say(r#"{"type":"connect","user":"alice","topics":["a"],"meta":{"v":1}}"#)
        .await;
    client.expect("welcome").await;
    let replace = |meta: &str| {
        let op = Op::Meta {
            serial: 1,
            meta: meta.into(),
            if_version: None,
        };
        bench.world.apply(Command::Batch(Batch {
            epoch: bench.epoch,
            seq: None,
            ops: vec![op],
        }));
    };
    let shown = async |known: Option<u64>| {
        let ask = GatewayAsk::Presence {
            topic: "a".into(),
            known,
            timeout_ms: 10_000,
        };
        match queries::answer(&bench.driver.peers, ask).await {
            GatewayAnswer::Subscribers {
                version,
                members: Some(all),
                ..
            } => (version, all[0].member.meta.clone()),
            other => panic!("{other:?}"),
        }
    };
    let (version, first) = shown(None).await;
    replace(r#"{"v":2}"#);
    let (version, second) = shown(Some(version)).await;
    assert_eq!(
        (first.as_deref(), second.as_deref()),
        (Some(r#"{"v":1}"#), Some(r#"{"v":2}"#))
    );
    replace(&json!({"v": "x".repeat(600)}).to_string());
    assert_eq!(
        shown(Some(version)).await.1,
        None,
        "too long to be shown to everybody"
    );
    replace(r#"{"v":3}"#);
    bench.world.end_session(bench.epoch);
    bench.lease(bench.world.open_session(2));
    client.expect("rebound").await;
    let kept = bench
        .world
        .read(|directory| directory.connections_of("alice")[0].connection.meta.clone());
    assert_eq!(kept.as_deref(), Some(r#"{"v":3}"#));
}

/// Builds a message for the subscribers of a topic, or a broadcast.
fn to_many(topic: Option<&str>, data: u64, ack: Ack, filter: BroadcastFilter) -> Delivery {
    let message = Message {
        id: format!("m-{data}").into(),
        topic: topic.map(Arc::from),
        event: None,
        data: Payload::Json(data.to_string().into()),
        ack,
        timeout_ms: 2000,
        keep_ms: u32::MAX,
        ..Message::default()
    };
    Delivery {
        message: Arc::new(message),
        to: Recipients::Broadcast(Arc::new(filter)),
        resolved: 0,
        granted: 0,
    }
}

impl Bench {
    /// Connects a client with these topics and returns it with its connection id.
    async fn subscribed(&self, user: &str, device: &str, topics: &str) -> (RawClient, String) {
        let target = format!("/ws?user={user}&device={device}&topics={topics}");
        let mut client = RawClient::open(self.address, &target).await;
        let welcome = client.expect("welcome").await;
        (client, welcome["connection"].as_str().unwrap().to_owned())
    }
}

#[tokio::test]
async fn a_message_for_a_topic_reaches_its_subscribers_and_nobody_else() {
    let bench = Bench::start(|_| {}).await;
    let (mut web, id) = bench.subscribed("alice", "web", "room:7,b").await;
    let (mut ios, _) = bench.subscribed("bob", "ios", "room:7").await;
    let (mut other, _) = bench.subscribed("carol", "web", "b").await;
    let all = BroadcastFilter::default;
    let DeliveryResult {
        totals: Some(reached),
        receipts,
        ..
    } = bench
        .result(to_many(Some("room:7"), 1, Ack::Written, all()))
        .await
    else {
        panic!()
    };
    assert_eq!(
        (reached.delivered, reached.failed, receipts.len()),
        (2, 0, 2)
    );
    for client in [&mut web, &mut ios] {
        let push = client.expect("push").await;
        assert_eq!(
            (&push["topic"], &push["data"], &push["seq"]),
            (&json!("room:7"), &json!(1), &json!(1))
        );
    }
    // Only one device, and without this connection.
    let filter = BroadcastFilter {
        devices: ["web".into()].into(),
        except: [id.parse().unwrap()].into(),
        ..BroadcastFilter::default()
    };
    let DeliveryResult {
        totals: Some(reached),
        ..
    } = bench.result(to_many(Some("b"), 2, Ack::None, filter)).await
    else {
        panic!()
    };
    assert_eq!((reached.delivered, reached.excepted), (1, 1));
    assert_eq!(other.expect("push").await["data"], 2);
    // A broadcast that every client acknowledges.
    let broadcast = to_many(None, 3, Ack::Client, all());
    let (delivery, ()) = tokio::join!(bench.result(broadcast), async {
        for client in [&mut web, &mut ios, &mut other] {
            let push = client.expect("push").await;
            assert_eq!(
                (&push["ack"], push["topic"].is_null()),
                (&json!(true), true)
            );
            client
                .say(&json!({"type": "ack", "seq": push["seq"]}).to_string())
                .await;
        }
    });
    let DeliveryResult {
        totals: Some(reached),
        receipts,
        ..
    } = delivery
    else {
        panic!()
    };
    assert!(
        reached.delivered == 3
            && receipts
                .iter()
                .all(|receipt| receipt.status == TargetStatus::Acked)
    );
    // A client that has unsubscribed receives nothing more.
    ios.say(r#"{"type":"unsubscribe","id":1,"topics":["room:7"]}"#)
        .await;
    ios.expect("ok").await;
    let DeliveryResult {
        totals: Some(reached),
        ..
    } = bench
        .result(to_many(Some("room:7"), 4, Ack::Written, all()))
        .await
    else {
        panic!()
    };
    assert_eq!(reached.delivered, 1);
    assert_eq!(
        bench
            .result(to_many(Some("x"), 5, Ack::Written, all()))
            .await,
        BroadcastTotals::default().into()
    );
    ios.expect_silence().await;
}

#[tokio::test]
async fn messages_of_one_batch_arrive_in_order_and_each_has_its_own_answer() {
    let bench = Bench::start(|_| {}).await;
    let (mut web, id) = bench.subscribed("alice", "web", "a,b").await;
    let (mut ios, _) = bench.subscribed("bob", "ios", "a").await;
    let (_, serial) = bench.welcomed("carol").await;
    let only_ios = BroadcastFilter {
        except: [id.parse().unwrap()].into(),
        ..BroadcastFilter::default()
    };
    let together = vec![
        to_many(Some("a"), 1, Ack::Written, BroadcastFilter::default()),
        to_many(Some("a"), 2, Ack::None, BroadcastFilter::default()),
        to_many(Some("a"), 3, Ack::Written, only_ios),
        deliver::delivery(&bench, "m-4", "4", Ack::Written, serial),
        to_many(Some("b"), 5, Ack::Written, BroadcastFilter::default()),
        to_many(Some("a"), 6, Ack::Written, BroadcastFilter::default()),
    ];
    let mut reached = Vec::new();
    for result in bench.deliveries.deliver(&together, || (), None).await {
        reached.push(
            result
                .totals
                .map_or(result.receipts.len() as u64, |totals| totals.delivered),
        );
    }
    assert_eq!(reached, [2, 2, 1, 1, 1, 2]);
    for (client, expected) in [(&mut web, vec![1, 2, 5, 6]), (&mut ios, vec![1, 2, 3, 6])] {
        for data in expected {
            assert_eq!(client.expect("push").await["data"], data);
        }
    }
}

#[tokio::test]
async fn a_batch_may_be_larger_than_the_outbox_of_a_client_that_reads() {
    let bench = Bench::start(|settings| settings.clients.outbox_bytes_max = 256 << 10).await;
    let (mut client, serial) = bench.welcomed("alice").await;
    client
        .say(r#"{"type":"subscribe","id":1,"topics":["a"]}"#)
        .await;
    client.expect("ok").await;
    let text = format!("\"{}\"", "x".repeat(16 << 10));
    let mut batch: Vec<Delivery> = (0..64)
        .map(|n| to_many(Some("a"), n, Ack::Written, BroadcastFilter::default()))
        .collect();
    for delivery in &mut batch {
        Arc::make_mut(&mut delivery.message).data = Payload::Json(text.clone().into());
    }
    batch.extend((0..64).map(|_| deliver::delivery(&bench, "m-1", &text, Ack::Written, serial)));
    let (answers, ()) = tokio::join!(bench.deliveries.deliver(&batch, || (), None), async {
        for seq in 1..=128 {
            assert_eq!(client.expect("push").await["seq"], seq);
        }
    });
    for answer in answers {
        assert_eq!(
            answer
                .receipts
                .iter()
                .map(|receipt| receipt.status)
                .collect::<Vec<_>>(),
            [TargetStatus::Written]
        );
    }
}

#[tokio::test]
async fn a_paced_message_is_answered_at_once_and_written_at_its_rate() {
    let bench = Bench::start(|settings| settings.peers.paced_max = 1).await;
    let mut clients = Vec::new();
    for user in 0..4 {
        clients.push(bench.subscribed(&user.to_string(), "", "a").await.0);
    }
    let began = tokio::time::Instant::now();
    let filter = BroadcastFilter {
        rate_per_s: 20,
        ..BroadcastFilter::default()
    };
    let nobody = BroadcastFilter {
        devices: ["another".into()].into(),
        ..filter.clone()
    };
    let taken = bench.result(to_many(Some("a"), 0, Ack::None, nobody)).await;
    assert_eq!(taken, BroadcastTotals::default().into());
    let except = (1..=4)
        .map(|serial| ConnectionId {
            epoch: bench.epoch,
            serial,
        })
        .collect();
    let others = BroadcastFilter {
        except,
        ..filter.clone()
    };
    let taken = bench.result(to_many(Some("a"), 5, Ack::None, others)).await;
    assert_eq!(
        taken,
        BroadcastTotals {
            excepted: 4,
            ..BroadcastTotals::default()
        }
        .into()
    );
    let taken = bench
        .result(to_many(Some("a"), 1, Ack::None, filter.clone()))
        .await;
    assert_eq!(
        taken,
        BroadcastTotals {
            delivered: 4,
            ..BroadcastTotals::default()
        }
        .into()
    );
    assert_eq!(
        bench
            .result(to_many(None, 2, Ack::None, filter.clone()))
            .await,
        DeliveryFailure::Busy.into()
    );
    for client in &mut clients {
        assert_eq!(client.expect("push").await["data"], 1);
    }
    assert!(
        began.elapsed() >= Duration::from_millis(140),
        "{:?} for four at 20 a second",
        began.elapsed()
    );
    // The end of the first message makes room for another one.
    let freed = tokio::time::timeout(patience(), async {
        while bench
            .result(to_many(Some("a"), 3, Ack::None, filter.clone()))
            .await
            == DeliveryFailure::Busy.into()
        {
            tokio::task::yield_now().await;
        }
    });
    freed.await.expect("the first message ends");
}

#[tokio::test]
async fn presence_follows_the_answer_to_the_subscription() {
    let bench = Bench::start(|_| {}).await;
    let (mut client, _) = bench.welcomed("alice").await;
    client
        .say(r#"{"type":"subscribe","id":1,"topics":["a"],"presence":true}"#)
        .await;
    client.expect("ok").await;
    let presence = client.expect("presence").await;
    assert_eq!(
        (&presence["topic"], presence["state"].is_object()),
        (&json!("a"), true),
        "{presence}"
    );
    // Each request with `presence` gets the list again, and a request without it gets none.
    client
        .say(r#"{"type":"subscribe","id":2,"topics":["a"],"presence":true}"#)
        .await;
    client.expect("ok").await;
    client.expect("presence").await;
    client
        .say(r#"{"type":"subscribe","id":3,"topics":["b"]}"#)
        .await;
    client.expect("ok").await;
    client.expect_silence().await;
}

#[tokio::test]
async fn a_subscription_right_behind_the_connect_request_counts() {
    let bench = Bench::start(|_| {}).await;
    for user in 0..20 {
        let mut client = RawClient::open(bench.address, "/ws").await;
        let connect = frame(
            0x81,
            format!(r#"{{"type":"connect","user":"{user}"}}"#).as_bytes(),
        );
        let subscribe = frame(0x81, br#"{"type":"subscribe","id":1,"topics":["a"]}"#);
        client.write(&[connect, subscribe].concat()).await;
        client.expect("hello").await;
        client.expect("welcome").await;
        client.expect("ok").await;
        assert_eq!(
            bench
                .driver
                .table()
                .subscriptions()
                .of_connection(user + 1)
                .len(),
            1,
            "client {user}"
        );
    }
}

#[tokio::test]
async fn a_broadcast_waits_for_a_fenced_client_and_its_sender_does_not() {
    let policy = Policy::NewestWins {
        per: crate::Per::User,
        handover: crate::Handover::Wait,
    };
    let bench = Bench::start(|settings| settings.policy = policy).await;
    let (mut alice, _) = bench.subscribed("alice", "web", "a").await;

    bench.expire();
    let paused = bench
        .result(to_many(
            Some("a"),
            1,
            Ack::Written,
            BroadcastFilter::default(),
        ))
        .await;
    assert_eq!(paused.receipts[0].status, TargetStatus::Timeout);
    alice.expect_silence().await;

    bench.confirm();
    bench
        .result(to_many(
            Some("a"),
            2,
            Ack::Written,
            BroadcastFilter::default(),
        ))
        .await;
    for data in [1, 2] {
        assert_eq!(alice.expect("push").await["data"], data);
    }
}
