//! Workload `lifetime`: years of operation of a secured cluster, as a sequence of stages.
//!
//! After each stage, new clients of all protocols are served and every process is measured. A
//! restart would hide a leak, so the rounds with the changes of leader and the gateway names follow
//! each other without one.
//!
//! | module | content |
//! |---|---|
//! | `operator` | requests and waits that all stages share |
//! | `nodes`, `rotation`, `names` | stages |
//! | `visitors`, `quick_start` | clients |
//! | `usage` | resources of the processes |

mod names;
mod nodes;
mod operator;
mod quick_start;
mod rotation;
mod usage;
mod visitors;

use serde_json::{Value, json};

use super::definition::{Course, Workload};
use crate::age::Age;
use crate::check::lifetime::{self, SCHEDULE, Schedule, Stage};
use crate::history::{Kind, Recorder};
use crate::limits::Tolerance;
use crate::run::cluster::{Cluster, HarnessError, Network, PeerTrust, Plan};
use crate::run::nemesis;
use operator::{Operator, StageError};

/// An old cluster serves like a new one, and uses no more resources.
pub(super) const LIFETIME: Workload = Workload {
    name: "lifetime",
    about: "years of operation of a secured cluster: new leaders, restarts, new nodes, rotations, restores, gateway names",
    proves: &["I1", "I8", "I11"],
    plan,
    course: Course::Stages(|cluster, recorder, short| Box::pin(live(cluster, recorder, short))),
    checkers: &[lifetime::service::check, lifetime::growth::check],
};

/// Amounts of the stages.
#[derive(Debug, Clone, Copy)]
struct Size {
    rolling_restarts: u64,
    /// Rounds without a restart. Each has the following amounts.
    rounds: u64,
    leader_changes: u64,
    gateway_names: u64,
    /// Number of the names that belong to processes of the program. Custom gateways have the rest.
    gateway_processes: u64,
    /// Data that passes through the log before the snapshots, in MiB.
    log_mib: u64,
    /// Rounds that begin with a rotation.
    rotates_in: &'static [u64],
}

/// The log passes through four of its files.
const WHOLE: Size = Size {
    rolling_restarts: 30,
    rounds: 10,
    leader_changes: 30,
    gateway_names: 100,
    gateway_processes: 20,
    log_mib: 12,
    rotates_in: &[0, 3, 6],
};

/// Enough changes of leader and names to pass 16 terms and the limit of former gateways.
const SHORT: Size = Size {
    rolling_restarts: 2,
    rounds: 4,
    leader_changes: 6,
    gateway_names: 140,
    gateway_processes: 2,
    log_mib: 0,
    rotates_in: &[],
};

fn plan(plan: &mut Plan) {
    let flags = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    (plan.nodes, plan.spares, plan.gateways, plan.network) = (3, 3, 3, Network::Loopback);
    // Small limits, so that the first round fills what is meant to fill up.
    plan.tolerance = Tolerance::Nothing;
    plan.node_flags = flags("--snapshot-every 100 --retain-events 1000 --retain-bytes 1MiB");
    // A busy machine may cost neither a leader nor a session, and clients that wait answer no
    // pings.
    plan.node_flags
        .extend(flags("--heartbeat 250ms --election 1500ms-3s"));
    plan.gateway_flags = flags("--lease 15s --drain 1s --ping 10m");
    // Handshakes with an own authority are the slower ones, too slow for a machine that runs other
    // tests beside an unoptimized program.
    let has_authority = !plan.short && plan.seed.is_multiple_of(2);
    plan.security = Some(if has_authority {
        PeerTrust::Authority
    } else {
        PeerTrust::Secret
    });
    // A restore refuses a backup at this revision.
    if plan.age == Age::Bits53 {
        plan.age = Age::Bits32;
    }
}

/// Stages with their amounts, in their order.
fn schedule(size: Size) -> Schedule {
    let restarts = |count| (0..count).map(|_| (Stage::RollingRestart, 1));
    let mut stages = vec![(Stage::Setup, 1)];
    stages.extend(restarts(size.rolling_restarts / 2));
    stages.extend([
        (Stage::MoveNodes, 3),
        (Stage::Rotation, 1),
        (Stage::Backup, 1),
    ]);
    // Each restore takes back changes of keys and of leaders.
    stages.extend([(Stage::ServiceKeys, 1), (Stage::Restore, 1)]);
    stages.extend([
        (Stage::LeaderChanges, 3),
        (Stage::ServiceKeys, 1),
        (Stage::Restore, 1),
    ]);
    stages.push((Stage::ReplaceNodes, 3));
    for round in 0..size.rounds {
        stages.extend(
            size.rotates_in
                .contains(&round)
                .then_some((Stage::Rotation, 1)),
        );
        stages.push((Stage::LeaderChanges, size.leader_changes));
        stages.extend([
            (Stage::GatewayNames, size.gateway_names),
            (Stage::Snapshots, size.log_mib),
        ]);
    }
    stages.extend(restarts(size.rolling_restarts.div_ceil(2)));
    stages.push((Stage::QuickStart, 1));
    stages
}

/// Runs the stages until one fails.
async fn live(cluster: &mut Cluster, recorder: &Recorder, short: bool) -> Result<(), HarnessError> {
    let size = if short { SHORT } else { WHOLE };
    let stages = schedule(size);
    recorder.note(SCHEDULE, &stages);
    let mut operator = Operator::new(cluster, recorder);
    for (nth, (stage, amount)) in stages.into_iter().enumerate() {
        let name = stage.name();
        recorder.fault(Kind::Invoke, &name, json!(amount));
        let (kind, value) = match perform(&mut operator, stage, amount, size).await {
            Ok(value) => (Kind::Ok, value),
            Err(StageError::Broken(why)) => (Kind::Fail, json!(why)),
            Err(StageError::Harness(error)) => return Err(error),
        };
        println!("  {:>6.1} s  {name} {value}", recorder.now() as f64 / 1e9);
        recorder.fault(kind, &name, value);
        for kind in [Kind::Invoke, Kind::Ok] {
            recorder.fault(kind, &format!("{name}-end"), Value::Null);
        }
        nemesis::note_violations(operator.cluster, recorder);
        if kind != Kind::Ok || !visitors::visit_all(&operator, nth).await {
            break;
        }
        nemesis::note_position(operator.cluster, recorder).await;
        // An idle connection of ours would count as a file and a task of a process.
        operator.cluster.close_connections();
        usage::measure(&operator, stage).await;
    }
    Ok(())
}

async fn perform(
    operator: &mut Operator<'_>,
    stage: Stage,
    amount: u64,
    size: Size,
) -> Result<Value, StageError> {
    let done = match stage {
        Stage::Setup => rotation::set_up(operator).await,
        Stage::RollingRestart => nodes::restart_all(operator).await,
        Stage::MoveNodes => nodes::move_all(operator).await,
        Stage::ReplaceNodes => nodes::replace_all(operator).await,
        Stage::Rotation => rotation::rotate_all(operator).await,
        Stage::ServiceKeys => rotation::rotate_service_keys(operator).await,
        Stage::Backup => nodes::back_up(operator).await,
        Stage::Restore => nodes::restore(operator).await,
        Stage::LeaderChanges => nodes::change_leaders(operator, amount).await,
        Stage::GatewayNames => names::come_and_go(operator, amount, size.gateway_processes).await,
        Stage::Snapshots => nodes::take_snapshots(operator, amount).await,
        Stage::QuickStart => quick_start::follow(operator).await,
    }?;
    operator.wait_ready().await?;
    Ok(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_whole_schedule_has_the_amounts_of_the_manual() {
        let stages = schedule(WHOLE);
        let total = |of: Stage| {
            stages
                .iter()
                .filter(|(stage, _)| *stage == of)
                .map(|(_, amount)| amount)
                .sum::<u64>()
        };
        let kinds = [
            Stage::LeaderChanges,
            Stage::RollingRestart,
            Stage::GatewayNames,
            Stage::Restore,
            Stage::Rotation,
        ];
        assert_eq!(kinds.map(total), [303, 30, 1000, 2, 4]);
        assert_eq!(stages.last(), Some(&(Stage::QuickStart, 1)));
    }
}
