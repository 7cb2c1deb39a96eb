//! Tests of apps, their quotas and their members.

use super::*;
use crate::{
    AppWebhook, Applied, Batch, Command, Entry, GatewayAddresses, Op, OpOutcome, OpenSession,
    Outcome, Policy, Reason,
};

/// Applies a command, and checks that the state is valid and survives a snapshot.
fn apply(directory: &mut Directory, command: Command) -> Applied {
    let applied = directory.apply(
        directory.revision() + 1,
        &Entry {
            at_ms: 0,
            commands: vec![command],
        },
    );
    directory.check_invariants().unwrap();
    let mut bytes = Vec::new();
    directory.write_to(&mut bytes).unwrap();
    let read = Directory::read_from(&mut bytes.as_slice()).unwrap();
    assert_eq!(
        (read.digest(), read.check_invariants()),
        (directory.digest(), Ok(()))
    );
    applied
}

fn put(directory: &mut Directory, app: App) -> Outcome {
    apply(directory, Command::App(AppCommand::Put(Arc::new(app))))
        .outcomes
        .remove(0)
}

/// Directory with the sessions 1 and 2.
fn with_sessions() -> Directory {
    let mut directory = Directory::new();
    for gateway in ["gw-1", "gw-2"] {
        let gateway = gateway.into();
        let nonce = "n".into();
        let addresses = GatewayAddresses::default();
        apply(
            &mut directory,
            Command::OpenSession(OpenSession {
                gateway,
                nonce,
                attempt: 1,
                lease_ms: 1,
                addresses,
            }),
        );
    }
    directory
}

fn batch(epoch: Epoch, op: Op) -> Command {
    Command::Batch(Batch {
        epoch,
        seq: None,
        ops: vec![op],
    })
}

fn end(epoch: Epoch) -> Command {
    Command::EndSession {
        epoch,
        reason: Reason::Died,
        fenced: true,
    }
}

fn is_granted(
    directory: &mut Directory,
    epoch: Epoch,
    user: Arc<str>,
    since: Option<Revision>,
) -> bool {
    let serial = directory.revision();
    let device = Arc::default();
    let policy = Policy::multi(9);
    let register = Register {
        serial,
        user,
        device,
        policy,
        since,
        connected_at_ms: 0,
        remote: None,
        meta: None,
    };
    let outcomes = apply(directory, batch(epoch, Op::Register(register))).outcomes;
    matches!(&outcomes[0], Outcome::Batch(Ok(done)) if matches!(done.ops[0], OpOutcome::Registered { .. }))
}

#[test]
fn an_app_replaces_only_the_version_that_it_names() {
    let mut directory = Directory::new();
    for (id, key, secret, version, outcome) in [
        ("a", "k", "s", 0, Ok(true)),
        ("a", "k", "s", 0, Ok(false)),
        ("a", "k", "t", 0, Err(AppRefused::IdTaken)),
        ("b", "k", "t", 0, Err(AppRefused::KeyTaken)),
        ("a", "l", "t", 1, Ok(true)),
        ("a", "l", "u", 1, Err(AppRefused::Changed)),
        ("b", "k", "t", 0, Ok(true)),
        ("default", "m", "t", 0, Err(AppRefused::Invalid)),
        ("c", "m:n", "t", 0, Err(AppRefused::Invalid)),
    ] {
        assert_eq!(
            put(
                &mut directory,
                App {
                    version,
                    ..App::new(id, key, secret, 0)
                }
            ),
            Outcome::App(outcome)
        );
    }
}

#[test]
fn the_quota_of_an_app_counts_its_own_live_connections() {
    let mut directory = with_sessions();
    let ann = || scope::scoped("a", "ann");
    assert!(
        !is_granted(&mut directory, 1, ann(), None),
        "the app does not exist"
    );
    let mut app = App::new("a", "k", "s", 0);
    app.settings.connections_max = 1;
    put(&mut directory, app);
    assert!(is_granted(&mut directory, 2, "ann".into(), None));
    assert!(is_granted(&mut directory, 1, ann(), None));
    assert!(!is_granted(&mut directory, 2, ann(), None));
    assert!(
        is_granted(&mut directory, 1, ann(), Some(1)),
        "an open socket keeps its place"
    );
    let counts = [None, Some("a")]
        .map(|app| directory.stats_of(app))
        .map(|stats| (stats.connections, stats.users));
    assert_eq!(counts, [(1, 1), (2, 1)]);
    apply(&mut directory, end(1));
    assert!(is_granted(&mut directory, 2, ann(), None));
    apply(&mut directory, Command::Reclaim { epoch: 1, limit: 9 });
    assert_eq!(
        [None, Some("a"), Some("b")].map(|app| directory.connections_in(app, 2)),
        [1, 1, 0]
    );
}

#[test]
fn a_member_outlives_its_session_until_the_log_removes_it() {
    let mut directory = with_sessions();
    let webhook = AppWebhook {
        url: "u".into(),
        events: Vec::new(),
        channel_prefix: "".into(),
        batch: false,
    };
    put(
        &mut directory,
        App {
            webhooks: vec![webhook],
            ..App::new("a", "k", "s", 0)
        },
    );
    let member = |app, user, info| {
        Membership {
            app,
            channel: "room",
            user,
            info,
        }
        .topic()
    };
    let mut changes = |command| -> Vec<String> {
        let changes = apply(&mut directory, command).channel_changes;
        changes
            .iter()
            .map(|change| format!("{:?} {:?}", change.movement, change.user))
            .collect()
    };
    let topics = vec![
        scope::scoped("a", "room"),
        member("a", "ann", "1"),
        member("a", "an", "1"),
        member("a-b", "ann", "1"),
    ];
    assert_eq!(
        changes(batch(1, Op::Join { topics })),
        [
            "Arrival None",
            "Arrival Some(\"ann\")",
            "Arrival Some(\"an\")"
        ]
    );
    let drop_members = || {
        Command::App(AppCommand::DropMembers {
            app: "a".into(),
            epoch: 1,
        })
    };
    assert!(changes(drop_members()).is_empty(), "the session is live");
    assert!(changes(end(1)).is_empty());
    assert_eq!(
        changes(Command::Reclaim { epoch: 1, limit: 9 }),
        ["Departure None"]
    );
    assert!(
        changes(batch(
            2,
            Op::Join {
                topics: vec![member("a", "ann", "2")]
            }
        ))
        .is_empty()
    );
    let users = |directory: &Directory| -> Vec<String> {
        directory
            .members()
            .of_channel("a", "room")
            .map(|member| member.user.to_owned())
            .collect()
    };
    assert_eq!(users(&directory), ["an", "ann"]);
    assert_eq!(
        directory.absent_members().collect::<Vec<_>>(),
        [(1, "a".into()), (1, "a-b".into())]
    );
    assert_eq!(
        apply(&mut directory, drop_members()).channel_changes.len(),
        1
    );
    assert_eq!(users(&directory), ["ann"]);
    assert_eq!(
        (
            directory.absent_members().count(),
            directory.topics("").count()
        ),
        (1, 0)
    );
}

#[test]
fn the_remains_of_a_removed_app_are_found_among_those_of_others() {
    let mut directory = Directory::new();
    let users = ["shop", "shop-2", "sho"].map(|app| {
        put(&mut directory, App::new(app, app, "secret", 0));
        scope::scoped(app, "alice")
    });
    for user in users.iter().cloned().chain(["alice".into()]) {
        let revocation = crate::Revocation {
            issued_before_ms: 1,
            until_ms: 2,
        };
        apply(
            &mut directory,
            Command::Ban {
                user: Arc::clone(&user),
                ban: crate::Ban {
                    until_ms: None,
                    reason: None,
                },
            },
        );
        apply(&mut directory, Command::RevokeTokens { user, revocation });
    }
    assert!(!directory.has_remains_of("shop") && directory.removal_of_remains().next().is_none());
    apply(
        &mut directory,
        Command::App(AppCommand::Remove("shop".into())),
    );
    for command in directory.removal_of_remains().collect::<Vec<_>>() {
        assert!(directory.has_remains_of("shop") && !directory.has_remains_of("s"));
        apply(&mut directory, command);
    }
    assert!(!directory.has_remains_of("shop"));
    assert_eq!(
        (directory.bans().count(), directory.revocations().count()),
        (3, 3)
    );
}

#[test]
fn a_newcomer_of_one_device_meets_no_connection_of_the_others() {
    let mut directory = with_sessions();
    let multi = Policy::Multi {
        max: 2,
        per: crate::Per::Device,
    };
    let oldest = Policy::OldestWins {
        per: crate::Per::Device,
    };
    let register = |serial: u64, device: u64| {
        let user = "alice".into();
        let device = device.to_string().into();
        let policy = if serial.is_multiple_of(2) {
            multi
        } else {
            oldest
        };
        Op::Register(Register {
            serial,
            user,
            device,
            policy,
            connected_at_ms: 0,
            remote: None,
            meta: None,
            since: None,
        })
    };
    let ops = (0..500)
        .map(|n| register(n, n))
        .chain([register(500, 6), register(502, 6), register(503, 7)])
        .collect();
    let applied = apply(
        &mut directory,
        Command::Batch(Batch {
            epoch: 1,
            seq: None,
            ops,
        }),
    );
    let Outcome::Batch(Ok(done)) = &applied.outcomes[0] else {
        panic!("{:?}", applied.outcomes)
    };
    assert!(
        done.ops[..501]
            .iter()
            .all(|op| matches!(op, OpOutcome::Registered { .. }))
    );
    assert!(matches!(
        done.ops[501],
        OpOutcome::Refused(OpRefused::ConnectionLimit { max: 2 })
    ));
    assert!(matches!(
        done.ops[502],
        OpOutcome::Refused(OpRefused::Conflict { .. })
    ));
    let held = directory
        .users
        .get(crate::users::hash_of("alice"), "alice", &directory.pages)
        .unwrap();
    let near = |device, claims_only| {
        held.rival_candidates(device, claims_only)
            .iter()
            .map(|id| id.serial)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        [near("6", false), near("6", true), near("7", true)],
        [vec![6, 500], vec![], vec![7]]
    );
}

#[test]
fn an_app_outlasts_a_changed_file_and_a_new_key_but_not_its_removal() {
    let continues = |key, created_ms, is_fixed| {
        App {
            is_fixed,
            ..App::new("1", key, "s", created_ms)
        }
        .continues(&App::new("1", "key", "s", 1))
    };
    assert!(continues("key", 2, true) && continues("new", 1, false));
    assert!(!continues("key", 2, false) && !continues("new", 2, true));
}
