//! Death of a sender's process between storing and routing.
//!
//! The store is frozen while the process sends its appends, and the process is frozen before the
//! store can answer. So the process never learns a position, and can't have routed the messages. It
//! is killed when another process has read them. Nobody repeats these pushes.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::pause;

use super::store::{FAMILY, fault, host};
use super::{Fault, FaultError, choice};
use crate::check::messages::{KILL_SENDER, ORPHAN};
use crate::run::cluster::{BUSY_STREAMS, Cluster, QUIET_STREAM, READY_WITHIN};

pub(super) const KILL: Fault = fault(
    KILL_SENDER,
    "kills a node or gateway that has stored messages and not routed them",
    |cluster, rng| Box::pin(kill(cluster, rng)),
);

/// Time for the process to send its appends, in ms, for each attempt. The first one causes no
/// election if the frozen store is the leader, and the others are for a slow machine.
const APPEND_MS: [u64; 3] = [200, 600, 1_500];

/// Maximum wait until the thawed store shows the messages.
const STORED_WITHIN: Duration = Duration::from_secs(3);

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

async fn kill(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let mut outcome = Err(choice::enough());
    for ms in APPEND_MS {
        outcome = attempt(cluster, rng, Duration::from_millis(ms)).await;
        if !matches!(outcome, Err(FaultError::Skipped(_))) {
            break;
        }
        cluster.revive(FAMILY).await?;
    }
    outcome
}

async fn attempt(
    cluster: &mut Cluster,
    rng: &mut Rng,
    append_within: Duration,
) -> Result<Value, FaultError> {
    let store = host(cluster).await?;
    let mut senders = cluster.free_gateways();
    senders.extend(
        cluster
            .free_members()
            .into_iter()
            .filter(|name| *name != store && cluster.spare() > 0),
    );
    rng.shuffle(&mut senders);
    let [sender, witness, ..] = &senders[..] else {
        return Err(choice::enough());
    };
    let (message, streams) = (
        format!("{ORPHAN}{:08x}", rng.u32(..)),
        [QUIET_STREAM, BUSY_STREAMS[rng.usize(..BUSY_STREAMS.len())]],
    );
    // After a push, the process has a connection to the store.
    push(cluster, sender, "topics/unheard", &message, ANSWER_WITHIN).await;
    cluster.claims.take(FAMILY, [store.clone(), sender.clone()]);
    cluster.process(&store).freeze(READY_WITHIN).await?;
    let answered =
        join_all(streams.map(|stream| push(cluster, sender, stream, &message, append_within)))
            .await;
    cluster.process(sender).freeze(READY_WITHIN).await?;
    cluster.process(&store).thaw()?;
    cluster.claims.release(FAMILY);
    cluster.claims.take(FAMILY, [sender.clone()]);
    if answered.contains(&true) {
        return Err(FaultError::Skipped(format!(
            "{sender} did not wait for the store"
        )));
    }
    let found = join_all(streams.map(|stream| stored(cluster, witness, stream, &message))).await;
    if found[0].is_none() {
        return Err(FaultError::Skipped(format!(
            "{witness} does not find the message of {sender} in the store"
        )));
    }
    cluster.process(sender).kill().await?;
    Ok(json!({ "sender": sender, "orphans": found.into_iter().flatten().collect::<Vec<_>>() }))
}

/// Returns whether an answer came in time.
async fn push(
    cluster: &Cluster,
    name: &str,
    stream: &str,
    message: &str,
    within: Duration,
) -> bool {
    let body = json!({ "data": { "message": message }, "store": true });
    cluster
        .ask(
            Method::POST,
            name,
            &format!("/v1/{stream}/push"),
            &body,
            within,
        )
        .await
        .is_some()
}

/// Waits until a process reads the message, and describes it for the checker.
async fn stored(cluster: &Cluster, name: &str, stream: &str, message: &str) -> Option<Value> {
    let (path, give_up) = (
        format!("/v1/{stream}/messages?last=50"),
        tokio::time::Instant::now() + STORED_WITHIN,
    );
    while tokio::time::Instant::now() < give_up {
        let page = cluster
            .ask(Method::GET, name, &path, &Value::Null, ANSWER_WITHIN)
            .await
            .unwrap_or_default()
            .1;
        if let Some(found) = page["messages"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|one| one["data"]["message"] == message)
        {
            return Some(
                json!({ "stream": stream, "message": message, "position": found["position"] }),
            );
        }
        pause().await;
    }
    None
}
