//! Masters of a Cluster by slot, which a task keeps up to date.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use redis::{FromRedisValue, RedisResult, Value, cmd};
use switchboard_deadline::Deadline;
use switchboard_redis::{Connection, Dialer, Host};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::attempts::ATTEMPT_INTERVAL;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::errors::{ConnectError, Unreachable};
use super::master::Master;
use super::script::number;
use super::session::CHECK_TIMEOUT;

/// Interval between two requests for the slots, unless a caller asks for an earlier one.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

const LAST_SLOT: u16 = 16_383;

/// Slots with their nodes, the master first.
struct Shard {
    slots: RangeInclusive<u16>,
    hosts: Vec<Host>,
}

/// Slots with their master.
#[derive(Clone)]
struct SlotRange {
    slots: RangeInclusive<u16>,
    master: Arc<Master>,
}

/// Masters ordered by their slots, or the failure to learn them.
type SlotTable = Result<Vec<SlotRange>, Unreachable>;

pub(super) struct Cluster {
    nodes: Arc<Nodes>,
    /// `None` until the first attempt has ended.
    table: watch::Receiver<Option<SlotTable>>,
    _refresher: JoinSet<()>,
}

struct Nodes {
    dialer: Dialer,
    /// Masters in the table, and the targets of redirections since its last refresh.
    masters: Lock<Vec<Arc<Master>>>,
    refresh_wanted: Notify,
}

impl Cluster {
    /// Begins to ask the seeds for the slots.
    pub(super) fn start(dialer: &Dialer, seeds: Vec<Host>) -> Self {
        let nodes = Arc::new(Nodes {
            dialer: dialer.clone(),
            masters: Lock::default(),
            refresh_wanted: Notify::new(),
        });
        let (sender, table) = watch::channel(None);
        let mut refresher = JoinSet::new();
        refresher.spawn(refresh(Arc::clone(&nodes), seeds, sender));

        Self {
            nodes,
            table,
            _refresher: refresher,
        }
    }

    /// Master of a slot.
    pub(super) async fn master(
        &self,
        slot: u16,
        deadline: Deadline,
    ) -> Result<Arc<Master>, Unreachable> {
        if self.table.borrow().is_none() {
            let _ = deadline.limit(self.table.clone().changed()).await;
        }

        let table = self.table.borrow();
        let ranges = match &*table {
            Some(Ok(ranges)) => ranges,
            Some(Err(error)) => return Err(error.clone()),
            None => return Err(self.nodes.failure(ConnectError::NoAnswer)),
        };

        let index = ranges.partition_point(|range| *range.slots.end() < slot);
        match ranges.get(index) {
            Some(range) if range.slots.contains(&slot) => Ok(Arc::clone(&range.master)),
            _ => Err(self.nodes.failure(ConnectError::UnservedSlot(slot))),
        }
    }

    /// All masters. Fails if a slot has none.
    pub(super) async fn masters(
        &self,
        deadline: Deadline,
    ) -> Result<Vec<Arc<Master>>, Unreachable> {
        self.master(0, deadline).await?;
        let table = self
            .table
            .borrow()
            .clone()
            .and_then(Result::ok)
            .unwrap_or_default();

        let mut masters: Vec<Arc<Master>> = Vec::new();
        for SlotRange { slots, master } in table {
            if *slots.end() < LAST_SLOT {
                self.master(slots.end() + 1, deadline).await?;
            }
            if !masters.iter().any(|known| Arc::ptr_eq(known, &master)) {
                masters.push(master);
            }
        }
        Ok(masters)
    }

    /// Master that `from` has named as `HOST:PORT` in a redirection.
    pub(super) fn redirected(&self, from: &Master, address: &str) -> Option<Arc<Master>> {
        let (name, port) = address.rsplit_once(':')?;
        Some(self.nodes.master(announced(
            name.trim_matches(['[', ']']),
            port.parse().ok()?,
            from.host.as_ref()?,
        )))
    }

    /// Asks for the slots again soon.
    pub(super) fn request_refresh(&self) {
        self.nodes.refresh_wanted.notify_one();
    }
}

/// Address that a node has announced. Without a name, it is on the host of that node.
fn announced(name: &str, port: u16, by: &Host) -> Host {
    Host {
        name: if matches!(name, "" | "?") {
            by.name.clone()
        } else {
            name.to_owned()
        },
        port,
    }
}

async fn refresh(nodes: Arc<Nodes>, seeds: Vec<Host>, table: watch::Sender<Option<SlotTable>>) {
    let mut contacts = seeds.clone();
    for turn in 0.. {
        let earliest = Deadline::after(ATTEMPT_INTERVAL);
        let latest = Deadline::after(REFRESH_INTERVAL);

        let shards = Deadline::after(CHECK_TIMEOUT)
            .limit(nodes.shards(turn, &contacts))
            .await;
        let shards = match shards {
            Ok(answer) => answer.map_err(ConnectError::of_slots),
            Err(_) => Err(ConnectError::NoAnswer),
        };

        match shards {
            Ok(shards) => {
                contacts.clone_from(&seeds);
                for host in shards.iter().flat_map(|shard| &shard.hosts) {
                    if !contacts.contains(host) {
                        contacts.push(host.clone());
                    }
                }
                table.send_replace(Some(nodes.table(shards)));
            }
            // The masters of the last table may still work.
            Err(_) if matches!(*table.borrow(), Some(Ok(_))) => {}
            Err(error) => {
                table.send_replace(Some(Err(nodes.failure(error))));
            }
        }

        earliest.passed().await;
        let _ = latest.limit(nodes.refresh_wanted.notified()).await;
    }
}

impl Nodes {
    fn failure(&self, cause: ConnectError) -> Unreachable {
        Unreachable::new(&self.dialer.to_string(), cause)
    }

    fn master(&self, host: Host) -> Arc<Master> {
        let mut masters = self.masters.lock();
        if let Some(known) = masters
            .iter()
            .find(|master| master.host.as_ref() == Some(&host))
        {
            return Arc::clone(known);
        }

        let master = Master::start(&self.dialer, Some(host));
        masters.push(Arc::clone(&master));
        master
    }

    /// Builds a table, and forgets all other masters.
    fn table(&self, mut shards: Vec<Shard>) -> SlotTable {
        shards.sort_by_key(|shard| *shard.slots.start());
        let with_master = |Shard { slots, hosts }| {
            let master = self.master(hosts.into_iter().next()?);
            Some(SlotRange { slots, master })
        };
        let table: Vec<_> = shards.into_iter().filter_map(with_master).collect();

        self.masters
            .lock()
            .retain(|known| table.iter().any(|range| Arc::ptr_eq(known, &range.master)));
        Ok(table)
    }

    /// Asks the connected masters in turn, so that one with an old view does no lasting harm.
    /// Without a usable answer, asks all contacts at once.
    async fn shards(&self, turn: usize, contacts: &[Host]) -> RedisResult<Vec<Shard>> {
        let connected: Vec<_> = self
            .masters
            .lock()
            .iter()
            .filter_map(|master| Some((master.host.clone()?, master.current()?)))
            .collect();
        if let Some((host, session)) = turn
            .checked_rem(connected.len())
            .map(|index| &connected[index])
            && let Ok(shards) = shards_at(host, &session.connection).await
        {
            return Ok(shards);
        }

        let requests = contacts
            .iter()
            .map(|host| Box::pin(self.shards_of_contact(host)));
        let (shards, _) = select_ok(requests).await?;
        Ok(shards)
    }

    async fn shards_of_contact(&self, host: &Host) -> RedisResult<Vec<Shard>> {
        let connection = Connection::over(
            self.dialer.dial(host).await?,
            &self.dialer.address().settings,
            None,
        )
        .await?;
        shards_at(host, &connection).await
    }
}

async fn shards_at(host: &Host, connection: &Connection) -> RedisResult<Vec<Shard>> {
    let answer: Value = connection.send(cmd("CLUSTER").arg("SLOTS")).await?;
    let shards: Vec<_> = answer
        .as_sequence()
        .unwrap_or_default()
        .iter()
        .filter_map(|value| shard(value, host))
        .collect();

    if shards.is_empty() {
        return Err(std::io::Error::other("the nodes of the Cluster have no slots yet").into());
    }
    Ok(shards)
}

fn shard(value: &Value, asked: &Host) -> Option<Shard> {
    let short = |value: &Value| u16::try_from(number(value)?).ok();
    let host = |node: &Value| {
        let [name, port, ..] = node.as_sequence()? else {
            return None;
        };
        Some(announced(
            &String::from_redis_value_ref(name).unwrap_or_default(),
            short(port)?,
            asked,
        ))
    };

    let [first, last, nodes @ ..] = value.as_sequence()? else {
        return None;
    };
    Some(Shard {
        slots: short(first)?..=short(last)?,
        hosts: nodes.iter().map(host).collect::<Option<_>>()?,
    })
}
