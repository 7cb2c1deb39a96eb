//! Fuzz target for sequences of commands, with few users, gateways and serials, so that commands
//! interact.
//!
//! A copy of the directory that is restored from a snapshot midway must behave like the original
//! from then on.

use std::sync::Arc;

use arbitrary::{Arbitrary, Unstructured};
use switchboard_directory::{
    ApiKey, App, AppCommand, Applied, AuditRecord, Ban, Batch, Command, ConnectionId, DeadLetter,
    Directory, Disconnect, Drain, DrainPlan, Entry, Epoch, FeedPlace, GatewayAddresses, Handover,
    KeyHash, MessageRule, Op, OpenSession, Outcome, Per, Policy, Reason, Register, Release,
    Retention, Role, RuleCommand, Secret, StoreChoice, UrlOwner, Webhook, WebhookReport, Whom,
    scope,
};

/// Maximum steps of a sequence. Every step is checked completely, so longer sequences only take
/// longer.
const STEPS_MAX: usize = 64;

const USERS: [&str; 4] = ["ada", "bob", "cy", ""];
const DEVICES: [&str; 4] = ["", "web", "ios", "a\nb"];
const GATEWAYS: [&str; 4] = ["gw-1", "gw-2", "gw-3", ""];
const NONCES: [&str; 3] = ["n1", "n2", "n\u{7}"];
const TOPICS: [&str; 4] = ["t1", "t2", "t:3", ""];
const APPS: [Option<&str>; 3] = [None, Some("shop"), Some("chat")];
const REMOTES: [&str; 5] = [
    "203.0.113.7:4711",
    "203.0.113.7",
    "[2001:db8::1]:443",
    "[2001:DB8::1]:443",
    "unix",
];

#[derive(Debug, Arbitrary)]
struct Sequence {
    restore_at: u8,
    steps: Vec<Step>,
}

#[derive(Debug, Arbitrary)]
struct Step {
    /// Number of skipped revisions, modulo 4.
    skip: u8,
    commands: Vec<GeneratedCommand>,
}

/// Generated command. Sessions are indices into all sessions ever opened, counted from the latest.
#[derive(Debug, Arbitrary)]
enum GeneratedCommand {
    Open {
        gateway: u8,
        nonce: u8,
        attempt: u8,
    },
    End {
        session: u8,
        reason: u8,
        fenced: bool,
    },
    Release {
        session: u8,
    },
    Reclaim {
        session: u8,
        limit: u8,
    },
    Batch {
        session: u8,
        seq: Option<u8>,
        ops: Vec<GeneratedOp>,
    },
    Disconnect {
        whom: GeneratedTarget,
        code: u16,
    },
    Ban {
        user: u8,
        until: Option<u8>,
    },
    Unban {
        user: u8,
        made: Option<u8>,
    },
    Drain {
        gateway: u8,
        session: Option<u8>,
        to: u8,
    },
    Undrain {
        gateway: u8,
    },
    PutWebhook {
        key: u8,
        url: u16,
        secret: u16,
    },
    RemoveWebhook {
        nth: u8,
    },
    ReportWebhook {
        nth: u8,
        next: u8,
        behind: u8,
        delivered: u8,
        letters: u8,
        length: u16,
    },
    SealWebhook {
        nth: u8,
        secret: u16,
    },
    SealUrl {
        nth: u8,
        of_session: bool,
        url: u16,
    },
    PutKey {
        name: u8,
        text: u8,
        roles: u8,
        patterns: u8,
        first: bool,
    },
    RemoveKey {
        name: u8,
    },
    RecordAudit {
        at: u8,
        count: u8,
        target: u8,
    },
    ForgetAudit {
        before: u8,
    },
    ForgetGateway {
        gateway: u8,
    },
    App {
        app: u8,
        exists: bool,
    },
    Rule(GeneratedRuleCommand),
}

#[derive(Debug, Arbitrary)]
enum GeneratedRuleCommand {
    Put {
        app: u8,
        name: u8,
        patterns: u8,
        count: u8,
        is_preset: bool,
    },
    Remove {
        app: u8,
        name: u8,
    },
    ChooseStore {
        store: u8,
        former: Option<u8>,
    },
    MoveStore {
        former: u8,
        node: u8,
    },
}

#[derive(Debug, Arbitrary)]
enum GeneratedTarget {
    Connection {
        session: u8,
        serial: u8,
    },
    User {
        user: u8,
        device: Option<u8>,
        except: Option<(u8, u8)>,
    },
}

#[derive(Debug, Arbitrary)]
enum GeneratedOp {
    Register {
        serial: u8,
        user: u8,
        device: u8,
        policy: u8,
        max: u8,
        since: Option<u8>,
        remote: Option<u8>,
        meta: Option<u8>,
    },
    Unregister {
        serial: u8,
        reason: u8,
    },
    Meta {
        serial: u8,
        length: u16,
        version: Option<u8>,
    },
    Join {
        topics: u8,
    },
    Leave {
        topics: u8,
    },
}

/// Applies a sequence of commands to a directory and, from some step on, also to a copy restored
/// from its snapshot.
pub fn commands(data: &[u8]) {
    let Ok(Sequence { restore_at, steps }) = Sequence::arbitrary_take_rest(Unstructured::new(data))
    else {
        return;
    };
    let restore_at = usize::from(restore_at) % STEPS_MAX;

    let mut directory = Directory::new();
    let mut copy: Option<Directory> = None;
    let mut frozen = None;
    let mut epochs = Vec::new();

    for (nth, step) in steps.iter().take(STEPS_MAX).enumerate() {
        if nth == restore_at {
            copy = Some(restored(&directory));
            frozen = Some((directory.clone(), directory.digest()));
        }

        let revision = directory.revision() + 1 + u64::from(step.skip % 4);
        let entry = Entry {
            at_ms: 0,
            commands: step
                .commands
                .iter()
                .map(|generated| generated.command(&epochs))
                .collect(),
        };
        let applied = directory.apply(revision, &entry);
        assert_eq!(directory.check_invariants(), Ok(()), "after {entry:?}");

        if let Some(copy) = &mut copy {
            let again = copy.apply(revision, &entry);
            assert_eq!(
                results_text(&again),
                results_text(&applied),
                "a restored copy makes the same of {entry:?}"
            );
        }

        for outcome in &applied.outcomes {
            if let Outcome::Opened(Ok(epoch)) = outcome {
                epochs.push(*epoch);
            }
        }
    }

    if let Some(copy) = copy {
        assert_eq!(copy.check_invariants(), Ok(()));
        assert_eq!(
            copy.digest(),
            directory.digest(),
            "a restored copy stays the same"
        );
    }
    if let Some((frozen, digest)) = frozen {
        assert_eq!(frozen.digest(), digest, "a clone does not change");
    }

    let begun = directory
        .clone()
        .begin_anew()
        .expect("there are revisions left");
    assert_eq!(
        begun.check_invariants(),
        Ok(()),
        "a new cluster begins in order"
    );
    assert_eq!(
        begun.stats().connections,
        0,
        "of an old cluster no connection is left"
    );
}

/// Copy of a directory, restored from its snapshot.
fn restored(directory: &Directory) -> Directory {
    let mut snapshot = Vec::new();
    directory
        .write_to(&mut snapshot)
        .expect("memory takes all bytes");
    let copy =
        Directory::read_from(&mut snapshot.as_slice()).expect("what was written can be read");

    assert_eq!(
        copy.check_invariants(),
        Ok(()),
        "a restored copy is in order"
    );
    assert_eq!(
        copy.digest(),
        directory.digest(),
        "a restored copy is the same"
    );
    copy
}

/// Text of all results of an entry, including the connections and topics that ended with a session.
fn results_text(applied: &Applied) -> String {
    let ends: Vec<_> = applied
        .ends
        .iter()
        .map(|end| {
            let closed: Vec<_> = end.frozen.closed_by(end.epoch, None).collect();
            let left: Vec<_> = end.frozen.left_by(end.epoch, None).collect();
            (end.n, end.epoch, closed, left)
        })
        .collect();
    format!("{:?} {:?} {ends:?}", applied.outcomes, applied.events)
}

/// Directory with an example of everything: connections of both kinds, a pending one, an ended
/// session, a ban, topics.
pub(super) fn populated() -> Directory {
    let register = |serial, user, policy| GeneratedOp::Register {
        serial,
        user,
        device: 1,
        policy,
        max: 3,
        since: None,
        remote: Some(0),
        meta: Some(2),
    };
    let open = |gateway| GeneratedCommand::Open {
        gateway,
        nonce: 0,
        attempt: 1,
    };
    let sessions = [vec![open(0)], vec![open(1)], vec![open(2)]];
    let batch = |session, ops| {
        vec![GeneratedCommand::Batch {
            session,
            seq: Some(1),
            ops,
        }]
    };

    let rest = [
        batch(
            2,
            vec![
                register(1, 0, 0),
                register(2, 1, 4),
                GeneratedOp::Join { topics: 3 },
            ],
        ),
        batch(
            1,
            vec![
                register(1, 0, 0),
                register(2, 1, 4),
                GeneratedOp::Join { topics: 6 },
            ],
        ),
        batch(0, vec![register(1, 2, 2), GeneratedOp::Join { topics: 1 }]),
        vec![
            GeneratedCommand::End {
                session: 0,
                reason: 0,
                fenced: false,
            },
            GeneratedCommand::Ban {
                user: 2,
                until: Some(9),
            },
        ],
    ];

    let mut directory = Directory::new();
    for commands in sessions.iter().chain(&rest) {
        let epochs: Vec<Epoch> = (1..=directory.revision().min(3)).collect();
        let commands = commands
            .iter()
            .map(|generated| generated.command(&epochs))
            .collect();
        directory.apply(directory.revision() + 1, &Entry { at_ms: 0, commands });
    }
    directory
}

fn pick<T: Copy>(from: &[T], nth: u8) -> T {
    from[usize::from(nth) % from.len()]
}

/// Epoch of an opened session, or else an invalid one.
fn epoch(epochs: &[Epoch], back: u8) -> Epoch {
    epochs
        .iter()
        .rev()
        .nth(usize::from(back) % 8)
        .copied()
        .unwrap_or(back.into())
}

fn reason(nth: u8) -> Reason {
    pick(
        &[
            Reason::Closed,
            Reason::Expired,
            Reason::Died,
            Reason::Drained,
        ],
        nth,
    )
}

impl GeneratedCommand {
    #[expect(clippy::too_many_lines, reason = "one arm for each variant")]
    fn command(&self, epochs: &[Epoch]) -> Command {
        match self {
            GeneratedCommand::Open {
                gateway,
                nonce,
                attempt,
            } => Command::OpenSession(OpenSession {
                gateway: pick(&GATEWAYS, *gateway).into(),
                nonce: pick(&NONCES, *nonce).into(),
                attempt: (*attempt).into(),
                lease_ms: 3000,
                addresses: GatewayAddresses::default(),
            }),
            GeneratedCommand::End {
                session,
                reason: why,
                fenced,
            } => Command::EndSession {
                epoch: epoch(epochs, *session),
                reason: reason(*why),
                fenced: *fenced,
            },
            GeneratedCommand::Release { session } => Command::ReleaseClaims {
                epoch: epoch(epochs, *session),
            },
            GeneratedCommand::Reclaim { session, limit } => Command::Reclaim {
                epoch: epoch(epochs, *session),
                limit: (*limit).into(),
            },
            GeneratedCommand::Batch { session, seq, ops } => {
                let ops = ops.iter().take(STEPS_MAX).map(|op| op.op(epochs)).collect();
                Command::Batch(Batch {
                    epoch: epoch(epochs, *session),
                    seq: seq.map(Into::into),
                    ops,
                })
            }
            GeneratedCommand::Disconnect { whom, code } => disconnect(whom.whom(epochs), *code),
            GeneratedCommand::Ban { user, until } => {
                let ban = Ban {
                    until_ms: until.map(Into::into),
                    reason: None,
                };
                Command::Ban {
                    user: pick(&USERS, *user).into(),
                    ban,
                }
            }
            GeneratedCommand::Unban { user, made } => Command::Unban {
                user: pick(&USERS, *user).into(),
                made: made.map(Into::into),
            },
            GeneratedCommand::Drain {
                gateway,
                session,
                to,
            } => Command::Drain(Drain {
                gateway: pick(&GATEWAYS, *gateway).into(),
                session: session.map(|session| epoch(epochs, session)),
                plan: DrainPlan {
                    redirect_to: vec![pick(&GATEWAYS, *to).into()],
                    ..DrainPlan::default()
                },
            }),
            GeneratedCommand::ForgetGateway { gateway } => Command::ForgetGateways {
                names: vec![pick(&GATEWAYS, *gateway).into()],
            },
            GeneratedCommand::Undrain { gateway } => Command::Undrain {
                gateway: pick(&GATEWAYS, *gateway).into(),
            },
            GeneratedCommand::PutWebhook { key, url, secret } => {
                Command::PutWebhook(webhook(*key, *url, *secret))
            }
            // Ids of webhooks are revisions, which are small here.
            GeneratedCommand::RemoveWebhook { nth } => Command::RemoveWebhook { id: (*nth).into() },
            GeneratedCommand::ReportWebhook {
                nth,
                next,
                behind,
                delivered,
                letters,
                length,
            } => report(*nth, *next, *behind, *delivered, *letters, *length),
            GeneratedCommand::SealUrl {
                nth,
                of_session,
                url,
            } => Command::SealUrl {
                of: if *of_session {
                    UrlOwner::Session(epoch(epochs, *nth))
                } else {
                    UrlOwner::Webhook((*nth).into())
                },
                url: "u".repeat(usize::from(*url) % 5000).into(),
            },
            GeneratedCommand::SealWebhook { nth, secret } => {
                let secret = Secret::new("s".repeat(usize::from(*secret) % 300));
                Command::SealWebhook {
                    id: (*nth).into(),
                    secret,
                }
            }
            GeneratedCommand::PutKey {
                name,
                text,
                roles,
                patterns,
                first,
            } => {
                let key = key(*name, *text, *roles, *patterns);
                if *first {
                    Command::FirstKey(key)
                } else {
                    Command::PutKey(key)
                }
            }
            GeneratedCommand::RemoveKey { name } => Command::RemoveKey {
                name: pick(&USERS, *name).into(),
            },
            GeneratedCommand::RecordAudit { at, count, target } => Command::RecordAudit(
                (0..*count)
                    .map(|nth| audit_record(*at, nth, *target))
                    .collect(),
            ),
            GeneratedCommand::ForgetAudit { before } => Command::ForgetAudit {
                before: (*before).into(),
            },
            GeneratedCommand::App { app, exists } => {
                app_command(pick(&APPS, *app).unwrap_or_default(), *exists)
            }
            GeneratedCommand::Rule(generated) => Command::Rule(generated.command()),
        }
    }
}

fn app_command(id: &str, exists: bool) -> Command {
    Command::App(if exists {
        AppCommand::Put(App::new(id, id, "s", 0).into())
    } else {
        AppCommand::Remove(id.into())
    })
}

impl GeneratedRuleCommand {
    fn command(&self) -> RuleCommand {
        let stored = |app, name| scope::stored(pick(&APPS, app), pick(&USERS, name));
        let choice = |bits: u8| StoreChoice::new((bits % 4).into(), bits & 4 > 0);

        match *self {
            Self::Put {
                app,
                name,
                patterns,
                count,
                is_preset,
            } => {
                let topics = topics_of(patterns);
                let users = topics_of(patterns >> 4);
                let retention = Retention {
                    count: count.into(),
                    ..Retention::DEFAULT
                };
                let rule = Arc::new(MessageRule {
                    name: stored(app, name),
                    topics,
                    users,
                    retention,
                    is_preset,
                    unconfirmed_after_s: (!is_preset && count % 8 == 1).then_some(count.into()),
                });
                RuleCommand::Put {
                    rule,
                    generation: count.into(),
                    store: choice(count),
                }
            }
            Self::Remove { app, name } => RuleCommand::Remove(stored(app, name)),
            Self::ChooseStore { store, former } => RuleCommand::ChooseStore {
                store: choice(store),
                former: former.map(choice),
            },
            Self::MoveStore { former, node } => RuleCommand::MoveStore {
                former: choice(former),
                node: (node % 4).into(),
            },
        }
    }
}

fn webhook(key: u8, url: u16, secret: u16) -> Webhook {
    Webhook {
        key: key.into(),
        url: "u".repeat(usize::from(url) % 5000).into(),
        secret: Secret::new("s".repeat(usize::from(secret) % 300)),
        types: topics_of(key),
        user: Some(pick(&USERS, key).into()),
        prefix: None,
    }
}

fn key(name: u8, text: u8, roles: u8, patterns: u8) -> ApiKey {
    ApiKey {
        name: pick(&USERS, name).into(),
        hash: KeyHash([text % 8; 32]),
        roles: Role::ALL
            .into_iter()
            .enumerate()
            .filter(|(bit, _)| roles >> bit & 1 == 1)
            .map(|(_, role)| role)
            .collect(),
        users: vec!["u*".into(); usize::from(patterns) % 40],
        topics: topics_of(patterns),
        rate_per_s: 0,
        until_ms: None,
        created_ms: 0,
    }
}

fn audit_record(at: u8, nth: u8, target: u8) -> AuditRecord {
    AuditRecord {
        at_ms: at.into(),
        key: None,
        from: pick(&REMOTES, nth).into(),
        process: "node 1".into(),
        action: "user.ban".into(),
        target: pick(&DEVICES, target).into(),
        status: nth.into(),
        request_id: "r".into(),
    }
}

fn disconnect(whom: Whom, code: u16) -> Command {
    Command::Disconnect(Disconnect {
        whom,
        release: Release { code, reason: None },
    })
}

fn report(nth: u8, next: u8, behind: u8, delivered: u8, letters: u8, length: u16) -> Command {
    let place = FeedPlace {
        revision: next.into(),
        n: 0,
    };
    let letter = |number: u8| DeadLetter {
        number: number.into(),
        at_ms: 0,
        attempts: 1,
        error: "no".into(),
        event: "e".repeat(length.into()).into(),
    };

    let report = WebhookReport {
        next: place,
        behind: (0..behind)
            .map(|nth| (Some(pick(&USERS, nth).into()), place))
            .collect(),
        delivered: delivered.into(),
        dead: letters.into(),
        failing: None,
    };

    Command::ReportWebhook {
        id: nth.into(),
        report,
        letters: (1..=letters).map(letter).collect(),
    }
}

impl GeneratedTarget {
    fn whom(&self, epochs: &[Epoch]) -> Whom {
        let id = |session, serial: u8| ConnectionId {
            epoch: epoch(epochs, session),
            serial: serial.into(),
        };

        match self {
            GeneratedTarget::Connection { session, serial } => {
                Whom::Connection(id(*session, *serial))
            }
            GeneratedTarget::User {
                user,
                device,
                except,
            } => Whom::User {
                user: pick(&USERS, *user).into(),
                devices: device
                    .iter()
                    .map(|nth| pick(&DEVICES, *nth).into())
                    .collect(),
                except: except
                    .iter()
                    .map(|(session, serial)| id(*session, *serial))
                    .collect(),
            },
        }
    }
}

impl GeneratedOp {
    fn op(&self, epochs: &[Epoch]) -> Op {
        match self {
            GeneratedOp::Register {
                serial,
                user,
                device,
                policy,
                max,
                since,
                remote,
                meta,
            } => {
                Op::Register(Register {
                    serial: (*serial).into(),
                    user: pick(&USERS, *user).into(),
                    device: pick(&DEVICES, *device).into(),
                    policy: policy_of(*policy, (*max).into()),
                    // Revisions of grants are close to those of sessions.
                    since: since.map(|back| epoch(epochs, back) + u64::from(back / 8)),
                    connected_at_ms: 5,
                    remote: remote.map(|nth| pick(&REMOTES, nth).into()),
                    meta: meta.map(|length| "m".repeat(length.into()).into()),
                })
            }
            GeneratedOp::Unregister {
                serial,
                reason: why,
            } => Op::Unregister {
                serial: (*serial).into(),
                reason: reason(*why),
            },
            GeneratedOp::Meta {
                serial,
                length,
                version,
            } => Op::Meta {
                serial: (*serial).into(),
                meta: "m".repeat(usize::from(*length) % 5000).into(),
                if_version: version.map(Into::into),
            },
            GeneratedOp::Join { topics } => Op::Join {
                topics: topics_of(*topics),
            },
            GeneratedOp::Leave { topics } => Op::Leave {
                topics: topics_of(*topics),
            },
        }
    }
}

fn policy_of(nth: u8, max: u32) -> Policy {
    let per = if nth.is_multiple_of(2) {
        Per::User
    } else {
        Per::Device
    };

    match nth / 2 % 4 {
        0 => Policy::Multi { max: max % 8, per },
        1 => Policy::OldestWins { per },
        2 => Policy::NewestWins {
            per,
            handover: Handover::Wait,
        },
        _ => Policy::NewestWins {
            per,
            handover: Handover::Immediate,
        },
    }
}

/// Topics whose bit is set.
fn topics_of(bits: u8) -> Vec<Arc<str>> {
    let named = TOPICS
        .iter()
        .enumerate()
        .filter(|(bit, _)| bits >> bit & 1 == 1);
    named.map(|(_, topic)| (*topic).into()).collect()
}
