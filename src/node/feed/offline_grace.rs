//! Grace for offline users: `user.offline` waits for as long as the reader asked, in case the user
//! returns.
//!
//! A user who returns in time is not reported at all. Waiting lines keep the order of their
//! changes. So the progress of a reader has two parts: its place in the feed, and the first absence
//! that is not reported yet. A mark with both parts resumes exactly.
//!
//! A watch ends a grace by its own clock, and its mark records that. The next leader of a webhook
//! learns nothing from a deposed one, so there only the time of a later log entry ends a grace.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use switchboard_runtime::clock::millis;
use tokio::time::Instant;

#[cfg(test)]
use super::tests::wall_ms;
use switchboard_directory::{FeedPlace, Revision};
#[cfg(not(test))]
use switchboard_runtime::clock::wall_ms;
use switchboard_runtime::random::Hashing;

/// Maximum absences that wait for one reader, which take some megabytes. Beyond that, the first one
/// is reported early.
const WAITING_MAX: usize = 32_768;

/// Absences whose `user.offline` line waits for one reader.
#[derive(Debug)]
pub(super) struct Absences {
    grace: Duration,
    /// Absences by the place of their change.
    waiting: BTreeMap<FeedPlace, Absence>,
    places: HashMap<Arc<str>, FeedPlace, Hashing>,
}

/// Absence of a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Absence {
    pub(super) user: Arc<str>,
    /// Time at which the user left, by the wall clock of the log.
    pub(super) at_ms: u64,
    /// Last revision in which a return is not reported. Later, the reader may know of the absence.
    hidden_until: Revision,
    due: Instant,
}

impl Absences {
    pub(super) fn new(grace: Duration) -> Self {
        Self {
            grace,
            waiting: BTreeMap::new(),
            places: HashMap::default(),
        }
    }

    /// Whether `user.offline` lines wait at all.
    pub(super) fn is_active(&self) -> bool {
        !self.grace.is_zero()
    }

    /// Begins the absence of a user.
    pub(super) fn begin(
        &mut self,
        place: FeedPlace,
        user: Arc<str>,
        at_ms: u64,
        hidden_until: Revision,
    ) {
        let passed = Duration::from_millis(wall_ms().saturating_sub(at_ms));
        let due = Instant::now() + self.grace.saturating_sub(passed);

        self.places.insert(Arc::clone(&user), place);
        self.waiting.insert(
            place,
            Absence {
                user,
                at_ms,
                hidden_until,
                due,
            },
        );
    }

    /// Ends the absence of a user. Returns whether the return need not be reported.
    pub(super) fn end(&mut self, user: &str, revision: Revision) -> bool {
        let absence = self
            .places
            .remove(user)
            .and_then(|place| self.waiting.remove(&place));
        absence.is_some_and(|absence| revision <= absence.hidden_until)
    }

    /// Takes the first absence, if it outlasted the grace before a change at `at_ms`. A clock that
    /// has gone back by a grace ends it, too.
    pub(super) fn over_before(&mut self, at_ms: u64) -> Option<(FeedPlace, Absence)> {
        let grace_ms = millis(self.grace);
        self.take_if(|absence| absence.at_ms.abs_diff(at_ms) >= grace_ms)
    }

    /// Takes the first absence, if it has outlasted the grace by now. Everything that happened must
    /// have been read.
    pub(super) fn over(&mut self) -> Option<(FeedPlace, Absence)> {
        let now = Instant::now();
        self.take_if(|absence| absence.due <= now)
    }

    fn take_if(&mut self, is_over: impl Fn(&Absence) -> bool) -> Option<(FeedPlace, Absence)> {
        let is_full = self.waiting.len() > WAITING_MAX;
        let first = self.waiting.first_entry()?;
        if !is_full && !is_over(first.get()) {
            return None;
        }

        let (place, absence) = first.remove_entry();
        self.places.remove(&absence.user);
        Some((place, absence))
    }

    /// Time at which the first absence outlasts the grace.
    pub(super) fn due(&self) -> Option<Instant> {
        self.waiting
            .first_key_value()
            .map(|(_, absence)| absence.due)
    }

    /// Place of the first absence.
    pub(super) fn first(&self) -> Option<FeedPlace> {
        self.waiting.first_key_value().map(|(place, _)| *place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(30);

    fn place(revision: u64) -> FeedPlace {
        FeedPlace { revision, n: 1 }
    }

    #[tokio::test(start_paused = true)]
    async fn who_is_back_in_time_was_never_away() {
        let mut absences = Absences::new(GRACE);
        let now_ms = wall_ms();
        absences.begin(place(1), "ann".into(), now_ms, Revision::MAX);
        absences.begin(place(2), "bob".into(), now_ms, Revision::MAX);
        absences.begin(place(3), "cat".into(), now_ms, 3);
        assert!(absences.end("ann", 4) && !absences.end("ann", 4) && !absences.end("dan", 4));
        assert!(
            !absences.end("cat", 4),
            "the reader may believe that cat is away"
        );
        assert_eq!((absences.first(), absences.over()), (Some(place(2)), None));
        assert_eq!(absences.over_before(now_ms + 29_999), None);
        tokio::time::advance(GRACE).await;
        assert_eq!(
            absences
                .over()
                .map(|(place, absence)| (place, absence.user)),
            Some((place(2), "bob".into()))
        );
        assert_eq!((absences.first(), absences.due()), (None, None));
        assert!(!absences.end("bob", 4), "that was told");
    }

    #[tokio::test(start_paused = true)]
    async fn what_waits_is_bounded() {
        let mut absences = Absences::new(GRACE);
        let now_ms = wall_ms();
        for revision in 0..=WAITING_MAX as u64 {
            assert_eq!(absences.over_before(now_ms), None);
            absences.begin(
                place(revision),
                format!("u-{revision}").into(),
                now_ms,
                Revision::MAX,
            );
        }
        assert_eq!(
            absences.over_before(now_ms).map(|(place, _)| place),
            Some(place(0))
        );
        assert_eq!(
            (absences.over_before(now_ms), absences.places.len()),
            (None, WAITING_MAX)
        );
    }
}
