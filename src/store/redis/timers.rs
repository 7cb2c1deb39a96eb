//! Search for the inboxes whose timers have run out.
//!
//! A script reaches only one slot, so a Cluster has a set of timers in each slot. No timer is
//! shorter than the shortest delay of the rules. So the leader reads all sets once in that time,
//! and in between only those whose first timer has ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use redis::{Cmd, FromRedisValue, Value, cmd, pipe};
use switchboard_deadline::Deadline;
use switchboard_directory::MessageRules;
use switchboard_runtime::lock::Lock;
use switchboard_wire::stored::StoreError;
use tokio::time::Instant;

use super::client::Client;
use super::errors::CommandError;
use super::keys::{self, SLOTS};
use super::master::Master;

/// Longest time between two reads of all sets. Sweeps can add timers that are due at once.
const SCAN_EVERY_MAX: Duration = Duration::from_secs(60);

/// Knowledge about the sets of timers.
#[derive(Debug, Default)]
pub(super) struct Timers(Lock<Schedule>);

#[derive(Debug, Default)]
struct Schedule {
    /// Time of the next read of each set that has timers, by slot.
    reads: BTreeMap<u16, Instant>,
    /// Time at which all sets are read again, unless these rules change before.
    scan: Option<(Instant, Arc<MessageRules>)>,
}

/// Timers that have run out.
#[derive(Debug, Default)]
pub(super) struct EndedTimers {
    /// Key of the stream and end of its timer, in ms.
    pub(super) timers: Vec<(Arc<str>, u64)>,
    pub(super) has_more: bool,
}

/// Members of a set with their scores.
type Members = Vec<(String, f64)>;

impl Timers {
    /// Finds about `count_max` timers at each master. A master that fails delays no other.
    pub(super) async fn ended(
        &self,
        client: &Client,
        cluster: u64,
        rules: Arc<MessageRules>,
        count_max: u32,
        deadline: Deadline,
    ) -> Result<EndedTimers, StoreError> {
        let slot_count = match client {
            Client::Single(_) => 1,
            Client::Cluster(_) => SLOTS,
        };
        let slots = self.0.lock().due_slots(slot_count, rules);

        let mut failure = None;
        let mut masters = Vec::<(Arc<Master>, Vec<u16>)>::new();
        for slot in slots {
            match client.master(slot, deadline).await {
                Ok(master) => match masters.iter_mut().find(|(it, _)| Arc::ptr_eq(it, &master)) {
                    Some((_, slots)) => slots.push(slot),
                    None => masters.push((master, vec![slot])),
                },
                Err(error) => failure = Some(error),
            }
        }

        let reads = masters
            .iter()
            .map(|(master, slots)| self.ended_at(master, cluster, slots, count_max, deadline));
        let mut all = EndedTimers::default();
        for result in join_all(reads.collect::<Vec<_>>()).await {
            match result {
                Ok(ended) => {
                    all.timers.extend(ended.timers);
                    all.has_more |= ended.has_more;
                }
                Err(error) => failure = Some(error.into()),
            }
        }
        failure
            .filter(|_| all.timers.is_empty())
            .map_or(Ok(all), Err)
    }

    async fn ended_at(
        &self,
        master: &Master,
        cluster: u64,
        slots: &[u16],
        count_max: u32,
        deadline: Deadline,
    ) -> Result<EndedTimers, CommandError> {
        let (seconds, micros): (u64, u64) = master.ask(&cmd("TIME"), deadline).await?;
        let now_ms = seconds * 1000 + micros / 1000;
        let now = Instant::now();

        let firsts = slots.iter().map(|slot| range(cluster, *slot, "+inf", 1));
        let firsts = read_all(master, firsts.collect(), deadline).await?;
        let mut due = Vec::new();
        for (slot, first) in slots.iter().zip(firsts) {
            // A slot that is on the move stays due.
            let Some(first) = first else { continue };

            let reads = &mut self.0.lock().reads;
            match first.first().map(|(_, due_ms)| *due_ms as u64) {
                Some(due_ms) if due_ms <= now_ms => due.push(*slot),
                Some(due_ms) => {
                    reads.insert(*slot, now + Duration::from_millis(due_ms - now_ms));
                }
                None => {
                    reads.remove(slot);
                }
            }
        }

        let mut ended = EndedTimers {
            timers: Vec::new(),
            has_more: due.len() > count_max as usize,
        };
        due.truncate(count_max as usize);
        let Some(each) = (count_max as usize).checked_div(due.len()) else {
            return Ok(ended);
        };

        let until = now_ms.to_string();
        let ranges = due.iter().map(|slot| range(cluster, *slot, &until, each));
        let sets = read_all(master, ranges.collect(), deadline).await?;
        for members in sets.into_iter().flatten() {
            ended.has_more |= members.len() == each;
            for (head, due_ms) in members {
                let stream = keys::parse(&head).map(|(stream, _)| (stream.into(), due_ms as u64));
                ended.timers.extend(stream);
            }
        }
        Ok(ended)
    }
}

impl Schedule {
    /// Slots whose sets are to be read now. They stay due until a read has succeeded.
    fn due_slots(&mut self, slot_count: u16, rules: Arc<MessageRules>) -> Vec<u16> {
        let now = Instant::now();
        let is_current = |(next, known): &(Instant, _)| now < *next && Arc::ptr_eq(known, &rules);
        if !self.scan.as_ref().is_some_and(is_current) {
            let delay_s = rules.shortest_report_delay_s();
            let delay = delay_s.map_or(SCAN_EVERY_MAX, |delay_s| {
                Duration::from_secs(delay_s.into())
            });
            self.scan = Some((now + delay.min(SCAN_EVERY_MAX), rules));
            self.reads = (0..slot_count).map(|slot| (slot, now)).collect();
        }

        let due = self.reads.iter().filter(|(_, at)| **at <= now);
        due.map(|(slot, _)| *slot).collect()
    }
}

fn range(cluster: u64, slot: u16, until: &str, count_max: usize) -> Cmd {
    cmd("ZRANGEBYSCORE")
        .arg(keys::timers(cluster, slot))
        .arg(&["-inf", until, "WITHSCORES", "LIMIT", "0"])
        .arg(count_max)
        .take()
}

/// Answers to ranges; `None` for a slot that this master does not have.
async fn read_all(
    master: &Master,
    ranges: Vec<Cmd>,
    deadline: Deadline,
) -> Result<Vec<Option<Members>>, CommandError> {
    let mut commands = pipe();
    for range in ranges {
        commands.add_command(range);
    }

    let session = master.session(deadline).await?;
    let answers = session.connection.send_together(&commands);
    let answers = deadline.limit(answers).await;

    let server = || master.shown.clone();
    let members = |answer: Value| match answer.extract_error() {
        Ok(members) => Ok(Some(Members::from_redis_value(members)?)),
        Err(error) if matches!(error.code(), Some("MOVED" | "ASK")) => Ok(None),
        Err(error) => Err(error),
    };
    answers
        .map_err(|_| CommandError::NoAnswer { server: server() })?
        .and_then(|answers| answers.into_iter().map(members).collect())
        .map_err(|source| CommandError::Failed {
            server: server(),
            source,
        })
}
