//! Golden tests for every format that nodes and gateways write to the log, to snapshots or to each
//! other.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use switchboard_directory::{
    Applied, Ban, Batch, BatchDone, BatchRefused, Command, Connection, ConnectionId, DeadLetter,
    Directory, Disconnect, Drain, DrainMark, DrainPlan, DrainRefused, Entry, Event, Failing,
    FeedPlace, GatewayAddresses, Handover, Op, OpOutcome, OpRefused, OpenSession, Owner, Per,
    Policy, Reason, Register, Release, Secret, Session, Webhook, WebhookRefused, WebhookReport,
    Whom,
};
use switchboard_runtime::net::framed::{self, Frame};
use switchboard_wire::client::PushTail;
use switchboard_wire::frames::{Reply, WatchMessage};
use switchboard_wire::http;
use switchboard_wire::peer::{
    Ack, Answer, ChangeRefusal, ChangeRefused, ClusterMark, Failure, FoundUser, FoundUsers,
    GatewayAnswer, GatewayAsk, GatewayRequest, GatewayResponse, GroupChange, Hello, HelloAnswer,
    Leader, Member, Payload, Purpose, Response, Subscribed, TargetStatus, Term, WatchFrame,
    WatchFrom, Who,
};
use switchboard_wire::request::{DirectoryRequest, RequestFrame};
use switchboard_wire::trace::Trace;
use switchboard_wire::watch::{EndedConnection, WatchAnswer, WatchRequest};

use crate::log::replicated::{decode_entry, encode_entry};

mod later;
mod members;
mod pages;
mod segments;
mod tagged;

use switchboard_test_support::golden as fixture;

fn at(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/golden")
        .join(name)
}

fn check<T: Serialize + DeserializeOwned>(name: &str, messages: &[T]) {
    fixture::check_messages(&at(name), messages);
}

/// Compares a frame, as streams write and read it, with a golden file.
fn check_frame<T: Frame + PartialEq + std::fmt::Debug>(name: &str, frame: &T) {
    fixture::check(&at(name), &framed::encode(frame)[4..]);
    assert_eq!(
        framed::decode(&fixture::read(&at(name))).as_ref(),
        Ok(frame)
    );
}

/// Compares frames, one after the other and without their lengths, with a golden file.
fn check_run<T: Frame + PartialEq + std::fmt::Debug>(name: &str, frames: &[T]) {
    let mut bytes = Vec::new();
    for frame in frames {
        let encoded = framed::encode(frame);
        assert_eq!(encoded.decoded(), *frame);
        bytes.extend_from_slice(&encoded[4..]);
    }
    fixture::check(&at(name), &bytes);
}

const EPOCH: u64 = 5;

fn addresses() -> GatewayAddresses {
    GatewayAddresses {
        url: Some("ws://gw-1/ws".into()),
        api: Some("gw-1:8100".into()),
        peer: Some("gw-1:8200".into()),
        deliver_url: Some("http://gw-1/deliver".into()),
    }
}

fn open(gateway: &str) -> OpenSession {
    OpenSession {
        gateway: gateway.into(),
        nonce: "n1".into(),
        attempt: 1,
        lease_ms: 3000,
        addresses: addresses(),
    }
}

fn register(serial: u64, user: &str) -> Register {
    Register {
        serial,
        user: user.into(),
        device: "web".into(),
        policy: Policy::multi(16),
        since: None,
        connected_at_ms: 1_700_000_000_123,
        remote: Some("203.0.113.7:4711".into()),
        meta: Some("{\"a\":1}".into()),
    }
}

fn ban() -> Ban {
    Ban {
        until_ms: Some(1_700_000_000_789),
        reason: Some("spam".into()),
    }
}

fn drain(gateway: &str, session: Option<u64>) -> Drain {
    let redirect_to = vec!["gw-3".into()];
    let plan = DrainPlan {
        rate_per_s: 500,
        deadline_ms: 60_000,
        jitter_ms: 5000,
        redirect_to,
    };
    Drain {
        gateway: gateway.into(),
        session,
        plan,
    }
}

fn disconnect() -> Disconnect {
    let except = vec![ConnectionId {
        epoch: 4,
        serial: 3,
    }];
    Disconnect {
        whom: Whom::User {
            user: "alice".into(),
            devices: vec!["ios".into()],
            except,
        },
        release: Release {
            code: 4003,
            reason: Some("moved".into()),
        },
    }
}

fn webhook(key: u64) -> Webhook {
    Webhook {
        key,
        url: "https://example.com/hook".into(),
        secret: Secret::new("whsec_MfKQ"),
        types: vec!["user.online".into()],
        user: Some("alice".into()),
        prefix: Some("a".into()),
    }
}

fn report() -> Command {
    let letter = DeadLetter {
        number: 1,
        at_ms: 1_700_000_000_999,
        attempts: 70,
        error: "answered 400 Bad Request".into(),
        event: "{\"revision\":24}".into(),
    };
    let report = WebhookReport {
        next: FeedPlace { revision: 25, n: 1 },
        behind: vec![(Some("alice".into()), FeedPlace { revision: 24, n: 0 })],
        delivered: 5,
        dead: 1,
        failing: Some(Failing {
            since_ms: 1_700_000_000_888,
            error: "no answer".into(),
        }),
    };
    Command::ReportWebhook {
        id: 24,
        report,
        letters: vec![letter],
    }
}

/// Registration that other registrations depend on.
fn exclusive(serial: u64, policy: Policy, since: Option<u64>) -> Op {
    Op::Register(Register {
        policy,
        since,
        ..register(serial, "dora")
    })
}

/// Entries with every command and operation, ordered so that each of them has an effect.
#[expect(clippy::too_many_lines, reason = "a list of cases")]
fn entries() -> Vec<Entry> {
    let ops = vec![
        Op::Register(register(1, "alice")),
        Op::Register(register(2, "bob")),
        Op::Meta {
            serial: 1,
            meta: "{\"b\":2}".into(),
            if_version: Some(1),
        },
        Op::Unregister {
            serial: 2,
            reason: Reason::Closed,
        },
    ];
    const NEWEST: Policy = Policy::NewestWins {
        per: Per::Device,
        handover: Handover::Wait,
    };
    let exclusives = vec![
        exclusive(1, Policy::OldestWins { per: Per::User }, None),
        exclusive(
            2,
            Policy::NewestWins {
                per: Per::User,
                handover: Handover::Immediate,
            },
            None,
        ),
        exclusive(3, NEWEST, None),
        Op::Join {
            topics: vec!["room:7".into(), "room:8".into()],
        },
        Op::Leave {
            topics: vec!["room:8".into()],
        },
    ];
    let commands = [
        vec![Command::OpenSession(open("gw-1"))],
        vec![Command::Batch(Batch {
            epoch: EPOCH,
            seq: Some(1),
            ops,
        })],
        vec![Command::OpenSession(open("gw-2"))],
        vec![Command::Batch(Batch {
            epoch: 7,
            seq: None,
            ops: vec![Op::Register(register(9, "carol"))],
        })],
        vec![Command::EndSession {
            epoch: 7,
            reason: Reason::Expired,
            fenced: true,
        }],
        vec![Command::Reclaim { epoch: 7, limit: 0 }],
        vec![Command::OpenSession(open("gw-3"))],
        vec![Command::Batch(Batch {
            epoch: 11,
            seq: Some(1),
            ops: exclusives,
        })],
        vec![Command::Disconnect(disconnect())],
        vec![Command::Disconnect(Disconnect {
            whom: Whom::Connection(ConnectionId {
                epoch: EPOCH,
                serial: 1,
            }),
            release: Release {
                code: 4500,
                reason: None,
            },
        })],
        vec![
            Command::Ban {
                user: "bob".into(),
                ban: ban(),
            },
            Command::Ban {
                user: "eve".into(),
                ban: ban(),
            },
        ],
        vec![Command::Unban {
            user: "eve".into(),
            made: Some(15),
        }],
        vec![Command::OpenSession(open("gw-4"))],
        vec![Command::Batch(Batch {
            epoch: 17,
            seq: None,
            ops: vec![exclusive(1, NEWEST, Some(3))],
        })],
        vec![Command::EndSession {
            epoch: 17,
            reason: Reason::Died,
            fenced: false,
        }],
        vec![Command::ReleaseClaims { epoch: 17 }],
        vec![
            Command::Drain(drain("gw-1", None)),
            Command::Drain(drain("gw-3", Some(11))),
        ],
        vec![
            Command::Drain(drain("gw-2", None)),
            Command::Undrain {
                gateway: "gw-2".into(),
            },
        ],
        vec![Command::PutWebhook(webhook(1))],
        vec![Command::PutWebhook(webhook(2))],
        vec![Command::RemoveWebhook { id: 23 }, report()],
    ];
    commands
        .into_iter()
        .map(|commands| Entry {
            at_ms: 1_700_000_000_456,
            commands,
        })
        .collect()
}

/// State after these entries, and the result of each.
fn applied() -> (Directory, Vec<Applied>) {
    let mut directory = Directory::default();
    let applied = (EPOCH..)
        .zip(entries())
        .map(|(index, entry)| directory.apply(index, &entry))
        .collect();
    (directory, applied)
}

#[test]
fn log_entries_keep_their_form() {
    let mut all = Vec::new();
    for entry in entries() {
        let bytes = encode_entry(&entry);
        assert_eq!(decode_entry(&bytes).unwrap(), entry);
        all.extend(bytes);
    }
    fixture::check(&at("entry-3.hex"), &all);
}

#[test]
fn a_state_keeps_its_form() {
    let (directory, _) = applied();
    let mut bytes = Vec::new();
    directory.write_to(&mut bytes).unwrap();
    let read = Directory::read_from(&mut bytes.as_slice()).unwrap();
    assert_eq!(read.digest(), directory.digest());
    fixture::check(&at("state-3.hex"), &bytes);
}

#[test]
fn greetings_keep_their_form() {
    let purposes = [
        Purpose::Control,
        Purpose::Watch(WatchFrom::After(900)),
        Purpose::Watch(WatchFrom::Sessions),
        Purpose::Link,
        Purpose::Identify,
        Purpose::Ask,
        Purpose::Leases,
        Purpose::Relay {
            to: "node-2:7200".to_owned(),
            hops: 1,
            within_ms: 700,
        },
    ];
    let hello = |purpose| Hello::new("prod", "gateway gw-1", purpose);
    check("hello-16.hex", &purposes.map(hello));
    let answers = [
        HelloAnswer::Accepted {
            name: "node 1".to_owned(),
            nonce: "n1".into(),
            version: 3,
            cluster: Some(ClusterMark {
                id: 1001,
                revision: 300,
            }),
        },
        HelloAnswer::Refused {
            why: "another cluster".to_owned(),
        },
    ];
    check("hello-answer-3.hex", &answers);
}

#[test]
fn terms_and_leaders_keep_their_form() {
    let refused = Response {
        id: 7,
        result: Err(Failure::Overloaded),
    };
    check_frame(
        "response-4.hex",
        &Reply {
            response: refused,
            term: Term(9),
        },
    );
    let leader = WatchMessage::Leader(Leader {
        term: 9,
        peer: "node-2:7200".to_owned(),
    });
    check_frame("leader-4.hex", &leader);
}

#[test]
fn requests_of_watchers_and_their_answers_keep_their_form() {
    let id = ConnectionId {
        epoch: EPOCH,
        serial: 1,
    };
    let users = vec![Arc::from("alice")];
    let requests = [
        WatchRequest::Stamp(300),
        WatchRequest::IdleStamp(301),
        WatchRequest::Reach(900),
        WatchRequest::Find {
            whom: vec![Who::User("alice".into()), Who::Holder(id)],
            keep: true,
        },
        WatchRequest::Keep(users.clone()),
        WatchRequest::Forget(users),
        WatchRequest::Filter(Some("gw-1".into())),
    ];
    check("watch-requests-11.hex", &requests);
    let begin = WatchRequest::Begin {
        asks_for_topics: true,
    };
    let find = WatchRequest::FindTopics {
        topics: vec!["room".into()],
        keep: true,
    };
    let found = WatchAnswer::FoundTopics {
        revision: 900,
        topics: vec![("room".into(), vec![EPOCH])],
        just_left: vec!["hall".into()],
        more: true,
    };
    check("watch-topics-14.hex", &[(begin, find, found)]);
    let opened = applied()
        .1
        .into_iter()
        .flat_map(|applied| applied.events)
        .find_map(|event| match event {
            Event::Opened { id, connection, .. } => Some((id, connection)),
            _ => None,
        });
    let connections = Vec::from_iter(opened);
    let user = FoundUser {
        user: Some("alice".into()),
        connections,
    };
    let answers = [
        WatchAnswer::Found {
            users: FoundUsers {
                revision: 900,
                sessions: Vec::new(),
                users: vec![user],
            },
            former: vec![EndedConnection {
                id,
                user: "alice".into(),
                gateway: "gw-1".into(),
            }],
        },
        WatchAnswer::TooMany,
    ];
    check_run("watch-answers-11.hex", &answers.map(WatchMessage::Answer));
}

#[test]
fn requests_keep_their_form() {
    let Some(Command::Batch(batch)) = entries()[1].commands.first().cloned() else {
        unreachable!("it is a batch")
    };
    let bodies = [
        DirectoryRequest::OpenSession(open("gw-1")),
        DirectoryRequest::EndSession {
            epoch: EPOCH,
            reason: Reason::Drained,
            fenced: true,
        },
        DirectoryRequest::Batch(batch),
        DirectoryRequest::Renew {
            epoch: EPOCH,
            handled: 900,
        },
        DirectoryRequest::Disconnect(disconnect()),
        DirectoryRequest::Ban {
            user: "bob".into(),
            ban: ban(),
        },
        DirectoryRequest::Unban { user: "bob".into() },
        DirectoryRequest::Drain(drain("gw-1", Some(EPOCH))),
        DirectoryRequest::Undrain {
            gateway: "gw-1".into(),
        },
        DirectoryRequest::PutWebhook(webhook(1)),
        DirectoryRequest::RemoveWebhook(24),
        DirectoryRequest::Leases,
        DirectoryRequest::Cluster,
        DirectoryRequest::Members,
        DirectoryRequest::Change(GroupChange::Add {
            id: 4,
            peer: "node-4:7200".to_owned(),
        }),
        DirectoryRequest::Change(GroupChange::Promote { id: 4 }),
        DirectoryRequest::Change(GroupChange::Remove { id: 4 }),
        DirectoryRequest::Change(GroupChange::TransferLeader { to: 2 }),
        DirectoryRequest::Find(vec![
            Who::User("alice".into()),
            Who::Holder(ConnectionId {
                epoch: EPOCH,
                serial: 1,
            }),
        ]),
        DirectoryRequest::LastSeen {
            users: vec!["alice".into()],
            revision: 900,
        },
    ];
    check_run(
        "request-3.hex",
        &(1..)
            .zip(bodies)
            .map(|(id, request)| RequestFrame { id, request })
            .collect::<Vec<_>>(),
    );
}

#[test]
#[expect(clippy::too_many_lines, reason = "a list of cases")]
fn responses_keep_their_form() {
    let ops = [
        OpOutcome::Registered {
            granted: 6,
            superseded: Box::new([ConnectionId {
                epoch: 4,
                serial: 3,
            }]),
        },
        OpOutcome::Pending,
        OpOutcome::Topics { changed: 1 },
        OpOutcome::Unregistered { existed: true },
        OpOutcome::MetaSet { version: 2 },
        OpOutcome::Refused(OpRefused::ConnectionLimit { max: 16 }),
        OpOutcome::Refused(OpRefused::Conflict {
            owner: Box::new(Owner {
                id: ConnectionId {
                    epoch: 4,
                    serial: 3,
                },
                gateway: "gw-1".into(),
                device: "web".into(),
                granted: 5,
                live: true,
            }),
        }),
        OpOutcome::Refused(OpRefused::Superseded {
            by: ConnectionId {
                epoch: 4,
                serial: 3,
            },
        }),
        OpOutcome::Refused(OpRefused::Banned(Box::new(ban()))),
    ];
    let done = BatchDone {
        revision: 6,
        ops: Arc::from(ops),
    };
    let refused = |kind| ChangeRefused {
        kind,
        why: "no such node".to_owned(),
    };
    let answers = [
        Answer::Opened {
            epoch: EPOCH,
            lease_ms: 3000,
        },
        Answer::Taken { epoch: EPOCH },
        Answer::NotOpened {
            why: "the lease is too short".to_owned(),
        },
        Answer::Ended { existed: true },
        Answer::Batch(Ok(done)),
        Answer::Batch(Err(BatchRefused::Gap { expected: 3 })),
        Answer::Renewed {
            lease_ms: 3000,
            release: vec![(
                ConnectionId {
                    epoch: EPOCH,
                    serial: 1,
                },
                Release::superseded(),
            )],
            revision: 9,
        },
        Answer::Gone,
        Answer::Asked {
            connections: vec![ConnectionId {
                epoch: EPOCH,
                serial: 1,
            }],
            revision: 9,
        },
        Answer::Unbanned {
            existed: true,
            revision: 9,
        },
        Answer::Drained {
            revision: 9,
            changed: Ok(true),
        },
        Answer::Drained {
            revision: 9,
            changed: Err(DrainRefused::Unknown),
        },
        Answer::WebhookPut(Ok(24)),
        Answer::WebhookPut(Err(WebhookRefused::TooMany)),
        Answer::WebhookRemoved(true, 9),
        Answer::Leases(vec![(EPOCH, 2411)]),
        Answer::Cluster(switchboard_wire::raft_group::RaftGroup {
            members: vec![http::Member::default()],
            ..switchboard_wire::raft_group::RaftGroup::default()
        }),
        Answer::Changed(Ok(7)),
        Answer::Changed(Err(refused(ChangeRefusal::NoMember))),
        Answer::Changed(Err(refused(ChangeRefusal::Conflict))),
        Answer::Found(found()),
        Answer::LastSeen(vec![Some(1_700_000_000_123), None]),
    ];
    let results = answers
        .into_iter()
        .map(Ok)
        .chain(failures().into_iter().map(Err));
    check(
        "response-3.hex",
        &(1..)
            .zip(results)
            .map(|(id, result)| Response { id, result })
            .collect::<Vec<_>>(),
    );
}

fn failures() -> [Failure; 8] {
    [
        Failure::NotLeader {
            leader: Some((2, "node-2:7200".to_owned())),
        },
        Failure::NoQuorum,
        Failure::Overloaded,
        Failure::NoSpace {
            node: 1,
            dir: "/data".to_owned(),
            free_bytes: 1 << 20,
            reserve_bytes: 1 << 26,
        },
        Failure::Refused {
            why: "a batch has at most 4,096 operations".to_owned(),
        },
        Failure::Ignored { since: 9 },
        Failure::Unknown,
        Failure::ShutOut {
            why: "this node was removed".to_owned(),
        },
    ]
}

fn session() -> Session {
    let OpenSession {
        gateway,
        nonce,
        attempt,
        lease_ms,
        addresses,
    } = open("gw-1");
    Session {
        gateway,
        nonce,
        attempt,
        lease_ms,
        addresses,
        attachment: None,
    }
}

fn connection() -> Connection {
    Connection {
        user: "alice".into(),
        device: "web".into(),
        granted: 6,
        connected_at_ms: 1_700_000_000_123,
        remote: None,
        meta: None,
        meta_version: 2,
        claim: Some(Per::Device),
    }
}

fn found() -> FoundUsers {
    let connections = vec![(
        ConnectionId {
            epoch: EPOCH,
            serial: 1,
        },
        Arc::new(connection()),
    )];
    let users = vec![
        FoundUser {
            user: Some("alice".into()),
            connections,
        },
        FoundUser {
            user: None,
            connections: Vec::new(),
        },
    ];
    FoundUsers {
        revision: 900,
        sessions: vec![(EPOCH, Arc::new(session()))],
        users,
    }
}

#[test]
fn the_watch_keeps_its_form() {
    let (_, applied) = applied();
    let events: Vec<Event> = applied
        .into_iter()
        .flat_map(|applied| applied.events)
        .collect();
    let frames = [
        WatchFrame::SnapshotSessions {
            sessions: vec![(EPOCH, Arc::new(session()))],
            drains: vec![(
                "gw-1".into(),
                DrainMark {
                    since: 9,
                    session: None,
                    plan: drain("gw-1", None).plan,
                },
            )],
            reserved: None,
        },
        WatchFrame::SnapshotEnd { revision: 900 },
        WatchFrame::Events {
            revision: 901,
            at_ms: 1_700_000_000_456,
            events,
        },
        WatchFrame::Progress {
            revision: 902,
            stamp: Some(7),
        },
        WatchFrame::Compacted { oldest: 800 },
        WatchFrame::Ended {
            why: "this node stops".to_owned(),
        },
        WatchFrame::Members(vec!["node-2:7200".to_owned()]),
    ];
    check("watch-3.hex", &frames);
}
