//! Upgrades and downgrades, one process after the other.

use fastrand::Rng;
use serde_json::{Value, json};

use super::process::restart_in_order;
use super::{Fault, FaultError, Need, choice};
use crate::run::cluster::Cluster;

/// Switch between the two versions.
pub(super) const UPGRADE: Fault = Fault {
    name: "upgrade",
    about: "restarts some or all processes, one after the other, with the other of two versions of the program",
    colour: "#F0B27A",
    family: "rolling",
    needs: &[Need::ShortDrain, Need::Previous],
    start: |cluster, rng| Box::pin(upgrade(cluster, rng)),
    stop: |_| Box::pin(async { Ok(()) }),
};

async fn upgrade(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    if cluster.spare() == 0 {
        return Err(choice::enough());
    }
    let mut names = cluster.free_members();
    names.extend(cluster.free_gateways());
    // Half of the time only some processes change, so that both versions run together for a while.
    let names = if rng.bool() {
        choice::any(names, rng)?
    } else {
        names
    };
    let (now, previous) = (
        cluster.plan().binary.clone(),
        cluster.plan().previous.clone(),
    );
    let previous =
        previous.ok_or_else(|| FaultError::Skipped("there is no other version".to_owned()))?;
    let mut changed = Vec::new();
    for name in &names {
        let launch = cluster.process(name).launch();
        launch.program = if launch.program == now {
            previous.clone()
        } else {
            now.clone()
        };
        changed.push(json!([name, launch.program.display().to_string()]));
        restart_in_order(cluster, name, "rolling").await?;
    }
    Ok(json!(changed))
}
