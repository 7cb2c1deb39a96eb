//! One leader: all acknowledged writes belong to one log.
//!
//! In one log, a write that begins after another one was acknowledged gets a higher revision, and
//! the final state has both. Two leaders count revisions apart, and the writes of one get lost.

use std::collections::BTreeSet;

use crate::history::{History, Operation};
use crate::verdict::{Anomaly, CheckResult};

/// Operation that bans the user in its key, and returns the revision.
pub const BAN: &str = "ban";

/// Operation that returns all banned users, according to the node in its key.
pub const LIST: &str = "bans";

/// An acknowledged write.
struct Write<'a> {
    operation: Operation<'a>,
    acknowledged: u64,
    revision: u64,
}

impl<'a> Write<'a> {
    fn of(operation: Operation<'a>) -> Option<Self> {
        Some(Self {
            operation,
            acknowledged: operation.known()?,
            revision: operation.result()?["revision"].as_u64()?,
        })
    }

    fn node(&self) -> &str {
        self.operation.invoked.value["node"]
            .as_str()
            .unwrap_or_default()
    }
}

/// Checks the order of the revisions, and that every list has the writes before it.
pub fn check(history: &History) -> CheckResult {
    let writes: Vec<Write<'_>> = history.of(BAN).into_iter().filter_map(Write::of).collect();
    let mut anomalies = out_of_order(&writes);
    anomalies.extend(
        history
            .of(LIST)
            .iter()
            .filter_map(|list| lost(&writes, list)),
    );
    let summary = match anomalies.len() {
        0 => format!("All {} acknowledged writes are in one log.", writes.len()),
        count => format!(
            "{count} times the {} acknowledged writes do not fit one log.",
            writes.len()
        ),
    };
    CheckResult::new("leaders", &["I1", "I10", "I11"], summary, anomalies)
        .figure("writes", writes.len())
}

/// Writes whose revision is not above all that were acknowledged before their start. `writes` are
/// in the order of their starts.
fn out_of_order(writes: &[Write<'_>]) -> Vec<Anomaly> {
    let mut by_end: Vec<&Write<'_>> = writes.iter().collect();
    by_end.sort_by_key(|write| write.acknowledged);
    let (mut ended, mut highest) = (by_end.into_iter().peekable(), None::<&Write<'_>>);
    let mut anomalies = Vec::new();
    for write in writes {
        while let Some(before) =
            ended.next_if(|before| before.acknowledged < write.operation.began())
        {
            highest = highest
                .filter(|highest| highest.revision >= before.revision)
                .or(Some(before));
        }
        if let Some(before) = highest.filter(|before| before.revision >= write.revision) {
            let what = format!(
                "{} acknowledged a write at revision {}, which began after {} had acknowledged one at revision {}.",
                write.node(),
                write.revision,
                before.node(),
                before.revision
            );
            let events = vec![
                before.operation.invoked.index,
                write.operation.invoked.index,
            ];
            anomalies.push(Anomaly {
                name: "two leaders".to_owned(),
                what,
                events,
            });
        }
    }
    anomalies
}

fn lost(writes: &[Write<'_>], list: &Operation<'_>) -> Option<Anomaly> {
    let listed: BTreeSet<&str> = list
        .result()?
        .as_array()?
        .iter()
        .filter_map(|user| user.as_str())
        .collect();
    let is_lost = |write: &&Write<'_>| {
        write.acknowledged < list.began() && !listed.contains(write.operation.key())
    };
    let lost: Vec<&Write<'_>> = writes.iter().filter(is_lost).collect();
    let first = lost.first()?.operation;
    let what = format!(
        "{} lacks {} acknowledged bans, first that of {}.",
        list.key(),
        lost.len(),
        first.key()
    );
    Some(Anomaly {
        name: "lost write".to_owned(),
        what,
        events: vec![first.invoked.index, list.invoked.index],
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::check::made_up::SequentialHistory;
    use crate::history::Kind;

    fn found(story: &SequentialHistory) -> Vec<String> {
        check(&story.history())
            .anomalies
            .into_iter()
            .map(|anomaly| anomaly.name)
            .collect()
    }

    fn ban(story: &mut SequentialHistory, user: &str, revision: u64) {
        story.ok(
            BAN,
            user,
            json!({ "node": "node-1" }),
            json!({ "revision": revision }),
        );
    }

    #[test]
    fn concurrent_writes_take_any_order_and_an_unknown_one_may_be_missing() {
        let mut story = SequentialHistory::default();
        let slow = story.begin(BAN, "slow", json!({ "node": "node-2" }));
        ban(&mut story, "fast", 8);
        story.end(slow, Kind::Ok, json!({ "revision": 7 }), None);
        story.begin(BAN, "unknown", json!({ "node": "node-3" }));
        ban(&mut story, "last", 9);
        story.ok(LIST, "node-1", Value::Null, json!(["fast", "last", "slow"]));
        assert_eq!(found(&story), [""; 0]);
    }

    #[test]
    fn a_second_leader_shows_in_its_revisions_and_in_the_loss_of_its_writes() {
        let mut story = SequentialHistory::default();
        ban(&mut story, "real", 90);
        ban(&mut story, "beside", 5);
        ban(&mut story, "again", 90);
        assert_eq!(found(&story), ["two leaders"; 2]);
        story.ok(LIST, "node-2", Value::Null, json!(["real", "again"]));
        assert_eq!(found(&story)[2..], ["lost write"]);
    }
}
