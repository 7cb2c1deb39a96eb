//! Final state of a run, read after all faults are healed.
//!
//! Every process lists its connections and repeats its retained events, and the directory nodes
//! return the hashes of their states.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::watchers::{NewestRevision, WatchScope, Watcher};
use crate::history::{Client, Outcome};
use crate::run::client::{BatchMode, Reply, Service, Session, pause};
use crate::run::cluster::Host;
use crate::run::context::Context;

/// Maximum wait for one answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Maximum time to read the retained events of a process.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);

/// Lease of the session that exists during the final reads. It is longer than these reads, so the
/// session needs no renewal.
const LEASE: Duration = Duration::from_secs(60);

/// Maximum number of requests for the list of a process.
const LIST_ATTEMPTS: usize = 5;

/// Number of connections that exist during the final reads.
const PRESENT: u64 = 100;

/// Reads the final state of every process that existed from the start.
pub(super) async fn everywhere(context: Context) {
    let places = context
        .addresses
        .nodes
        .iter()
        .chain(&context.addresses.gateways)
        .cloned()
        .collect();
    at(context, places).await;
}

/// Reads the final state of these processes.
pub(super) async fn at(context: Context, places: Vec<Host>) {
    let (service, mut client) = (Service::new(&context), context.recorder.client());
    // The session is not ended afterwards, because nothing would check that.
    register(&context, &service, &mut client).await;
    let (mut newest, mut listed) = (0, Vec::new());
    for place in places {
        if let Some(revision) = list(&service, &mut client, &place).await {
            newest = newest.max(revision);
            listed.push(place);
        }
    }
    let mut readers = JoinSet::new();
    for place in listed.iter().cloned() {
        let watcher = Watcher::new(
            &context,
            &format!("last-{}", place.name),
            WatchScope::All,
            &NewestRevision::default(),
        );
        readers.spawn(async move { watcher.catch_up(&place.api, newest, CATCH_UP_WITHIN).await });
    }
    while readers.join_next().await.is_some() {}
    for place in listed
        .iter()
        .filter(|place| place.name.starts_with("node-"))
    {
        hash(&service, &mut client, place, None).await;
    }
}

/// Registers the connections that exist during the final reads.
async fn register(context: &Context, service: &Service, client: &mut Client) {
    let mut rng = Rng::with_seed(context.seed);
    // The other clients had to stop; this one needs its own signal.
    let (_go_on, stop) = watch::channel(false);
    let name = ("last-look", LEASE);
    let Some(session) = Session::open(service, client, &mut rng, name, &stop).await else {
        return;
    };
    let first = session.serials(PRESENT);
    let register = |serial| json!({ "op": "register", "serial": serial, "user": format!("last-{serial}"), "meta": {} });
    let ops: Vec<Value> = (first..first + PRESENT).map(register).collect();
    let asked = json!({ "epoch": session.epoch, "ops": ops });
    let batching = async {
        match session
            .batch(&mut rng, BatchMode::Numbered, Value::Array(ops))
            .await
        {
            Ok(Reply { body, .. }) => Outcome::Ok(body),
            Err(failure) => failure.of_write(),
        }
    };
    client
        .perform(
            ("batch", &session.name()),
            asked,
            ANSWER_WITHIN * 2,
            batching,
        )
        .await;
}

/// Lists the connections of a process and returns the revision of the list. A removed member has no
/// list.
async fn list(service: &Service, client: &mut Client, place: &Host) -> Option<u64> {
    let url = format!("{}/v1/connections?limit=10000", place.api);
    for _ in 0..LIST_ATTEMPTS {
        let listing = async {
            match service.get(&url, ANSWER_WITHIN).await {
                // Pages have different revisions, so only a list of one page shows one state.
                Ok(reply) if reply.body["next_cursor"].is_null() => Outcome::Ok(reply.body),
                Ok(_) => {
                    Outcome::Fail("there are more connections than fit into a page".to_owned())
                }
                Err(failure) => failure.of_read(),
            }
        };
        let listed = client
            .perform(
                ("list", &place.name),
                Value::Null,
                ANSWER_WITHIN * 2,
                listing,
            )
            .await;
        if let Outcome::Ok(listed) = listed {
            return listed["revision"].as_u64();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    None
}

/// Reads the hash of a node's state, either the current one or the one at `revision`.
async fn hash(service: &Service, client: &mut Client, place: &Host, revision: Option<u64>) -> u64 {
    let asking = async {
        let at = revision.map_or(String::new(), |revision| format!("&revision={revision}"));
        let url = format!("{}/v1/cluster/hash?timeout_ms=3000{at}", place.api);
        match service.get(&url, ANSWER_WITHIN).await {
            Ok(reply) => Outcome::Ok(reply.body),
            Err(failure) => failure.of_read(),
        }
    };
    match client
        .perform(
            ("hash", &place.name),
            json!({ "revision": revision }),
            ANSWER_WITHIN * 2,
            asking,
        )
        .await
    {
        Outcome::Ok(hash) => hash["revision"].as_u64().unwrap_or(0),
        Outcome::Fail(_) | Outcome::Info(_) => 0,
    }
}

/// Repeatedly reads the hash of the same future revision from all nodes, until clients must stop.
pub(super) async fn compare_hashes(context: Context) {
    /// Distance to that revision: far enough that no node has passed it yet, and near enough to be
    /// reached soon.
    const AHEAD: u64 = 25;
    let (service, mut client) = (Service::new(&context), context.recorder.client());
    let mut rng = Rng::with_seed(context.seed);
    while pause(Duration::from_millis(1_500), &context.stop).await {
        let nodes = &context.addresses.nodes;
        let now = hash(
            &service,
            &mut client,
            &nodes[rng.usize(..nodes.len())],
            None,
        )
        .await;
        if now == 0 {
            continue;
        }
        let mut asking = JoinSet::new();
        for place in nodes.clone() {
            let (service, mut client) = (service.clone(), context.recorder.client());
            asking
                .spawn(async move { hash(&service, &mut client, &place, Some(now + AHEAD)).await });
        }
        while asking.join_next().await.is_some() {}
    }
}
