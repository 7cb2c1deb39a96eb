//! Order of changes, merged from all watches, and the directory state that results from it.
//!
//! A `watch` is one stream. Its invocation contains the process, the start position and the filter;
//! its result contains all received lines, or the refusal. If two watches contradict each other,
//! [`Log::of`] keeps the first version, and the checker of watches reports the contradiction.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::age::PAST;
use crate::age::Past;
use crate::history::{History, Operation};

/// Position in the order of changes: a revision and a number within it, or [`ALL`] for the end of
/// the revision.
pub type Position = (u64, u32);

/// Number within a revision that stands for its end.
pub const ALL: u32 = u32::MAX;

/// Parses a position, `R` or `R.n`.
pub fn position(mark: &str) -> Option<Position> {
    match mark.split_once('.') {
        Some((revision, n)) => Some((revision.parse().ok()?, n.parse().ok()?)),
        None => Some((mark.parse().ok()?, ALL)),
    }
}

/// Formats a position.
pub fn mark((revision, n): Position) -> String {
    if n == ALL {
        revision.to_string()
    } else {
        format!("{revision}.{n}")
    }
}

/// Position right before another one.
fn before((revision, n): Position) -> Position {
    match n {
        ALL => (revision, ALL),
        0 => (revision.saturating_sub(1), ALL),
        n => (revision, n - 1),
    }
}

/// Position of a line in a stream; `None` if the line has none.
pub fn place(line: &Value) -> Option<Position> {
    let revision = line["revision"].as_u64()?;
    match line["type"].as_str()? {
        "progress" => Some((revision, ALL)),
        _ => Some((revision, u32::try_from(line["n"].as_u64()?).ok()?)),
    }
}

/// Filter of a watch.
#[derive(Debug, Clone, Copy)]
pub struct Filter<'a>(&'a Value);

impl Filter<'_> {
    /// Whether the filter accepts all changes.
    pub fn is_everything(self) -> bool {
        ["types", "user", "prefix"]
            .iter()
            .all(|name| self.0[name].is_null())
    }

    /// Whether the filter accepts this change.
    pub fn wants(self, change: &Value) -> bool {
        let types = self.0["types"].as_array();
        let user = change["user"].as_str();
        types.is_none_or(|types| types.contains(&change["type"]))
            && self.0["user"]
                .as_str()
                .is_none_or(|wanted| user == Some(wanted))
            && self.0["prefix"]
                .as_str()
                .is_none_or(|prefix| user.is_some_and(|user| user.starts_with(prefix)))
    }
}

/// One stream of a watch.
#[derive(Debug, Clone)]
pub struct Segment<'a> {
    /// Index of the event at the end of the stream.
    pub event: usize,
    /// Filter of the watch.
    pub filter: Filter<'a>,
    /// Requested start; `None` for the current revision.
    pub from: Option<Position>,
    /// All received lines, including progress marks.
    pub lines: &'a [Value],
}

impl<'a> Segment<'a> {
    fn of(operation: &Operation<'a>) -> Option<Self> {
        let (asked, ended) = (&operation.invoked.value, operation.ended?);
        let lines = operation.result()?["lines"].as_array()?;
        let from = asked["from"].as_str().and_then(position);
        Some(Self {
            event: ended.index,
            filter: Filter(asked),
            from,
            lines,
        })
    }

    /// Range of which the stream shows all changes: after the first position, up to and including
    /// the second.
    pub fn range(&self) -> Option<(Position, Position)> {
        let first = self.lines.iter().find_map(place);
        let last = self.lines.iter().filter_map(place).max();
        let from = self.from.or_else(|| first.map(before))?;
        Some((from, last.unwrap_or(from).max(from)))
    }
}

/// All opened streams.
pub fn segments<'a>(operations: &[Operation<'a>]) -> Vec<Segment<'a>> {
    operations
        .iter()
        .filter(|operation| operation.f() == "watch")
        .filter_map(Segment::of)
        .collect()
}

/// Changes that any watcher saw.
#[derive(Debug, Default)]
pub struct Log<'a> {
    /// Changes in order, each with the index of an event that shows it.
    pub changes: BTreeMap<Position, (&'a Value, usize)>,
    /// Completely observed ranges as in [`Segment::range`], sorted and without overlaps.
    pub covered: Vec<(Position, Position)>,
    /// Revision of the empty state with which the cluster began.
    origin: u64,
}

impl<'a> Log<'a> {
    /// Merges streams.
    pub fn of(segments: &[Segment<'a>]) -> Self {
        let mut log = Self::default();
        let mut ranges = Vec::new();
        for segment in segments {
            for line in segment
                .lines
                .iter()
                .filter(|line| line["type"] != "progress")
            {
                if let Some(place) = place(line) {
                    log.changes.entry(place).or_insert((line, segment.event));
                }
            }
            if segment.filter.is_everything() {
                ranges.extend(segment.range());
            }
        }
        ranges.sort_unstable();
        for (from, to) in ranges {
            match log.covered.last_mut() {
                Some((_, end)) if from <= *end => *end = to.max(*end),
                _ => log.covered.push((from, to)),
            }
        }
        log
    }

    /// Merges all streams of a history.
    pub fn of_history(history: &'a History) -> Self {
        let origin = history
            .notes::<Past>(PAST)
            .next()
            .map_or(0, |past| past.revision);
        Self {
            origin,
            ..Self::of(&segments(&history.operations()))
        }
    }

    /// Last revision up to which all changes since the first are known.
    pub fn complete_to(&self) -> u64 {
        match self
            .covered
            .iter()
            .rfind(|((from, _), _)| *from <= self.origin)
        {
            Some((_, (revision, ALL))) => *revision,
            Some((_, (revision, _))) => revision.saturating_sub(1),
            None => 0,
        }
    }
}

/// Connection, according to the changes.
#[derive(Debug, Clone, PartialEq)]
pub struct Connection<'a> {
    /// User of the connection.
    pub user: &'a str,
    /// Revision of the grant.
    pub granted: u64,
    /// Gateway of the connection.
    pub gateway: &'a str,
    /// Device of the connection; empty for none.
    pub device: &'a str,
    /// Latest metadata and their version.
    pub meta: Option<(&'a Value, u64)>,
}

/// Directory state at one revision, derived from changes.
#[derive(Debug, Default)]
pub struct State<'a> {
    /// Connections by id.
    pub connections: BTreeMap<&'a str, Connection<'a>>,
    /// Number of connections of each user.
    pub users: BTreeMap<&'a str, usize>,
    /// Names of the gateways with subscribers, by topic.
    pub topics: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// Gateways of live sessions, by epoch.
    pub sessions: BTreeMap<u64, &'a str>,
}

impl<'a> State<'a> {
    /// Applies one change.
    ///
    /// # Errors
    /// When the change does not fit the state, for example because a closed connection does not
    /// exist.
    pub fn follow(&mut self, change: &'a Value) -> Result<(), String> {
        let text = |name: &str| change[name].as_str().unwrap_or_default();
        let (id, user, gateway, topic) = (
            text("connection"),
            text("user"),
            text("gateway"),
            text("topic"),
        );
        let epoch = change["epoch"].as_u64().unwrap_or_default();
        let fits = match text("type") {
            "connection.opened" => {
                let granted = change["granted"].as_u64().unwrap_or_default();
                let connection = Connection {
                    user,
                    granted,
                    gateway,
                    device: text("device"),
                    meta: None,
                };
                *self.users.entry(user).or_default() += 1;
                self.connections.insert(id, connection).is_none()
            }
            "connection.closed" => {
                if let Some(count) = self.users.get_mut(user) {
                    *count = count.saturating_sub(1);
                }
                self.connections
                    .remove(id)
                    .is_some_and(|connection| connection.user == user)
            }
            "meta.changed" => match self.connections.get_mut(id) {
                Some(connection) => {
                    connection.meta = Some((
                        &change["meta"],
                        change["meta_version"].as_u64().unwrap_or_default(),
                    ));
                    true
                }
                None => false,
            },
            "user.online" => self.users.get(user) == Some(&1),
            "user.offline" => self.users.get(user) == Some(&0),
            "gateway.up" => self.sessions.insert(epoch, gateway).is_none(),
            "gateway.down" => self.sessions.remove(&epoch).is_some(),
            "topic.joined" => self.topics.entry(topic).or_default().insert(gateway),
            "topic.left" => self
                .topics
                .get_mut(topic)
                .is_some_and(|gateways| gateways.remove(gateway)),
            _ => true,
        };
        if fits {
            Ok(())
        } else {
            Err(format!("{change} does not follow from what came before"))
        }
    }
}

/// Replay of a log from its start.
#[derive(Debug)]
pub struct Replay<'a, 'l> {
    /// Current state.
    pub state: State<'a>,
    /// Changes that did not fit the state, each with the index of an event that shows it.
    pub misfits: Vec<(String, usize)>,
    rest: std::iter::Peekable<std::collections::btree_map::Iter<'l, Position, (&'a Value, usize)>>,
}

impl<'a, 'l> Replay<'a, 'l> {
    /// Starts before the first change.
    pub fn new(log: &'l Log<'a>) -> Self {
        Self {
            state: State::default(),
            misfits: Vec::new(),
            rest: log.changes.iter().peekable(),
        }
    }

    /// Applies all changes up to and including `revision`. The replay never goes back.
    pub fn to(&mut self, revision: u64) -> &State<'a> {
        while let Some((_, (change, event))) = self.rest.next_if(|((at, _), _)| *at <= revision) {
            if let Err(misfit) = self.state.follow(change) {
                self.misfits.push((misfit, *event));
            }
        }
        &self.state
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn marks_are_read_as_they_are_written_and_in_order() {
        for text in ["7", "7.0", "7.12"] {
            assert_eq!(mark(position(text).unwrap()), text);
        }
        assert!(
            position("7.0") < position("7.12")
                && position("7.12") < position("7")
                && position("7") < position("8.0")
        );
        assert_eq!(
            (before((7, 0)), before((7, 2)), before((7, ALL))),
            ((6, ALL), (7, 1), (7, ALL))
        );
        assert_eq!((position("x"), position("7.x")), (None, None));
    }

    #[test]
    fn filters_want_what_they_say() {
        let change = json!({ "type": "connection.opened", "user": "ab" });
        for (filter, wants) in [
            (json!({}), true),
            (json!({ "types": ["connection.opened"] }), true),
            (json!({ "types": ["connection.closed"] }), false),
            (json!({ "user": "ab" }), true),
            (json!({ "user": "a" }), false),
            (json!({ "prefix": "a" }), true),
            (json!({ "prefix": "b" }), false),
        ] {
            assert_eq!(Filter(&filter).wants(&change), wants, "{filter}");
        }
        assert!(
            !Filter(&json!({ "prefix": "" })).wants(&json!({ "type": "gateway.up" })),
            "it is about no user"
        );
    }

    #[test]
    fn changes_make_a_state_and_misfits_are_told() {
        let (gateway, user) = ("gw", "a");
        let opened = json!({ "type": "connection.opened", "connection": "c-1-1", "user": user, "gateway": gateway, "granted": 2 });
        let online = json!({ "type": "user.online", "user": user });
        let joined =
            json!({ "type": "topic.joined", "topic": "t", "gateway": gateway, "epoch": 1 });
        let mut state = State::default();
        for change in [&opened, &online, &joined] {
            state.follow(change).unwrap();
        }
        assert_eq!(
            (
                state.connections["c-1-1"].granted,
                state.topics["t"].contains("gw")
            ),
            (2, true)
        );
        assert!(
            state.follow(&opened).is_err()
                && state.follow(&online).is_err()
                && state.follow(&joined).is_err()
        );
        let closed = json!({ "type": "connection.closed", "connection": "c-1-2", "user": user });
        assert!(state.follow(&closed).is_err());
    }

    #[test]
    fn what_streams_cover_is_joined_where_it_meets() {
        let one = [
            json!({ "revision": 3, "n": 0, "type": "a" }),
            json!({ "revision": 5, "type": "progress" }),
        ];
        let two = [json!({ "revision": 8, "n": 1, "type": "b" })];
        let everything = json!({});
        let filter = Filter(&everything);
        let first = Segment {
            event: 0,
            filter,
            from: position("0"),
            lines: &one,
        };
        let second = |from| Segment {
            event: 0,
            filter,
            from: position(from),
            lines: &two,
        };
        let log = Log::of(&[first.clone(), second("4")]);
        assert_eq!(
            (log.covered.len(), log.complete_to(), log.changes.len()),
            (1, 7, 2)
        );
        let log = Log::of(&[first, second("6")]);
        assert_eq!((log.covered.len(), log.complete_to()), (2, 5));
    }

    #[test]
    fn the_changes_of_an_old_cluster_are_complete_from_its_first_revision() {
        let complete_to = |from: &str| {
            let recorder = crate::history::Recorder::default();
            recorder.note(
                PAST,
                &Past {
                    border: 128,
                    term: 126,
                    revision: 100,
                    serial: 120,
                },
            );
            recorder.client().observe(
                "watch",
                "a",
                json!({ "lines": [{ "revision": 130, "type": "progress" }] }),
            );
            let mut history = recorder.history();
            history.events[1].value = json!({ "from": from });
            Log::of_history(&history).complete_to()
        };
        assert_eq!((complete_to("100"), complete_to("101")), (130, 0));
    }
}
