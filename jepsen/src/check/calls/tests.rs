//! Tests of the checker of calls: for each rule, a bad history and similar good ones.

use serde_json::{Value, json};

use super::*;
use crate::check::made_up::SequentialHistory;
use crate::verdict::Verdict;

const NONE: [&str; 0] = [];

/// History in which the phone of `ann` has the connection `c-5-1`, granted at revision 7.
fn story() -> SequentialHistory {
    let mut story = SequentialHistory::default();
    story.ok("grant", "ann", Value::Null, phone("c-5-1"));
    story
}

fn phone(connection: &str) -> Value {
    json!({ "connection": connection, "device": "phone", "gateway": "gw-1", "granted": 7 })
}

fn with(mut value: Value, field: &str, content: impl Into<Value>) -> Value {
    value[field] = content.into();
    value
}

fn request(call: &str) -> Value {
    json!({ "call": call, "api": "node-1", "timeout_ms": 8_000 })
}

fn reply(call: &str) -> Value {
    json!({ "id": call, "reply": call, "connection": "c-5-1", "gateway": "gw-1", "granted": 7 })
}

fn run(story: &mut SequentialHistory, call: &str, at: Value) {
    story.ok(
        "run",
        "ann",
        Value::Null,
        with(with(at, "call", call), "id", call),
    );
}

fn fail(story: &mut SequentialHistory, process: u32, kind: Kind, reason: &str) {
    let response = json!({ "reason": reason });
    let response = if reason == "offline" {
        response
    } else {
        with(response, "connection", "c-5-1")
    };
    story.end(process, kind, Value::Null, Some(&response.to_string()));
}

fn look(story: &mut SequentialHistory, api: &str, revision: u64, connection: Option<&str>) {
    let connections = Vec::from_iter(connection.map(|id| json!([id, "phone", 7])));
    story.ok(
        "look",
        "ann",
        json!({ "api": api }),
        json!({ "connections": connections, "revision": revision }),
    );
}

fn anomalies(story: &SequentialHistory) -> Vec<String> {
    check(&story.history())
        .anomalies
        .into_iter()
        .map(|anomaly| anomaly.name)
        .collect()
}

/// Anomalies of one call with these runs and this answer.
fn answered(asked: Value, runs: &[Value], response: Value) -> Vec<String> {
    let mut story = story();
    let process = story.begin("call", "ann", asked);
    for at in runs.iter() {
        run(&mut story, "a", at.clone());
    }
    story.end(process, Kind::Ok, response, None);
    anomalies(&story)
}

#[test]
fn a_call_runs_once_and_never_after_a_refusal() {
    for (kind, reason, runs, expected) in [
        (Kind::Fail, "fenced", 0, &[][..]),
        (Kind::Fail, "fenced", 1, &["refused call ran"]),
        (Kind::Fail, "no_calls", 0, &["false refusal"]),
        (Kind::Info, "gateway_lost", 0, &[]),
        (Kind::Info, "gateway_lost", 1, &[]),
        (Kind::Info, "gateway_lost", 2, &["ran twice"]),
    ] {
        let mut story = story();
        let process = story.begin("call", "ann", request("a"));
        fail(&mut story, process, kind, reason);
        story.pass(60_000);
        (0..runs).for_each(|_| run(&mut story, "a", phone("c-5-1")));
        assert_eq!(anomalies(&story), expected, "{reason} with {runs} runs");
    }
    assert_eq!(
        answered(request("a"), &[phone("c-6-1"), phone("c-5-1")], reply("a")),
        ["ran twice"]
    );
}

#[test]
fn a_reply_belongs_to_its_call_and_names_its_connection() {
    let once = [phone("c-5-1")];
    assert_eq!(answered(request("a"), &once, reply("a")), NONE);
    assert_eq!(
        answered(request("a"), &once, with(reply("a"), "reply", "b")),
        ["foreign reply"]
    );
    assert_eq!(answered(request("a"), &[], reply("a")), ["foreign reply"]);
    for (call, expected) in [("a", &[][..]), ("b", &["foreign reply"])] {
        let error =
            json!({ "id": "a", "error": { "data": call }, "connection": "c-5-1", "granted": 7 });
        assert_eq!(answered(request("a"), &once, error), expected);
    }
    for (field, other) in [
        ("connection", json!("c-5-2")),
        ("connection", json!("c-6-1")),
        ("gateway", json!("gw-2")),
        ("granted", json!(8)),
        ("id", json!("b")),
    ] {
        assert_eq!(
            answered(request("a"), &once, with(reply("a"), field, other)),
            ["wrong connection"],
            "{field}"
        );
    }
    let rebound = [with(phone("c-9-1"), "granted", 10)];
    assert_eq!(
        answered(
            with(request("a"), "connection", "c-5-1"),
            &rebound,
            reply("a")
        ),
        NONE
    );
}

#[test]
fn a_call_runs_only_where_it_was_sent() {
    for (field, right, wrong) in [
        ("device", "phone", "desk"),
        ("connection", "c-5-1", "c-5-2"),
    ] {
        assert_eq!(
            answered(
                with(request("a"), field, right),
                &[phone("c-5-1")],
                reply("a")
            ),
            NONE
        );
        assert_eq!(
            answered(
                with(request("a"), field, wrong),
                &[phone("c-5-1")],
                reply("a")
            ),
            ["wrong receiver"]
        );
    }
    let mut story = story();
    story.begin("call", "bob", request("a"));
    run(&mut story, "a", phone("c-5-1"));
    assert_eq!(anomalies(&story), ["wrong receiver"]);
}

#[test]
fn offline_is_false_only_for_a_connection_that_was_seen_before_and_after() {
    for (asked, during, after, expected) in [
        (request("a"), None, Some("c-5-1"), &["false offline"][..]),
        (request("a"), Some("c-5-1"), None, &[]),
        (request("a"), Some("c-5-2"), Some("c-5-2"), &[]),
        (
            with(request("a"), "device", "desk"),
            None,
            Some("c-5-1"),
            &[],
        ),
        (
            with(request("a"), "connection", "c-4-1"),
            None,
            Some("c-5-1"),
            &[],
        ),
    ] {
        let mut story = story();
        let process = story.begin("call", "ann", asked.clone());
        if let Some(id) = during {
            look(&mut story, "node-1", 8, Some(id));
        }
        fail(&mut story, process, Kind::Fail, "offline");
        look(&mut story, "node-2", 9, after);
        assert_eq!(
            anomalies(&story),
            expected,
            "{asked} with {during:?} and {after:?}"
        );
    }
}

#[test]
fn a_timeout_is_wrong_only_if_its_process_knew_the_end_and_kept_working() {
    for (why, api, revision, shown, (looks, pause_ms), reason, is_wrong) in [
        (
            "the process knew",
            "node-1",
            9,
            None,
            (7, 250),
            "timeout",
            true,
        ),
        (
            "a successor is there",
            "node-1",
            9,
            Some("c-5-2"),
            (7, 250),
            "timeout",
            true,
        ),
        (
            "the call ended with its receiver",
            "node-1",
            9,
            None,
            (7, 250),
            "gateway_lost",
            false,
        ),
        (
            "the receiver is there",
            "node-1",
            9,
            Some("c-5-1"),
            (7, 250),
            "timeout",
            false,
        ),
        (
            "the receiver came later",
            "node-1",
            6,
            None,
            (7, 250),
            "timeout",
            false,
        ),
        (
            "another process knew",
            "node-2",
            9,
            None,
            (7, 250),
            "timeout",
            false,
        ),
        (
            "the process stalled",
            "node-1",
            9,
            None,
            (6, 250),
            "timeout",
            false,
        ),
        (
            "the process had no time",
            "node-1",
            9,
            None,
            (50, 10),
            "timeout",
            false,
        ),
        (
            "the response was late",
            "node-1",
            9,
            None,
            (20, 1_200),
            "timeout",
            false,
        ),
    ] {
        let mut story = story();
        let process = story.begin("call", "ann", request("a"));
        for _ in 0..looks {
            story.pass(pause_ms);
            look(&mut story, api, revision, shown);
        }
        story.pass(8_000);
        fail(&mut story, process, Kind::Info, reason);
        assert_eq!(
            anomalies(&story),
            Vec::from_iter(is_wrong.then_some("waited for a gone receiver")),
            "{why}"
        );
    }
}

#[test]
fn a_disconnect_is_false_only_if_the_directory_and_the_socket_go_on() {
    for (is_listed, is_later, is_wrong) in [
        (true, true, true),
        (true, false, false),
        (false, true, false),
    ] {
        let mut story = story();
        let process = story.begin("call", "ann", request("a"));
        let early = (!is_later).then(|| story.begin("call", "ann", request("b")));
        fail(&mut story, process, Kind::Info, "disconnected");
        look(&mut story, "node-1", 9, is_listed.then_some("c-5-1"));
        early.unwrap_or_else(|| story.begin("call", "ann", request("b")));
        run(&mut story, "b", phone("c-5-1"));
        assert_eq!(
            anomalies(&story),
            Vec::from_iter(is_wrong.then_some("false disconnect"))
        );
    }
}

#[test]
fn a_run_needs_every_outcome() {
    let mut story = story();
    for round in 0..100 {
        let (id, slow, quick) = (
            format!("c-5-{}", round + 2),
            format!("slow-{round}"),
            format!("quick-{round}"),
        );
        let calls = [slow, quick].map(|call| {
            (
                story.begin("call", "ann", with(request(&call), "wait_ms", 1)),
                call,
            )
        });
        for (process, call) in calls.into_iter().rev() {
            run(&mut story, &call, phone(&id));
            story.end(
                process,
                Kind::Ok,
                with(reply(&call), "connection", &*id),
                None,
            );
        }
        for (kind, reason) in [
            (Kind::Fail, "offline"),
            (Kind::Info, "timeout"),
            (Kind::Info, "disconnected"),
        ] {
            let process = story.begin("call", "ann", request(&format!("{reason}-{round}")));
            fail(&mut story, process, kind, reason);
        }
    }
    assert_eq!(check(&story.history()).verdict, Verdict::Unknown);
    for _ in 0..3 {
        story.ok(
            "cancel",
            "ann",
            Value::Null,
            json!({ "reason": "cancelled" }),
        );
    }
    assert_eq!(check(&story.history()).verdict, Verdict::Valid);
}
