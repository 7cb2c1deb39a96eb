//! Stages that change processes and directory nodes: restarts, replacements, leaders, snapshots and
//! restores.

use serde_json::{Value, json};
use switchboard_test_kit::http::Method;

use super::names::CustomGateway;
use super::operator::{Backup, Operator, StageError, until};
use super::visitors::{self, Protocol, Visitor};
use crate::run::cluster::READY_WITHIN;
use crate::run::nemesis::restart_in_order;

/// Changes of metadata in one log entry, and the length of each text: 64 KB in all.
const BULK: (usize, usize) = (16, 4000);

/// Restarts one process after the other. The gateways get a new secret for client tokens, and lose
/// the one before the last.
pub(super) async fn restart_all(operator: &mut Operator<'_>) -> Result<Value, StageError> {
    operator.credentials_mut().add_token_secret()?;
    let names = [operator.cluster.members(), operator.cluster.free_gateways()].concat();
    for name in &names {
        operator.cluster.reconfigure(name)?;
        restart_in_order(operator.cluster, name, "lifetime").await?;
    }
    if let Some(retired) = operator.credentials().token_secret(2) {
        visitors::expect_refusal(operator, &retired).await?;
    }
    Ok(json!(names))
}

/// Moves every node to another host: the new node joins, then the old one is removed.
pub(super) async fn move_all(operator: &mut Operator<'_>) -> Result<Value, StageError> {
    let cluster = &mut *operator.cluster;
    let mut ids = Vec::new();
    for (old, new) in cluster
        .members()
        .iter()
        .zip(cluster.addresses().spares.clone())
    {
        ids.push(cluster.want_new(&new.name));
        cluster.regroup(READY_WITHIN).await?;
        cluster.want_nobody(old);
        cluster.regroup(READY_WITHIN).await?;
    }
    Ok(json!({ "ids": ids }))
}

/// Kills every node in turn, removes it, and adds a new one at its address.
pub(super) async fn replace_all(operator: &mut Operator<'_>) -> Result<Value, StageError> {
    let mut ids = Vec::new();
    for name in operator.cluster.members() {
        operator.cluster.process(&name).kill().await?;
        ids.push(operator.cluster.want_new(&name));
        operator.cluster.regroup(READY_WITHIN).await?;
        operator.wait_ready().await?;
    }
    Ok(json!({ "ids": ids }))
}

/// Passes the leadership round.
pub(super) async fn change_leaders(
    operator: &mut Operator<'_>,
    count: u64,
) -> Result<Value, StageError> {
    let members = operator.cluster.members();
    let term = async |operator: &Operator<'_>| {
        let position = until(async || {
            operator
                .cluster
                .position()
                .await
                .ok_or_else(|| "nobody leads".to_owned())
        });
        position.await.map(|position| position.term)
    };
    let first = term(operator).await?;
    for _ in 0..count {
        let leader = until(async || {
            operator
                .cluster
                .leader()
                .await
                .ok_or_else(|| "nobody leads".to_owned())
        })
        .await?;
        let at = members
            .iter()
            .position(|name| *name == leader)
            .expect("the leader is a member");
        operator
            .cluster
            .transfer_leader(&members[(at + 1) % members.len()], READY_WITHIN)
            .await?;
    }
    match term(operator).await? {
        last if last - first < count => {
            Err(format!("{count} transfers led from term {first} to {last}").into())
        }
        last => Ok(json!({ "terms": [first, last] })),
    }
}

/// Passes data through the log, and lets every node take a snapshot. The first node leads
/// afterwards: a leader has more files and tasks, and the ends of all rounds must be comparable.
pub(super) async fn take_snapshots(
    operator: &mut Operator<'_>,
    log_mib: u64,
) -> Result<Value, StageError> {
    let gateway = CustomGateway::open(operator, "bulk").await?;
    gateway.register(operator).await?;
    let (changes, length) = BULK;
    let change =
        json!({ "op": "meta", "serial": gateway.serial, "meta": { "text": "x".repeat(length) } });
    let ops = json!(vec![change; changes]);
    for _ in 0..(log_mib << 20).div_ceil((changes * length) as u64) {
        gateway.batch(operator, &ops).await?;
    }
    gateway.end(operator).await?;
    let mut revisions = Vec::new();
    for name in operator.cluster.members() {
        let taken = until(async || {
            operator
                .ask(&name, Method::POST, "/v1/cluster/snapshot", &Value::Null)
                .await
        });
        revisions.push(taken.await?["revision"].take());
    }
    let first = operator.cluster.members().remove(0);
    if operator.cluster.leader().await.as_ref() != Some(&first) {
        operator
            .cluster
            .transfer_leader(&first, READY_WITHIN)
            .await?;
    }
    Ok(json!({ "revisions": revisions }))
}

/// Saves a backup under this name, and returns its path.
pub(super) async fn save(operator: &Operator<'_>, name: &str) -> Result<String, String> {
    let file = operator.cluster.temporary_file(name);
    until(async || {
        operator
            .cluster
            .command(&["snapshot", "save", &file, "--overwrite"])
            .await
    })
    .await?;
    Ok(file)
}

/// Saves the backup for all restores.
pub(super) async fn back_up(operator: &mut Operator<'_>) -> Result<Value, StageError> {
    let file = save(operator, "backup").await?;
    let bytes = std::fs::metadata(&file)?.len();
    operator.backup = Some(Backup {
        file,
        key: operator.credentials().key.clone(),
        app: operator.app,
    });
    Ok(json!({ "bytes": bytes }))
}

/// Replaces the cluster by a new one from the backup. The gateways keep running, and their clients
/// keep their sockets.
pub(super) async fn restore(operator: &mut Operator<'_>) -> Result<Value, StageError> {
    let Backup { file, key, app } = operator
        .backup
        .clone()
        .expect("the schedule has a backup first");
    let mut residents = Vec::new();
    for protocol in Protocol::ALL {
        residents.push(
            until(async || Visitor::connect(operator, protocol, protocol.gateway(operator)).await)
                .await?,
        );
    }
    let later_key = std::mem::replace(&mut operator.credentials_mut().key, key.clone());
    operator.app = app;
    let mut restored = operator.cluster.restore(&file).await?;
    operator.wait_for_key(&key, 200).await?;
    operator.wait_for_key(&later_key, 401).await?;
    operator.wait_ready().await?;
    for resident in &mut residents {
        resident
            .expect_service(operator)
            .await
            .map_err(|why| format!("a client from before the restore: {why}"))?;
    }
    Ok(json!({ "revision": restored["revision"].take() }))
}
