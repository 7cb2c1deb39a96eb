//! Diagnosis: whether everybody can be reached, and if not, who and why. The console, `status` and
//! `whereis` only show it.
//!
//! - `source` reads routes of the API, and `facts` collects their answers
//! - `nodes`, `store`, `gateways`, `servers`, `pushes` and `clients` judge the facts, without I/O
//! - `user/` picks the findings that concern one user, and chooses the next step
//!
//! Invariants:
//! - No read needs a majority.
//! - A fact that can't be read is a finding, unless the key may not read it.
//! - A finding claims only what the facts show.
//! - Names from outside enter a sentence only through `phrases::quoted`.
//! - One fault has one finding, and a fleet gets no more findings than a few processes.
//!
//! The facts are read with the key of the caller. So a diagnosis shows nothing that the caller
//! could not read.

mod clients;
mod facts;
mod finding;
mod gateways;
mod nodes;
pub(crate) mod phrases;
mod processes;
mod pushes;
mod servers;
mod source;
mod store;
#[cfg(test)]
mod tests;
mod user;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use switchboard_runtime::clock;
use switchboard_wire::http::FindingLevel;

pub(crate) use facts::Facts;
use facts::silence_ms;
pub use finding::{Finding, NO_WRITES, Subject};
use phrases::{counted, duration, inert, sentence};
pub use phrases::{node_name, with_hosts};
pub(crate) use processes::OWN_REPORT;
pub use processes::{Process, ProcessList, ProcessRole};
pub(crate) use source::{ReadError, Source};
pub(crate) use user::UserFacts;
pub use user::{GatewayOnPath, GatewayState, UserDiagnosis, UserRecord};

/// Most findings of one sort.
const NAMED_MAX: usize = 5;

/// Answer to `GET /v1/diagnosis`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// Severity of the headline; `null` without findings.
    pub level: Option<FindingLevel>,
    /// State of the cluster in a few words, for people.
    pub headline: String,
    /// Current problems, the worst first.
    pub findings: Vec<Finding>,
    /// Versions and states of the processes, if the key may read them.
    #[serde(flatten)]
    pub processes: ProcessList,
}

impl Diagnosis {
    /// Judges the facts.
    pub(crate) fn of(facts: &Facts) -> Self {
        let findings = judge(facts);
        let fine = if facts.sessions.is_ok() {
            "Everybody can be reached"
        } else {
            "The directory works"
        };

        let worst = findings.iter().find(|finding| finding.effect.is_some());
        let headline = match worst.and_then(|finding| finding.effect.clone()) {
            Some(effect) => effect,
            None if findings.is_empty() => fine.to_owned(),
            None => format!("{fine}, with {}", counted(findings.len() as u64, "warning")),
        };
        Self {
            level: findings.first().map(|finding| finding.level),
            headline,
            findings,
            processes: facts.processes.clone(),
        }
    }
}

/// All findings, the worst first.
fn judge(facts: &Facts) -> Vec<Finding> {
    let mut findings = if facts.has_majority() {
        with_majority(facts)
    } else {
        without_majority(facts)
    };

    findings.sort_by_key(|finding| finding.level);
    for finding in &mut findings {
        // The title has the hosts of the nodes that it names.
        let whole = format!("{} {}", finding.title, finding.text);
        let hosts = with_hosts(&whole, facts.members());
        finding.text = hosts[finding.title.len() + 1..].trim_start().to_owned();
    }
    findings
}

/// Findings about gateways, and about servers.
fn of_sessions(facts: &Facts) -> (Vec<Finding>, Vec<Finding>) {
    let mut fleet = servers::of(facts);
    let no_carrier = fleet.iter().position(|it| it.kind == "no_carrier");
    let no_carrier = no_carrier.map(|at| fleet.remove(at));
    (
        gateways::of(facts, no_carrier),
        abridged(fleet, NAMED_MAX, "servers"),
    )
}

/// Most other findings follow from a missing majority, and are left out.
fn without_majority(facts: &Facts) -> Vec<Finding> {
    let (gateways, mut fleet) = of_sessions(facts);
    fleet.retain(|finding| finding.kind != "silent");

    let mut findings = [nodes::of(facts), gateways, fleet, pushes::delivery(facts)].concat();
    findings.extend(gateways::unreachable(facts, &findings));
    findings.extend(gateways::lost(facts));
    findings
}

fn with_majority(facts: &Facts) -> Vec<Finding> {
    let directory = nodes::of(facts);
    let (gateways, fleet) = of_sessions(facts);
    let of_results = of_results(facts, &directory, !fleet.is_empty());
    let (no_writes, directory): (Vec<_>, Vec<_>) =
        directory.into_iter().partition(|it| it.kind == NO_WRITES);

    // Users without pushes come before clients that a drain keeps out.
    let mut findings = if facts.gateways().any(|it| it.draining) {
        [no_writes, fleet, gateways].concat()
    } else {
        [no_writes, gateways, fleet].concat()
    };
    findings.extend(pushes::delivery(facts));
    findings.extend(gateways::unreachable(facts, &findings));
    findings.extend(directory);
    findings.extend(clients::other_secrets(facts));
    findings.extend(clients::of(facts));
    findings.extend(of_results);

    findings.extend(gateways::lost(facts));
    findings.extend(pushes::unknown(facts).or_else(|| servers::unreported(facts)));
    findings.extend(paused_webhooks(facts));
    findings.extend(of_webhooks(facts));
    findings.extend(unready(facts, &findings));
    findings.extend(blocked_logs(facts));
    findings
}

/// Findings from the numbers of pushes, as far as those about the `directory` leave them open.
fn of_results(facts: &Facts, directory: &[Finding], is_server_named: bool) -> Vec<Finding> {
    let Ok(results) = &facts.pushes else {
        return Vec::new();
    };
    let is_about_store = |it: &Finding| it.effect.as_deref() == Some(finding::STORED_PUSHES_FAIL);
    let is_store_named = directory.iter().any(is_about_store);

    let mut findings = pushes::outages(results, is_store_named);
    let is_outage_named = is_store_named || !findings.is_empty();
    findings.extend(pushes::missed(results));
    findings.extend(pushes::failed(results, is_outage_named, is_server_named));
    findings
}

fn paused_webhooks(facts: &Facts) -> Option<Finding> {
    facts.webhooks.as_ref().ok().filter(|list| list.paused)?;

    let title = "Webhooks are paused since the restore";
    let finding = Finding::new(Subject::Webhooks, "webhooks_paused", title)
        .text("The receivers from the backup, and those of apps, get no events.")
        .remedy("If this cluster replaces the original, run `switchboard webhooks resume`.");
    Some(finding)
}

fn of_webhooks(facts: &Facts) -> Vec<Finding> {
    let webhooks = facts.webhooks.iter().flat_map(|list| &list.webhooks);
    let findings = webhooks.filter_map(|webhook| {
        let failing = webhook.failing.as_ref()?;
        let age_ms = clock::wall_ms().saturating_sub(clock::wall_ms_of(&failing.since)?);
        let title = format!(
            "Webhook {} has been failing for {}",
            webhook.id,
            duration(age_ms)
        );
        Some(
            Finding::new(Subject::Webhooks, "webhook_failing", title)
                .text(sentence(&inert(&failing.error))),
        )
    });
    abridged(findings.collect(), NAMED_MAX, "webhooks")
}

/// Processes that are not ready for a reason that the `others` do not give.
fn unready(facts: &Facts, others: &[Finding]) -> Vec<Finding> {
    if others.iter().any(|finding| finding.kind == NO_WRITES) {
        return Vec::new();
    }
    let is_explained = |process: &Process| {
        let mut members = facts.members().iter().filter(|it| process.is_node(it.id));
        let mut gateways = facts.gateways().filter(|it| process.is_gateway(&it.id));
        members
            .any(|it| facts::is_silent(it) || facts.is_loading(it) || facts.stall_of(it).is_some())
            || gateways.any(|it| it.draining || silence_ms(it).is_some())
    };

    let reports = facts
        .processes
        .reports()
        .filter(|(process, _)| !is_explained(process));
    let findings = reports.filter_map(|(process, report)| {
        let why = sentence(report.unready.as_ref()?);
        let title = format!("The {} is not ready", process.name());
        Some(Finding::new(Subject::Cluster, "not_ready", title).text(why))
    });
    abridged(findings.collect(), NAMED_MAX, "processes")
}

fn blocked_logs(facts: &Facts) -> Vec<Finding> {
    let blocked = facts
        .processes
        .reports()
        .filter(|(_, it)| it.dropped_log_lines > 0);
    let findings = blocked.map(|(process, report)| {
        let title = format!("The log of {} is not read", process.name());
        let lines = counted(report.dropped_log_lines, "line");
        Finding::new(Subject::Cluster, "log_blocked", title)
            .text(format!("The process works, but has dropped {lines}."))
            .remedy("Check the program that reads its stderr, and the disk of that program.")
    });
    abridged(findings.collect(), NAMED_MAX, "logs")
}

/// At most `max` findings: the first ones, and one that stands for the rest.
fn abridged(mut findings: Vec<Finding>, max: usize, about: &str) -> Vec<Finding> {
    if findings.len() <= max {
        return findings;
    }

    let rest = findings.split_off(max - 1);
    let worst = rest
        .iter()
        .find(|it| it.effect.is_some())
        .unwrap_or(&rest[0]);
    let title = format!(
        "{} about {about}",
        counted(rest.len() as u64, "more finding")
    );
    findings.push(Finding {
        level: worst.level,
        effect: worst.effect.clone(),
        ..Finding::new(worst.subject, "more", title)
            .text(format!("The next one: {}.", rest[0].title))
    });
    findings
}
