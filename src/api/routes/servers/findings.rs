//! Findings: the current problems of servers. A group has one finding for each cause, whatever the
//! number of its processes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use switchboard_wire::http::FindingLevel::{Bad, Warn};
use switchboard_wire::http::{
    EndedServer, FindingLevel, Server, ServerEndCause, ServerFinding, ServerState,
    StreamRefusalCause,
};
use switchboard_wire::stream_report::StreamEnd;

use super::facts::Facts;
use super::groups::{Group, WithStream};
use super::lockouts::Lockout;
use super::phrases::{self, last, of_group};
use crate::diagnosis::phrases::{counted, listed, quoted};

/// Time for which a failed server is a finding although others serve, in ms.
const FAILURE_MS: u64 = 60_000;

/// Time in which a server without a stream usually attaches again or ends, in ms.
const REATTACH_MS: u64 = 2000;

/// Time in which a stream leaves a drained carrier, in ms: several rounds over all addresses.
const MOVE_MS: u64 = 10_000;

/// Time by which a successor may precede the end of a lease, in ms. A process that was blocked
/// returns at once, and the reports of its end and of its return are not simultaneous.
const SKEW_MS: u64 = 500;

/// Most findings in an answer.
const FINDINGS_MAX: usize = 50;

/// Most findings about refusals alone, because a caller without a key chooses its group.
const LOCKOUTS_MAX: usize = 5;

/// Cause of a lockout before the first refusal tells more.
const KEY_OR_APP: &str = "a key was revoked or has expired, or an app has ended";

/// Consequence of a cut.
const ORPHANS: &str = "If a process still holds its clients, they get no pushes until it returns.";

type End<'f> = WithStream<'f, EndedServer>;

/// Judges the groups. The worst findings come first.
pub(super) fn of(facts: &Facts, groups: &[Group<'_>]) -> Vec<ServerFinding> {
    let successors = Successors::new(facts);
    let mut findings = Vec::from_iter(no_carrier(facts, groups));
    let mut lockouts = Vec::new();

    for group in groups {
        let mut lockout = Lockout::of(facts, group);
        findings.extend(key_revoked(facts, group, &successors, &mut lockout));
        lockouts.extend(lockout.map(|lockout| (group, lockout)));

        findings.extend(failures(facts, group, &successors).or_else(|| detached(group)));
        findings.extend(unresponsive(group));
    }

    lockouts.sort_by_key(|(_, lockout)| Reverse(lockout.attempts()));
    lockouts.truncate(LOCKOUTS_MAX);
    for (group, lockout) in &lockouts {
        findings.push(refused(group, lockout));
    }
    findings.extend(unknown(groups));

    findings.sort_by_key(|finding| finding.level);
    findings.truncate(FINDINGS_MAX);
    findings
}

/// Age of the youngest stream that has not failed, by app and application.
struct Successors<'f>(BTreeMap<Option<&'f str>, BTreeMap<Option<&'f str>, u64>>);

impl<'f> Successors<'f> {
    fn new(facts: &'f Facts) -> Self {
        let mut ages = BTreeMap::<_, BTreeMap<_, u64>>::new();
        for stream in &facts.streams {
            if stream
                .close
                .is_none_or(|close| close.end == StreamEnd::Closed)
            {
                let of_app = ages.entry(stream.origin.app.as_deref()).or_default();
                let application = stream.origin.application.as_deref();
                let age = of_app.entry(application).or_insert(u64::MAX);
                *age = stream.age_ms.min(*age);
            }
        }
        Self(ages)
    }

    /// Whether a server of the same application has attached since this one was lost. An end
    /// without a name may be of any application.
    fn replace(&self, end: &End<'_>) -> bool {
        let Some(of_app) = self.0.get(&end.body.app.as_deref()) else {
            return false;
        };
        let youngest = match end.body.application.as_deref() {
            None => of_app.values().min(),
            application => of_app.get(&application),
        };

        let closed_ms = end
            .stream
            .and_then(|stream| stream.close)
            .map_or(0, |close| close.age_ms);
        let is_cut = end.body.cause == ServerEndCause::CutOff;
        let skew_ms = if is_cut { SKEW_MS } else { 0 };
        youngest.is_some_and(|age_ms| *age_ms < closed_ms.max(end.body.age_ms + skew_ms))
    }
}

/// Finding without its sentences.
fn finding(kind: &str, level: FindingLevel, group: Option<&Group<'_>>) -> ServerFinding {
    ServerFinding {
        kind: kind.to_owned(),
        level,
        group: group.map(|group| group.name.clone()),
        app: group.and_then(|group| group.app.clone()),
        title: String::new(),
        text: String::new(),
        remedy: String::new(),
    }
}

fn refused(group: &Group<'_>, lockout: &Lockout<'_>) -> ServerFinding {
    let reason = lockout.reason();
    ServerFinding {
        title: format!("Servers{} are refused: {reason}", of_group(group)),
        text: lockout.text(),
        remedy: lockout.remedy().to_owned(),
        ..finding("refused", Bad, Some(group))
    }
}

/// Servers that have lost their key or app, and have no successor. The finding takes the lockout
/// that follows from this loss.
fn key_revoked(
    facts: &Facts,
    group: &Group<'_>,
    successors: &Successors<'_>,
    lockout: &mut Option<Lockout<'_>>,
) -> Option<ServerFinding> {
    let mut ends = recent_ends(facts, group, &[ServerEndCause::KeyRevoked]);
    ends.retain(|end| !successors.replace(end));
    let latest = &ends.first()?.body;

    let lockout = lockout.take_if(|lockout| {
        [StreamRefusalCause::Key, StreamRefusalCause::App].contains(&lockout.cause)
    });
    if lockout.is_none() && latest.age_ms > FAILURE_MS {
        return None;
    }

    let keys = listed(ends.iter().filter_map(|end| end.body.key.as_deref()));
    let (cause, details, remedy) = match &lockout {
        Some(lockout) if lockout.cause == StreamRefusalCause::App => (
            "the app is disabled or removed",
            lockout.text(),
            lockout.remedy(),
        ),
        Some(lockout) => (
            "the key is revoked or has expired",
            lockout.text(),
            lockout.remedy(),
        ),
        None if keys.is_empty() => (
            KEY_OR_APP,
            "No server has returned.".into(),
            &*latest.advice,
        ),
        None => (KEY_OR_APP, format!("The key was {keys}."), &*latest.advice),
    };

    let subject = phrases::servers(ends.len(), group, ["is", "are"]);
    Some(ServerFinding {
        title: format!("{subject} locked out: {cause}"),
        text: format!("{} went offline. {details}", lost_connections(&ends)),
        remedy: remedy.to_owned(),
        ..finding("key_revoked", Bad, Some(group))
    })
}

/// Servers that have crashed or were cut off. Behind a proxy, a crash loop also has a detached
/// server at most times, so this finding includes those.
fn failures(
    facts: &Facts,
    group: &Group<'_>,
    successors: &Successors<'_>,
) -> Option<ServerFinding> {
    let causes = [ServerEndCause::Crashed, ServerEndCause::CutOff];
    let mut ends = recent_ends(facts, group, &causes);
    let latest = *ends.first()?;
    let is_fresh = latest.body.age_ms <= FAILURE_MS;

    // Without a report of its stream, an end may belong to another group that still has servers.
    let is_loss = |end: &End<'_>| end.body.connections > 0 && !successors.replace(end);
    let is_gone = group.servers.is_empty()
        && group.ends[0].body.epoch == latest.body.epoch
        && (latest.stream.is_some() || facts.servers.is_empty())
        && ends.iter().any(|end| is_loss(end));
    let may_hold_clients = |end: &End<'_>| end.body.cause == ServerEndCause::CutOff && is_loss(end);
    let has_orphans =
        (is_fresh || !group.servers.is_empty()) && ends.iter().any(|end| may_hold_clients(end));
    if !is_fresh && !is_gone && !has_orphans {
        return None;
    }

    let detached = detached(group);
    let (level, outlook) = match &detached {
        Some(detached) => (Bad, format!("{}. {}", detached.title, detached.text)),
        None if is_gone => (Bad, "No server is left.".to_owned()),
        None if has_orphans => (if is_fresh { Bad } else { Warn }, ORPHANS.to_owned()),
        None => (Warn, "Clients may have missed pushes.".to_owned()),
    };

    // A stream that was lost before its lease ended may belong to the same crash loop as others.
    let stream_end = latest.stream.and_then(|stream| Some(stream.close?.end));
    if (latest.body.cause, stream_end) != (ServerEndCause::CutOff, Some(StreamEnd::Lost)) {
        ends.retain(|end| end.body.cause == latest.body.cause);
    }

    let (kind, verb) = match (latest.body.cause, stream_end) {
        (ServerEndCause::Crashed, _) => ("crashes", ["crashed"; 2]),
        (_, Some(StreamEnd::Lost)) => (
            "cut_off",
            ["crashed or was cut off", "crashed or were cut off"],
        ),
        _ => ("cut_off", ["was cut off", "were cut off"]),
    };

    let subject = phrases::servers(ends.len(), group, verb);
    let lost = lost_connections(&ends);
    Some(ServerFinding {
        title: format!("{subject} in {}", last(ends.last()?.body.age_ms)),
        text: format!(
            "The latest was {}. {lost} ended. {outlook}",
            quoted(&latest.body.name)
        ),
        remedy: latest.body.advice.clone(),
        ..finding(kind, level, Some(group))
    })
}

fn detached(group: &Group<'_>) -> Option<ServerFinding> {
    let is_overdue = |live: &WithStream<'_, Server>| {
        let close = live.stream.and_then(|stream| stream.close);
        live.body.state == ServerState::Detached
            && close.is_none_or(|close| close.age_ms > REATTACH_MS)
    };
    let servers = select(std::slice::from_ref(group), is_overdue)?;

    let subject = phrases::servers(servers.len(), group, ["has", "have"]);
    Some(ServerFinding {
        title: format!("{subject} no stream"),
        text: format!("Pushes to {} fail.", with_connections(&servers)),
        remedy: "Check that the processes run, and that they reach a gateway. Behind a proxy, the \
                 users of a crashed server count as online until its lease ends."
            .to_owned(),
        ..finding("detached", Bad, Some(group))
    })
}

/// Stalled and silent servers. A blocked process is the one or the other, as it gets pushes or not.
fn unresponsive(group: &Group<'_>) -> Option<ServerFinding> {
    let states = [ServerState::Stalled, ServerState::Silent];
    let servers = select(std::slice::from_ref(group), |live| {
        states.contains(&live.body.state)
    })?;

    let names = with_connections(&servers);
    let is_stalled = |server: &&Server| server.state == ServerState::Stalled;
    let (kind, text) = if servers.iter().any(is_stalled) {
        (
            "stalled",
            format!("Pushes to {names} are not acknowledged, and time out."),
        )
    } else {
        (
            "silent",
            format!("Renewals of {names} are late. Users go offline when a lease ends."),
        )
    };

    let subject = phrases::servers(servers.len(), group, ["is", "are"]);
    Some(ServerFinding {
        title: format!("{subject} {kind}"),
        text,
        remedy: "Look for a blocked event loop, a paused process, a lack of CPU or a broken \
                 network path to the carrier. Restart a process that does not recover."
            .to_owned(),
        ..finding(kind, Bad, Some(group))
    })
}

fn no_carrier(facts: &Facts, groups: &[Group<'_>]) -> Option<ServerFinding> {
    if !facts.carriers.is_empty() {
        return stranded(facts, groups);
    }

    let was_cut_off = |group: &Group<'_>| group.end_counts.cut_off > 0;
    let has_servers = !facts.servers.is_empty() || groups.iter().any(was_cut_off);
    has_servers.then(|| ServerFinding {
        title: "No gateway runs that could carry servers".to_owned(),
        text: "The users of all servers get no pushes, although their sockets may be open."
            .to_owned(),
        remedy: "Start a gateway. The servers return by themselves.".to_owned(),
        ..finding("no_carrier", Bad, None)
    })
}

/// Servers that can't leave a drained carrier.
fn stranded(facts: &Facts, groups: &[Group<'_>]) -> Option<ServerFinding> {
    let has_open_carrier = facts.has_open_carrier();
    let servers = select(groups, |live| {
        let draining_ms = live.stream.and_then(|stream| stream.draining_ms);
        live.body.state != ServerState::Detached
            && (!has_open_carrier || draining_ms.is_some_and(|ms| ms > MOVE_MS))
    })?;

    let count = counted(servers.len() as u64, "server");
    let (title, remedy) = if has_open_carrier {
        (
            format!("The streams of {count} have not left a drained gateway"),
            "Give the servers the address of another gateway, or lift the drain with \
             `switchboard gateways undrain NAME`.",
        )
    } else {
        (
            format!("All gateways are drained: the streams of {count} have nowhere to go"),
            "Lift a drain with `switchboard gateways undrain NAME`, or start another gateway. The \
             streams then move by themselves.",
        )
    };

    Some(ServerFinding {
        title,
        text: format!(
            "Pushes still arrive, but a stop of {} takes {} offline, and no new server can attach \
             there.",
            carriers(&servers),
            connections(&servers),
        ),
        remedy: remedy.to_owned(),
        ..finding("no_carrier", Warn, None)
    })
}

fn unknown(groups: &[Group<'_>]) -> Option<ServerFinding> {
    let servers = select(groups, |live| live.body.state == ServerState::Unknown)?;

    let count = counted(servers.len() as u64, "server");
    Some(ServerFinding {
        title: format!("The state of {count} is unknown"),
        text: format!(
            "No report came from {}, so delivery to {} can't be confirmed.",
            carriers(&servers),
            connections(&servers),
        ),
        remedy: "Check that the carrier runs and that its peer address can be reached.".to_owned(),
        ..finding("unknown", Warn, None)
    })
}

/// Servers that meet a condition; `None` in place of an empty list.
fn select<'g>(
    groups: &'g [Group<'_>],
    is_wanted: impl Fn(&WithStream<'_, Server>) -> bool,
) -> Option<Vec<&'g Server>> {
    let all = groups.iter().flat_map(|group| &group.servers);
    let wanted = all.filter(|live| is_wanted(live));
    let servers: Vec<_> = wanted.map(|live| &live.body).collect();
    Some(servers).filter(|servers| !servers.is_empty())
}

fn recent_ends<'g, 'f>(
    facts: &Facts,
    group: &'g Group<'f>,
    causes: &[ServerEndCause],
) -> Vec<&'g End<'f>> {
    let is_wanted = |end: &&End<'_>| {
        causes.contains(&end.body.cause) && end.body.age_ms <= facts.ends.window_ms
    };
    group.ends.iter().filter(is_wanted).collect()
}

fn lost_connections(ends: &[&End<'_>]) -> String {
    let count = ends.iter().map(|end| end.body.connections).sum();
    counted(count, "connection")
}

fn connections(servers: &[&Server]) -> String {
    let count = servers.iter().map(|server| server.connections).sum();
    counted(count, "connection")
}

fn with_connections(servers: &[&Server]) -> String {
    let names = listed(servers.iter().map(|server| &*server.name));
    format!("{names} ({})", connections(servers))
}

fn carriers(servers: &[&Server]) -> String {
    listed(servers.iter().map(|server| &*server.carrier))
}
