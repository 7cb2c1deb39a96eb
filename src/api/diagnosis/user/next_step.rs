//! Next step for an operator whose user gets no pushes.

use switchboard_wire::http::{Server, ServerEndCause, ServerState};

use super::{GatewayOnPath, GatewayState, UserDiagnosis, is_lockout};
use crate::diagnosis::clients::{CLIENTS_REFUSED, LatestRefusal};
use crate::diagnosis::finding::{Finding, Subject};
use crate::diagnosis::phrases::quoted;

const BANNED: &str = "The user is banned, so every new connection is refused. \
    `switchboard bans remove` lifts the ban.";

const LOGGED_OUT: &str = "The user was logged out, so gateways refuse the earlier tokens. \
    The client needs a new token.";

const NO_CONNECTION: &str = "No recent connection is known. Check the spelling of the user and \
    the app, and that the client connects and is registered under this name.";

const LOCKED_OUT: &str = "Some servers can't join the cluster, and their clients count as offline.";

const REACHABLE: &str = "No fault is known. Check that the sender names this user or one of \
    these topics, in the same app, and read the answer to its push.";

const WITHOUT_TOPICS: &str = "No fault is known, but the user has no topic and gets no push to \
    one. Check that the client subscribes, and read the answer to the push.";

const UNCONFIRMED: &str = "The user is registered, but not all facts could be read. \
    `switchboard push user` shows the result of a push for each connection.";

/// Chooses the step from the most specific known cause.
pub(super) fn of(diagnosis: &UserDiagnosis, refusal: Option<&LatestRefusal>) -> String {
    if diagnosis.record.ban.is_some() {
        BANNED.to_owned()
    } else if diagnosis.online {
        of_online(diagnosis)
    } else {
        of_offline(diagnosis, refusal)
    }
}

/// Step for the first fault on the way of a push. A server looks silent if its carrier is, so the
/// carrier comes first.
pub(super) fn fault_on_path(diagnosis: &UserDiagnosis) -> Option<String> {
    let stops_pushes = |it: &&Finding| it.name.is_some() && it.effect.is_some();
    let fault = diagnosis.gateways.iter().find_map(of_gateway);
    fault
        .or_else(|| diagnosis.servers.iter().find_map(of_server))
        .or_else(|| diagnosis.findings.iter().find(stops_pushes).map(as_step))
}

fn as_step(finding: &Finding) -> String {
    format!("{}. {}", finding.title, finding.remedy)
}

fn of_online(diagnosis: &UserDiagnosis) -> String {
    if let Some(step) = fault_on_path(diagnosis) {
        return step;
    }

    let topics = diagnosis.topics.as_deref().unwrap_or_default();
    if !diagnosis.unknown.is_empty() {
        UNCONFIRMED.to_owned()
    } else if let Some(topic) = topics.iter().find(|topic| topic.contains('*')) {
        let topic = quoted(topic);
        format!(
            "The topic {topic} is no pattern: it gets only pushes to exactly this name. \
             Subscribe to each topic by its name."
        )
    } else if topics.is_empty() {
        WITHOUT_TOPICS.to_owned()
    } else {
        REACHABLE.to_owned()
    }
}

fn of_gateway(gateway: &GatewayOnPath) -> Option<String> {
    let name = quoted(&gateway.name);
    match gateway.state {
        GatewayState::Serving | GatewayState::Draining => None,
        GatewayState::Silent | GatewayState::Gone => Some(format!(
            "The gateway {name} does not renew its lease, so pushes through it may fail. \
             Check its process and its network path to the directory nodes."
        )),
        GatewayState::Unreachable => Some(format!(
            "The gateway {name} does not answer at its peer address, so pushes through it fail. \
             Check that all processes reach that address."
        )),
        GatewayState::Unknown => Some(format!(
            "The leader has not confirmed the lease of the gateway {name}. \
             See `switchboard status`."
        )),
    }
}

fn of_server(server: &Server) -> Option<String> {
    let fault = match server.state {
        ServerState::Serving => return None,
        ServerState::Stalled => {
            "does not read its pushes. Look for a blocked event loop, a pause or a lack of CPU \
             time in that process."
        }
        ServerState::Silent => {
            "does not renew its lease. Check whether the process is frozen or cut off from its \
             carrier."
        }
        ServerState::Detached => {
            "has no stream. Check that the process runs, and reaches a gateway that is not \
             drained."
        }
        ServerState::Unknown => {
            "has an unknown state, because its carrier does not report. `switchboard push user` \
             shows the result of a push for each connection."
        }
    };
    Some(format!("The server {} {fault}", quoted(&server.name)))
}

fn of_offline(diagnosis: &UserDiagnosis, refusal: Option<&LatestRefusal>) -> String {
    let findings = || diagnosis.findings.iter();
    let last_end = diagnosis.record.last_end.as_ref();
    let is_lockout_named =
        last_end.is_some_and(|end| end.cause == ServerEndCause::KeyRevoked.as_str());

    // The client may have tried to connect since its last end.
    let lockout = findings().find(|it| is_lockout(it) && !is_lockout_named);
    let lockout = lockout.map(|finding| format!("{LOCKED_OUT} {}", finding.remedy));
    let obstacle = findings()
        .find(|it| it.subject != Subject::Servers)
        .map(as_step);
    let steps = [of_record(diagnosis).map(str::to_owned), lockout, obstacle];
    let mut steps: Vec<String> = steps.into_iter().flatten().collect();

    // Beside welcomed clients, a few refusals are no likelier than a wrong name.
    let refusal = refusal.filter(|_| findings().all(|it| it.kind != CLIENTS_REFUSED));
    let has_other_step = !steps.is_empty();
    if !has_other_step && refusal.is_none_or(|it| it.is_beside_welcomes) {
        steps.push(NO_CONNECTION.to_owned());
    }
    if let Some(refusal) = refusal.filter(|it| !has_other_step || !it.is_beside_welcomes) {
        steps.push(refusal.advice.clone());
    }
    steps.join(" ")
}

fn of_record(diagnosis: &UserDiagnosis) -> Option<&str> {
    let record = &diagnosis.record;
    let Some(end) = &record.last_end else {
        return record.logout.as_ref().map(|_| LOGGED_OUT);
    };

    // Both times have the same form, in UTC.
    if record
        .logout
        .as_ref()
        .is_some_and(|logout| logout.issued_before > end.at)
    {
        return Some(LOGGED_OUT);
    }

    // The carrier knows more about the end of a whole session, such as a proxy on its path.
    match &diagnosis.ended_server {
        Some(server) if server.cause.as_str() == end.cause => Some(&server.advice),
        _ => Some(&end.advice),
    }
}
