//! Bounded list of the latest ends of servers. Recent ends that find no room remain as counts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use switchboard_directory::Epoch;
use switchboard_wire::http::ServerEndCause;
use switchboard_wire::server_ends::{OmittedEnds, ServerEnd, ServerEnds};

/// Age up to which an end is recent. Kubernetes pauses for up to 5 minutes in a crash loop.
const WINDOW_MS: u64 = 600_000;

/// Maximum ends in the list: four deploys of 1,000 servers, and less than half of a frame.
const ENDS_MAX: usize = 4096;

/// Length of a period whose counts leave the window together.
const PERIOD_MS: u64 = 10_000;

/// Numbers of ends, by app and cause.
type Counts = BTreeMap<(Option<Arc<str>>, ServerEndCause), u64>;

/// Latest ends of servers. Times are in ms since 1970, so a replayed end has its true age.
#[derive(Debug, Default)]
pub(super) struct RecentEnds {
    /// Ends with their times, the oldest first.
    ends: VecDeque<(u64, ServerEnd)>,
    /// Epochs of `ends`.
    epochs: BTreeSet<Epoch>,
    /// Ends that have left the list, by the start of their period.
    omitted: BTreeMap<u64, Counts>,
}

impl RecentEnds {
    pub(super) fn add(&mut self, end: ServerEnd, at_ms: u64) {
        if self.ends.len() == ENDS_MAX
            && let Some((oldest_ms, oldest)) = self.ends.pop_front()
        {
            self.epochs.remove(&oldest.epoch);
            let period = oldest_ms - oldest_ms % PERIOD_MS;
            let counts = self.omitted.entry(period).or_default();
            *counts.entry((oldest.app, oldest.cause)).or_default() += 1;
        }

        self.omitted
            .retain(|period, _| period.abs_diff(at_ms) <= WINDOW_MS);
        self.epochs.insert(end.epoch);
        self.ends.push_back((at_ms, end));
    }

    pub(super) fn contains(&self, epoch: Epoch) -> bool {
        self.epochs.contains(&epoch)
    }

    pub(super) fn forget_app(&mut self, id: &str) {
        self.ends.retain(|(_, end)| end.app.as_deref() != Some(id));
        self.epochs = self.ends.iter().map(|(_, end)| end.epoch).collect();
        for counts in self.omitted.values_mut() {
            counts.retain(|(app, _), _| app.as_deref() != Some(id));
        }
    }

    /// Recent ends, and that of `epoch` at any age.
    pub(super) fn list(&self, epoch: Option<Epoch>, now_ms: u64) -> ServerEnds {
        let since_ms = now_ms.saturating_sub(WINDOW_MS);
        let newest_first = self.ends.iter().rev();
        let ends = newest_first
            .filter(|(at_ms, end)| *at_ms >= since_ms || Some(end.epoch) == epoch)
            .map(|(at_ms, end)| ServerEnd {
                age_ms: now_ms.saturating_sub(*at_ms),
                ..end.clone()
            });

        ServerEnds {
            window_ms: WINDOW_MS,
            ends: ends.collect(),
            omitted: self.omitted_since(since_ms),
        }
    }

    fn omitted_since(&self, since_ms: u64) -> Vec<OmittedEnds> {
        let mut sums = Counts::new();
        for (kind, count) in self
            .omitted
            .range(since_ms..)
            .flat_map(|(_, counts)| counts)
        {
            *sums.entry(kind.clone()).or_default() += count;
        }

        sums.into_iter()
            .map(|((app, cause), count)| OmittedEnds { app, cause, count })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// List after one crash every 100 ms for an hour. The epoch of a crash is its time.
    fn crash_loop() -> RecentEnds {
        let mut recent = RecentEnds::default();
        for at_ms in (0..3_600_000).step_by(100) {
            let end = ServerEnd {
                epoch: at_ms,
                name: "shop:chat".into(),
                app: Some("shop".into()),
                carrier: "gw-1".into(),
                cause: ServerEndCause::Crashed,
                connections: 1,
                age_ms: 0,
            };
            recent.add(end, at_ms);
        }
        recent
    }

    #[test]
    fn a_long_crash_loop_is_counted_in_bounded_memory() {
        let recent = crash_loop();
        let list = recent.list(None, 3_600_000);

        assert_eq!(list.ends.len(), ENDS_MAX);
        assert_eq!(list.ends[0].age_ms, 100);
        assert_eq!(list.omitted[0].count, 6000 - ENDS_MAX as u64);
        assert!(recent.omitted.len() as u64 <= WINDOW_MS / PERIOD_MS);
    }

    #[test]
    fn an_old_end_is_listed_only_by_its_epoch() {
        let list = crash_loop().list(Some(3_500_000), 7_000_000);

        assert_eq!(list.ends.len(), 1);
        assert_eq!(list.ends[0].age_ms, 3_500_000);
        assert_eq!(list.omitted, []);
    }

    #[test]
    fn a_new_app_has_no_ends_of_a_removed_one() {
        let mut recent = crash_loop();
        recent.forget_app("shop");

        let list = recent.list(None, 3_600_000);
        assert!(list.ends.is_empty() && list.omitted.is_empty());
    }
}
