//! Made-up histories of one room: a good one, and one for each anomaly.

use serde_json::json;

use super::*;
use crate::check::feed::{ALL, position};
use crate::check::made_up::SequentialHistory;
use crate::verdict::Verdict;

const ROOM: &str = "room:a";

#[derive(Default)]
struct Story(SequentialHistory);

fn list(revision: u64, users: &[&str], complete: bool) -> Value {
    json!({ "revision": revision, "users": users, "complete": complete })
}

impl Story {
    /// History that begins with a list at revision 1.
    fn with(users: &[&str]) -> Self {
        Self::default().list(1, users)
    }

    fn record(mut self, f: &str, key: &str, value: Value) -> Self {
        self.0.ok(f, key, Value::Null, value);
        self
    }

    fn list(self, revision: u64, users: &[&str]) -> Self {
        self.record(LIST, ROOM, list(revision, users, true))
    }

    /// Adds a watch with lines such as `2.0 member.left ann, 3 progress`.
    fn watch(mut self, filter: &str, from: u64, lines: &str) -> Self {
        let mut after = (from, ALL);
        for text in lines.split(", ") {
            let words: Vec<&str> = text.split(' ').collect();
            let (revision, n) = position(words[0]).unwrap();
            let topic = (n != ALL).then_some(ROOM);
            let line = json!({
                "revision": revision, "n": n, "type": words[1], "topic": topic, "user": words.get(2)
            });
            self = self.record(LINE, filter, json!({ "after": after, "line": line }));
            after = (revision, n);
        }
        self
    }

    fn stay(self, listed: &[&str], complete: bool) -> Self {
        let stay = json!({ "user": "ann", "list": list(1, listed, complete) });
        self.record(STAY, ROOM, stay)
    }

    fn quiet(self, listed: &[&str], complete: bool) -> Self {
        let comparison = json!({ "subscribed": ["ann"], "list": list(1, listed, complete) });
        self.record(QUIET, ROOM, comparison)
    }

    fn verdict(&self) -> Verdict {
        check(&self.0.history()).verdict
    }

    #[track_caller]
    fn shows(&self, expected: &[&str]) {
        let anomalies = check(&self.0.history()).anomalies;
        let names: Vec<&str> = anomalies.iter().map(|found| found.name.as_str()).collect();
        assert_eq!(names, expected, "{anomalies:?}");
    }
}

/// Ann leaves and returns this often, and two readers see it.
fn good(rounds: u64) -> Story {
    let mut story = Story::with(&["ann"]);
    for round in 1..=rounds {
        let gone = 2 * round;
        let back = gone + 1;
        let lines = format!(
            "{gone}.0 member.left ann, {gone}.1 topic.vacated, \
             {back}.2 topic.occupied, {back}.3 member.joined ann, {back} progress"
        );
        story = story
            .list(gone, &[])
            .list(back, &["ann"])
            .watch(ROOM, gone - 1, &lines)
            .watch(ALL_ROOMS, gone - 1, &lines)
            .stay(&["ann"], true);
    }
    story
}

#[test]
fn a_good_history_is_valid_if_it_has_seen_enough() {
    assert_eq!(good(30).quiet(&["ann"], true).verdict(), Verdict::Valid);
    assert_eq!(good(5).quiet(&["ann"], true).verdict(), Verdict::Unknown);
    assert_eq!(good(30).verdict(), Verdict::Unknown);
    assert_eq!(Story::default().verdict(), Verdict::Unknown);
}

#[test]
fn an_event_that_does_not_fit_the_members_is_found() {
    for (lines, anomaly) in [
        ("2.0 member.joined ann", "no alternation"),
        ("2.0 member.left bob", "no alternation"),
        ("2.0 topic.occupied", "wrong occupancy"),
        ("2.0 topic.vacated", "wrong occupancy"),
        ("2.0 member.left ann, 3.0 topic.vacated", "wrong occupancy"),
        ("1.0 member.joined bob", "event out of order"),
        ("2.0 topic.joined", "stray event"),
    ] {
        let story = Story::with(&["ann"]).watch(ROOM, 1, lines);
        story.shows(&[anomaly]);
    }
}

#[test]
fn a_missing_event_of_the_topic_is_found() {
    Story::with(&[])
        .watch(ROOM, 1, "2.0 member.joined ann")
        .shows(&["wrong occupancy"]);
    Story::with(&["ann"])
        .watch(ROOM, 1, "2.0 member.left ann, 2 progress")
        .list(2, &[])
        .shows(&["wrong occupancy"]);
}

#[test]
fn a_reader_that_misses_an_event_or_gets_another_is_found() {
    for other in ["3 progress", "2.0 member.joined cat"] {
        Story::with(&["ann"])
            .watch(ROOM, 1, "2.0 member.joined bob")
            .watch(ALL_ROOMS, 1, other)
            .shows(&["readers disagree"]);
    }
}

#[test]
fn an_event_that_passes_the_filter_of_another_room_is_found() {
    Story::default()
        .record(LIST, "room:b", list(1, &[], true))
        .watch("room:b", 1, "2.0 topic.occupied")
        .shows(&["stray event"]);
}

#[test]
fn a_list_follows_from_the_events_unless_the_watches_have_a_gap() {
    let story = |resumed_at, users: &[&str]| {
        Story::with(&["ann"])
            .watch(ROOM, 1, "3 progress")
            .watch(ROOM, resumed_at, "9 progress")
            .list(5, users)
    };
    story(3, &["bob"]).shows(&["list differs from the events"]);
    story(3, &["ann", "ann"]).shows(&["list differs from the events"]);
    story(4, &["bob"]).shows(&[]);
}

#[test]
fn a_stale_list_is_found() {
    let story = Story::with(&[]).list(3, &[]).list(2, &[]);
    story.shows(&["stale list"]);
    Story::with(&["ann"])
        .watch(ROOM, 1, "2.0 member.joined bob")
        .list(1, &["ann"])
        .shows(&["stale list"]);
}

#[test]
fn only_an_incomplete_list_may_lack_a_subscriber() {
    Story::default().stay(&[], true).shows(&["missing member"]);
    Story::default().stay(&[], false).shows(&[]);
}

#[test]
fn the_last_list_is_complete_and_has_exactly_the_subscribers() {
    let anomaly = ["list differs from the sockets"];
    Story::default().quiet(&[], true).shows(&anomaly);
    Story::default().quiet(&["ann"], false).shows(&anomaly);
    let haunted = Story::default().quiet(&["ann", "bob"], true);
    haunted.shows(&anomaly);
}
