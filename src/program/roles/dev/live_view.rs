//! Live view of the cluster for one open page: its processes, its directory, and each action and
//! change with its moment.
//!
//! Each source is a stream of its own, so that a directory without a majority holds up no other
//! item. The page orders the items by their moments.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use serde_json::{Value, json};
use switchboard_client::{Change, ChangeKind, Watch, WatchItem};
use switchboard_deadline::Deadline;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep};

use super::chat_service::USERS;
use super::cluster::API_TIMEOUT_MS;
use super::playground_state::Playground;
use super::supervisor::ProcessHandle;

/// Interval between two polls of a cluster in which nothing happens.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Shortest interval between two polls, however many clients come and go.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(30);

/// Maximum connections that the page lists.
const CONNECTIONS_MAX: u32 = 100;

/// User of the lookup that the page shows. No chat has this user.
const ABSENT_USER: &str = "carol";

/// Items of the stream, without an end.
pub(super) async fn items(playground: Arc<Playground>) -> impl Stream<Item = Value> + Send {
    let actions = actions(playground.actions.subscribe());

    // The watch starts before the first item, so that it has the connections of the page.
    let known = playground
        .cluster
        .get("/v1/connections?limit=1&consistency=cached")
        .await;
    let mut watch = playground.nodes.watch();
    if let Some(revision) = known.body["revision"].as_u64() {
        watch = watch.after(revision);
    }

    // Each action and each change, also one that the page does not show, starts the next polls.
    let (wake, woken) = watch::channel(());
    let events = stream::select(actions.map(Some), changes(Arc::clone(&playground), watch))
        .inspect(move |_| wake.send_replace(()))
        .filter_map(ready);
    let processes = poll_repeatedly(Arc::clone(&playground), woken.clone(), processes);
    let directory = poll_repeatedly(playground, woken, directory);
    stream::select(events, stream::select(processes, directory))
}

fn actions(receiver: broadcast::Receiver<Value>) -> impl Stream<Item = Value> {
    stream::unfold(receiver, |mut receiver| async move {
        loop {
            match receiver.recv().await {
                Ok(action) => return Some((action, receiver)),
                Err(RecvError::Lagged(count)) => {
                    tracing::warn!(count, "a slow page of the playground misses actions")
                }
                Err(RecvError::Closed) => return None,
            }
        }
    })
}

/// Changes of the directory; `None` for those that the page does not show.
fn changes(playground: Arc<Playground>, watch: Watch) -> impl Stream<Item = Option<Value>> {
    stream::unfold((playground, watch), |(playground, mut watch)| async move {
        loop {
            match watch.next().await {
                Ok(WatchItem::Change(change)) => {
                    let item = change_item(&change, playground.at(Instant::now()));
                    return Some((item, (playground, watch)));
                }
                Ok(_) => {}
                // The nodes have no leader.
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    })
}

fn change_item(change: &Change, at: f64) -> Option<Value> {
    let is_shown = match &change.kind {
        ChangeKind::ConnectionOpened | ChangeKind::ConnectionClosed => change
            .user
            .as_deref()
            .is_some_and(|user| USERS.contains(&user)),
        kind => matches!(kind, ChangeKind::GatewayUp | ChangeKind::GatewayDown),
    };
    if !is_shown {
        return None;
    }

    Some(json!({
        "type": change.kind.name(),
        "at": at,
        "revision": change.revision,
        "gateway": change.gateway,
        "user": change.user,
        "connection": change.connection,
        "reason": change.reason,
    }))
}

/// Item for the page, and the pause until the next poll.
struct Sample {
    item: Value,
    pause: Duration,
}

/// Items of `sample`, which is called again after each pause. An event ends the pause.
fn poll_repeatedly<F: Future<Output = Sample>>(
    playground: Arc<Playground>,
    woken: watch::Receiver<()>,
    sample: impl Fn(Arc<Playground>) -> F + Copy,
) -> impl Stream<Item = Value> {
    stream::unfold((woken, Duration::ZERO), move |(mut woken, pause)| {
        let playground = Arc::clone(&playground);
        async move {
            // A poll follows in both cases: after an event, and at the end of the pause.
            let _ = Deadline::after(pause).limit(woken.changed()).await;
            sleep(POLL_INTERVAL_MIN).await;
            // This poll also covers the events that came during the sleep.
            woken.mark_unchanged();

            let Sample { item, pause } = sample(playground).await;
            Some((item, (woken, pause)))
        }
    })
}

/// State of all processes, and the leader.
async fn processes(playground: Arc<Playground>) -> Sample {
    let Playground { cluster, lease, .. } = &*playground;
    let asked = playground.at(Instant::now());
    let leader = cluster.leader().await;
    let term = leader.as_ref().map(|leader| leader.term);
    let leader = leader.map(|leader| leader.id);
    let is_electing = leader.is_none() && cluster.has_majority();

    let list = |processes: &[ProcessHandle]| processes.iter().map(process).collect::<Vec<_>>();
    let item = json!({
        "type": "processes",
        "asked": asked,
        "at": playground.at(Instant::now()),
        "lease_ms": lease.as_millis(),
        "nodes": list(&cluster.nodes),
        "gateways": list(&cluster.gateways),
        "leader": leader,
        "term": term,
    });

    // During an election there is no pause, so that the page sees when it ends.
    let pause = if is_electing {
        Duration::ZERO
    } else {
        POLL_INTERVAL
    };
    Sample { item, pause }
}

fn process(process: &ProcessHandle) -> Value {
    let addresses = &process.addresses;
    let status = process.status();
    json!({
        "id": addresses.id,
        "api": addresses.api,
        "clients": addresses.clients,
        "state": status.state,
        "pid": status.pid,
        "is_ready": status.is_ready(),
    })
}

/// Linearizable reads of the directory: a lookup, the sessions and the connections.
async fn directory(playground: Arc<Playground>) -> Sample {
    let cluster = &playground.cluster;
    let asked = playground.at(Instant::now());
    let lookup = format!("/v1/users/{ABSENT_USER}?timeout_ms={API_TIMEOUT_MS}");
    let sessions = format!("/v1/gateways?timeout_ms={API_TIMEOUT_MS}");
    let list = format!("/v1/connections?timeout_ms={API_TIMEOUT_MS}&limit={CONNECTIONS_MAX}");
    let (lookup, sessions, list) = tokio::join!(
        cluster.get(&lookup),
        cluster.get(&sessions),
        cluster.get(&list)
    );

    let contents = match (sessions.success(), list.success()) {
        (Ok(sessions), Ok(list)) => {
            // Read after the sessions, so that it is no older than their revision.
            let ready = cluster
                .gateways
                .iter()
                .filter(|gateway| gateway.status().is_ready());
            json!({
                "revision": sessions["revision"],
                "sessions": sessions["gateways"],
                "ready": ready.map(|gateway| &gateway.addresses.id).collect::<Vec<_>>(),
                "connections": list["connections"],
                "has_more": !list["next_cursor"].is_null(),
            })
        }
        _ => Value::Null,
    };

    let item = json!({
        "type": "directory",
        "asked": asked,
        "at": playground.at(Instant::now()),
        "contents": contents,
        "lookup": {
            "user": ABSENT_USER,
            "status": lookup.status.as_u16(),
            "online": lookup.body["online"],
            "revision": lookup.body["revision"],
        },
    });
    Sample {
        item,
        pause: POLL_INTERVAL,
    }
}
