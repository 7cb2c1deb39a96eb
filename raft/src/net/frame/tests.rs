//! Round trips of every message, over the whole range of every number.

use std::collections::BTreeMap;
use std::fmt::Debug;

use openraft::raft::{AppendError, TransferLeaderError};
use openraft::{EntryPayload, Membership};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::result::maybe_ok;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::*;
use crate::entry::{Data, Entry, LeaderId, LogId, MemberRecord, NOBODY, StoredMembership};

/// Numbers next to every power of two, where varints grow and narrower types end, and any others.
fn number() -> impl Strategy<Value = u64> {
    let near = |bits: u32, offset: i64| {
        1u64.checked_shl(bits)
            .unwrap_or(0)
            .wrapping_add_signed(offset)
    };
    let edges = prop::sample::select(vec![7, 14, 32, 53, 64]);
    prop_oneof![
        (edges, -2..=2i64).prop_map(move |(bits, offset)| near(bits, offset)),
        (0..64u32, -1..=1i64).prop_map(move |(bits, offset)| near(bits, offset)),
        any::<u64>(),
    ]
}

fn text() -> impl Strategy<Value = String> {
    (any::<char>(), prop_oneof![0..3usize, 126..130usize])
        .prop_map(|(letter, count)| letter.to_string().repeat(count))
}

fn log_id() -> impl Strategy<Value = LogId> {
    [number(), number(), number()].prop_map(|[term, node_id, index]| LogId {
        leader_id: LeaderId { term, node_id },
        index,
    })
}

fn vote() -> impl Strategy<Value = Vote> {
    (log_id(), any::<bool>()).prop_map(|(id, committed)| Vote {
        leader_id: id.leader_id,
        committed,
    })
}

fn addresses() -> impl Strategy<Value = Addresses> {
    (text(), text()).prop_map(|(peer, api)| Addresses { peer, api })
}

fn formats() -> impl Strategy<Value = Formats> {
    any::<[u8; 3]>().prop_map(|[oldest, newest, writes]| Formats {
        oldest,
        newest,
        writes,
    })
}

/// One or two sets of voters, and at times a learner.
fn membership() -> impl Strategy<Value = Membership<NodeId, MemberRecord>> {
    let record =
        (addresses(), number()).prop_map(|(addresses, nonce)| MemberRecord { addresses, nonce });
    (btree_map(number(), record, 1..5), vec(1..4usize, 1..3)).prop_map(
        |(members, sizes): (BTreeMap<_, _>, _)| {
            let voters = sizes
                .into_iter()
                .map(|size| members.keys().copied().take(size).collect())
                .collect();
            Membership::new(voters, members).unwrap()
        },
    )
}

fn entry() -> impl Strategy<Value = Entry> {
    let length = prop_oneof![0..3usize, 126..130usize, 16_382..16_386usize];
    let payload = prop_oneof![
        Just(EntryPayload::Blank),
        (any::<u8>(), length)
            .prop_map(|(byte, length)| EntryPayload::Normal(Data(vec![byte; length].into()))),
        membership().prop_map(EntryPayload::Membership),
    ];
    (log_id(), payload).prop_map(|(log_id, payload)| Entry { log_id, payload })
}

fn for_all<T: Debug>(values: impl Strategy<Value = T>, check: impl Fn(T)) {
    let config = Config {
        failure_persistence: None,
        ..Config::default()
    };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let outcome = runner.run(&values, |value| {
        check(value);
        Ok(())
    });
    outcome.unwrap();
}

/// Decodes an encoded message, and checks that a byte more or less makes it undecodable.
fn sent<T: Message>(message: &T) -> T {
    let frame = encode(message).unwrap();
    assert!(
        decode::<T>(&[&frame[..], &[0]].concat()).is_err(),
        "a byte is left over"
    );
    assert!(
        decode::<T>(&frame[..frame.len() - 1]).is_err(),
        "a byte is missing"
    );
    decode(&frame).unwrap()
}

/// openraft's requests can't be compared, but they print all of their fields.
fn assert_same<T: Debug>(one: &T, other: &T) {
    assert_eq!(format!("{one:?}"), format!("{other:?}"));
}

fn round_trips<T: Message + Debug>(messages: impl Strategy<Value = T>) {
    for_all(messages, |message| assert_same(&sent(&message), &message));
}

fn call_round_trips<C: Call<Answer: Debug> + Debug>(
    requests: impl Strategy<Value = C>,
    answers: impl Strategy<Value = C::Answer>,
) {
    round_trips((number(), requests).prop_map(|(number, body)| Request { number, body }));
    for_all((number(), answers), |(number, body)| {
        let answer = Answer::<C> { number, body };
        let received = sent(&answer);
        assert_same(
            &(received.number, received.body),
            &(answer.number, answer.body),
        );
    });
}

#[test]
fn greetings_survive_a_round_trip() {
    let hellos = (
        text(),
        [number(), number(), number(), number()],
        (0..=SPEAKS.0, SPEAKS.1..),
        formats(),
    );
    for_all(
        hellos,
        |(cluster, [from, from_nonce, to, to_nonce], speaks, formats)| {
            let hello = Hello {
                cluster,
                from,
                from_nonce,
                to,
                to_nonce,
                purpose: Purpose::Vote,
                speaks,
                formats,
                membership: MembershipVersion {
                    node: from,
                    applied_at: to,
                    ..MembershipVersion::default()
                },
            };
            assert_eq!(Hello::decode(&hello.encode()), Ok((hello, SPEAKS.1)));
        },
    );
    let refusal = prop_oneof![
        any::<(u8, u8)>().prop_map(|(theirs, ours)| Refusal::HelloForm { theirs, ours }),
        any::<[(u8, u8); 2]>().prop_map(|[theirs, ours]| Refusal::Version { theirs, ours }),
        formats().prop_map(
            |Formats {
                 oldest,
                 newest,
                 writes,
             }| Refusal::Format {
                writes,
                oldest,
                newest
            }
        ),
        (text(), text()).prop_map(|(theirs, ours)| Refusal::Cluster { theirs, ours }),
        (number(), number()).prop_map(|(wanted, here)| Refusal::WrongNode { wanted, here }),
        number().prop_map(Refusal::OtherDirectory),
        number().prop_map(Refusal::Impostor),
        number().prop_map(Refusal::NoSpace),
        number().prop_map(Refusal::Removed),
        number().prop_map(Refusal::Outdated),
        number().prop_map(Refusal::OldCopy),
        prop::sample::select(vec![Refusal::Garbage, Refusal::Busy]),
    ];
    round_trips(refusal.prop_map(Greeting::Refused));
    round_trips(any::<u8>().prop_map(|version| Greeting::Welcome { version }));
    round_trips(formats());
}

#[test]
fn a_node_that_is_too_old_is_told_the_step_between() {
    for speaks in [(1, 1), (1, 4)] {
        let start: HelloStart = (
            "prod".to_owned(),
            [1, 1001, 2, 1002],
            Purpose::Append,
            speaks,
        );
        let hello = postcard::to_extend(&(start, [3u8, 6, 3]), vec![HELLO_FORMAT]).unwrap();

        let refusal = Hello::decode(&hello).unwrap_err();
        let expected = Refusal::Version {
            theirs: speaks,
            ours: (5, 5),
        };
        assert_eq!(refusal, expected);
        assert!(refusal.to_string().contains("through 0.6.0"), "{refusal}");
    }
}

#[test]
fn appends_survive_a_round_trip() {
    let appends = (
        number(),
        vote(),
        option::of(log_id()),
        vec(entry(), 0..4),
        option::of(log_id()),
    );
    for_all(
        appends,
        |(number, vote, prev_log_id, entries, leader_commit)| {
            let request = AppendEntriesRequest {
                vote,
                prev_log_id,
                entries: entries.clone(),
                leader_commit,
            };
            let AppendMessage::Append(same, received) =
                sent(&AppendMessage::Append(number, request))
            else {
                panic!("an append became a ping");
            };
            let received = (
                same,
                received.vote,
                received.prev_log_id,
                received.entries,
                received.leader_commit,
            );
            assert_eq!(
                received,
                (number, vote, prev_log_id, entries, leader_commit)
            );
        },
    );
    assert!(matches!(sent(&AppendMessage::Ping), AppendMessage::Ping));
    let space =
        (text(), number(), number(), any::<bool>()).prop_map(|(dir, free, reserve, short)| Space {
            dir: dir.into(),
            free,
            reserve,
            short,
        });
    let error = prop_oneof![
        log_id().prop_map(|log_id| AppendError::Conflict { log_id, hint: None }),
        vote().prop_map(AppendError::HigherVote)
    ];
    let answers = (
        number(),
        option::of(space),
        maybe_ok(option::of(log_id()), error),
        any::<bool>(),
        option::of(prop::sample::select(vec![
            Stall::Disk,
            Stall::Apply,
            Stall::Requests,
        ])),
    );
    round_trips(
        answers.prop_map(|(number, short, result, loading, stall)| AppendAnswer {
            number,
            short,
            result,
            loading,
            stall,
        }),
    );
}

#[test]
fn votes_survive_a_round_trip() {
    let fields = || (vote(), option::of(log_id()), any::<bool>());
    let request = || {
        fields().prop_map(|(vote, last_log_id, is_transfer)| VoteRequest {
            vote,
            last_log_id,
            leadership_transfer_from: is_transfer
                .then(|| Vote::new_committed(vote.leader_id.term.saturating_sub(1), NOBODY)),
        })
    };
    let requests = prop_oneof![
        request().prop_map(VoteMessage::Vote),
        request().prop_map(VoteMessage::PreVote),
        (vote(), number(), option::of(log_id())).prop_map(
            |(from, to, last)| VoteMessage::Transfer(TransferLeaderRequest::new(from, to, last))
        ),
    ];
    let refusal = prop_oneof![
        (vote(), vote())
            .prop_map(|(expected, actual)| TransferLeaderError::VoteChanged { expected, actual }),
        (option::of(log_id()), option::of(log_id()))
            .prop_map(|(expected, actual)| TransferLeaderError::LogNotFlushed { expected, actual }),
    ];
    let response = fields().prop_map(|(vote, last_log_id, vote_granted)| VoteResponse {
        vote,
        vote_granted,
        last_log_id,
    });
    let answers = prop_oneof![
        response.prop_map(VoteAnswer::Vote),
        maybe_ok(Just(()), refusal).prop_map(VoteAnswer::Transfer),
        Just(()).prop_map(|()| VoteAnswer::Stopped),
    ];
    call_round_trips(requests, answers);
}

#[test]
fn snapshot_messages_survive_a_round_trip() {
    let heads = (
        vote(),
        option::of(log_id()),
        option::of(log_id()),
        membership(),
        number(),
    );
    round_trips(
        heads.prop_map(|(vote, last_log_id, changed, members, bytes)| {
            let meta = SnapshotMeta {
                last_log_id,
                last_membership: StoredMembership::new(changed, members),
            };
            SnapshotHead { vote, meta, bytes }
        }),
    );
    round_trips(vote().prop_map(|vote| SnapshotAnswer::Installed(SnapshotResponse { vote })));
    round_trips(text().prop_map(SnapshotAnswer::Failed));
}

#[test]
fn reads_and_questions_about_members_survive_a_round_trip() {
    let reads = prop_oneof![
        number().prop_map(ReadAnswer::Index),
        Just(ReadAnswer::NotLeader),
        Just(ReadAnswer::NoQuorum)
    ];
    call_round_trips(
        option::of(vote()).prop_map(|vote| ReadMessage { vote }),
        reads,
    );
    let founders = || btree_set(number(), 0..5);
    let answers = prop_oneof![
        (number(), addresses())
            .prop_map(|(nonce, addresses)| FoundingAnswer::Empty { nonce, addresses }),
        any::<bool>().prop_map(|is_member| FoundingAnswer::Founded { is_member }),
        Just(FoundingAnswer::Underway),
        founders().prop_map(|founders| FoundingAnswer::OtherFounders { founders }),
    ];
    call_round_trips(
        founders().prop_map(|founders| FoundingMessage { founders }),
        answers,
    );
    let answers = prop_oneof![
        (number(), addresses())
            .prop_map(|(nonce, addresses)| JoinAnswer::Waiting { nonce, addresses }),
        Just(JoinAnswer::Founder),
        ([number(), number(), number()], addresses()).prop_map(
            |([nonce, process, cluster_id], addresses)| {
                JoinAnswer::Stored {
                    nonce,
                    process,
                    cluster_id,
                    addresses,
                }
            }
        ),
    ];
    call_round_trips(Just(()).prop_map(|()| JoinMessage), answers);
}

#[test]
fn a_call_is_its_number_and_then_its_body() {
    let vote = Some(Vote::new_committed(7, 3));
    let read = Request {
        number: 300,
        body: ReadMessage { vote },
    };
    assert_eq!(encode(&read).unwrap(), [0xac, 2, 1, 7, 3, 1][..]);
    assert_eq!(
        encode(&Request {
            number: 300,
            body: JoinMessage
        })
        .unwrap(),
        [0xac, 2][..]
    );
    assert_eq!(
        encode(&Answer::<ReadMessage> {
            number: 300,
            body: ReadAnswer::Index(5)
        })
        .unwrap(),
        [0xac, 2, 0, 5][..]
    );
}
