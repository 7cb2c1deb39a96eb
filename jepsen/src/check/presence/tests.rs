//! Right and wrong histories of presence.

use serde_json::{Value, json};

use super::check;
use crate::check::made_up::SequentialHistory;
use crate::verdict::Verdict;

/// Start of all histories: ann at gateway `a` and bob at `b` see each other.
const START: &str = "up a b; join ann a ann; join bob b ann bob; add ann bob";

/// Asserts the anomalies of a script. The socket `bob2` belongs to the user `bob`.
#[track_caller]
fn finds(script: &str, expected: &[&str]) {
    let mut story = SequentialHistory::default();
    for step in START.split(';').chain(script.split(';')) {
        let (f, key, request, result) = match step.split_whitespace().collect::<Vec<_>>()[..] {
            ["up", ref gateways @ ..] => (
                "sessions",
                "",
                Value::Null,
                gateways.iter().map(|id| (*id, 1)).collect(),
            ),
            ["join", socket, gateway, ref list @ ..] => (
                "subscribe",
                socket,
                json!({ "user": socket.trim_end_matches('2'), "gateway": gateway }),
                json!(list),
            ),
            ["add", socket, user] => ("member_added", socket, Value::Null, json!(user)),
            ["remove", socket, user] => ("member_removed", socket, Value::Null, json!(user)),
            ["leave", socket] => ("leave", socket, Value::Null, Value::Null),
            ["closed", socket, code] => ("closed", socket, Value::Null, code.parse().unwrap()),
            ["end"] => (
                "last-look",
                "",
                Value::Null,
                json!(story.history().events.len()),
            ),
            ["wait", ms] => {
                story.pass(ms.parse().unwrap());
                continue;
            }
            _ => panic!("{step}"),
        };
        story.ok(f, key, request, result);
    }
    let result = check(&story.history());
    assert_eq!(
        result
            .anomalies
            .iter()
            .map(|anomaly| &*anomaly.name)
            .collect::<Vec<_>>(),
        expected
    );
    assert_eq!(
        result.verdict,
        if expected.is_empty() {
            Verdict::Unknown
        } else {
            Verdict::Invalid
        }
    );
}

#[test]
fn arrivals_and_departures_alternate() {
    finds(
        "leave bob; join bob2 a ann bob; remove ann bob; add ann bob; end",
        &[],
    );
    finds("add bob ann", &["repeated change"]);
    finds(
        "leave bob; remove ann bob; remove ann bob",
        &["repeated change"],
    );
    finds("remove ann ann", &["own change"]);
}

#[test]
fn lists_have_all_members_once_and_no_others() {
    finds("add ann cy; join cy a ann bob cy", &["phantom member"]);
    finds("join cy a ann bob cy dee", &["phantom member"]);
    finds("join cy a ann cy", &["missing member"]);
    finds("join cy a ann bob", &["missing member"]);
    finds("join cy a ann bob bob cy", &["member twice"]);
}

#[test]
fn a_member_at_a_healthy_gateway_never_leaves() {
    finds("wait 9000; up a b; remove ann bob", &["false departure"]);
    finds(
        "join bob2 a ann bob; leave bob; remove ann bob",
        &["false departure"],
    );
    finds("wait 9000; up a; remove ann bob", &[]);
}

#[test]
fn a_member_that_is_back_within_the_grace_never_leaves() {
    for code in ["null", "4200"] {
        let back_after = |ms| {
            format!(
                "closed bob {code}; wait {ms}; up a; join bob2 a ann bob; wait 5000; up a; remove ann bob"
            )
        };
        finds(&back_after(1000), &["false departure"]);
        finds(&back_after(4000), &[]);
        finds(
            &format!("closed bob {code}; up a; remove ann bob"),
            &["false departure"],
        );
    }
}

#[test]
fn sockets_agree_on_the_order_unless_one_is_behind() {
    let start = "join cy a ann bob cy; add ann cy; add bob cy; join dee b ann bob cy dee; leave cy; add ann dee; remove ann cy";
    finds(&format!("{start}; add bob dee; remove bob cy"), &[]);
    finds(
        &format!("{start}; remove bob cy; add bob dee"),
        &["different order"],
    );
    finds(
        &format!("{start}; wait 5000; remove bob cy; add bob dee"),
        &[],
    );
}

#[test]
fn final_lists_have_the_users_of_open_sockets() {
    finds("closed bob null; wait 30000; end", &["wrong final list"]);
    finds(
        "wait 9000; up a; remove ann bob; end",
        &["wrong final list"],
    );
    finds("end; leave bob", &[]);
}
