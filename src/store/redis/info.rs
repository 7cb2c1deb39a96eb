//! Answers to `INFO`.

use redis::{RedisResult, cmd};
use switchboard_redis::Connection;

use super::errors::ConnectError;

/// Length of each of the two ids in the name of a server.
pub(super) const ID_BYTES: usize = 8;

/// Loss of keys by the `maxmemory-policy` of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Eviction {
    Never,
    Possible,
    Happened,
}

/// Memory that counts against `maxmemory`, and that limit, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Memory {
    pub(super) used: u64,
    pub(super) max: u64,
}

impl Memory {
    pub(super) fn free(self) -> u64 {
        self.max.saturating_sub(self.used)
    }
}

/// Answer to `INFO`, or to `CLUSTER INFO`.
pub(super) struct ServerInfo(pub(super) String);

impl ServerInfo {
    pub(super) async fn of(connection: &Connection) -> RedisResult<Self> {
        connection.send(&cmd("INFO")).await.map(Self)
    }

    pub(super) fn field(&self, name: &str) -> Option<&str> {
        self.0
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    fn short_id(&self, name: &str) -> Option<&str> {
        self.field(name)?.get(..ID_BYTES)
    }

    /// Short run id, or the reason why the server is of no use.
    pub(super) fn run_id(&self, is_cluster: bool) -> Result<String, ConnectError> {
        if self.field("sentinel_masters").is_some() {
            return Err(ConnectError::IsSentinel);
        }
        if self.field("cluster_enabled") == Some("1") && !is_cluster {
            return Err(ConnectError::IsClusterNode);
        }
        if self.field("loading") == Some("1") {
            return Err(ConnectError::Loading);
        }
        // A replica in a Cluster redirects to its master.
        if !self.is_master() && !is_cluster {
            return Err(ConnectError::IsReplica);
        }

        let run_id = self.short_id("run_id");
        run_id.map(str::to_owned).ok_or(ConnectError::NoRunId)
    }

    /// Name of the server in an era: one id that changes with each start, and one with each
    /// promotion. Hosted servers may lack the second.
    pub(super) fn server(&self) -> String {
        ["run_id", "master_replid2"]
            .map(|name| self.short_id(name).unwrap_or("00000000"))
            .concat()
    }

    pub(super) fn is_master(&self) -> bool {
        self.field("role") == Some("master")
    }

    /// Policy by which the server evicts keys, if it does.
    pub(super) fn eviction_policy(&self) -> Option<&str> {
        self.field("maxmemory_policy")
            .filter(|policy| *policy != "noeviction")
    }

    /// Setting with which the server loses acknowledged messages, and its remedy.
    pub(super) fn unsafe_setting(&self) -> Option<&'static str> {
        let evicts = self.eviction_policy().is_some() && self.number("maxmemory") != Some(0);
        if self.field("aof_enabled") != Some("1") {
            Some("it forgets messages in a crash; set `appendonly yes`")
        } else if evicts {
            Some("it evicts messages; set `maxmemory-policy noeviction`")
        } else {
            None
        }
    }

    /// A server that hides its policy may evict.
    pub(super) fn eviction(&self) -> Eviction {
        match (self.number("evicted_keys"), self.field("maxmemory_policy")) {
            (Some(1..), _) => Eviction::Happened,
            (_, Some("noeviction")) => Eviction::Never,
            _ => Eviction::Possible,
        }
    }

    /// Memory of a server that refuses writes at a limit.
    pub(super) fn memory(&self) -> Option<Memory> {
        let max = self
            .number("maxmemory")
            .filter(|max| *max > 0 && self.eviction_policy().is_none())?;
        let used = self
            .number("used_memory")?
            .saturating_sub(self.number("mem_not_counted_for_evict").unwrap_or(0));
        Some(Memory { used, max })
    }

    pub(super) fn clients(&self) -> u32 {
        self.field("connected_clients")
            .and_then(|count| count.parse().ok())
            .unwrap_or(0)
    }
}
