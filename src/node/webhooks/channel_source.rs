//! Order in which the changes of an app's channels are posted.
//!
//! A departure waits, and an arrival within that time cancels it. Later changes of its channel wait
//! behind it. No arrival cancels a departure that a former leader has seen: that leader may have
//! posted it by its own clock, and the receiver would then miss the return.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use switchboard_directory::{ChannelChange, FeedPlace, Movement, Revision};

/// Time in which a client can come back without causing a webhook, in ms.
const RETURN_MS: u64 = 3000;

/// Channel or member that a change concerns.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    channel: Arc<str>,
    user: Option<Arc<str>>,
}

impl Subject {
    fn of(change: &ChannelChange) -> Self {
        Self {
            channel: Arc::clone(&change.channel),
            user: change.user.clone(),
        }
    }
}

/// Change that waits: a departure, or a later change of its channel.
#[derive(Debug)]
struct HeldChange {
    place: FeedPlace,
    channel: Arc<str>,
    /// End of its own wait, in ms since 1970; 0 if it only waits behind a departure.
    until_ms: u64,
}

/// Changes that were read and not returned yet.
#[derive(Debug, Default)]
pub(super) struct ChannelSource {
    changes: BTreeMap<FeedPlace, ChannelChange>,
    held: VecDeque<HeldChange>,
    /// Last place of each channel among these.
    held_channels: BTreeMap<Arc<str>, FeedPlace>,
    departures: BTreeMap<Subject, FeedPlace>,
    due: VecDeque<FeedPlace>,
    /// Revision up to which a former leader may have read the changes.
    inherited: Revision,
}

impl ChannelSource {
    pub(super) fn new(inherited: Revision) -> Self {
        Self {
            inherited,
            ..Self::default()
        }
    }

    /// Adds the next change of the log.
    pub(super) fn add(&mut self, place: FeedPlace, at_ms: u64, change: ChannelChange) {
        // Waits that ended before this change come first, so that it can't cancel them.
        self.release(at_ms);

        let channel = Arc::clone(&change.channel);
        let subject = Subject::of(&change);
        let is_departure = change.movement == Movement::Departure;
        if is_departure {
            self.departures.insert(subject, place);
        } else if let Some(departure) = self.departures.remove(&subject)
            && departure.revision > self.inherited
        {
            // The client is back in time, so neither change is posted.
            self.changes.remove(&departure);
            return;
        }

        self.changes.insert(place, change);
        if is_departure || self.held_channels.contains_key(&channel) {
            self.held.push_back(HeldChange {
                place,
                channel: Arc::clone(&channel),
                until_ms: if is_departure { at_ms + RETURN_MS } else { 0 },
            });
            self.held_channels.insert(channel, place);
        } else {
            self.due.push_back(place);
        }
    }

    /// Ends the waits up to a time before which all changes were added.
    pub(super) fn release(&mut self, now_ms: u64) {
        // A cancelled departure is no longer among the changes, and holds nothing back.
        let is_over = |held: &mut HeldChange| {
            held.until_ms <= now_ms || !self.changes.contains_key(&held.place)
        };

        while let Some(HeldChange { place, channel, .. }) = self.held.pop_front_if(is_over) {
            if self.held_channels.get(&channel) == Some(&place) {
                self.held_channels.remove(&channel);
            }

            if let Some(change) = self.changes.get(&place) {
                let subject = Subject::of(change);
                if self.departures.get(&subject) == Some(&place) {
                    self.departures.remove(&subject);
                }
                self.due.push_back(place);
            }
        }
    }

    /// Takes the next change that is due.
    pub(super) fn take(&mut self) -> Option<(FeedPlace, ChannelChange)> {
        self.changes.remove_entry(&self.due.pop_front()?)
    }

    /// Lowest place that was not taken.
    pub(super) fn first(&self) -> Option<FeedPlace> {
        self.changes.keys().next().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_return_is_posted_if_a_former_leader_has_seen_the_departure() {
        let mut source = ChannelSource::new(1);
        for (revision, movement) in (1..).zip([Movement::Departure, Movement::Arrival]) {
            let change = ChannelChange {
                app: "app".into(),
                channel: "a".into(),
                user: Some("ann".into()),
                movement,
            };
            source.add(FeedPlace { revision, n: 0 }, 100 * revision, change);
        }

        source.release(3100);
        let taken = std::iter::from_fn(|| source.take()).map(|(_, change)| change.movement);
        assert!(taken.eq([Movement::Departure, Movement::Arrival]));
    }

    #[test]
    fn a_departure_waits_with_its_channel_and_a_return_cancels_it() {
        use Movement::{Arrival, Departure};
        let mut source = ChannelSource::default();
        let changes = [
            ("a", "ann", Departure),
            ("a", "bob", Arrival),
            ("b", "ann", Arrival),
            ("b", "cat", Departure),
        ];
        for (revision, (channel, user, movement)) in
            (1..).zip(changes.into_iter().chain([("b", "cat", Arrival)]))
        {
            let change = ChannelChange {
                app: "app".into(),
                channel: channel.into(),
                user: Some(user.into()),
                movement,
            };
            source.add(FeedPlace { revision, n: 0 }, 100 * revision, change);
        }
        let mut taken = |now_ms| {
            source.release(now_ms);
            let taken: Vec<u64> = std::iter::from_fn(|| source.take())
                .map(|(place, _)| place.revision)
                .collect();
            (taken, source.first().map(|place| place.revision))
        };
        assert_eq!(
            [taken(3099), taken(3100)],
            [(vec![3], Some(1)), (vec![1, 2], None)]
        );
        assert!(
            source.held.is_empty()
                && source.held_channels.is_empty()
                && source.departures.is_empty()
        );
    }
}
