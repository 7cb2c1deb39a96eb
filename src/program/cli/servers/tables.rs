//! Tables of `switchboard servers`.

use std::collections::{BTreeMap, BTreeSet};

use switchboard_api::diagnosis::Finding;
use switchboard_wire::http::{Server, ServerApplication, ServerEndCounts, ServerList};

use crate::cli::findings;
use crate::cli::phrases::{in_app, listed, listed_up_to, span};
use crate::cli::print::{self, or_none};
use crate::cli::{CommandError, Output, OutputOptions};

/// Names in one cell, and in one of `-o wide`.
const CELL_NAMES_MAX: usize = 2;
const WIDE_CELL_NAMES_MAX: usize = 10;

/// Prints one row for each application, and the findings.
pub(super) fn applications(list: &ServerList, output: OutputOptions) -> Result<(), CommandError> {
    let columns = [
        "application",
        "servers",
        "connections",
        "state",
        "hosts",
        "libraries",
        "keys",
        "carriers",
        "recent ends",
    ];
    let names_max = if output.format == Output::Wide {
        WIDE_CELL_NAMES_MAX
    } else {
        CELL_NAMES_MAX
    };
    let cell = |names: &[String]| or_none(listed_up_to(names, names_max));

    let mut table = output.table(&columns, &[]);
    for application in &list.applications {
        let cells = [
            in_app(application.app.as_deref(), &application.name),
            application.servers.to_string(),
            application.connections.to_string(),
            states(application, &list.servers),
            cell(&application.hosts),
            cell(&application.libraries),
            cell(&application.keys),
            cell(&application.carriers),
            end_counts(application.ends),
        ];
        table.row(cells, []);
    }
    table.show()?;

    // A script that reads rows expects no other lines.
    if output.no_headers {
        return Ok(());
    }
    let problems: Vec<_> = list.findings.iter().map(Finding::from).collect();
    findings::show(&problems)
}

/// Common state of the servers of an application, or the number of servers in each state.
fn states(application: &ServerApplication, servers: &[Server]) -> String {
    let mut counts = BTreeMap::<_, u64>::new();
    for server in servers {
        if server.app == application.app && server.group == application.name {
            *counts.entry(server.state.as_str()).or_default() += 1;
        }
    }

    if counts.len() > 1 {
        return tally(counts);
    }
    counts.into_keys().next().unwrap_or("gone").to_owned()
}

fn end_counts(ends: ServerEndCounts) -> String {
    tally([
        ("crashed", ends.crashed),
        ("cut off", ends.cut_off),
        ("key revoked", ends.key_revoked),
        ("closed", ends.closed),
    ])
}

fn tally(counts: impl IntoIterator<Item = (&'static str, u64)>) -> String {
    let parts: Vec<_> = counts
        .into_iter()
        .filter(|(_, count)| *count > 0)
        .map(|(name, count)| format!("{count} {name}"))
        .collect();
    or_none(listed(&parts))
}

/// Prints one row for each server.
pub(super) fn processes(list: &ServerList, output: OutputOptions) -> Result<(), CommandError> {
    let columns = [
        "server",
        "application",
        "connections",
        "state",
        "draining",
        "host",
        "pid",
        "library",
        "version",
        "key",
        "carrier",
    ];

    let mut table = output.table(&columns, &["epoch", "remote", "lease left"]);
    for server in &list.servers {
        let cells = [
            server.name.clone(),
            in_app(server.app.as_deref(), &server.group),
            server.connections.to_string(),
            server.state.as_str().to_owned(),
            String::from(if server.draining { "yes" } else { "no" }),
            or_none(server.host.as_ref()),
            or_none(server.pid),
            or_none(server.library.as_ref()),
            or_none(server.version.as_ref()),
            or_none(server.key.as_ref()),
            server.carrier.clone(),
        ];
        let wide_cells = [
            server.epoch.to_string(),
            or_none(server.remote.as_ref()),
            or_none(server.lease_remaining_ms.map(|ms| format!("{ms} ms"))),
        ];
        table.row(cells, wide_cells);
    }
    table.show()
}

/// Prints one row for each ended server, and the latest advice for each cause.
pub(super) fn ends(list: &ServerList, output: OutputOptions) -> Result<(), CommandError> {
    let columns = [
        "server",
        "application",
        "cause",
        "connections",
        "host",
        "ended",
    ];

    let mut table = output.table(&columns, &["epoch", "key", "carrier"]);
    for end in &list.ended {
        let cells = [
            end.name.clone(),
            in_app(end.app.as_deref(), &end.group),
            end.cause.as_str().to_owned(),
            end.connections.to_string(),
            or_none(end.host.as_ref()),
            format!("{} ago", span(end.age_ms)),
        ];
        let wide_cells = [
            end.epoch.to_string(),
            or_none(end.key.as_ref()),
            end.carrier.clone(),
        ];
        table.row(cells, wide_cells);
    }
    table.show()?;

    let mut explained = BTreeSet::new();
    for end in &list.ended {
        let cause = end.cause.as_str();
        if explained.insert(cause) {
            print::note(&format!("{cause}: {}", print::visible(&end.advice)));
        }
    }
    note_window(list, "ends");
    Ok(())
}

/// Prints one row for the refusals with the same cause and origin.
pub(super) fn refusals(list: &ServerList, output: OutputOptions) -> Result<(), CommandError> {
    let columns = [
        "cause",
        "count",
        "application",
        "host",
        "remote",
        "key",
        "latest",
        "message",
    ];

    let mut table = output.table(&columns, &["app", "refused by"]);
    for refusal in &list.refused {
        let cells = [
            refusal.cause.as_str().to_owned(),
            refusal.count.to_string(),
            or_none(refusal.application.as_ref()),
            or_none(refusal.host.as_ref()),
            refusal.remote.clone(),
            or_none(refusal.key.as_ref()),
            format!("{} ago", span(refusal.age_ms)),
            refusal.message.clone(),
        ];
        table.row(
            cells,
            [or_none(refusal.app.as_ref()), refusal.process.clone()],
        );
    }
    table.show()?;

    note_window(list, "refusals");
    Ok(())
}

/// Says how far a table reaches back, so that an empty one is not mistaken for good news.
fn note_window(list: &ServerList, rows: &str) {
    print::note(&format!(
        "these are the newest {rows} of the last {}",
        span(list.window_ms)
    ));
}
