//! Way of each client through each of its streams, frame by frame and across connections.

use std::collections::{BTreeMap, BTreeSet};

use super::losses::Losses;
use super::streams::{Entry, Streams};
use super::{Frame, Observation, RETAINED, anomaly, observations, offset_of};
use crate::history::{Event, History};
use crate::verdict::Anomaly;

/// Numbers that show how much a run has tested.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) clients: usize,
    /// Clients that had time to catch up at the end.
    pub(super) ended: usize,
    pub(super) arrivals: usize,
    /// Arrivals between a return and `synced`.
    pub(super) recovered: usize,
    /// Arrivals of messages whose sender died.
    pub(super) orphans: usize,
    /// Those of them that came after `synced`, so that the gateway found them by itself.
    pub(super) live_orphans: usize,
    pub(super) gaps: usize,
    pub(super) in_gaps: usize,
    /// Streams whose first frame came on a later connection than their confirmation, after messages
    /// that the client was owed.
    pub(super) returns_without_position: usize,
    /// Those of them that began with a gap.
    pub(super) starts_with_gap: usize,
    /// Messages from the time before a service subscribed a topic again.
    pub(super) recovered_after_service: usize,
    /// Ends of the splits in which a missing second gap would have shown: the former master took a
    /// message after a client's first gap, and that client got a message before the next loss.
    pub(super) tested_splits: BTreeSet<u64>,
}

/// One client in one stream.
#[derive(Debug, Default)]
struct Cursor {
    device: String,
    /// Offset of the last position, and the index of its event.
    at: Option<(u64, usize)>,
    /// Time and index of the first confirmation.
    confirmed: Option<(u64, usize)>,
    /// Number of gaps so far.
    gaps: usize,
    /// Number of gaps before each message that has arrived.
    arrived: BTreeMap<String, usize>,
    /// Passed messages that no gap has followed since they were sent, with the start of their first
    /// attempts and their events.
    unannounced: BTreeMap<String, (u64, usize)>,
    /// End of the last split that has owed this client a second gap.
    second_gap_by: Option<u64>,
    /// Start of the stream on this connection, until `synced`.
    start: Option<Start>,
}

impl Cursor {
    /// Notes that the client has passed these entries, and has to learn of the acknowledged ones.
    fn await_gap(&mut self, streams: &Streams, stream: &str, passed: Vec<&Entry>) {
        for entry in passed
            .into_iter()
            .filter(|entry| entry.acknowledged.is_some())
        {
            self.unannounced.insert(
                entry.name.clone(),
                (streams.began(stream, &entry.name), entry.event),
            );
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Start {
    began: u64,
    has_position: bool,
    /// Whether the client has had a connection before. An event id may have a position then that no
    /// frame has shown.
    is_return: bool,
    by_service: bool,
    gaps_before: usize,
}

/// Judge of the clients.
pub(super) struct Readers<'a> {
    streams: &'a Streams,
    losses: &'a Losses,
    /// Messages that each stream retains, if a client can fall that far behind.
    retained: Option<usize>,
    anomalies: &'a mut Vec<Anomaly>,
    counts: Counts,
}

impl<'a> Readers<'a> {
    pub(super) fn judge(
        history: &History,
        streams: &'a Streams,
        losses: &'a Losses,
        anomalies: &'a mut Vec<Anomaly>,
    ) -> Counts {
        let retained = history.notes(RETAINED).next();
        let mut readers = Self {
            streams,
            losses,
            retained,
            anomalies,
            counts: Counts::default(),
        };
        let mut clients: BTreeMap<&str, BTreeMap<String, Cursor>> = BTreeMap::new();
        let (mut ended, mut guests) = (BTreeSet::new(), 0);
        for (event, observation) in observations(history) {
            let client = event.key.as_deref().unwrap_or_default();
            let cursors = clients.entry(client).or_default();
            match observation {
                Observation::Connect {
                    device,
                    streams,
                    began,
                    ..
                } => {
                    for stream in streams {
                        let cursor = cursors.entry(stream).or_default();
                        let (has_position, is_return) =
                            (cursor.at.is_some(), !cursor.device.is_empty());
                        cursor.device.clone_from(&device);
                        cursor.start = Some(Start {
                            began,
                            has_position,
                            is_return,
                            by_service: false,
                            gaps_before: cursor.gaps,
                        });
                    }
                }
                Observation::Confirmed {
                    streams,
                    by_service,
                } => {
                    for stream in streams {
                        let cursor = cursors.entry(stream).or_default();
                        cursor.confirmed.get_or_insert((event.time, event.index));
                        cursor
                            .start
                            .iter_mut()
                            .for_each(|start| start.by_service = by_service);
                    }
                }
                Observation::Leave => guests += 1,
                Observation::Frame(frame) => match cursors.get_mut(&frame.stream) {
                    Some(cursor) => readers.step(cursor, &frame, event),
                    None => readers.report(
                        "stray message",
                        &frame.stream,
                        "has not asked for this stream",
                        event,
                        &[],
                    ),
                },
                Observation::End => {
                    ended.insert(client);
                    for (stream, cursor) in cursors.iter() {
                        readers.end(cursor, stream, event);
                    }
                }
            }
        }
        Counts {
            clients: clients.len() - guests,
            ended: ended.len(),
            ..readers.counts
        }
    }

    fn report(&mut self, name: &str, stream: &str, what: &str, event: &Event, others: &[usize]) {
        let what = format!(
            "In {stream}, {} {what}.",
            event.key.as_deref().unwrap_or_default()
        );
        self.anomalies
            .push(anomaly(name, what, &[others, &[event.index]].concat()));
    }

    fn step(&mut self, cursor: &mut Cursor, frame: &Frame, event: &Event) {
        let Frame { kind, stream, .. } = frame;
        let Some(offset) = frame.position.as_deref().and_then(offset_of) else {
            return self.report(
                "no position",
                stream,
                &format!("got `{kind}` without a position"),
                event,
                &[],
            );
        };
        if let Some(name) = &frame.message {
            self.arrival(cursor, stream, name, event);
        }
        match cursor.at {
            Some(before) => self.advance(cursor, frame, (before, offset), event),
            None => self.begin(cursor, frame, offset, event),
        }
        self.announcements(cursor, frame, offset, event);
        cursor.gaps += usize::from(kind == "gap");
        if let Some(start) = cursor.start.take_if(|_| kind == "synced") {
            self.completeness(cursor, stream, (start.began, offset), event);
            let is_recovered = start.has_position && start.gaps_before == cursor.gaps;
            let is_open =
                start.is_return && !start.has_position && start.gaps_before == cursor.gaps;
            if frame.recovered != Some(is_recovered) && !is_open {
                self.report(
                    "wrong recovered",
                    stream,
                    &format!("was not told `recovered`: {is_recovered}"),
                    event,
                    &[],
                );
            }
        }
        cursor.at = Some((offset, event.index));
    }

    /// Judges a `synced`: it follows all that was acknowledged before the connection began.
    fn completeness(
        &mut self,
        cursor: &Cursor,
        stream: &str,
        (began, offset): (u64, u64),
        event: &Event,
    ) {
        let mut later = self.streams.due(stream, &cursor.device, offset, u64::MAX);
        let is_kept = !self
            .losses
            .between(self.streams.reached_after(stream, offset), event.time);
        later.retain(|entry| is_kept && entry.acknowledged.is_some_and(|at| at < began));
        if let Some(first) = later.first() {
            let what = format!("got `synced` at {offset:x}, before {}", named(&later));
            self.report("early synced", stream, &what, event, &[first.event]);
        }
    }

    fn arrival(&mut self, cursor: &mut Cursor, stream: &str, name: &str, event: &Event) {
        let message = self.streams.message(stream, name);
        let is_orphan = message.is_some_and(|message| message.is_orphan);
        self.counts.arrivals += 1;
        self.counts.recovered += usize::from(cursor.start.is_some_and(|start| start.has_position));
        self.counts.recovered_after_service += usize::from(
            cursor
                .start
                .is_some_and(|start| start.has_position && start.by_service),
        );
        self.counts.orphans += usize::from(is_orphan);
        self.counts.live_orphans += usize::from(is_orphan && cursor.start.is_none());
        // A store that lost a message and its key takes the repetition for a new message.
        if cursor.arrived.insert(name.to_owned(), cursor.gaps) == Some(cursor.gaps) {
            self.report("repeat", stream, &format!("got {name} again"), event, &[]);
        }
        if message.is_some_and(|message| !message.is_for(&cursor.device)) {
            self.report(
                "stray message",
                stream,
                &format!("got {name}, which is for another device"),
                event,
                &[],
            );
        }
    }

    /// Judges the first frame of a stream: only a gap passes messages that were sent after the
    /// first confirmation, on whichever connection that was.
    fn begin(
        &mut self,
        cursor: &mut Cursor,
        Frame {
            kind,
            stream,
            message,
            ..
        }: &Frame,
        to: u64,
        event: &Event,
    ) {
        let Some((time, confirmation)) = cursor.confirmed else {
            return;
        };
        let owed = |upto| self.streams.sent_after(stream, &cursor.device, time, upto);
        if cursor.start.is_some_and(|start| start.began > time) && !owed(to).is_empty() {
            self.counts.returns_without_position += 1;
            self.counts.starts_with_gap += usize::from(kind == "gap");
        }
        // A former master takes messages below the first offset, and their gap comes later.
        let began = |entry: &Entry| self.streams.began(stream, &entry.name);
        let passed = owed(to.saturating_sub(u64::from(message.is_some()))).into_iter();
        let (split, passed): (Vec<_>, Vec<_>) =
            passed.partition(|entry| self.losses.is_split(began(entry), began(entry)));
        cursor.await_gap(self.streams, stream, split);
        if let Some(first) = passed.first().filter(|_| kind != "gap") {
            let what = format!(
                "began at {to:x} by `{kind}`, without a gap and without {}",
                named(&passed)
            );
            self.report(
                "silent start",
                stream,
                &what,
                event,
                &[confirmation, first.event],
            );
        }
    }

    /// Judges the move of a client from its last position to the offset of a frame.
    fn advance(
        &mut self,
        cursor: &Cursor,
        frame: &Frame,
        ((from, since), to): ((u64, usize), u64),
        event: &Event,
    ) {
        let Frame { kind, stream, .. } = frame;
        let is_push = frame.message.is_some();
        // A gateway that still uses a former master leads back to its offsets.
        let is_detour = kind == "gap"
            && self
                .losses
                .is_split(self.streams.reached_after(stream, from), event.time);
        if (to < from && !is_detour) || (to == from && is_push) {
            self.report(
                "out of order",
                stream,
                &format!("got `{kind}` at {to:x} after {from:x}"),
                event,
                &[since],
            );
        }
        let passed = self.streams.due(
            stream,
            &cursor.device,
            from,
            to.saturating_sub(u64::from(is_push)),
        );
        if kind == "gap" {
            self.counts.gaps += 1;
            self.counts.in_gaps += passed.len();
            let is_trimmed = self
                .retained
                .is_some_and(|most| self.streams.count_after(stream, from, event.time) > most);
            if !is_trimmed
                && !self
                    .losses
                    .between(self.streams.reached_after(stream, from), event.time)
            {
                let reason = frame.reason.as_deref().unwrap_or_default();
                let what = format!(
                    "got a gap ({reason}) from {from:x} to {to:x}, although the store lost nothing there"
                );
                self.report("gap without a cause", stream, &what, event, &[since]);
            }
        } else if let Some(first) = passed.first() {
            let what = format!(
                "went from {from:x} to {to:x} by `{kind}`, without a gap and without {}",
                named(&passed)
            );
            self.report("silent gap", stream, &what, event, &[since, first.event]);
        }
    }

    /// Judges that a gap follows each lost message, before a message from after the failover.
    fn announcements(
        &mut self,
        cursor: &mut Cursor,
        Frame {
            kind,
            stream,
            message,
            ..
        }: &Frame,
        to: u64,
        event: &Event,
    ) {
        if kind == "gap" {
            let passed = cursor
                .at
                .map(|(from, _)| self.streams.due(stream, &cursor.device, from, to));
            cursor.await_gap(self.streams, stream, passed.unwrap_or_default());
            cursor
                .unannounced
                .retain(|_, (began, _)| *began > event.time);

            for (lost, (began, _)) in &cursor.unannounced {
                if !self.streams.is_stored_after(stream, lost, to) {
                    cursor.second_gap_by = Some(self.losses.end_of_split(*began));
                }
            }
        }
        let Some(name) = message else { return };
        cursor.unannounced.remove(name);
        let sent = self.streams.began(stream, name);
        if let Some(end) = cursor.second_gap_by.take_if(|end| *end < sent)
            && !self.losses.between(end + 1, event.time)
        {
            self.counts.tested_splits.insert(end);
        }

        let is_overdue =
            |_: &String, (began, _): &mut (u64, usize)| self.losses.end_of_split(*began) < sent;
        let overdue: Vec<_> = cursor.unannounced.extract_if(.., is_overdue).collect();
        let is_lost = |lost: &&(String, _)| !self.streams.is_stored_after(stream, &lost.0, to);
        if let Some((lost, (_, shown))) = overdue.iter().find(is_lost) {
            let what = format!("got {name}, and neither {lost} nor a gap after that was sent");
            self.report("gap before the loss", stream, &what, event, &[*shown]);
        }
    }

    fn end(&mut self, cursor: &Cursor, stream: &str, event: &Event) {
        let Some((offset, since)) = cursor.at else {
            return self.report("never synced", stream, "never got a position", event, &[]);
        };
        let mut missing = self.streams.due(stream, &cursor.device, offset, u64::MAX);
        missing.retain(|entry| entry.acknowledged.is_some());
        if let Some(first) = missing.first() {
            let what = format!("stayed at {offset:x}, and never got {}", named(&missing));
            self.report("never arrived", stream, &what, event, &[since, first.event]);
        }
    }
}

fn named(entries: &[&Entry]) -> String {
    match entries {
        [] | [_] => entries.iter().map(|entry| entry.name.as_str()).collect(),
        [first, others @ ..] => format!("{} and {} more", first.name, others.len()),
    }
}
