//! Metrics that alerts rely on, as real processes show them.

mod credentials;
mod firewall;
mod monitored;
mod prometheus;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use crate::harness::{Cluster, eventually};

/// Answer to `GET /metrics`.
#[derive(Debug)]
struct Scrape {
    /// Value of each series, by its name with its labels.
    samples: BTreeMap<String, f64>,
    /// Type of each metric.
    types: BTreeMap<String, String>,
    /// Metrics with a help text.
    helped: BTreeSet<String>,
}

impl Scrape {
    /// Parses the text, in which no metric and no series may stand twice.
    fn of(text: &str) -> Self {
        let mut scrape = Self {
            samples: BTreeMap::new(),
            types: BTreeMap::new(),
            helped: BTreeSet::new(),
        };
        for line in text.lines() {
            let comment = |mark| {
                line.strip_prefix(mark)
                    .and_then(|rest: &str| rest.split_once(' '))
            };
            let is_new = if let Some((name, _)) = comment("# HELP ") {
                scrape.helped.insert(name.to_owned())
            } else if let Some((name, kind)) = comment("# TYPE ") {
                scrape
                    .types
                    .insert(name.to_owned(), kind.to_owned())
                    .is_none()
            } else {
                let (series, value) = line.rsplit_once(' ').unwrap();
                scrape
                    .samples
                    .insert(series.to_owned(), value.parse().unwrap())
                    .is_none()
            };
            assert!(is_new, "twice: {line}");
        }
        scrape
    }

    /// Series of a metric: their labels, with the braces, and their values.
    fn series(&self, name: &str) -> Vec<(&str, f64)> {
        let samples = self
            .samples
            .iter()
            .filter_map(|(series, value)| Some((series.strip_prefix(name)?, *value)));
        samples
            .filter(|(labels, _)| labels.is_empty() || labels.starts_with('{'))
            .collect()
    }

    fn value(&self, series: &str) -> Option<f64> {
        self.samples.get(series).copied()
    }

    /// Series of all counters, except for the requests by route and status.
    fn counters(&self) -> BTreeSet<&str> {
        let is_counter = |name: &str| self.types.get(name).is_some_and(|kind| kind == "counter");
        let is_wanted = |name: &str| is_counter(name) && name != "switchboard_http_requests_total";
        self.samples
            .keys()
            .map(String::as_str)
            .filter(|series| series.split('{').next().is_some_and(is_wanted))
            .collect()
    }
}

impl Cluster {
    async fn scrape(&self, api: &str) -> Scrape {
        Scrape::of(&self.http.text(api, "/metrics").await)
    }

    /// Waits for a scrape that has this series with this value.
    async fn scrape_with(&self, api: &str, series: &str, value: f64) -> Scrape {
        let look = async || {
            Some(self.scrape(api).await).filter(|scrape| scrape.value(series) == Some(value))
        };
        eventually(&format!("{api} shows {series} {value}"), look).await
    }

    /// Waits for a scrape without this metric.
    async fn scrape_without(&self, api: &str, name: &str) -> Scrape {
        let look =
            async || Some(self.scrape(api).await).filter(|scrape| scrape.series(name).is_empty());
        eventually(&format!("{api} shows no {name}"), look).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_has_a_help_text_and_no_counter_appears_with_its_first_event() {
    let mut cluster = Cluster::found(1);
    cluster
        .environment
        .push(("SWITCHBOARD_PUSH_BYTES_MAX".to_owned(), "1KiB".to_owned()));
    cluster.start_all(&[], 2).await;
    let (node, gateway) = (cluster.node(1).api(), cluster.gateway("gw-1").api());
    let mut first = Vec::new();
    for api in [&node, &gateway] {
        first.push(cluster.scrape_with(api, "switchboard_ready", 1.0).await);
    }
    for series in [
        "switchboard_session_expirations_total",
        r#"switchboard_webhook_events_total{outcome="dead"}"#,
    ] {
        assert_eq!(first[0].value(series), Some(0.0), "{series}");
    }
    assert!(
        first[1]
            .value("switchboard_gateway_connections_max")
            .is_some_and(|max| max > 0.0)
    );
    assert!(
        first[1]
            .series("switchboard_raft_leader_changes_total")
            .is_empty(),
        "a gateway is no node"
    );

    let mut alice = cluster.connect("gw-1", "alice").await;
    for api in [&node, &gateway] {
        for (path, data, status) in [
            ("/v1/users/alice/push", json!(1), 200),
            ("/v1/users/nobody/push", json!(1), 404),
            ("/v1/users/alice/push", json!("x".repeat(2000)), 413),
        ] {
            assert_eq!(
                cluster
                    .http
                    .post(api, path, json!({ "data": data }))
                    .await
                    .status,
                status,
                "{path}"
            );
        }
        alice.expect_push().await;
    }
    alice.close_with(1000).await;
    cluster.gateways.get_mut("gw-2").unwrap().kill();
    let last = [
        cluster
            .scrape_with(&node, "switchboard_sessions", 1.0)
            .await,
        cluster
            .scrape_with(
                &gateway,
                r#"switchboard_gateway_disconnects_total{code="1000"}"#,
                1.0,
            )
            .await,
    ];
    for (first, last) in first.iter().zip(&last) {
        assert_eq!(
            last.types
                .keys()
                .filter(|name| !last.helped.contains(*name))
                .collect::<Vec<_>>(),
            [""; 0]
        );
        assert_eq!(first.counters(), last.counters());
        let delivered = r#"switchboard_push_requests_total{route="user",outcome="delivered"}"#;
        assert_eq!(
            [first.value(delivered), last.value(delivered)],
            [Some(0.0), Some(1.0)]
        );
    }
    let id = cluster.http.get(&node, "/v1/cluster").await.body["cluster_id"].clone();
    for (scrape, role, name) in [(&last[0], "directory", "1"), (&last[1], "gateway", "gw-1")] {
        let labels = format!(
            r#"{{role="{role}",name="{name}",switchboard_cluster="switchboard",switchboard_cluster_id={id}}}"#
        );
        assert_eq!(scrape.series("switchboard_process_info"), [(&*labels, 1.0)]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_leader_with_a_majority_shows_members_and_the_failures_that_they_tolerate() {
    const TOLERATED: &str = "switchboard_raft_failures_tolerated";
    const ANSWERING: &str = "switchboard_raft_member_answering";
    let mut cluster = Cluster::start(3, 0).await;
    let [one, two] = [1, 2].map(|id| cluster.node(id).api());
    let third = format!(
        r#"{ANSWERING}{{member="3",address="{}",role="voter"}}"#,
        cluster.peer(3)
    );
    cluster.transfer_leader(1).await;
    assert_eq!(
        cluster
            .scrape_with(&one, TOLERATED, 1.0)
            .await
            .value(&third),
        Some(1.0)
    );
    cluster.transfer_leader(2).await;
    cluster.scrape_without(&one, ANSWERING).await;
    cluster.scrape_without(&one, TOLERATED).await;

    cluster.nodes.get_mut(&3).unwrap().kill();
    cluster.scrape_with(&two, &third, 0.0).await;
    cluster.scrape_with(&two, TOLERATED, 0.0).await;
    cluster.remove(3).await;
    let has_two_members =
        async || (cluster.scrape(&two).await.series(ANSWERING).len() == 2).then_some(());
    eventually("the removed member has no series", has_two_members).await;

    assert_eq!(
        cluster
            .http
            .post(&two, "/v1/cluster/snapshot", json!({}))
            .await
            .status,
        200
    );
    let written = async |cluster: &Cluster| {
        let look = async || {
            cluster
                .scrape(&two)
                .await
                .value("switchboard_raft_snapshot_timestamp_seconds")
        };
        eventually("the snapshot has a time", look).await
    };
    let before = written(&cluster).await;
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster
        .scrape_with(&two, "switchboard_raft_has_quorum", 0.0)
        .await;
    cluster.scrape_with(&two, "switchboard_ready", 0.0).await;
    cluster.scrape_without(&two, ANSWERING).await;
    cluster.nodes.get_mut(&2).unwrap().kill();
    cluster.nodes.get_mut(&2).unwrap().restart().await;
    assert_eq!(
        written(&cluster).await,
        before,
        "a restart does not make a snapshot younger"
    );
}
