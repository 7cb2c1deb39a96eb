//! Index of the retained changes by user, so that neither a history nor a user's last-seen time
//! needs a scan of all changes.
//!
//! The index is a hash table whose chains run through a queue with one step for each event. Every
//! step points to the previous one of its bucket, so dropping the oldest steps needs no lookup.
//! Steps hold no names, but 63 bits of a hash with a random key.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};

use switchboard_directory::Revision;
use switchboard_runtime::random;

/// Memory of one event in the index: its step, and its share of the buckets.
pub(super) const STEP_BYTES: usize = size_of::<Step>() + size_of::<u64>() / EVENTS_PER_BUCKET;

/// Memory of one change in the index, besides its events.
pub(super) const RUN_BYTES: usize = size_of::<Run>();

const EVENTS_PER_BUCKET: usize = 4;
const BUCKETS_MAX: usize = 1 << 24;

/// Bit of a tag that marks the close of a connection.
const CLOSE: u64 = 1 << 63;

/// Position of an event among the retained changes, with the same order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventPlace {
    pub(crate) revision: Revision,
    /// Position among the events of the revision.
    pub(crate) event: u32,
    /// For the end of a session, position among the connections that it closed.
    pub(crate) row: Option<u32>,
}

/// Facts of an event about a user, as far as the index needs them.
#[derive(Debug, Clone, Copy)]
pub(super) struct UserEvent<'a> {
    pub(super) user: &'a str,
    /// Whether the event closes a connection.
    pub(super) is_close: bool,
}

/// Random key of the hashes in the indexes of one hub.
#[derive(Debug, Clone, Copy)]
pub(super) struct IndexKey(u64);

/// Form of an event in an index: the hash of its user and [`CLOSE`], or 0 without a user.
pub(crate) type Tag = u64;

impl IndexKey {
    pub(super) fn random() -> Self {
        Self(random::number())
    }

    pub(super) fn tag(self, event: Option<UserEvent<'_>>) -> Tag {
        match event {
            Some(event) if event.is_close => self.hash(event.user) | CLOSE,
            Some(event) => self.hash(event.user),
            None => 0,
        }
    }

    fn hash(self, user: &str) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher.write(user.as_bytes());
        hasher.finish() & !CLOSE
    }
}

/// Index of events by user. Steps are numbered from 1.
#[derive(Debug)]
pub(super) struct EventIndex {
    key: IndexKey,
    /// Number of the latest step of each bucket.
    buckets: Vec<u64>,
    steps: VecDeque<Step>,
    runs: VecDeque<Run>,
    /// Number of the oldest step.
    first: u64,
}

#[derive(Debug, Clone, Copy)]
#[repr(C, packed(4))]
struct Step {
    tag: Tag,
    /// Distance to the previous step of the bucket, which may be gone. No index holds `u32::MAX`
    /// steps.
    back: u32,
}

/// Consecutive steps for consecutive events or rows.
#[derive(Debug)]
struct Run {
    /// Number and place of the first step.
    number: u64,
    place: EventPlace,
}

/// Search for the events of one user, from the latest to the oldest.
#[derive(Debug)]
pub(super) struct Walk {
    hash: u64,
    next: u64,
}

impl EventIndex {
    /// Creates an index for about this many events.
    pub(super) fn new(events: usize, key: IndexKey) -> Self {
        let buckets = (events / EVENTS_PER_BUCKET).clamp(1, BUCKETS_MAX);
        Self {
            key,
            buckets: vec![0; buckets.next_power_of_two()],
            steps: VecDeque::new(),
            runs: VecDeque::new(),
            first: 1,
        }
    }

    /// Adds consecutive events or rows from `place` on, with `None` for those without a user.
    /// Events come in order; rows come when they are listed.
    pub(super) fn add<'a>(
        &mut self,
        place: EventPlace,
        events: impl Iterator<Item = Option<UserEvent<'a>>>,
    ) {
        let key = self.key;
        self.add_tags(place, events.map(|event| key.tag(event)));
    }

    /// Like [`Self::add`], with tags of the same key.
    pub(super) fn add_tags(&mut self, place: EventPlace, tags: impl Iterator<Item = Tag>) {
        let number = self.first + self.steps.len() as u64;
        self.runs.push_back(Run { number, place });

        let from = self.steps.len();
        for tag in tags {
            self.steps.push_back(Step {
                tag,
                back: u32::MAX,
            });
        }

        // In a loop of their own, the reads of the buckets do not wait for each other.
        let mask = self.buckets.len() - 1;
        let added = (number..).zip(self.steps.range_mut(from..));
        for (number, step) in added.filter(|(_, step)| step.tag != 0) {
            let before = std::mem::replace(&mut self.buckets[step.tag as usize & mask], number);
            step.back = u32::try_from(number - before).unwrap_or(u32::MAX);
        }
    }

    /// Removes the oldest steps up to revision `floor`.
    pub(super) fn trim(&mut self, floor: Revision) {
        while let Some(run) = self.runs.front()
            && run.place.revision <= floor
        {
            self.runs.pop_front();
        }

        let count = self
            .runs
            .front()
            .map_or(self.steps.len(), |run| (run.number - self.first) as usize);
        self.steps.drain(..count);
        self.first += count as u64;
    }

    /// Revision of the latest recorded close of a user's connection.
    pub(super) fn closed(&self, user: &str) -> Option<Revision> {
        let mut walk = self.begin_walk(user);
        let mut latest = None;
        while let Some((number, tag)) = self.step(&mut walk) {
            if tag == walk.hash | CLOSE {
                let place = self.place(number);
                latest = latest.max(Some(place.revision));
                // A row may have come after later events.
                if place.row.is_none() {
                    break;
                }
            }
        }
        latest
    }

    pub(super) fn begin_walk(&self, user: &str) -> Walk {
        let hash = self.key.hash(user);
        Walk {
            hash,
            next: self.buckets[hash as usize & (self.buckets.len() - 1)],
        }
    }

    /// Collects the places among the next `limit` steps. Returns whether there may be more.
    pub(super) fn walk(&self, walk: &mut Walk, limit: usize, places: &mut Vec<EventPlace>) -> bool {
        for _ in 0..limit {
            let Some((number, tag)) = self.step(walk) else {
                return false;
            };
            if tag & !CLOSE == walk.hash {
                places.push(self.place(number));
            }
        }
        true
    }

    /// Number and tag of the next step of a bucket.
    fn step(&self, walk: &mut Walk) -> Option<(u64, u64)> {
        // A chain ends where it points to a step that was trimmed.
        let index = usize::try_from(walk.next.checked_sub(self.first)?).ok()?;
        let step = self.steps.get(index)?;

        let number = walk.next;
        walk.next = number.saturating_sub(step.back.into());
        Some((number, step.tag))
    }

    fn place(&self, number: u64) -> EventPlace {
        let Run {
            number: first,
            place,
        } = self.runs[self.runs.partition_point(|run| run.number <= number) - 1];
        let offset = (number - first) as u32;

        match place.row {
            Some(row) => EventPlace {
                row: Some(row + offset),
                ..place
            },
            None => EventPlace {
                event: place.event + offset,
                ..place
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(user: &str, is_close: bool) -> Option<UserEvent<'_>> {
        Some(UserEvent { user, is_close })
    }

    fn revisions(by_user: &EventIndex, user: &str) -> Vec<Revision> {
        let mut walk = by_user.begin_walk(user);
        let mut places = Vec::new();
        while by_user.walk(&mut walk, 2, &mut places) {}
        places.iter().map(|place| place.revision).collect()
    }

    #[test]
    fn every_user_has_a_trail_of_what_is_retained() {
        // All users share one bucket.
        let mut by_user = EventIndex::new(1, IndexKey::random());
        for revision in 1..=9 {
            let user = if revision % 3 == 0 { "b" } else { "a" };
            let events = [None, event(user, revision % 4 == 0)];
            by_user.add(
                EventPlace {
                    revision,
                    event: 0,
                    row: None,
                },
                events.into_iter(),
            );
        }
        assert_eq!(revisions(&by_user, "a"), [8, 7, 5, 4, 2, 1]);
        assert_eq!(revisions(&by_user, "b"), [9, 6, 3]);
        assert_eq!(
            (
                by_user.closed("a"),
                by_user.closed("b"),
                by_user.closed("c")
            ),
            (Some(8), None, None)
        );
        // Connections that are listed late are older than the changes before them.
        by_user.add(
            EventPlace {
                revision: 5,
                event: 0,
                row: Some(3),
            },
            [event("b", true), event("a", true)].into_iter(),
        );
        assert_eq!(
            (by_user.closed("a"), by_user.closed("b")),
            (Some(8), Some(5))
        );
        let mut places = Vec::new();
        by_user.walk(&mut by_user.begin_walk("a"), 4, &mut places);
        let expected = [(5, 0, Some(4)), (8, 1, None)].map(|(revision, event, row)| EventPlace {
            revision,
            event,
            row,
        });
        assert_eq!(places, expected);

        by_user.trim(6);
        assert_eq!(
            (revisions(&by_user, "a"), revisions(&by_user, "b")),
            (vec![5, 8, 7], vec![5, 9])
        );
        by_user.trim(9);
        assert!(
            by_user.runs.is_empty()
                && by_user.steps.is_empty()
                && revisions(&by_user, "a").is_empty()
        );
    }
}
