//! Findings about the directory nodes. A silent node that takes the message store down is one
//! fault, and gets one finding.

use switchboard_wire::http::Member;
use switchboard_wire::process_report::StalledPart;

use super::facts::{Facts, is_silent};
use super::finding::{Finding, NO_NEW_CLIENTS, NO_WRITES, NOBODY, Subject, UNCONFIRMED};
use super::phrases::{counted, enumerated, node_name, sentence, size};
use super::{pushes, store};

/// Kind of the finding that too few nodes answer.
pub(super) const NO_MAJORITY: &str = "no_majority";

/// Log entries that a node may lack while it works normally.
const LAG_MAX: u64 = 1000;

pub(super) fn of(facts: &Facts) -> Vec<Finding> {
    let silent: Vec<&Member> = facts
        .members()
        .iter()
        .filter(|it| is_absent(facts, it))
        .collect();
    let mut findings = Vec::new();

    if !facts.has_majority() {
        findings.push(lost_majority(facts, &silent));
        findings.extend(store::of(facts).filter(|_| !store::is_embedded(facts)));
        findings.extend(facts.members().iter().filter_map(|it| stalled(facts, it)));
        return findings;
    }

    findings.extend(unknown(facts));
    findings.extend(no_writes(facts));
    findings.extend(store::of(facts));
    findings.extend(silent_nodes(facts, &silent));
    findings.extend(facts.members().iter().filter_map(|it| of_node(facts, it)));
    findings
}

/// A stalled node may be silent, too, but has a finding of its own.
fn is_absent(facts: &Facts, member: &Member) -> bool {
    is_silent(member) && facts.stall_of(member).is_none()
}

/// Voters that would store a new entry.
fn working_voters(facts: &Facts) -> usize {
    let works = |it: &&Member| {
        !is_silent(it)
            && facts.stall_of(it) != Some(StalledPart::Disk)
            && it.short_of_space.is_none()
    };
    facts.voters().filter(works).count()
}

/// Sentence about the number of voters that can still fail.
fn margin(facts: &Facts) -> String {
    match working_voters(facts).checked_sub(facts.quorum()) {
        None => String::from("No majority is left for changes."),
        Some(0) => String::from("If one more node fails, no new client can connect."),
        Some(spare) => format!("{} can fail.", counted(spare as u64, "more node")),
    }
}

/// Instruction to start the silent nodes.
fn restart(silent: &[&Member]) -> String {
    let names = silent
        .iter()
        .map(|it| format!("node {} ({})", it.id, it.peer));
    format!("Start {} again.", enumerated(names))
}

/// The directory works, but this process can't read the state of its nodes.
fn unknown(facts: &Facts) -> Option<Finding> {
    let error = facts.cluster.as_ref().err();
    let error = error.filter(|error| !error.is_withheld())?;

    let title = "The state of the directory nodes is not known";
    let finding = Finding::new(Subject::Nodes, "nodes_unknown", title)
        .effect(UNCONFIRMED)
        .text(sentence(&error.message));
    Some(finding.remedy("Ask another process, and check the network path to the nodes."))
}

fn lost_majority(facts: &Facts, silent: &[&Member]) -> Finding {
    let effect = if facts.reaches_no_gateway() {
        NOBODY
    } else {
        NO_NEW_CLIENTS
    };
    let finding = |title| Finding::new(Subject::Nodes, NO_MAJORITY, title).bad(effect);
    let cluster = match &facts.cluster {
        Ok(cluster) => cluster,
        Err(error) => {
            return finding("No directory node answers this process")
                .text(sentence(&error.message))
                .remedy("Start the nodes, or repair the network between them and this process.");
        }
    };

    let answering = facts.voters().filter(|it| !is_silent(it)).count();
    let voters = counted(facts.voters().count() as u64, "directory node");
    let quorum = facts.quorum();
    let (title, verdict) = if answering < quorum {
        (
            "The directory has no majority",
            format!("and {quorum} must"),
        )
    } else {
        (
            "The directory has no leader",
            String::from("but none leads"),
        )
    };

    let remedy = if !cluster.loading.is_empty() {
        String::from("Nodes load their state, and can lead only after that. Restart none of them.")
    } else if answering >= quorum || silent.is_empty() {
        String::from("Wait for the election. If no node wins, check the network between the nodes.")
    } else {
        restart(silent)
    };

    let sentences = [
        Some(format!("{answering} of {voters} answer here, {verdict}.")),
        Some(String::from("Answers show the last known state.")),
        pushes::without_majority(facts),
        store::is_embedded(facts).then(|| String::from("Stored pushes fail.")),
    ];
    let text = Vec::from_iter(sentences.into_iter().flatten()).join(" ");
    finding(title).remedy(remedy).text(text)
}

/// A majority that answers heartbeats, and makes no changes.
fn no_writes(facts: &Facts) -> Option<Finding> {
    let leader = facts
        .members()
        .iter()
        .find(|it| Some(it.id) == facts.leader())?;
    let report = facts
        .processes
        .node(leader.id)
        .and_then(|it| it.report.as_ref());
    let storing = facts
        .voters()
        .filter(|it| !is_silent(it) && facts.stall_of(it) != Some(StalledPart::Disk));

    let text = if facts
        .stall_of(leader)
        .is_some_and(|part| part != StalledPart::Disk)
    {
        format!("The leader, node {}, makes no progress.", node_name(leader))
    } else if storing.count() < facts.quorum() || report.is_some_and(|it| it.lacks_commits) {
        String::from("A majority of the nodes answers, but does not store new entries.")
    } else {
        return None;
    };

    let finding = Finding::new(Subject::Nodes, NO_WRITES, "The directory makes no changes");
    let remedy = "Repair the nodes that make no progress, and start those that do not answer.";
    Some(finding.bad(NO_NEW_CLIENTS).text(text).remedy(remedy))
}

fn silent_nodes(facts: &Facts, silent: &[&Member]) -> Option<Finding> {
    let names: Vec<String> = silent.iter().map(|it| node_name(it)).collect();
    let title = match &names[..] {
        [] => return None,
        [name] => format!("Directory node {name} does not answer"),
        _ => format!("Directory nodes {} do not answer", names.join(", ")),
    };
    let effect = if working_voters(facts) < facts.quorum() {
        String::new()
    } else {
        String::from("The other nodes have a majority. ")
    };

    let finding = Finding::new(Subject::Nodes, "node_silent", title);
    let remedy = format!("{} Replace a node whose disk is lost.", restart(silent));
    Some(finding.text(effect + &margin(facts)).remedy(remedy))
}

fn stalled(facts: &Facts, member: &Member) -> Option<Finding> {
    let part = facts.stall_of(member)?;
    let title = format!("Node {} makes no progress", node_name(member));

    let finding = Finding::new(Subject::Nodes, "node_stalled", title);
    let text = format!("The process runs, but {}. {}", part.cause(), margin(facts));
    Some(finding.text(text).remedy(format!("{}.", part.remedy())))
}

fn of_node(facts: &Facts, member: &Member) -> Option<Finding> {
    let name = node_name(member);
    let finding = |kind, title: String| Finding::new(Subject::Nodes, kind, title);
    if let Some(stalled) = stalled(facts, member) {
        return Some(stalled);
    }

    if let Some(free) = member.short_of_space {
        let full = finding("disk_full", format!("The disk of node {name} is full"))
            .text(format!(
                "{} are free, so the node takes no new entries.",
                size(free)
            ))
            .remedy("Free some space.");
        let has_spare = working_voters(facts) >= facts.quorum();
        return Some(if has_spare {
            full
        } else {
            full.bad(NO_NEW_CLIENTS)
        });
    }

    if facts.is_loading(member) {
        let vote = if member.role == "voter" {
            " It counts for the majority, but can’t lead."
        } else {
            ""
        };
        let loading = finding("node_loading", format!("Node {name} loads its state"))
            .text(format!("The node serves no requests yet.{vote}"))
            .remedy("Wait before you restart another node.");
        return Some(loading);
    }

    let lag = member
        .lag
        .filter(|lag| *lag > LAG_MAX && !is_silent(member))?;
    let text = format!(
        "The node lacks {lag} log entries. Its disk or network is slow, or it has just started."
    );
    Some(finding("node_behind", format!("Node {name} is behind")).text(text))
}
