//! Snapshots and compactions at random times.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;

use super::{Fault, FaultError, Need, choice};
use crate::run::cluster::{Cluster, HarnessError};

/// One snapshot of some nodes.
pub(super) const SNAPSHOT: Fault = Fault {
    name: "snapshot",
    about: "lets some nodes take a snapshot",
    colour: "#B0C4DE",
    family: "snapshot",
    needs: &[],
    start: |cluster, rng| Box::pin(snapshot(cluster, rng)),
    stop,
};

/// Snapshots of nodes with a short log.
pub(super) const COMPACT: Fault = Fault {
    name: "compact",
    about: "like snapshot, of nodes that keep hardly any log and few events, so that others need snapshots to catch up",
    colour: "#C0D4EE",
    family: "snapshot",
    needs: &[Need::ShortLog],
    start: |cluster, rng| Box::pin(snapshot(cluster, rng)),
    stop,
};

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

fn stop(_: &mut Cluster) -> BoxFuture<'_, Result<(), HarnessError>> {
    Box::pin(async { Ok(()) })
}

async fn snapshot(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let mut taken = Vec::new();
    for name in choice::any(cluster.free_members(), rng)? {
        let answer = cluster
            .ask(
                Method::POST,
                &name,
                "/v1/cluster/snapshot",
                &Value::Null,
                ANSWER_WITHIN,
            )
            .await;
        taken.extend(
            answer
                .filter(|(status, _)| *status == 200)
                .map(|(_, body)| json!([name, body["revision"]])),
        );
    }
    if taken.is_empty() {
        return Err(FaultError::Skipped("no node took one in time".to_owned()));
    }
    Ok(json!(taken))
}
