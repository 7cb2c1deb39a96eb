//! Connection to one process of a server, from its first call to its last.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use redis::{RedisResult, cmd};
use switchboard_deadline::Deadline;
use switchboard_redis::Connection;

use super::errors::{CLUSTER_NODE, DEPOSED, LOADING, REPLICA, explained};
use super::script::SessionCall;
use super::witness::{Testimony, Witness};

/// Interval between two checks, and between two questions to the Sentinels.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Longest wait for a connection or the answer to a check. With [`CHECK_INTERVAL`] it stays below
/// the time of a call, so a frozen master is known as down when the first call has failed.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_millis(2250);

/// Longest wait for a former master to take its fence.
const FENCE_TIMEOUT: Duration = Duration::from_millis(500);

/// Answer to `INFO`.
pub(super) struct ServerInfo(String);

impl ServerInfo {
    pub(super) async fn of(connection: &Connection) -> RedisResult<Self> {
        connection.send(&cmd("INFO")).await.map(Self)
    }

    /// Short run id, or the reason why the server is of no use.
    pub(super) fn run_id(&self, is_cluster: bool) -> Result<String, &'static str> {
        let field = |name| field(&self.0, name);
        if field("sentinel_masters").is_some() {
            return Err("this is a Sentinel; name it with redis+sentinel://HOST:PORT/MASTER");
        }
        if field("cluster_enabled") == Some("1") && !is_cluster {
            return Err(CLUSTER_NODE);
        }
        if field("loading") == Some("1") {
            return Err(LOADING);
        }
        // A replica in a Cluster redirects to its master.
        if field("role") != Some("master") && !is_cluster {
            return Err(REPLICA);
        }
        let run_id = field("run_id").and_then(|id| id.get(..8));
        run_id.map(str::to_owned).ok_or("INFO shows no run_id, so a restart of the server could hide a loss")
    }

    /// Policy by which the server evicts keys, if it does.
    pub(super) fn eviction(&self) -> Option<&str> {
        field(&self.0, "maxmemory_policy").filter(|policy| *policy != "noeviction")
    }

    pub(super) fn clients(&self) -> u32 {
        field(&self.0, "connected_clients").and_then(|count| count.parse().ok()).unwrap_or(0)
    }
}

/// Connection that a server has accepted for calls.
pub(super) struct Session {
    pub(super) connection: Connection,
    /// First 8 characters of the run id.
    pub(super) run_id: String,
    /// Configuration epoch of a node of a Cluster, as of the last check.
    pub(super) epoch: Option<AtomicU32>,
    pub(super) witness: Witness,
}

impl Session {
    /// Reports the former session first, so that no call precedes an era that is due.
    pub(super) async fn begin(
        connection: Connection,
        info: &ServerInfo,
        is_cluster: bool,
        former: &Testimony,
    ) -> Result<Self, String> {
        let epoch = is_cluster.then(AtomicU32::default);
        let session = Self { connection, run_id: info.run_id(is_cluster)?, epoch, witness: Witness::new() };
        let joined =
            if is_cluster { session.check().await } else { session.run(former.join(), &former.sighting).await };
        joined.map_err(|error| explained(&error))?;
        Ok(session)
    }

    async fn run(&self, call: SessionCall<'_>, sighting: &[u8]) -> RedisResult<()> {
        let answer = match self.connection.send(&call.command(sighting, false)).await {
            Err(error) if error.code() == Some("NOSCRIPT") => self.connection.send(&call.command(sighting, true)).await,
            answer => answer,
        };
        self.witness.observe(answer).map(drop)
    }

    async fn check(&self) -> RedisResult<()> {
        match &self.epoch {
            Some(epoch) => epoch_at(&self.connection).await.map(|latest| epoch.store(latest, Ordering::Relaxed)),
            None => self.run(SessionCall::Check, &self.witness.sighting()).await,
        }
    }

    /// Waits until a check gets no answer in time. An error is an answer. Closes the connection if
    /// the server is no master any more, so that an idle process reports to the next one, too.
    pub(super) async fn silence(&self) {
        loop {
            Deadline::after(CHECK_INTERVAL).passed().await;
            match Deadline::after(CHECK_TIMEOUT).limit(self.check()).await {
                Ok(Err(error)) if matches!(error.code(), Some("READONLY" | DEPOSED)) => self.connection.close(),
                Ok(_) => {}
                Err(_) => return,
            }
        }
    }

    /// Fences a server that another one has replaced: other processes can store no more there.
    pub(super) async fn leave(&self, successor: &str) {
        let sighting = self.witness.sighting();
        let fence = self.run(SessionCall::Leave { successor }, &sighting);
        // The witness has the outcome. Without a fence, each process reports for itself.
        let _ = Deadline::after(FENCE_TIMEOUT).limit(fence).await;
    }

    /// Knowledge for the next session, once this one is closed.
    pub(super) fn testimony(&self) -> Testimony {
        self.witness.testimony(CHECK_INTERVAL + CHECK_TIMEOUT)
    }
}

/// Configuration epoch of a node, which grows when the node takes over slots. A slot that returns
/// from another node may have lost messages there, together with the era of that node.
async fn epoch_at(connection: &Connection) -> RedisResult<u32> {
    let info: String = connection.send(cmd("CLUSTER").arg("INFO")).await?;
    Ok(field(&info, "cluster_my_epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or(0))
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}
