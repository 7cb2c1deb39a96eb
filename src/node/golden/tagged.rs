//! Tagged frames, with every field set: the name of each is a part of the protocol.

use switchboard_wire::delivery::{
    BatchResults, BroadcastFilter, BroadcastTotals, CachedEvent, Delivery, DeliveryBatch,
    DeliveryFailure, DeliveryResult, DetachedRecipients, Message, Order, PusherOrigin, Receipt,
    Recipients,
};
use switchboard_wire::detached::{
    DetachedAnswer, DetachedAsk, ExplicitEnd, MissedPush, UserFilter,
};
use switchboard_wire::peer::{
    ClientPost, PostOutcome, ReplyError, ResumeTarget, Subscriber, TopicDecision,
};
use switchboard_wire::process_report::{ProcessReport, RefusedClients};
use switchboard_wire::recovery::{ClientState, KeyedMessage, Missed, ResumeOffer};
use switchboard_wire::stored::{Link, Position};

use super::*;

const ID: ConnectionId = ConnectionId {
    epoch: EPOCH,
    serial: 7,
};

#[allow(
    clippy::needless_update,
    reason = "a later field must leave these frames as they are"
)]
fn message() -> Arc<Message> {
    Arc::new(Message {
        id: "m-1".into(),
        topic: Some("room".into()),
        event: Some("e".into()),
        data: Payload::Json("[1]".into()),
        ack: Ack::Client,
        timeout_ms: 2000,
        keep_ms: 9,
        is_keyed: true,
        link: Some(Link {
            position: Position { offset: 16, tag: 2 },
            previous_tag: 3,
        }),
        sender: Some("alice".into()),
        ..Message::default()
    })
}

fn batch_of(deliveries: &[Delivery]) -> DeliveryBatch {
    DeliveryBatch {
        id: 1,
        deliveries: deliveries.iter().cloned().collect(),
        ..DeliveryBatch::default()
    }
}

fn query(ask: GatewayAsk) -> GatewayRequest {
    GatewayRequest { id: 1, ask }
}

fn response(answer: GatewayAnswer) -> GatewayResponse {
    GatewayResponse { id: 1, answer }
}

/// Compares frames, each with its length, with a golden file.
fn check_frames<T: Frame + PartialEq + std::fmt::Debug>(name: &str, frames: &[T]) {
    let bytes: Vec<u8> = frames
        .iter()
        .flat_map(|frame| framed::encode(frame).to_vec())
        .collect();
    fixture::check(&at(name), &bytes);
    for frame in frames {
        assert_eq!(framed::encode(frame).decoded(), *frame);
    }
}

#[test]
fn deliveries_and_their_results_keep_their_form() {
    let devices = || vec!["ios".into()];
    let recipients = [
        Recipients::Connections([ID].into()),
        Recipients::Broadcast(Arc::new(BroadcastFilter {
            devices: devices().into(),
            except: [ID].into(),
            rate_per_s: 5,
            ..Default::default()
        })),
        Recipients::Detached(Box::new(DetachedRecipients {
            connections: vec![ID],
            devices: devices().into(),
            may_wait: true,
        })),
    ];
    let deliveries = recipients.into_iter().map(|to| Delivery {
        message: message(),
        to,
        resolved: 9,
        granted: 0,
    });
    let trace = Trace::read(Some("r-1"), [], []).map(Arc::new);
    let batch = DeliveryBatch {
        id: 1,
        deliveries: deliveries.collect(),
        trace,
        ..DeliveryBatch::default()
    };
    check_frame("deliveries-14.hex", &batch);

    let replies = [Ok("7".into()), Err(ReplyError::TooLarge)].map(Some);
    let receipts = replies.map(|reply| Receipt {
        reply,
        moved_to: Some(ID),
        ..Receipt::new(ID, TargetStatus::Acked)
    });
    let totals = BroadcastTotals {
        sessions: Vec::new(),
        delivered: 1,
        failed: 2,
        excepted: 3,
        queued: 4,
        reply_errors: 5,
        unanswered: vec![],
    };
    let failures = [DeliveryFailure::KeyReused, DeliveryFailure::Busy].map(DeliveryResult::from);
    let results = [receipts.into_iter().collect(), totals.into()]
        .into_iter()
        .chain(failures)
        .collect();
    check_frame(
        "results-14.hex",
        &BatchResults {
            id: 1,
            results,
            early: None,
        },
    );
}

#[test]
fn ordered_and_binary_deliveries_keep_their_form() {
    let message = Arc::new(Message {
        data: Payload::Binary([0, 255].as_slice().into()),
        order: Some(Order {
            sender: 7,
            number: 3,
        }),
        ..Message::clone(&message())
    });
    let delivery = Delivery {
        message,
        to: Recipients::Connections([ID].into()),
        resolved: 9,
        granted: 0,
    };
    let batch = DeliveryBatch {
        id: 1,
        deliveries: [delivery].into_iter().collect(),
        is_cutover: true,
        route: 5,
        ..DeliveryBatch::default()
    };
    check_frame("ordered-delivery-15.hex", &batch);

    for (file, failure) in [
        ("lost-stream-15.hex", DeliveryFailure::StreamLost),
        ("late-stream-15.hex", DeliveryFailure::StreamLate),
    ] {
        let results = BatchResults {
            id: 1,
            results: [failure.into()].into_iter().collect(),
            early: None,
        };
        check_frame(file, &results);
    }
}

#[test]
fn early_results_keep_their_form() {
    let batch = DeliveryBatch {
        id: 1,
        takes_early_results: true,
        ..DeliveryBatch::default()
    };
    check_frame("shared-frame-15.hex", &batch);

    let result = [Receipt::new(ID, TargetStatus::Written)]
        .into_iter()
        .collect();
    check_frame(
        "early-results-15.hex",
        &BatchResults::early(1, vec![(3, result)]),
    );
}

#[test]
fn the_stop_notices_of_gateways_keep_their_form() {
    check_frame("link-stop-notice-16.hex", &BatchResults::stop_notice());
    check_frame("query-stop-notice-16.hex", &GatewayResponse::STOP_NOTICE);
}

#[test]
fn published_messages_and_subscribers_keep_their_form() {
    let message = Arc::new(Message {
        sender_connection: Some(ID),
        is_volatile: true,
        ..Message::clone(&message())
    });
    let delivery = Delivery {
        message,
        to: Recipients::Broadcast(Arc::default()),
        resolved: 9,
        granted: 0,
    };
    check_frame("published-14.hex", &batch_of(&[delivery]));
    let member = Member {
        id: ID,
        user: "alice".into(),
        device: "ios".into(),
        meta: Some("{}".into()),
    };
    let members = Some(vec![Subscriber {
        member,
        status: Some("1".into()),
        replaces: Some(ID),
    }]);
    let answer = GatewayAnswer::Subscribers {
        version: 1,
        count: 1,
        members,
        left: None,
        cursor: None,
    };
    check_frame("subscribers-14.hex", &response(answer));
}

#[test]
fn reports_and_close_codes_keep_their_form() {
    check_frame("ask-report-16.hex", &query(GatewayAsk::Report));
    let ask = GatewayAsk::CloseCode(7);
    check_frame("ask-close-code-16.hex", &query(ask));
    let answer = GatewayAnswer::CloseCode(Some(1006));
    check_frame("close-code-16.hex", &response(answer));

    let refused = RefusedClients {
        reason: "signature".into(),
        count: 5,
        age_ms: 6,
        addresses: 0,
    };
    let report = Box::new(ProcessReport {
        unready: Some("draining".into()),
        is_confirmed: true,
        dropped_log_lines: 3,
        welcomed: Some(4),
        refused: vec![refused],
        ..ProcessReport::default()
    });
    let version = "0.6.0".into();
    let answer = GatewayAnswer::Report { version, report };
    check_frame("report-16.hex", &response(answer));
}

#[test]
fn the_ids_of_received_pushes_keep_their_form() {
    let missed = Missed {
        before: vec![1, u64::MAX],
        ..Missed::default()
    };
    let answer = GatewayAnswer::HandOver(missed, ClientState::default());
    check_frame("received-ids-15.hex", &response(answer));
}

#[test]
fn client_events_changes_of_subscribers_and_keyed_messages_keep_their_form() {
    let filter = Arc::new(BroadcastFilter {
        id_of_list: Some("m-0".into()),
        ..Default::default()
    });
    let deliveries = [PusherOrigin::Service, PusherOrigin::Client].map(|origin| {
        let message = Arc::new(Message {
            pusher_origin: Some(origin),
            ..Message::clone(&message())
        });
        Delivery {
            message,
            to: Recipients::Broadcast(Arc::clone(&filter)),
            resolved: 9,
            granted: 0,
        }
    });
    check_frame("pusher-events-14.hex", &batch_of(&deliveries));

    let id = switchboard_push::key::id_digest("m-k-1");
    let keyed = KeyedMessage {
        id,
        body: Some(1),
        left_ms: 2,
        status: TargetStatus::Acked,
        reply: Some(Ok("7".into())),
    };
    let answers = [
        GatewayAnswer::Subscribers {
            version: 1,
            count: 0,
            members: Some(vec![]),
            left: Some(vec![ID]),
            cursor: Some(2),
        },
        GatewayAnswer::HandOver(
            Missed::default(),
            ClientState {
                keyed: vec![keyed],
                ..ClientState::default()
            },
        ),
    ];
    check_frames("changes-and-keys-14.hex", &answers.map(response));
}

#[test]
fn queries_keep_their_form() {
    let topic: Arc<str> = "room".into();
    let user: Arc<str> = "alice".into();
    let proof = [1; 16];
    let onward = ResumeTarget {
        connection: ID,
        gateway: "gw-2".into(),
        known_at: 9,
    };
    let missed = MissedPush {
        who: Who::Holder(ID),
        devices: vec!["ios".into()],
        resolved: 9,
    };
    let asks = [
        GatewayAsk::Most {
            prefix: "r".into(),
            limit: 1,
        },
        GatewayAsk::Counts(vec![topic.clone()]),
        GatewayAsk::Members {
            topic: topic.clone(),
            after: Some(1),
            limit: 2,
        },
        GatewayAsk::Subscribe {
            connections: vec![ID],
            topics: vec![topic.clone()],
            begins: true,
            timeout_ms: 1,
        },
        GatewayAsk::Presence {
            topic: topic.clone(),
            known: Some(1),
            timeout_ms: 2,
        },
        GatewayAsk::Resumable {
            serial: 7,
            proof,
            user: user.clone(),
            stops: true,
        },
        GatewayAsk::Resume {
            serial: 7,
            proof,
            user: user.clone(),
            seq: 1,
            onward,
        },
        GatewayAsk::LateBroadcasts {
            serial: 7,
            user: user.clone(),
            known_at: 9,
            messages: vec!["m-1".into()],
        },
        GatewayAsk::Probe(ID),
        GatewayAsk::PushStats,
        GatewayAsk::TopicsOf(vec![ID]),
        GatewayAsk::Post(ClientPost {
            key: proof,
            first: 1,
            frames: vec!["{}".into()],
            close: Some(1000),
        }),
        GatewayAsk::Detached(DetachedAsk::Users),
        GatewayAsk::Detached(DetachedAsk::Of(Who::User(user))),
        GatewayAsk::Detached(DetachedAsk::Missed(vec![missed])),
        GatewayAsk::PushOutages,
        GatewayAsk::LastEvent {
            topic,
            store: Some(CachedEvent {
                message: message(),
                at_ms: 1,
            }),
        },
    ];
    check_frames("queries-14.hex", &asks.map(query));
}

#[test]
fn explicit_ends_keep_their_form() {
    let end = ExplicitEnd {
        who: Who::User("alice".into()),
        devices: vec!["ios".into()],
        except: vec![ID],
        topics: vec!["room".into()],
        revision: 70,
    };
    let ask = GatewayAsk::Detached(DetachedAsk::Ended(vec![end]));
    check_frames("explicit-ends-16.hex", &[query(ask)]);
}

#[test]
fn answers_to_queries_keep_their_form() {
    let topic: Arc<str> = "room".into();
    let user: Arc<str> = "alice".into();
    let members = || {
        vec![Member {
            id: ID,
            user: user.clone(),
            device: "ios".into(),
            meta: Some("{}".into()),
        }]
    };
    let decisions = || [(topic.clone(), TopicDecision::Authorized)].into();
    let offer = ResumeOffer {
        topics: vec![topic.clone()],
        with_presence: vec![topic.clone()],
        authorized_presence: Vec::new(),
        decisions: decisions(),
    };
    let tails = vec![Arc::new(
        PushTail::of(&message()).shared(8).next_attempt().unwrap(),
    )];
    let missed = Missed {
        complete: true,
        tails,
        since: 1,
        known_at: 2,
        before: Vec::new(),
    };
    let refused = Subscribed::Refused {
        code: "a".into(),
        why: "b".into(),
        temporary: true,
    };
    let answers = [
        GatewayAnswer::Most(vec![(topic.clone(), 1)]),
        GatewayAnswer::Counts(vec![1]),
        GatewayAnswer::Members {
            members: members(),
            more: true,
        },
        GatewayAnswer::Subscribed(vec![Subscribed::At(9), Subscribed::Gone, refused]),
        GatewayAnswer::Noted,
        GatewayAnswer::Probed(true),
        GatewayAnswer::Posted(PostOutcome::Taken { next: 2 }),
        GatewayAnswer::Detached(DetachedAnswer::Users(UserFilter::of(
            &["alice", "bob"].map(UserFilter::hash),
        ))),
        GatewayAnswer::Detached(DetachedAnswer::Of(Some((user.clone(), vec![ID])))),
        GatewayAnswer::Detached(DetachedAnswer::Noted),
        GatewayAnswer::Offer(Some(offer)),
        GatewayAnswer::HandOver(
            missed,
            ClientState {
                has_missed: true,
                decisions: decisions(),
                keyed: Vec::new(),
            },
        ),
        GatewayAnswer::LastEvent(None),
    ];
    check_frames("query-answers-14.hex", &answers.map(response));
}
