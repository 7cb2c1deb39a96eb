//! Findings and headlines for given states of a cluster.

mod claims;
mod restarts;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use switchboard_wire::http::{Cluster, Gateway, Member, PushResults, Server, ServerList};
use switchboard_wire::http::{MessageStoreReport, ServerState};

use super::*;

const FINE: &str = "Everybody can be reached";

fn parsed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn merged(mut base: Value, fields: &Value) -> Value {
    for (name, value) in fields.as_object().unwrap() {
        base[name] = value.clone();
    }
    base
}

fn session(id: &str, fields: &Value) -> Gateway {
    let base = json!({
        "id": id, "url": null, "epoch": 1, "connections": 2, "draining": false, "weight": 0,
        "lease_ms": 10_000, "lease_remaining_ms": 9000,
    });
    parsed(merged(base, fields))
}

/// Three healthy nodes, of which the first leads, and the gateway `gw-1`.
fn healthy() -> Facts {
    let member = |id| Member {
        id,
        role: "voter".into(),
        peer: format!("n{id}:7000"),
        state: if id == 1 { "leader" } else { "follower" }.into(),
        ..Member::default()
    };
    let group = Cluster {
        leader: Some(1),
        quorum: 2,
        members: [1, 2, 3].map(member).into(),
        ..Cluster::default()
    };

    let process = |role, id| json!({ "role": role, "id": id, "version": "1", "report": { "is_confirmed": true } });
    let nodes = ["1", "2", "3"].map(|id| process("directory", id));
    let processes = [&nodes[..], &[process("gateway", "gw-1")]].concat();
    Facts {
        cluster: Ok(group),
        sessions: Ok(vec![session("gw-1", &json!({}))]),
        processes: parsed(json!({ "processes": processes })),
        pushes: Ok(pushes(&json!({}))),
        store: Ok(MessageStoreReport::default()),
        servers: Ok(ServerList::default()),
        webhooks: Ok(parsed(json!({ "webhooks": [], "revision": 1 }))),
    }
}

fn pushes(fields: &Value) -> PushResults {
    let none = json!({
        "interval_ms": 5000, "intervals": [], "failing": [], "without_deliver_url": [], "unknown": [],
        "outages": [], "shared_deliver_url": [],
    });
    parsed(merged(none, fields))
}

fn failure(gateway: &str, status: &str, age_ms: u64) -> Value {
    json!({ "gateway": gateway, "pushes": 3, "status": status, "age_ms": age_ms, "process": "node 2" })
}

impl Facts {
    fn with_dead(mut self, nodes: &[usize]) -> Self {
        for node in nodes {
            self.cluster.as_mut().unwrap().members[node - 1].state = "unknown".into();
            self.processes.processes[node - 1].version = None;
            self.processes.processes[node - 1].report = None;
            self.pushes
                .as_mut()
                .unwrap()
                .stats
                .unknown
                .push(format!("node {node}"));
        }
        self
    }

    /// Sets the report of a node, or with 4 that of the gateway.
    fn with_report(mut self, process: usize, fields: &Value) -> Self {
        let report = merged(json!({ "is_confirmed": true }), fields);
        self.processes.processes[process - 1].report = Some(parsed(report));
        self
    }

    fn with_session(mut self, id: &str, fields: &Value) -> Self {
        let sessions = self.sessions.as_mut().unwrap();
        sessions.retain(|session| session.id != id);
        sessions.push(session(id, fields));
        self
    }

    fn with_pushes(self, fields: &Value) -> Self {
        Self {
            pushes: Ok(pushes(fields)),
            ..self
        }
    }

    /// Adds the server `chat`, and findings of these kinds and levels, titled by their kinds.
    fn with_servers(mut self, kinds: &[(&str, &str)]) -> Self {
        self.servers.as_mut().unwrap().findings = Vec::from_iter(kinds.iter().map(|(kind, level)| {
            parsed(json!({
                "kind": kind, "level": level, "title": kind, "group": "chat", "text": "", "remedy": "",
            }))
        }));
        self.with_session("chat", &json!({ "carrier": "gw-1" }))
    }

    /// Store on node 3 that refuses connections.
    fn with_dead_store(self) -> Self {
        let message = "node 3 can't be reached: Connection refused (os error 111); start node 3";
        let store =
            json!({ "engine": "embedded", "node": 3, "state": "unavailable", "message": message });
        Self {
            store: Ok(parsed(store)),
            ..self
        }
    }

    fn diagnosis(mut self) -> Diagnosis {
        self.drop_unconfirmed_claims();
        Diagnosis::of(&self)
    }

    /// Headline, and the titles of the findings.
    fn screen(self) -> Vec<String> {
        let Diagnosis {
            headline, findings, ..
        } = self.diagnosis();
        let titles = findings.into_iter().map(|finding| finding.title);
        [headline].into_iter().chain(titles).collect()
    }
}

#[test]
fn a_dead_or_loading_node_gets_one_finding_and_users_are_reached() {
    assert_eq!(healthy().screen(), [FINE]);

    let dead = healthy().with_dead(&[3]).diagnosis();
    assert_eq!(dead.headline, format!("{FINE}, with 1 warning"));
    assert!(
        dead.findings[0]
            .remedy
            .starts_with("Start node 3 (n3:7000) again.")
    );

    let mut facts = healthy()
        .with_pushes(&json!({ "unknown": ["node 2"] }))
        .with_dead(&[3]);
    facts.cluster.as_mut().unwrap().loading = vec![2];
    assert_eq!(
        facts.screen()[1..],
        [
            "Directory node 3 (n3) does not answer",
            "Node 2 (n2) loads its state"
        ]
    );
}

#[test]
fn a_lost_majority_is_the_only_finding_also_with_the_embedded_store() {
    let findings = healthy()
        .with_dead(&[2, 3])
        .with_dead_store()
        .diagnosis()
        .findings;
    assert!(findings[0].text.contains("Stored pushes fail."));
    assert_eq!(findings.len(), 1);
}

#[test]
fn the_message_of_a_process_is_a_sentence_with_the_host_and_without_an_error_number() {
    assert_eq!(
        healthy().with_dead_store().diagnosis().findings[0].text,
        "Node 3 can't be reached: Connection refused; start node 3 (node 3 is on n3)."
    );
}

#[test]
fn without_a_majority_no_gateway_is_blamed_and_a_dead_leader_does_not_count() {
    let late = healthy().with_session("gw-1", &json!({ "lease_remaining_ms": 0 }));
    assert_eq!(
        late.with_dead(&[2, 3]).screen()[1..],
        ["The directory has no majority"]
    );

    let unconfirmed = json!({ "is_confirmed": false });
    let mut facts = healthy().with_dead(&[1, 3]);
    facts.cluster.as_mut().unwrap().members[0].state = "leader".into();
    let found = facts
        .with_report(2, &unconfirmed)
        .with_report(4, &unconfirmed)
        .diagnosis();
    assert!(
        found.findings[0]
            .text
            .starts_with("1 of 3 directory nodes answer"),
        "{found:?}"
    );
}

#[test]
fn a_stalled_node_is_no_spare() {
    let stalled =
        || healthy().with_report(1, &json!({ "stalls": [{ "node": 2, "part": "disk" }] }));
    let found = stalled().diagnosis();
    assert_eq!(found.headline, format!("{FINE}, with 1 warning"));
    assert!(found.findings[0].text.contains("If one more node fails"));

    assert_eq!(
        stalled().with_dead(&[3]).screen(),
        [
            "New clients can’t connect",
            "The directory makes no changes",
            "Directory node 3 (n3) does not answer",
            "Node 2 (n2) makes no progress"
        ]
    );
}

#[test]
fn only_a_process_that_runs_is_blamed_for_a_missing_report() {
    let found = healthy()
        .with_session("far", &json!({}))
        .with_session("frozen", &json!({ "lease_remaining_ms": 1000 }))
        .with_pushes(&json!({ "unknown": ["gateway frozen", "gateway killed", "gateway far"] }))
        .diagnosis();
    let titles: Vec<_> = found.findings.iter().map(|it| &it.title).collect();
    assert_eq!(
        titles,
        ["Gateway frozen is silent", "Results of pushes are missing"]
    );
    assert!(
        found.findings[1]
            .remedy
            .starts_with("Check the network path to gateway far,")
    );
}

#[test]
fn a_gateway_that_does_not_answer_gets_one_finding_with_or_without_pushes() {
    let blocked = |failing: Value| {
        let mut facts =
            healthy().with_pushes(&json!({ "unknown": ["gateway gw-1"], "failing": failing }));
        facts.processes.processes[3].version = None;
        facts.processes.processes[3].report = None;
        facts.screen()
    };
    assert_eq!(
        blocked(json!([]))[1..],
        ["Gateway gw-1 does not answer at its peer address"]
    );
    assert_eq!(
        blocked(json!([failure("gw-1", "unreachable", 10)]))[1..],
        ["Pushes to gateway gw-1 fail"]
    );
}

#[test]
fn only_a_session_without_a_stream_needs_a_deliver_url() {
    let closed = || healthy().with_pushes(&json!({ "without_deliver_url": ["chat"] }));
    assert_eq!(closed().with_servers(&[]).screen(), [FINE]);

    let found = closed().with_session("chat", &json!({})).diagnosis();
    assert!(
        found.findings[0]
            .text
            .starts_with("Gateway chat has no deliver_url")
    );
}

#[test]
fn failing_pushes_to_a_server_lead_to_its_carrier_until_it_has_recovered() {
    let failing = |status, age_ms| {
        let mut facts = healthy().with_servers(&[]);
        facts.servers.as_mut().unwrap().servers.push(Server {
            name: "chat".into(),
            state: ServerState::Serving,
            ..Server::default()
        });
        facts.with_pushes(&json!({ "failing": [failure("chat", status, age_ms)] }))
    };

    assert_eq!(failing("timeout", 20_000).screen(), [FINE]);
    for (status, age_ms) in [("timeout", 10), ("unreachable", 20_000)] {
        let finding = &failing(status, age_ms).diagnosis().findings[0];
        assert_eq!(finding.title, "Pushes to server chat fail");
        assert!(finding.remedy.ends_with("node 2 reaches its carrier gw-1."));
    }
}

#[test]
fn a_fleet_gets_few_findings() {
    let names: Vec<_> = (0..1000).map(|at| format!("web-{at}")).collect();
    let failing: Vec<_> = names
        .iter()
        .map(|name| failure(name, "timeout", 1))
        .collect();
    let fleet = |fields: Value| {
        let facts = healthy().with_pushes(&json!({ "failing": failing }));
        names
            .iter()
            .fold(facts, |facts, name| facts.with_session(name, &fields))
    };

    assert_eq!(
        fleet(json!({ "carrier": "gw-1" })).screen()[1..],
        ["Pushes to server web-0 fail, and those to 999 more servers"]
    );
    assert_eq!(
        fleet(json!({})).screen()[4..],
        ["997 more findings about gateways"]
    );
}

#[test]
fn the_headline_follows_the_findings_about_servers() {
    for (kind, level, headline) in [
        ("refused", "bad", "Some users may be out of reach"),
        ("cut_off", "warn", "Some users may be out of reach"),
        ("silent", "bad", "Some users can’t be reached"),
    ] {
        assert_eq!(
            healthy().with_servers(&[(kind, level)]).screen(),
            [headline, kind]
        );
    }

    let counts =
        json!({ "delivered": 90, "offline": 0, "missed": 0, "failed": 9, "unavailable": 0 });
    let crash_loop = healthy().with_servers(&[("crashes", "warn")]);
    assert_eq!(
        crash_loop
            .with_pushes(&json!({ "intervals": [counts] }))
            .screen(),
        [&format!("{FINE}, with 1 warning"), "crashes"]
    );
}

#[test]
fn servers_of_unknown_state_are_never_healthy() {
    let unread = Facts {
        servers: Err(ReadError::unanswered("no")),
        ..healthy()
    };
    let mut unreported = healthy();
    unreported.servers.as_mut().unwrap().unknown = vec!["gateway gw-1".into()];
    let kinds = [&[("crashes", "warn"); 9][..], &[("unknown", "warn")]].concat();

    for facts in [unread, unreported, healthy().with_servers(&kinds)] {
        assert_eq!(facts.screen()[0], "Delivery can’t be confirmed");
    }
}

#[test]
fn a_server_is_no_substitute_for_a_gateway() {
    let mut facts = healthy().with_servers(&[("no_carrier", "bad")]);
    facts.sessions.as_mut().unwrap().remove(0);
    assert_eq!(facts.screen(), ["Nobody can be reached", "no_carrier"]);

    let drained = healthy()
        .with_servers(&[("no_carrier", "warn")])
        .with_session("gw-1", &json!({ "draining": true }));
    assert_eq!(
        drained.screen(),
        ["New clients can’t connect to the gateways", "no_carrier"]
    );
}

#[test]
fn gateways_that_share_a_deliver_url_get_one_finding() {
    let shared = |connections: u64| {
        healthy()
            .with_session("a", &json!({ "connections": 0 }))
            .with_session("b", &json!({ "connections": connections }))
            .with_pushes(&json!({ "shared_deliver_url": ["a", "b"] }))
            .screen()
    };
    assert_eq!(
        shared(2),
        [
            "Some users can’t get pushes",
            "2 gateways share a deliver_url"
        ]
    );
    assert_eq!(shared(0)[0], format!("{FINE}, with 1 warning"));
}

#[test]
fn refusals_are_a_finding_only_if_they_outnumber_the_welcomes() {
    let headline = |reason, count: u64, welcomed: u64| {
        let refused = json!([{ "reason": reason, "count": count, "age_ms": 1 }]);
        let report = json!({ "refused": refused, "welcomed": welcomed });
        healthy().with_report(4, &report).screen().remove(0)
    };

    assert_eq!(headline("signature", 5, 0), "New clients can’t connect");
    assert_eq!(headline("expired", 20, 3), "Most new clients are refused");
    for (reason, count, welcomed) in [
        ("signature", 4, 0),
        ("signature", 50, 900),
        ("missing", 19, 0),
    ] {
        assert_eq!(headline(reason, count, welcomed), FINE, "{reason} {count}");
    }
}

#[test]
fn a_loss_counts_once_and_ends_when_the_gateway_and_its_users_are_back() {
    let screen = |is_back, missing: [u64; 2]| {
        let report = |missing| {
            json!({ "lost_gateways": [{
                "name": "gw-2", "epoch": 7, "has_died": true, "age_ms": 30_000, "is_back": is_back,
                "connections": 100, "sampled": 100, "missing": missing,
            }] })
        };
        healthy()
            .with_report(1, &report(missing[0]))
            .with_report(2, &report(missing[1]))
            .screen()
    };

    let title = "Gateway gw-2 was lost 30 s ago";
    assert_eq!(
        screen(true, [90, 80]),
        ["Some users have not come back", title]
    );
    assert_eq!(
        screen(false, [90, 3]),
        [&format!("{FINE}, with 1 warning"), title]
    );
    assert_eq!(screen(true, [3, 3]), [FINE]);
}
