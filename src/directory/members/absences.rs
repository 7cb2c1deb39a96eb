//! Absences: members without a session, in the order in which their graces end.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::table::Rank;
use crate::ids::Revision;

/// Estimated memory of an absence with its name, in bytes.
const ABSENCE_BYTES: usize = 192;

/// Length and start of a grace. The order of the fields is that of the queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Absence {
    pub(super) grace_ms: u32,
    pub(super) since: Revision,
}

/// Absences of one app with equal graces. They expire in the order in which they began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbsenceQueue {
    /// Id of the app; empty for the default app.
    pub app: Arc<str>,
    /// Grace with which the absences began, in ms.
    pub grace_ms: u32,
    /// Time that each absence lasts, in ms: its grace, but at most the longest one in the present
    /// rules of the app. So it is 0 after the removal of the app or its last rule.
    pub wait_ms: u32,
    /// Revision at which the oldest absence began.
    pub oldest: Revision,
}

/// Absence with the name of its member.
type QueueEntry = (Absence, Arc<str>);

/// Absences of all apps that have some. Names have the user first. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Absences {
    by_app: OrdMap<Arc<str>, AppAbsences>,
    /// Start of the absence that was added last. It only wakes the leader, and is in no snapshot.
    pub(super) latest: Option<Revision>,
}

#[derive(Debug, Clone, Default)]
struct AppAbsences {
    by_name: OrdMap<Arc<str>, (Absence, Rank)>,
    queues: OrdSet<QueueEntry>,
}

impl AppAbsences {
    /// Entries in order, from the first one with at least this grace.
    fn entries(&self, grace_ms: u32) -> impl Iterator<Item = &QueueEntry> {
        let first: QueueEntry = (Absence { grace_ms, since: 0 }, Arc::default());
        self.queues.range(first..)
    }

    fn heads(&self) -> impl Iterator<Item = Absence> {
        let head = move |grace_ms: u32| self.entries(grace_ms).next().map(|entry| entry.0);
        std::iter::successors(head(0), move |former| head(former.grace_ms + 1))
    }
}

impl Absences {
    /// Adds the absence of a member that has none.
    pub(super) fn begin(&mut self, app: &str, name: &str, absence: Absence, rank: Rank) {
        let name: Arc<str> = name.into();
        let of_app = self.by_app.entry(app.into()).or_default();

        of_app.queues.insert((absence, Arc::clone(&name)));
        of_app.by_name.insert(name, (absence, rank));
        self.latest = Some(absence.since);
    }

    /// Removes the absence of a member. Returns its rank, if it was absent.
    pub(super) fn end(&mut self, app: &str, name: &str) -> Option<Rank> {
        let of_app = self.by_app.get_mut(app)?;
        let (name, (absence, rank)) = of_app.by_name.remove_with_key(name)?;

        of_app.queues.remove(&(absence, name));
        if of_app.by_name.is_empty() {
            self.by_app.remove(app);
        }
        Some(rank)
    }

    /// Rank of an absent member.
    pub(super) fn rank(&self, app: &str, name: &str) -> Option<Rank> {
        Some(self.by_app.get(app)?.by_name.get(name)?.1)
    }

    /// Oldest absence of each queue, with its app.
    pub(super) fn heads(&self) -> impl Iterator<Item = (&Arc<str>, Absence)> {
        self.by_app
            .iter()
            .flat_map(|(app, of_app)| of_app.heads().map(move |head| (app, head)))
    }

    /// Names in a queue whose absence began up to a revision, the oldest first.
    pub(super) fn due(
        &self,
        app: &str,
        grace_ms: u32,
        up_to: Revision,
    ) -> impl Iterator<Item = &str> {
        let of_app = self.by_app.get(app).into_iter();
        of_app
            .flat_map(move |of_app| of_app.entries(grace_ms))
            .take_while(move |(absence, _)| absence.grace_ms == grace_ms && absence.since <= up_to)
            .map(|(_, name)| &**name)
    }

    /// Names of an app in order, from `first` on.
    pub(super) fn names(&self, app: &str, first: &str) -> impl Iterator<Item = &str> {
        let first: Arc<str> = first.into();
        let of_app = self.by_app.get(app).into_iter();
        of_app
            .flat_map(move |of_app| of_app.by_name.range(Arc::clone(&first)..))
            .map(|(name, _)| &**name)
    }

    /// App and name of each absence, in this order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str, Absence, Rank)> {
        self.by_app.iter().flat_map(|(app, of_app)| {
            let all = of_app.by_name.iter();
            all.map(move |(name, (absence, rank))| (&**app, &**name, *absence, *rank))
        })
    }

    /// Last app and name in the order of [`Self::iter`].
    pub(super) fn last(&self) -> Option<(&str, &str)> {
        let (app, of_app) = self.by_app.get_max()?;
        let (name, _) = of_app.by_name.get_max()?;
        Some((&**app, &**name))
    }

    /// Estimated memory, in bytes.
    pub(super) fn state_bytes(&self) -> usize {
        let counts = self.by_app.values().map(|of_app| of_app.by_name.len());
        counts.sum::<usize>() * ABSENCE_BYTES
    }

    /// Checks that each absence is in its queue.
    pub(super) fn check(&self) -> Result<(), String> {
        for (app, AppAbsences { by_name, queues }) in &self.by_app {
            let is_known = |(absence, name): &QueueEntry| {
                by_name.get(name).is_some_and(|(known, _)| known == absence)
            };
            if queues.is_empty() || queues.len() != by_name.len() || !queues.iter().all(is_known) {
                return Err(format!(
                    "the absences of app {app:?} differ from their queues"
                ));
            }
        }
        Ok(())
    }
}
