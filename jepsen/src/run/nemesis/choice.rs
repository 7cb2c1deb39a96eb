//! Selection of the processes that a fault hits. Processes under another fault are excluded.

use fastrand::Rng;

use super::FaultError;
use crate::run::cluster::Cluster;

/// Selects a random minority of the nodes and any number of gateways and servers, at least one
/// process in total.
pub(super) fn some(cluster: &Cluster, rng: &mut Rng) -> Result<Vec<String>, FaultError> {
    let mut names = cluster.free_members();
    rng.shuffle(&mut names);
    names.truncate(rng.usize(0..=cluster.spare()));
    let mut gateways = cluster.free_gateways_and_servers();
    rng.shuffle(&mut gateways);
    let least = usize::from(names.is_empty()).min(gateways.len());
    gateways.truncate(rng.usize(least..=gateways.len()));
    names.extend(gateways);
    if names.is_empty() {
        Err(enough())
    } else {
        Ok(names)
    }
}

/// Selects one node that may fail: the leader half of the time.
pub(super) async fn node(cluster: &Cluster, rng: &mut Rng) -> Result<String, FaultError> {
    if cluster.spare() == 0 {
        return Err(enough());
    }
    let free = cluster.free_members();
    let leader = if rng.bool() {
        cluster.leader().await
    } else {
        None
    };
    let leader = leader.filter(|name| free.contains(name));
    leader.or_else(|| rng.choice(free)).ok_or_else(enough)
}

/// Selects all members, if none of them is under a fault.
pub(super) fn all_members(cluster: &Cluster) -> Result<Vec<String>, FaultError> {
    let free = cluster.free_members();
    if free.len() == cluster.members().len() {
        Ok(free)
    } else {
        Err(enough())
    }
}

/// Selects at least one of these processes.
pub(super) fn any(mut names: Vec<String>, rng: &mut Rng) -> Result<Vec<String>, FaultError> {
    if names.is_empty() {
        return Err(enough());
    }
    rng.shuffle(&mut names);
    names.truncate(rng.usize(1..=names.len()));
    Ok(names)
}

pub(super) fn enough() -> FaultError {
    FaultError::Skipped("those that it could hit are out of order already".to_owned())
}

/// Selects the leader, if it may fail.
pub(super) async fn leader(cluster: &Cluster) -> Result<String, FaultError> {
    let leader = cluster
        .leader()
        .await
        .filter(|name| !cluster.claims.holds(name) && cluster.spare() > 0);
    leader.ok_or_else(|| {
        FaultError::Skipped("there is no leader that may get out of order".to_owned())
    })
}

/// Selects a member that does not lead, if it may fail.
pub(super) fn follower(
    cluster: &Cluster,
    leader: &str,
    rng: &mut Rng,
) -> Result<String, FaultError> {
    let mut free = cluster.free_members();
    free.retain(|name| name != leader);
    if cluster.spare() == 0 {
        Err(enough())
    } else {
        rng.choice(free).ok_or_else(enough)
    }
}
