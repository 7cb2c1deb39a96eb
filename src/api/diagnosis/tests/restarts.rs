//! Findings for a cluster that changes while its facts are read.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::json;
use switchboard_runtime::clock::millis;
use tokio::time::Instant;

use super::claims::lost;
use super::{Diagnosis, Facts, ReadError, Source, healthy, parsed};

const KILLED_MS: u64 = 10;

/// Time at which the other nodes show the loss.
const NOTICED_MS: u64 = 1000;

/// API of a cluster with these facts at each time. Each read takes 1 ms.
struct Timeline<'a> {
    facts_at: &'a (dyn Fn(u64) -> Facts + Sync),
    began: Instant,
    offset_ms: AtomicU64,
}

impl Source for Timeline<'_> {
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Bytes, ReadError>> {
        let offset_ms = self.offset_ms.fetch_add(1, Ordering::Relaxed);
        let facts = (self.facts_at)(millis(self.began.elapsed()) + offset_ms);

        let body = match path.split('?').next().unwrap() {
            "/v1/cluster" => json!(facts.cluster.unwrap()),
            "/v1/cluster/processes" => json!(facts.processes),
            "/v1/cluster/pushes" => json!(facts.pushes.unwrap()),
            "/v1/servers" => json!(facts.servers.unwrap()),
            "/v1/gateways" => json!({
                "gateways": facts.sessions(), "revision": 1,
                "backoff": { "base_ms": 1, "max_ms": 1, "factor": 1, "jitter": 0 },
            }),
            _ => return Box::pin(async { ReadError::check(StatusCode::FORBIDDEN, Bytes::new()) }),
        };
        Box::pin(async move { Ok(body.to_string().into()) })
    }
}

/// Diagnoses that begin at any time of a change.
async fn diagnoses(facts_at: impl Fn(u64) -> Facts + Sync) -> Vec<Diagnosis> {
    let mut diagnoses = Vec::new();
    let around_kill = 0..2 * KILLED_MS;
    for start_ms in around_kill.chain((0..2000).step_by(20)) {
        let source = Timeline {
            facts_at: &facts_at,
            began: Instant::now(),
            offset_ms: AtomicU64::new(start_ms),
        };
        diagnoses.push(Diagnosis::of(&Facts::read(&source).await));
    }
    diagnoses
}

/// Titles of all their findings.
async fn titles(facts_at: impl Fn(u64) -> Facts + Sync) -> Vec<String> {
    let diagnoses = diagnoses(facts_at).await;
    let findings = diagnoses.into_iter().flat_map(|it| it.findings);
    let titles: BTreeSet<_> = findings.map(|finding| finding.title).collect();
    titles.into_iter().collect()
}

/// Facts during the restart of a node. If that is the leader, node 3 takes over.
fn restart_of(node: usize, restart_ms: u64, now_ms: u64) -> Facts {
    let mut facts = healthy();
    if (KILLED_MS..restart_ms).contains(&now_ms) {
        facts = facts.with_dead(&[node]);
        facts.servers.as_mut().unwrap().unknown = vec![format!("node {node}")];
    }

    if now_ms < NOTICED_MS {
        facts.cluster = healthy().cluster;
    } else if node == 1 {
        let cluster = facts.cluster.as_mut().unwrap();
        cluster.leader = Some(3);
        cluster.members[2].state = "leader".into();
        if now_ms >= restart_ms {
            cluster.members[0].state = "follower".into();
        }
    }
    facts
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_is_never_blamed_for_its_report() {
    for node in [1, 2] {
        let unnoticed = titles(|now_ms| restart_of(node, NOTICED_MS - 100, now_ms)).await;
        assert!(unnoticed.is_empty(), "node {node}: {unnoticed:?}");

        let silent = format!("Directory node {node} (n{node}) does not answer");
        let noticed = titles(|now_ms| restart_of(node, NOTICED_MS + 800, now_ms)).await;
        assert_eq!(noticed, [silent]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_that_stays_missing_is_a_finding() {
    let unreachable = |_| Facts {
        cluster: healthy().cluster,
        ..healthy().with_dead(&[2])
    };
    assert_eq!(titles(unreachable).await, ["Results of pushes are missing"]);
}

#[tokio::test(start_paused = true)]
async fn a_gateway_whose_lease_ends_during_the_survey_is_named() {
    let frozen = |now_ms| {
        if now_ms >= NOTICED_MS {
            return healthy().with_report(1, &json!({ "lost_gateways": lost("gw-2") }));
        }

        let mut facts = healthy().with_session("gw-2", &json!({ "lease_remaining_ms": 1 }));
        let process = parsed(json!({ "role": "gateway", "id": "gw-2" }));
        facts.processes.processes.push(process);
        facts
    };

    for diagnosis in diagnoses(frozen).await {
        let names = Vec::from_iter(diagnosis.findings.iter().map(|it| it.name.as_deref()));
        assert_eq!(names, [Some("gw-2")]);
    }
}
