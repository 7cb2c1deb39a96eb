//! Table of outages: a page in Chromium gets three streams, each with pushes at a steady pace.
//!
//! No push may arrive twice or out of order, and the page or the sender must be told of each loss.
//! Within the resume window, a topic and pushes with `ttl_ms` lose nothing. The long form has the
//! default settings; the short form has shorter outages, and the scaled lease of all test clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::drain;
use super::network::{Condition, Network};
use super::program::{Client, built};
use crate::harness::packages::chromium;
use crate::harness::{Answer, Cluster, Http, effort, in_time, let_pass};

/// Interval of a stream. Beside other tests, Chromium can't report 150 pushes a second: the page
/// would fall behind by more than its replay buffer.
fn pace() -> Duration {
    Duration::from_millis(effort(100, 20))
}

/// Pushes of each stream before and after an outage.
const MARGIN: u64 = 10;

/// State of one sender.
#[derive(Debug, Default)]
struct Progress {
    last: u64,
    /// Pushes whose answer has reported a failure. An answer of `offline` is no failure.
    failed: BTreeSet<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stream {
    User,
    UserWithTtl,
    Topic,
}

impl Stream {
    const ALL: [Self; 3] = [Self::User, Self::UserWithTtl, Self::Topic];

    /// Pushes numbers, each after the answer to the one before, and publishes the last one.
    async fn push(self, api: String, progress: watch::Sender<Progress>) {
        let (http, mut pace) = (Http::default(), interval(pace()));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let path = if self == Self::Topic {
            "/v1/topics/answer/push"
        } else {
            "/v1/users/pia/push"
        };
        for number in 1.. {
            pace.tick().await;
            let mut body = json!({ "data": { "stream": self as u8, "number": number, "text": "x".repeat(160) } });
            if self == Self::UserWithTtl {
                body["ttl_ms"] = json!(30_000);
            }
            progress.send_modify(|progress| progress.last = number);
            let is_failure =
                |answer: Answer| answer.status >= 500 || answer.body["outcome"] == "failed";
            if http
                .try_post(&api, path, &body)
                .await
                .is_none_or(is_failure)
            {
                progress.send_modify(|progress| progress.failed.extend([number]));
            }
        }
    }

    /// Number of this event, if it is a push of this stream.
    fn number(self, event: &Value) -> Option<u64> {
        let data = &event["value"]["data"];
        data["number"]
            .as_u64()
            .filter(|_| data["stream"] == self as u8)
    }

    /// Whether this event tells the page that pushes of this stream are missing.
    fn reports_loss(self, event: &Value) -> bool {
        let name = if self == Self::Topic {
            "subscribed"
        } else {
            "connected"
        };
        event["event"] == name
            && event["value"]["missed"] == true
            && event["value"]["resumed"] == false
    }

    /// Counts the lost pushes after `last`. Asserts the order, and that each gap is reported.
    fn losses(self, row: &str, mut last: u64, events: &[Value], failed: &BTreeSet<u64>) -> u64 {
        let mut lost = 0;
        for (at, event) in events.iter().enumerate() {
            let Some(number) = self.number(event) else {
                continue;
            };
            assert!(number > last, "{row}: {self:?} has {number} after {last}");
            // The first pushes of a topic may come before its confirmation.
            let around = if self == Self::Topic {
                events
            } else {
                &events[..at]
            };
            let is_told = (last + 1..number).all(|missing| failed.contains(&missing))
                || around.iter().any(|event| self.reports_loss(event));
            assert!(
                is_told,
                "{row}: {self:?} silently skips from {last} to {number}: {}",
                story(events)
            );
            lost += number - last - 1;
            last = number;
        }
        lost
    }
}

/// Events other than pushes.
fn story(events: &[Value]) -> Value {
    events
        .iter()
        .filter(|event| event["event"] != "push")
        .cloned()
        .collect()
}

/// Cluster, page and streams.
struct Table {
    cluster: Cluster,
    network: Network,
    page: Client,
    progress: [watch::Receiver<Progress>; 3],
    /// Number of events that earlier rows have judged.
    judged: usize,
    _pushers: JoinSet<()>,
}

impl Table {
    async fn start(flags: &[&str]) -> Option<Self> {
        let (folder, browser) = (built().await?, chromium()?);
        let mut cluster = if effort(false, true) {
            Cluster::found(1).with_defaults()
        } else {
            Cluster::found(1)
        };
        cluster.start_node(1).await;
        for gateway in ["gw-1", "gw-2"] {
            // The harness replaces the default heartbeat.
            cluster
                .start_gateway_with(gateway, &[&["--ping", "25s"], flags].concat())
                .await;
        }
        cluster.wait_ready().await;
        let network = Network::start(
            cluster
                .gateways
                .values()
                .map(|gateway| gateway.address("clients")),
        )
        .await;
        let settings =
            json!({ "urls": network.urls(), "options": { "user": "pia" }, "stream": "answer" });
        let page = Client::start(&folder, browser.to_str().unwrap(), &settings);
        page.until("the subscription", |events| {
            events.iter().any(|event| event["event"] == "subscribed")
        })
        .await;
        let mut pushers = JoinSet::new();
        let progress = Stream::ALL.map(|stream| {
            let (sender, progress) = watch::channel(Progress::default());
            pushers.spawn(stream.push(cluster.node(1).api(), sender));
            progress
        });
        Some(Self {
            cluster,
            network,
            page,
            progress,
            judged: 0,
            _pushers: pushers,
        })
    }

    async fn gateway(&self) -> String {
        self.page.gateway_after(0).await
    }

    /// Waits until the page is connected at another gateway.
    async fn leave(&self, gateway: &str) {
        let last = |events: &[Value]| {
            events
                .iter()
                .rfind(|event| event["event"] == "connected")
                .cloned()
                .unwrap()
        };
        self.page
            .until("another gateway", |events| {
                last(events)["value"]["gateway"] != gateway
            })
            .await;
    }

    async fn fail_network(&self, condition: Condition, seconds: u64) {
        self.network.set(condition);
        let_pass(Duration::from_secs(seconds), "the outage lasts").await;
        self.network.set(Condition::Working);
    }

    async fn freeze_tab(&mut self, seconds: u64) {
        self.page.command("freeze").await;
        let_pass(Duration::from_secs(seconds), "the outage lasts").await;
        self.page.command("thaw").await;
        self.page.command("show").await;
    }

    /// Waits until all streams arrive again, and judges the events since the last row. Returns a
    /// description if a topic or pushes with `ttl_ms` have losses.
    async fn judge(&mut self, row: &str) -> Option<String> {
        for (stream, progress) in Stream::ALL.into_iter().zip(&mut self.progress) {
            let goal = progress.borrow().last + MARGIN;
            in_time(
                "more pushes",
                progress.wait_for(|progress| progress.last > goal),
            )
            .await
            .unwrap();
            let has_arrived = |events: &[Value]| {
                events.iter().rev().find_map(|event| stream.number(event)) > Some(goal)
            };
            self.page
                .until(&format!("{row}: {stream:?} arrives again"), has_arrived)
                .await;
        }
        let is_confirmed = |events: &[Value]| {
            let last = events
                .iter()
                .rfind(|event| event["event"] == "connected" || event["event"] == "subscribed");
            last.is_some_and(|event| event["event"] == "subscribed")
        };
        self.page.until("the subscription", is_confirmed).await;
        let events = self.page.seen(<[Value]>::to_vec);
        let (before, events) = events.split_at(self.judged);
        let lost = Stream::ALL.map(|stream| {
            let last = before
                .iter()
                .rev()
                .find_map(|event| stream.number(event))
                .unwrap_or(0);
            stream.losses(
                row,
                last,
                events,
                &self.progress[stream as usize].borrow().failed,
            )
        });
        println!("{row}: lost {lost:?} of {:?}", Stream::ALL);
        assert!(
            events.iter().all(|event| event["event"] != "pageerror"),
            "{row}: {}",
            story(events)
        );
        self.judged += events.len();
        (lost[1..] != [0, 0]).then(|| format!("{row}: lost {lost:?}: {}", story(events)))
    }

    async fn expect_no_loss(&mut self, row: &str) {
        assert_eq!(self.judge(row).await, None);
    }

    /// Judges a row after which the page must learn of a loss, even if all senders have, too.
    async fn expect_reported_loss(&mut self, row: &str) {
        let since = self.judged;
        self.judge(row).await;
        let events = self.page.seen(|events| events[since..].to_vec());
        for stream in Stream::ALL {
            assert!(
                events.iter().any(|event| stream.reports_loss(event)),
                "{row}: {stream:?}: {}",
                story(&events)
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_loses_nothing_that_may_wait_within_the_resume_window() {
    let Some(mut table) = Table::start(&[]).await else {
        return;
    };
    table.expect_no_loss("no outage").await;
    for seconds in effort(&[3][..], &[2, 10]) {
        table.fail_network(Condition::Resetting, *seconds).await;
        table
            .expect_no_loss(&format!("reset for {seconds} s"))
            .await;
    }

    table.fail_network(Condition::Dropping, effort(5, 8)).await;
    table.expect_no_loss("dropped packets").await;

    let since = table.page.count();
    table.page.command("reload").await;
    table.page.gateway_after(since).await;
    table.expect_no_loss("reload").await;

    table.network.cut();
    table.fail_network(Condition::Dropping, effort(1, 8)).await;
    table
        .expect_no_loss("dropped packets, and the old connection stays dead")
        .await;

    // Chromium ends the socket at the thaw. The page returns later than a gateway keeps the topics
    // of a client that has not announced its return.
    table.network.set(Condition::Refusing);
    table.freeze_tab(effort(2, 10)).await;
    table.fail_network(Condition::Refusing, 4).await;
    table.expect_no_loss("frozen tab").await;

    // A redirect leads past the proxies, so these rows come last.
    let gateway = table.gateway().await;
    drain(&table.cluster, &gateway, Method::POST).await;
    table.leave(&gateway).await;
    drain(&table.cluster, &gateway, Method::DELETE).await;
    table.expect_no_loss("drain").await;

    table.cluster.wait_ready().await;
    let gateway = table.gateway().await;
    table.cluster.gateway(&gateway).terminate();
    table.leave(&gateway).await;
    table.expect_no_loss("SIGTERM").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_is_told_of_losses_with_its_gateway_or_beyond_the_resume_window() {
    let Some(mut table) = Table::start(effort(&["--resume-window", "1s"], &[])).await else {
        return;
    };
    table.expect_no_loss("no outage").await;
    let gateway = table.gateway().await;
    let began = Instant::now();
    table.cluster.gateway(&gateway).freeze();
    table.leave(&gateway).await;
    println!("left the frozen gateway after {:?}", began.elapsed());
    table.expect_reported_loss("frozen gateway").await;
    table.cluster.gateway(&gateway).thaw();
    table.cluster.wait_ready().await;

    let gateway = table.gateway().await;
    table.cluster.gateways.get_mut(&gateway).unwrap().kill();
    table.leave(&gateway).await;
    table.expect_reported_loss("killed gateway").await;

    // The socket of a frozen tab stays open until the heartbeat fails, after 35 s.
    if effort(false, true) {
        table.freeze_tab(70).await;
        table
            .expect_reported_loss("tab frozen beyond the window")
            .await;
    }

    table
        .fail_network(Condition::Resetting, effort(2, 120))
        .await;
    table
        .expect_reported_loss("offline beyond the window")
        .await;
}
