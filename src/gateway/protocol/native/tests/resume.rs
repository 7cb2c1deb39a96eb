//! Tests of clients that reconnect and resume.

mod ending;
mod tabs;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use switchboard_directory::ConnectionId;
use switchboard_wire::delivery::{DetachedRecipients, Receipt};
use switchboard_wire::peer::{Ack, GatewayAnswer, GatewayAsk, Payload, Proof, ResumeTarget};
use switchboard_wire::recovery::Missed;

use super::deliver::delivery;
use super::*;
use crate::connection::outbox::ResumePosition;
use crate::delivery::fanout::{self, Audience};
use crate::peers::queries;
use switchboard_test_support::effort;

/// Connected client with its serial and its resume token.
pub(super) struct ConnectedClient {
    pub(super) client: RawClient,
    pub(super) serial: u64,
    pub(super) token: String,
}

impl Bench {
    pub(super) async fn with_itself(change: impl FnOnce(&mut Settings)) -> Self {
        let bench = Self::start(change).await;
        bench
            .driver
            .replica()
            .load_gateway(bench.epoch, "gw-1", "ws://gw-1/ws");
        bench
    }

    pub(super) async fn come(&self, query: &str) -> (ConnectedClient, Value) {
        let mut client = RawClient::open(self.address, &format!("/ws?user=alice&{query}")).await;
        let welcome = client.expect("welcome").await;
        let serial = welcome["connection"]
            .as_str()
            .unwrap()
            .rsplit('-')
            .next()
            .unwrap()
            .parse()
            .unwrap();
        let token = welcome["resume"].as_str().unwrap().to_owned();
        (
            ConnectedClient {
                client,
                serial,
                token,
            },
            welcome,
        )
    }

    /// Pushes to a connected client.
    pub(super) async fn say(&self, known: &ConnectedClient, id: &str) {
        let statuses = self
            .deliver(delivery(self, id, "1", Ack::Written, known.serial))
            .await;
        assert_eq!(statuses, [TargetStatus::Written]);
    }

    /// Pushes to a detached client. Returns the status, and the connection that it has moved to.
    async fn leave_word(&self, serial: u64, id: &str) -> (TargetStatus, Option<ConnectionId>) {
        let named = delivery(self, id, "1", Ack::Written, serial);
        let message = Arc::new(Message {
            keep_ms: 60_000,
            ..Message::clone(&named.message)
        });
        let to = DetachedRecipients {
            connections: named.connections().to_vec(),
            devices: [].into(),
            may_wait: true,
        };
        let result = self
            .result(Delivery {
                message,
                to: Recipients::Detached(Box::new(to)),
                ..named
            })
            .await;
        let Receipt {
            status, moved_to, ..
        } = result.receipts[0];
        (status, moved_to)
    }

    async fn push_to_topic(&self, topic: &str, id: &str) {
        self.push_to_many(topic, id, Ack::Written).await;
    }

    async fn push_to_many(&self, topic: &str, id: &str, ack: Ack) {
        self.push_knowing(0, topic, id, ack).await;
    }

    /// Pushes to a topic, as a sender that knows the directory up to revision `resolved`.
    async fn push_knowing(&self, resolved: u64, topic: &str, id: &str, ack: Ack) {
        let to = Recipients::Broadcast(Arc::default());
        self.result(Delivery {
            message: to_topic(topic, id, ack),
            to,
            resolved,
            granted: 0,
        })
        .await;
    }

    /// Connects a client as if it had resumed from another gateway. Senders know of the move from
    /// revision 100 on.
    async fn come_from_elsewhere(&self, query: &str) -> ConnectedClient {
        let (known, _) = self.come(query).await;
        let start = ResumePosition {
            seq: 0,
            since: 1,
            known_at: 100,
        };
        self.driver
            .table()
            .get(known.serial)
            .unwrap()
            .resume(start, Missed::default(), Vec::new());
        known
    }

    /// Asks as another gateway whether the client can resume there.
    async fn asks_for(&self, known: &ConnectedClient) -> bool {
        let ask = GatewayAsk::Resumable {
            serial: known.serial,
            proof: known.proof(),
            user: "alice".into(),
            stops: false,
        };
        matches!(
            queries::answer(&self.driver.peers, ask).await,
            GatewayAnswer::Offer(Some(_))
        )
    }

    /// Fetches the missed messages as another gateway. Senders know of the move from `known_at` on.
    pub(super) async fn hand_over(
        &self,
        known: &ConnectedClient,
        gateway: &str,
        serial: u64,
        known_at: u64,
    ) -> Missed {
        let connection = ConnectionId {
            epoch: self.epoch + 1,
            serial,
        };
        let onward = ResumeTarget {
            connection,
            gateway: gateway.into(),
            known_at,
        };
        let serial = known.serial;
        let proof = known.proof();
        let ask = GatewayAsk::Resume {
            serial,
            proof,
            user: "alice".into(),
            seq: 0,
            onward,
        };
        match queries::answer(&self.driver.peers, ask).await {
            GatewayAnswer::HandOver(missed, _) => missed,
            other => panic!("{other:?}"),
        }
    }
}

fn to_topic(topic: &str, id: &str, ack: Ack) -> Arc<Message> {
    Arc::new(Message {
        id: id.into(),
        topic: Some(topic.into()),
        is_keyed: id.starts_with("m-k-"),
        data: Payload::Json("1".into()),
        ack,
        timeout_ms: 2000,
        keep_ms: u32::MAX,
        ..Message::default()
    })
}

impl ConnectedClient {
    fn proof(&self) -> Proof {
        URL_SAFE_NO_PAD.decode(&self.token).unwrap()[..size_of::<Proof>()]
            .try_into()
            .unwrap()
    }

    pub(super) async fn heard(&mut self) -> (u64, String) {
        let push = self.client.expect("push").await;
        (
            push["seq"].as_u64().unwrap(),
            push["id"].as_str().unwrap().to_owned(),
        )
    }
}

#[tokio::test]
async fn a_push_that_is_repeated_at_the_next_connection_arrives_once() {
    let bench = Bench::with_itself(|_| {}).await;
    let (mut old, _) = bench.come("").await;
    bench.say(&old, "a").await;
    assert_eq!(old.heard().await, (1, "a".into()));

    let (mut new, _) = bench.come(&format!("resume={}&seq=1", old.token)).await;
    bench.say(&new, "a").await;
    bench.say(&new, "b").await;

    assert_eq!(new.heard().await, (2, "b".into()));
}

#[tokio::test]
async fn a_client_that_resumes_gets_its_missed_messages_in_order_and_once() {
    let bench = Bench::with_itself(|_| {}).await;
    let (mut known, welcome) = bench.come("topics=room").await;
    assert_eq!(welcome["resumed"], false);
    for id in ["a", "b", "c"] {
        bench.say(&known, id).await;
    }
    assert_eq!(known.heard().await, (1, "a".into()));
    let ConnectedClient {
        client,
        serial,
        token,
    } = known;
    drop(client);
    bench.held(0).await;
    assert_eq!(
        bench.leave_word(serial, "d").await,
        (TargetStatus::Queued, None)
    );
    bench.push_to_topic("room", "e").await;
    bench.push_to_topic("elsewhere", "f").await;
    assert_eq!(
        bench.driver.table().subscriptions().count("room"),
        0,
        "no client is connected"
    );

    let (mut known, welcome) = bench.come(&format!("resume={token}&seq=1")).await;
    assert_eq!(welcome["resumed"], true);
    for expected in [(2, "b"), (3, "c"), (4, "d"), (5, "e")] {
        assert_eq!(known.heard().await, (expected.0, expected.1.to_owned()));
    }
    bench.push_to_topic("room", "g").await;
    assert_eq!(
        known.heard().await,
        (6, "g".into()),
        "it is subscribed as before"
    );
    let moved = ConnectionId {
        epoch: bench.epoch,
        serial: known.serial,
    };
    assert_eq!(
        bench.leave_word(serial, "h").await,
        (TargetStatus::Gone, Some(moved))
    );
    let (_, welcome) = bench.come(&format!("resume={token}&seq=1")).await;
    assert_eq!(welcome["resumed"], false, "missed messages are sent once");
    assert_eq!(bench.driver.table().detached().serials(None).len(), 0);
}

#[tokio::test]
async fn a_client_that_can_not_resume_is_told_so() {
    let bench = Bench::with_itself(|settings| settings.clients.resume_messages_max = 2).await;
    for (seq, resumed) in [(0, false), (1, true), (3, true), (4, false)] {
        let (known, _) = bench.come("").await;
        for id in ["a", "b", "c"] {
            bench.say(&known, id).await;
        }
        let (_, welcome) = bench
            .come(&format!("resume={}&seq={seq}", known.token))
            .await;
        assert_eq!(welcome["resumed"], resumed, "with {seq} of 3");
    }
    let (known, _) = bench.come("").await;
    let mut other = RawClient::open(
        bench.address,
        &format!("/ws?user=bob&resume={}", known.token),
    )
    .await;
    assert_eq!(
        other.expect("welcome").await["resumed"],
        false,
        "another user"
    );
    for token in ["x", &known.token[1..]] {
        assert_eq!(
            bench.come(&format!("resume={token}")).await.1["resumed"],
            false
        );
    }
    let (_, head) = RawClient::ask(bench.address, "/ws?user=alice&resume=x&seq=y", "").await;
    assert!(head.starts_with("HTTP/1.1 400 "), "{head}");
}

#[tokio::test]
async fn a_client_that_resumes_replaces_its_dead_socket() {
    let bench = Bench::with_itself(|_| {}).await;
    let (mut before, _) = bench.come("").await;
    bench.say(&before, "a").await;
    let (mut known, welcome) = bench.come(&format!("resume={}", before.token)).await;
    assert_eq!(welcome["resumed"], true);
    assert_eq!(known.heard().await, (1, "a".into()));
    assert_eq!(before.heard().await, (1, "a".into()));
    before.client.expect_end(4004).await;
    bench.held(1).await;
    bench.say(&known, "b").await;
    assert_eq!(known.heard().await, (2, "b".into()));
}

#[tokio::test]
async fn nothing_is_kept_for_longer_than_it_should_be() {
    let bench =
        Bench::with_itself(|settings| settings.clients.resume_window = Duration::from_millis(300))
            .await;
    let (known, _) = bench.come("topics=room").await;
    bench.say(&known, "a").await;
    drop(known.client);
    bench.held(0).await;
    let over = tokio::time::timeout(patience(), async {
        while bench.driver.table().detached().len() > 0
            || bench.driver.peers.connection_context.replay_bytes() > 0
        {
            tokio::task::yield_now().await;
        }
    });
    over.await.expect("the resume window ends");
    assert!(!bench.driver.table().subscriptions().is_wanted("room"));
    assert_eq!(
        bench.leave_word(known.serial, "b").await,
        (TargetStatus::Gone, None)
    );
}

#[tokio::test]
async fn a_gateway_that_keeps_nothing_gives_no_token() {
    let bench = Bench::start(|settings| settings.clients.resume_window = Duration::ZERO).await;
    let mut client = RawClient::open(bench.address, "/ws?user=alice").await;
    assert_eq!(client.expect("welcome").await.get("resume"), None);
    drop(client);
    bench.held(0).await;
    assert_eq!(bench.driver.table().detached().len(), 0);
}

#[tokio::test]
async fn a_client_that_resumes_gets_a_message_under_way_once() {
    let bench = Bench::with_itself(|_| {}).await;
    let sockets = &bench.deliveries.sockets;
    let whom = |message: &Message| Audience::new(sockets, message, Arc::default(), 0);
    let (mut known, _) = bench.come("topics=room").await;
    for (seq, ids) in [(0, ["a", "b"]), (2, ["c", "d"])] {
        // The first one is sent while the client is connected, the second one while it is detached.
        let messages = ids.map(|id| to_topic("room", id, Ack::Written));
        let there = whom(&messages[0]);
        drop(known.client);
        bench.held(0).await;
        let detached = whom(&messages[1]);
        known = bench
            .come(&format!("resume={}&seq={seq}", known.token))
            .await
            .0;
        for (message, audience) in messages.iter().zip([there, detached]) {
            fanout::enter(sockets, vec![Arc::clone(message)], audience).await;
        }
        assert_eq!(known.heard().await, (seq + 1, ids[0].into()));
        assert_eq!(known.heard().await, (seq + 2, ids[1].into()));
    }
    known.client.expect_silence().await;
}

#[tokio::test]
async fn a_message_under_way_finds_a_client_that_reconnected_twice() {
    let bench = Bench::with_itself(|_| {}).await;
    for is_away in [false, true] {
        let message = to_topic("room", "a", Ack::Written);
        let (mut known, _) = bench.come("topics=room").await;
        let whom = Audience::new(&bench.deliveries.sockets, &message, Arc::default(), 0);
        for _ in 0..2 {
            known = bench.come(&format!("resume={}", known.token)).await.0;
        }
        if is_away {
            drop(known.client);
            bench.held(0).await;
            fanout::enter(&bench.deliveries.sockets, vec![message], whom).await;
            known = bench.come(&format!("resume={}", known.token)).await.0;
        } else {
            fanout::enter(&bench.deliveries.sockets, vec![message], whom).await;
        }
        assert_eq!(known.heard().await, (1, "a".into()), "away: {is_away}");
        drop(known.client);
        bench.held(0).await;
    }
}

/// A gateway that took over the address of another one may receive a message for both. A service
/// may also repeat a push with its key.
#[tokio::test]
async fn each_client_gets_a_repeated_broadcast_once() {
    let bench = Bench::with_itself(|_| {}).await;
    for (id, is_away) in [("a", false), ("b", true), ("m-k-c", false), ("m-k-d", true)] {
        let after = format!("after-{id}");
        let push = async || {
            for id in [id, id, &after] {
                bench.push_to_topic("room", id).await;
            }
        };
        let go = async |known: ConnectedClient| {
            drop(known.client);
            bench.held(0).await;
            known.token
        };
        let (known, _) = bench.come("topics=room").await;
        let mut known = if is_away {
            let token = go(known).await;
            push().await;
            bench.come(&format!("resume={token}")).await.0
        } else {
            push().await;
            known
        };
        assert_eq!(
            [known.heard().await, known.heard().await],
            [(1, id.into()), (2, after.clone())]
        );
        // A message that the client received while it was connected is not replayed after it
        // detaches.
        let token = go(known).await;
        bench.push_to_topic("room", id).await;
        let mut known = bench.come(&format!("resume={token}&seq=2")).await.0;
        bench.say(&known, "next").await;
        assert_eq!(known.heard().await, (3, "next".into()), "{id}");
        go(known).await;
    }
}

/// Clients decide how often they reconnect, so there is no limit.
#[tokio::test]
async fn a_message_under_way_finds_a_client_after_any_number_of_reconnects() {
    const TIMES: u64 = 100_000;
    const FIRST: u64 = 1 << 40;
    let bench = Bench::with_itself(|_| {}).await;
    let message = to_topic("room", "a", Ack::Written);
    let (before, _) = bench.come("topics=room").await;
    let whom = Audience::new(&bench.deliveries.sockets, &message, Arc::default(), 0);
    let mut known = bench.come(&format!("resume={}", before.token)).await.0;
    let connections = (FIRST..FIRST + TIMES).chain([known.serial]);
    let mut from = before.serial;
    for serial in connections {
        bench.driver.table().detached().moved(
            "alice",
            from,
            ConnectionId {
                epoch: bench.epoch,
                serial,
            },
            u64::MAX,
        );
        from = serial;
    }
    fanout::enter(&bench.deliveries.sockets, vec![message], whom).await;
    assert_eq!(known.heard().await, (1, "a".into()));
}

#[tokio::test]
async fn messages_from_senders_that_did_not_know_the_new_gateway_are_replayed_there() {
    let bench = Bench::with_itself(|_| {}).await;
    let (known, _) = bench.come("topics=room").await;
    let (missed, ()) = tokio::join!(
        bench.hand_over(&known, "gw-2", 1, 9),
        bench.push_to_topic("room", "a")
    );
    assert!(
        missed.complete && missed.tails.len() == 1 && missed.tails[0].id() == "a",
        "{missed:?}"
    );
}

/// One gateway plays both parts: its clients seem to continue at another gateway with its own name.
#[tokio::test]
async fn a_client_that_missed_a_late_broadcast_starts_without_replay() {
    let bench = Bench::with_itself(|_| {}).await;
    for (what, resolved, topic, is_lost) in [
        ("its sender knew where the client is", 100, "room", false),
        ("it is for others", 99, "elsewhere", false),
        ("it was sent again by somebody who knew", 99, "twice", false),
        ("nobody sent it there", 99, "room", true),
    ] {
        let (before, _) = bench.come("topics=room").await;
        let mut known = bench.come_from_elsewhere("topics=there").await;
        assert!(
            bench
                .hand_over(&before, "gw-1", known.serial, 100)
                .await
                .complete
        );
        if topic == "twice" {
            // The message reached the new gateway before, and now also reaches the old one.
            let message = to_topic("room", what, Ack::None);
            assert!(bench.driver.table().late_broadcasts().note(&message, 100));
            let whom = Audience::new(
                &bench.deliveries.sockets,
                &message,
                Arc::default(),
                resolved,
            );
            fanout::enter(&bench.deliveries.sockets, vec![message], whom).await;
        } else {
            bench.push_knowing(resolved, topic, what, Ack::None).await;
        }
        if !is_lost {
            bench.say(&known, "next").await;
            assert_eq!(known.heard().await, (1, "next".into()), "{what}");
            continue;
        }
        let goodbye = known.client.expect_end(4201).await;
        assert_eq!(
            (&goodbye["reconnect"], &goodbye["after_ms"]),
            (&true.into(), &0.into()),
            "{what}"
        );
        let (known, welcome) = bench.come(&format!("resume={}", known.token)).await;
        assert_eq!(welcome["resumed"], false, "{what}");
        assert_eq!(
            bench
                .driver
                .table()
                .subscriptions()
                .of_connection(known.serial),
            [Arc::<str>::from("there")]
        );
        // The client has started without replay, so further late messages do not close it again.
        bench.push_knowing(99, "room", "later", Ack::None).await;
        let mut known = known;
        known.client.expect_silence().await;
    }
}

#[tokio::test]
async fn a_late_broadcast_that_may_not_wait_is_no_silent_loss_either() {
    let bench = Bench::with_itself(|_| {}).await;
    let (before, _) = bench.come("topics=room").await;
    let mut known = bench.come_from_elsewhere("topics=there").await;
    assert!(
        bench
            .hand_over(&before, "gw-1", known.serial, 100)
            .await
            .complete
    );
    let mut message = to_topic("room", "now or never", Ack::None);
    Arc::make_mut(&mut message).keep_ms = 0;
    let late = Delivery {
        message,
        to: Recipients::Broadcast(Arc::default()),
        resolved: 99,
        granted: 0,
    };
    bench.result(late).await;
    known.client.expect_end(4201).await;
}

/// The client is detached or has moved again when its gateway hears of the message.
#[tokio::test]
async fn a_client_that_missed_a_late_broadcast_is_found_after_further_moves() {
    let bench = Bench::with_itself(|_| {}).await;
    for returns in [false, true] {
        let (before, _) = bench.come("topics=room").await;
        let mut known = bench.come_from_elsewhere("").await;
        assert!(
            bench
                .hand_over(&before, "gw-1", known.serial, 100)
                .await
                .complete
        );
        if returns {
            let welcome;
            (known, welcome) = bench.come(&format!("resume={}", known.token)).await;
            assert_eq!(welcome["resumed"], true);
        } else {
            drop(std::mem::replace(
                &mut known.client,
                RawClient::open(bench.address, "/ws?user=bob").await,
            ));
            bench.held(1).await;
        }
        bench
            .push_knowing(
                99,
                "room",
                &format!("late for who returns: {returns}"),
                Ack::None,
            )
            .await;
        if returns {
            known.client.expect_end(4201).await;
        }
        let looked = tokio::time::timeout(patience(), async {
            loop {
                let handle = bench.driver.table().detached().get(known.serial);
                if handle.is_some_and(|handle| handle.has_gap()) {
                    return;
                }
                tokio::task::yield_now().await;
            }
        });
        looked.await.expect("the gateway hears of it");
        assert_eq!(
            bench.come(&format!("resume={}", known.token)).await.1["resumed"],
            false
        );
    }
}

#[tokio::test]
async fn a_client_starts_without_replay_if_its_gateway_had_no_session() {
    let bench = Bench::with_itself(|_| {}).await;
    let renew = async |attempt: u64, before: u64| {
        bench.world.end_session(before);
        let epoch = bench.world.open_session(attempt);
        bench.lease(epoch);
        bench
            .driver
            .replica()
            .load_gateway(epoch, "gw-1", "ws://gw-1/ws");
        epoch
    };
    let (known, _) = bench.come("topics=room").await;
    drop(known.client);
    bench.held(0).await;
    let epoch = renew(2, bench.epoch).await;
    assert_eq!(
        bench.come(&format!("resume={}", known.token)).await.1["resumed"],
        false,
        "the client was detached"
    );

    let (mut known, _) = bench.come("topics=room").await;
    let epoch = renew(3, epoch).await;
    assert_eq!(known.client.expect("rebound").await["epoch"], epoch);
    let (mut known, welcome) = bench.come(&format!("resume={}", known.token)).await;
    assert_eq!(
        welcome["resumed"], false,
        "the client may not know of the new session"
    );
    renew(4, epoch).await;
    known.client.expect("rebound").await;
    bench.push_to_topic("room", "a").await;
    assert_eq!(known.heard().await, (1, "a".into()));
    assert_eq!(
        bench.come(&format!("resume={}&seq=1", known.token)).await.1["resumed"],
        true,
        "the client has received more since then"
    );
}

/// A client reconnects again and again while messages are sent to its topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_reconnects_often_misses_no_message_of_its_topic() {
    /// Maximum number of messages by which the client lags. The replay buffer must be able to hold
    /// them.
    const LAG_MAX: usize = 100;
    let bench = Bench::with_itself(|_| {}).await;
    // With this many subscribers, messages are often under way while the client connects or
    // disconnects.
    let mut others = Vec::new();
    for user in 0..100 {
        others.push(RawClient::open(bench.address, &format!("/ws?user={user}&topics=room")).await);
        others[user].expect("welcome").await;
    }
    let done = AtomicBool::new(false);
    let heard = AtomicUsize::new(0);
    let pushing = async {
        for n in 1.. {
            while n > heard.load(Ordering::Relaxed) + LAG_MAX && !done.load(Ordering::Relaxed) {
                tokio::task::yield_now().await;
            }
            bench
                .push_to_many(
                    "room",
                    &n.to_string(),
                    if n % 3 == 0 { Ack::None } else { Ack::Written },
                )
                .await;
            if done.load(Ordering::Relaxed) {
                return;
            }
        }
    };
    let coming_and_going = async {
        let (mut known, _) = bench.come("topics=room").await;
        let mut seq = 0;
        let mut last = None;
        for turn in 0..effort(60, 300) {
            for _ in 0..turn % 7 {
                let (got, id) = known.heard().await;
                let n: usize = id.parse().unwrap();
                assert!(
                    last.is_none_or(|last| n == last + 1),
                    "{n} follows {last:?} after {turn} returns"
                );
                seq = got;
                last = Some(n);
                heard.store(n, Ordering::Relaxed);
            }
            let ConnectedClient { client, token, .. } = known;
            // In some turns the client is back before the gateway notices that it left.
            let former = (turn % 20 == 0).then_some(client);
            let welcome;
            (known, welcome) = bench
                .come(&format!("topics=room&resume={token}&seq={seq}"))
                .await;
            assert_eq!(welcome["resumed"], true, "after {turn} returns");
            drop(former);
        }
        done.store(true, Ordering::Relaxed);
    };
    tokio::join!(pushing, coming_and_going);
}

#[tokio::test]
async fn connected_clients_leave_half_of_the_budget_to_detached_ones() {
    const BUDGET: i64 = 80_000;
    let bench =
        Bench::with_itself(|settings| settings.clients.resume_bytes_in_all_max = BUDGET as usize)
            .await;
    let (mut listens, _) = bench.come("topics=room").await;
    for n in 0..1000 {
        bench.push_to_topic("room", &n.to_string()).await;
        listens.heard().await;
    }
    let used = || bench.driver.peers.connection_context.replay_bytes();
    assert!(
        (BUDGET / 8..BUDGET / 2 + 100).contains(&used()),
        "{}",
        used()
    );
    listens.client.say(r#"{"type":"ack","seq":1000}"#).await;
    listens
        .client
        .say(r#"{"type":"unsubscribe","id":1,"topics":["room"]}"#)
        .await;
    listens.client.expect("ok").await;
    assert_eq!(used(), 0, "the last receiver frees a broadcast");
}
