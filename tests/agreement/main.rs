//! Agreement test: replicas and feeds show exactly what follows from applying the log, or report
//! that they can't, also after interruptions and changes of nodes.
//!
//! Random commands go into two nodes that lag by different amounts, retain little, and sometimes
//! install snapshots. Filtered feeds, and full and partial replicas follow these nodes, are
//! interrupted, and continue at another node. `SWITCHBOARD_SEED=n` repeats one run.

#![expect(
    clippy::unwrap_used,
    reason = "a test ends where what it believes is wrong"
)]

mod feeds;
mod log;
mod replicas;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use switchboard_node::LoneNode;

use feeds::FeedRun;
use log::RandomLog;
use replicas::ReplicaRun;
use switchboard_test_support::effort;

const STEPS: usize = 700;

/// Retained changes of a node: so few that most are compacted soon.
const RETAINED: usize = 60;

/// Counts of situations that have to occur, or the test proves less than it seems to.
#[derive(Debug, Default)]
struct Coverage {
    /// Lines that feeds showed, and progress marks without a line.
    lines: usize,
    marks: usize,
    /// Feeds and watches that were refused because the requested changes were compacted.
    compacted: usize,
    histories: usize,
    /// Lookups of users who were held and online, held and offline, and not held.
    online: usize,
    offline: usize,
    not_held: usize,
    /// Checks of full replicas that showed a part of their pages.
    loading: usize,
    /// Checks of replicas without all topics: of held topics with sessions, of held channels with
    /// members, and of topics that were not held.
    topics: usize,
    channels: usize,
    topics_not_held: usize,
}

/// Directory node with its position in the log.
struct LaggingNode {
    node: LoneNode,
    applied: usize,
    /// Number of installed snapshots. Each ends the watches that began before it.
    installed: usize,
}

struct Run {
    log: RandomLog,
    nodes: [LaggingNode; 2],
    feeds: Vec<FeedRun>,
    replicas: Vec<ReplicaRun>,
    seen: Coverage,
}

#[tokio::test(start_paused = true)]
async fn replicas_and_feeds_show_what_the_log_says() {
    let fresh = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .subsec_nanos();
    let seeds = match std::env::var("SWITCHBOARD_SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) => (1..=effort(1, 5)).chain([u64::from(fresh)]).collect(),
    };
    let mut seen = Coverage::default();
    for seed in seeds {
        println!("SWITCHBOARD_SEED={seed}");
        seen = Run::new(seed, seen).run().await;
    }
    let Coverage {
        lines,
        marks,
        compacted,
        histories,
        online,
        offline,
        not_held,
        loading,
        topics,
        channels,
        topics_not_held,
    } = seen;
    let all = [
        lines,
        marks,
        compacted,
        histories,
        online,
        offline,
        not_held,
        loading,
        topics,
        channels,
        topics_not_held,
    ];
    assert!(all.iter().all(|count| *count > effort(0, 20)), "{seen:?}");
}

impl Run {
    fn new(seed: u64, seen: Coverage) -> Self {
        let mut log = RandomLog::new(seed);
        let node = || LaggingNode {
            node: LoneNode::new(RETAINED),
            applied: 0,
            installed: 0,
        };
        let feeds = (0..8).map(|_| FeedRun::new(&mut log)).collect();
        let replicas = [None, None, Some(3), Some(6)]
            .into_iter()
            .map(ReplicaRun::new)
            .collect();
        Self {
            nodes: [node(), node()],
            feeds,
            replicas,
            log,
            seen,
        }
    }

    async fn run(mut self) -> Coverage {
        for _ in 0..STEPS {
            for _ in 0..self.log.rng.usize(0..3) {
                self.log.entry();
            }
            let which = self.log.rng.usize(0..2);
            self.advance(which).await;
            self.nodes[which]
                .node
                .backfill_from(&self.nodes[1 - which].node);
            let which = self.log.rng.usize(0..self.feeds.len());
            self.feeds[which]
                .step(&mut self.log, &self.nodes, &mut self.seen)
                .await;
            let which = self.log.rng.usize(0..self.replicas.len());
            self.replicas[which].step(&mut self.log, &self.nodes, &mut self.seen);
        }
        // In the end all feeds and replicas catch up.
        while self.nodes.iter().any(|node| node.applied < self.log.len()) {
            self.advance(0).await;
            self.advance(1).await;
        }
        for feed in &mut self.feeds {
            feed.catch_up(&mut self.log, &self.nodes, &mut self.seen)
                .await;
        }
        for replica in &mut self.replicas {
            replica.catch_up(&mut self.log, &self.nodes, &mut self.seen);
        }
        self.seen
    }

    /// Applies some entries of the log to a node, or installs a snapshot of the whole log.
    async fn advance(&mut self, which: usize) {
        let LaggingNode {
            node,
            applied,
            installed,
        } = &mut self.nodes[which];
        node.confirm();
        if *applied > 0 && self.log.rng.usize(0..60) == 0 {
            node.install(self.log.state().clone());
            *applied = self.log.len();
            *installed += 1;
        }
        for _ in 0..self.log.rng.usize(0..6) {
            if *applied < self.log.len() {
                self.log.apply_to(node, *applied);
                *applied += 1;
            }
        }
        if self.log.rng.bool() {
            node.settle().await;
            self.log.check_history(node, &mut self.seen).await;
        }
        tokio::time::advance(Duration::from_millis(self.log.rng.u64(0..400))).await;
    }
}
