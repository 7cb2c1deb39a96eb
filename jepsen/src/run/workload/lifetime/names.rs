//! Stage in which gateways with new names come, serve a client and go, as in a fleet that names
//! each process.

use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use switchboard_test_kit::Signal;
use switchboard_test_kit::http::Method;

use super::operator::{Operator, StageError, until};
use super::visitors::{Protocol, Visitor};
use crate::run::cluster::{Host, Process, READY_WITHIN};

/// Processes that run at the same time, and custom gateways.
const AT_ONCE: (usize, usize) = (3, 16);

/// One of this many processes is killed. The others end in order.
const KILLED_ONE_IN: usize = 4;

/// Uses `names` new names, of which `processes` belong to processes of the program.
pub(super) async fn come_and_go(
    operator: &mut Operator<'_>,
    names: u64,
    processes: u64,
) -> Result<Value, StageError> {
    let numbers: Vec<u64> = (0..processes).map(|_| operator.number()).collect();
    let gateways = numbers
        .into_iter()
        .map(|nth| operator.cluster.passing_gateway(nth));
    let gateways: Vec<(Host, Process)> = gateways.collect::<Result<_, _>>()?;
    let operator = &*operator;
    let passes = stream::iter(gateways)
        .enumerate()
        .map(|(nth, (host, process))| pass(operator, nth, host, process));
    passes
        .buffer_unordered(AT_ONCE.0)
        .try_collect::<()>()
        .await?;
    let custom = stream::iter(processes..names).map(async |_| {
        CustomGateway::open(operator, &format!("custom-{}", operator.number()))
            .await?
            .end(operator)
            .await
    });
    custom
        .buffer_unordered(AT_ONCE.1)
        .try_collect::<()>()
        .await?;
    // The measurements that follow must not see a killed gateway within its lease.
    let lasting = operator.cluster.addresses().gateways.len();
    until(async || {
        match operator.read(operator.entrance(), "/v1/gateways").await?["gateways"].as_array() {
            Some(listed) if listed.len() == lasting => Ok(()),
            listed => Err(format!("gateways that have ended are listed: {listed:?}")),
        }
    })
    .await?;
    Ok(json!({ "names": names, "processes": processes }))
}

/// Life of one process. Its client gets pushes through one of the lasting processes, in turn.
async fn pass(
    operator: &Operator<'_>,
    nth: usize,
    host: Host,
    mut process: Process,
) -> Result<(), StageError> {
    process
        .start(READY_WITHIN)
        .await
        .map_err(|error| error.to_string())?;
    operator
        .cluster
        .http()
        .wait_ready(&host.api, READY_WITHIN)
        .await?;
    let mut visitor =
        until(async || Visitor::connect(operator, Protocol::Native, &host).await).await?;
    let names = operator.cluster.names();
    visitor.sender = names[nth % names.len()].clone();
    visitor
        .expect_service(operator)
        .await
        .map_err(|why| format!("a client of {}: {why}", host.name))?;
    if nth % KILLED_ONE_IN == 1 {
        return Ok(process.kill().await?);
    }
    visitor.leave().await;
    process.signal(Signal::TERM)?;
    match process.ended(READY_WITHIN).await {
        Some(status) if status.success() => Ok(()),
        status => Err(format!("{} was told to stop, and its end is {status:?}", host.name).into()),
    }
}

const SYNC: &str = "/v1/sessions:sync";

/// Session of a custom gateway with at most one connection.
pub(super) struct CustomGateway {
    /// Request that renews the session.
    renewal: Value,
    session: String,
    /// Serial of the connection.
    pub(super) serial: u64,
}

impl CustomGateway {
    pub(super) async fn open(operator: &Operator<'_>, name: &str) -> Result<Self, String> {
        let number = operator.number();
        let mut renewal =
            json!({ "gateway": name, "nonce": format!("nonce-{number}"), "lease_ms": 60_000 });
        let opened = operator.change(Method::POST, SYNC, &renewal, 200).await?;
        let session = opened["session"]
            .as_str()
            .ok_or_else(|| format!("{name} got no session: {opened}"))?;
        let serial = operator.cluster.plan().past().map_or(0, |past| past.serial) + number;
        renewal["session"] = session.into();
        Ok(Self {
            renewal,
            session: session.to_owned(),
            serial,
        })
    }

    /// Registers the connection.
    pub(super) async fn register(&self, operator: &Operator<'_>) -> Result<(), String> {
        let ops = json!([{ "op": "register", "serial": self.serial, "user": format!("user-{}", self.serial) }]);
        self.sync(operator, &ops).await.map(drop)
    }

    /// Renews the lease, and applies operations that are safe to repeat.
    pub(super) async fn batch(&self, operator: &Operator<'_>, ops: &Value) -> Result<(), String> {
        let done = self.sync(operator, ops).await?;
        if done["results"][0]["ok"] == true {
            Ok(())
        } else {
            Err(format!("a batch was refused: {done}"))
        }
    }

    /// Repeats operations until they have results.
    async fn sync(&self, operator: &Operator<'_>, ops: &Value) -> Result<Value, String> {
        let mut body = self.renewal.clone();
        body["ops"] = ops.clone();

        let done = until(async || {
            let done = operator.change(Method::POST, SYNC, &body, 200).await?;
            if done["error"].is_object() {
                return Err(format!("a batch has no results: {done}"));
            }
            Ok(done)
        })
        .await?;
        if done["session"] != self.session {
            return Err(format!("the session {} is over: {done}", self.session));
        }
        Ok(done)
    }

    pub(super) async fn end(self, operator: &Operator<'_>) -> Result<(), String> {
        let path = format!("/v1/sessions/{}", self.session);
        operator
            .change(Method::DELETE, &path, &json!({ "fenced": true }), 410)
            .await
            .map(drop)
    }
}
