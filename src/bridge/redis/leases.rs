//! Leases of sources: each stream and channel has one bridge that reads it.
//!
//! Redis gives the entries of a consumer group to any of its consumers, which would mix up the
//! messages of a user. So a whole source belongs to one bridge, and several bridges share the
//! sources. When a bridge dies, others take over its sources after its lease. The lease also
//! carries the bridge's [`Fingerprint`] for each source.

use std::sync::Arc;
use std::time::Duration;

use redis::{RedisResult, Value, cmd};
use sha2::{Digest, Sha256};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random;
use switchboard_wire::http::hex;
use tokio::time::Instant;

use super::server::{Connection, RedisServer};
use crate::fingerprint::Fingerprint;

/// Lease of a bridge. A dead one is replaced after this time.
pub(super) const LEASE: Duration = Duration::from_secs(5);

/// Interval of renewals. One of them may fail.
pub(super) const RENEW_EVERY: Duration = Duration::from_millis(1500);

const SCRIPT: &str = include_str!("leases.lua");

/// End of this bridge's lease, by its own clock. It is earlier than the one that Redis knows.
#[derive(Debug, Clone, Default)]
pub(super) struct LeaseEnd(Arc<Lock<Option<Instant>>>);

impl LeaseEnd {
    /// Whether no other bridge can have taken over.
    pub(super) fn is_valid(&self) -> bool {
        self.0.lock().is_some_and(|end| Instant::now() < end)
    }
}

/// Source, and whether this bridge reads it.
pub(super) struct SourceUse<'a> {
    pub(super) name: &'a str,
    pub(super) is_read: bool,
    pub(super) fingerprint: Fingerprint,
}

/// Sources that this bridge owns, and the fair number for one bridge.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Share {
    pub(super) fair: usize,
    pub(super) own: Vec<String>,
    /// Source that another bridge serves with other rules. This bridge then owns none.
    pub(super) contested: Option<String>,
    /// End of the lease.
    until: Instant,
}

/// Lease of this bridge.
pub(super) struct Leases {
    server: RedisServer,
    connection: Option<Connection>,
    /// Random id of this bridge. Its prefix is part of the protocol between bridges.
    id: String,
    keys: [String; 4],
    pub(super) end: LeaseEnd,
}

impl Leases {
    /// Prepares the lease of a bridge that reads these sources for this group.
    pub(super) fn new(server: RedisServer, group: &str, sources: &[String]) -> Self {
        let mut sorted = sources.to_vec();
        sorted.sort_unstable();
        // Bridges with other sources take no part in the division of these.
        let peers = hex(&Sha256::digest(sorted.join("\n"))[..8]);
        // Keys with equal braces are on the same node of a Redis cluster.
        let keys = ["bridges", "owners", &peers, "claims"]
            .map(|name| format!("{{switchboard:{group}}}:{name}"));

        Self {
            server,
            connection: None,
            id: format!("marks:{}", random::nonce()),
            keys,
            end: LeaseEnd::default(),
        }
    }

    /// Renews the lease, and returns the sources of this bridge.
    pub(super) async fn renew(&mut self, sources: &[SourceUse<'_>]) -> RedisResult<Share> {
        let began = Instant::now();
        let answer = self.run(LEASE, sources).await?;

        let mut parts = answer.into_iter();
        let (fair, contested) = match parts.next() {
            Some(Value::Int(fair)) => (usize::try_from(fair).unwrap_or(1), None),
            Some(source) => (0, Some(redis::from_redis_value(source)?)),
            None => (1, None),
        };
        let own = parts
            .filter_map(|source| redis::from_redis_value(source).ok())
            .collect();

        Ok(Share {
            fair,
            own,
            contested,
            until: began + LEASE,
        })
    }

    /// Lets the readers go on. Those of sources outside the share must have been stopped.
    pub(super) fn extend(&self, share: &Share) {
        *self.end.0.lock() = Some(share.until);
    }

    /// Ends the lease, so that others take over at once. Returns whether there are others.
    pub(super) async fn leave(&mut self, sources: &[SourceUse<'_>]) -> RedisResult<bool> {
        Ok(self.run(Duration::ZERO, sources).await?.first() != Some(&Value::Int(0)))
    }

    async fn run(&mut self, lease: Duration, sources: &[SourceUse<'_>]) -> RedisResult<Vec<Value>> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.server.connect_for(LEASE - RENEW_EVERY).await?,
        };

        let mut script = cmd("EVAL");
        script
            .arg(SCRIPT)
            .arg(self.keys.len())
            .arg(&self.keys)
            .arg(&self.id)
            .arg(lease.as_millis().to_string());
        for source in sources {
            script
                .arg(source.name)
                .arg(u8::from(source.is_read))
                .arg(source.fingerprint.to_string());
        }

        let answer = connection.send(&script).await?;
        self.connection = Some(connection);
        Ok(answer)
    }
}
