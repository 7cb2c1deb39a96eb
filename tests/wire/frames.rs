//! Round trips of every frame type, over all variants and the whole range of every number.

use std::fmt::Debug;

use switchboard_runtime::net::framed::{Frame, decode, encode};
use switchboard_wire::delivery::{BatchResults, DeliveryBatch};
use switchboard_wire::frames::{Reply, WatchMessage, WatcherFrame};
use switchboard_wire::peer::{GatewayRequest, GatewayResponse, Hello, HelloAnswer};
use switchboard_wire::request::RequestFrame;
use switchboard_wire::store_link::{StoreRequest, StoreResponse};

use crate::random_values::RandomValues;

const CASES: usize = 3000;

fn round_trips<T: Frame + Debug + PartialEq>(make: impl Fn(&mut RandomValues) -> T) {
    let seed = std::env::var("SWITCHBOARD_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut values = RandomValues::new(seed);
    let mut cases = 0;
    while cases < CASES || !values.had_all_variants() {
        cases += 1;
        assert!(
            cases < 50 * CASES,
            "no frame had {:?}",
            values.missing_variants()
        );
        let frame = make(&mut values);
        let bytes = encode(&frame)[4..].to_vec();
        assert_eq!(decode::<T>(&bytes).as_ref(), Ok(&frame));
        for damaged in [&bytes[..bytes.len() - 1], &[&bytes[..], &[0]].concat()] {
            assert_ne!(
                decode::<T>(damaged).as_ref(),
                Ok(&frame),
                "every byte counts"
            );
        }
    }
}

fn watch_message(values: &mut RandomValues) -> WatchMessage {
    match values.value::<u8>() % 12 {
        1 => WatchMessage::Leader(values.value()),
        2 => WatchMessage::Revocations(values.value()),
        3 => WatchMessage::Keys(values.value()),
        4 => WatchMessage::Apps(values.value()),
        5 => WatchMessage::Answer(values.value()),
        6 => WatchMessage::Rules(values.value()),
        7 => WatchMessage::MemberRules(values.value()),
        8 => WatchMessage::Page(values.value()),
        9 => WatchMessage::LastSeen(values.value()),
        10 => WatchMessage::WebhooksPaused(values.value()),
        _ => WatchMessage::Directory(values.value()),
    }
}

#[test]
fn hellos_read_back() {
    round_trips(RandomValues::value::<Hello>);
    round_trips(RandomValues::value::<HelloAnswer>);
}

#[test]
fn requests_and_replies_read_back() {
    round_trips(|values| RequestFrame {
        id: values.value(),
        request: values.value(),
    });
    round_trips(RandomValues::value::<Reply>);
}

#[test]
fn watches_read_back() {
    round_trips(|values| match values.value::<u8>() % 4 {
        1 => WatcherFrame::Page(values.value()),
        2 => WatcherFrame::LastSeen(values.value()),
        _ => WatcherFrame::Request(values.value()),
    });
    round_trips(watch_message);
}

#[test]
fn deliveries_and_queries_read_back() {
    round_trips(RandomValues::value::<DeliveryBatch>);
    round_trips(RandomValues::value::<BatchResults>);
    round_trips(RandomValues::value::<GatewayRequest>);
    round_trips(RandomValues::value::<GatewayResponse>);
}

#[test]
fn requests_to_the_store_read_back() {
    round_trips(RandomValues::value::<StoreRequest>);
    round_trips(RandomValues::value::<StoreResponse>);
}

/// A gateway of 0.6.0 sends this request by itself when its first call of the store fails. A node
/// that can't read it would close the link, and so fail the other requests of that gateway.
#[test]
fn the_question_about_a_restart_of_the_store_is_read() {
    let frame = decode::<RequestFrame>(&[7, 127, 8]).unwrap();

    assert_eq!(frame.id, 7);
    assert_eq!(format!("{:?}", frame.request), "StoreRestart");
}
