//! Tests of message rules: matching, the keys of streams, limits and formats.

use super::*;
use crate::limits::KEY_PATTERNS_MAX;
use crate::scope::{GOIM_CLIENTS_TOPIC, Membership, scoped};
use crate::{App, AppCommand, Command, Entry, FORMAT_3, Outcome, StreamKind};

const STORE: StoreChoice = StoreChoice::new(2, false);

fn rule(name: &str, pattern: &str, count: u32) -> MessageRule {
    let patterns = vec![pattern.into()];
    let retention = Retention {
        count,
        ..Retention::DEFAULT
    };
    MessageRule {
        name: name.into(),
        topics: patterns.clone(),
        users: patterns,
        retention,
        is_preset: false,
        unconfirmed_after_s: None,
    }
}

fn apply(directory: &mut Directory, command: Command) -> Outcome {
    directory
        .apply(
            directory.revision() + 1,
            &Entry {
                at_ms: 0,
                commands: vec![command],
            },
        )
        .outcomes
        .remove(0)
}

fn change(directory: &mut Directory, command: RuleCommand) -> Result<bool, RuleRefused> {
    let Outcome::Rule(outcome) = apply(directory, Command::Rule(command)) else {
        panic!("another outcome")
    };
    outcome
}

/// Stores a rule. Each call proposes another generation.
fn put(directory: &mut Directory, rule: MessageRule) -> Result<bool, RuleRefused> {
    change(
        directory,
        RuleCommand::Put {
            rule: Arc::new(rule),
            generation: directory.revision(),
            store: STORE,
        },
    )
}

fn put_app(directory: &mut Directory, id: &str) {
    let put = AppCommand::Put(Arc::new(App::new(id, id, "secret", 0)));
    assert_eq!(apply(directory, Command::App(put)), Outcome::App(Ok(true)));
}

fn key(directory: &Directory, kind: StreamKind, name: &str) -> Option<Arc<str>> {
    directory
        .message_rules()
        .stream(kind, name)
        .map(|stream| stream.key)
}

fn reread(directory: &Directory) -> Directory {
    let mut bytes = Vec::new();
    directory.write_to(&mut bytes).unwrap();
    let read = Directory::read_from(&mut bytes.as_slice()).unwrap();
    assert_eq!(
        (directory.check_invariants(), read.check_invariants()),
        (Ok(()), Ok(()))
    );
    assert_eq!(read.digest(), directory.digest());
    read
}

#[test]
fn the_most_specific_pattern_wins_whatever_the_order_of_the_commands() {
    let rules = [
        ("a", "*"),
        ("b", "room:*"),
        ("c", "room:7*"),
        ("d", "room:7"),
        ("e", "*:7:x"),
        ("f", "lob:*"),
    ];
    let rules: Vec<_> = rules
        .into_iter()
        .zip(1..)
        .map(|((name, pattern), count)| rule(name, pattern, count))
        .collect();
    for rules in [rules.clone(), rules.into_iter().rev().collect()] {
        let mut directory = Directory::new();
        for rule in rules {
            assert_eq!(put(&mut directory, rule), Ok(true));
        }
        for (name, count) in [
            ("x", 1),
            ("Room:7", 1),
            ("room:", 2),
            ("room:77", 3),
            ("room:7", 4),
            ("lob:7:x", 5),
        ] {
            for kind in [StreamKind::Inbox, StreamKind::Topic] {
                assert_eq!(
                    directory
                        .message_rules()
                        .stream(kind, name)
                        .unwrap()
                        .retention
                        .count,
                    count,
                    "{name}"
                );
            }
        }
    }
}

#[test]
fn a_rule_covers_neither_internal_topics_nor_other_apps_nor_the_other_kind() {
    let mut directory = Directory::new();
    for id in ["shop", "chat"] {
        put_app(&mut directory, id);
    }
    put(
        &mut directory,
        MessageRule {
            users: Vec::new(),
            ..rule("all", "*", 1)
        },
    )
    .unwrap();
    put(&mut directory, rule(&scoped("shop", "all"), "*", 1)).unwrap();
    let member = Membership {
        app: "shop",
        channel: "presence-a",
        user: "ann",
        info: "{}",
    }
    .topic();
    let of_goim = [
        GOIM_CLIENTS_TOPIC.into(),
        scoped("shop", GOIM_CLIENTS_TOPIC),
    ];
    for topic in [member, "".into(), scoped("shop", ""), scoped("chat", "a")]
        .iter()
        .chain(&of_goim)
    {
        assert_eq!(key(&directory, StreamKind::Topic, topic), None, "{topic:?}");
    }
    assert_eq!(key(&directory, StreamKind::Inbox, "a"), None);
    assert_eq!(
        key(&directory, StreamKind::Topic, "a").as_deref(),
        Some("0000000000000002:t:a")
    );
    assert_eq!(
        key(&directory, StreamKind::Inbox, &scoped("shop", "a")).as_deref(),
        Some("0000000000000003:u:a")
    );
}

#[test]
fn keys_of_streams_outlast_rules_and_restores_but_not_their_app() {
    let mut directory = Directory::new();
    let name = scoped("shop", "all");
    let key = |directory: &Directory| key(directory, StreamKind::Inbox, &scoped("shop", "ann"));
    assert_eq!(
        put(&mut directory, rule(&name, "*", 1)),
        Err(RuleRefused::NoApp)
    );
    put_app(&mut directory, "shop");
    put(&mut directory, rule(&name, "*", 1)).unwrap();
    let first = key(&directory).unwrap();
    for existed in [true, false] {
        assert_eq!(
            change(&mut directory, RuleCommand::Remove(Arc::clone(&name))),
            Ok(existed)
        );
    }
    let mut directory = reread(&directory).begin_anew().unwrap();
    assert_eq!(key(&directory), None);
    put(&mut directory, rule(&scoped("shop", "other"), "a*", 2)).unwrap();
    assert_eq!(key(&directory).unwrap(), first);

    let mut replica = MessageRules::default();
    let before = Arc::clone(directory.message_rules());
    apply(
        &mut directory,
        Command::App(AppCommand::Remove("shop".into())),
    );
    put_app(&mut directory, "shop");
    let changes = [
        before.changes_since(&replica),
        directory.message_rules().changes_since(&before),
    ];
    for change in changes.into_iter().flatten() {
        replica.change(change);
    }
    assert_eq!(
        (
            key(&reread(&directory)),
            replica.apps().count(),
            replica.store()
        ),
        (None, 0, Some(StoreChoice::new(StoreChoice::NOBODY, false)))
    );
    put(&mut directory, rule(&name, "*", 1)).unwrap();
    assert_ne!(key(&directory).unwrap(), first);
}

#[test]
fn a_rule_outside_its_limits_is_refused() {
    let mut directory = Directory::new();
    let valid = || rule("a", "*", 1);
    let retaining = |count, age_s, bytes| MessageRule {
        retention: Retention {
            count,
            age_s,
            bytes,
        },
        ..valid()
    };
    let count = *RETAINED_COUNT.end();
    let age_s = *RETAINED_AGE_S.end();
    let bytes = *RETAINED_BYTES.end();
    for invalid in [
        rule("", "*", 1),
        rule("a", "", 1),
        rule("a", "\n", 1),
        MessageRule {
            topics: Vec::new(),
            users: Vec::new(),
            ..valid()
        },
        MessageRule {
            topics: vec!["a".into(); KEY_PATTERNS_MAX + 1],
            ..valid()
        },
        retaining(0, 1, 1),
        retaining(1, 0, 1),
        retaining(1, 1, 0),
        retaining(count + 1, 1, 1),
        retaining(1, age_s + 1, 1),
        retaining(1, 1, bytes + 1),
    ] {
        assert_eq!(
            put(&mut directory, invalid.clone()),
            Err(RuleRefused::Invalid),
            "{invalid:?}"
        );
    }
    assert_eq!(
        put(&mut directory, retaining(count, age_s, bytes)),
        Ok(true)
    );
}

#[test]
fn the_number_of_rules_is_limited_in_each_app_and_in_all() {
    let mut directory = Directory::new();
    let mut fill = |app: &str| {
        put_app(&mut directory, app);
        (0..)
            .take_while(|n| put(&mut directory, rule(&scoped(app, &n.to_string()), "*", 1)).is_ok())
            .count()
    };
    assert_eq!([fill("a"), fill("b")], [RULES_MAX; 2]);
    assert_eq!(
        put(&mut directory, rule(&scoped("a", "7"), "*", 2)),
        Ok(true),
        "a full app changes its rules"
    );
    let rules = (2 * RULES_MAX + 1..RULES_OF_ALL_APPS_MAX)
        .map(|_| Arc::new(rule("x", "*", 1)))
        .collect();
    Arc::make_mut(&mut directory.rules).change(RuleChange::Put(Arc::new(AppRules {
        app: "c".into(),
        generation: 0,
        rules,
    })));
    assert_eq!(
        ["y", "z"].map(|name| put(&mut directory, rule(name, "*", 1))),
        [Ok(true), Err(RuleRefused::TooMany)]
    );
}

#[test]
fn the_first_rule_raises_the_format_and_is_no_first_app() {
    let mut directory = Directory::new();
    assert_eq!(
        (
            reread(&directory).format(),
            directory.message_rules().store()
        ),
        (FORMAT_3, None)
    );
    put(&mut directory, rule("a", "*", 1)).unwrap();
    let mut directory = reread(&directory);
    assert_eq!(
        (directory.format(), directory.has_had_apps()),
        (FORMAT_9, false)
    );
    put_app(&mut directory, "shop");
    apply(
        &mut directory,
        Command::App(AppCommand::Remove("shop".into())),
    );
    put(&mut directory, rule("b", "*", 1)).unwrap();
    assert!(reread(&directory).has_had_apps());
}

#[test]
fn only_a_more_specific_pattern_hides_the_delay_of_a_rule() {
    let mut directory = Directory::new();
    let rules = [
        ("a", "*", None),
        ("b", "*", Some(30)),
        ("c", "*", Some(10)),
        ("bots", "bot-*", None),
        ("ops", "ops-*", Some(60)),
    ];
    for (name, pattern, unconfirmed_after_s) in rules {
        let rule = MessageRule {
            unconfirmed_after_s,
            ..rule(name, pattern, 5)
        };
        assert_eq!(put(&mut directory, rule), Ok(true));
    }

    let delay = |user| directory.message_rules().report_delay(user);
    assert_eq!(delay("ann"), Some(10));
    assert_eq!(delay("bot-1"), None);
    assert_eq!(delay("ops-1"), Some(60));
}
