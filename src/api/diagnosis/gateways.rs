//! Findings about gateways that are missing, silent, drained, out of reach or lost.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use switchboard_wire::http::Gateway;
use switchboard_wire::process_report::LostGateway;

use super::facts::{Facts, silence_ms};
use super::finding::{Finding, NO_NEW_CLIENTS, NOBODY, Subject, UNCONFIRMED, UNREACHED};
use super::phrases::{counted, duration, number, quoted, sentence};
use super::{NAMED_MAX, abridged};

/// Kinds of findings that keep all clients of gateways out.
pub(super) const NO_GATEWAY: &str = "no_gateway";
pub(super) const ALL_DRAINING: &str = "all_draining";

/// Kind of the finding about a gateway that does not answer at its peer address.
pub(super) const UNREACHABLE: &str = "gateway_unreachable";

/// Divisor of a lost gateway's users: so many may have closed their tabs in that moment.
const LEAVING_PART: u64 = 10;

/// Time after a loss from which the users who are still away count as offline like any others.
const RETURN_MS: u64 = 600_000;

/// Findings about the gateways with a session. `no_carrier` is the finding that no gateway takes
/// streams, which names the same fault as a missing or drained gateway.
pub(super) fn of(facts: &Facts, no_carrier: Option<Finding>) -> Vec<Finding> {
    if let Err(error) = &facts.sessions {
        let title = "The state of gateways is not known";
        let unknown = Finding::new(Subject::Gateways, "gateways_unknown", title)
            .effect(UNCONFIRMED)
            .text(sentence(&error.message));
        return Vec::from_iter((!error.is_withheld()).then_some(unknown));
    }

    let no_carrier = no_carrier.map(|finding| Finding {
        subject: Subject::Gateways,
        ..finding
    });
    if facts.gateways().next().is_none() {
        let none = Finding::new(Subject::Gateways, NO_GATEWAY, "No gateway runs")
            .text("No gateway is registered in the directory.")
            .remedy("Start a gateway.");
        return vec![no_carrier.unwrap_or(none).bad(NOBODY)];
    }

    let silent = facts.gateways().filter_map(silent).collect();
    let mut findings = abridged(silent, NAMED_MAX, "gateways");
    if facts.gateways().all(|gateway| gateway.draining) {
        findings.push(all_draining(facts, no_carrier));
    } else {
        findings.extend(no_carrier);
    }
    findings
}

fn all_draining(facts: &Facts, no_carrier: Option<Finding>) -> Finding {
    let drained = Finding::new(Subject::Gateways, ALL_DRAINING, "All gateways are draining")
        .text("Drained gateways accept no clients and no streams.")
        .remedy("End the drain of one, or start another one.");

    // The clients of servers still connect.
    let has_servers = facts.sessions().iter().any(|it| it.carrier.is_some());
    let place = if has_servers { " to the gateways" } else { "" };
    no_carrier
        .unwrap_or(drained)
        .bad(&format!("{NO_NEW_CLIENTS}{place}"))
}

fn silent(gateway: &Gateway) -> Option<Finding> {
    let late = duration(silence_ms(gateway)?);
    let name = quoted(&gateway.id);
    let connections = counted(gateway.connections, "connection");

    let finding = Finding::new(
        Subject::Gateways,
        "gateway_silent",
        format!("Gateway {name} is silent"),
    )
    .named(&gateway.id)
    .bad(UNREACHED)
    .text(format!(
        "It has not renewed its lease for {late}: its process stands still or has no network. \
             Its {connections} end with the lease, and their clients connect elsewhere."
    ))
    .remedy("Look at its process, its log and its machine.");
    Some(finding)
}

/// Gateways that renew their leases and don't answer, except those that other findings name.
pub(super) fn unreachable(facts: &Facts, others: &[Finding]) -> Vec<Finding> {
    let is_named = |gateway: &Gateway| {
        let names = |it: &Finding| it.is_bad() && it.name.as_ref() == Some(&gateway.id);
        others.iter().any(names)
    };
    let asker = facts.processes.processes.first().map(|own| own.name());
    let asker = asker.unwrap_or_default();

    let gateways = facts
        .gateways()
        .filter(|it| facts.is_unreachable(it) && !is_named(it));
    let findings = gateways.map(|gateway| {
        let name = quoted(&gateway.id);
        let title = format!("Gateway {name} does not answer at its peer address");
        let connections = counted(gateway.connections, "connection");

        Finding::new(Subject::Gateways, UNREACHABLE, title)
            .named(&gateway.id)
            .bad(UNREACHED)
            .text(format!(
                "It has a session with {connections}, but {asker} gets no answer from it. Pushes \
                 from there to its clients and servers fail."
            ))
            .remedy(format!(
                "Check that gateway {name} runs, and that all processes reach its --listen-peer \
                 at the address that it advertises."
            ))
    });
    abridged(findings.collect(), NAMED_MAX, "gateways")
}

/// Gateways that were lost. Each node remembers the losses since its own start. The memory of a
/// node that is cut off counts only if no majority knows better.
pub(super) fn lost(facts: &Facts) -> Vec<Finding> {
    let has_majority = facts.has_majority();
    let reports = facts.processes.reports();
    let reports = reports.filter(|(_, it)| it.is_confirmed || !has_majority);
    let mut losses: Vec<_> = reports.flat_map(|(_, it)| &it.lost_gateways).collect();

    // The newest loss of a gateway comes first, and of its reports the most current one.
    losses.sort_by_key(|loss| {
        Reverse((
            loss.epoch,
            loss.is_back,
            loss.sampled,
            Reverse(loss.missing),
        ))
    });
    let mut names = BTreeSet::new();
    losses.retain(|loss| names.insert(&loss.name));
    losses.sort_by_key(|loss| loss.age_ms);

    let findings = losses.into_iter().filter_map(of_loss).collect();
    abridged(findings, NAMED_MAX, "lost gateways")
}

/// A few missing users have closed their tabs. Many of them can't connect.
fn of_loss(loss: &LostGateway) -> Option<Finding> {
    let title = format!(
        "Gateway {} was lost {} ago",
        quoted(&loss.name),
        duration(loss.age_ms)
    );
    let finding = Finding::new(Subject::Gateways, "gateway_lost", title)
        .named(&loss.name)
        .text(loss_in_words(loss));

    if loss.age_ms < RETURN_MS && loss.missing > (loss.sampled / LEAVING_PART).max(1) {
        let start = if loss.is_back {
            ""
        } else {
            "Start the gateway again. "
        };
        let remedy = format!(
            "{start}Check that their clients reconnect by themselves, and that their address leads \
             to a running gateway."
        );
        return Some(
            finding
                .effect("Some users have not come back")
                .remedy(remedy),
        );
    }
    (!loss.is_back).then(|| finding.remedy("Start the gateway again."))
}

fn loss_in_words(loss: &LostGateway) -> String {
    let cause = if loss.has_died {
        "Its process ended."
    } else {
        "It was silent for longer than its lease."
    };
    let had = format!(
        "{cause} It had {}.",
        counted(loss.connections, "connection")
    );

    let users = if loss.sampled < loss.connections {
        format!("the first {}", counted(loss.sampled, "user"))
    } else {
        format!("its {}", counted(loss.sampled, "user"))
    };
    match loss.missing {
        _ if loss.sampled == 0 => had,
        0 => format!("{had} Of {users}, everybody has come back."),
        1 => format!("{had} Of {users}, 1 has not come back."),
        missing => format!("{had} Of {users}, {} have not come back.", number(missing)),
    }
}
