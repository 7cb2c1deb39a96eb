//! Real Prometheus with the configuration and the rules of `deploy/monitoring`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::harness::packages::project_file;
use crate::harness::{Http, within};

/// Seconds that stand for a minute in the `for` of a rule. Nothing else in the rules changes.
const MINUTE_S: u64 = 3;

/// Longest wait for a result, before scaling.
const WAIT_MAX: Duration = Duration::from_secs(40);

/// Labels of a series.
pub(super) type Labels = BTreeMap<String, String>;

/// Running Prometheus. Dropping it kills the process.
pub(super) struct Prometheus {
    url: String,
    http: Http,
    _process: Child,
}

/// Text of a file in `deploy/monitoring`.
pub(super) fn shipped(name: &str) -> String {
    std::fs::read_to_string(project_file("deploy/monitoring").join(name)).unwrap()
}

/// Example configuration with these targets and short intervals, and with the lines for TLS in
/// effect.
fn configuration(targets: [&[&str]; 2]) -> String {
    let mut targets = targets.into_iter();
    let adapted = |line: &str| match line.split_once("- targets: ") {
        Some((indent, _)) => format!("{indent}- targets: {:?}\n", targets.next().unwrap()),
        None if line.trim_start().starts_with("# ") => String::new(),
        None => line.replacen('#', "", 1).replace("15s", "1s") + "\n",
    };
    shipped("prometheus.yaml").lines().map(adapted).collect()
}

fn rules() -> String {
    let scaled = |line: &str| match line.split_once(" for: ") {
        Some((indent, time)) => {
            let minutes: u64 = time
                .strip_suffix('m')
                .and_then(|minutes| minutes.parse().ok())
                .expect(line);
            format!("{indent} for: {}s\n", minutes * MINUTE_S)
        }
        None => format!("{line}\n"),
    };
    shipped("alerts.yaml").lines().map(scaled).collect()
}

impl Prometheus {
    /// Starts Prometheus in a folder that has `ca.pem` and `metrics.key`. The targets are the
    /// APIs and the bridges.
    pub(super) async fn start(folder: &Path, address: &str, targets: [&[&str]; 2]) -> Self {
        std::fs::write(folder.join("prometheus.yaml"), configuration(targets)).unwrap();
        std::fs::write(folder.join("alerts.yaml"), rules()).unwrap();
        let mut command = Command::new("prometheus");
        command.args([
            "--config.file=prometheus.yaml",
            "--storage.tsdb.path=tsdb",
            "--web.listen-address",
            address,
        ]);
        command
            .current_dir(folder)
            .stderr(File::create(folder.join("prometheus.log")).unwrap());
        let process = command.kill_on_drop(true).spawn().unwrap();
        let prometheus = Self {
            url: format!("http://{address}"),
            http: Http::default(),
            _process: process,
        };
        let is_ready = async || {
            prometheus
                .http
                .try_get(&prometheus.url, "/-/ready")
                .await
                .filter(|it| it.status == 200)
        };
        within(WAIT_MAX, "Prometheus is ready", is_ready).await;
        prometheus
    }

    /// Series of an instant query that have a number.
    pub(super) async fn query(&self, query: &str) -> Vec<Labels> {
        let path = format!(
            "/api/v1/query?query={}",
            utf8_percent_encode(query, NON_ALPHANUMERIC)
        );
        let answer = self.http.get(&self.url, &path).await;
        assert_eq!(answer.status, 200, "{query}: {}", answer.body);
        let series = answer.body["data"]["result"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["value"][1] != "NaN");
        series
            .map(|series| serde_json::from_value(series["metric"].clone()).unwrap())
            .collect()
    }

    /// Waits until a query has a result.
    pub(super) async fn wait_for(&self, query: &str) -> Vec<Labels> {
        within(WAIT_MAX, query, async || {
            Some(self.query(query).await).filter(|series| !series.is_empty())
        })
        .await
    }

    /// Waits until an alert fires, once, and returns its labels.
    pub(super) async fn fires(&self, alert: &str) -> Labels {
        let mut firing = self
            .wait_for(&format!(
                r#"ALERTS{{alertname="{alert}", alertstate="firing"}}"#
            ))
            .await;
        assert_eq!(firing.len(), 1, "{firing:?}");
        println!("{alert} fires: {firing:?}");
        firing.remove(0)
    }

    /// Waits until no alert fires or is pending.
    pub(super) async fn is_quiet(&self) {
        self.wait_for("absent(ALERTS)").await;
    }

    /// Names of the alerts that have fired since the start.
    pub(super) async fn fired(&self) -> BTreeSet<String> {
        let series = self
            .query(r#"max_over_time(ALERTS{alertstate="firing"}[1h])"#)
            .await;
        series
            .into_iter()
            .map(|labels| labels["alertname"].clone())
            .collect()
    }

    /// Asserts that every rule was evaluated, and never with an error.
    pub(super) async fn assert_rules_work(&self) {
        let groups = self.http.get(&self.url, "/api/v1/rules").await.body["data"]["groups"].take();
        let rules: Vec<&Value> = groups
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|it| it["rules"].as_array().unwrap())
            .collect();
        let count = |mark: &str| shipped("alerts.yaml").matches(mark).count();
        assert_eq!(rules.len(), count("- alert: ") + count("- record: "));
        for rule in rules.iter() {
            assert_eq!(rule["health"], "ok", "{rule}");
        }
        assert_eq!(
            self.http
                .metric(&self.url, "prometheus_rule_evaluation_failures_total")
                .await,
            0.0
        );
    }
}
