//! Connections of each user, as welcomes and linearizable reads have shown them.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::Value;

use super::{LOOK_PAUSE, text};
use crate::history::{Event, Operation};

/// Evidence about all connections of a history.
#[derive(Default)]
pub(super) struct Sightings<'a> {
    connections: BTreeMap<&'a str, Sighting<'a>>,
    /// Both events of the successful looks, by user and process, in the order of their starts.
    looks: BTreeMap<(&'a str, &'a str), Vec<(&'a Event, &'a Event)>>,
}

/// Evidence about one connection.
pub(super) struct Sighting<'a> {
    user: &'a str,
    pub(super) device: &'a Value,
    granted: Option<u64>,
    /// Index of the first event that showed the connection.
    first: usize,
    /// Index of the start of the last look that showed it.
    last: Option<usize>,
}

impl Sighting<'_> {
    /// Indexes of the events that show how long the connection lasted.
    pub(super) fn events(&self) -> Vec<usize> {
        [self.first].into_iter().chain(self.last).collect()
    }
}

impl<'a> Sightings<'a> {
    pub(super) fn new(operations: &[Operation<'a>]) -> Self {
        let mut all = Self::default();
        for operation in operations {
            let Some((value, ended)) = operation.result().zip(operation.ended) else {
                continue;
            };
            let (user, invoked) = (operation.key(), operation.invoked);
            if operation.f() == "grant" {
                all.note(
                    user,
                    [&value["connection"], &value["device"], &value["granted"]],
                    ended.index,
                );
            } else if operation.f() == "look" {
                all.looks
                    .entry((user, text(&invoked.value["api"])))
                    .or_default()
                    .push((invoked, ended));
                for found in connections(ended) {
                    all.note(user, [&found[0], &found[1], &found[2]], ended.index)
                        .last = Some(invoked.index);
                }
            }
        }
        all
    }

    fn note(
        &mut self,
        user: &'a str,
        [id, device, granted]: [&'a Value; 3],
        index: usize,
    ) -> &mut Sighting<'a> {
        let new = Sighting {
            user,
            device,
            granted: granted.as_u64(),
            first: index,
            last: None,
        };
        let seen = self.connections.entry(text(id)).or_insert(new);
        seen.first = seen.first.min(index);
        seen
    }

    /// Whether a connection was seen before the event with this index.
    pub(super) fn knew(&self, id: &str, index: usize) -> bool {
        self.connections
            .get(id)
            .is_some_and(|seen| seen.first < index)
    }

    /// Connections of a user that were in the directory between the events with these indexes.
    pub(super) fn lasting(
        &self,
        user: &str,
        from: usize,
        to: usize,
    ) -> impl Iterator<Item = (&str, &Sighting<'a>)> {
        let all = self.connections.iter().map(|(id, seen)| (*id, seen));
        all.filter(move |(_, seen)| seen.user == user && seen.first < from && seen.last > Some(to))
    }

    /// Indexes of looks at a user and a process that show the end of a connection. They are inside
    /// `time`, and each begins a [pause](LOOK_PAUSE) after the answer to the one before.
    pub(super) fn looks_without(
        &self,
        id: &str,
        place: (&'a str, &'a str),
        time: Range<u64>,
    ) -> Vec<usize> {
        let Some(granted) = self.connections.get(id).and_then(|seen| seen.granted) else {
            return Vec::new();
        };
        let (mut earliest, mut indexes) = (time.start, Vec::new());
        for (invoked, ended) in self.looks.get(&place).into_iter().flatten() {
            let is_gone = || {
                ended.value["revision"].as_u64() >= Some(granted)
                    && connections(ended).all(|found| found[0] != id)
            };
            if invoked.time >= earliest && ended.time < time.end && is_gone() {
                earliest = ended.time + LOOK_PAUSE.as_nanos() as u64;
                indexes.push(ended.index);
            }
        }
        indexes
    }
}

/// Id, device and grant of each connection in the answer to a look.
fn connections(look: &Event) -> impl Iterator<Item = &Value> {
    look.value["connections"].as_array().into_iter().flatten()
}
