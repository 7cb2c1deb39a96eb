//! Index of the filters of feeds. A change wakes only the feeds that may want it, and the others
//! skip it unread.
//!
//! The index only saves work: a feed applies its own filter to all that it reads.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use switchboard_directory::{Event, InboxEvent, MemberEvent, Revision, scope};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::Hashing;
use tokio::sync::Notify;

/// Stored names of the users or topics that a feed may want.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FeedKey {
    Name(Arc<str>),
    Prefix(Arc<str>),
}

type FeedsByText = HashMap<Arc<str>, Vec<Arc<Matches>>, Hashing>;

/// Feeds with a filter, by their keys.
#[derive(Debug, Default)]
pub(crate) struct FeedIndex(Lock<Feeds>);

#[derive(Debug, Default)]
struct Feeds {
    /// Revision of the latest change.
    latest: Revision,
    by_name: FeedsByText,
    /// Feeds by the length of their prefix, so that a name takes one lookup for each length.
    by_prefix: BTreeMap<usize, FeedsByText>,
}

/// Changes that one feed may want.
#[derive(Debug, Default)]
struct Matches {
    /// Revisions of the first and the last one that the feed may not have read.
    unread: Lock<Option<(Revision, Revision)>>,
    wake: Notify,
}

/// Entry of one feed in the index.
#[derive(Debug)]
pub(crate) struct IndexedFeed {
    index: Arc<FeedIndex>,
    key: FeedKey,
    /// Revision after which the index has seen all changes for this feed.
    since: Revision,
    matches: Arc<Matches>,
}

impl FeedIndex {
    /// Adds a feed, until the result is dropped.
    pub(crate) fn add(self: &Arc<Self>, key: FeedKey) -> IndexedFeed {
        let matches = Arc::<Matches>::default();
        let mut feeds = self.0.lock();
        let (table, text) = feeds.table_of(&key);
        let same_key = table.entry(Arc::clone(text)).or_default();
        same_key.push(Arc::clone(&matches));

        IndexedFeed {
            index: Arc::clone(self),
            key,
            since: feeds.latest,
            matches,
        }
    }

    /// Records a change, before the position of the hub moves to it.
    pub(super) fn note(&self, revision: Revision, events: &[Event], members: &[MemberEvent]) {
        let mut feeds = self.0.lock();
        feeds.latest = revision;
        if feeds.by_name.is_empty() && feeds.by_prefix.is_empty() {
            return;
        }

        for event in events {
            match (event, event.user()) {
                (_, Some(user)) => feeds.note_name(revision, user),
                (Event::TopicJoined { topic, .. } | Event::TopicLeft { topic, .. }, _) => {
                    feeds.note_name(revision, topic);
                }
                // The end of a session closes connections of any user.
                _ => return feeds.note_for_all(revision),
            }
        }

        for MemberEvent { topic, user, .. } in members {
            feeds.note_name(revision, topic);
            feeds.note_name(revision, &scope::stored(scope::app_of(topic), user));
        }
    }

    /// Like [`Self::note`], for a change with events about inboxes.
    pub(super) fn note_inboxes(&self, revision: Revision, events: &[InboxEvent]) {
        let mut feeds = self.0.lock();
        feeds.latest = revision;
        for event in events {
            feeds.note_name(revision, &event.user);
        }
    }

    /// Records that the changes up to `revision` were skipped.
    pub(super) fn restart(&self, revision: Revision) {
        let mut feeds = self.0.lock();
        feeds.latest = revision;
        feeds.note_for_all(revision);
    }
}

impl Feeds {
    fn table_of<'k>(&mut self, key: &'k FeedKey) -> (&mut FeedsByText, &'k Arc<str>) {
        match key {
            FeedKey::Name(name) => (&mut self.by_name, name),
            FeedKey::Prefix(prefix) => (self.by_prefix.entry(prefix.len()).or_default(), prefix),
        }
    }

    fn note_name(&self, revision: Revision, name: &str) {
        let by_prefix = self.by_prefix.range(..=name.len());
        let of_prefixes = by_prefix.filter_map(|(length, table)| table.get(name.get(..*length)?));
        let of_name = self.by_name.get(name);

        for matches in of_name.into_iter().chain(of_prefixes).flatten() {
            matches.add(revision);
        }
    }

    fn note_for_all(&self, revision: Revision) {
        let tables = self.by_prefix.values().chain([&self.by_name]);
        for matches in tables.flat_map(HashMap::values).flatten() {
            matches.add(revision);
        }
    }
}

impl Matches {
    fn add(&self, revision: Revision) {
        let mut unread = self.unread.lock();
        let first = unread.map_or(revision, |(first, _)| first);
        *unread = Some((first, revision));
        self.wake.notify_one();
    }
}

impl IndexedFeed {
    /// Revision up to which a feed that has read up to `cursor` wants no further change. `applied`
    /// is the position of the hub from before this call.
    pub(crate) fn skip(&self, cursor: Revision, applied: Revision) -> Revision {
        if cursor < self.since {
            return cursor;
        }

        let mut unread = self.matches.unread.lock();
        unread.take_if(|(_, last)| *last <= cursor);
        let end = unread.map_or(applied, |(first, _)| applied.min(first.saturating_sub(1)));
        end.max(cursor)
    }

    /// Whether a change after `cursor` may be for the feed.
    pub(crate) fn has_unread(&self, cursor: Revision) -> bool {
        let unread = *self.matches.unread.lock();
        cursor < self.since || unread.is_some_and(|(_, last)| last > cursor)
    }

    /// Waits until there may be a change for the feed. Cancel-safe.
    pub(crate) async fn woken(&self) {
        self.matches.wake.notified().await;
    }
}

impl Drop for IndexedFeed {
    fn drop(&mut self) {
        let mut feeds = self.index.0.lock();
        let (table, text) = feeds.table_of(&self.key);
        if let Some(same_key) = table.get_mut(text) {
            same_key.retain(|other| !Arc::ptr_eq(other, &self.matches));
            if same_key.is_empty() {
                table.remove(text);
            }
        }
        feeds.by_prefix.retain(|_, table| !table.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn joined(topic: &str) -> Event {
        Event::TopicJoined {
            topic: topic.into(),
            epoch: 1,
            gateway: "gw-1".into(),
        }
    }

    #[test]
    fn a_change_wakes_only_the_feeds_that_may_want_it() {
        let index = Arc::<FeedIndex>::default();
        let feeds = [
            index.add(FeedKey::Name("röom:1".into())),
            index.add(FeedKey::Prefix("röom:".into())),
            index.add(FeedKey::Prefix("ab".into())),
            index.add(FeedKey::Name("alice".into())),
        ];
        let woken = || {
            feeds
                .each_ref()
                .map(|feed| feed.woken().now_or_never().is_some())
        };

        index.note(1, &[joined("röom:10")], &[]);
        assert_eq!(woken(), [false, true, false, false]);
        index.note(2, &[joined("r"), joined("röom:1")], &[]);
        assert_eq!(woken(), [true, true, false, false]);

        let member = MemberEvent {
            topic: "abc".into(),
            user: "alice".into(),
            is_join: true,
            is_alone: true,
        };
        index.note(3, &[], &[member]);
        assert_eq!(woken(), [false, false, true, true]);

        index.restart(9);
        assert_eq!(woken(), [true; 4]);
        drop(feeds);
        let feeds = index.0.lock();
        assert!(feeds.by_name.is_empty() && feeds.by_prefix.is_empty());
    }

    #[test]
    fn a_feed_skips_to_its_next_change_and_never_past_one() {
        let index = Arc::<FeedIndex>::default();
        index.note(5, &[joined("a")], &[]);
        let feed = index.add(FeedKey::Name("a".into()));
        assert_eq!(
            feed.skip(3, 8),
            3,
            "the index has not seen revision 5 for it"
        );
        assert_eq!(feed.skip(5, 8), 8);

        for (revision, topic) in [(10, "b"), (12, "a"), (14, "a"), (16, "b")] {
            index.note(revision, &[joined(topic)], &[]);
        }
        assert_eq!(feed.skip(8, 10), 10, "the position is behind the index");
        assert_eq!(feed.skip(10, 16), 11);
        assert_eq!(feed.skip(12, 16), 12);
        assert_eq!(feed.skip(14, 16), 16);
    }
}
