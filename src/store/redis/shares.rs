//! Shares of apps in the memory of a master.
//!
//! An app grows while it has at most [`FACTOR`] times the free memory. So every app leaves room for
//! smaller ones, however many there are. The free memory is known from the latest append. The size
//! of an app is that of the leader's last walk, plus the growth that this process has caused since.
//! So an estimate that is too low only shrinks the room that is left.

use std::collections::HashMap;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_directory::{MessageRules, StreamName};
use switchboard_runtime::lock::Lock;
use switchboard_wire::stored::StoreError;
use tokio::time::Instant;

use super::client::Client;
use super::info::Memory;
use super::{CALL_TIMEOUT, keys, ledger};
use crate::generation::prefix;

/// One app alone gets three quarters of the memory for its messages.
pub(super) const FACTOR: u64 = 3;

/// The same for new positions and for replacements that grow: seven eighths.
const OVERDRAFT_FACTOR: u64 = 7;

/// Divisor of `maxmemory`: replacements may exceed the limit by that part.
const OVERDRAFT_PART: u64 = 16;

/// Divisors of `maxmemory`: its last part is for small apps. That part also takes the appends that
/// other processes have under way.
const RESERVED_PART: u64 = 16;
const SMALL_PART: u64 = 128;

/// Interval between two requests for the sizes that the leader has measured.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

/// Age at which those sizes count no more.
const SIZES_LIFE: Duration = Duration::from_secs(3600);

/// Interval at which a process without those sizes forgets the growth that it has caused.
const FORGET_INTERVAL: Duration = Duration::from_secs(30);

/// State of the share of an app.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Share {
    Free,
    /// Messages are taken only in the place of older ones.
    Used,
    /// New streams get no position either.
    Exceeded,
}

/// Room for one call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    pub(super) share: Share,
    /// Whether a message may be larger than those that it replaces.
    pub(super) has_overdraft: bool,
}

/// Estimated size of an app, in bytes.
#[derive(Debug, Default)]
struct Estimate {
    bytes: u64,
    /// Growth through this process, which the last two walks may have missed; the latest first.
    recent: [u64; 2],
    /// Bodies of appends that wait for their answers.
    pending: u64,
    /// Largest call that has found the share used, and has not fitted since.
    refused: u64,
}

#[derive(Debug, Default)]
struct State {
    memory: Option<Memory>,
    /// Bodies of all appends that wait for their answers, in bytes.
    pending: u64,
    /// By the start of the keys of an app.
    apps: HashMap<String, Estimate>,
    /// Id of the sizes that were adopted last.
    edition: u64,
}

/// Knowledge of a process about the room at one master.
#[derive(Debug, Default)]
pub(super) struct Shares(Lock<State>);

/// Call whose bodies count as stored until its answer has come.
pub(super) struct Reservation<'a> {
    pub(super) room: Room,
    /// Whether the call has to ask for the free memory.
    pub(super) needs_memory: bool,
    shares: &'a Shares,
    /// `None` if no share applies.
    app: Option<&'a str>,
    pending: u64,
}

impl State {
    fn share(&self, app: &str, bytes: u64, memory: Option<Memory>) -> Share {
        let (Some(memory), Some(own)) = (memory, self.apps.get(app)) else {
            return Share::Free;
        };

        let free = memory.free().saturating_sub(self.pending + bytes);
        let size = own.bytes + own.pending;
        let is_reserved = free < memory.max / RESERVED_PART && size > memory.max / SMALL_PART;
        if size <= free.saturating_mul(FACTOR) && !is_reserved {
            return Share::Free;
        }

        // A small app gets positions also from a server that others have filled.
        if size <= memory.max / OVERDRAFT_PART || size <= free.saturating_mul(OVERDRAFT_FACTOR) {
            Share::Used
        } else {
            Share::Exceeded
        }
    }
}

impl Shares {
    /// Finds the room for a call with bodies of this size.
    pub(super) fn reserve<'a>(
        &'a self,
        app: &'a str,
        bytes: u64,
        is_shared: bool,
    ) -> Reservation<'a> {
        let mut state = self.0.lock();
        let app = (is_shared && state.memory.is_some()).then_some(app);
        let share = app.map_or(Share::Free, |app| state.share(app, bytes, state.memory));
        let is_overfull = state.memory.is_some_and(|Memory { used, max, .. }| {
            used + state.pending > max + max / OVERDRAFT_PART
        });

        // Beyond its share, an app only replaces messages, so nothing is reserved for it.
        let pending = if share == Share::Free { bytes } else { 0 };
        state.pending += pending;
        if let Some(app) = app {
            let own = state.apps.entry(app.to_owned()).or_default();
            own.pending += pending;
            own.refused = own.refused.max(bytes - pending);
        }

        let room = Room {
            share,
            has_overdraft: share != Share::Exceeded && !is_overfull,
        };
        Reservation {
            room,
            needs_memory: app.is_some(),
            shares: self,
            app,
            pending,
        }
    }

    /// Ids of the apps whose share takes no further message, or not the largest that it refused.
    pub(super) fn full_apps(&self, rules: &MessageRules, memory: Option<Memory>) -> Vec<String> {
        if !is_shared(rules) {
            return Vec::new();
        }
        let Some(store) = rules.store() else {
            return Vec::new();
        };

        let mut state = self.0.lock();
        let mut ids = Vec::new();
        for of_app in rules.apps().filter(|of_app| !of_app.rules.is_empty()) {
            let app = prefix(store.generation) + &StreamName::app_part(of_app.generation);
            let refused = state.apps.get(&app).map_or(0, |own| own.refused);
            if state.share(&app, refused, memory) != Share::Free {
                ids.push(of_app.id().unwrap_or(DEFAULT_APP).to_owned());
            } else if let Some(own) = state.apps.get_mut(&app) {
                own.refused = 0;
            }
        }
        ids
    }

    pub(super) fn memory(&self) -> Option<Memory> {
        self.0.lock().memory
    }

    pub(super) fn note_memory(&self, memory: Option<Memory>) {
        self.0.lock().memory = memory;
    }

    /// Takes the sizes of a walk, unless they are known. An app that they lack is small.
    fn adopt(&self, edition: u64, sizes: &HashMap<&str, u64>) {
        let mut state = self.0.lock();
        if std::mem::replace(&mut state.edition, edition) == edition {
            return;
        }

        for app in sizes.keys() {
            state.apps.entry((*app).to_owned()).or_default();
        }
        state.apps.retain(|app, own| {
            let measured = sizes.get(&**app).copied().unwrap_or(0);
            // The estimate may exceed the measured size only by growth that the walk can have
            // missed.
            own.bytes = own
                .bytes
                .clamp(measured, measured + own.recent[0] + own.recent[1]);
            own.recent = [0, own.recent[0]];
            own.bytes + own.pending > 0
        });
    }
}

impl Reservation<'_> {
    /// Takes note of the growth of the stream, and of the memory right after the call.
    pub(super) fn settle(self, growth: i64, memory: Option<Memory>) {
        let mut state = self.shares.0.lock();
        let grown = state.memory.map(|known| Memory {
            used: known.used.saturating_add_signed(growth),
            ..known
        });
        state.memory = memory.or(grown);

        if let Some(app) = self.app
            && growth != 0
        {
            let own = state.apps.entry(app.to_owned()).or_default();
            own.bytes = own.bytes.saturating_add_signed(growth);
            own.recent[0] = own.recent[0].saturating_add_signed(growth);
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut state = self.shares.0.lock();
        state.pending -= self.pending;
        if let Some(own) = self.app.and_then(|app| state.apps.get_mut(app)) {
            own.pending -= self.pending;
        }
    }
}

/// Whether several apps have rules, so that each has a share.
pub(super) fn is_shared(rules: &MessageRules) -> bool {
    rules
        .apps()
        .filter(|of_app| !of_app.rules.is_empty())
        .nth(1)
        .is_some()
}

/// Line of the leader's record for the size of an app at a master.
pub(super) fn size_line(run_id: &str, app: &str, bytes: u64) -> String {
    format!("{run_id} {app} {bytes}\n")
}

/// Keeps the sizes of apps up to date, until the task is dropped.
pub(super) async fn follow(client: &Client, is_shared: impl Fn() -> bool) {
    let began = Instant::now();
    loop {
        if is_shared() {
            let period = began.elapsed().as_secs() / FORGET_INTERVAL.as_secs();
            // The requests of this process report a store that fails.
            let _ = fetch(client, period).await;
        }
        Deadline::after(FOLLOW_INTERVAL).passed().await;
    }
}

/// Adopts the sizes that leaders have measured. Without any, each `period` counts as an empty walk.
pub(super) async fn fetch(client: &Client, period: u64) -> Result<(), StoreError> {
    let masters = client.masters(Deadline::after(CALL_TIMEOUT)).await?;
    let sessions: Vec<_> = masters
        .iter()
        .filter_map(|master| master.current())
        .collect();
    if sessions
        .iter()
        .all(|session| session.shares.memory().is_none())
    {
        return Ok(());
    }

    let mut records = ledger::read(client, &keys::app_sizes()).await?;
    records.retain(|record| record.age < SIZES_LIFE);
    // A restored cluster has the apps of its origin, and the later record counts.
    records.sort_by_key(|record| record.at_ms);

    for session in sessions {
        let size = |line| {
            let (app, bytes) = str::strip_prefix(line, session.run_id())?
                .trim_start()
                .split_once(' ')?;
            Some((app, bytes.parse().ok()?))
        };
        let sizes = records
            .iter()
            .flat_map(|record| record.text.lines())
            .filter_map(size)
            .collect();

        let edition = records.last().map_or(period, |record| record.at_ms);
        session.shares.adopt(edition, &sizes);
    }
    Ok(())
}
