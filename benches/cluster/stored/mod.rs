//! Stored messages with both engines, and the memory of server-sent events. The method is in
//! `benches/README.md`.

mod client;
mod idle;
pub(crate) mod inboxes;
mod jetstream;
mod pushes;
pub(crate) mod replicated;
mod returns;

use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{Loopback, poll};

use super::crowd::PATIENCE;
use super::floors::Program;
use super::peers::servers::redis_at;
use super::processes::{Cluster, Process};
use super::scale::limited;
use super::table::Table;

/// Clients that return at once, and idle clients of each transport.
const CROWD: usize = 10_000;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Cluster with two gateways and a rule for all topics, and for the users that need an inbox.
struct Service {
    engine: &'static str,
    entrance: Process,
    exit: Process,
    cluster: Cluster,
    /// Processes with the store.
    store: Vec<u32>,
    _redis: Option<(Program, Loopback)>,
}

impl Service {
    async fn embedded() -> Self {
        let cluster = Cluster::start().await;
        let nodes = cluster.nodes.iter().map(Process::pid).collect();
        Self::open("embedded", cluster, nodes, None).await
    }

    async fn with_redis() -> Option<Self> {
        let network = Loopback::reserve().expect("a free network");
        let (redis, address) =
            redis_at(&network.ip(1), env!("CARGO_TARGET_TMPDIR").as_ref()).await?;
        let cluster = Cluster::start_with(|_| {
            vec![(
                "SWITCHBOARD_MESSAGE_STORE".to_owned(),
                format!("redis://{address}?accept_loss=true"),
            )]
        })
        .await;
        Some(Self::open("Redis", cluster, vec![redis.id()], Some((redis, network))).await)
    }

    async fn open(
        engine: &'static str,
        cluster: Cluster,
        store: Vec<u32>,
        redis: Option<(Program, Loopback)>,
    ) -> Self {
        let rule = json!({ "topics": ["*"], "users": ["u*", "idle-*", "warm-*"] });
        ask(
            &cluster,
            Method::PUT,
            &cluster.nodes[0],
            "/v1/message-rules/all",
            Some(rule),
        )
        .await;
        let (entrance, exit) = (
            cluster.gateway(1, "3s").await,
            cluster.gateway(2, "3s").await,
        );
        for gateway in [&entrance, &exit] {
            ask(
                &cluster,
                Method::GET,
                gateway,
                "/v1/topics/any/messages",
                None,
            )
            .await;
        }
        Self {
            engine,
            entrance,
            exit,
            cluster,
            store,
            _redis: redis,
        }
    }

    /// Ids of the gateways, and of the nodes without the store.
    fn servers(&self) -> Vec<u32> {
        let all = [&self.entrance, &self.exit]
            .into_iter()
            .chain(&self.cluster.nodes);
        all.map(Process::pid)
            .filter(|pid| !self.store.contains(pid))
            .collect()
    }
}

/// Repeats a request until it succeeds, and returns the body of the answer.
async fn ask(
    cluster: &Cluster,
    method: Method,
    process: &Process,
    path: &str,
    body: Option<Value>,
) -> Value {
    let (url, mut last) = (format!("http://{}{path}", process.api), None);
    let answer = poll(PATIENCE, async || {
        last = cluster
            .http
            .json(method.clone(), &url, &[], body.as_ref(), ANSWER_WITHIN)
            .await
            .ok();
        last.take_if(|answer| (200..300).contains(&answer.status))
    });
    answer
        .await
        .unwrap_or_else(|| panic!("{method} {url}: {last:?}"))
        .body
}

pub(crate) async fn run(table: &mut Table) {
    let crowd = limited(CROWD);
    let services: Vec<Service> = [Some(Service::embedded().await), Service::with_redis().await]
        .into_iter()
        .flatten()
        .collect();
    pushes::run(table, &services, crowd / 10).await;
    for service in &services {
        returns::run(table, service, crowd).await;
    }
    idle::run(table, &services[0].cluster, crowd).await;
}
