//! Tally of the clients that a gateway has refused and welcomed lately, for the diagnosis and the
//! log. The name in a refused token proves nothing, so the tally has only reasons and
//! addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use switchboard_runtime::clock::millis;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::process_report::RefusedClients;
use tokio::time::Instant;

/// Length of a slot, in seconds, and the slots of a count: the last 50 to 60 s.
const SLOT_S: u64 = 10;
const SLOTS: usize = 6;

/// Time for which a reason is reported after its latest refusal.
const REPORTED_FOR: Duration = Duration::from_secs(300);

/// Number of events in the last minute.
#[derive(Debug, Default)]
struct RecentCount {
    /// Number and count of each slot.
    slots: [(u64, u64); SLOTS],
}

impl RecentCount {
    fn add(&mut self, slot: u64) {
        let (number, count) = &mut self.slots[slot as usize % SLOTS];
        if *number != slot {
            *number = slot;
            *count = 0;
        }
        *count += 1;
    }

    fn sum(&self, slot: u64) -> u64 {
        let recent = self
            .slots
            .iter()
            .filter(|(number, _)| number + SLOTS as u64 > slot);
        recent.map(|(_, count)| count).sum()
    }
}

/// Refusals for one reason.
#[derive(Debug)]
struct Series {
    count: RecentCount,
    latest: Instant,
    /// Latest distinct addresses, each with the slot of its latest refusal.
    addresses: Vec<(IpAddr, u64)>,
    lines: LogThrottle,
}

impl Series {
    fn note_address(&mut self, address: IpAddr, slot: u64) {
        self.addresses.retain(|(other, _)| *other != address);
        self.addresses.insert(0, (address, slot));
        self.addresses.truncate(RefusedClients::ADDRESSES_MAX);
    }

    fn recent_addresses(&self, slot: u64) -> usize {
        let is_recent = |(_, number): &&(IpAddr, u64)| number + SLOTS as u64 > slot;
        self.addresses.iter().filter(is_recent).count()
    }
}

/// Refused and welcomed clients.
#[derive(Debug)]
pub(crate) struct RefusalTally {
    started: Instant,
    welcomed: Lock<RecentCount>,
    refused: Lock<BTreeMap<&'static str, Series>>,
}

impl Default for RefusalTally {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            welcomed: Lock::default(),
            refused: Lock::default(),
        }
    }
}

impl RefusalTally {
    fn slot(&self) -> u64 {
        self.started.elapsed().as_secs() / SLOT_S
    }

    pub(crate) fn note_welcome(&self) {
        self.welcomed.lock().add(self.slot());
    }

    /// Counts a refusal, and logs one for each reason and minute.
    pub(crate) fn note_refusal(&self, gateway: &str, reason: &'static str, from: Option<IpAddr>) {
        let slot = self.slot();
        let mut all = self.refused.lock();
        let series = all.entry(reason).or_insert_with(|| Series {
            count: RecentCount::default(),
            latest: Instant::now(),
            addresses: Vec::new(),
            lines: LogThrottle::default(),
        });
        series.count.add(slot);
        series.latest = Instant::now();
        if let Some(address) = from {
            series.note_address(address, slot);
        }
        if !series.lines.is_due() {
            return;
        }

        let refused = series.count.sum(slot);
        let welcomed = self.welcomed();
        let text = "clients are refused; the numbers are those of the last minute";
        if refused > welcomed {
            tracing::warn!(gateway, reason, refused, welcomed, "{text}");
        } else {
            tracing::info!(gateway, reason, refused, welcomed, "{text}");
        }
    }

    /// Clients that were welcomed in the last minute.
    pub(crate) fn welcomed(&self) -> u64 {
        self.welcomed.lock().sum(self.slot())
    }

    /// Recent refusals by their reasons.
    pub(crate) fn refused(&self) -> Vec<RefusedClients> {
        let slot = self.slot();
        let all = self.refused.lock();
        let recent = all
            .iter()
            .filter(|(_, it)| it.latest.elapsed() < REPORTED_FOR);
        recent
            .map(|(reason, series)| RefusedClients {
                reason: (*reason).to_owned(),
                count: series.count.sum(slot),
                age_ms: millis(series.latest.elapsed()),
                addresses: series.recent_addresses(slot),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn counts_cover_a_minute_and_reasons_five() {
        let tally = RefusalTally::default();
        for _ in 0..300 {
            advance(Duration::from_secs(1)).await;
            tally.note_refusal("gw", "signature", Some([10, 0, 0, 1].into()));
            tally.note_welcome();
        }
        assert_eq!((tally.refused()[0].count, tally.welcomed()), (51, 51));
        assert_eq!(tally.refused()[0].addresses, 1);

        advance(Duration::from_secs(60)).await;
        let refused = tally.refused().remove(0);
        assert_eq!((refused.count, refused.age_ms), (0, 60_000));

        advance(REPORTED_FOR).await;
        assert_eq!((tally.refused(), tally.welcomed()), (Vec::new(), 0));
    }
}
