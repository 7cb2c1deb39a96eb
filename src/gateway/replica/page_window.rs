//! Window of the pages that a load asks for ahead, without I/O.
//!
//! Stamps and lookups wait behind the pages on a link. So the window grows only while pages come
//! about as fast as the quickest one, which means that they queue nowhere.

use std::collections::VecDeque;
use std::time::Duration;

use switchboard_wire::pages::{LoadPosition, PageRequest};

/// Smallest window: the node packs one page while the gateway stores the other.
const PAGES_MIN: usize = 2;

/// Largest window, of 16 MiB. It keeps a gateway busy at a round trip of 200 ms.
const PAGES_MAX: usize = 256;

/// Growth for each page that comes in time, which triples the window in a round trip.
const GROWTH: usize = 2;

/// Time in queues that counts as none, beside half of the round trip.
const QUEUE_TIME: Duration = Duration::from_millis(2);

/// Window of one load in one watch. Times are those since the replica began.
#[derive(Debug)]
pub(super) struct PageWindow {
    /// Position for the first request.
    start: Option<LoadPosition>,
    size: usize,
    /// Pages that have not come.
    pending: VecDeque<PendingPage>,
    /// Shortest wait for a page.
    round_trip: Duration,
}

#[derive(Debug)]
struct PendingPage {
    asked_at: Duration,
    /// Number of the pending pages at that time, up to and including this one.
    place: usize,
}

impl PageWindow {
    pub(super) fn new(start: LoadPosition) -> Self {
        Self {
            start: Some(start),
            size: PAGES_MIN,
            pending: VecDeque::new(),
            round_trip: Duration::MAX,
        }
    }

    /// Request that fills the window, unless the window is full.
    pub(super) fn fill(&mut self, now: Duration) -> Option<PageRequest> {
        let pages = self.size.saturating_sub(self.pending.len());
        for place in self.pending.len() + 1..=self.size {
            self.pending.push_back(PendingPage {
                asked_at: now,
                place,
            });
        }

        (pages > 0).then(|| PageRequest {
            start: self.start.take(),
            pages: pages as u32,
        })
    }

    /// Records the arrival of the next page.
    pub(super) fn received(&mut self, now: Duration) {
        let Some(page) = self.pending.pop_front() else {
            return;
        };
        let wait = now.saturating_sub(page.asked_at);
        self.round_trip = self.round_trip.min(wait);

        let allowed = self.round_trip + self.round_trip / 2 + QUEUE_TIME;
        self.size = if wait <= allowed {
            (self.size + GROWTH).min(PAGES_MAX)
        } else {
            // This many pages would have come in time.
            let timely = page.place as f64 * allowed.div_duration_f64(wait);
            (timely as usize).clamp(PAGES_MIN, self.size)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Loads pages over a link that needs `each_ms` for one. Returns the whole time, and the
    /// longest wait for a page, in ms.
    fn load(pages: usize, round_trip_ms: u64, each_ms: u64) -> (u64, u64) {
        let mut window = PageWindow::new(LoadPosition::Connections(None));
        let mut asked = VecDeque::new();
        let mut now_ms = 0;
        let mut longest_ms = 0;

        for _ in 0..pages {
            if let Some(request) = window.fill(Duration::from_millis(now_ms)) {
                asked.extend(std::iter::repeat_n(now_ms, request.pages as usize));
            }

            let asked_ms = asked.pop_front().unwrap();
            now_ms = now_ms.max(asked_ms + round_trip_ms) + each_ms;
            longest_ms = longest_ms.max(now_ms - asked_ms);
            window.received(Duration::from_millis(now_ms));
        }
        (now_ms, longest_ms)
    }

    #[test]
    fn a_distant_load_waits_few_round_trips_at_any_size() {
        for pages in [300, 15_000] {
            let (took_ms, _) = load(pages, 100, 1);
            assert!(took_ms <= pages as u64 + 6 * 100, "{pages}: {took_ms}");
        }
    }

    #[test]
    fn a_stamp_never_waits_behind_a_long_queue() {
        for (round_trip_ms, each_ms) in [(0, 1), (100, 1), (100, 50), (1, 50)] {
            let (_, longest_ms) = load(15_000, round_trip_ms, each_ms);
            let limit_ms = 5 * (round_trip_ms + each_ms) + 8;
            assert!(
                longest_ms <= limit_ms,
                "{round_trip_ms}, {each_ms}: {longest_ms}"
            );
        }
    }
}
