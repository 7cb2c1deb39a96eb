//! Limits of tagged frames, and frames of later releases.

use std::sync::Arc;

use serde_json::{Value, json};
use smallvec::smallvec;
use switchboard_directory::ConnectionId;
use switchboard_runtime::net::framed::{decode, encode};
use switchboard_wire::delivery::*;
use switchboard_wire::peer::{ReplyError, TargetStatus};
use switchboard_wire::tagged::FRAME_BYTES_MAX;

const ID: ConnectionId = ConnectionId {
    epoch: 7,
    serial: 9,
};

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

#[test]
fn replies_beyond_a_frame_become_errors() {
    let reply = Receipt {
        reply: Some(Ok("7".repeat(FRAME_BYTES_MAX / 1000).into())),
        ..Receipt::new(ID, TargetStatus::Acked)
    };
    let answer = BatchResults::last(1, smallvec![vec![reply; 1100].into_iter().collect()]);
    assert!(encode(&answer).len() <= FRAME_BYTES_MAX);

    let receipts = &answer.results[0].receipts;
    assert!(matches!(receipts[900].reply, Some(Ok(_))));
    assert_eq!(receipts[1099].status, TargetStatus::Acked);
    assert_eq!(receipts[1099].reply, Some(Err(ReplyError::TooLarge)));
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
        Recipients::Connections(smallvec![ID]),
    );
    assert_eq!(decode(&frame), Ok(expected));

    let results = json!([{ "failure": "Later" }, { "receipts": [{ "id": ID, "status": "acked", "more": later }] }]);
    let frame = tagged_frame(&json!({ "id": 1, "results": results }));
    let acked = [Receipt::new(ID, TargetStatus::Acked)]
        .into_iter()
        .collect();
    let results = smallvec![DeliveryFailure::NoAnswer.into(), acked];
    assert_eq!(
        decode(&frame),
        Ok(BatchResults {
            id: 1,
            results,
            early: None
        })
    );

    let deep = [&[0, 0x81, 0xa1, b'x'][..], &vec![0x91; 1 << 20]].concat();
    assert!(decode::<DeliveryBatch>(&deep).is_err());
}
