//! Comparison with fixtures of every format that this crate writes to disk or to another member.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, Membership};
use raft_log::codeq::{Decode, Encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::data_dir::identity::{Identity, IdentityError};
use crate::disk::space::Space;
use crate::entry::{
    Data, Entry, LeaderId, LogId, MemberRecord, SnapshotMeta, StoredMembership, Vote,
};
use crate::member_history::MemberHistory;
use crate::membership_version::{Generation, MembershipVersion};
use crate::net::discovery::{Admission, Announcement, DiscoveryAnswer};
use crate::net::frame::{
    AppendAnswer, AppendMessage, FoundingAnswer, FoundingMessage, Greeting, Hello, JoinAnswer,
    Purpose, ReadAnswer, ReadMessage, Refusal, SnapshotAnswer, SnapshotHead, VoteAnswer,
    VoteMessage,
};
use crate::settings::{Addresses, Formats, LogEngine};
use crate::snapshot::{BlockReader, BlockWriter, Head};
use crate::stalls::Stall;

use switchboard_test_support::golden as fixture;

fn at(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name)
}

fn check<T: Serialize + DeserializeOwned>(name: &str, messages: &[T]) {
    fixture::check_messages(&at(name), messages);
}

fn log_id(index: u64) -> LogId {
    LogId {
        leader_id: LeaderId {
            term: 7,
            node_id: 2,
        },
        index,
    }
}

fn space() -> Space {
    Space {
        dir: "/data".into(),
        free: 1 << 20,
        reserve: 1 << 26,
        short: true,
    }
}

fn record(id: u64) -> MemberRecord {
    let addresses = Addresses {
        peer: format!("node-{id}:7200"),
        api: format!("node-{id}:7100"),
    };
    MemberRecord {
        addresses,
        nonce: 1000 + id,
    }
}

/// Two voters that are being replaced by three, and a learner.
fn membership() -> Membership<u64, MemberRecord> {
    let voters = vec![BTreeSet::from([1, 2]), BTreeSet::from([1, 2, 3])];
    Membership::new(
        voters,
        (1..=4)
            .map(|id| (id, record(id)))
            .collect::<BTreeMap<_, _>>(),
    )
    .unwrap()
}

fn entries() -> Vec<Entry> {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Data(Bytes::from_static(b"what is replicated"))),
        EntryPayload::Membership(membership()),
    ];
    payloads
        .into_iter()
        .zip(300..)
        .map(|(payload, index)| Entry {
            log_id: log_id(index),
            payload,
        })
        .collect()
}

fn head() -> Head {
    let last_membership = StoredMembership::new(Some(log_id(302)), membership());
    let mut history = MemberHistory::default();
    history.note(
        [(1, record(1)), (9, record(9))]
            .iter()
            .map(|(id, record)| (id, record)),
    );
    Head {
        cluster: "prod".to_owned(),
        meta: SnapshotMeta {
            last_log_id: Some(log_id(400)),
            last_membership,
        },
        history,
    }
}

#[test]
fn greetings_keep_their_form() {
    let purposes = [
        Purpose::Append,
        Purpose::Heartbeat,
        Purpose::Vote,
        Purpose::Read,
        Purpose::Snapshot,
        Purpose::Founding,
        Purpose::Join,
    ];
    let generation = Generation::of(&head().history, &head().meta.last_membership);
    let generation = Generation {
        added: 5,
        removed: 1,
        ..generation
    };
    let membership = MembershipVersion {
        node: 1,
        cluster_id: 1001,
        generation,
        applied_at: 302,
        logged_at: 305,
        second_leader: Some((7, 2)),
    };

    let hello = |purpose| Hello {
        cluster: "prod".to_owned(),
        from: 1,
        from_nonce: 1001,
        to: 2,
        to_nonce: 1002,
        purpose,
        speaks: (1, 5),
        formats: Formats {
            oldest: 1,
            newest: 2,
            writes: 1,
        },
        membership,
    };
    let hellos: Vec<u8> = purposes
        .iter()
        .flat_map(|purpose| hello(*purpose).encode())
        .collect();
    fixture::check(&at("hello-5.hex"), &hellos);
    assert_eq!(Hello::decode(&hellos), Ok((hello(Purpose::Append), 5)));

    let refusals = [
        Refusal::Garbage,
        Refusal::HelloForm { theirs: 9, ours: 2 },
        Refusal::Version {
            theirs: (2, 3),
            ours: (1, 1),
        },
        Refusal::Format {
            writes: 3,
            oldest: 1,
            newest: 2,
        },
        Refusal::Cluster {
            theirs: "dev".to_owned(),
            ours: "prod".to_owned(),
        },
        Refusal::WrongNode { wanted: 1, here: 2 },
        Refusal::OtherDirectory(2),
        Refusal::Impostor(3),
        Refusal::Busy,
        Refusal::NoSpace(3),
        Refusal::Removed(4),
    ];
    let greetings =
        std::iter::once(Greeting::Welcome { version: 1 }).chain(refusals.map(Greeting::Refused));
    check("greeting-2.hex", &greetings.collect::<Vec<_>>());

    check(
        "formats-2.hex",
        &[Formats {
            oldest: 3,
            newest: 4,
            writes: 3,
        }],
    );

    check("membership-version-3.hex", &[membership]);
    check(
        "greeting-3.hex",
        &[Refusal::Outdated(1), Refusal::OldCopy(2)].map(Greeting::Refused),
    );
}

#[test]
#[expect(clippy::too_many_lines, reason = "a list of cases")]
fn messages_keep_their_form() {
    let vote = Vote {
        leader_id: LeaderId {
            term: 7,
            node_id: 2,
        },
        committed: true,
    };
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: Some(log_id(299)),
        entries: entries(),
        leader_commit: Some(log_id(298)),
    };
    check(
        "append-1.hex",
        &[AppendMessage::Ping, AppendMessage::Append(5, append)],
    );

    let conflict = AppendError::Conflict {
        log_id: log_id(300),
        hint: None,
    };
    let answers = [
        (5, None, Ok(Some(log_id(302))), Stall::Disk),
        (6, Some(space()), Err(conflict), Stall::Apply),
        (7, None, Err(AppendError::HigherVote(vote)), Stall::Requests),
    ];
    let answers = answers.map(|(number, short, result, stall)| AppendAnswer {
        number,
        short,
        loading: result.is_ok(),
        result,
        stall: Some(stall),
    });
    check("append-answer-5.hex", &answers);

    let request = VoteRequest {
        vote,
        last_log_id: Some(log_id(302)),
        leadership_transfer_from: Some(Vote::new_committed(6, 1)),
    };
    let transfer = TransferLeaderRequest::new(vote, 3, Some(log_id(302)));
    check(
        "vote-1.hex",
        &[
            VoteMessage::Vote(request.clone()),
            VoteMessage::PreVote(request),
            VoteMessage::Transfer(transfer),
        ],
    );

    let granted = VoteResponse {
        vote,
        vote_granted: true,
        last_log_id: Some(log_id(302)),
    };
    let answers = [
        VoteAnswer::Vote(granted),
        VoteAnswer::Transfer(Ok(())),
        VoteAnswer::Stopped,
    ];
    check("vote-answer-1.hex", &answers);

    let refusals = [
        TransferLeaderError::VoteChanged {
            expected: vote,
            actual: Vote::new(8, 3),
        },
        TransferLeaderError::LogNotFlushed {
            expected: Some(log_id(302)),
            actual: None,
        },
    ];
    check(
        "transfer-refusal-1.hex",
        &refusals.map(|refusal| VoteAnswer::Transfer(Err(refusal))),
    );

    check(
        "read-5.hex",
        &[None, Some(vote)].map(|vote| ReadMessage { vote }),
    );
    check(
        "read-answer-1.hex",
        &[
            ReadAnswer::Index(300),
            ReadAnswer::NotLeader,
            ReadAnswer::NoQuorum,
        ],
    );

    check(
        "snapshot-head-1.hex",
        &[SnapshotHead {
            vote,
            meta: head().meta,
            bytes: 1 << 20,
        }],
    );
    let answers = [
        SnapshotAnswer::Installed(SnapshotResponse { vote }),
        SnapshotAnswer::Failed("the disk is full".to_owned()),
    ];
    check("snapshot-answer-1.hex", &answers);

    check(
        "founding-1.hex",
        &[FoundingMessage {
            founders: BTreeSet::from([1, 2, 3]),
        }],
    );
    let answers = [
        FoundingAnswer::Empty {
            nonce: 1001,
            addresses: record(1).addresses,
        },
        FoundingAnswer::Founded { is_member: true },
        FoundingAnswer::Underway,
        FoundingAnswer::OtherFounders {
            founders: BTreeSet::from([1, 2]),
        },
    ];
    check("founding-answer-1.hex", &answers);

    let answers = [
        JoinAnswer::Waiting {
            nonce: 1004,
            addresses: record(4).addresses,
        },
        JoinAnswer::Founder,
        JoinAnswer::Stored {
            nonce: 1004,
            process: 77,
            cluster_id: 1001,
            addresses: record(4).addresses,
        },
    ];
    check("join-answer-1.hex", &answers);
}

#[test]
fn messages_of_discovery_keep_their_form() {
    check("discovery-purpose-2.hex", &[Purpose::Discovery]);
    let addresses = record(4).addresses;
    let announcement = Announcement {
        process: 77,
        addresses,
        cluster_id: 1001,
        last_log: Some(302),
        is_listed: true,
    };
    check("announcement-1.hex", &[announcement]);

    let peer = || record(1).addresses.peer;
    let admissions = [
        Admission::Settled,
        Admission::Spare,
        Admission::Pending("why".to_owned()),
        Admission::Removed,
        Admission::Twin(peer()),
    ];
    let mut answers = vec![
        DiscoveryAnswer::Empty {
            id: 1,
            record: record(1),
            nodes: BTreeSet::from([peer()]),
        },
        DiscoveryAnswer::Sought { by: 2 },
        DiscoveryAnswer::Restored,
        DiscoveryAnswer::Follower {
            leader: Some(peer()),
        },
    ];
    answers.extend(admissions.map(DiscoveryAnswer::Leader));
    check("discovery-answer-1.hex", &answers);

    let banned = DiscoveryAnswer::Banned {
        id: 1,
        record: record(1),
        nodes: BTreeSet::from([peer()]),
    };
    check("discovery-ban-5.hex", &[banned]);
}

#[test]
fn log_records_keep_their_form() {
    use crate::log::{DiskLogId, DiskPayload, DiskVote, Owner};
    let mut bytes = Vec::new();
    Owner { id: 1, nonce: 1001 }.encode(&mut bytes).unwrap();
    DiskVote::from(&Vote {
        leader_id: LeaderId {
            term: 7,
            node_id: 2,
        },
        committed: true,
    })
    .encode(&mut bytes)
    .unwrap();

    for entry in entries() {
        let from = bytes.len();
        DiskLogId::from(&entry.log_id).encode(&mut bytes).unwrap();
        let payload = DiskPayload::of(&entry);
        payload.encode(&mut bytes).unwrap();

        let mut rest = &bytes[from..];
        assert_eq!(
            DiskLogId::decode(&mut rest).unwrap(),
            DiskLogId::from(&entry.log_id)
        );
        assert_eq!(DiskPayload::decode(&mut rest).unwrap(), payload);
    }

    fixture::check(&at("log-records-1.hex"), &bytes);
}

#[test]
fn an_identity_keeps_its_form() {
    let dir = tempfile::tempdir().unwrap();
    let identity = Identity {
        cluster: "prod".to_owned(),
        id: 1,
        nonce: 1001,
        engine: LogEngine::RaftLog,
    };
    identity.store(dir.path()).unwrap();
    assert_eq!(Identity::load(dir.path()).unwrap(), Some(identity));
    let file = dir.path().join("identity");
    fixture::check(&at("identity-2.hex"), &std::fs::read(&file).unwrap());

    // Format 1, which no release wrote, is recognised.
    std::fs::write(&file, fixture::read(&at("identity-1.hex"))).unwrap();
    assert!(matches!(
        Identity::load(dir.path()),
        Err(IdentityError::Format { format: 1, .. })
    ));
}

#[test]
fn a_snapshot_file_keeps_its_form() {
    let mut writer = BlockWriter::new(Vec::new(), &head()).unwrap();
    writer.write_all(b"the state of the application").unwrap();
    let bytes = writer.finish().unwrap();
    assert_eq!(read_snapshot(&bytes), head());
    fixture::check(&at("snapshot-3.hex"), &bytes);

    // The former format is read, but no longer written.
    let former = fixture::read(&at("snapshot-2.hex"));
    assert_eq!(
        read_snapshot(&former),
        Head {
            cluster: String::new(),
            ..head()
        }
    );
}

fn read_snapshot(bytes: &[u8]) -> Head {
    let (mut reader, head) = BlockReader::new(bytes).unwrap();
    let mut state = String::new();
    reader.read_to_string(&mut state).unwrap();
    assert_eq!(state, "the state of the application");
    reader.finish().unwrap();
    head
}
