//! Frames of client sockets: what a client sends, and the pushes that it gets.

use serde_json::json;
use switchboard_wire::call::CallAnswer;
use switchboard_wire::client::{ClientFrame, DROPPED_EVENT, PushTail, push_frame};
use switchboard_wire::delivery::{Message, Payload};
use switchboard_wire::peer::Ack;
use switchboard_wire::recovery::Missed;

/// Tail of a message that asks for an acknowledgement.
fn tail_of(id: &str, topic: Option<&str>, event: Option<&str>, data: &str) -> PushTail {
    PushTail::of(&Message {
        id: id.into(),
        topic: topic.map(Into::into),
        event: event.map(Into::into),
        data: Payload::Json(data.to_owned().into()),
        ack: Ack::Client,
        ..Message::default()
    })
}

#[test]
fn client_frames_may_carry_fields_that_nobody_knows() {
    let frame: ClientFrame = serde_json::from_str(r#"{"type":"ack","seq":3,"later":[1]}"#).unwrap();
    assert_eq!((frame.kind.as_ref(), frame.seq), ("ack", Some(3)));
}

#[test]
fn an_error_of_any_form_gets_a_code_and_a_message() {
    for (sent, passed) in [
        (
            r#""no \"power\"""#,
            r#"{"code":"failed","message":"no \"power\""}"#,
        ),
        (
            r#"{"code":"busy","message":"later","data":[1],"x":2}"#,
            r#"{"code":"busy","message":"later","data":[1]}"#,
        ),
        (r#"{"code":-32601}"#, r#"{"code":"-32601","message":""}"#),
        (
            r#"{"why":"full"}"#,
            r#"{"code":"failed","message":"","data":{"why":"full"}}"#,
        ),
        ("true", r#"{"code":"failed","message":"","data":true}"#),
    ] {
        let reply = serde_json::from_str("1").unwrap();
        let error = serde_json::from_str(sent).unwrap();
        assert_eq!(
            CallAnswer::of(reply, error),
            CallAnswer::Error(passed.into())
        );
    }
    assert_eq!(CallAnswer::of(None, None), CallAnswer::Reply("null".into()));
}

#[test]
fn a_push_frame_is_the_json_of_the_contract() {
    let tail = tail_of("m-1", None, Some("chat\"x"), "{\"a\":1}");
    let (head, rest) = push_frame(42, 900, &tail);
    let value: serde_json::Value =
        serde_json::from_slice(&[head.as_bytes(), rest.as_bytes()].concat()).unwrap();
    let expected = serde_json::json!({"type":"push","id":"m-1","seq":42,"event":"chat\"x","data":{"a":1},"ack":true,"granted":900});
    assert_eq!(value, expected);
    assert_eq!(tail.id(), "m-1");
    assert_eq!(
        push_frame(u64::MAX, u64::MAX, &tail).0.as_bytes().len(),
        73,
        "the longest fits"
    );
}

#[test]
fn an_attempt_is_counted_in_the_text_of_the_message() {
    let first = tail_of("m-1", Some("room"), Some("e"), "[1,2]").shared(7);
    assert_eq!((first.attempt(), first.own_bytes()), (1, 0));
    let third = first
        .next_attempt()
        .and_then(|second| second.next_attempt())
        .unwrap();
    assert_eq!(
        (third.attempt(), third.id(), third.resolved()),
        (3, "m-1", Some(7))
    );
    assert_eq!(
        third.own_bytes(),
        third.bytes(),
        "it is a copy for one client"
    );
    let (head, rest) = push_frame(1, 2, &third);
    let value: serde_json::Value =
        serde_json::from_slice(&[head.as_bytes(), rest.as_bytes()].concat()).unwrap();
    assert_eq!(
        (&value["attempt"], &value["topic"], &value["data"]),
        (&3.into(), &"room".into(), &json!([1, 2]))
    );
    let endless = tail_of(&"x".repeat(70_000), None, None, "1");
    assert_eq!((endless.attempt(), endless.next_attempt()), (1, None));
}

#[test]
fn what_takes_the_place_of_a_message_names_it_and_is_never_replaced_itself() {
    let message = tail_of("m-1", Some("room"), Some("e\""), &"1".repeat(5000));
    let notice = message.next_attempt().unwrap().dropped(1009).unwrap();
    let (head, rest) = push_frame(1, 2, &notice);
    let value: serde_json::Value =
        serde_json::from_slice(&[head.as_bytes(), rest.as_bytes()].concat()).unwrap();
    assert_eq!(
        (&value["id"], &value["event"]),
        (&json!("m-1"), &json!(DROPPED_EVENT))
    );
    let bytes = message.next_attempt().unwrap().bytes();
    assert_eq!(
        value["data"],
        json!({"topic": "room", "event": "e\"", "bytes": bytes, "close_code": 1009})
    );
    assert_eq!(notice.dropped(1003), None);
    assert_eq!(notice.next_attempt().unwrap().dropped(1003), None);
}

#[test]
fn a_tail_is_the_same_at_another_gateway() {
    let first = tail_of("m-1", Some("r\"é"), Some("e"), r#"{"attempt":7}"#).shared(7);
    for tail in [
        first.next_attempt().unwrap(),
        first.dropped(1009).unwrap(),
        first,
    ] {
        let missed = Missed {
            tails: vec![tail.into()],
            ..Missed::default()
        };
        let sent = serde_json::to_value(&missed).unwrap();
        assert_eq!(serde_json::from_value::<Missed>(sent).unwrap(), missed);
    }
}
