//! Features whose cost could grow with their use, each beside the same work without it.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{in_turns, pids};
use crate::crowd::{Crowd, PATIENCE, Pace};
use crate::floors::connect;
use crate::processes::Cluster;
use crate::push::deliver;
use crate::registrations::Caller;
use crate::table::{Table, Target};
use crate::usage::Usage;

const TOPICS: usize = 250;
const WATCHES: usize = 500;

/// Pushes, and registrations, in a round.
const PUSHES: usize = 50;
const REGISTRATIONS: usize = 1000;

pub(super) async fn run(table: &mut Table, cluster: &Cluster) {
    list_of_topics(table, cluster, "all hosts", &[0, 1, 2]).await;
    list_of_topics(table, cluster, "one other host", &[1]).await;
    filtered_watches(table, cluster).await;
}

/// Pushes to topics with one subscriber each, who take turns at these hosts.
async fn list_of_topics(table: &mut Table, cluster: &Cluster, place: &str, hosts: &[usize]) {
    let topic = |n: usize| format!("room:{}:{n}", hosts.len());
    let gather = async |(turn, host): (usize, &usize)| {
        let own = (turn..TOPICS).step_by(hosts.len());
        let queries = own.map(|n| format!("user=reader-{n}&topics={}", topic(n)));
        let clients = &cluster.nodes[*host].clients;
        Crowd::gather(clients, queries.collect(), Pace::AtOnce(50)).await
    };
    let _crowds = join_all(hosts.iter().enumerate().map(gather)).await;

    let topics = Vec::from_iter((0..TOPICS).map(topic));
    let items = topics
        .iter()
        .map(|topic| json!({"topic": topic, "data": 1}));
    let list = json!({"topics": topics, "data": 1}).to_string();
    let batch = json!({"items": Value::from_iter(items)}).to_string();

    let api = &cluster.nodes[0].api;
    let mut stream = connect(api).await;
    let [own, other] = in_turns(async |is_list| {
        let push = async {
            for _ in 0..PUSHES {
                if is_list {
                    deliver(&mut stream, api, "/v1/topics:push", &list, 1).await;
                } else {
                    deliver(&mut stream, api, "/v1/push:batch", &batch, TOPICS).await;
                }
            }
            PUSHES
        };
        Usage::of(&pids(cluster), push).await.cpu_us
    })
    .await;

    let what = format!("a list of {TOPICS} topics with subscribers at {place}: CPU time");
    let beside = Some(("a batch", other));
    table.line(&what, "us", Target::RatioAtMost(1.2), own, beside);
}

/// Opens watches of users, prefixes and topics that no change concerns, at all hosts.
async fn open_watches(cluster: &Cluster) -> JoinSet<()> {
    let mut watches = JoinSet::new();
    for n in 0..WATCHES {
        let filter = ["user=nobody-", "prefix=none-", "topic=nowhere:"][n / 3 % 3];
        let url = format!("http://{}/v1/watch?{filter}{n}", cluster.nodes[n % 3].api);
        let opened = cluster.http.stream(&url, &[], PATIENCE, PATIENCE).await;
        let mut lines = opened.expect("a host answers");
        assert!(lines.status.is_success(), "{url}: {}", lines.status);
        watches.spawn(async move { while let Ok(Some(_)) = lines.line().await {} });
    }
    watches
}

async fn filtered_watches(table: &mut Table, cluster: &Cluster) {
    let mut caller = Caller::new(cluster, 1000).await;
    let [own, other] = in_turns(async |is_watched| {
        let _watches = if is_watched {
            open_watches(cluster).await
        } else {
            JoinSet::new()
        };
        // The watches of the last turn end at their next line.
        tokio::time::sleep(Duration::from_millis(2500)).await;

        let register = async {
            caller.register_exactly(REGISTRATIONS as u64, 1).await;
            REGISTRATIONS
        };
        Usage::of(&pids(cluster), register).await.cpu_us
    })
    .await;

    let what = format!("a registration beside {WATCHES} filtered watches: CPU time");
    let beside = Some(("without them", other));
    table.line(&what, "us", Target::RatioAtMost(1.3), own, beside);
}
