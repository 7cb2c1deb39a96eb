//! Findings that must and must not appear under faults whose effect is certain.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::Value;

use crate::history::{Kind, Operation};

/// Faults that stop their victims for as long as they last.
const STOPS: [&str; 7] = [
    "kill",
    "kill-all",
    "kill-leader",
    "kill-follower",
    "kill-gateway",
    "pause",
    "pause-leader",
];

const DISK_HANG: &str = "disk-hang";
const LOG_BLOCKED: &str = "log-blocked";

/// Start of the names of partitions. Relays can hide one, so no finding about it is due.
const PARTITION: &str = "partition";

/// Findings that show a stopped node.
const OF_STOPPED_NODES: [&str; 2] = ["node_silent", "no_majority"];

/// Findings that none of these faults can cause.
const IMPOSSIBLE: [&str; 7] = [
    "disk_full",
    "all_draining",
    "no_deliver_url",
    "shared_deliver_url",
    "token_secrets_differ",
    "webhook_failing",
    "webhooks_paused",
];

/// Kind of a finding, and the gateway that it names.
#[derive(Debug, Clone, Copy)]
pub(super) struct Finding<'h> {
    pub(super) kind: &'h str,
    name: &'h str,
}

impl<'h> Finding<'h> {
    pub(super) fn parse(text: &'h Value) -> Option<Self> {
        let text = text.as_str()?;
        let (kind, name) = text.split_once(' ').unwrap_or((text, ""));
        Some(Self { kind, name })
    }
}

/// Faults that have lasted without a change, each with its victims.
#[derive(Debug, Clone)]
pub(super) struct SettledFaults<'h> {
    during: Range<u64>,
    victims: BTreeMap<&'h str, Vec<&'h str>>,
}

impl<'h> SettledFaults<'h> {
    /// Times in which only certain faults are active, from `settling` ns after the latest change.
    pub(super) fn all(faults: &[Operation<'h>], settling: u64) -> Vec<Self> {
        let mut all = Vec::new();
        let mut victims = BTreeMap::new();
        let mut changed = 0;

        for fault in faults {
            let is_certain = |name: &&str| {
                STOPS.contains(name)
                    || [DISK_HANG, LOG_BLOCKED].contains(name)
                    || name.starts_with(PARTITION)
            };
            if !victims.is_empty() && victims.keys().all(is_certain) {
                all.push(Self {
                    during: changed + settling..fault.began(),
                    victims: victims.clone(),
                });
            }

            changed = fault.known().unwrap_or(fault.began());
            match fault.f().strip_suffix("-end") {
                Some(healed) => drop(victims.remove(healed)),
                None if fault.kind() == Kind::Fail => {}
                None => drop(victims.insert(fault.f(), names(fault.result()))),
            }
        }
        all
    }

    pub(super) fn covers(&self, began: u64, ended: u64) -> bool {
        self.during.contains(&began) && self.during.contains(&ended)
    }

    /// Fault that no finding names. A process behind a partition can't know the other faults.
    pub(super) fn unnamed(&self, findings: &[Finding<'_>]) -> Option<String> {
        if self.has_partition() {
            return None;
        }

        let has = |kinds: &[&str]| findings.iter().any(|it| kinds.contains(&it.kind));
        let is_named = |victim: &&str| {
            if is_node(victim) {
                return has(&OF_STOPPED_NODES);
            }
            has(&["no_gateway", "more"]) || findings.iter().any(|it| it.name == *victim)
        };

        if let Some(victim) = self.stopped().find(|victim| !is_named(victim)) {
            return Some(format!("{victim} is stopped, beside {findings:?}"));
        }
        let misses_stall = self.victims.contains_key(DISK_HANG) && !has(&["node_stalled"]);
        misses_stall.then(|| format!("a disk hangs, beside {findings:?}"))
    }

    /// Finding whose cause is absent.
    pub(super) fn false_claim(&self, findings: &[Finding<'_>]) -> Option<String> {
        let has_stall = self.victims.contains_key(DISK_HANG);
        let is_node_harmed = has_stall || self.has_partition() || self.stopped().any(is_node);

        // A gateway may share the process of a node, or lose its lease with the majority.
        let is_false = |finding: &&Finding<'_>| match finding.kind {
            "node_silent" | "no_majority" | "no_writes" | "nodes_unknown" => !is_node_harmed,
            "node_stalled" => !has_stall,
            "log_blocked" => !self.victims.contains_key(LOG_BLOCKED),
            "gateway_silent" | "gateway_unreachable" => {
                !is_node_harmed && self.stopped().all(|victim| victim != finding.name)
            }
            kind => IMPOSSIBLE.contains(&kind),
        };
        let finding = findings.iter().find(is_false)?;
        Some(format!("{finding:?} under {:?}", self.victims))
    }

    fn has_partition(&self) -> bool {
        self.victims.keys().any(|name| name.starts_with(PARTITION))
    }

    fn stopped(&self) -> impl Iterator<Item = &'h str> {
        let stops = self.victims.iter().filter(|(name, _)| STOPS.contains(name));
        stops.flat_map(|(_, victims)| victims).copied()
    }
}

/// Names in the details of a fault: one, or a list.
fn names(details: Option<&Value>) -> Vec<&str> {
    match details {
        Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).collect(),
        one => Vec::from_iter(one.and_then(Value::as_str)),
    }
}

fn is_node(name: &str) -> bool {
    !name.starts_with("gw")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Whether a fault stays unnamed, and whether a finding is false.
    fn verdict(faults: &[(&'static str, &'static str)], findings: &[&str]) -> (bool, bool) {
        let victims = faults.iter().map(|(fault, victim)| (*fault, vec![*victim]));
        let settled = SettledFaults {
            during: 0..1,
            victims: victims.collect(),
        };
        let texts = Vec::from_iter(findings.iter().map(|finding| json!(finding)));
        let findings = Vec::from_iter(texts.iter().filter_map(Finding::parse));
        (
            settled.unnamed(&findings).is_some(),
            settled.false_claim(&findings).is_some(),
        )
    }

    #[test]
    fn each_of_two_faults_needs_its_finding_and_no_other_cause_is_blamed() {
        let both = [("kill", "gw-2"), (DISK_HANG, "node-1")];
        let right = ["gateway_lost gw-2", "node_stalled"];
        assert_eq!(verdict(&both, &right), (false, false));
        assert_eq!(verdict(&both, &right[..1]), (true, false));
        assert_eq!(verdict(&both, &right[1..]), (true, false));

        assert_eq!(verdict(&both[..1], &right), (false, true));
        assert_eq!(verdict(&both[..1], &["gateway_silent gw-1"]), (true, true));
        assert_eq!(verdict(&both[..1], &["no_majority"]), (true, true));
        assert_eq!(
            verdict(&[("pause", "node-3")], &["node_silent"]),
            (false, false)
        );

        let cut = [("partition-half", "node-1")];
        assert_eq!(verdict(&cut, &["no_majority"]), (false, false));
        assert_eq!(verdict(&cut, &["node_stalled"]), (false, true));
    }
}
