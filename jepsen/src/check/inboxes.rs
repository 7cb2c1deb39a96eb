//! Checker of inboxes: each stored message is confirmed by a client, or a watch reports it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::History;
use crate::verdict::{Anomaly, CheckResult};

/// Name of the notes about a message that the store has acknowledged.
pub const STORED: &str = "inbox-stored";

/// The same for a confirmation, before a client sends it.
pub const CONFIRMING: &str = "inbox-confirming";

/// The same for an event `inbox.unconfirmed`.
pub const REPORTED: &str = "inbox-reported";

/// Messages of each kind without which a run proves nothing.
const MESSAGES_MIN: usize = 10;

/// Place in an inbox.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Place {
    /// User of the inbox.
    pub user: String,
    /// Offset of the position.
    pub offset: u64,
}

/// Highest offset of each user in the notes with this name.
fn highest(history: &History, name: &str) -> BTreeMap<String, u64> {
    let mut all = BTreeMap::new();
    for Place { user, offset } in history.notes(name) {
        let highest = all.entry(user).or_insert(offset);
        *highest = offset.max(*highest);
    }
    all
}

fn covers(highest: &BTreeMap<String, u64>, message: &Place) -> bool {
    highest.get(&message.user) >= Some(&message.offset)
}

/// Stored messages that no client has confirmed.
fn unconfirmed(history: &History) -> impl Iterator<Item = Place> {
    let confirmed = highest(history, CONFIRMING);
    let stored = history.notes(STORED);
    stored.filter(move |message| !covers(&confirmed, message))
}

/// Stored messages that are neither confirmed nor reported.
pub fn unaccounted(history: &History) -> Vec<Place> {
    let reported = highest(history, REPORTED);
    unconfirmed(history)
        .filter(|message| !covers(&reported, message))
        .collect()
}

/// Checks a run.
pub fn check(history: &History) -> CheckResult {
    let anomaly = |Place { user, offset }| Anomaly {
        name: String::from("neither confirmed nor reported"),
        what: format!("{user}: the message at {offset:x}"),
        events: Vec::new(),
    };
    let anomalies = unaccounted(history).into_iter().map(anomaly).collect();

    let unconfirmed = unconfirmed(history).count();
    let confirmed = history.notes::<Place>(STORED).count() - unconfirmed;
    let summary =
        format!("Clients confirmed {confirmed} messages, and left {unconfirmed} to the back end.");
    CheckResult::new("inboxes", &["I21"], summary, anomalies)
        .at_least("confirmed messages", MESSAGES_MIN, confirmed)
        .at_least("unconfirmed messages", MESSAGES_MIN, unconfirmed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Recorder;

    #[test]
    fn a_message_needs_a_confirmation_or_a_report_of_its_own_inbox_up_to_its_place() {
        let recorder = Recorder::default();
        for (name, user, offset) in [
            (STORED, "ann", 1),
            (STORED, "ann", 2),
            (STORED, "ann", 3),
            (CONFIRMING, "ann", 1),
            (REPORTED, "ann", 2),
            (REPORTED, "bob", 3),
        ] {
            let user = user.to_owned();
            recorder.note(name, &Place { user, offset });
        }

        let anomalies = check(&recorder.history()).anomalies;
        assert_eq!(
            Vec::from_iter(anomalies.iter().map(|it| &it.what)),
            ["ann: the message at 3"]
        );
    }
}
