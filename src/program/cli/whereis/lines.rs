//! Diagnosis of a user as lines for people.

use switchboard_api::diagnosis::{GatewayOnPath, GatewayState, UserDiagnosis};
use switchboard_wire::http::{EndedServer, Server, ServerState};

use crate::cli::phrases::{labelled, listed_up_to, span};
use crate::cli::{findings, history};

/// Topics that are spelled out. `-o json` has all.
const TOPICS_MAX: usize = 50;

/// One line for each fact, and the next step.
pub(super) fn of(diagnosis: &UserDiagnosis) -> String {
    let mut lines: Vec<_> = diagnosis.servers.iter().map(server).collect();
    lines.extend(diagnosis.gateways.iter().map(gateway));
    if let Some(topics) = &diagnosis.topics {
        let topics = listed_up_to(topics, TOPICS_MAX);
        lines.push(labelled("topics", topics.as_deref().unwrap_or("none")));
    }

    lines.extend(history::lines(&diagnosis.record));
    lines.extend(diagnosis.ended_server.iter().map(ended_server));
    for finding in &diagnosis.findings {
        lines.push(labelled(findings::label(finding), &finding.title));
    }
    for why in &diagnosis.unknown {
        lines.push(labelled("not known", why));
    }

    lines.push(labelled("next step", &diagnosis.next_step));
    lines.join("\n")
}

fn server(server: &Server) -> String {
    let pid = server.pid.map(|pid| pid.to_string());
    let description = description(&[
        ("application", server.application.as_deref()),
        ("host", server.host.as_deref()),
        ("pid", pid.as_deref()),
        ("library", server.library.as_deref()),
        ("version", server.version.as_deref()),
        ("key", server.key.as_deref()),
        ("carrier", Some(&server.carrier)),
    ]);

    let state = match server.state {
        ServerState::Unknown => "in an unknown state",
        state => state.as_str(),
    };
    let drain = if server.draining { " and draining" } else { "" };
    labelled(
        "server",
        &format!("{} is {state}{drain} ({description})", server.name),
    )
}

fn ended_server(server: &EndedServer) -> String {
    let description = description(&[
        ("application", server.application.as_deref()),
        ("host", server.host.as_deref()),
        ("key", server.key.as_deref()),
        ("carrier", Some(&server.carrier)),
    ]);

    let age = span(server.age_ms);
    let cause = server.cause.as_str().replace('_', " ");
    labelled(
        "server",
        &format!("{} ended {age} ago: {cause} ({description})", server.name),
    )
}

/// Known values, each behind its name.
fn description(fields: &[(&str, Option<&str>)]) -> String {
    let known = fields
        .iter()
        .filter_map(|(name, value)| value.map(|value| format!("{name} {value}")));
    known.collect::<Vec<_>>().join(", ")
}

fn gateway(gateway: &GatewayOnPath) -> String {
    let label = if gateway.is_carrier {
        "carrier"
    } else {
        "gateway"
    };
    let state = match gateway.state {
        GatewayState::Serving => "is serving",
        GatewayState::Draining => "is draining",
        GatewayState::Silent => "is silent",
        GatewayState::Unreachable => "does not answer at its peer address",
        GatewayState::Gone => "has no session",
        GatewayState::Unknown => "has an unconfirmed lease",
    };
    labelled(label, &format!("{} {state}", gateway.name))
}
