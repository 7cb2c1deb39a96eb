//! Tests of the outbox: limits, order, tickets and resumes.

use std::time::Duration;

use switchboard_wire::recovery::Missed;

use switchboard_wire::delivery::{Message, Payload};

use super::*;
use crate::delivery_results::PendingResults;
use crate::protocol::native::json_frames::add_push;
use crate::transport::Transport;
use crate::transport::websocket::WebSocket;

const LIMITS: BufferLimits = BufferLimits {
    messages: 3,
    bytes: 1000,
};
const REPLAY: BufferLimits = BufferLimits {
    messages: 4,
    bytes: 1000,
};

impl Outbox {
    /// Takes due output in our own protocol.
    fn take(&mut self, bytes_max: usize, limits: BufferLimits) -> Burst {
        self.take_as(
            bytes_max,
            limits,
            WebSocket::<tokio::io::Empty>::FRAMING,
            add_push,
        )
    }

    fn add(
        &mut self,
        epoch: Epoch,
        tail: &Arc<PushTail>,
        ticket: Option<AckTicket>,
        limits: BufferLimits,
    ) -> EnqueueOutcome {
        self.push(
            epoch,
            PushContent {
                tail,
                publication: None,
            },
            ticket,
            limits,
        )
    }
}

fn tail(payload: &str) -> Arc<PushTail> {
    Arc::new(PushTail::of(&Message {
        id: "m-1".into(),
        data: Payload::Json(payload.to_owned().into()),
        ..Message::default()
    }))
}

fn granted_in(epoch: Epoch) -> Outbox {
    let mut outbox = Outbox::default();
    outbox.set_registering(epoch);
    outbox.set_granted(
        ConnectionGrant {
            epoch,
            granted: epoch + 1,
        },
        epoch + 1,
    );
    assert!(
        outbox
            .take(1 << 20, REPLAY)
            .grant_notice
            .is_some_and(|notice| notice.is_welcome())
    );
    outbox
}

/// Sequence numbers of the pushes in a burst.
fn seqs(burst: &Burst) -> Vec<u64> {
    let text = burst.frames.as_text();
    let numbers = text
        .split("\"seq\":")
        .skip(1)
        .map(|rest| rest.split(',').next().unwrap().parse().unwrap());
    numbers.collect()
}

#[test]
fn a_push_between_commit_and_welcome_leaves_after_the_welcome() {
    let mut outbox = Outbox::default();
    assert_eq!(
        outbox.add(5, &tail("1"), None, LIMITS),
        EnqueueOutcome::Gone,
        "no registration is under way"
    );
    outbox.set_registering(5);
    assert_eq!(
        outbox.add(5, &tail("1"), None, LIMITS),
        EnqueueOutcome::Queued
    );
    assert!(
        outbox.take(1 << 20, REPLAY).sent.is_empty() && !outbox.has_more(),
        "nothing is due before the grant"
    );
    outbox.set_granted(
        ConnectionGrant {
            epoch: 5,
            granted: 9,
        },
        9,
    );
    let burst = outbox.take(1 << 20, REPLAY);
    assert_eq!(
        (
            burst.grant_notice.map(|notice| notice.is_welcome()),
            seqs(&burst)
        ),
        (Some(true), vec![1])
    );
}

#[test]
fn a_push_for_a_new_session_waits_for_its_grant() {
    let mut outbox = granted_in(5);
    outbox.set_registering(8);
    assert_eq!(
        outbox.add(5, &tail("1"), None, LIMITS),
        EnqueueOutcome::Queued,
        "its old id still works"
    );
    assert_eq!(
        outbox.add(8, &tail("2"), None, LIMITS),
        EnqueueOutcome::Queued
    );
    assert_eq!(seqs(&outbox.take(1 << 20, REPLAY)), [1]);
    assert!(!outbox.has_more(), "nothing is due before the grant");
    outbox.set_granted(
        ConnectionGrant {
            epoch: 8,
            granted: 12,
        },
        12,
    );
    assert_eq!(
        outbox.add(5, &tail("3"), None, LIMITS),
        EnqueueOutcome::Gone
    );
    let burst = outbox.take(1 << 20, REPLAY);
    assert_eq!(
        (
            burst.grant_notice.map(|notice| notice.is_welcome()),
            seqs(&burst)
        ),
        (Some(false), vec![2])
    );
}

#[test]
fn capacity_is_freed_when_a_message_is_written_and_not_when_it_is_taken() {
    let mut outbox = granted_in(5);
    for _ in 0..3 {
        assert_eq!(
            outbox.add(5, &tail("1"), None, LIMITS),
            EnqueueOutcome::Queued
        );
    }
    let burst = outbox.take(1 << 20, REPLAY);
    assert_eq!(
        outbox.add(5, &tail("1"), None, LIMITS),
        EnqueueOutcome::Full
    );
    outbox.written(burst.sent, 10);
    assert_eq!(outbox.bytes(), 0);
    assert_eq!(
        outbox.add(5, &tail(&"1".repeat(2000)), None, LIMITS),
        EnqueueOutcome::Queued,
        "one of any size fits"
    );
    assert_eq!(
        outbox.add(5, &tail("1"), None, LIMITS),
        EnqueueOutcome::Full
    );
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_acknowledgement_has_its_moment() {
    let answers = PendingResults::new(4);
    let mut outbox = granted_in(5);
    let wide = BufferLimits {
        messages: 10,
        bytes: 10_000,
    };
    for (target, ack) in [Ack::Written, Ack::Client, Ack::Client, Ack::Written]
        .into_iter()
        .enumerate()
    {
        assert_eq!(
            outbox.add(
                5,
                &tail("1"),
                Some(answers.ticket(target).with_ack(ack)),
                wide
            ),
            EnqueueOutcome::Queued
        );
    }
    let burst = outbox.take(3 * (MESSAGE_OVERHEAD + 20), REPLAY);
    assert_eq!(seqs(&burst), [1, 2, 3]);
    outbox.written(burst.sent, 10);
    outbox.acked(&Acknowledgement {
        seq: 2,
        ..Acknowledgement::default()
    });
    outbox.stop(None, REPLAY);
    let got = answers.wait(Duration::from_secs(1)).await;
    assert_eq!(
        got,
        [
            TargetStatus::Written,
            TargetStatus::Acked,
            TargetStatus::Timeout,
            TargetStatus::Gone
        ]
    );
}

#[test]
fn a_grant_is_announced_once_and_only_for_the_expected_session() {
    let mut outbox = Outbox::default();
    outbox.set_registering(5);
    outbox.set_pending(5, 100);
    outbox.set_pending(5, 200);
    assert_eq!(outbox.pending_ms(), Some(100));
    outbox.set_granted(
        ConnectionGrant {
            epoch: 4,
            granted: 8,
        },
        8,
    );
    assert_eq!(
        (outbox.grant(), outbox.pending_ms()),
        (None, Some(100)),
        "of another session"
    );
    let grant = ConnectionGrant {
        epoch: 5,
        granted: 9,
    };
    outbox.set_granted(grant, 9);
    assert!(
        outbox
            .take(1, REPLAY)
            .grant_notice
            .is_some_and(|notice| notice.is_welcome())
    );
    outbox.set_granted(grant, 9);
    outbox.set_pending(5, 300);
    assert_eq!(
        (outbox.take(1, REPLAY).grant_notice, outbox.pending_ms()),
        (None, None)
    );
}

#[test]
fn only_a_reason_that_stops_at_once_replaces_an_earlier_one() {
    let mut outbox = granted_in(5);
    for (code, counts) in [
        (CloseCode::Drain, CloseCode::Drain),
        (CloseCode::NoPong, CloseCode::Drain),
        (CloseCode::Superseded, CloseCode::Superseded),
        (CloseCode::Kicked, CloseCode::Superseded),
    ] {
        outbox.close(code.into());
        assert_eq!(
            outbox.close_reason().map(|reason| reason.code),
            Some(counts)
        );
    }
}

#[test]
fn the_first_close_reason_counts_and_no_message_enters_or_leaves_afterwards() {
    for code in [CloseCode::Drain, CloseCode::Superseded, CloseCode::Kicked] {
        let mut outbox = granted_in(5);
        outbox.add(5, &tail("1"), None, LIMITS);
        outbox.close(code.into());
        outbox.close(CloseCode::NoPong.into());
        assert_eq!(
            outbox.add(5, &tail("1"), None, LIMITS),
            EnqueueOutcome::Gone
        );
        let burst = outbox.take(1 << 20, REPLAY);
        assert_eq!(
            (
                burst.close_reason.map(|reason| reason.code),
                burst.sent.messages
            ),
            (Some(code), 0)
        );
    }
}

#[test]
fn a_close_ends_a_stall_and_its_reason_outlives_the_socket() {
    let mut outbox = granted_in(5);
    outbox.set_stalled(true);
    assert!(outbox.is_stalled() && !outbox.is_ending());
    outbox.close(CloseCode::Kicked.into());
    assert!(!outbox.is_stalled() && outbox.is_ending());
    outbox.set_stalled(false);
    outbox.stop(Some(100), REPLAY);
    outbox.stop(None, REPLAY);
    assert!(outbox.is_stopped() && !outbox.may_resume());
    assert_eq!(
        outbox.close_reason().map(|reason| reason.code),
        Some(CloseCode::Kicked)
    );
}

#[test]
fn a_drained_client_is_served_and_gets_one_goodbye() {
    let mut outbox = granted_in(5);
    assert!(
        outbox.drain(CloseCode::Drain.into(), 0..100)
            && !outbox.drain(CloseCode::Drain.into(), 0..200)
    );
    assert_eq!(
        outbox.add(5, &tail("1"), None, LIMITS),
        EnqueueOutcome::Queued
    );
    let burst = outbox.take(1 << 20, REPLAY);
    assert_eq!(
        (burst.goodbye.map(|reason| reason.code), burst.sent.messages),
        (Some(CloseCode::Drain), 1)
    );
    assert_eq!(outbox.take(1 << 20, REPLAY).goodbye, None);
    outbox.close(CloseCode::Drain.into());
    assert!(
        outbox
            .close_reason()
            .is_some_and(CloseReason::is_goodbye_sent)
    );
    outbox.stop(None, REPLAY);
    assert_eq!(
        outbox.drain_close_ms(),
        Some(100),
        "watchers learn of the drain"
    );
}

fn named(id: &str) -> Arc<PushTail> {
    Arc::new(PushTail::of(&Message {
        id: id.into(),
        data: Payload::Json("1".into()),
        ..Message::default()
    }))
}

/// Ids that a client gets if it continues where it was; `None` if it starts over.
fn ids(missed: &Missed) -> Option<Vec<String>> {
    missed.complete.then(|| {
        missed
            .tails
            .iter()
            .map(|tail| tail.id().to_owned())
            .collect()
    })
}

#[test]
fn a_returning_client_gets_missed_messages_once() {
    let wide = BufferLimits {
        messages: 10,
        bytes: 10_000,
    };
    let answers = PendingResults::new(1);
    let mut outbox = granted_in(5);
    for id in ["a", "b"] {
        outbox.add(5, &named(id), None, wide);
    }
    let burst = outbox.take(1 << 20, wide);
    outbox.written(burst.sent, 10);
    // Only `d` has a ticket. It was not written, so its sender tries elsewhere.
    outbox.add(5, &named("c"), None, wide);
    outbox.add(
        5,
        &named("d"),
        Some(answers.ticket(0).with_ack(Ack::Written)),
        wide,
    );
    let burst = outbox.take(1 << 20, wide);
    assert_eq!(seqs(&burst), [3, 4]);
    outbox.close(CloseCode::NoPong.into());
    outbox.unsent(burst.sent);
    assert!(
        outbox.store(&named("e"), 100, wide),
        "its socket is about to be closed"
    );
    outbox.stop(Some(100), wide);
    assert!(outbox.store(&named("f"), 100, wide));
    assert_eq!(
        ids(&outbox.hand_over(1, 0)),
        Some(["b", "c", "e", "f"].map(String::from).to_vec())
    );
    assert_eq!(outbox.hand_over(1, 0), Missed::default());
    assert!(!outbox.store(&named("g"), 100, wide));
    assert_eq!((outbox.bytes(), outbox.replay_bytes()), (0, 0));
}

#[test]
fn broadcasts_wait_for_a_detached_client_also_with_a_ticket() {
    let wide = BufferLimits {
        messages: 10,
        bytes: 10_000,
    };
    let answers = PendingResults::new(2);
    let shared = |id: &str| Arc::new(PushTail::clone(&named(id)).shared(0));
    let narrow = BufferLimits {
        messages: 2,
        bytes: 10_000,
    };
    for (room, missed) in [
        (wide, Some(["a", "b", "c"].map(String::from).to_vec())),
        (narrow, None),
    ] {
        let mut outbox = granted_in(5);
        outbox.add(
            5,
            &shared("a"),
            Some(answers.ticket(0).with_ack(Ack::Written)),
            wide,
        );
        let burst = outbox.take(1 << 20, wide);
        outbox.add(
            5,
            &shared("b"),
            Some(answers.ticket(1).with_ack(Ack::Written)),
            wide,
        );
        outbox.close(CloseCode::NoPong.into());
        outbox.unsent(burst.sent);
        outbox.stop(Some(100), room);
        assert_eq!(
            outbox.store_broadcast(&shared("c"), 100, room),
            missed.is_some()
        );
        assert_eq!(ids(&outbox.hand_over(0, 0)), missed);
        assert!(!outbox.store_broadcast(&shared("d"), 100, room));
        assert_eq!((outbox.bytes(), outbox.replay_bytes()), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_was_taken_over_reports_its_last_burst_as_unknown() {
    let answers = PendingResults::new(2);
    let mut outbox = granted_in(5);
    outbox.add(
        5,
        &named("a"),
        Some(answers.ticket(0).with_ack(Ack::Written)),
        LIMITS,
    );
    let burst = outbox.take(1 << 20, REPLAY);
    outbox.add(
        5,
        &named("b"),
        Some(answers.ticket(1).with_ack(Ack::Written)),
        LIMITS,
    );
    outbox.close(CloseCode::Superseded.into());
    assert_eq!(ids(&outbox.hand_over(0, 0)), Some(vec!["a".into()]));
    outbox.unsent(burst.sent);
    outbox.stop(Some(100), REPLAY);
    assert_eq!(
        answers.wait(Duration::from_secs(1)).await,
        [TargetStatus::Timeout, TargetStatus::Gone]
    );
    assert_eq!((outbox.bytes(), outbox.replay_bytes()), (0, 0));
}

#[test]
fn pushes_wait_for_the_outcome_of_a_resume() {
    let wide = BufferLimits {
        messages: 10,
        bytes: 10_000,
    };
    let mut outbox = Outbox::default();
    outbox.await_resumption();
    outbox.set_registering(5);
    for id in ["x", "b", "y"] {
        outbox.add(5, &named(id), None, wide);
    }
    outbox.set_granted(
        ConnectionGrant {
            epoch: 5,
            granted: 6,
        },
        6,
    );
    let burst = outbox.take(1 << 20, wide);
    assert!(burst.grant_notice.is_some() && burst.sent.is_empty() && !outbox.has_more());
    outbox.resume(
        ResumePosition {
            seq: 41,
            ..ResumePosition::default()
        },
        Missed {
            tails: vec![named("a"), named("b")],
            ..Missed::default()
        },
    );
    let burst = outbox.take(1 << 20, wide);
    assert_eq!(seqs(&burst), [42, 43, 44, 45]);
    let order: Vec<_> = burst
        .frames
        .as_text()
        .split("\"id\":\"")
        .skip(1)
        .map(|rest| rest[..1].to_owned())
        .collect();
    assert_eq!(order, ["a", "b", "x", "y"]);
    outbox.written(burst.sent, 10);
    assert_eq!(outbox.bytes(), 0);
}

#[test]
fn a_pong_acknowledges_earlier_pushes() {
    let mut outbox = granted_in(5);
    outbox.add(5, &named("a"), None, LIMITS);
    outbox.ping(Pings {
        frame: true,
        control: false,
    });
    assert_eq!(seqs(&outbox.take(1 << 20, REPLAY)), [1]);
    outbox.add(5, &named("b"), None, LIMITS);
    assert_eq!(seqs(&outbox.take(1 << 20, REPLAY)), [2]);
    outbox.ponged();
    assert_eq!(ids(&outbox.hand_over(0, 0)), None);
    let mut outbox = granted_in(5);
    outbox.add(5, &named("a"), None, LIMITS);
    outbox.take(1 << 20, REPLAY);
    outbox.acked(&Acknowledgement {
        seq: 9,
        ..Acknowledgement::default()
    });
    outbox.add(5, &named("b"), None, LIMITS);
    outbox.take(1 << 20, REPLAY);
    assert!(outbox.replay_bytes() > 0);
    assert_eq!(ids(&outbox.hand_over(3, 0)), None, "more than was sent");
    assert_eq!(
        outbox.replay_bytes(),
        0,
        "a false claim frees the replay buffer"
    );
}

/// The client was elsewhere at revisions 10 to 19, and every sender knows from 20 on that it is
/// here.
#[test]
fn a_broadcast_comes_through_the_gateway_that_its_sender_knew() {
    let broadcast = |id: &str, resolved| Arc::new(PushTail::clone(&named(id)).shared(resolved));
    let mut outbox = Outbox::default();
    outbox.await_resumption();
    outbox.set_registering(5);
    outbox.set_granted(
        ConnectionGrant {
            epoch: 5,
            granted: 15,
        },
        15,
    );
    for (id, resolved) in [("a", 19), ("b", 15), ("c", 20)] {
        assert_eq!(
            outbox.add(5, &broadcast(id, resolved), None, LIMITS),
            EnqueueOutcome::Queued,
            "its resume is still under way"
        );
    }
    let missed = Missed {
        tails: vec![broadcast("a", 19)],
        ..Missed::default()
    };
    outbox.resume(
        ResumePosition {
            seq: 1,
            since: 10,
            known_at: 20,
        },
        missed,
    );
    let burst = outbox.take(1 << 20, REPLAY);
    assert_eq!(seqs(&burst), [2, 3], "a, which was replayed, and c");
    outbox.written(burst.sent, 10);
    assert_eq!(
        outbox.add(5, &broadcast("d", 19), None, LIMITS),
        EnqueueOutcome::Elsewhere,
        "it arrives at the old gateway"
    );
    assert_eq!(
        outbox.add(5, &broadcast("e", 20), None, LIMITS),
        EnqueueOutcome::Queued
    );
    assert_eq!(
        outbox.add(5, &named("f"), None, LIMITS),
        EnqueueOutcome::Queued,
        "it is for the client alone"
    );
    assert!(!outbox.is_ending());
    assert_eq!(
        outbox.add(5, &broadcast("g", 9), None, LIMITS),
        EnqueueOutcome::Elsewhere
    );
    assert!(
        outbox.is_ending(),
        "nobody can tell whether the client has it"
    );
    let missed = outbox.hand_over(3, 0);
    assert_eq!(
        (missed.complete, missed.since, missed.known_at),
        (false, 10, 20),
        "the next connection needs both revisions"
    );
}

#[test]
fn a_replayed_push_is_not_stored_a_second_time() {
    let mut outbox = granted_in(5);
    outbox.await_resumption();
    outbox.resume(
        ResumePosition::default(),
        Missed {
            tails: vec![named("a")],
            ..Missed::default()
        },
    );
    outbox.stop(Some(100), REPLAY);
    assert!(
        outbox.store_push(&named("a"), 100, REPLAY) && outbox.store_push(&named("b"), 100, REPLAY)
    );
    assert_eq!(
        outbox
            .hand_over(0, 0)
            .tails
            .iter()
            .map(|tail| tail.id())
            .collect::<Vec<_>>(),
        ["a", "b"]
    );
}

#[test]
fn a_replayed_broadcast_comes_once_even_over_several_resumes() {
    let broadcast = |id: &str| Arc::new(PushTail::clone(&named(id)).shared(30));
    let (late, mut missed) = (
        broadcast("late"),
        Missed {
            tails: vec![broadcast("late")],
            ..Missed::default()
        },
    );
    for seq in 1..4 {
        let mut outbox = granted_in(5);
        outbox.await_resumption();
        outbox.resume(
            ResumePosition {
                seq,
                since: 10,
                known_at: 20,
            },
            missed,
        );
        assert_eq!(
            outbox.take(1 << 20, REPLAY).sent.messages,
            usize::from(seq == 1)
        );
        outbox.stop(Some(100), REPLAY);
        assert!(
            !outbox.store_broadcast(&late, 100, REPLAY),
            "a second copy arrives while the client is detached"
        );
        missed = outbox.hand_over(seq + u64::from(seq == 1), 0);
        assert_eq!(
            (missed.complete, missed.tails.len(), missed.before.len()),
            (true, 0, 1)
        );
    }
}

#[test]
fn replayed_messages_that_were_not_sent_are_replayed_again() {
    let tails = || {
        ["a", "b", "c"]
            .map(|id| Arc::new(PushTail::clone(&named(id)).shared(30)))
            .to_vec()
    };
    let mut outbox = granted_in(5);
    outbox.await_resumption();
    outbox.resume(
        ResumePosition {
            seq: 1,
            since: 10,
            known_at: 20,
        },
        Missed {
            tails: tails(),
            ..Missed::default()
        },
    );
    assert_eq!(seqs(&outbox.take(1, REPLAY)), [2]);
    outbox.stop(Some(100), REPLAY);
    let missed = outbox.hand_over(2, 0);
    assert_eq!(
        (missed.complete, missed.tails),
        (true, tails()[1..].to_vec())
    );
}

#[tokio::test]
async fn a_push_whose_sender_has_stopped_waiting_stays_for_the_client() {
    let wide = BufferLimits {
        messages: 10,
        bytes: 10_000,
    };
    let answers = PendingResults::new(2);
    let mut outbox = granted_in(5);
    outbox.add(
        5,
        &named("a"),
        Some(answers.ticket(0).with_ack(Ack::Written)),
        wide,
    );
    let stalled = outbox.take(1 << 20, wide);
    outbox.add(
        5,
        &named("b"),
        Some(answers.ticket(1).with_ack(Ack::Written)),
        wide,
    );
    assert_eq!(
        answers.wait(Duration::ZERO).await,
        [TargetStatus::Timeout; 2]
    );
    outbox.close(CloseCode::NoPong.into());
    outbox.unsent(stalled.sent);
    outbox.stop(Some(100), wide);
    assert_eq!(
        ids(&outbox.hand_over(0, 0)),
        Some(["a", "b"].map(String::from).to_vec())
    );
}

#[test]
fn a_long_replay_makes_no_slow_consumer() {
    let mut outbox = granted_in(5);
    let tails = (0..10).map(|n| named(&n.to_string())).collect();
    outbox.resume(
        ResumePosition::default(),
        Missed {
            complete: true,
            tails,
            ..Missed::default()
        },
    );
    for _ in 0..2 {
        let outcomes = ["a", "b", "c", "d"].map(|id| outbox.add(5, &named(id), None, LIMITS));
        assert_eq!(
            outcomes.map(|outcome| outcome == EnqueueOutcome::Queued),
            [true, true, true, false]
        );
        let burst = outbox.take(1 << 20, REPLAY);
        outbox.written(burst.sent, 10);
    }
}

#[test]
fn a_drained_client_may_acknowledge_what_it_then_asks_for_again() {
    let mut outbox = granted_in(5);
    assert!(outbox.drain(CloseCode::Drain.into(), 0..100));
    outbox.add(5, &named("a"), None, LIMITS);
    let burst = outbox.take(1 << 20, REPLAY);
    outbox.written(burst.sent, 10);
    outbox.acked(&Acknowledgement {
        seq: 1,
        ..Acknowledgement::default()
    });
    assert_eq!(ids(&outbox.hand_over(0, 0)), Some(vec![String::from("a")]));
}

/// Resumes a client while copies of `early` wait, and then adds `late`. Returns the number of sent
/// messages.
fn sent_after_resume(missed: Missed, early: &[&str], late: &[&str]) -> usize {
    let mut outbox = granted_in(5);
    outbox.await_resumption();
    for id in early {
        outbox.add(5, &named(id), None, REPLAY);
    }
    outbox.resume(ResumePosition::default(), missed);
    for id in late {
        outbox.add(5, &named(id), None, REPLAY);
    }
    outbox.take(1 << 20, REPLAY).sent.messages
}

#[test]
fn a_received_push_is_remembered_until_the_second_pong() {
    for (pongs, copies) in [(0, 0), (1, 0), (2, 1)] {
        let mut old = granted_in(5);
        old.add(5, &named("a"), None, LIMITS);
        old.ping(Pings {
            frame: true,
            control: false,
        });
        old.take(1 << 20, REPLAY);
        for _ in 0..pongs {
            old.ponged();
        }

        let missed = old.hand_over(1, 0);
        let early = sent_after_resume(missed.clone(), &["a", "b"], &[]);
        let late = sent_after_resume(missed, &[], &["a", "b"]);
        assert_eq!([early, late], [1 + copies; 2], "{pongs} pongs");
    }
}

#[test]
fn a_push_that_was_not_written_does_not_count_as_received() {
    let mut old = granted_in(5);
    for id in ["a", "b"] {
        old.add(5, &named(id), None, LIMITS);
    }
    let one = BufferLimits {
        messages: 1,
        ..REPLAY
    };
    let burst = old.take(1 << 20, one);
    old.unsent(burst.sent);

    assert_eq!(sent_after_resume(old.hand_over(0, 0), &[], &["a"]), 2);
}
