//! Findings from the results of the pushes that all processes have taken.

use std::collections::{BTreeSet, HashMap};

use switchboard_wire::http::{
    FailingGateway, FindingLevel, Gateway, OutageCause, PushCounts, PushOutage, PushResults,
    ServerState, TargetStatus,
};

use super::abridged;
use super::facts::Facts;
use super::finding::{
    Finding, MAY_BE_UNREACHED, STORED_PUSHES_FAIL, Subject, UNCONFIRMED, UNREACHED,
};
use super::phrases::{counted, duration, listed, process, processes, quoted, sentence};
use super::processes::Process;

/// Age up to which a failure describes the present, in ms.
const NOW_MS: u64 = 60_000;

/// The same for an outage of the directory or the store, which no later success ends.
const OUTAGE_MS: u64 = 15_000;

/// Age from which a timeout says nothing about a server that reads its stream again.
const RECOVERY_MS: u64 = 15_000;

/// Missed pushes in a minute that single clients can cause by leaving.
const MISSED_USUALLY: u64 = 10;

/// Most gateways with failing pushes that get a finding each.
const FAILING_MAX: usize = 4;

const NO_PUSHES: &str = "Some users can’t get pushes";
const SOME_FAIL: &str = "Some pushes fail";

/// Findings about gateways and servers whose users get no pushes.
pub(super) fn delivery(facts: &Facts) -> Vec<Finding> {
    let Ok(pushes) = &facts.pushes else {
        return Vec::new();
    };
    let failures: HashMap<_, _> = pushes
        .stats
        .failing
        .iter()
        .map(|it| (&it.gateway, it))
        .collect();
    let is_closed =
        |it: &Gateway| it.carrier.is_none() && pushes.stats.without_deliver_url.contains(&it.id);

    let occupied = || facts.sessions().iter().filter(|it| it.connections > 0);
    let failing = occupied().filter_map(|it| Some((it, *failures.get(&it.id)?)));
    let (servers, gateways): (Vec<_>, Vec<_>) = failing.partition(|(it, _)| it.carrier.is_some());

    let open = gateways.iter().filter(|(it, _)| !is_closed(it));
    let mut findings: Vec<_> = open.map(|(it, failure)| of_failure(it, failure)).collect();
    findings.sort_by_key(|finding| finding.level);

    let mut findings = abridged(findings, FAILING_MAX, "gateways");
    let closed: Vec<_> = occupied().filter(|it| is_closed(it)).collect();
    findings.extend(failing_servers(facts, servers));
    findings.extend(without_url(&closed, &failures));
    findings.extend(shared_url(facts, &pushes.shared_deliver_url));
    findings
}

/// One finding for all servers whose pushes fail, because a broken path to a carrier hits many.
fn failing_servers(
    facts: &Facts,
    mut failing: Vec<(&Gateway, &FailingGateway)>,
) -> Option<Finding> {
    if let Ok(list) = &facts.servers {
        let severe = || {
            list.findings
                .iter()
                .filter(|it| it.level == FindingLevel::Bad)
        };
        let explained = list.servers.iter().filter(|server| {
            severe().any(|it| it.group.as_ref() == Some(&server.group) && it.app == server.app)
        });
        let explained: BTreeSet<_> = explained.map(|server| &server.name).collect();

        // A sender keeps a failure until its own next success, but services leave it after a
        // timeout.
        let serving = list
            .servers
            .iter()
            .filter(|it| it.state == ServerState::Serving);
        let serving: BTreeSet<_> = serving.map(|server| &server.name).collect();
        failing.retain(|(_, failure)| {
            let is_past = failure.status == TargetStatus::Timeout && failure.age_ms > RECOVERY_MS;
            let has_recovered = is_past && serving.contains(&failure.gateway);
            !explained.contains(&failure.gateway) && !has_recovered
        });
    }

    let (server, failure) = failing.iter().min_by_key(|(_, failure)| failure.age_ms)?;
    let mut finding = of_failure(server, failure);
    if let others @ 1.. = failing.len() as u64 - 1 {
        finding.title += &format!(", and those to {}", counted(others, "more server"));
    }
    Some(finding)
}

fn of_failure(session: &Gateway, failure: &FailingGateway) -> Finding {
    let name = quoted(&session.id);
    let from = process(&failure.process);
    let (subject, kind, check) = match session.carrier.as_deref().map(quoted) {
        None => (
            Subject::Gateways,
            "gateway",
            format!("{from} reaches its peer address or its deliver_url"),
        ),
        Some(carrier) if from == format!("gateway {carrier}") => (
            Subject::Servers,
            "server",
            format!("it reaches its carrier {carrier}"),
        ),
        Some(carrier) => (
            Subject::Servers,
            "server",
            format!("{from} reaches its carrier {carrier}"),
        ),
    };
    let cause = match failure.status {
        TargetStatus::Unreachable => format!("could not reach the {kind}"),
        TargetStatus::Fenced => {
            format!("was refused, because the {kind} has not renewed its lease")
        }
        _ => String::from("got no valid answer in time"),
    };

    let titled = |verb| {
        Finding::new(
            subject,
            "pushes_fail",
            format!("Pushes to {kind} {name} {verb}"),
        )
    };
    let finding = if failure.age_ms < NOW_MS {
        titled("fail").bad(UNREACHED)
    } else {
        titled("failed").effect(MAY_BE_UNREACHED)
    };
    finding
        .named(&session.id)
        .text(format!(
            "{} in a row failed. The latest, {} ago from {from}, {cause}. The {kind} has {}.",
            counted(failure.pushes, "push"),
            duration(failure.age_ms),
            counted(session.connections, "connection"),
        ))
        .remedy(format!("Look at the {kind}, and check that {check}."))
}

fn without_url(
    closed: &[&Gateway],
    failures: &HashMap<&String, &FailingGateway>,
) -> Option<Finding> {
    let names = listed(closed.iter().map(|it| &*it.id));
    let (subject, name) = match closed {
        [] => return None,
        [only] => (format!("Gateway {names} has"), Some(only.id.clone())),
        _ => (format!("The gateways {names} have"), None),
    };

    let failures = || closed.iter().filter_map(|it| failures.get(&it.id));
    let effect = match failures().map(|failure| failure.pushes).sum() {
        0 => String::from("Lookups work, and no push has gone there lately."),
        failed => format!("{} failed there.", counted(failed, "push")),
    };

    let connections = closed.iter().map(|it| it.connections).sum();
    let title = format!("{} can’t get pushes", counted(connections, "connection"));
    let finding = Finding {
        name,
        ..Finding::new(Subject::Gateways, "no_deliver_url", title)
            .text(format!("{subject} no deliver_url. {effect}"))
            .remedy("If services push to these users, open the sessions with a deliver_url or on a stream.")
    };
    Some(if failures().any(|failure| failure.age_ms < NOW_MS) {
        finding.bad(UNREACHED)
    } else {
        finding.effect(NO_PUSHES)
    })
}

/// Gateways with the same `deliver_url`, such as workers behind one port.
fn shared_url(facts: &Facts, names: &[String]) -> Option<Finding> {
    let affected = || facts.gateways().filter(|it| names.contains(&it.id));
    affected().next()?;

    let title = format!(
        "{} share a deliver_url",
        counted(names.len() as u64, "gateway")
    );
    let finding = Finding::new(Subject::Gateways, "shared_deliver_url", title)
        .text(format!(
            "Each of {} has the deliver_url of another gateway. All pushes to such a URL reach one \
             process, and the users of the others get none.",
            listed(names.iter().map(String::as_str))
        ))
        .remedy(
            "Give each process a URL of its own, or leave the URL out of its Registry, which then \
             uses a stream.",
        );
    Some(if affected().any(|it| it.connections > 0) {
        finding.effect(NO_PUSHES)
    } else {
        finding
    })
}

/// Number of pushes with a result in the last `ms`.
fn total(pushes: &PushResults, ms: u64, result: fn(&PushCounts) -> u64) -> u64 {
    let intervals = ms.div_ceil(pushes.stats.interval_ms.max(1));
    let latest = pushes.stats.intervals.iter().rev().take(intervals as usize);
    latest.map(result).sum()
}

/// Findings about pushes that lacked the directory or the message store. `is_store_named` says
/// whether another finding explains the refusals of the store.
pub(super) fn outages(pushes: &PushResults, is_store_named: bool) -> Vec<Finding> {
    let recent = || pushes.outages.iter().filter(|it| it.age_ms < OUTAGE_MS);
    let of = |cause| -> Vec<&PushOutage> { recent().filter(|it| it.cause == cause).collect() };
    let names = |outages: &[&PushOutage]| processes(outages.iter().map(|it| &*it.process));
    let finding = |title: String| Finding::new(Subject::Cluster, "pushes_unavailable", title);
    let mut findings = Vec::new();

    if let outages @ [_, ..] = &of(OutageCause::Directory)[..] {
        let text = format!(
            "The receivers of pushes could not be confirmed at {}.",
            names(outages)
        );
        let remedy = "Check that every gateway and directory node reaches the leader; /readyz of \
                      each says why not.";
        let title = String::from("Pushes find no answer in the directory");
        findings.push(finding(title).bad(SOME_FAIL).text(text).remedy(remedy));
    }
    if is_store_named {
        return findings;
    }

    if let outages @ [latest, ..] = &of(OutageCause::MessageStore)[..] {
        let title = format!(
            "The message store did not take pushes at {}",
            names(outages)
        );
        let remedy =
            "If this goes on, run `switchboard messages store` with --api of that process.";
        let text = sentence(&latest.message);
        findings.push(
            finding(title)
                .bad(STORED_PUSHES_FAIL)
                .text(text)
                .remedy(remedy),
        );
    }

    if recent().next().is_none() && total(pushes, OUTAGE_MS, |it| it.unavailable) > 0 {
        let title = String::from("Pushes find no answer in the directory or the message store");
        let text = "The process that took them did not say which.";
        let remedy = "Look at /readyz and at the log of every gateway and directory node.";
        findings.push(finding(title).bad(SOME_FAIL).text(text).remedy(remedy));
    }
    findings
}

/// Finding that the clients miss most pushes, although their gateways answer.
pub(super) fn missed(pushes: &PushResults) -> Option<Finding> {
    let missed = total(pushes, NOW_MS, |it| it.missed);
    if missed <= MISSED_USUALLY.max(total(pushes, NOW_MS, |it| it.delivered)) {
        return None;
    }

    let title = format!(
        "Clients missed {} in the last minute",
        share(pushes, missed)
    );
    let finding = Finding::new(Subject::Cluster, "pushes_missed", title)
        .effect("Most pushes don’t reach their clients")
        .text(
            "Their gateways or servers answer, but the clients had left, read too slowly, or did \
             not acknowledge.",
        )
        .remedy("Send a test push to such a user: its result names the reason.");
    Some(finding)
}

/// Finding about failed pushes that neither an outage nor a finding about servers explains.
pub(super) fn failed(
    pushes: &PushResults,
    is_outage_named: bool,
    is_server_named: bool,
) -> Option<Finding> {
    let failed = total(pushes, NOW_MS, |it| it.failed);
    let unavailable = total(pushes, NOW_MS, |it| it.unavailable);
    let is_unexplained = (failed > 0 && !is_server_named) || (unavailable > 0 && !is_outage_named);
    if !is_unexplained || !pushes.stats.failing.is_empty() {
        return None;
    }

    let title = format!(
        "{} failed in the last minute",
        share(pushes, failed + unavailable)
    );
    let text = "The senders got an error, or the outcome `failed` or `partial`.";
    let finding = Finding::new(Subject::Cluster, "pushes_failed", title).text(text);

    let lately = |result| total(pushes, OUTAGE_MS, result);
    let is_lasting = lately(|it| it.failed) > MISSED_USUALLY.max(lately(|it| it.delivered));
    Some(if is_lasting {
        finding.effect("Most pushes fail")
    } else {
        finding
    })
}

/// Sentence about the pushes of the last minute, for a cluster without a majority.
pub(super) fn without_majority(facts: &Facts) -> Option<String> {
    let pushes = facts.pushes.as_ref().ok()?;
    let failed = total(pushes, NOW_MS, |it| it.failed + it.unavailable);
    if failed > 0 {
        return Some(format!(
            "{} failed in the last minute.",
            share(pushes, failed)
        ));
    }

    let answers = |it: &Gateway| {
        facts
            .processes
            .gateway(&it.id)
            .is_some_and(Process::answers)
    };
    let do_all_answer = facts.gateways().next().is_some() && facts.gateways().all(answers);
    do_all_answer.then(|| String::from("The gateways answer, and still deliver pushes."))
}

/// Part of the pushes that had a receiver, such as `3 of 90 pushes`.
fn share(pushes: &PushResults, part: u64) -> String {
    let all = total(pushes, NOW_MS, |it| {
        it.delivered + it.missed + it.failed + it.unavailable
    });
    format!("{part} of {}", counted(all, "push"))
}

/// Finding about results that are missing.
pub(super) fn unknown(facts: &Facts) -> Option<Finding> {
    let finding = Finding::new(
        Subject::Cluster,
        "unreported",
        "Results of pushes are missing",
    )
    .effect(UNCONFIRMED);
    let missing = match &facts.pushes {
        Ok(pushes) => facts.unexplained(&pushes.stats.unknown),
        Err(error) if error.is_withheld() => return None,
        Err(error) => return Some(finding.text(sentence(&error.message))),
    };

    let names = processes(missing.iter().copied());
    let text = format!(
        "No report came from {names}, so the pushes that services send there are not seen."
    );
    (!missing.is_empty()).then(|| finding.text(text).remedy(check_path(&names)))
}

/// Remedy for processes that run, and send no report.
pub(super) fn check_path(names: &str) -> String {
    format!("Check the network path to {names}, and the log there.")
}
