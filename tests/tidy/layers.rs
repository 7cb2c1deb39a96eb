//! Tables of the imports that are allowed between the parts of each package.

use crate::report;
use crate::source::{climbs, depth, imports, part_of, read, sources};
use crate::words::Where;

/// Parts of `src/program/` that each part may import. A part stands below all parts that import it.
/// The manifest of a package says which other packages it may import.
const PROGRAM_ARROWS: [(&str, &[&str]); 9] = [
    ("file_owner", &[]),
    ("installation", &["file_owner"]),
    ("shutdown", &[]),
    ("config", &["installation"]),
    // Verbs that work on the files of a node that does not run, and units of flags.
    ("cli", &["config", "installation", "file_owner", "shutdown"]),
    ("roles", &["cli", "config", "installation", "shutdown"]),
    ("command_line", &["cli", "config", "roles"]),
    // For jepsen/fuzz and for tests.
    ("fuzz", &["command_line", "config"]),
    ("process_list", &["command_line", "config"]),
];

/// Parts of `src/runtime/` that each part may import.
const RUNTIME_ARROWS: [(&str, &[&str]); 15] = [
    ("simulation", &[]),
    ("clock", &["simulation"]),
    ("threads", &["clock", "simulation"]),
    ("random", &[]),
    ("limit", &["simulation"]),
    ("lock", &[]),
    ("own_wakes", &[]),
    ("task_set", &["lock"]),
    ("signature", &[]),
    ("expiring_map", &["random"]),
    ("keyed_queue", &["random"]),
    ("text_file", &["threads"]),
    ("secret_file", &["text_file"]),
    ("secrets", &["random", "lock", "secret_file", "text_file"]),
    (
        "net",
        &[
            "random",
            "clock",
            "lock",
            "secrets",
            "signature",
            "simulation",
            "text_file",
            "threads",
        ],
    ),
];

/// Parts of `src/gateway/` that each part may import.
const GATEWAY_ARROWS: [(&str, &[&str]); 27] = [
    ("recovery", &[]),
    ("delivery_results", &[]),
    ("feed", &[]),
    ("lease", &[]),
    ("metrics", &[]),
    ("tokens", &[]),
    ("settings", &["tokens"]),
    ("replica", &["metrics", "settings"]),
    ("transport", &["settings"]),
    (
        "connection",
        &[
            "delivery_results",
            "lease",
            "metrics",
            "settings",
            "tokens",
            "transport",
        ],
    ),
    ("destinations", &["replica"]),
    ("table", &["connection"]),
    (
        "upstream",
        &["connection", "metrics", "replica", "settings", "tokens"],
    ),
    (
        "delivery",
        &[
            "connection",
            "delivery_results",
            "lease",
            "metrics",
            "replica",
            "settings",
            "table",
        ],
    ),
    (
        "streams",
        &["connection", "delivery", "metrics", "replica", "table"],
    ),
    ("presence", &["connection", "lease", "replica", "table"]),
    ("probe", &["lease", "replica", "table"]),
    (
        "session",
        &["connection", "lease", "metrics", "settings", "table"],
    ),
    (
        "peers",
        &[
            "connection",
            "delivery",
            "lease",
            "metrics",
            "presence",
            "replica",
            "session",
            "settings",
            "streams",
            "table",
            "transport",
        ],
    ),
    (
        "readiness",
        &["lease", "replica", "session", "settings", "table"],
    ),
    (
        "admission",
        &[
            "connection",
            "lease",
            "metrics",
            "peers",
            "readiness",
            "replica",
            "settings",
            "table",
            "tokens",
            "upstream",
        ],
    ),
    (
        "backend",
        &[
            "delivery",
            "feed",
            "peers",
            "readiness",
            "replica",
            "settings",
        ],
    ),
    ("removed_apps", &["connection", "delivery", "peers"]),
    (
        "driver",
        &[
            "admission",
            "connection",
            "metrics",
            "peers",
            "replica",
            "session",
            "settings",
            "table",
            "tokens",
            "transport",
            "upstream",
        ],
    ),
    ("drain", &["connection", "driver", "session"]),
    (
        "protocol",
        &[
            "admission",
            "connection",
            "driver",
            "metrics",
            "peers",
            "presence",
            "replica",
            "session",
            "settings",
            "streams",
            "tokens",
            "transport",
            "upstream",
        ],
    ),
    (
        "lifecycle",
        &[
            "admission",
            "backend",
            "delivery",
            "destinations",
            "drain",
            "driver",
            "lease",
            "metrics",
            "peers",
            "presence",
            "probe",
            "protocol",
            "readiness",
            "removed_apps",
            "replica",
            "session",
            "settings",
            "table",
        ],
    ),
];

/// Parts of `src/api/` that each part may import.
const API_ARROWS: [(&str, &[&str]); 32] = [
    ("answer", &[]),
    ("metric_table", &[]),
    ("gauge_sets", &["metric_table"]),
    ("app_metrics", &["gauge_sets", "metric_table"]),
    ("webhook_sender", &[]),
    ("nodes", &[]),
    ("policy", &[]),
    ("process_metrics", &[]),
    ("rule", &[]),
    ("spelling", &[]),
    ("token_bucket", &[]),
    ("backend", &["nodes"]),
    ("error", &["answer"]),
    ("limits", &["policy"]),
    (
        "telemetry",
        &[
            "app_metrics",
            "gauge_sets",
            "metric_table",
            "process_metrics",
        ],
    ),
    ("request_metrics", &["telemetry"]),
    ("console", &["backend", "error"]),
    (
        "context",
        &[
            "backend",
            "error",
            "limits",
            "request_metrics",
            "telemetry",
            "token_bucket",
        ],
    ),
    ("marks", &["error"]),
    (
        "pusher",
        &["app_metrics", "backend", "webhook_sender", "telemetry"],
    ),
    ("testing", &["backend"]),
    (
        "extract",
        &[
            "answer", "backend", "context", "error", "limits", "rule", "spelling",
        ],
    ),
    (
        "audit",
        &[
            "backend",
            "context",
            "error",
            "extract",
            "policy",
            "rule",
            "telemetry",
        ],
    ),
    ("route", &["context", "extract", "limits", "rule"]),
    (
        "middleware",
        &[
            "answer",
            "audit",
            "backend",
            "context",
            "error",
            "extract",
            "limits",
            "policy",
            "route",
            "rule",
            "spelling",
            "telemetry",
        ],
    ),
    (
        "routes",
        &[
            "answer",
            "app_metrics",
            "audit",
            "backend",
            "context",
            "webhook_sender",
            "error",
            "extract",
            "limits",
            "marks",
            "middleware",
            "nodes",
            "policy",
            "pusher",
            "route",
            "rule",
            "spelling",
            "telemetry",
        ],
    ),
    (
        "compat",
        &[
            "answer",
            "app_metrics",
            "audit",
            "context",
            "error",
            "extract",
            "limits",
            "policy",
            "pusher",
            "route",
            "routes",
            "rule",
            "spelling",
        ],
    ),
    (
        "openapi",
        &["compat", "limits", "policy", "route", "routes", "rule"],
    ),
    (
        "session_stream",
        &[
            "answer",
            "context",
            "error",
            "extract",
            "middleware",
            "pusher",
            "route",
            "routes",
            "rule",
            "telemetry",
        ],
    ),
    (
        "catalog",
        &[
            "answer",
            "compat",
            "context",
            "openapi",
            "route",
            "routes",
            "rule",
            "session_stream",
        ],
    ),
    (
        "router",
        &[
            "backend",
            "catalog",
            "compat",
            "console",
            "context",
            "limits",
            "middleware",
            "route",
            "routes",
            "rule",
        ],
    ),
    (
        "fuzz",
        &[
            "answer", "compat", "error", "extract", "limits", "marks", "router", "routes",
            "testing",
        ],
    ),
];

/// Parts of `src/node/` that each part may import.
const NODE_ARROWS: [(&str, &[&str]); 26] = [
    ("changes", &[]),
    ("metrics", &[]),
    ("log", &["changes", "metrics"]),
    ("feed", &["changes", "log", "metrics"]),
    ("leases", &["changes", "log"]),
    ("webhook_secrets", &["leases", "log"]),
    ("app_secrets", &["log"]),
    ("gateway_versions", &["log"]),
    (
        "app_upkeep",
        &["app_secrets", "gateway_versions", "leases", "log"],
    ),
    ("store_choice", &["leases", "log"]),
    ("store_move", &["log", "store_choice"]),
    (
        "requests",
        &[
            "app_secrets",
            "changes",
            "gateway_versions",
            "leases",
            "log",
            "store_choice",
            "store_move",
            "webhook_secrets",
        ],
    ),
    ("readiness", &["log", "requests"]),
    (
        "links",
        &[
            "app_secrets",
            "changes",
            "leases",
            "log",
            "metrics",
            "requests",
        ],
    ),
    ("webhooks", &["feed", "leases", "log", "webhook_secrets"]),
    ("api", &["feed", "log", "readiness", "requests"]),
    ("backup_schedule", &["api", "log"]),
    (
        "settings",
        &[
            "app_upkeep",
            "backup_schedule",
            "changes",
            "log",
            "webhooks",
        ],
    ),
    ("upkeep", &["leases", "log"]),
    ("gauges", &["app_secrets", "changes", "log", "readiness"]),
    ("destinations", &["log"]),
    ("offline", &["backup_schedule", "changes", "log"]),
    // For simulations, for jepsen/fuzz and for tests.
    ("probe", &["log", "settings"]),
    ("fuzz", &["log"]),
    ("testing", &["changes", "feed", "log", "requests", "links"]),
    (
        "assemble",
        &[
            "api",
            "app_secrets",
            "app_upkeep",
            "backup_schedule",
            "changes",
            "destinations",
            "feed",
            "gateway_versions",
            "gauges",
            "leases",
            "log",
            "probe",
            "offline",
            "readiness",
            "requests",
            "settings",
            "store_choice",
            "store_move",
            "links",
            "upkeep",
            "webhook_secrets",
            "webhooks",
        ],
    ),
];

/// Parts of `src/push/` that each part may import.
const PUSH_ARROWS: [(&str, &[&str]); 32] = [
    ("recovery", &[]),
    ("view", &[]),
    ("listeners", &["view"]),
    ("key", &[]),
    ("store", &[]),
    ("stored", &["view"]),
    ("message_backup", &[]),
    ("trace", &[]),
    ("entered_bytes", &[]),
    ("early_results", &[]),
    ("links", &["early_results", "trace"]),
    ("call_links", &["links"]),
    ("request", &["view"]),
    ("order", &["entered_bytes", "request"]),
    ("hops", &["request", "trace"]),
    ("custom_bodies", &[]),
    ("reattachments", &[]),
    ("shares", &[]),
    (
        "carrier",
        &["custom_bodies", "early_results", "shares", "trace", "view"],
    ),
    ("deliver_url", &["custom_bodies", "links", "trace", "view"]),
    ("gateway_search", &["links", "request", "view"]),
    (
        "router",
        &[
            "call_links",
            "carrier",
            "deliver_url",
            "early_results",
            "gateway_search",
            "links",
            "order",
            "reattachments",
            "request",
            "store",
            "view",
        ],
    ),
    (
        "ways",
        &[
            "deliver_url",
            "early_results",
            "hops",
            "links",
            "order",
            "router",
            "view",
        ],
    ),
    (
        "session_streams",
        &[
            "carrier",
            "deliver_url",
            "links",
            "order",
            "reattachments",
            "router",
            "view",
            "ways",
        ],
    ),
    ("broadcast", &["request", "router", "view"]),
    ("processes", &["request", "router", "view"]),
    ("named", &["request", "router", "view"]),
    (
        "detached",
        &["gateway_search", "named", "request", "router", "view"],
    ),
    ("storing", &["key", "request", "router", "stored", "view"]),
    (
        "call",
        &[
            "custom_bodies",
            "deliver_url",
            "links",
            "request",
            "router",
            "trace",
            "view",
        ],
    ),
    (
        "runs",
        &[
            "broadcast",
            "named",
            "order",
            "request",
            "router",
            "storing",
            "view",
            "ways",
        ],
    ),
    (
        "tally",
        &["hops", "order", "request", "router", "runs", "view"],
    ),
];

/// Parts of `raft/` that each part may import, in the same order.
const RAFT_ARROWS: [(&str, &[&str]); 34] = [
    ("settings", &[]),
    ("machine", &[]),
    ("stream", &[]),
    ("tasks", &[]),
    ("runtime", &[]),
    ("blocking", &[]),
    ("damage", &[]),
    ("log_throttle", &[]),
    ("delays", &["settings"]),
    ("counters", &["delays"]),
    ("disk", &["settings"]),
    ("status", &["disk", "settings"]),
    ("entry", &["runtime", "settings"]),
    ("layout", &["entry", "settings"]),
    ("member_history", &["entry", "settings"]),
    (
        "membership_version",
        &["entry", "member_history", "settings"],
    ),
    (
        "log",
        &[
            "blocking", "counters", "damage", "disk", "entry", "layout", "settings",
        ],
    ),
    ("simulation", &["blocking", "log"]),
    (
        "snapshot",
        &[
            "blocking",
            "damage",
            "disk",
            "entry",
            "layout",
            "machine",
            "member_history",
            "settings",
            "status",
        ],
    ),
    (
        "apply",
        &[
            "blocking",
            "counters",
            "disk",
            "entry",
            "log",
            "machine",
            "member_history",
            "membership_version",
            "settings",
            "snapshot",
        ],
    ),
    (
        "data_dir",
        &[
            "counters",
            "disk",
            "entry",
            "log",
            "machine",
            "member_history",
            "settings",
            "snapshot",
        ],
    ),
    ("leadership", &["apply", "entry", "settings"]),
    ("compaction", &["apply", "counters", "log", "settings"]),
    (
        "elections",
        &[
            "apply",
            "delays",
            "entry",
            "leadership",
            "log",
            "runtime",
            "settings",
            "tasks",
        ],
    ),
    (
        "net",
        &[
            "apply",
            "blocking",
            "compaction",
            "counters",
            "disk",
            "elections",
            "entry",
            "layout",
            "log_throttle",
            "membership_version",
            "settings",
            "snapshot",
            "stream",
        ],
    ),
    (
        "propose",
        &[
            "apply",
            "counters",
            "disk",
            "entry",
            "leadership",
            "settings",
        ],
    ),
    (
        "reads",
        &[
            "apply",
            "counters",
            "entry",
            "leadership",
            "net",
            "settings",
            "tasks",
        ],
    ),
    (
        "membership",
        &[
            "apply",
            "blocking",
            "data_dir",
            "disk",
            "elections",
            "entry",
            "leadership",
            "member_history",
            "membership_version",
            "net",
            "reads",
            "settings",
            "status",
            "tasks",
        ],
    ),
    (
        "server",
        &[
            "apply",
            "counters",
            "disk",
            "entry",
            "log",
            "log_throttle",
            "membership",
            "net",
            "reads",
            "settings",
            "snapshot",
            "stream",
            "tasks",
        ],
    ),
    (
        "observer",
        &[
            "apply",
            "counters",
            "entry",
            "leadership",
            "membership",
            "net",
            "settings",
            "status",
            "tasks",
        ],
    ),
    (
        "offline",
        &[
            "counters",
            "data_dir",
            "disk",
            "entry",
            "log",
            "machine",
            "member_history",
            "settings",
            "snapshot",
            "status",
        ],
    ),
    (
        "start",
        &[
            "apply",
            "blocking",
            "compaction",
            "counters",
            "data_dir",
            "disk",
            "elections",
            "log",
            "machine",
            "membership",
            "net",
            "settings",
            "snapshot",
            "stream",
        ],
    ),
    (
        "raft",
        &[
            "apply",
            "compaction",
            "counters",
            "data_dir",
            "disk",
            "elections",
            "leadership",
            "log",
            "machine",
            "membership",
            "net",
            "observer",
            "propose",
            "reads",
            "server",
            "settings",
            "snapshot",
            "start",
            "status",
            "stream",
            "tasks",
        ],
    ),
    // For jepsen/fuzz and for tests.
    (
        "fuzz",
        &[
            "data_dir",
            "log",
            "membership_version",
            "net",
            "settings",
            "snapshot",
        ],
    ),
];

/// Table of arrows of one crate.
struct Layers {
    /// Folder of the crate's source. Its files and folders are the parts.
    folder: &'static str,
    arrows: &'static [(&'static str, &'static [&'static str])],
    code: Where,
}

const LAYERS: [Layers; 7] = [
    Layers {
        folder: "src/program/",
        arrows: &PROGRAM_ARROWS,
        code: Where::All,
    },
    Layers {
        folder: "src/runtime/",
        arrows: &RUNTIME_ARROWS,
        code: Where::All,
    },
    // Tests of a part may use parts above it.
    Layers {
        folder: "src/gateway/",
        arrows: &GATEWAY_ARROWS,
        code: Where::Shipped,
    },
    Layers {
        folder: "src/api/",
        arrows: &API_ARROWS,
        code: Where::Shipped,
    },
    Layers {
        folder: "src/node/",
        arrows: &NODE_ARROWS,
        code: Where::Shipped,
    },
    Layers {
        folder: "src/push/",
        arrows: &PUSH_ARROWS,
        code: Where::Shipped,
    },
    Layers {
        folder: "raft/src/",
        arrows: &RAFT_ARROWS,
        code: Where::Shipped,
    },
];

/// Recovery reaches through the layers of a package, so each of its files stands in one of them.
const RECOVERY: [(&str, &str, &str); 12] = [
    ("src/gateway/", "idempotency", "connection"),
    ("src/gateway/", "cursors", "connection"),
    ("src/gateway/", "replay_buffer", "connection"),
    ("src/gateway/", "detached", "table"),
    ("src/gateway/", "late_broadcasts", "table"),
    ("src/gateway/", "streams", "streams"),
    ("src/gateway/", "event_cache", "peers"),
    ("src/gateway/", "resume", "peers"),
    ("src/push/", "former_connections", "view"),
    ("src/push/", "backlog", "deliver_url"),
    ("src/push/", "gateway_search", "gateway_search"),
    ("src/push/", "detached", "detached"),
];

#[test]
fn arrows_point_down() {
    report(&LAYERS.iter().flat_map(upward_imports).collect::<Vec<_>>());
}

/// Imports that the table of a crate does not allow, and entries of the table that point up.
fn upward_imports(layers: &Layers) -> Vec<String> {
    let Layers {
        folder,
        arrows,
        code,
    } = layers;
    let mut findings = Vec::new();
    for (position, (part, below)) in arrows.iter().enumerate() {
        let upward = below
            .iter()
            .filter(|name| !arrows[..position].iter().any(|(lower, _)| lower == *name));
        findings.extend(
            upward
                .map(|name| format!("the table lets {part} import {name}, which is not below it")),
        );
    }
    let root = in_layers(&read(&format!("{folder}lib.rs")), folder, "::");
    for source in sources() {
        let is_checked = |line| *code == Where::All || !source.is_test(line);
        let (path, text) = (
            in_layers(&source.path, folder, "/"),
            in_layers(&source.code, folder, "::"),
        );
        let Some(part) = part_of(&path, folder).filter(|_| is_checked(0)) else {
            continue;
        };
        let Some((_, below)) = arrows.iter().find(|(name, _)| *name == part) else {
            findings.push(format!(
                "{}: {part} has no place in the table of arrows",
                source.path
            ));
            continue;
        };
        for (line, name) in imports(&text)
            .into_iter()
            .filter(|(line, _)| is_checked(*line))
        {
            let name = home_of(name, &root);
            if name != part && !below.contains(&name) {
                findings.push(format!(
                    "{}:{line}: {part} must not import {name}",
                    source.path
                ));
            }
        }
        for (line, steps) in climbs(&source.code)
            .into_iter()
            .filter(|(line, _)| is_checked(*line))
        {
            if steps
                >= depth(&source.path, folder)
                    + usize::from(source.is_test(line) && !source.is_test(0))
            {
                findings.push(format!(
                    "{}:{line}: name other parts by crate::, so that the arrow is seen",
                    source.path
                ));
            }
        }
    }
    findings
}

/// Text in which each file of `recovery` has the name of its part.
fn in_layers(text: &str, folder: &str, separator: &str) -> String {
    RECOVERY
        .iter()
        .filter(|(package, ..)| *package == folder)
        .fold(text.to_owned(), |text, (_, file, part)| {
            text.replace(
                &format!("recovery{separator}{file}"),
                &format!("{part}{separator}{file}"),
            )
        })
}

/// Part from which the root of a package imports a name; otherwise the name itself.
fn home_of<'a>(name: &'a str, root: &'a str) -> &'a str {
    let paths = root
        .split("use ")
        .skip(1)
        .filter_map(|rest| rest.split_once(';')?.0.split_once("::"));
    let has_name = |names: &str| {
        names
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .any(|own| own == name)
    };
    let mut homes =
        paths.filter(|(_, names)| has_name(names) && !root.contains(&format!("mod {name};")));
    homes.next().map_or(name, |(home, _)| home)
}
