//! Gap before the retained changes, which a loaded snapshot leaves, and the segments that fill it.

use std::sync::Arc;

use switchboard_directory::Revision;

use super::{RetainedChange, Retention, WatchHub};
use crate::changes::segment::Segment;
use crate::changes::user_index::{EventIndex, IndexKey};

/// Estimated memory of the changes in a segment. The last change may exceed it.
const SEGMENT_BYTES: usize = 4 << 20;

/// Changes that a hub lacks although it has room for them. Segments fill it from its end.
#[derive(Debug)]
pub(crate) struct Gap {
    /// Floor of the hub.
    end: Revision,
    /// Remaining room; `None` once the segments exceed it.
    room: Option<Retention>,
    /// Adjacent segments, the newest first.
    segments: Vec<Segment>,
}

/// Index of the changes that have filled a gap, because an index only grows at its end.
#[derive(Debug, Clone)]
pub(super) struct GapIndex {
    pub(super) until: Revision,
    pub(super) by_user: Arc<EventIndex>,
}

impl Gap {
    /// Latest revision that is still wanted, if any.
    pub(crate) fn wanted(&self) -> Option<Revision> {
        self.room.and(Some(self.start())).filter(|start| *start > 0)
    }

    /// Adds the segment that ends with the wanted revision.
    pub(crate) fn add(&mut self, segment: Segment) {
        assert_eq!(segment.until, self.start(), "segments are adjacent");

        for change in &segment.changes {
            self.room = self
                .room
                .and_then(|room| room.less(change.len(), change.bytes()));
        }
        self.segments.push(segment);
    }

    fn start(&self) -> Revision {
        self.segments.last().map_or(self.end, |oldest| oldest.after)
    }
}

impl Retention {
    fn less(self, events: usize, bytes: usize) -> Option<Self> {
        Some(Self {
            events: self.events.checked_sub(events)?,
            bytes: self.bytes.checked_sub(bytes)?,
        })
    }
}

impl WatchHub {
    /// Current gap, which may want nothing.
    pub(crate) fn gap(&self) -> Gap {
        let held = self.held();
        let room = self.retention.less(held.events, held.bytes);
        Gap {
            end: held.floor,
            room: room.filter(|_| !held.is_full),
            segments: Vec::new(),
        }
    }

    /// Retains the segments of a gap, unless the floor has moved since. Blocks.
    pub(crate) fn fill(&self, gap: Gap) {
        if gap.segments.is_empty() {
            return;
        }

        let start = gap.start();
        let index = GapIndex {
            until: gap.end,
            by_user: Arc::new(index_of(&gap.segments, self.key)),
        };

        let mut changes = Vec::new();
        let mut app_starts = Vec::new();
        for segment in gap.segments.into_iter().rev() {
            changes.extend(segment.changes.into_iter().map(|change| RetainedChange {
                bytes: change.bytes(),
                change,
            }));
            app_starts.extend(segment.app_starts);
        }
        let events: usize = changes.iter().map(|kept| kept.change.len()).sum();

        let mut held = self.held();
        if held.floor != gap.end {
            return;
        }

        held.floor = start;
        held.events += events;
        held.gap_indexes.push(index);
        for kept in changes.into_iter().rev() {
            held.bytes += kept.bytes;
            held.changes.push_front(kept);
        }
        for (app, start) in app_starts {
            let latest = held.app_starts.entry(app).or_default();
            *latest = start.max(*latest);
        }
        self.shrink(&mut held);
    }

    /// Segment that ends with the applied revision `until`, and begins at `after` or later. `None`
    /// if nothing of this range is retained.
    pub(crate) fn segment(&self, after: Revision, until: Revision) -> Option<Segment> {
        let held = self.held();
        let mut after = after.max(held.floor);
        if after >= until {
            return None;
        }

        let up_to = |revision| {
            held.changes
                .partition_point(|kept| kept.change.revision <= revision)
        };
        let mut changes = Vec::new();
        let mut bytes = 0;
        for kept in held.changes.range(up_to(after)..up_to(until)).rev() {
            if bytes >= SEGMENT_BYTES {
                after = kept.change.revision;
                break;
            }
            bytes += kept.bytes;
            changes.push(Arc::clone(&kept.change));
        }
        changes.reverse();

        let mut app_starts = held.app_starts.clone();
        app_starts.retain(|_, start| (after + 1..=until).contains(start));
        Some(Segment {
            after,
            until,
            app_starts,
            changes,
            tags: Vec::new(),
        })
    }

    /// Whether the changes before the latest snapshot are still being sought. Until then, a change
    /// below the floor is not known to be lost.
    pub(crate) fn awaits_backfill(&self) -> bool {
        self.backfill.borrow().is_some()
    }

    /// The floor, unless a backfill may lower it.
    pub(crate) fn final_floor(&self) -> Option<Revision> {
        let held = self.held();
        (!self.awaits_backfill()).then_some(held.floor)
    }

    /// Waits until a backfill is needed, and returns the revision of its snapshot.
    pub(crate) async fn backfill_needed(&self) -> Revision {
        let mut backfill = self.backfill.subscribe();
        let needed = backfill.wait_for(Option::is_some).await;
        needed
            .ok()
            .and_then(|snapshot| *snapshot)
            .expect("the sender lives as long as this hub")
    }

    /// Ends the backfill for a snapshot, unless a later snapshot needs another one.
    pub(crate) fn end_backfill(&self, snapshot: Revision) {
        let _held = self.held();
        self.backfill
            .send_if_modified(|needed| needed.take_if(|needed| *needed == snapshot).is_some());
    }

    /// Waits until no backfill is needed.
    pub(crate) async fn backfilled(&self) {
        // The sender lives as long as this hub.
        let _ = self.backfill.subscribe().wait_for(Option::is_none).await;
    }
}

/// Indexes the segments of a gap, whose ends of sessions are listed.
fn index_of(segments: &[Segment], key: IndexKey) -> EventIndex {
    let changes = segments.iter().flat_map(|segment| &segment.changes);
    let mut index = EventIndex::new(changes.map(|change| change.steps()).sum(), key);

    for segment in segments.iter().rev() {
        for (n, change) in segment.changes.iter().enumerate() {
            match segment.tags.get(n) {
                Some(tags) => index.add_tags(change.first_place(), tags.iter().copied()),
                None => change.index_events(&change.events(), &mut index),
            }
            for end in &change.ends {
                change.index_rows(end.event, 0..end.expected(), &mut index);
            }
        }
    }
    index
}
