//! Stored messages (I14): each client gets those of a stream once and in one order, or is told of
//! the gap, and only a loss in the store or its retention causes a gap.
//!
//! Offsets grow along a stream, also across a loss. So all clients have one order if the offsets
//! grow at each client, and all agree on the offset of each message. Only a former master of Redis
//! goes on at lower offsets, until its failover ends.

mod losses;
mod readers;
mod streams;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::history::{History, Kind};
use crate::verdict::{Anomaly, CheckResult};
use losses::{FAILOVER, Losses};
use readers::Readers;
use streams::Streams;

/// Operation of a sender: one attempt to store a message. Its key is the stream.
pub const STORE: &str = "store";

/// [`Observation`] of a client. Its key is the client's name.
pub const FOLLOW: &str = "follow";

/// Fault whose result lists `orphans`: messages that were stored, and never routed.
pub const KILL_SENDER: &str = "kill-sender";

/// Note with the number of messages that each stream retains, if that is shrunk.
pub const RETAINED: &str = "retained";

/// Prefix of the messages that this fault sends.
pub const ORPHAN: &str = "orphan-";

/// Failovers that have to test the gap for a former master. A gap with another cause can hide a
/// missing one.
const TESTED_FAILOVERS_MIN: usize = 2;

/// Event at a client. A stream is named by its path in the HTTP API: `topics/news`, `users/alice`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Observation {
    /// New connection, which has asked for these streams from the client's positions on.
    Connect {
        /// Device of the client.
        device: String,
        /// Streams that the client follows.
        streams: Vec<String>,
        /// Start of the request, in nanoseconds since the start of the run.
        began: u64,
        /// Gateway, transport and the way of the return, for people.
        via: String,
    },
    /// Confirmation of streams, by a gateway or by the answer to a service. From the first one on,
    /// the client is owed each new message of a stream, or a gap.
    Confirmed {
        /// Streams that the connection has now.
        streams: Vec<String>,
        /// Whether a service has subscribed them.
        by_service: bool,
    },
    /// Frame about a stream.
    Frame(Frame),
    /// End of the client, after it has had time to catch up without faults.
    End,
    /// End of a guest, which does not wait for the last messages.
    Leave,
}

/// Frame `push`, `synced`, `gap` or `position`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frame {
    /// Type of the frame.
    pub kind: String,
    /// Stream of the frame.
    pub stream: String,
    /// Position, as the gateway wrote it.
    pub position: Option<String>,
    /// Name of the message in a `push`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Field of `synced`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered: Option<bool>,
    /// Field of `gap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Offset of a position.
pub fn offset_of(position: &str) -> Option<u64> {
    u64::from_str_radix(position.split_once('-')?.0, 16).ok()
}

/// Largest acknowledged offset of a stream, which each of its clients has to reach.
pub fn last_acknowledged(history: &History, stream: &str) -> u64 {
    Streams::of(history, &mut Vec::new()).last_acknowledged(stream)
}

/// Checks a run with the embedded store, which no fault of a minority lets lose a message.
pub fn embedded(history: &History) -> CheckResult {
    check(history, &Losses::default())
}

/// Checks a run with Redis.
pub fn redis(history: &History) -> CheckResult {
    check(history, &Losses::of_redis(history))
}

fn check(history: &History, losses: &Losses) -> CheckResult {
    let mut anomalies = Vec::new();
    let mut streams = Streams::of(history, &mut anomalies);
    streams.add_arrivals(history, &mut anomalies);
    anomalies.extend(streams.disorder(losses));
    let counts = Readers::judge(history, &streams, losses, &mut anomalies);
    let acknowledged = streams.acknowledged();
    let summary = format!(
        "{acknowledged} messages were acknowledged. Clients got {}, {} of them after a return and {} whose sender had \
         died, and were told of {} gaps.",
        counts.arrivals, counts.recovered, counts.orphans, counts.gaps
    );
    let faults = history.faults();
    let has = |names: &[&str]| {
        faults
            .iter()
            .any(|fault| names.contains(&fault.f()) && fault.kind() == Kind::Ok)
    };
    let failovers = if has(&[FAILOVER]) {
        TESTED_FAILOVERS_MIN
    } else {
        0
    };

    CheckResult::new("messages", &["I14"], summary, anomalies)
        .figure("messages_in_gaps", counts.in_gaps)
        .figure("refused", streams.refused())
        .at_least("acknowledged", 50, acknowledged)
        .at_least("arrivals", 200, counts.arrivals)
        .at_least("recovered", 20, counts.recovered)
        .figure("starts_with_a_gap", counts.starts_with_gap)
        .at_least(
            "returns_without_a_position",
            3,
            counts.returns_without_position,
        )
        .at_least(
            "recovered_after_a_service",
            1,
            counts.recovered_after_service,
        )
        .at_end("ended_clients", counts.clients.max(2), counts.ended)
        .at_least(
            "orphans_on_open_connections",
            usize::from(has(&[KILL_SENDER])),
            counts.live_orphans,
        )
        .at_least("gaps", usize::from(has(&losses::CERTAIN)), counts.gaps)
        .at_least_under(
            FAILOVER,
            "failovers_with_a_late_message",
            failovers,
            counts.tested_splits.len(),
        )
}

fn anomaly(name: &str, what: String, events: &[usize]) -> Anomaly {
    Anomaly {
        name: name.to_owned(),
        what,
        events: events.to_vec(),
    }
}

/// Observations of all clients in the order of the history, each with its event.
fn observations(history: &History) -> impl Iterator<Item = (&crate::history::Event, Observation)> {
    let events = history
        .events
        .iter()
        .filter(|event| event.f == FOLLOW && event.kind == Kind::Ok);
    events.filter_map(|event| Some((event, Observation::deserialize(&event.value).ok()?)))
}
