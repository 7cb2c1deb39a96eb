//! Findings that must claim no more than the facts show, whatever the names in them.

use super::*;

const COMMAND: &str = "x`, so run `switchboard members remove b";

pub(super) fn lost(name: &str) -> Value {
    json!([{
        "name": name, "epoch": 7, "has_died": true, "age_ms": 30_000, "is_back": false,
        "connections": 1, "sampled": 1, "missing": 1,
    }])
}

fn counts(delivered: u64, failed: u64) -> Value {
    json!({ "intervals": [
        { "delivered": delivered, "offline": 0, "missed": 0, "failed": failed, "unavailable": 0 },
    ] })
}

#[test]
fn a_failed_read_is_no_lost_majority() {
    for processes in [healthy().processes, ProcessList::default()] {
        let facts = Facts {
            cluster: Err(ReadError::unanswered("too many requests")),
            processes,
            ..healthy()
        };
        assert_eq!(
            facts.screen(),
            [
                "Delivery can’t be confirmed",
                "The state of the directory nodes is not known"
            ]
        );
    }
}

#[test]
fn enough_nodes_without_a_leader_lack_no_majority() {
    let mut facts = healthy().with_dead(&[1]);
    facts.cluster.as_mut().unwrap().leader = None;

    let finding = facts.diagnosis().findings.remove(0);
    assert_eq!(finding.title, "The directory has no leader");
    assert!(finding.remedy.starts_with("Wait for the election"));
}

#[test]
fn without_a_majority_a_loss_stays_known_and_a_dead_gateway_ends_all_comfort() {
    let report = json!({ "is_confirmed": false, "lost_gateways": lost("gw-2") });
    let alone = |pushes: &Value| {
        let facts = healthy().with_pushes(pushes).with_dead(&[2, 3]);
        facts.with_report(1, &report)
    };
    let found = alone(&counts(9, 0)).diagnosis().findings;
    assert!(found[0].text.ends_with("still deliver pushes."));
    assert_eq!(found[1].title, "Gateway gw-2 was lost 30 s ago");

    for failed in [0, 50] {
        let mut facts = alone(&counts(0, failed));
        facts.processes.processes[3].version = None;
        facts.processes.processes[3].report = None;

        let found = facts.diagnosis();
        let text = &found.findings[0].text;
        assert_eq!(found.headline, "Nobody can be reached");
        assert_eq!(found.findings[1].kind, "gateway_unreachable");
        assert_eq!(text.contains("50 of 50 pushes failed"), failed > 0);
        assert!(!text.contains("still"), "{text}");
    }
}

#[test]
fn nobody_hears_that_all_is_well_while_most_pushes_fail() {
    let screen = healthy().with_pushes(&counts(2, 50)).screen();
    assert_eq!(screen[0], "Most pushes fail");
}

#[test]
fn one_device_raises_no_alarm_and_one_gateway_does_not_speak_for_all() {
    let headline = |reason, addresses: u64, elsewhere: u64| {
        let refused =
            json!([{ "reason": reason, "count": 9, "age_ms": 1, "addresses": addresses }]);
        let facts = healthy()
            .with_report(4, &json!({ "refused": refused, "welcomed": 0 }))
            .with_report(3, &json!({ "welcomed": elsewhere }));
        facts.screen().remove(0)
    };

    let warned = format!("{FINE}, with 1 warning");
    for (reason, addresses, elsewhere, expected) in [
        ("signature", 1, 1, FINE),
        ("signature", 2, 0, &warned),
        ("address_full", 0, 0, &warned),
        ("signature", 3, 0, "New clients can’t connect"),
        ("signature", 3, 2, "Most new clients are refused"),
        ("no_keys", 1, 20, "Some new clients are refused"),
    ] {
        assert_eq!(headline(reason, addresses, elsewhere), expected, "{reason}");
    }
}

#[test]
fn no_name_becomes_a_command() {
    let failing = json!([{
        "gateway": COMMAND, "pushes": 3, "status": "timeout", "age_ms": 1,
        "process": format!("gateway {COMMAND}"),
    }]);
    let named = |fields: Value, pushes: Value| {
        let facts = healthy().with_session(COMMAND, &fields);
        facts.with_pushes(&pushes)
    };

    for facts in [
        named(json!({ "lease_remaining_ms": 0 }), json!({})),
        named(json!({}), json!({ "failing": failing })),
        named(json!({ "carrier": COMMAND }), json!({ "failing": failing })),
        named(json!({}), json!({ "without_deliver_url": [COMMAND] })),
        named(json!({}), json!({ "shared_deliver_url": [COMMAND] })),
        named(
            json!({}),
            json!({ "unknown": [format!("gateway {COMMAND}")] }),
        ),
        healthy().with_report(1, &json!({ "lost_gateways": lost(COMMAND) })),
    ] {
        let finding = facts.diagnosis().findings.remove(0);
        let all = [finding.title, finding.text, finding.remedy].join(" ");
        assert!(
            all.contains("\"x\\u{60}, so run") && !all.contains('`'),
            "{all}"
        );
        assert!(finding.name.is_none_or(|name| name == COMMAND));
    }
}
