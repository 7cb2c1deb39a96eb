//! Late broadcasts (I19): no client gets a message from before its subscription.
//!
//! Operations: `broadcast` with the name of its message as the key, which is `ok` with any answer;
//! `subscribe` of a new user; and `arrival` of a message at that user.

use std::collections::BTreeMap;

use super::coverage;
use crate::history::History;
use crate::verdict::{Anomaly, CheckResult};

/// Fault that keeps frames in buffers until it is healed.
pub const HELD_FRAMES: &str = "partition-inbound";

/// Time after the answer to a broadcast within which a new client may still get it, in ns. A
/// gateway estimates the age of a frame from the last heartbeat that came in time.
const MARGIN: u64 = 1_000_000_000;

/// Checks all arrivals of broadcasts that had an answer.
pub fn check(history: &History) -> CheckResult {
    let broadcasts = history.of("broadcast");
    let answered = broadcasts
        .iter()
        .filter_map(|it| Some((it.key(), it.known()?)));
    let answered: BTreeMap<&str, u64> = answered.collect();
    let subscriptions = history.of("subscribe");
    let subscribed: BTreeMap<_, _> = subscriptions.iter().map(|it| (it.key(), it)).collect();

    let mut judged = 0;
    let mut late = 0;
    let mut anomalies = Vec::new();
    for arrival in history.of("arrival") {
        let message = arrival.result().and_then(|data| data.as_str());
        let Some((message, answered)) = message.and_then(|name| answered.get_key_value(name))
        else {
            continue;
        };
        judged += 1;
        late += usize::from(arrival.began() > answered + MARGIN);

        if let Some(subscription) = subscribed.get(arrival.key())
            && subscription.began() > answered + MARGIN
        {
            let after_ms = (subscription.began() - answered) / 1_000_000;
            anomalies.push(Anomaly {
                name: String::from("message from before the subscription"),
                what: format!(
                    "{} came {after_ms} ms after the answer to {message}, and got it",
                    arrival.key()
                ),
                events: vec![subscription.invoked.index, arrival.invoked.index],
            });
        }
    }

    let summary =
        format!("{judged} broadcasts arrived, {late} of them over 1 s after their answer.");
    let late_wanted = usize::from(coverage::injections(history, HELD_FRAMES) > 0);
    CheckResult::new("broadcasts", &["I19"], summary, anomalies)
        .at_least("arrivals", 500, judged)
        .at_least_under(HELD_FRAMES, "late arrivals", late_wanted, late)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::check::told::TimedHistory;

    #[test]
    fn a_late_message_may_reach_only_a_client_that_was_there() {
        for (subscribed_ms, anomalies) in [(0, 0), (1200, 0), (1400, 1)] {
            let history = TimedHistory::default()
                .ok((100, 300), ("broadcast", "m"), Value::Null, json!(504))
                .ok(
                    (subscribed_ms, 5000),
                    ("subscribe", "ann"),
                    Value::Null,
                    Value::Null,
                )
                .ok((9000, 9000), ("arrival", "ann"), Value::Null, json!("m"))
                .history();
            assert_eq!(
                check(&history).anomalies.len(),
                anomalies,
                "{subscribed_ms}"
            );
        }
    }
}
