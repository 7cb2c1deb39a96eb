//! Partitions of a single pair: the leader and one other process can't reach each other, and both
//! still reach all others.

use fastrand::Rng;
use serde_json::{Value, json};

use super::network::{apart, cut, deaf, fault};
use super::{Fault, FaultError, choice};
use crate::run::cluster::Cluster;

/// Lost packets between the two processes.
#[derive(Debug, Clone, Copy)]
enum PacketLoss {
    All,
    FromLeader,
    ToLeader,
}

const GATEWAY_ABOUT: &str = "cuts the leader and one gateway off from each other only";

/// Between the leader and a gateway.
pub(super) const GATEWAY: Fault =
    fault("partition-leader-gateway", GATEWAY_ABOUT, |cluster, rng| {
        Box::pin(from_gateway(cluster, rng, PacketLoss::All))
    });

/// From the leader to a gateway.
pub(super) const TO_GATEWAY: Fault = fault(
    "partition-leader-to-gateway",
    "one gateway does not hear the leader any more",
    |cluster, rng| Box::pin(from_gateway(cluster, rng, PacketLoss::FromLeader)),
);

/// From a gateway to the leader.
pub(super) const FROM_GATEWAY: Fault = fault(
    "partition-gateway-to-leader",
    "the leader does not hear one gateway any more",
    |cluster, rng| Box::pin(from_gateway(cluster, rng, PacketLoss::ToLeader)),
);

const FOLLOWER_ABOUT: &str = "cuts the leader and one follower off from each other only";

/// Between the leader and a follower.
pub(super) const FOLLOWER: Fault = fault(
    "partition-leader-follower",
    FOLLOWER_ABOUT,
    |cluster, rng| Box::pin(from_follower(cluster, rng, PacketLoss::All)),
);

/// From the leader to a follower.
pub(super) const TO_FOLLOWER: Fault = fault(
    "partition-leader-to-follower",
    "one follower does not hear the leader any more",
    |cluster, rng| Box::pin(from_follower(cluster, rng, PacketLoss::FromLeader)),
);

/// From a follower to the leader.
pub(super) const FROM_FOLLOWER: Fault = fault(
    "partition-follower-to-leader",
    "the leader does not hear one follower any more",
    |cluster, rng| Box::pin(from_follower(cluster, rng, PacketLoss::ToLeader)),
);

/// All faults of this module.
pub(super) const PAIRS: [Fault; 6] = [
    GATEWAY,
    TO_GATEWAY,
    FROM_GATEWAY,
    FOLLOWER,
    TO_FOLLOWER,
    FROM_FOLLOWER,
];

async fn from_gateway(
    cluster: &mut Cluster,
    rng: &mut Rng,
    lost: PacketLoss,
) -> Result<Value, FaultError> {
    let leader = choice::leader(cluster).await?;
    let gateway = rng
        .choice(cluster.free_gateways())
        .ok_or_else(choice::enough)?;
    // The fault claims no process, because every node still reaches all other nodes.
    cut_pair(cluster, (leader, gateway), lost, &[])
}

async fn from_follower(
    cluster: &mut Cluster,
    rng: &mut Rng,
    lost: PacketLoss,
) -> Result<Value, FaultError> {
    let leader = choice::leader(cluster).await?;
    let follower = choice::follower(cluster, &leader, rng)?;
    // The claim prevents other faults from breaking the majority.
    let out = [follower.clone()];
    cut_pair(cluster, (leader, follower), lost, &out)
}

fn cut_pair(
    cluster: &mut Cluster,
    (leader, other): (String, String),
    lost: PacketLoss,
    out: &[String],
) -> Result<Value, FaultError> {
    let (one, two) = ([leader.clone()], [other.clone()]);
    let (what, pairs) = match lost {
        PacketLoss::All => ("is cut off from", apart(&one, &two)),
        PacketLoss::FromLeader => ("is not heard by", deaf(&two, &one)),
        PacketLoss::ToLeader => ("does not hear", deaf(&one, &two)),
    };
    cut(cluster, &pairs, out)?;
    Ok(json!([leader, what, other]))
}
