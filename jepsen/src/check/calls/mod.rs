//! Calls (I16): a call runs at most once, at one connection. A call that was answered `applied: no`
//! has not run and never will, each reply belongs to its call, and a call ends when its receiver is
//! known to be gone.
//!
//! All operations have a user as their key.
//!
//! | operation | content |
//! |---|---|
//! | `call` | a call with a unique name. A `fail` or an `info` has the response as its reason |
//! | `run` | arrival of a call at a socket. The agent answers with the name of the call |
//! | `grant`, `cancel` | a `welcome` or a `rebound`; a `cancel` frame |
//! | `look` | a linearizable read of the user's connections at one process |
//!
//! No rule depends on the speed of the machine, and each holds for every prefix of a history.

mod sightings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use switchboard_directory::ConnectionId;

use crate::history::{Event, History, Kind, Operation};
use crate::verdict::{Anomaly, CheckResult};
use sightings::Sightings;

/// Shortest pause between two looks that show a process at work.
pub const LOOK_PAUSE: Duration = Duration::from_millis(250);

/// Looks in a row after which a process must have acted on the end of a connection. Their pauses
/// add up to 1.5 s, and a call needs 0.1 s, or 0.8 s if it has to open a link.
const LOOKS_WITHOUT_RECEIVER: usize = 7;

const ANSWERED: &str = "calls answered";
const AFTER_A_WAIT: &str = "calls answered after a wait";
const OVERTAKING: &str = "calls answered out of order";
const REFUSED: &str = "calls not carried out";
const OFFLINE: &str = "calls to offline users";
const INTERRUPTED: &str = "calls ended with their receiver";
const TIMED_OUT: &str = "calls timed out";
const CANCELLED: &str = "calls cancelled at their client";

/// Outcomes, each with the least number that a valid run has.
pub const MINIMUMS: [(&str, usize); 8] = [
    (ANSWERED, 200),
    (AFTER_A_WAIT, 5),
    (OVERTAKING, 10),
    (REFUSED, 30),
    (OFFLINE, 10),
    (INTERRUPTED, 10),
    (TIMED_OUT, 5),
    (CANCELLED, 3),
];

/// Call with its traces in the history.
struct Call<'a> {
    operation: Operation<'a>,
    asked: &'a Value,
    /// Body of the response; null without one.
    response: Value,
    runs: &'a [&'a Event],
}

/// Broken rule: the name of the anomaly, its description, and further events that show it.
type Finding = (&'static str, String, Vec<usize>);

/// Checks all calls.
pub fn check(history: &History) -> CheckResult {
    let (operations, mut runs) = (history.operations(), BTreeMap::<&str, Vec<&Event>>::new());
    for run in observed(history, "run") {
        runs.entry(text(&run.value["call"])).or_default().push(run);
    }
    let calls = operations
        .iter()
        .filter(|operation| operation.f() == "call");
    let calls: Vec<Call<'_>> = calls
        .map(|operation| Call::new(*operation, &runs))
        .collect();
    let sightings = Sightings::new(&operations);
    let anomalies = calls
        .iter()
        .filter_map(|call| call.anomaly(&sightings, &calls))
        .collect();
    let mut counts = count(&calls, &sightings);
    counts.insert(
        CANCELLED,
        observed(history, "cancel")
            .filter(|of| of.value["reason"] == "cancelled")
            .count(),
    );
    let summary = format!("Of {} calls, {} have run.", calls.len(), runs.len());
    let lost = calls
        .iter()
        .filter(|call| call.reason() == "gateway_lost")
        .count();
    let checked = CheckResult::new("calls", &["I16"], summary, anomalies)
        .figure("calls whose gateway was lost", lost);
    let had = |what| counts.get(what).copied().unwrap_or_default();
    MINIMUMS
        .into_iter()
        .fold(checked, |checked, (what, wanted)| {
            checked.at_least(what, wanted, had(what))
        })
}

fn observed<'a>(history: &'a History, f: &'a str) -> impl Iterator<Item = &'a Event> {
    history
        .events
        .iter()
        .filter(move |event| event.f == f && event.kind == Kind::Ok)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Counts the calls by their outcomes. A call may have several.
fn count(calls: &[Call<'_>], sightings: &Sightings<'_>) -> BTreeMap<&'static str, usize> {
    let (mut counts, mut latest_ends) = (BTreeMap::new(), BTreeMap::new());
    for call in calls {
        let (kind, reason, connection) = (call.operation.kind(), call.reason(), call.connection());
        let is_answered = kind == Kind::Ok;
        let is_overtaking = is_answered && {
            let latest: &mut usize = latest_ends.entry(connection).or_default();
            *latest = call.ended().max(*latest);
            call.ended() < *latest
        };
        let has_waited =
            call.asked["wait_ms"].is_u64() && !sightings.knew(connection, call.began());
        for (what, is_so) in [
            (ANSWERED, is_answered),
            (AFTER_A_WAIT, is_answered && has_waited),
            (OVERTAKING, is_overtaking),
            (REFUSED, kind == Kind::Fail && !reason.is_empty()),
            (OFFLINE, reason == "offline"),
            (
                INTERRUPTED,
                matches!(reason, "disconnected" | "gateway_lost"),
            ),
            (TIMED_OUT, reason == "timeout"),
        ] {
            *counts.entry(what).or_default() += usize::from(is_so);
        }
    }
    counts
}

impl<'a> Call<'a> {
    fn new(operation: Operation<'a>, runs: &'a BTreeMap<&str, Vec<&'a Event>>) -> Self {
        let failure = || serde_json::from_str(operation.ended?.error.as_deref()?).ok();
        let (asked, response) = (
            &operation.invoked.value,
            operation.result().cloned().or_else(failure),
        );
        let runs = runs
            .get(text(&asked["call"]))
            .map_or(&[][..], Vec::as_slice);
        Self {
            operation,
            asked,
            response: response.unwrap_or_default(),
            runs,
        }
    }

    /// Index of the first event.
    fn began(&self) -> usize {
        self.operation.invoked.index
    }

    /// Index of the second event; above all others if the call is open.
    fn ended(&self) -> usize {
        self.operation.ended.map_or(usize::MAX, |ended| ended.index)
    }

    fn reason(&self) -> &str {
        text(&self.response["reason"])
    }

    /// Connection that the response names.
    fn connection(&self) -> &str {
        text(&self.response["connection"])
    }

    /// Whether the call may go to this connection of its user.
    fn is_for(&self, connection: &str, device: &Value) -> bool {
        self.asked["connection"]
            .as_str()
            .is_none_or(|asked| asked == connection)
            && (self.asked["device"].is_null() || self.asked["device"] == *device)
    }

    /// First rule that the call breaks.
    fn anomaly(&self, sightings: &Sightings<'_>, all: &[Self]) -> Option<Anomaly> {
        let (name, what, mut events) = self.judge_runs().or_else(|| match self.reason() {
            "offline" => self.judge_offline(sightings),
            "timeout" | "stalled" => self.judge_timeout(sightings),
            "disconnected" => self.judge_disconnect(sightings, all),
            "no_calls" => Some((
                "false refusal",
                String::from("was refused, but all clients take calls"),
                Vec::new(),
            )),
            _ => None,
        })?;
        events.extend(self.runs.iter().map(|run| run.index));
        events.extend(
            [self.began()]
                .into_iter()
                .chain(self.operation.ended.map(|ended| ended.index)),
        );
        events.sort_unstable();
        let (call, user, response) = (
            text(&self.asked["call"]),
            self.operation.key(),
            &self.response,
        );
        Some(Anomaly {
            name: name.to_owned(),
            what: format!("call {call} to {user} {what}; response {response}"),
            events,
        })
    }

    /// Compares the runs with the request and the response.
    fn judge_runs(&self) -> Option<Finding> {
        let (kind, response) = (self.operation.kind(), &self.response);
        let reply = response.get("reply").unwrap_or(&response["error"]["data"]);
        let (name, what) = match self.runs {
            [first, second, ..] => (
                "ran twice",
                format!("ran as {} and as {}", first.value, second.value),
            ),
            [run] if kind == Kind::Fail => ("refused call ran", format!("ran as {}", run.value)),
            [run] if !self.is_meant_for(run) => (
                "wrong receiver",
                format!("ran as {}, not as {}", run.value, self.asked),
            ),
            _ if kind == Kind::Ok && *reply != self.asked["call"] => {
                ("foreign reply", format!("got the reply {reply}"))
            }
            [] if kind == Kind::Ok => (
                "foreign reply",
                String::from("has a reply, but has not run"),
            ),
            [run] if !self.names(&run.value) => {
                ("wrong connection", format!("ran as {}", run.value))
            }
            _ => return None,
        };
        Some((name, what, Vec::new()))
    }

    fn is_meant_for(&self, run: &Event) -> bool {
        let (asked, found) = (
            self.asked["connection"].as_str(),
            text(&run.value["connection"]),
        );
        let connection = asked
            .filter(|asked| is_same_socket(asked, found))
            .unwrap_or(found);
        run.key.as_deref() == Some(self.operation.key())
            && self.is_for(connection, &run.value["device"])
    }

    /// Whether the response describes this run, as far as it describes one.
    fn names(&self, run: &Value) -> bool {
        let agrees = |field: &str| {
            self.response
                .get(field)
                .is_none_or(|named| *named == run[field])
        };
        let (named, found) = (self.connection(), text(&run["connection"]));
        let is_its_socket = if named == found {
            agrees("granted")
        } else {
            is_same_socket(named, found)
        };
        named.is_empty() || (is_its_socket && agrees("gateway") && agrees("id"))
    }

    /// A connection never returns, so one that was seen before and after the call has lasted.
    fn judge_offline(&self, sightings: &Sightings<'_>) -> Option<Finding> {
        let mut lasting = sightings.lasting(self.operation.key(), self.began(), self.ended());
        let (id, seen) = lasting.find(|(id, seen)| self.is_for(id, seen.device))?;
        Some((
            "false offline",
            format!("missed {id}, which lasted throughout"),
            seen.events(),
        ))
    }

    /// The looks end before the timeout can, so a response that is late on its way is no anomaly.
    fn judge_timeout(&self, sightings: &Sightings<'_>) -> Option<Finding> {
        let timeout = self.asked["timeout_ms"].as_u64()? * 1_000_000;
        let open = self.operation.began()
            ..self
                .operation
                .ended?
                .time
                .min(self.operation.began() + timeout);
        let looks = sightings.looks_without(
            self.connection(),
            (self.operation.key(), text(&self.asked["api"])),
            open,
        );
        let what = format!(
            "timed out after its process had shown the end of its receiver {} times",
            looks.len()
        );
        (looks.len() >= LOOKS_WITHOUT_RECEIVER).then_some((
            "waited for a gone receiver",
            what,
            looks,
        ))
    }

    /// `disconnected` is true if the directory has ended the connection, or its socket has stopped.
    fn judge_disconnect(&self, sightings: &Sightings<'_>, all: &[Self]) -> Option<Finding> {
        let mut lasting = sightings.lasting(self.operation.key(), self.ended(), self.ended());
        let (id, seen) = lasting.find(|(id, _)| *id == self.connection())?;
        let later = all.iter().skip_while(|call| call.began() < self.ended());
        let run = later
            .flat_map(|call| call.runs)
            .find(|run| run.value["connection"] == id)?;
        let what = format!(
            "ended, but {id} stayed in the directory and ran the later call {}",
            run.value["call"]
        );
        Some((
            "false disconnect",
            what,
            [seen.events(), vec![run.index]].concat(),
        ))
    }
}

/// Whether the second id is the first one, or its successor after a `rebound`. A gateway may get a
/// new session while a call waits for the socket.
fn is_same_socket(first: &str, second: &str) -> bool {
    let ids = first
        .parse::<ConnectionId>()
        .ok()
        .zip(second.parse::<ConnectionId>().ok());
    ids.is_some_and(|(first, second)| first.serial == second.serial && first.epoch <= second.epoch)
}
