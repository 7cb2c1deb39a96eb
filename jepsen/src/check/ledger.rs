//! Pushes on session streams: each receiver gets those of one sender once, in order and without
//! delay, or somebody is told.
//!
//! | event | key | value |
//! |---|---|---|
//! | [`SENDING`] | sender | `n`, which counts from 1, and the receivers in `to` |
//! | [`ANSWER`] | sender | `n`, and whether the push is `settled` and was `sent_once` |
//! | [`ARRIVAL`] | receiver | `from`, `n`, and whether the receiver is `at_server` |
//! | [`NOTICE`] | receiver | `welcome`, `rebound` or `missed` |
//!
//! A push that its server has sent again on another stream may come late, and the memory of a
//! gateway for its key may be shrunken. So only its loss is judged everywhere.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Event, History, Kind};
use crate::verdict::{Anomaly, CheckResult};

/// Start of a push.
pub const SENDING: &str = "letter";
/// Response to a push.
pub const ANSWER: &str = "receipt";
/// Push at a receiver.
pub const ARRIVAL: &str = "post";
/// News for a receiver that it may have missed pushes.
pub const NOTICE: &str = "gap in the post";
/// Restart of the load balancer of a server.
pub const BALANCER: &str = "balancer";

/// Name of the figure that counts the arrivals.
pub const ARRIVED: &str = "pushes that arrived from streams";

/// Time within which a push arrives before the first fault, in ns. It is far above what a busy
/// machine takes, and below what the first burst takes if each slow result holds the next push.
const PROMPT_NS: u64 = 5_000_000_000;

/// Sender and number of a push.
type PushId<'a> = (&'a str, u64);

struct Push<'a> {
    sending: &'a Event,
    is_settled: bool,
    /// Whether the push went on one stream only, as far as its answer shows.
    is_sent_once: bool,
}

/// Pushes of one sender at one socket, since its last notice.
#[derive(Default)]
struct Account {
    latest: u64,
    arrived: BTreeSet<u64>,
}

#[derive(Default)]
struct Receiver<'a> {
    /// Index of the latest notice.
    told_at: usize,
    accounts: BTreeMap<&'a str, Account>,
}

struct Ledger<'a> {
    pushes: BTreeMap<PushId<'a>, Push<'a>>,
    /// Each receiver with each push that it has got at any time.
    arrivals: BTreeSet<(&'a str, PushId<'a>)>,
    /// Time of the first fault.
    calm_until: u64,
    receivers: BTreeMap<&'a str, Receiver<'a>>,
    anomalies: Vec<Anomaly>,
}

fn key(event: &Event) -> &str {
    event.key.as_deref().unwrap_or_default()
}

fn number(event: &Event) -> u64 {
    event.value["n"].as_u64().unwrap_or_default()
}

fn id_of(arrival: &Event) -> PushId<'_> {
    let sender = arrival.value["from"].as_str().unwrap_or_default();
    (sender, number(arrival))
}

/// Checks the pushes of all correspondents.
pub fn check(history: &History) -> CheckResult {
    let events = || history.events.iter().filter(|event| event.kind == Kind::Ok);
    let mut ledger = Ledger::of(history);
    for event in events() {
        match event.f.as_str() {
            NOTICE => ledger.tell(event),
            ARRIVAL => ledger.arrive(event),
            _ => {}
        }
    }

    let sent = ledger.pushes.len();
    let arrived = ledger.arrivals.len();
    let summary = format!("Servers sent {sent} pushes, which arrived {arrived} times.");
    CheckResult::new("ledger", &["I15", "I17"], summary, ledger.anomalies)
        .figure(ARRIVED, arrived)
        .at_least(ARRIVED, 100, arrived)
}

impl<'a> Ledger<'a> {
    /// Collects the facts about each push, whenever they became known.
    fn of(history: &'a History) -> Self {
        let first_fault = history.faults().first().map(|fault| fault.began());
        let mut ledger = Self {
            pushes: BTreeMap::new(),
            arrivals: BTreeSet::new(),
            calm_until: first_fault.unwrap_or(u64::MAX),
            receivers: BTreeMap::new(),
            anomalies: Vec::new(),
        };

        for event in history.events.iter().filter(|event| event.kind == Kind::Ok) {
            let id = (key(event), number(event));
            match event.f.as_str() {
                SENDING => {
                    let push = Push {
                        sending: event,
                        is_settled: false,
                        is_sent_once: false,
                    };
                    ledger.pushes.insert(id, push);
                }
                ANSWER if let Some(push) = ledger.pushes.get_mut(&id) => {
                    push.is_settled = event.value["settled"] == true;
                    push.is_sent_once = event.value["sent_once"] == true;
                }
                ARRIVAL => drop(ledger.arrivals.insert((key(event), id_of(event)))),
                BALANCER => ledger.calm_until = ledger.calm_until.min(event.time),
                _ => {}
            }
        }
        ledger
    }

    fn tell(&mut self, notice: &'a Event) {
        let receiver = self.receivers.entry(key(notice)).or_default();
        receiver.told_at = notice.index;

        // A gateway forgets the keys of a connection with its id.
        if notice.value != "missed" {
            receiver.accounts.clear();
        }
    }

    fn arrive(&mut self, arrival: &'a Event) {
        let name = key(arrival);
        let id @ (sender, n) = id_of(arrival);
        let Some(push) = self.pushes.get(&id).filter(|push| push.is_for(name)) else {
            return self.report("stray push", arrival, "was not sent to this receiver");
        };
        let receiver = self.receivers.entry(name).or_default();
        let account = receiver.accounts.entry(sender).or_default();
        let former = account.latest;
        let is_first = account.arrived.insert(n);
        account.latest = former.max(n);

        let is_lost = |(id, push): &(&PushId<'a>, &Push<'a>)| {
            let is_owed = push.is_settled && push.sending.index > receiver.told_at;
            is_owed && push.is_for(name) && !self.arrivals.contains(&(name, **id))
        };
        let skipped = (sender, former.min(n))..id;
        let lost = self.pushes.range(skipped).find(is_lost).map(|(id, _)| id.1);
        let is_late = arrival.time > push.sending.time + PROMPT_NS;

        if !is_first && (push.is_sent_once || arrival.value["at_server"] == true) {
            self.report("push twice", arrival, "arrived twice");
        } else if n < former && push.is_sent_once {
            self.report("out of order", arrival, &format!("arrived after {former}"));
        } else if let Some(lost) = lost {
            let what = format!("arrived without push {lost}, a failure or a notice");
            self.report("silent loss", arrival, &what);
        } else if is_late && arrival.time < self.calm_until {
            self.report("delay", arrival, "took more than 5 s without any fault");
        }
    }

    fn report(&mut self, name: &str, arrival: &Event, what: &str) {
        let (sender, n) = id_of(arrival);
        self.anomalies.push(Anomaly {
            name: name.to_owned(),
            what: format!("{}: push {n} of {sender} {what}", key(arrival)),
            events: vec![arrival.index],
        });
    }
}

impl Push<'_> {
    fn is_for(&self, receiver: &str) -> bool {
        let all = self.sending.value["to"].as_array();
        all.is_some_and(|all| all.iter().any(|name| name == receiver))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::history::Recorder;

    /// Anomalies of a history in which three pushes have answers, and the receiver sees `seen`: the
    /// number of a push, or 0 for `missed`.
    fn anomalies(settled: bool, sendings: u64, seen: &[u64], delay_ns: u64) -> Vec<String> {
        let recorder = Recorder::default();
        let client = recorder.client();
        client.observe(NOTICE, "r", json!("welcome"));
        for n in 1..=3 {
            client.observe(SENDING, "s", json!({ "n": n, "to": ["r"] }));
            let answer = json!({ "n": n, "settled": settled, "sent_once": sendings == 1 });
            client.observe(ANSWER, "s", answer);
        }
        for n in seen {
            match n {
                0 => client.observe(NOTICE, "r", json!("missed")),
                n => client.observe(ARRIVAL, "r", json!({ "from": "s", "n": n })),
            }
        }

        let mut history = recorder.history();
        history.events.last_mut().unwrap().time += delay_ns;
        let found = check(&history).anomalies;
        found.into_iter().map(|anomaly| anomaly.name).collect()
    }

    #[test]
    fn each_broken_promise_is_found_and_no_kept_one() {
        assert!(anomalies(true, 1, &[1, 2, 3], 0).is_empty());
        assert!(anomalies(true, 1, &[1, 0, 3], 0).is_empty());
        assert!(anomalies(false, 1, &[1, 3], 0).is_empty());
        assert!(anomalies(true, 2, &[1, 3, 2], 0).is_empty());

        assert_eq!(anomalies(true, 1, &[1, 3], 0), ["silent loss"]);
        assert_eq!(anomalies(false, 1, &[1, 3, 0, 2], 0), ["out of order"]);
        assert_eq!(anomalies(true, 1, &[1, 2, 2], 0), ["push twice"]);
        assert_eq!(anomalies(true, 1, &[1, 4], 0), ["stray push"]);
        assert_eq!(anomalies(true, 1, &[1, 2], PROMPT_NS), ["delay"]);
    }
}
