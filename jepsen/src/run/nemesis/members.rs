//! Membership changes and leadership transfers, as operators make them.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};

use super::{Fault, FaultError, Need, Start, choice};
use crate::run::cluster::{Cluster, HarnessError};

pub(super) const FAMILY: &str = "members";

const fn fault(
    name: &'static str,
    about: &'static str,
    needs: &'static [Need],
    start: Start,
) -> Fault {
    Fault {
        name,
        about,
        colour: "#E9A0E6",
        family: FAMILY,
        needs,
        start,
        stop,
    }
}

/// One more node.
pub(super) const GROW: Fault = fault(
    "grow",
    "adds a node, up to two more than founded the group",
    &[Need::Spares],
    |cluster, rng| Box::pin(grow(cluster, rng)),
);

/// One node less.
pub(super) const SHRINK: Fault = fault(
    "shrink",
    "removes a node that was added; adds one first where there is none",
    &[Need::Spares],
    |cluster, rng| Box::pin(shrink(cluster, rng)),
);

/// Replacement of a dead node.
pub(super) const REPLACE: Fault = fault(
    "replace",
    "kills a node for good, removes it and adds a new one in its place",
    &[],
    |cluster, rng| Box::pin(replace(cluster, rng)),
);

/// Transfer of the leadership.
pub(super) const TRANSFER: Fault = fault(
    "transfer-leader",
    "transfers the leadership to another node",
    &[],
    |cluster, rng| Box::pin(transfer(cluster, rng)),
);

/// Maximum time for a change while other faults may be active.
const CHANGE_WITHIN: Duration = Duration::from_secs(15);
/// Maximum time for a change without faults.
const CALM_WITHIN: Duration = Duration::from_secs(60);

/// Fault family of nodes that wait for their replacement.
pub(super) const REPLACED: &str = "to be replaced";

fn stop(_: &mut Cluster) -> BoxFuture<'_, Result<(), HarnessError>> {
    Box::pin(async { Ok(()) })
}

/// Tries to apply the wanted membership. Another fault may prevent the change.
pub(super) async fn regroup(cluster: &mut Cluster) -> Result<(), String> {
    cluster.regroup(CHANGE_WITHIN).await?;
    cluster.claims.release(REPLACED);
    Ok(())
}

/// Applies the wanted membership. Without faults, a failure is a violation.
pub(super) async fn regroup_at_last(cluster: &mut Cluster) {
    if let Err(why) = cluster.regroup(CALM_WITHIN).await {
        cluster.violation(format!(
            "the members could not be changed within {CALM_WITHIN:?}, with nothing broken: {why}"
        ));
    }
    cluster.claims.release(REPLACED);
}

async fn change(cluster: &mut Cluster, what: Value) -> Result<Value, FaultError> {
    let done = regroup(cluster).await;
    done.map(|()| what.clone())
        .map_err(|why| FaultError::Skipped(format!("{what} is left for later: {why}")))
}

/// Completes an earlier change first.
pub(super) async fn settled(cluster: &mut Cluster) -> Result<(), FaultError> {
    let done = if cluster.is_regrouped() {
        Ok(())
    } else {
        regroup(cluster).await
    };
    done.map_err(|why| {
        FaultError::Skipped(format!(
            "an earlier change of the members is not done yet: {why}"
        ))
    })
}

async fn grow(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    settled(cluster).await?;
    let members = cluster.members();
    let mut spares: Vec<String> = cluster
        .addresses()
        .spares
        .iter()
        .map(|place| place.name.clone())
        .collect();
    spares.retain(|name| !members.contains(name));
    let added = rng.choose_multiple(spares, cluster.growth_step());
    if added.len() < cluster.growth_step() {
        return Err(FaultError::Skipped(
            "the group is as large as it may be".to_owned(),
        ));
    }
    let ids: Vec<u64> = added.iter().map(|name| cluster.want_new(name)).collect();
    change(cluster, json!({ "added": added, "ids": ids })).await
}

async fn shrink(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    settled(cluster).await?;
    let spares: Vec<String> = cluster
        .addresses()
        .spares
        .iter()
        .map(|place| place.name.clone())
        .collect();
    let free_spares = |cluster: &Cluster| -> Vec<String> {
        cluster
            .free_members()
            .into_iter()
            .filter(|name| spares.contains(name))
            .collect()
    };
    if free_spares(cluster).is_empty() {
        grow(cluster, rng).await?;
    }
    let removed = rng.choose_multiple(free_spares(cluster), cluster.growth_step());
    if removed.len() < cluster.growth_step() {
        return Err(choice::enough());
    }
    for name in &removed {
        cluster.want_nobody(name);
    }
    change(cluster, json!({ "removed": removed })).await
}

async fn replace(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    settled(cluster).await?;
    let name = choice::node(cluster, rng).await?;
    cluster.claims.take(REPLACED, [name.clone()]);
    cluster.process(&name).kill().await?;
    let id = cluster.want_new(&name);
    change(cluster, json!({ "replaced": name, "id": id })).await
}

async fn transfer(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let leader = cluster.leader().await;
    let mut others = cluster.free_members();
    others.retain(|name| Some(name) != leader.as_ref());
    let to = rng.choice(others).ok_or_else(choice::enough)?;
    match cluster.transfer_leader(&to, CHANGE_WITHIN).await {
        Ok(()) => Ok(json!({ "from": leader, "to": to })),
        Err(why) => Err(FaultError::Skipped(why)),
    }
}
