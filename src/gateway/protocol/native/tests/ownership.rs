//! Tests of exclusive connections: takeovers, pending clients, and fencing without a lease.

use switchboard_directory::{Ban, Command, Disconnect, OpOutcome, Release, Whom};
use switchboard_wire::peer::{Ack, Payload, TargetStatus};

use super::*;
use crate::{Handover, Per};

const NEWEST: Policy = Policy::NewestWins {
    per: Per::User,
    handover: Handover::Wait,
};

async fn exclusive() -> Bench {
    Bench::start(|settings| settings.policy = NEWEST).await
}

fn message(data: &str, ack: Ack) -> Arc<Message> {
    let data = Payload::Json(data.to_owned().into());
    Arc::new(Message {
        id: "m".into(),
        data,
        ack,
        timeout_ms: 300,
        ..Message::default()
    })
}

impl Bench {
    async fn push(&self, serial: u64, data: &str, ack: Ack) -> TargetStatus {
        let targets = vec![switchboard_directory::ConnectionId {
            epoch: *self.session.borrow().as_ref().unwrap(),
            serial,
        }];
        self.deliver(Delivery {
            message: message(data, ack),
            to: Recipients::Connections(targets.into()),
            resolved: 0,
            granted: 0,
        })
        .await[0]
    }

    /// Ends the lease by the gateway's own clock, as after a stall.
    pub(super) fn expire(&self) {
        self.driver.peers.lease.hold(self.epoch, clock::boottime());
    }

    /// Extends the lease by a late renewal.
    pub(super) fn confirm(&self) {
        assert!(
            self.driver
                .peers
                .lease
                .extend(clock::boottime() + Duration::from_secs(3600))
        );
        self.driver.table().wake_all();
    }

    fn owner(&self, user: &str) -> Option<u64> {
        self.world.read(|directory| {
            let owners = directory.connections_of(user);
            assert!(owners.len() <= 1, "{owners:?}");
            owners.first().map(|owner| owner.id.serial)
        })
    }
}

#[tokio::test]
async fn a_newcomer_is_welcomed_when_the_other_has_stopped() {
    let bench = exclusive().await;
    let (mut first, _) = bench.welcomed("alice").await;
    let mut second = RawClient::open(bench.address, "/ws?user=alice&device=tv").await;
    let goodbye = first.expect_end(4004).await;
    assert_eq!(
        (&goodbye["reason"], &goodbye["reconnect"]),
        (&"superseded".into(), &false.into())
    );
    assert_eq!(
        bench.owner("alice"),
        Some(2),
        "it was unregistered before it was told"
    );
    let welcome = second.expect("welcome").await;
    assert_eq!(welcome["connection"], format!("c-{}-2", bench.epoch));
    assert_eq!(bench.push(1, "1", Ack::Written).await, TargetStatus::Gone);
    assert_eq!(
        bench.push(2, "1", Ack::Written).await,
        TargetStatus::Written
    );
    assert_eq!(second.expect("push").await["granted"], welcome["granted"]);
    assert_eq!(bench.driver.peers.connection_context.pending(), 0);
}

#[tokio::test]
async fn a_pending_client_is_welcomed_after_the_release_even_if_the_watch_has_a_gap() {
    let bench = exclusive().await;
    let elsewhere = bench.world.open_session_of("gw-2", 1);
    for (serial, user) in [(1, "alice"), (2, "bob"), (3, "carol"), (4, "dave")] {
        bench
            .world
            .register_elsewhere(elsewhere, serial, user, NEWEST);
    }
    let mut alice = RawClient::open(bench.address, "/ws?user=alice").await;
    let mut bob = RawClient::open(bench.address, "/ws?user=bob").await;
    let mut carol = RawClient::open(bench.address, "/ws?user=carol").await;
    let _dave = RawClient::open(bench.address, "/ws?user=dave").await;
    bench.pending(4).await;
    alice.expect_silence().await;
    bench.world.unregister_elsewhere(elsewhere, 1);
    assert_eq!(alice.expect("welcome").await["user"], "alice");
    // The watch fails now and continues after a gap.
    bench.world.watched_by(None);
    bench.world.unregister_elsewhere(elsewhere, 2);
    bench
        .world
        .register_elsewhere(elsewhere, 5, "carol", NEWEST);
    bench.event_handler.note_watch_gap();
    carol.expect_end(4004).await;
    assert_eq!(bob.expect("welcome").await["user"], "bob");
    alice.expect_silence().await;
    assert_eq!(
        bench.driver.peers.connection_context.pending(),
        1,
        "dave waits as before"
    );
}

impl Bench {
    /// Waits until this number of clients is pending.
    async fn pending(&self, count: usize) {
        let reached = tokio::time::timeout(patience(), async {
            while self.driver.peers.connection_context.pending() != count {
                tokio::task::yield_now().await;
            }
        });
        reached.await.expect("the clients are pending");
    }
}

#[tokio::test]
async fn a_pending_client_ends_when_it_is_superseded_or_leaves_or_waits_too_long() {
    let bench = Bench::start(|settings| {
        settings.policy = NEWEST;
        settings.lease = Duration::from_millis(1500);
        settings.registrar.pending_slack = Duration::from_millis(500);
    })
    .await;
    let elsewhere = bench.world.open_session_of("gw-2", 1);
    bench
        .world
        .register_elsewhere(elsewhere, 1, "alice", NEWEST);
    let mut first = RawClient::open(bench.address, "/ws?user=alice").await;
    bench.pending(1).await;
    let leaving = RawClient::open(bench.address, "/ws?user=alice").await;
    first.expect_end(4004).await;
    drop(leaving);
    bench.pending(0).await;
    let mut patient = RawClient::open(bench.address, "/ws?user=alice").await;
    let goodbye = patient.expect_end(4100).await;
    assert_eq!(goodbye["reconnect"], true);
    bench.world.unregister_elsewhere(elsewhere, 1);
    assert_eq!(
        bench.owner("alice"),
        None,
        "a client that stopped waiting gets no grant"
    );
}

#[tokio::test]
async fn newcomers_that_wait_are_limited() {
    let bench = Bench::start(|settings| {
        settings.policy = NEWEST;
        settings.registrar.pending_max = 1;
    })
    .await;
    let elsewhere = bench.world.open_session_of("gw-2", 1);
    bench
        .world
        .register_elsewhere(elsewhere, 1, "alice", NEWEST);
    bench.world.register_elsewhere(elsewhere, 2, "bob", NEWEST);
    let _waits = RawClient::open(bench.address, "/ws?user=alice").await;
    bench.pending(1).await;
    let mut one_too_many = RawClient::open(bench.address, "/ws?user=bob").await;
    one_too_many.expect_end(4100).await;
}

#[tokio::test]
async fn a_newcomer_is_refused_without_information_about_the_owner() {
    let bench =
        Bench::start(|settings| settings.policy = Policy::OldestWins { per: Per::Device }).await;
    let (mut first, _) = bench.welcomed("alice").await;
    let mut second = RawClient::open(bench.address, "/ws?user=alice&device=web").await;
    let Some((PING, ping)) = first.frame().await else {
        panic!("the owner is pinged")
    };
    first.send(PONG, &ping).await;
    let goodbye = second.expect_end(4004).await;
    let message = goodbye["message"].as_str().unwrap();
    assert!(
        message.contains("policy") && !message.contains("gw-1") && !message.contains("c-"),
        "{message}"
    );
    let mut other = RawClient::open(bench.address, "/ws?user=alice&device=tv").await;
    other.expect("welcome").await;
}

#[tokio::test]
async fn a_requested_close_has_the_given_code_and_reason_and_counts_as_handled() {
    let bench = Bench::start(|_| {}).await;
    let (mut alice, serial) = bench.welcomed("alice").await;
    let id = switchboard_directory::ConnectionId {
        epoch: bench.epoch,
        serial,
    };
    let release = Release {
        code: 4500,
        reason: Some("moved".into()),
    };
    bench.world.apply(Command::Disconnect(Disconnect {
        whom: Whom::Connection(id),
        release: release.clone(),
    }));
    let goodbye = alice.expect_end(4500).await;
    assert_eq!(
        (&goodbye["reason"], &goodbye["reconnect"]),
        (&"moved".into(), &true.into())
    );
    bench.held(0).await;

    // The watch does not report this request, but the answer to a renewal does.
    let (mut bob, serial) = bench.welcomed("bob").await;
    let id = switchboard_directory::ConnectionId {
        epoch: bench.epoch,
        serial,
    };
    let release = Release {
        code: 4003,
        ..release
    };
    bench
        .event_handler
        .asked(bench.epoch, 90, &[(id, release.clone())]);
    assert_eq!(bob.expect_end(4003).await["reason"], "moved");
    assert_eq!(bench.event_handler.handled(), 90);
    bench.event_handler.asked(bench.epoch, 95, &[]);
    bench.event_handler.asked(bench.epoch, 93, &[]);
    assert_eq!(
        bench.event_handler.handled(),
        95,
        "answers may overtake each other"
    );

    let ban = Ban {
        until_ms: None,
        reason: Some("spam".into()),
    };
    bench.world.apply(Command::Ban {
        user: "eve".into(),
        ban,
    });
    let mut eve = RawClient::open(bench.address, "/ws?user=eve").await;
    assert_eq!(eve.expect_end(4003).await["reason"], "spam");
}

#[tokio::test]
async fn a_connection_that_only_the_directory_has_is_unregistered_when_it_is_to_be_released() {
    let bench = exclusive().await;
    let OpOutcome::Registered { .. } =
        bench
            .world
            .register_elsewhere(bench.epoch, 700, "ghost", NEWEST)
    else {
        panic!("the user has no other connection")
    };
    let id = switchboard_directory::ConnectionId {
        epoch: bench.epoch,
        serial: 700,
    };
    bench
        .event_handler
        .asked(bench.epoch, 9, &[(id, Release::superseded())]);
    bench.held(0).await;
}

#[tokio::test]
async fn past_the_deadline_nothing_is_written_or_passed_on_and_then_it_goes_on() {
    let bench = exclusive().await;
    let (mut alice, serial) = bench.welcomed("alice").await;
    let asked = tokio::time::timeout(patience(), bench.push(serial, "1", Ack::Client));
    let (_, status) = tokio::join!(
        async {
            assert_eq!(alice.expect("push").await["data"], 1);
            bench.expire();
            alice.say(r#"{"type":"ack","seq":1}"#).await;
            alice.say(r#"{"type":"what","id":1}"#).await;
            alice.send(PING, b"still there?").await;
        },
        asked
    );
    assert_eq!(
        status.unwrap(),
        TargetStatus::Timeout,
        "an acknowledgement is not passed on"
    );
    assert_eq!(
        bench.push(serial, "2", Ack::Written).await,
        TargetStatus::Fenced
    );
    alice.expect_silence().await;
    bench.confirm();
    assert_eq!(alice.expect("error").await["re"], 1);
    assert_eq!(alice.frame().await, Some((PONG, b"still there?".to_vec())));
    assert_eq!(
        bench.push(serial, "3", Ack::Written).await,
        TargetStatus::Written
    );
    assert_eq!(alice.expect("push").await["data"], 3);
}

#[tokio::test]
async fn without_a_lease_a_client_waits_for_a_while_and_is_then_refused() {
    let bench = Bench::start(|settings| {
        settings.policy = NEWEST;
        settings.clients.lease_wait = Duration::from_secs(1);
        settings.clients.lease_waiters_max = 1;
    })
    .await;
    bench.expire();
    let first = tokio::spawn(RawClient::ask(bench.address, "/ws?user=alice", ""));
    let refused = |head: &str| {
        head.starts_with("HTTP/1.1 503 ") && head.to_ascii_lowercase().contains("retry-after")
    };
    let (_, head) = first.await.unwrap();
    assert!(refused(&head), "it waited in vain: {head}");

    let waits = tokio::spawn(RawClient::ask(bench.address, "/ws?user=alice", ""));
    while bench.driver.admission.lease_waiters() == 0 {
        tokio::task::yield_now().await;
    }
    let (_, head) = RawClient::ask(bench.address, "/ws?user=bob", "").await;
    assert!(
        refused(&head) && !waits.is_finished(),
        "no place among those who wait: {head}"
    );
    bench.confirm();
    let (mut alice, head) = waits.await.unwrap();
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    alice.expect("welcome").await;
}

#[tokio::test]
async fn shared_connections_are_served_without_a_lease() {
    let bench = Bench::start(|_| {}).await;
    let (mut alice, serial) = bench.welcomed("alice").await;
    bench.expire();
    assert_eq!(
        bench.push(serial, "1", Ack::Written).await,
        TargetStatus::Written
    );
    assert_eq!(alice.expect("push").await["data"], 1);
}

/// Fills the socket of a client that does not read. The rest of the queue waits. Returns the number
/// of messages that were written.
async fn clogged(bench: &Bench, serial: u64) -> usize {
    let data = format!("\"{}\"", "x".repeat(200 << 10));
    let mut written = 0;
    while bench.push(serial, &data, Ack::Written).await == TargetStatus::Written {
        written += 1;
    }
    written
}

#[tokio::test]
async fn queued_messages_are_written_when_the_lease_is_valid_again() {
    let bench = exclusive().await;
    let (mut alice, serial) = bench.welcomed("alice").await;
    let written = clogged(&bench, serial).await;
    bench.expire();
    let (before, _) = alice.drain().await;
    bench.confirm();
    let (after, ended) = alice.drain().await;
    assert!(!after.is_empty() && !ended);
    let whole = [before, after].concat();
    let frames = whole
        .windows(12)
        .filter(|window| window == b"\"type\":\"push")
        .count();
    assert_eq!(frames, written + 1, "the torn frame is completed");
}

#[tokio::test]
async fn messages_for_a_client_that_lost_its_ownership_are_never_written() {
    let bench = exclusive().await;
    let (mut alice, serial) = bench.welcomed("alice").await;
    let written = clogged(&bench, serial).await;
    let (mut bob, _) = bench.welcomed("bob").await;
    let (mut carol, kept) = bench.welcomed("carol").await;
    // The gateway stalls, and another one takes over its clients.
    bench.expire();
    bench.world.end_session(bench.epoch);
    let elsewhere = bench.world.open_session_of("gw-2", 1);
    for (serial, user) in [(1, "alice"), (2, "bob")] {
        let outcome = bench
            .world
            .register_elsewhere(elsewhere, serial, user, NEWEST);
        assert!(
            matches!(outcome, OpOutcome::Registered { .. }),
            "{outcome:?}"
        );
    }
    let (before, _) = alice.drain().await;
    assert!(
        before.len() < (written + 1) * (200 << 10),
        "{written} were written, and a part of the next"
    );
    let epoch = bench.world.open_session(2);
    bench.lease(epoch);
    bob.expect_end(4004).await;
    let (after, ended) = alice.drain().await;
    let torn = String::from_utf8_lossy(&after);
    assert!(
        ended && !torn.contains('x') && !torn.contains("push"),
        "{} bytes",
        after.len()
    );
    // A client that still owns its place continues.
    assert_eq!(
        carol.expect("rebound").await["connection"],
        format!("c-{epoch}-{kept}")
    );
    assert_eq!(
        bench.push(kept, "1", Ack::Written).await,
        TargetStatus::Written
    );
    assert_eq!(carol.expect("push").await["data"], 1);
    assert_eq!(
        (bench.owner("alice"), bench.owner("bob")),
        (Some(1), Some(2))
    );
}
