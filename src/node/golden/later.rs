//! Golden tests for formats that are newer than the first releases.

use std::sync::Arc;

use switchboard_directory::limits::USER_BYTES_MAX;
use switchboard_directory::scope::{Membership, scoped};
use switchboard_directory::{
    ApiKey, App, AppChange, AppCommand, AppEvent, AppSettings, AppWebhook, Attachment,
    AttachmentCommand, AttachmentId, AuditRecord, Batch, Command, ConnectionId, DeadLetter,
    Directory, Entry, Event, Failing, FeedPlace, GatewayAddresses, Handover, InboxEvent,
    InboxReport, KeyHash, MemberCommand, MemberRule, MessageRule, MessageRules, Op, OpenSession,
    Per, Policy, Reason, ReceiverProgress, ReceiverReport, Register, Retention, Revocation, Role,
    RuleChange, RuleCommand, Secret, StoreChoice, StoreWrite, StreamKind, UrlOwner, Webhook,
    WebhookCommand, WebhookReport,
};
use switchboard_wire::frames::WatchMessage;
use switchboard_wire::http::{FailingGateway, PushCounts, PushStats, ServerEndCause};
use switchboard_wire::peer::{Answer, GatewayAnswer, GatewayResponse, TargetStatus, WatchFrame};
use switchboard_wire::request::{DirectoryRequest, RequestFrame, RuleRequest};
use switchboard_wire::server_ends::{OmittedEnds, ServerEnd, ServerEnds};
use switchboard_wire::watch::{AppChanges, KeyChange, KeyChanges, Revocations, RuleChanges};

use super::{
    at, check, check_frame, check_run, decode_entry, encode_entry, fixture, open, register, webhook,
};

/// Entries with everything that format 4 added, and the state after them.
fn applied_of_form_4() -> (Vec<Entry>, Directory) {
    let revocation = |issued_before_ms| Revocation {
        issued_before_ms,
        until_ms: 1_800_000_000_000,
    };
    let revoke = |user: &str, before| Command::RevokeTokens {
        user: user.into(),
        revocation: revocation(before),
    };
    let commands = [
        vec![Command::AdoptForm4],
        vec![
            revoke("alice", 1_700_000_000_000),
            revoke("bob", 1_700_000_000_001),
        ],
        vec![Command::ForgetRevocation {
            user: "bob".into(),
            made: 2,
        }],
        vec![Command::PutPatientWebhook {
            webhook: webhook(1),
            offline_after_ms: 5000,
        }],
        vec![Command::OpenSession(open("gw-1"))],
        vec![Command::Batch(Batch {
            epoch: 5,
            seq: Some(1),
            ops: vec![Op::Register(register(1, &"u".repeat(USER_BYTES_MAX)))],
        })],
    ];
    applied(commands.into())
}

/// Entries with these commands, and the state after them.
fn applied(commands: Vec<Vec<Command>>) -> (Vec<Entry>, Directory) {
    let entry = |commands| Entry {
        at_ms: 1_700_000_000_456,
        commands,
    };
    let entries: Vec<Entry> = commands.into_iter().map(entry).collect();
    let mut directory = Directory::default();
    for (revision, entry) in (1..).zip(&entries) {
        directory.apply(revision, entry);
    }
    (entries, directory)
}

/// Compares entries, which have these `forms`, and a state with the golden files of a format.
/// Returns the state as it is read again.
fn check_format(form: u8, entries: &[Entry], forms: &[u8], directory: &Directory) -> Directory {
    let bytes: Vec<Vec<u8>> = entries.iter().map(encode_entry).collect();
    assert_eq!(
        bytes.iter().map(|bytes| bytes[0]).collect::<Vec<_>>(),
        forms
    );
    for (entry, bytes) in entries.iter().zip(&bytes) {
        assert_eq!(decode_entry(bytes).as_ref(), Ok(entry));
    }
    fixture::check(&at(&format!("entry-{form}.hex")), &bytes.concat());
    let mut bytes = Vec::new();
    directory.write_to(&mut bytes).unwrap();
    let read = Directory::read_from(&mut bytes.as_slice()).unwrap();
    assert_eq!(
        (read.digest(), read.check_invariants()),
        (directory.digest(), Ok(()))
    );
    fixture::check(&at(&format!("state-{form}.hex")), &bytes);
    read
}

fn key(name: &str) -> ApiKey {
    ApiKey {
        name: name.into(),
        hash: KeyHash::of(name),
        roles: vec![
            Role::Read,
            Role::Push,
            Role::Control,
            Role::Gateway,
            Role::Admin,
        ],
        users: vec!["shop-*".into()],
        topics: vec!["room:*".into()],
        rate_per_s: 100,
        until_ms: Some(1_800_000_000_000),
        created_ms: 1_700_000_000_000,
    }
}

fn audit_record(target: &str) -> AuditRecord {
    AuditRecord {
        at_ms: 1_700_000_000_000,
        key: Some("shop".into()),
        from: "203.0.113.7".into(),
        process: "node 2".into(),
        action: "user.ban".into(),
        target: target.into(),
        status: 200,
        request_id: "r-1".into(),
    }
}

#[test]
fn form_4_keeps_its_form_and_is_written_only_where_it_is_needed() {
    let (entries, directory) = applied_of_form_4();
    let read = check_format(4, &entries, &[4, 4, 4, 4, 3, 3], &directory);
    assert_eq!(read.connections_of(&"u".repeat(USER_BYTES_MAX)).len(), 1);
}

#[test]
fn form_5_keeps_its_form_and_is_written_only_where_it_is_needed() {
    let (entries, directory) = applied(vec![
        vec![Command::AdoptForm5],
        vec![
            Command::FirstKey(key("first")),
            Command::PutKey(key("shop")),
            Command::PutKey(key("chat")),
        ],
        vec![Command::RemoveKey {
            name: "chat".into(),
        }],
        vec![Command::RecordAudit(vec![
            audit_record("alice"),
            audit_record("bob"),
        ])],
        vec![
            Command::RecordAudit(vec![audit_record("carol")]),
            Command::ForgetAudit { before: 5 },
        ],
        vec![Command::PutWebhook(webhook(1))],
        vec![Command::SealWebhook {
            id: 6,
            secret: Secret::new("swsealed1:AAAA"),
        }],
    ]);
    let read = check_format(5, &entries, &[5, 5, 5, 5, 5, 3, 5], &directory);
    assert_eq!(
        read.keys().map(|key| &*key.name).collect::<Vec<_>>(),
        ["first", "shop"]
    );
    assert_eq!(
        read.webhook(6).unwrap().webhook.secret.reveal(),
        "swsealed1:AAAA"
    );
}

fn app(id: &str) -> Arc<App> {
    let events = vec![
        AppEvent::ChannelOccupied,
        AppEvent::MemberRemoved,
        AppEvent::SubscriptionCount,
    ];
    let webhook = AppWebhook {
        url: "https://example.com/".into(),
        events,
        channel_prefix: "p".into(),
        batch: true,
    };
    let settings = AppSettings {
        connections_max: 7,
        events_per_second: 8,
        batch_events_max: 9,
        ..AppSettings::default()
    };
    let previous_secret = Some((Secret::new("former"), 1_800_000_000_000));
    Arc::new(App {
        previous_secret,
        settings,
        webhooks: vec![webhook],
        ..App::new(id, id, "secret", 1_700_000_000_000)
    })
}

#[test]
fn form_6_keeps_its_form_and_is_written_only_where_it_is_needed() {
    let member = Membership {
        app: "shop",
        channel: "presence-a",
        user: "alice",
        info: "{}",
    };
    let topics = vec![scoped("shop", "presence-a"), member.topic()];
    let ops = vec![
        Op::Join { topics },
        Op::Register(register(1, &scoped("shop", "alice"))),
    ];
    let (entries, directory) = applied(vec![
        vec![Command::OpenSession(open("gw-1"))],
        ["shop", "chat"]
            .map(|id| Command::App(AppCommand::Put(app(id))))
            .into(),
        vec![Command::Batch(Batch {
            epoch: 1,
            seq: Some(1),
            ops,
        })],
        vec![Command::App(AppCommand::Remove("chat".into()))],
        vec![Command::App(AppCommand::DropMembers {
            app: "chat".into(),
            epoch: 1,
        })],
        vec![Command::App(AppCommand::ReportWebhooks {
            app: "shop".into(),
            posted: 3,
        })],
    ]);
    let read = check_format(6, &entries, &[3, 6, 3, 6, 6, 6], &directory);
    assert!(read.members().contains(&member));
    assert_eq!(
        (
            read.apps().len(),
            read.posted("shop"),
            read.stats_of(Some("shop")).users
        ),
        (1, 3, 1)
    );
}

#[test]
fn form_7_keeps_its_form_and_leaves_a_state_that_earlier_releases_read() {
    let (entries, directory) = applied(vec![
        vec![Command::OpenSession(open("gw-1"))],
        vec![Command::EndSession {
            epoch: 1,
            reason: Reason::Closed,
            fenced: true,
        }],
        vec![Command::ForgetGateways {
            names: vec!["gw-1".into(), "gw-2".into()],
        }],
    ]);
    let bytes = encode_entry(&entries[2]);
    assert_eq!(
        (bytes[0], decode_entry(&bytes).as_ref()),
        (7, Ok(&entries[2]))
    );
    fixture::check(&at("entry-7.hex"), &bytes);
    assert_eq!((directory.gateways(), directory.format()), (0, 3));
}

#[test]
fn form_8_keeps_its_form_and_is_written_only_where_it_is_needed() {
    let seal = |of| Command::SealUrl {
        of,
        url: "http://swsealed1:AAAA@example.com/".into(),
    };
    let (entries, directory) = applied(vec![
        vec![Command::OpenSession(open("gw-1"))],
        vec![Command::PutWebhook(webhook(1))],
        vec![Command::AdoptForm8],
        vec![
            seal(UrlOwner::Session(1)),
            seal(UrlOwner::Webhook(2)),
            seal(UrlOwner::Webhook(3)),
        ],
    ]);
    let read = check_format(8, &entries, &[3, 3, 8, 8], &directory);
    assert_eq!(
        read.urls()
            .filter(|(_, url)| url.contains("swsealed1"))
            .count(),
        2
    );
}

fn rule(name: &str) -> Arc<MessageRule> {
    let topics = vec!["room:*".into()];
    let users = vec!["*".into()];
    let retention = Retention::DEFAULT;
    Arc::new(MessageRule {
        name: name.into(),
        topics,
        users,
        retention,
        is_preset: name == "inboxes",
        unconfirmed_after_s: None,
    })
}

/// Entries with everything that format 9 added, and the state after them.
fn applied_of_form_9() -> (Vec<Entry>, Directory) {
    let store = StoreChoice::new(2, false);
    let put = |name| {
        Command::Rule(RuleCommand::Put {
            rule: rule(name),
            generation: 0x0123_4567_89ab_cdef,
            store,
        })
    };
    let moved = StoreChoice::new(3, true);
    applied(vec![
        vec![Command::OpenSession(open("gw-1"))],
        vec![put("inboxes"), put("rooms"), put("other")],
        vec![Command::Rule(RuleCommand::Remove("other".into()))],
        vec![Command::Rule(RuleCommand::ChooseStore {
            store: moved,
            former: Some(store),
        })],
    ])
}

#[test]
fn form_9_keeps_its_form_and_is_written_only_where_it_is_needed() {
    let (entries, directory) = applied_of_form_9();
    let read = check_format(9, &entries, &[3, 9, 9, 9], &directory);
    let key = |kind| read.message_rules().stream(kind, "room:7").unwrap().key;
    assert_eq!(&*key(StreamKind::Inbox), "0123456789abcdef:u:room:7");
    assert_eq!(&*key(StreamKind::Topic), "0123456789abcdef:t:room:7");
}

/// The same takeover in a full app, before and after the adoption.
#[test]
fn form_10_keeps_its_form_and_leaves_earlier_entries_their_outcome() {
    let policy = Policy::NewestWins {
        per: Per::User,
        handover: Handover::Immediate,
    };
    let claim = |serial, user| {
        let ops = vec![Op::Register(Register {
            policy,
            ..register(serial, &scoped("shop", user))
        })];
        vec![Command::Batch(Batch {
            epoch: 1,
            seq: None,
            ops,
        })]
    };
    let full = App {
        settings: AppSettings {
            connections_max: 1,
            ..AppSettings::default()
        },
        ..App::clone(&app("shop"))
    };
    let (entries, directory) = applied(vec![
        vec![Command::OpenSession(open("gw-1"))],
        vec![Command::App(AppCommand::Put(Arc::new(full)))],
        claim(1, "ann"),
        claim(2, "ann"),
        vec![Command::AdoptForm10],
        claim(3, "ann"),
        claim(4, "bob"),
    ]);
    let serials = |directory: &Directory| -> Vec<u64> {
        (1..=4)
            .filter(|serial| {
                directory
                    .connection(ConnectionId {
                        epoch: 1,
                        serial: *serial,
                    })
                    .is_some()
            })
            .collect()
    };
    assert_eq!(
        serials(
            &applied(
                entries[..4]
                    .iter()
                    .map(|entry| entry.commands.clone())
                    .collect()
            )
            .1
        ),
        [1]
    );
    assert_eq!(
        serials(&check_format(
            10,
            &entries,
            &[3, 6, 3, 3, 10, 3, 3],
            &directory
        )),
        [3]
    );
}

#[test]
fn form_11_keeps_its_form_and_is_written_only_where_it_is_needed() {
    let app = Some("shop".into());
    let url = Some("wss://chat.example/".into());
    let attachment = Arc::new(Attachment {
        number: 2,
        carrier: "gw-1".into(),
        peer: "gw-1:7200".into(),
        app,
        url,
    });
    let process = |name| OpenSession {
        addresses: GatewayAddresses::default(),
        ..open(name)
    };
    let attach = |epoch, name| {
        let OpenSession { gateway, nonce, .. } = open(name);
        AttachmentCommand::Attach {
            epoch,
            gateway,
            nonce,
            attachment: Arc::clone(&attachment),
        }
    };
    let lose = AttachmentCommand::Lose(AttachmentId {
        epoch: 2,
        number: 2,
    });
    let (entries, directory) = applied(vec![
        vec![Command::OpenSession(process("chat-1"))],
        vec![Command::OpenSession(process("chat-2"))],
        [attach(1, "chat-1"), attach(2, "chat-2")]
            .map(Command::Attachment)
            .into(),
        vec![Command::Attachment(lose.clone())],
    ]);
    let read = check_format(11, &entries, &[3, 3, 11, 11], &directory);
    assert_eq!(read.attachments().collect::<Vec<_>>(), [(1, &attachment)]);

    let events = vec![Event::Attached {
        epoch: 1,
        attachment: Arc::clone(&attachment),
    }];
    let snapshot = WatchFrame::SnapshotAttachments(vec![(1, Arc::clone(&attachment))]);
    let frames = [
        WatchFrame::Events {
            revision: 3,
            at_ms: 4,
            events,
        },
        snapshot,
    ];
    check(
        "attachments-14.hex",
        &[(
            [attach(1, "chat-1"), lose].map(DirectoryRequest::Attachment),
            frames,
        )],
    );
}

#[test]
fn form_12_keeps_its_form_and_is_written_only_where_it_is_needed() {
    let put = |name: &str| {
        let rule = Arc::new(MemberRule {
            name: name.into(),
            topics: vec!["room:*".into()],
            grace_ms: 1500,
            since: 0,
        });
        Command::Member(MemberCommand::PutRule {
            rule,
            memberships_max: 1000,
        })
    };
    let join = |user: &str| Op::Join {
        topics: vec![Membership::of_rule("room:7", user).topic()],
    };
    let batch = |epoch, ops| {
        Command::Batch(Batch {
            epoch,
            seq: Some(1),
            ops,
        })
    };
    let expire = MemberCommand::Expire {
        app: "".into(),
        grace_ms: 1500,
        up_to: 8,
        limit: 1,
    };

    let (entries, directory) = applied(vec![
        vec![Command::OpenSession(open("gw-1"))],
        vec![Command::OpenSession(open("gw-2"))],
        vec![put("rooms"), put("other")],
        vec![
            Command::Member(MemberCommand::RemoveRule("other".into())),
            Command::Member(MemberCommand::SetLimit(500)),
        ],
        vec![batch(
            1,
            vec![
                join("alice"),
                Op::MembersReported {
                    version: 4,
                    except_apps: vec!["shop".into()],
                },
            ],
        )],
        vec![batch(2, vec![join("bob"), join("carol"), join("dave")])],
        vec![Command::EndSession {
            epoch: 2,
            reason: Reason::Died,
            fenced: false,
        }],
        vec![Command::Member(MemberCommand::Release {
            epoch: 2,
            limit: 2,
        })],
        vec![Command::Member(expire)],
    ]);

    let read = check_format(12, &entries, &[3, 3, 12, 12, 12, 3, 3, 12, 12], &directory);
    let users = Vec::from_iter(read.users_of_topic("room:7", None));
    assert_eq!(users, ["alice", "carol", "dave"]);
}

#[test]
fn the_order_of_members_has_format_17() {
    let rule = Arc::new(MemberRule {
        name: "rooms".into(),
        topics: vec!["room:*".into()],
        grace_ms: 1500,
        since: 0,
    });
    let put = MemberCommand::PutRule {
        rule,
        memberships_max: 1000,
    };
    let topics = |users: &[&str]| {
        let topic = |user: &&str| Membership::of_rule("room:7", user).topic();
        Vec::from_iter(users.iter().map(topic))
    };
    let batch = |op| {
        Command::Batch(Batch {
            epoch: 1,
            seq: None,
            ops: vec![op],
        })
    };
    let join = |users| {
        batch(Op::Join {
            topics: topics(users),
        })
    };

    let commands = [
        Command::OpenSession(open("gw-1")),
        Command::Member(put),
        join(&["yan", "xia"]),
        Command::Member(MemberCommand::BeginOrder),
        join(&["cat", "bob", "ann"]),
        batch(Op::Leave {
            topics: topics(&["yan", "bob"]),
        }),
    ];
    let (entries, directory) = applied(commands.map(|command| vec![command]).into());

    let read = check_format(17, &entries, &[3, 12, 3, 17, 3, 3], &directory);
    let users = read.users_by_arrival("room:7", 5).unwrap();
    assert_eq!(users, ["xia", "yan", "cat", "bob", "ann"]);
}

#[test]
fn a_move_of_the_store_keeps_its_form_and_the_generation() {
    let store = StoreChoice::new(2, false);
    let move_to = |node| {
        vec![Command::Rule(RuleCommand::MoveStore {
            former: store,
            node,
        })]
    };
    let put = vec![Command::Rule(RuleCommand::Put {
        rule: rule("rooms"),
        generation: 1,
        store,
    })];
    let (entries, directory) = applied(vec![put, move_to(3), move_to(4)]);
    let bytes = encode_entry(&entries[1]);
    assert_eq!(
        (bytes[0], decode_entry(&bytes).as_ref()),
        (10, Ok(&entries[1]))
    );
    fixture::check(&at("entry-10-move.hex"), &bytes);
    assert_eq!(
        directory.message_rules().store(),
        Some(StoreChoice { node: 3, ..store })
    );
}

#[test]
fn the_loading_members_keep_their_form() {
    let requests = [DirectoryRequest::Loading, DirectoryRequest::LoadingMembers];
    check("loading-15.hex", &[(requests, Answer::Loading(vec![2, 3]))]);
}

#[test]
fn the_ends_of_servers_keep_their_form() {
    let id = AttachmentId {
        epoch: 5,
        number: 2,
    };
    let loss = DirectoryRequest::LoseUnauthorized(id);

    let end = ServerEnd {
        epoch: 5,
        name: "a".into(),
        app: Some("b".into()),
        carrier: "c".into(),
        cause: ServerEndCause::Crashed,
        connections: 7,
        age_ms: 8,
    };
    let omitted = ServerEndCause::ALL.map(|cause| OmittedEnds {
        app: None,
        cause,
        count: 9,
    });
    let answer = Answer::ServerEnds(ServerEnds {
        window_ms: 10,
        ends: vec![end],
        omitted: omitted.into(),
    });
    let requests = [DirectoryRequest::ServerEnds { epoch: Some(5) }, loss];
    check("server-ends-15.hex", &[(requests, answer)]);
}

#[test]
fn the_rules_keep_their_form() {
    let requests = [
        RuleRequest::Put(rule("rooms")),
        RuleRequest::Remove("rooms".into()),
        RuleRequest::UseEngine {
            is_external: true,
            accepts_loss: false,
        },
    ];
    check(
        "rule-requests-16.hex",
        &requests.map(DirectoryRequest::Rule),
    );
    let mut changes = applied_of_form_9()
        .1
        .message_rules()
        .changes_since(&MessageRules::default());
    changes.push(RuleChange::Removed("chat".into()));
    let rules = RuleChanges {
        anew: true,
        more: false,
        changes,
    };
    check_frame("rules-13.hex", &WatchMessage::Rules(rules));
}

#[test]
fn the_outbox_of_an_app_keeps_its_form() {
    let topics = vec![scoped("shop", "a"), scoped("shop", "b")];
    let failing = Some(Failing {
        since_ms: 5,
        error: "answered 404".into(),
    });
    let behind = vec![(Some("a".into()), FeedPlace { revision: 4, n: 0 })];
    let report = WebhookReport {
        next: FeedPlace { revision: 5, n: 0 },
        behind,
        delivered: 1,
        dead: 1,
        failing,
    };
    let letters = vec![DeadLetter {
        number: 1,
        at_ms: 6,
        attempts: 2,
        error: "answered 404".into(),
        event: "{}".into(),
    }];
    let report = ReceiverReport {
        app: "shop".into(),
        receiver: 7,
        current: vec![7],
        progress: ReceiverProgress { report, letters },
    };
    let (entries, mut directory) = applied(vec![
        vec![Command::OpenSession(open("gw-1"))],
        vec![Command::App(AppCommand::Put(app("shop")))],
        vec![Command::AdoptForm8],
        vec![Command::Batch(Batch {
            epoch: 1,
            seq: None,
            ops: vec![Op::Join { topics }],
        })],
        vec![Command::App(AppCommand::ReportReceiver(Box::new(report)))],
    ]);
    let mut bytes = Vec::new();
    directory.write_to(&mut bytes).unwrap();
    fixture::check(
        &at("outbox-8.hex"),
        &[encode_entry(&entries[4]), bytes.clone()].concat(),
    );
    let read = Directory::read_from(&mut bytes.as_slice()).unwrap();
    assert_eq!(
        (read.digest(), read.check_invariants()),
        (directory.digest(), Ok(()))
    );
    let outbox = &read.outboxes()["shop"];
    assert_eq!(
        (outbox.changes.len(), outbox.receivers[&7].letters.len()),
        (2, 1)
    );
    let posted = Command::App(AppCommand::ReportWebhooks {
        app: "shop".into(),
        posted: 4,
    });
    directory.apply(
        6,
        &Entry {
            at_ms: 0,
            commands: vec![posted],
        },
    );
    assert!(directory.outboxes()["shop"].changes.is_empty());
}

#[test]
fn the_statistics_of_pushes_keep_their_form() {
    let gateway = String::from("gw-1");
    let process = String::from("node 2");
    let stats = PushStats {
        interval_ms: 5000,
        intervals: vec![PushCounts {
            delivered: 1,
            offline: 2,
            missed: 3,
            failed: 4,
            unavailable: 5,
        }],
        failing: vec![FailingGateway {
            gateway,
            pushes: 6,
            status: TargetStatus::Fenced,
            age_ms: 7,
            process,
        }],
        without_deliver_url: vec![String::from("gw-2")],
        unknown: vec![String::from("gw-3")],
    };
    let answer = GatewayAnswer::PushStats(stats);
    check_frame("push-stats-14.hex", &GatewayResponse { id: 1, answer });
}

#[test]
fn the_gap_in_former_connections_keeps_its_form() {
    check(
        "former-gap-14.hex",
        &[switchboard_wire::watch::WatchAnswer::FormerGap(9)],
    );
}

#[test]
fn apps_keep_their_form() {
    let requests = [
        DirectoryRequest::PutApp(app("shop")),
        DirectoryRequest::RemoveApp("shop".into()),
    ];
    check_run("app-requests-7.hex", &requests.map(numbered));

    let apps = AppChanges {
        anew: true,
        more: false,
        revision: 9,
        changes: vec![
            AppChange::Put(app("shop")),
            AppChange::Removed("chat".into()),
        ],
    };
    check_frame("apps-7.hex", &WatchMessage::Apps(apps));
}

fn numbered(request: DirectoryRequest) -> RequestFrame {
    RequestFrame { id: 7, request }
}

#[test]
fn keys_and_audit_records_keep_their_form() {
    let requests = [
        DirectoryRequest::PutKey(key("shop")),
        DirectoryRequest::RemoveKey {
            name: "shop".into(),
        },
        DirectoryRequest::RecordAudit(vec![audit_record("alice")]),
    ];
    check_run("later-request-6.hex", &requests.map(numbered));

    let keys = KeyChanges {
        anew: true,
        more: false,
        changes: vec![
            KeyChange::Put(Arc::new(key("shop"))),
            KeyChange::Removed("chat".into()),
        ],
    };
    check_frame("keys-6.hex", &WatchMessage::Keys(keys));
}

#[test]
fn revocations_and_delayed_webhooks_keep_their_form() {
    let revocation = Revocation {
        issued_before_ms: 1_700_000_000_000,
        until_ms: 1_800_000_000_000,
    };
    let requests = [
        DirectoryRequest::RevokeTokens {
            user: "alice".into(),
            revocation,
        },
        DirectoryRequest::PutDelayedWebhook {
            webhook: webhook(1),
            offline_after_ms: 5000,
        },
    ];
    check_run("later-request-5.hex", &requests.map(numbered));

    let revocations = Revocations {
        anew: true,
        users: vec![("alice".into(), revocation)],
    };
    check_frame("revocations-5.hex", &WatchMessage::Revocations(revocations));
}

#[test]
fn a_key_without_topics_and_an_app_without_a_key_have_format_13() {
    let key = ApiKey {
        topics: ApiKey::stored_patterns(Vec::new()),
        ..key("users")
    };
    let app = |id| Command::App(AppCommand::Put(Arc::new(App::new(id, "", "secret", 1))));
    let entries = [Command::PutKey(key.clone()), app("blog"), app("shop")].map(|command| Entry {
        at_ms: 1_700_000_000_000,
        commands: vec![command],
    });

    let mut directory = Directory::default();
    for (revision, entry) in (1..).zip(&entries) {
        directory.apply(revision, entry);
    }

    let read = check_format(13, &entries, &[13, 13, 13], &directory);
    assert_eq!(read.key(&key.hash).map(|read| &**read), Some(&key));
    assert_eq!((read.apps().len(), read.apps().with_key("")), (2, None));
}

#[test]
fn the_names_and_the_pause_of_webhooks_have_format_15() {
    let webhook = Webhook {
        key: 7,
        url: "https://example.com/hook".into(),
        secret: Secret::new("secret"),
        types: Vec::new(),
        user: None,
        prefix: None,
    };
    let put = WebhookCommand::PutNamed {
        webhook: webhook.clone(),
        offline_after_ms: 5000,
        name: "presence".into(),
    };
    let commands = [put, WebhookCommand::Resume].map(|command| vec![Command::Webhook(command)]);
    let (entries, directory) = applied(commands.into());
    let restored = directory.begin_anew().unwrap();

    let read = check_format(15, &entries, &[15, 15], &restored);
    assert_eq!(read.webhook_named(None, "presence"), Some(1));
    assert!(read.is_webhook_paused(1) && read.offline_after_ms(1) == 5000);

    let named = DirectoryRequest::PutNamedWebhook {
        webhook,
        offline_after_ms: 5000,
        name: "presence".into(),
    };
    let requests = [named, DirectoryRequest::ResumeWebhooks];
    check_run("webhook-requests-16.hex", &requests.map(numbered));
    check_frame(
        "webhooks-paused-16.hex",
        &WatchMessage::WebhooksPaused(true),
    );
}

#[test]
fn the_writes_of_the_message_store_have_format_14() {
    let write = |after, is_replicated| {
        vec![Command::WriteStore(StoreWrite {
            after,
            is_replicated,
        })]
    };
    let (entries, directory) = applied(vec![write(0, false), write(1, true)]);

    let progress = check_format(14, &entries, &[14, 14], &directory).store_progress();
    assert_eq!((progress.revision, progress.is_replicated), (2, true));
}

#[test]
fn reports_about_inboxes_and_their_rules_have_format_16() {
    let rule = MessageRule {
        unconfirmed_after_s: Some(30),
        ..Arc::unwrap_or_clone(rule("chat"))
    };
    let put = RuleCommand::Put {
        rule: Arc::new(rule.clone()),
        generation: 7,
        store: StoreChoice::new(1, false),
    };
    let event = InboxEvent {
        user: "ann".into(),
        position: "a-00000001".into(),
        count: 2,
    };
    let reports = [7, 8].map(|generation| InboxReport {
        generation,
        event: event.clone(),
    });
    let commands = [Command::Rule(put), Command::ReportInboxes(reports.into())];
    let (entries, directory) = applied(commands.map(|command| vec![command]).into());

    let mut read = check_format(16, &entries, &[16, 16], &directory);
    assert_eq!(read.message_rules().named("chat"), Some(&rule));
    assert_eq!(read.apply(9, &entries[1]).inbox_events, [event]);
}
