//! Contents of the streams, as far as answers and frames have shown them.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use serde_json::Value;

use super::losses::Losses;
use super::{Frame, KILL_SENDER, ORPHAN, Observation, STORE, anomaly, observations, offset_of};
use crate::history::{Event, History, Kind};
use crate::verdict::Anomaly;

/// Message, with all attempts to store it.
#[derive(Debug, Default)]
pub(super) struct Message {
    /// Start of the first attempt; 0 if it is unknown.
    began: u64,
    /// Whether every attempt certainly failed.
    is_refused: bool,
    /// Receivers; empty for all.
    devices: Vec<String>,
    /// Whether its sender died between storing and routing.
    pub(super) is_orphan: bool,
    /// Offsets of the message. After a loss, a repetition is stored anew.
    offsets: Vec<u64>,
}

impl Message {
    pub(super) fn is_for(&self, device: &str) -> bool {
        self.devices.is_empty() || self.devices.iter().any(|wanted| wanted == device)
    }
}

/// Message at an offset.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) name: String,
    position: String,
    /// Index and time of the first event that showed the entry.
    pub(super) event: usize,
    shown: u64,
    /// Time of the first answer with this position.
    pub(super) acknowledged: Option<u64>,
}

#[derive(Debug, Default)]
struct Stream {
    messages: BTreeMap<String, Message>,
    entries: BTreeMap<u64, Entry>,
}

/// All streams, by their names.
#[derive(Debug, Default)]
pub(super) struct Streams(BTreeMap<String, Stream>);

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Streams {
    /// Collects the messages of the senders and of the nemesis.
    pub(super) fn of(history: &History, anomalies: &mut Vec<Anomaly>) -> Self {
        let mut streams = Self::default();
        for attempt in history.of(STORE) {
            let (asked, stream) = (&attempt.invoked.value, streams.named(attempt.key()));
            let devices = asked["devices"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|device| text(device).to_owned());
            let new = Message {
                began: attempt.began(),
                is_refused: true,
                devices: devices.collect(),
                ..Message::default()
            };
            let name = text(&asked["message"]);
            stream
                .messages
                .entry(name.to_owned())
                .or_insert(new)
                .is_refused &= attempt.kind() == Kind::Fail;
            if let Some(answer) = attempt.ended.filter(|ended| ended.kind == Kind::Ok) {
                anomalies.extend(stream.add(name, text(&answer.value["position"]), answer, true));
            }
        }
        for fault in history
            .faults()
            .iter()
            .filter(|fault| fault.f() == KILL_SENDER)
        {
            let Some(ended) = fault.ended else { continue };
            for orphan in ended.value["orphans"].as_array().into_iter().flatten() {
                let (name, stream) = (
                    text(&orphan["message"]),
                    streams.named(text(&orphan["stream"])),
                );
                let message = Message {
                    began: fault.began(),
                    is_orphan: true,
                    ..Message::default()
                };
                stream.messages.insert(name.to_owned(), message);
                anomalies.extend(stream.add(name, text(&orphan["position"]), ended, true));
            }
        }
        streams
    }

    /// Adds the messages that clients got. A message that one client got is due to the others, too.
    pub(super) fn add_arrivals(&mut self, history: &History, anomalies: &mut Vec<Anomaly>) {
        for (event, observation) in observations(history) {
            let Observation::Frame(Frame {
                stream: of,
                position,
                message: Some(name),
                ..
            }) = observation
            else {
                continue;
            };
            let stream = self.named(&of);
            match stream.messages.get(&name) {
                Some(message) if message.is_refused => {
                    let what = format!(
                        "{name} arrived in {of}, although each attempt was refused as not applied."
                    );
                    anomalies.push(anomaly("refused message", what, &[event.index]));
                }
                None if !name.starts_with(ORPHAN) => {
                    anomalies.push(anomaly(
                        "stray message",
                        format!("Nobody sent {name} to {of}."),
                        &[event.index],
                    ));
                }
                _ => {}
            }
            anomalies.extend(stream.add(&name, &position.unwrap_or_default(), event, false));
        }
    }

    fn named(&mut self, name: &str) -> &mut Stream {
        self.0.entry(name.to_owned()).or_default()
    }

    /// Messages that were stored twice without a loss, or before one that was acknowledged earlier.
    pub(super) fn disorder(&self, losses: &Losses) -> Vec<Anomaly> {
        self.0
            .iter()
            .flat_map(|(name, stream)| {
                [
                    stream.doubles(name, losses),
                    stream.overtakers(name, losses),
                ]
            })
            .flatten()
            .collect()
    }

    pub(super) fn message(&self, stream: &str, name: &str) -> Option<&Message> {
        self.0.get(stream)?.messages.get(name)
    }

    /// Entries for this device after one offset, up to and including another.
    pub(super) fn due(&self, stream: &str, device: &str, after: u64, upto: u64) -> Vec<&Entry> {
        let Some(stream) = self.0.get(stream).filter(|_| after < upto) else {
            return Vec::new();
        };
        let entries = stream
            .entries
            .range((Excluded(after), Included(upto)))
            .map(|(_, entry)| entry);
        let is_for = |name: &String| stream.messages[name].is_for(device);
        entries.filter(|entry| is_for(&entry.name)).collect()
    }

    /// Entries for this device up to an offset whose first attempt began after this time.
    pub(super) fn sent_after(
        &self,
        stream: &str,
        device: &str,
        time: u64,
        upto: u64,
    ) -> Vec<&Entry> {
        let mut entries = self.due(stream, device, 0, upto);
        entries.retain(|entry| {
            self.message(stream, &entry.name)
                .is_some_and(|message| message.began > time)
        });
        entries
    }

    /// Greatest number of messages that a stream can have had after an offset at some time.
    pub(super) fn count_after(&self, stream: &str, offset: u64, time: u64) -> usize {
        let is_after =
            |message: &Message| message.offsets.iter().max().is_none_or(|own| *own > offset);
        let messages = self
            .0
            .get(stream)
            .into_iter()
            .flat_map(|stream| stream.messages.values());
        messages
            .filter(|message| !message.is_refused && message.began <= time && is_after(message))
            .count()
    }

    /// Start of the first attempt to store a message; 0 if it is unknown.
    pub(super) fn began(&self, stream: &str, name: &str) -> u64 {
        self.message(stream, name)
            .map_or(0, |message| message.began)
    }

    /// Whether a repetition has stored a message anew after this offset.
    pub(super) fn is_stored_after(&self, stream: &str, name: &str, offset: u64) -> bool {
        self.message(stream, name)
            .is_some_and(|message| message.offsets.iter().any(|own| *own > offset))
    }

    /// Time at which the stream had not passed this offset yet.
    pub(super) fn reached_after(&self, stream: &str, offset: u64) -> u64 {
        let Some(stream) = self.0.get(stream) else {
            return 0;
        };
        stream
            .entries
            .range(..=offset)
            .map(|(_, entry)| stream.messages[&entry.name].began)
            .max()
            .unwrap_or(0)
    }

    pub(super) fn last_acknowledged(&self, stream: &str) -> u64 {
        let mut entries = self
            .0
            .get(stream)
            .into_iter()
            .flat_map(|stream| stream.entries.iter().rev());
        entries
            .find(|(_, entry)| entry.acknowledged.is_some())
            .map_or(0, |(offset, _)| *offset)
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.0
            .values()
            .flat_map(|stream| stream.entries.values())
            .filter(|entry| entry.acknowledged.is_some())
            .count()
    }

    pub(super) fn refused(&self) -> usize {
        self.0
            .values()
            .flat_map(|stream| stream.messages.values())
            .filter(|message| message.is_refused)
            .count()
    }
}

impl Stream {
    /// Notes that an event shows a message at a position.
    fn add(
        &mut self,
        name: &str,
        position: &str,
        event: &Event,
        is_answer: bool,
    ) -> Option<Anomaly> {
        let Some(offset) = offset_of(position) else {
            return Some(anomaly(
                "no position",
                format!("{name} counts as stored, without a position."),
                &[event.index],
            ));
        };
        let (name, position) = (name.to_owned(), position.to_owned());
        let new = Entry {
            name: name.clone(),
            position: position.clone(),
            event: event.index,
            shown: event.time,
            acknowledged: None,
        };
        let entry = self.entries.entry(offset).or_insert(new);
        if entry.name != name || entry.position != position {
            let what = format!(
                "{name} at {position} has the offset of {} at {}.",
                entry.name, entry.position
            );
            return Some(anomaly("two orders", what, &[entry.event, event.index]));
        }
        entry.acknowledged = entry.acknowledged.or(is_answer.then_some(event.time));
        let offsets = &mut self.messages.entry(name).or_default().offsets;
        if !offsets.contains(&offset) {
            offsets.push(offset);
        }
        None
    }

    fn doubles(&self, stream: &str, losses: &Losses) -> Vec<Anomaly> {
        let double = |(name, message): (&String, &Message)| {
            let [first, second, ..] = message.offsets[..] else {
                return None;
            };
            let (first, second) = (&self.entries[&first], &self.entries[&second]);
            let what = format!(
                "{name} is at {} and at {} in {stream}, without a loss.",
                first.position, second.position
            );
            let is_excused = losses.between(message.began, first.shown.max(second.shown));
            (!is_excused).then(|| anomaly("two positions", what, &[first.event, second.event]))
        };
        self.messages.iter().filter_map(double).collect()
    }

    fn overtakers(&self, stream: &str, losses: &Losses) -> Vec<Anomaly> {
        let mut anomalies = Vec::new();
        // The earliest answer among the entries after the current one.
        let mut earliest: Option<(u64, &Entry)> = None;
        for entry in self.entries.values().rev() {
            let began = self.messages[&entry.name].began;
            // A former master goes on below the offsets of the new one.
            if let Some((_, later)) =
                earliest.filter(|(at, _)| *at < began && !losses.is_split(began, entry.shown))
            {
                let what = format!(
                    "{} is before {} in {stream}, but was sent after its answer.",
                    entry.name, later.name
                );
                anomalies.push(anomaly(
                    "order of senders",
                    what,
                    &[later.event, entry.event],
                ));
            }
            if let Some(at) = entry
                .acknowledged
                .filter(|at| earliest.is_none_or(|(known, _)| *at < known))
            {
                earliest = Some((at, entry));
            }
        }
        anomalies
    }
}
