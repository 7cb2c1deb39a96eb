//! Tests of member rules, memberships and absences.

mod model;
mod occupied;

use super::*;
use crate::limits::{PRESENCE_GRACE_MS_MAX, RULES_MAX};
use crate::scope::{GOIM_CLIENTS_TOPIC, scoped};
use crate::{
    App, AppCommand, Attachment, AttachmentCommand, Batch, Command, Entry, GatewayAddresses,
    Invalid, MemberRules, Op, OpOutcome, OpRefused, OpenSession, Outcome, Policy, Reason, Register,
};

const CHANGED: OpOutcome = OpOutcome::Topics { changed: 1 };
const UNCHANGED: OpOutcome = OpOutcome::Topics { changed: 0 };
const FULL: OpOutcome = OpOutcome::Refused(OpRefused::TopicLimit);

fn entry(command: Command) -> Entry {
    Entry {
        at_ms: 0,
        commands: vec![command],
    }
}

fn apply(state: &mut Directory, command: Command) -> Outcome {
    let mut applied = state.apply(state.revision() + 1, &entry(command));
    applied.outcomes.remove(0)
}

fn change(state: &mut Directory, command: MemberCommand) -> Result<bool, RuleRefused> {
    match apply(state, Command::Member(command)) {
        Outcome::Rule(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

fn put(
    state: &mut Directory,
    name: &str,
    pattern: &str,
    grace_ms: u32,
) -> Result<bool, RuleRefused> {
    let rule = Arc::new(MemberRule {
        name: name.into(),
        topics: vec![pattern.into()],
        grace_ms,
        since: 0,
    });
    let memberships_max = state.member_rules().memberships_max();
    change(
        state,
        MemberCommand::PutRule {
            rule,
            memberships_max,
        },
    )
}

fn put_app(state: &mut Directory, id: &str) {
    let app = Arc::new(App::new(id, id, "secret", 0));
    apply(state, Command::App(AppCommand::Put(app)));
}

fn open(state: &mut Directory, gateway: &str) -> Epoch {
    let request = OpenSession {
        gateway: gateway.into(),
        nonce: "n".into(),
        attempt: 1,
        lease_ms: 3000,
        addresses: GatewayAddresses::default(),
    };
    apply(state, Command::OpenSession(request));
    state.revision()
}

fn batch(epoch: Epoch, ops: Vec<Op>) -> Batch {
    Batch {
        epoch,
        seq: None,
        ops,
    }
}

fn send(state: &mut Directory, epoch: Epoch, op: Op) -> OpOutcome {
    match apply(state, Command::Batch(batch(epoch, vec![op]))) {
        Outcome::Batch(Ok(done)) => done.ops[0].clone(),
        other => panic!("{other:?}"),
    }
}

fn join(topic: &str, user: &str) -> Op {
    let topics = vec![Membership::of_rule(topic, user).topic()];
    Op::Join { topics }
}

fn leave(topic: &str, user: &str) -> Op {
    let topics = vec![Membership::of_rule(topic, user).topic()];
    Op::Leave { topics }
}

fn report(version: u64, except_apps: &[&str]) -> Op {
    let except_apps = except_apps.iter().copied().map(Arc::from).collect();
    Op::MembersReported {
        version,
        except_apps,
    }
}

fn subscribe(topic: &str) -> Op {
    let topics = vec![topic.into()];
    Op::Join { topics }
}

fn reread(state: &Directory) -> Directory {
    let mut bytes = Vec::new();
    state.write_to(&mut bytes).unwrap();
    let read = Directory::read_from(&mut bytes.as_slice()).unwrap();

    state.check_invariants().unwrap();
    read.check_invariants().unwrap();
    assert_eq!(read.digest(), state.digest());
    read
}

/// State with a rule for all topics of the default app, and a session.
fn with_rule() -> (Directory, Epoch) {
    let mut state = Directory::new();
    put(&mut state, "all", "*", 100).unwrap();
    let epoch = open(&mut state, "gw");
    (state, epoch)
}

#[test]
fn a_rule_keeps_its_start_while_its_patterns_stay() {
    let (mut state, _) = with_rule();
    assert!(!state.member_rules().covers(GOIM_CLIENTS_TOPIC));
    assert!(!state.member_rules().covers(&scoped("shop", "room")));

    for (pattern, grace_ms, since, version) in [("*", 100, 1, 1), ("*", 0, 1, 4), ("r*", 0, 5, 5)] {
        put(&mut state, "all", pattern, grace_ms).unwrap();
        let of_app = state.member_rules().of_app(None).unwrap();
        assert_eq!((of_app.rules[0].since, of_app.version), (since, version));
    }

    change(&mut state, MemberCommand::RemoveRule("all".into())).unwrap();
    assert!(!state.member_rules().covers("room"));
    assert_eq!(reread(&state).member_rules().version(), 6);
}

#[test]
fn rules_outside_the_limits_are_refused() {
    let (mut state, _) = with_rule();
    for n in 1..RULES_MAX {
        put(&mut state, &n.to_string(), "*", 0).unwrap();
    }

    let of_shop = scoped("shop", "all");
    for (name, pattern, grace_ms, why) in [
        ("more", "*", 0, RuleRefused::TooMany),
        ("all", "", 0, RuleRefused::Invalid),
        ("all", "*", PRESENCE_GRACE_MS_MAX + 1, RuleRefused::Invalid),
        (&*of_shop, "*", 0, RuleRefused::NoApp),
    ] {
        assert_eq!(put(&mut state, name, pattern, grace_ms), Err(why));
    }
}

#[test]
fn a_membership_is_no_topic_and_has_an_event_of_its_own() {
    let (mut state, epoch) = with_rule();
    let command = Command::Batch(batch(epoch, vec![join("room", "alice")]));

    let applied = state.apply(3, &entry(command));
    assert!(applied.events.is_empty());
    assert_eq!(applied.member_events.len(), 1);
    assert_eq!(state.topics("").count(), 0);
    assert_eq!(state.members().pairs().count(), 0);
}

#[test]
fn a_separator_in_a_name_makes_no_other_membership() {
    let (mut state, epoch) = with_rule();
    put_app(&mut state, "shop");

    for (topic, user) in [("a\u{1f}b", "c"), ("a", "b\u{1f}c"), ("", "c"), ("a", "")] {
        let outcome = send(&mut state, epoch, join(&scoped("shop", topic), user));
        assert_eq!(
            outcome,
            OpOutcome::Refused(OpRefused::Invalid(Invalid::Topic))
        );
    }
}

#[test]
fn the_limits_refuse_only_new_members() {
    let (mut state, epoch) = with_rule();
    let other = open(&mut state, "other");
    change(&mut state, MemberCommand::SetLimit(1)).unwrap();

    send(&mut state, epoch, join("room", "alice"));
    send(&mut state, epoch, leave("room", "alice"));
    assert_eq!(send(&mut state, epoch, join("room", "bob")), FULL);
    assert_eq!(send(&mut state, other, join("room", "alice")), CHANGED);
    assert_eq!(send(&mut state, epoch, join("room", "alice")), CHANGED);

    for n in 1..=SHARES {
        let app = n.to_string();
        put_app(&mut state, &app);
        let outcome = send(&mut state, epoch, join(&scoped(&app, "room"), "bob"));
        assert_eq!(outcome, if n < SHARES { CHANGED } else { FULL });
    }
}

#[test]
fn the_members_of_a_removed_app_get_no_grace() {
    let (mut state, epoch) = with_rule();
    let room = scoped("shop", "room");
    put_app(&mut state, "shop");
    put(&mut state, &scoped("shop", "all"), "*", 9000).unwrap();
    for op in [join(&room, "a"), join(&room, "b"), leave(&room, "a")] {
        send(&mut state, epoch, op);
    }

    let mut copy = MemberRules::clone(state.member_rules());
    apply(&mut state, Command::App(AppCommand::Remove("shop".into())));
    for change in reread(&state).member_rules().changes_since(&copy) {
        copy.change(change);
    }
    assert!(!copy.covers(&room));
    assert_eq!(copy.version(), state.revision());

    assert_eq!(send(&mut state, epoch, join(&room, "c")), UNCHANGED);
    send(&mut state, epoch, leave(&room, "b"));
    assert!(state.has_remains_of("shop"));

    let queue = state.absence_queues().next().unwrap();
    assert_eq!(queue.wait_ms, 0);
    let expiry = state.member_expiry(&queue, queue.oldest).unwrap();
    change(&mut state, expiry).unwrap();
    assert!(!state.has_remains_of("shop"));
}

#[test]
fn a_restore_keeps_the_rules_and_drops_the_members() {
    let (mut state, epoch) = with_rule();
    for op in [join("room", "a"), join("room", "b"), leave("room", "a")] {
        send(&mut state, epoch, op);
    }

    let restored = reread(&state.begin_anew().unwrap());
    assert!(restored.member_rules().covers("room"));
    assert_eq!(restored.membership_total(), 0);
}

#[test]
fn a_list_names_the_sessions_without_a_report() {
    let (mut state, epoch) = with_rule();
    let unknown =
        |state: &Directory, topic: &str| state.unreported_for_topic(&topic.into()).join(",");
    send(&mut state, epoch, subscribe("room"));
    assert_eq!(unknown(&state, "room"), "gw");
    assert_eq!(unknown(&state, "other"), "");

    send(&mut state, epoch, report(u64::MAX, &[]));
    put(&mut state, "later", "r*", 0).unwrap();
    assert_eq!(unknown(&reread(&state), "room"), "");
    assert_eq!(state.unreported_for_app(None).join(","), "gw");

    for (excepted, expected) in [("", "gw"), ("shop", "")] {
        send(&mut state, epoch, report(u64::MAX, &[excepted]));
        assert_eq!(unknown(&reread(&state), "room"), expected);
    }

    send(&mut state, epoch, report(0, &[]));
    assert_eq!(unknown(&state, "room"), "gw");
}

#[test]
fn an_adapter_with_clients_may_have_members_of_any_topic() {
    let (mut state, epoch) = with_rule();
    let attachment = Arc::new(Attachment {
        number: 1,
        carrier: "carrier".into(),
        peer: "carrier:1".into(),
        app: None,
        url: None,
    });
    let attach = AttachmentCommand::Attach {
        epoch,
        gateway: "gw".into(),
        nonce: "n".into(),
        attachment,
    };
    apply(&mut state, Command::Attachment(attach));
    send(&mut state, epoch, subscribe("$adapter"));
    assert!(state.unreported_for_topic(&"room".into()).is_empty());

    let register = Register {
        serial: 1,
        user: "alice".into(),
        device: "web".into(),
        policy: Policy::multi(1),
        since: None,
        connected_at_ms: 0,
        remote: None,
        meta: None,
    };
    send(&mut state, epoch, Op::Register(register));
    assert_eq!(state.unreported_for_topic(&"room".into()).join(","), "gw");
    assert_eq!(state.unreported_for_user("alice").join(","), "gw");
    assert!(state.unreported_for_user("bob").is_empty());
}

#[test]
fn memberships_with_long_user_ids_stay_small_and_span_blocks_of_a_snapshot() {
    const COUNT: u64 = 3000;
    let (mut state, epoch) = with_rule();
    let before = state.state_bytes();
    for n in 0..COUNT {
        let op = join(&format!("room:{:05}", n / 10), &format!("{n:036}"));
        send(&mut state, epoch, op);
    }

    assert!(state.state_bytes() - before <= 150 * COUNT);
    assert_eq!(reread(&state).membership_count(None), COUNT);
}
