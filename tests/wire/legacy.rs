//! Translations to and from earlier versions, and frames of later ones.

use std::sync::Arc;

use serde_json::{Value, json};
use smallvec::smallvec;
use switchboard_directory::ConnectionId;
use switchboard_runtime::net::framed::{Frame, decode, encode};
use switchboard_wire::client::PushTail;
use switchboard_wire::delivery::*;
use switchboard_wire::legacy::{LinkAnswer, LinkRequest, QueryAnswer};
use switchboard_wire::peer::{FRAME_BYTES_MAX, GatewayAnswer, ReplyError, TargetStatus};
use switchboard_wire::recovery::{ClientState, Missed, ResumeOffer};
use switchboard_wire::stored::{Link, Position};
use switchboard_wire::tagged;

const ID: ConnectionId = ConnectionId {
    epoch: 7,
    serial: 9,
};
const LINK: Link = Link {
    position: Position { offset: 16, tag: 2 },
    previous_tag: 3,
};

fn across<T: Frame>(frame: &T) -> T {
    decode(&encode(frame)[4..]).unwrap()
}

/// Frame in the tagged form with any fields, as another release may write it.
fn tagged_frame(fields: &Value) -> Vec<u8> {
    [vec![0], rmp_serde::to_vec_named(fields).unwrap()].concat()
}

fn batch(message: Message, to: Recipients) -> DeliveryBatch {
    let deliveries = smallvec![Delivery {
        message: Arc::new(message),
        to,
        resolved: 5,
        granted: 0
    }];
    DeliveryBatch {
        id: 1,
        deliveries,
        trace: None,
        ..DeliveryBatch::default()
    }
}

fn sent(version: u8, batch: &DeliveryBatch) -> DeliveryBatch {
    across(&LinkRequest::new(version, 1, &batch.deliveries, None)).into()
}

fn answered(version: u8, to: Recipients, result: DeliveryResult) -> DeliveryResult {
    let batch = batch(Message::default(), to);
    across(&LinkAnswer::new(version, &batch, smallvec![result]))
        .into_results(&batch.deliveries)
        .remove(0)
}

fn named() -> Recipients {
    Recipients::Connections(smallvec![ID])
}

fn detached(may_wait: bool) -> Recipients {
    Recipients::Detached(Box::new(DetachedRecipients {
        connections: vec![ID],
        devices: [].into(),
        may_wait,
    }))
}

fn stored() -> Message {
    Message {
        id: LINK.message_id("m-k-1").into(),
        is_keyed: true,
        link: Some(LINK),
        keep_ms: 9,
        ..Message::default()
    }
}

#[test]
fn the_facts_of_a_message_pass_every_version() {
    let of_member = Message {
        id: "m-1@a.1-00000002.00000003".into(),
        ..Message::default()
    };
    let of_member = Message {
        sender: Some("a.1-00000002.00000003".into()),
        ..of_member
    };
    for version in [3, 13, 14] {
        let broadcast = Recipients::Broadcast(Arc::new(BroadcastFilter {
            rate_per_s: 2,
            ..Default::default()
        }));
        for batch in [
            batch(stored(), named()),
            batch(of_member.clone(), broadcast),
            batch(stored(), detached(true)),
        ] {
            assert_eq!(sent(version, &batch), batch, "{version}");
        }
        let missed = sent(version, &batch(stored(), detached(false)))
            .deliveries
            .remove(0);
        assert_eq!(
            (missed.to, missed.message.link),
            (detached(false), Some(LINK))
        );
    }
}

#[test]
fn a_tagged_frame_takes_no_fact_from_an_id() {
    let plain = batch(
        Message {
            id: LINK.message_id("m-k-1").into(),
            ..Message::default()
        },
        named(),
    );
    assert_eq!(sent(14, &plain), plain);
}

#[test]
fn results_pass_every_version() {
    let receipt = |status| Receipt::new(ID, status);
    let totals = BroadcastTotals {
        delivered: 1,
        failed: 2,
        excepted: 3,
        queued: 4,
        ..BroadcastTotals::default()
    };
    let of_broadcast = DeliveryResult {
        receipts: smallvec![receipt(TargetStatus::Slow)],
        ..totals.into()
    };
    let replied = Receipt {
        reply: Some(Ok("7".into())),
        ..receipt(TargetStatus::Acked)
    };
    let moved = Receipt {
        moved_to: Some(ID),
        ..receipt(TargetStatus::Gone)
    };
    for (to, result) in [
        (named(), DeliveryFailure::KeyReused.into()),
        (named(), [replied].into_iter().collect()),
        (
            detached(true),
            [receipt(TargetStatus::Queued)].into_iter().collect(),
        ),
        (detached(true), [moved].into_iter().collect()),
        (
            Recipients::Broadcast(Arc::default()),
            DeliveryFailure::Busy.into(),
        ),
        (Recipients::Broadcast(Arc::default()), of_broadcast),
    ] {
        for version in [5, 13, 14] {
            assert_eq!(
                answered(version, to.clone(), DeliveryResult::clone(&result)),
                result,
                "{version}"
            );
        }
    }
    let refused = answered(
        4,
        named(),
        [receipt(TargetStatus::Refused)].into_iter().collect(),
    );
    assert_eq!(refused.receipts[0].status, TargetStatus::Timeout);
}

#[test]
fn replies_beyond_a_frame_become_errors_or_for_an_earlier_release_timeouts() {
    for (version, bytes_max) in [(13, FRAME_BYTES_MAX), (14, tagged::FRAME_BYTES_MAX)] {
        let reply = Receipt {
            reply: Some(Ok("7".repeat(bytes_max / 1000).into())),
            ..Receipt::new(ID, TargetStatus::Acked)
        };
        let batch = batch(
            Message::default(),
            Recipients::Connections(smallvec![ID; 1100]),
        );
        let answer = LinkAnswer::new(
            version,
            &batch,
            smallvec![vec![reply; 1100].into_iter().collect()],
        );
        assert!(encode(&answer).len() <= bytes_max);
        let receipts = answer.into_results(&batch.deliveries).remove(0).receipts;
        let (status, reply) = match version {
            13 => (TargetStatus::Timeout, None),
            _ => (TargetStatus::Acked, Some(Err(ReplyError::TooLarge))),
        };
        assert!(matches!(receipts[900].reply, Some(Ok(_))));
        assert_eq!(
            (receipts[1099].status, &receipts[1099].reply),
            (status, &reply)
        );
    }
}

#[test]
fn a_hand_over_passes_every_version() {
    let tail = PushTail::of(&Message {
        topic: Some("room".into()),
        ..stored()
    })
    .next_attempt()
    .unwrap();
    let missed = Missed {
        complete: true,
        tails: vec![Arc::new(tail)],
        ..Missed::default()
    };
    let offer = ResumeOffer {
        topics: vec!["a".into(), "b".into()],
        with_presence: vec!["b".into()],
        ..Default::default()
    };
    let state = ClientState {
        has_missed: true,
        ..ClientState::default()
    };
    for answer in [
        GatewayAnswer::HandOver(missed, state),
        GatewayAnswer::Offer(Some(offer)),
        GatewayAnswer::Offer(None),
    ] {
        for version in [3, 13, 14] {
            assert_eq!(
                GatewayAnswer::from(across(&QueryAnswer::new(version, 1, answer.clone()))),
                answer
            );
        }
    }
}

#[test]
fn fields_of_a_later_release_are_skipped_and_missing_ones_have_defaults() {
    let later = json!({ "later": [1, { "nested": true }] });
    let message = json!({ "id": "m-1", "reply_to": later });
    let delivery =
        json!({ "message": message, "to": { "Connections": [ID] }, "resolved": 5, "priority": 1 });
    let frame = tagged_frame(&json!({ "id": 1, "deliveries": [delivery], "more": later }));
    let expected = batch(
        Message {
            id: "m-1".into(),
            ..Message::default()
        },
        named(),
    );
    assert_eq!(decode(&frame), Ok(LinkRequest::Tagged(expected)));

    let results = json!([{ "failure": "Later" }, { "receipts": [{ "id": ID, "status": "acked", "more": later }] }]);
    let frame = tagged_frame(&json!({ "id": 1, "results": results }));
    let acked = [Receipt::new(ID, TargetStatus::Acked)]
        .into_iter()
        .collect();
    let results = smallvec![DeliveryFailure::NoAnswer.into(), acked];
    assert_eq!(
        decode(&frame),
        Ok(LinkAnswer::Tagged(BatchResults {
            id: 1,
            results,
            early: None
        }))
    );

    let deep = [&[0, 0x81, 0xa1, b'x'][..], &vec![0x91; 1 << 20]].concat();
    assert!(decode::<LinkRequest>(&deep).is_err());
}
