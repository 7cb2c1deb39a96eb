//! Cost of the members of topics with a member rule: memory, CPU time of a join and of a list, the
//! death of a gateway, and a resume among guests.

mod death;
mod guests;
mod joins;
pub(crate) mod rooms;

use std::time::Duration;

use serde_json::json;
use switchboard_test_kit::http::Method;
use switchboard_test_kit::poll;
use tokio::time::sleep;

use crate::crowd::PATIENCE;
use crate::peers::has_flag;
use crate::processes::{Cluster, Process, get};
use crate::table::{Table, Target, median, shown};
use crate::usage::Usage;
use joins::Sessions;

/// Grace of the rule, which is the default.
const GRACE_MS: u32 = switchboard_directory::limits::MEMBER_GRACE_MS_DEFAULT;

/// Reads of a page at each size.
const PAGES: usize = 1000;

struct Scale {
    /// Numbers of memberships. The killed gateway has the first.
    sizes: [u64; 2],
    /// Turns of each kind of operation.
    rounds: usize,
    /// Requests in a turn, with one operation each and with a batch each.
    singles: usize,
    batches: usize,
    guests: usize,
    /// Wait before memory is measured.
    settle: Duration,
}

const FULL: Scale = Scale {
    sizes: [100_000, 1_000_000],
    rounds: 5,
    singles: 300,
    batches: 20,
    guests: 9000,
    settle: Duration::from_secs(3),
};

const QUICK: Scale = Scale {
    sizes: [1000, 10_000],
    rounds: 1,
    singles: 20,
    batches: 2,
    guests: 90,
    settle: Duration::from_millis(200),
};

/// Growth of the resident memory for each further membership, in bytes.
struct Growth {
    node: f64,
    gateway: f64,
}

/// Cluster with a rule for `room:*`, and a gateway with a partial replica that uses no room.
struct Setup {
    sessions: Sessions,
    bystander: Process,
    cluster: Cluster,
}

pub(crate) async fn run(table: &mut Table) {
    let scale = if has_flag("--quick") { QUICK } else { FULL };
    let without_events = measure_state(table, &scale).await;

    let mut setup = Setup::start(None).await;
    let mut page_costs = Vec::new();
    for (size, state) in scale.sizes.into_iter().zip(without_events) {
        let growth = setup.grow_to(size, scale.settle).await;
        let what = format!(
            "{} memberships: a further one in a node, with its retained events",
            shown(size as f64)
        );
        let beside = Some(("without them", state));
        table.line(&what, "B", Target::None, growth.node, beside);

        setup.sessions.compare(table, &setup.cluster, &scale).await;
        page_costs.push(setup.page_cost().await);
    }

    let what = "CPU time of a page of 100 occupied rooms";
    let beside = Some(("among a tenth of the rooms", page_costs[0]));
    table.line(what, "µs", Target::RatioAtMost(1.5), page_costs[1], beside);

    death::measure(table, &setup.cluster, scale.sizes[0]).await;
    drop(setup);

    guests::measure(table, scale.guests).await;
}

/// Measures the memory with next to no retained events. Returns the bytes in a node at each size.
async fn measure_state(table: &mut Table, scale: &Scale) -> Vec<f64> {
    let mut setup = Setup::start(Some(1000)).await;
    let mut in_node = Vec::new();
    for size in scale.sizes {
        let growth = setup.grow_to(size, scale.settle).await;
        in_node.push(growth.node);

        // Smaller sizes mostly fill the caches of the log, which have limits.
        let target = |most| {
            if size == FULL.sizes[1] {
                Target::AtMost(most)
            } else {
                Target::None
            }
        };
        let what = format!(
            "{} memberships: a further one in a node",
            shown(size as f64)
        );
        table.line(&what, "B", target(150.0), growth.node, None);
        let what = "... in an uninvolved partial replica";
        table.line(what, "B", target(2.0), growth.gateway, None);
    }
    in_node
}

impl Setup {
    async fn start(retained_events: Option<u32>) -> Self {
        let variable = retained_events
            .map(|count| (String::from("SWITCHBOARD_RETAIN_EVENTS"), count.to_string()));
        let cluster = Cluster::start_with(|_| Vec::from_iter(variable)).await;
        let bystander = cluster
            .gateway_with(1, "3s", &["--replica", "lru:10000"])
            .await;
        put_rule(&cluster, GRACE_MS).await;

        Self {
            sessions: Sessions::open(&cluster).await,
            bystander,
            cluster,
        }
    }

    async fn grow_to(&mut self, size: u64, settle: Duration) -> Growth {
        sleep(settle).await;
        let node = self.node_bytes();
        let gateway = self.bystander.resident_bytes() as f64;

        let added = self.sessions.fill(size).await as f64;
        sleep(settle).await;
        Growth {
            node: (self.node_bytes() - node) / added,
            gateway: (self.bystander.resident_bytes() as f64 - gateway) / added,
        }
    }

    /// CPU time of a node for the first page of the occupied rooms, in µs.
    async fn page_cost(&self) -> f64 {
        let node = &self.cluster.nodes[0];
        let url = format!("http://{}/v1/member-rules/rooms/topics?limit=100", node.api);
        let read = async {
            for _ in 0..PAGES {
                let answer = get(&self.cluster.http, &url).await;
                assert!(answer.is_some_and(|(is_ok, _)| is_ok), "a page is answered");
            }
            PAGES
        };
        Usage::of(&[node.pid()], read).await.cpu_us
    }

    /// Median of the nodes, because one of them may be writing a snapshot.
    fn node_bytes(&self) -> f64 {
        let nodes = self.cluster.nodes.iter();
        let bytes: Vec<f64> = nodes.map(|node| node.resident_bytes() as f64).collect();
        median(&bytes).0
    }
}

/// Sets the rule. A new leader refuses it until it knows the versions of all nodes.
async fn put_rule(cluster: &Cluster, grace_ms: u32) {
    let url = format!("http://{}/v1/member-rules/rooms", cluster.nodes[0].api);
    let rule = json!({ "topics": ["room:*"], "grace_ms": grace_ms });
    let put = async || {
        let answer = cluster
            .http
            .json(Method::PUT, &url, &[], Some(&rule), PATIENCE)
            .await;
        answer.ok().filter(|answer| answer.status == 200)
    };
    poll(PATIENCE, put).await.expect("the nodes take the rule");
}
