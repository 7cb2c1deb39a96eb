//! Memory of the masters, and whether they take writes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use redis::{RedisResult, cmd};
use switchboard_deadline::Deadline;
use switchboard_directory::MessageRules;
use switchboard_runtime::lock::Lock;
use switchboard_wire::stored::{StoreError, Usage};

use super::client::Client;
use super::errors::{NO_ANSWER, about, of_call};
use super::info::ServerInfo;
use super::master::Master;
use super::session::Session;
use crate::gauges::used_ratio;

/// Script that does nothing. Its first line makes a server refuse it wherever the server would
/// refuse a write: out of memory, without its disk, or with too few replicas.
const PROBE: &str = "#!lua\nreturn 0";

/// Time for which a master counts as full after it has refused a write. A request takes memory
/// itself, so a master below its limit can refuse large messages, and still take the probe.
const FULL_FOR: Duration = Duration::from_secs(30);

/// Growth of the free memory that ends this time early. Buffers of clients vary by less.
const ROOM_MADE_BYTES: u64 = 1 << 20;

const FULL: &str =
    "the server has reached its maxmemory; raise that, or lower the limits of the message rules";

/// Refusals for lack of memory, by name of the master. Redis counts those of all its clients.
#[derive(Debug, Default)]
pub(super) struct Refusals(Lock<HashMap<String, MasterRefusals>>);

#[derive(Debug)]
struct MasterRefusals {
    count: u64,
    latest: Option<LatestRefusal>,
}

#[derive(Debug, Clone, Copy)]
struct LatestRefusal {
    /// End of [`FULL_FOR`].
    until: Deadline,
    /// Free bytes at the refusal.
    free: u64,
}

impl Refusals {
    /// Notes the count of a master, and returns whether the master has refused a write lately.
    fn are_recent(&self, master: &str, count: u64, free: u64) -> bool {
        let mut all = self.0.lock();
        let known = all.entry(master.to_owned()).or_insert(MasterRefusals {
            count,
            latest: None,
        });
        if std::mem::replace(&mut known.count, count) < count {
            known.latest = Some(LatestRefusal {
                until: Deadline::after(FULL_FOR),
                free,
            });
        }

        known.latest.is_some_and(|latest| {
            !latest.until.has_passed() && free < latest.free + ROOM_MADE_BYTES
        })
    }
}

/// Usage of the fullest master, because each has a limit of its own, with the full apps of all.
pub(super) async fn of(
    client: &Client,
    refusals: &Refusals,
    rules: &MessageRules,
    deadline: Deadline,
) -> Result<Option<Usage>, StoreError> {
    let masters = match client {
        Client::Single(master) => vec![Arc::clone(master)],
        Client::Cluster(cluster) => cluster.masters(deadline).await?,
    };
    refusals
        .0
        .lock()
        .retain(|name, _| masters.iter().any(|master| master.shown == *name));

    let all = try_join_all(
        masters
            .iter()
            .map(|master| of_master(master, refusals, rules, deadline)),
    )
    .await?;
    let full_apps: BTreeSet<String> = all
        .iter()
        .flatten()
        .flat_map(|usage| usage.full_apps.clone())
        .collect();

    let rank = |usage: &Usage| {
        (
            usage.refusal.is_some(),
            used_ratio(usage).map(f64::to_bits),
            usage.bytes,
        )
    };
    let fullest = all
        .into_iter()
        .collect::<Option<Vec<_>>>()
        .and_then(|all| all.into_iter().max_by_key(rank));
    Ok(fullest.map(|usage| Usage {
        full_apps: Vec::from_iter(full_apps),
        ..usage
    }))
}

async fn of_master(
    master: &Master,
    refusals: &Refusals,
    rules: &MessageRules,
    deadline: Deadline,
) -> Result<Option<Usage>, StoreError> {
    let unavailable = |cause| StoreError::Unavailable(about(&master.shown, cause));
    let session = master.session(deadline).await?;
    let answers = deadline
        .limit(ask(&session))
        .await
        .map_err(|_| unavailable(NO_ANSWER))?;
    let (info, probe) = answers.map_err(|error| of_call(&master.shown, &error))?;

    if info.field("cluster_state") == Some("fail") {
        return Err(unavailable(
            "the Cluster lacks a master, or this node is cut off from the others",
        ));
    }
    let is_refused = match probe.map_err(|error| of_call(&master.shown, &error)) {
        Err(StoreError::Full(_)) => true,
        Err(refusal @ StoreError::Unavailable(_)) => return Err(refusal),
        // A server that does not understand the probe may well take writes.
        _ => false,
    };

    let number = |name| {
        info.field(name)?
            .trim_start_matches("count=")
            .parse::<u64>()
            .ok()
    };
    let Some(used) = number("used_memory") else {
        return if is_refused {
            Err(StoreError::Full(about(&master.shown, FULL)))
        } else {
            Ok(None)
        };
    };

    let bytes = used.saturating_sub(number("mem_not_counted_for_evict").unwrap_or(0));
    let bytes_max = number("maxmemory").filter(|max| *max > 0);
    let free = bytes_max.unwrap_or(0).saturating_sub(bytes);

    let has_refused =
        refusals.are_recent(&master.shown, number("errorstat_OOM").unwrap_or(0), free);
    let refusal =
        (is_refused || (has_refused && bytes_max.is_some())).then(|| about(&master.shown, FULL));
    Ok(Some(Usage {
        bytes,
        bytes_max,
        refusal,
        full_apps: session.shares.full_apps(rules, info.memory()),
    }))
}

/// Lines of `INFO` and `CLUSTER INFO`, and the outcome of the probe. The probe comes first, so that
/// its own refusal is not counted after the operator has made room.
async fn ask(session: &Session) -> RedisResult<(ServerInfo, RedisResult<()>)> {
    let probe = session.connection.send(cmd("EVAL").arg(PROBE).arg(0)).await;
    let mut info = ServerInfo::of(&session.connection).await?;
    if session.is_cluster() {
        info.0 += &session
            .connection
            .send::<String>(cmd("CLUSTER").arg("INFO"))
            .await?;
    }
    Ok((info, probe))
}
