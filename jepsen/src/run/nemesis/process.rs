//! Killed, frozen and restarted processes.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::Signal;

use super::{Fault, FaultError, Need, Start, Stop, choice};
use crate::run::cluster::{Cluster, HarnessError, READY_WITHIN};

/// SIGKILL, then a restart.
pub(super) const KILL: Fault = Fault {
    name: "kill",
    about: "kills some nodes, gateways and servers, never a majority of the nodes, and starts them again",
    colour: "#E9A4A0",
    family: "kill",
    needs: &[],
    start: |cluster, rng| Box::pin(kill(cluster, rng)),
    stop: |cluster| Box::pin(cluster.revive("kill")),
};

/// SIGKILL to all directory nodes.
pub(super) const KILL_ALL: Fault = Fault {
    name: "kill-all",
    about: "kills all directory nodes at once, and starts them again",
    colour: "#D98480",
    family: "kill",
    needs: &[],
    start: |cluster, _| Box::pin(kill_all(cluster)),
    stop: |cluster| Box::pin(cluster.revive("kill")),
};

/// SIGKILL to the leader.
pub(super) const KILL_LEADER: Fault = kill_of(
    "kill-leader",
    "kills the leader, and starts it again",
    |cluster, _| {
        Box::pin(async {
            let leader = choice::leader(cluster).await?;
            kill_one(cluster, leader).await
        })
    },
);

/// SIGKILL to a follower.
pub(super) const KILL_FOLLOWER: Fault = kill_of(
    "kill-follower",
    "kills a directory node that does not lead, and starts it again",
    |cluster, rng| {
        Box::pin(async {
            let leader = choice::leader(cluster).await?;
            let follower = choice::follower(cluster, &leader, rng)?;
            kill_one(cluster, follower).await
        })
    },
);

/// SIGKILL to a gateway.
pub(super) const KILL_GATEWAY: Fault = kill_of(
    "kill-gateway",
    "kills one gateway, and starts it again",
    |cluster, rng| {
        Box::pin(async {
            let gateway = rng
                .choice(cluster.free_gateways())
                .ok_or_else(choice::enough)?;
            kill_one(cluster, gateway).await
        })
    },
);

const fn kill_of(name: &'static str, about: &'static str, start: Start) -> Fault {
    let stop: Stop = |cluster| Box::pin(cluster.revive("kill"));
    Fault {
        name,
        about,
        colour: "#E9A4A0",
        family: "kill",
        needs: &[],
        start,
        stop,
    }
}

/// SIGSTOP, then SIGCONT.
pub(super) const PAUSE: Fault = Fault {
    name: "pause",
    about: "freezes some nodes, gateways and servers, never a majority of the nodes, and thaws them",
    colour: "#A0B1E9",
    family: "pause",
    needs: &[],
    start: |cluster, rng| Box::pin(pause(cluster, rng)),
    stop: |cluster| Box::pin(cluster.revive("pause")),
};

/// SIGSTOP for longer than a lease.
pub(super) const PAUSE_LEASE: Fault = Fault {
    name: "pause-lease",
    about: "freezes some gateways and servers for longer than their lease, and thaws them",
    colour: "#8091D9",
    family: "pause",
    needs: &[],
    start: |cluster, rng| Box::pin(pause_past_the_lease(cluster, rng)),
    stop: |cluster| Box::pin(cluster.revive("pause")),
};

/// SIGSTOP to the leader.
pub(super) const PAUSE_LEADER: Fault = Fault {
    name: "pause-leader",
    about: "freezes the leader, and thaws it",
    colour: "#A0B1E9",
    family: "pause",
    needs: &[],
    start: |cluster, _| Box::pin(pause_leader(cluster)),
    stop: |cluster| Box::pin(cluster.revive("pause")),
};

/// SIGSTOP to a follower that a gateway has a stream to.
pub(super) const PAUSE_FOLLOWED: Fault = Fault {
    name: "pause-followed",
    about: "freezes a directory node that does not lead and that a gateway has a stream to, and thaws it",
    colour: "#A0B1E9",
    family: "pause",
    needs: &[Need::Namespaces],
    start: |cluster, rng| Box::pin(pause_followed(cluster, rng)),
    stop: |cluster| Box::pin(cluster.revive("pause")),
};

/// SIGTERM to one process after the other.
pub(super) const ROLLING: Fault = Fault {
    name: "rolling-restart",
    about: "restarts all processes in good order, one after the other",
    colour: "#E9C4A0",
    family: "rolling",
    needs: &[Need::ShortDrain],
    start: |cluster, rng| Box::pin(rolling(cluster, rng)),
    stop: |_| Box::pin(async { Ok(()) }),
};

/// Additional time for which gateways stay frozen after the end of their lease.
const PAST: Duration = Duration::from_millis(1_500);

/// Maximum time for a process to end after SIGTERM.
const END_WITHIN: Duration = Duration::from_secs(30);

async fn kill(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let names = choice::some(cluster, rng)?;
    kill_these(cluster, &names).await?;
    Ok(json!(names))
}

async fn kill_all(cluster: &mut Cluster) -> Result<Value, FaultError> {
    let names = choice::all_members(cluster)?;
    kill_these(cluster, &names).await?;
    Ok(json!(names))
}

async fn kill_these(cluster: &mut Cluster, names: &[String]) -> Result<(), HarnessError> {
    cluster.claims.take("kill", names.iter().cloned());
    for name in names {
        cluster.process(name).kill().await?;
    }
    Ok(())
}

async fn kill_one(cluster: &mut Cluster, name: String) -> Result<Value, FaultError> {
    kill_these(cluster, std::slice::from_ref(&name)).await?;
    Ok(json!(name))
}

async fn pause(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let names = choice::some(cluster, rng)?;
    freeze(cluster, &names).await?;
    Ok(json!(names))
}

async fn pause_leader(cluster: &mut Cluster) -> Result<Value, FaultError> {
    let leader = choice::leader(cluster).await?;
    freeze(cluster, std::slice::from_ref(&leader)).await?;
    Ok(json!(leader))
}

async fn pause_followed(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let leader = choice::leader(cluster).await?;
    let followed = |cluster: &Cluster, leader: &str| {
        let followed = cluster.followed();
        let free = cluster
            .free_members()
            .into_iter()
            .filter(|name| name != leader);
        free.filter(|name| followed.contains(name))
            .collect::<Vec<_>>()
    };
    let mut names = followed(cluster, &leader);
    if names.is_empty() {
        // All gateways have a stream to the leader. They keep it when another node leads.
        let next = choice::follower(cluster, &leader, rng)?;
        cluster
            .transfer_leader(&next, END_WITHIN)
            .await
            .map_err(FaultError::Skipped)?;
        names = followed(cluster, &next);
    }
    let name = rng
        .choice(names)
        .ok_or_else(|| FaultError::Skipped("gateways follow the leader only".to_owned()))?;
    freeze(cluster, std::slice::from_ref(&name)).await?;
    Ok(json!(name))
}

async fn pause_past_the_lease(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let names = choice::any(cluster.free_gateways_and_servers(), rng)?;
    freeze(cluster, &names).await?;
    tokio::time::sleep(cluster.plan().lease + PAST).await;
    Ok(json!(names))
}

async fn freeze(cluster: &mut Cluster, names: &[String]) -> Result<(), HarnessError> {
    cluster.claims.take("pause", names.iter().cloned());
    for name in names {
        cluster.process(name).freeze(READY_WITHIN).await?;
    }
    Ok(())
}

async fn rolling(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    if cluster.spare() == 0 {
        return Err(choice::enough());
    }
    let mut names = cluster.free_members();
    names.extend(cluster.free_gateways());
    rng.shuffle(&mut names);
    for name in &names {
        restart_in_order(cluster, name, "rolling").await?;
    }
    Ok(json!(names))
}

/// Stops a process with SIGTERM, restarts it, and waits until all processes are ready, unless
/// another fault is active.
pub(crate) async fn restart_in_order(
    cluster: &mut Cluster,
    name: &str,
    family: &'static str,
) -> Result<(), HarnessError> {
    cluster.claims.take(family, [name.to_owned()]);
    let process = cluster.process(name);
    // If the process has ended by itself, `revive` reports that.
    if process.runs() {
        process.signal(Signal::TERM)?;
        match process.ended(END_WITHIN).await {
            Some(status) if status.success() => {}
            Some(status) => {
                let said = process.last_message();
                cluster.violation(format!(
                    "{name} was told to stop and ended with {status}: {said}"
                ));
            }
            None => {
                process.kill().await?;
                cluster.violation(format!(
                    "{name} was told to stop and still ran {END_WITHIN:?} later"
                ));
            }
        }
    }
    cluster.revive(family).await?;
    // Under another fault, no process may be ready. The end of the run checks it again.
    if cluster.claims.is_empty()
        && let Err(late) = cluster.wait_ready(READY_WITHIN).await
    {
        cluster.violation(late.0);
    }
    Ok(())
}
