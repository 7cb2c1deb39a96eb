//! The table of watches beside a model of the log, under random schedules.

use std::collections::BTreeMap;

use fastrand::Rng;
use switchboard_directory::FeedPlace;
use switchboard_wire::http::ErrorCode;
use switchboard_wire::session_stream::{MemberChange, MemberNotice};

use super::table::{Refusal, WatchId, WatchTable};
use crate::marks;

const TOPICS: [&str; 3] = ["a", "b", "c"];

/// Each revision has two events.
const PER_REVISION: usize = 2;

struct Event {
    topic: &'static str,
    change: MemberChange,
    user: String,
}

/// Watch as a library keeps it.
struct Watcher {
    topic: &'static str,
    user: String,
    mark: Option<String>,
    /// Index of the first event after the list, once the carrier has one.
    listed_at: Option<usize>,
    /// List whose read is under way, with the number of events that it shows.
    read: Option<usize>,
    events: Vec<(MemberChange, String)>,
}

/// Two carriers with one stream each, and the process that moves between them.
#[derive(Default)]
struct World {
    log: Vec<Event>,
    tables: [WatchTable; 2],
    /// Index of the next event in the feed of each carrier.
    feeds: [Option<usize>; 2],
    carrier: usize,
    stream: u64,
    latest_number: u64,
    watchers: BTreeMap<u64, Watcher>,
    lists: usize,
}

fn index_of(place: FeedPlace) -> usize {
    (place.revision as usize - 1) * PER_REVISION + place.n as usize
}

fn id(stream: u64, number: u64) -> WatchId {
    WatchId { stream, number }
}

impl World {
    fn members(&self, topic: &str, events: usize) -> Vec<String> {
        let mut users = Vec::new();
        for event in self.log[..events].iter().filter(|it| it.topic == topic) {
            match event.change {
                MemberChange::Joined => users.push(event.user.clone()),
                MemberChange::Left => users.retain(|user| *user != event.user),
            }
        }
        users
    }

    fn commit(&mut self, rng: &mut Rng) {
        for _ in 0..PER_REVISION {
            let topic = TOPICS[rng.usize(..TOPICS.len())];
            let user = format!("u{}", rng.u8(..12));
            let is_member = self.members(topic, self.log.len()).contains(&user);
            let change = [MemberChange::Joined, MemberChange::Left][usize::from(is_member)];
            self.log.push(Event {
                topic,
                change,
                user,
            });
        }
    }

    fn send(&mut self, watcher: Watcher) {
        self.latest_number += 1;
        let mark = watcher
            .mark
            .as_ref()
            .map(|mark| marks::read(mark).unwrap().0);
        let place = mark.map(FeedPlace::after);
        let id = id(self.stream, self.latest_number);

        let table = &mut self.tables[self.carrier];
        table.add(id, watcher.topic, &watcher.user, place).unwrap();
        self.watchers.insert(self.latest_number, watcher);
    }

    fn join(&mut self, rng: &mut Rng) {
        let topic = TOPICS[rng.usize(..TOPICS.len())];
        if let Some(user) = self.members(topic, self.log.len()).pop() {
            self.send(Watcher {
                topic,
                user,
                mark: None,
                listed_at: None,
                read: None,
                events: Vec::new(),
            });
        }
    }

    /// Begins or ends the read of one list.
    fn read(&mut self, rng: &mut Rng) {
        let unlisted = self
            .watchers
            .iter()
            .filter(|(_, it)| it.listed_at.is_none());
        let Some(number) = rng.choice(Vec::from_iter(unlisted.map(|(number, _)| *number))) else {
            return;
        };
        let id = id(self.stream, number);
        let watcher = self.watchers.get_mut(&number).unwrap();

        let Some(events) = watcher.read.take() else {
            watcher.read = Some(self.log.len());
            self.tables[self.carrier].begin_list(id);
            return;
        };
        let topic = watcher.topic;
        let users = self.members(topic, events);
        if self.tables[self.carrier].list(id, (events / PER_REVISION) as u64, &users) {
            self.watchers.get_mut(&number).unwrap().listed_at = Some(events);
        }
    }

    fn feed(&mut self, carrier: usize) {
        let table = &mut self.tables[carrier];
        if table.is_rewound() || self.feeds[carrier].is_none() {
            self.feeds[carrier] = table.begin_feed().map(index_of);
        }

        if let Some(index) = &mut self.feeds[carrier]
            && let Some(event) = self.log.get(*index)
        {
            let revision = (*index / PER_REVISION + 1) as u64;
            let at = FeedPlace::after((revision, Some((*index % PER_REVISION) as u32)));
            table.event(at, event.topic, event.change, &event.user);
            *index += 1;
        }
    }

    /// The frames that are not read yet get lost. The old stream may stay at its carrier.
    fn change_carrier(&mut self, rng: &mut Rng) {
        if rng.bool() {
            self.tables[self.carrier].remove_stream(self.stream);
        }
        self.carrier = rng.usize(..2);
        self.stream += 1;

        for (_, mut watcher) in std::mem::take(&mut self.watchers) {
            watcher.read = None;
            watcher.listed_at = watcher.listed_at.filter(|_| watcher.mark.is_some());
            self.send(watcher);
        }
    }

    fn receive(&mut self, carrier: usize) -> bool {
        let Some((_, notice)) = self.tables[carrier].next_notice() else {
            return false;
        };

        for (_, watcher) in self.watchers.range_mut(..=notice.up_to.unwrap_or(0)) {
            watcher.mark = watcher.mark.take().and(notice.mark.clone());
        }
        for number in &notice.watches {
            if let Some(watcher) = self.watchers.remove(number) {
                self.take(*number, watcher, &notice);
            }
        }
        true
    }

    fn take(&mut self, number: u64, mut watcher: Watcher, notice: &MemberNotice) {
        if let Some(error) = &notice.error {
            assert_eq!(error.code, ErrorCode::Gone);
            return self.check(&watcher, true);
        }

        if let Some(earlier) = &notice.users {
            let room = [earlier, std::slice::from_ref(&watcher.user), &notice.later].concat();
            assert_eq!(
                room,
                self.members(watcher.topic, watcher.listed_at.unwrap())
            );
            self.lists += 1;
        }
        let event = notice.change.map(|change| (change, notice.user.clone()));
        watcher.events.extend(event);
        watcher.mark.clone_from(&notice.mark);
        self.watchers.insert(number, watcher);
    }

    /// Checks that a watcher has exactly the events from its list to its own departure.
    fn check(&self, watcher: &Watcher, has_ended: bool) {
        let since_list = self.log[watcher.listed_at.unwrap()..].iter();
        let of_room = Vec::from_iter(since_list.filter(|it| it.topic == watcher.topic));
        let own = of_room.iter().position(|it| it.user == watcher.user);
        assert_eq!(own.is_some(), has_ended);

        let due = of_room[..own.unwrap_or(of_room.len())].iter();
        let due = Vec::from_iter(due.map(|it| (it.change, it.user.clone())));
        assert_eq!(watcher.events, due);
    }
}

#[test]
fn a_watch_gets_its_room_and_each_later_event_once_on_any_schedule() {
    for seed in 0..200 {
        let mut rng = Rng::with_seed(seed);
        let mut world = World::default();
        for _ in 0..1000 {
            let carrier = rng.usize(..2);
            match rng.u8(..100) {
                0..5 => world.commit(&mut rng),
                5..10 => world.join(&mut rng),
                10..25 => world.read(&mut rng),
                25..65 => world.feed(carrier),
                65..93 => drop(world.receive(carrier)),
                93..98 => world.tables[carrier].report_progress(),
                98 => world.feeds[carrier] = None,
                _ => world.change_carrier(&mut rng),
            }
        }

        for _ in 0..=world.log.len() {
            world.feed(world.carrier);
        }
        while world.receive(world.carrier) {}

        assert!(world.lists > 0, "seed {seed}");
        for watcher in world.watchers.values().filter(|it| it.mark.is_some()) {
            world.check(watcher, false);
        }
    }
}

fn ends(table: &mut WatchTable) -> Vec<(Vec<u64>, ErrorCode)> {
    let notices = std::iter::from_fn(|| table.next_notice());
    let ends = notices.filter_map(|(_, notice)| Some((notice.watches, notice.error?.code)));
    ends.collect()
}

#[test]
fn a_mark_that_is_too_old_ends_only_its_own_watch() {
    let place = |revision| FeedPlace::after((revision, None));
    let mut table = WatchTable::default();
    table.add(id(1, 1), "quiet", "ann", Some(place(3))).unwrap();
    table.advance(place(90));
    table.add(id(2, 1), "late", "bob", Some(place(5))).unwrap();
    assert_eq!(table.begin_feed(), Some(place(5)));

    assert_eq!(table.end_if(|at| at < place(50)), 1);
    assert_eq!(ends(&mut table), [(vec![1], ErrorCode::Compacted)]);
    assert_eq!(table.begin_feed(), Some(place(90)));

    assert!(table.remove(id(1, 1)));
    assert_eq!(table.begin_feed(), None);
}

#[test]
fn numbers_grow_and_a_stream_that_does_not_read_loses_all_its_watches() {
    let mut table = WatchTable::default();
    table.add(id(1, 7), "a", "ann", None).unwrap();
    table.add(id(2, 7), "a", "bob", None).unwrap();
    let repeated = table.add(id(1, 7), "b", "ann", None);
    assert_eq!(repeated, Err(Refusal::OldNumber));

    assert_eq!(table.end_stream(1), 1);
    assert_eq!(ends(&mut table), [(vec![7], ErrorCode::Unavailable)]);
    assert!(!table.begin_list(id(1, 7)) && table.begin_list(id(2, 7)));
}
