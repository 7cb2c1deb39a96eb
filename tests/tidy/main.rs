//! Structure of the project, checked by reading its text: sizes, heads, widths, names, dependencies
//! between folders, calls that have one home, and documents that name only what exists.
//!
//! An exception to a rule is listed with its reason. An exception that is no longer needed is a
//! finding.

mod arrows;
mod layers;
mod monitoring;
mod public_types;
mod source;
mod words;

use std::collections::BTreeSet;
use std::path::Path;

use source::{files, has, quoted_after, read, root, sources};
use words::{JEPSEN, LINUX, WORDS, Where, Word};

/// Most columns of a comment, and of prose in documents.
const COMMENT_COLUMNS: usize = 100;

/// A file has fewer lines, so that it is about one thing.
const FILE_LINES: usize = 1000;

/// Names that say nothing about what is inside.
const EMPTY_NAMES: [&str; 8] = [
    "utils", "util", "helpers", "helper", "common", "types", "misc", "shared",
];

/// What may break a rule: file, a word of the rule, reason.
const EXCEPTIONS: [(&str, &str, &str); 14] = [
    (
        "src/runtime/log_queue.rs",
        "thread::Builder",
        "only the program starts the writer of the log, and no simulation",
    ),
    (
        "src/runtime/log_queue.rs",
        "thread::sleep",
        "a process waits for its last lines outside any runtime, or in a panic",
    ),
    (
        "src/bridge/kafka/consumer.rs",
        "mem::forget",
        "closing a consumer can hang after a fatal error, and the process ends anyway",
    ),
    (
        "src/runtime/platform/mod.rs",
        "TcpSocket",
        "reserves ports for child processes, and carries no traffic",
    ),
    (
        "raft/src/log/writer.rs",
        "std::time::Instant",
        "measures flushes on the log's own thread, for a metric only",
    ),
    (
        "raft/src/log/writer.rs",
        "thread::Builder",
        "the log's thread: it stands behind openraft's storage trait",
    ),
    (
        "raft/src/log/writer.rs",
        "tokio::spawn",
        "what is a thread elsewhere is a task in a simulation, and ends as it does",
    ),
    (
        "raft/src/blocking.rs",
        "spawn_blocking",
        "its one home in raft/, where a simulation stands in",
    ),
    (
        "raft/src/apply.rs",
        "block_in_place",
        "applies large entries apart; not where there is one thread, as in a simulation",
    ),
    (
        "src/runtime/threads.rs",
        "spawn_blocking",
        "its one home in the service, where a simulation stands in",
    ),
    (
        "src/runtime/threads.rs",
        "block_in_place",
        "not where there is one thread, as in a simulation",
    ),
    (
        "src/gateway/testing.rs",
        "sleep(",
        "a directory for tests answers late; who uses it pauses the clock",
    ),
    (
        "raft/tests/it/founding.rs",
        "sleep(",
        "restarts at different moments of the founding are what is tested",
    ),
    (
        "raft/src/tests.rs",
        "sleep(",
        "paces a load while a disk stands still",
    ),
];

#[test]
fn files_begin_with_what_they_are_and_stay_small() {
    let mut findings = Vec::new();
    for source in sources() {
        let lines = source.text.lines().count();
        if !source.text.starts_with("//! ") {
            findings.push(format!(
                "{}: does not open with a //! sentence",
                source.path
            ));
        }
        if lines >= FILE_LINES {
            findings.push(format!(
                "{}: {lines} lines; fewer than {FILE_LINES} are allowed",
                source.path
            ));
        }
        if source
            .path
            .split('/')
            .any(|part| EMPTY_NAMES.contains(&part.trim_end_matches(".rs")))
        {
            findings.push(format!(
                "{}: the name does not say what is inside",
                source.path
            ));
        }
    }
    report(&findings);
}

#[test]
fn comments_wrap() {
    let mut findings = Vec::new();
    for source in sources() {
        for (number, line) in source.text.lines().enumerate() {
            let columns = line.chars().count();
            if line.trim_start().starts_with("//") && columns > COMMENT_COLUMNS {
                findings.push(format!(
                    "{}:{}: a comment of {columns} columns",
                    source.path,
                    number + 1
                ));
            }
        }
    }
    report(&findings);
}

#[test]
fn the_directory_is_pure() {
    let banned = [
        "tokio",
        "async ",
        ".await",
        "std::time",
        "std::fs",
        "std::net",
        "std::thread",
        "Mutex",
        "RwLock",
        "HashMap",
        "HashSet",
    ];
    let mut findings = Vec::new();
    for source in sources()
        .iter()
        .filter(|source| source.path.starts_with("src/directory/"))
    {
        for (line, text) in source.lines() {
            let found = banned.iter().filter(|word| has(text, word));
            findings.extend(found.map(|word| {
                format!(
                    "{}:{line}: {} has no place in the directory",
                    source.path,
                    word.trim()
                )
            }));
        }
    }
    report(&findings);
}

#[test]
fn calls_stay_in_their_homes() {
    let mut findings = Vec::new();
    let mut needed = BTreeSet::new();
    for source in sources()
        .iter()
        .filter(|source| !source.path.starts_with("tests/tidy/"))
    {
        // Where the clock is paused, sleeping takes no time and is exact.
        let pauses_clock = source.text.contains("start_paused = true");
        for Word {
            words,
            code,
            homes,
            why,
        } in WORDS
        {
            if homes.iter().any(|home| source.path.starts_with(home)) {
                continue;
            }
            let present: Vec<_> = words
                .iter()
                .copied()
                .filter(|word| source.code.contains(word.trim_start_matches("std::time::")))
                .collect();
            if present.is_empty() {
                continue;
            }
            for (line, text) in source.lines() {
                let looked_at = match code {
                    Where::All => true,
                    Where::Tests => source.is_test(line) && !pauses_clock,
                    Where::Shipped => !source.is_test(line),
                };
                for word in present.iter().filter(|word| looked_at && has(text, word)) {
                    match EXCEPTIONS
                        .iter()
                        .position(|(path, excepted, _)| *path == source.path && excepted == word)
                    {
                        Some(position) => drop(needed.insert(position)),
                        None => findings.push(format!("{}:{line}: {word}: {why}", source.path)),
                    }
                }
            }
        }
    }
    let idle = EXCEPTIONS
        .iter()
        .enumerate()
        .filter(|(position, _)| !needed.contains(position));
    findings.extend(idle.map(|(_, (path, word, _))| {
        format!("{path}: the exception for {word} is no longer needed")
    }));
    report(&findings);
}

/// The type check for macOS can't see these paths, which fail only at run time.
#[test]
fn only_the_platform_module_reads_the_file_systems_of_linux() {
    let mut findings = Vec::new();
    for source in sources() {
        if source.path == LINUX || source.path.starts_with(JEPSEN) {
            continue;
        }
        for (line, text) in (1..).zip(source.text.lines()) {
            let has_path = ["\"/proc", "\"/sys"].iter().any(|root| {
                text.contains(&format!("{root}/")) || text.contains(&format!("{root}\""))
            });
            if has_path && !source.is_test(line) {
                findings.push(format!("{}:{line}: belongs into {LINUX}", source.path));
            }
        }
    }
    report(&findings);
}

#[test]
fn the_log_engine_is_a_dependency_of_raft_alone() {
    let mut findings = Vec::new();
    for path in files(&|path| path.ends_with("Cargo.toml") && path != "raft/Cargo.toml") {
        let text = read(&path);
        let found = text.lines().filter(|line| {
            ["openraft", "raft-log", "sled"]
                .iter()
                .any(|name| line.starts_with(name))
        });
        findings.extend(found.map(|line| format!("{path}: {line}")));
    }
    report(&findings);
}

#[test]
fn documents_name_what_exists() {
    let mut findings = Vec::new();
    let code: String = sources()
        .iter()
        .map(|source| source.text.as_str())
        .collect();
    for path in files(&|path| path.ends_with(".md")) {
        let text = read(&path);
        let here = Path::new(&path).parent().expect("a file is in a folder");
        for target in text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split_once(')'))
            .map(|(target, _)| target)
        {
            let file = target.split('#').next().unwrap_or_default();
            if !target.contains("://") && !file.is_empty() && !root().join(here).join(file).exists()
            {
                findings.push(format!("{path}: links to {target}, which is not there"));
            }
        }
        // Tests are named by their functions, which read as sentences; metrics by their prefix.
        for name in text
            .split('`')
            .skip(1)
            .step_by(2)
            .filter(|name| is_sentence(name))
        {
            let mark = if name.starts_with("switchboard_") {
                format!("\"{name}\"")
            } else {
                format!("fn {name}(")
            };
            if ![mark, format!("fn {name}<"), format!("pub {name}:")]
                .iter()
                .any(|mark| code.contains(mark))
            {
                findings.push(format!("{path}: names `{name}`, which is not in the code"));
            }
        }
    }
    report(&findings);
}

#[test]
fn settings_and_routes_are_documented() {
    let settings = ["configuration", "limits", "command-line"];
    let configuration = settings
        .map(|page| read(&format!("docs/reference/{page}.md")))
        .concat();
    let pages = files(&|path| path.starts_with("docs/") && path.ends_with(".md"));
    let manual: String = pages.iter().map(|page| read(page)).collect();
    let (mut findings, mut routes) = (Vec::new(), 0);
    for source in sources()
        .iter()
        .filter(|source| source.path.starts_with("src/"))
    {
        for name in quoted_after(&source.text.replace("target_env", ""), "env = \"") {
            if !configuration.contains(&format!("`{name}`")) {
                findings.push(format!("{}: {name} is in no page of settings", source.path));
            }
        }
        if source.path.starts_with("src/api/") && !source.is_test(0) {
            for route in declared_paths(&source.text) {
                routes += 1;
                if !manual.contains(route) {
                    findings.push(format!(
                        "{}: {route} is in no page under docs/",
                        source.path
                    ));
                }
            }
        }
    }
    assert!(
        routes > 50,
        "only {routes} declarations of routes were found"
    );
    report(&findings);
}

/// Paths of the routes in a file. The second argument of a declaration is a text, or a constant.
fn declared_paths(text: &str) -> impl Iterator<Item = &str> {
    text.split("Route::new(").skip(1).filter_map(|arguments| {
        let argument = arguments.split(',').nth(1)?.trim();
        let constant = text.split_once(&format!("const {argument}: &str"));
        let value = constant.map_or(argument, |(_, value)| value);
        value.split('"').nth(1)
    })
}

#[test]
fn the_readme_gives_the_test_command() {
    let script = read(".ci/stages.sh");
    let commands = quoted_after(&script, "test_command=\"");
    assert!(
        commands
            .iter()
            .all(|command| read("README.md").contains(command))
            && !commands.is_empty(),
        "{commands:?}"
    );
}

#[test]
fn each_part_of_the_second_tier_fits_into_two_hours() {
    let script = read(".ci/full");
    let budgets = |stages: &str| -> u64 {
        let stages = stages
            .lines()
            .filter_map(|line| line.trim().strip_prefix("stage "));
        let budgets =
            stages.filter_map(|stage| stage.split_whitespace().nth(1)?.parse::<u64>().ok());
        budgets.sum()
    };
    let (functions, parts) = script.split_once("\npart ").expect("the script has parts");

    for part in parts.split("\npart ") {
        let preparation = if part.contains("\nprepare\n") {
            budgets(functions)
        } else {
            0
        };
        let together = preparation + budgets(part);
        assert!(
            together <= 7200,
            "budgets of {together} s in the part {part}"
        );
    }
}

/// Whether it is a name of at least four words.
fn is_sentence(name: &str) -> bool {
    name.matches('_').count() > 2 && name.chars().all(|c| c.is_ascii_lowercase() || c == '_')
}

fn report(findings: &[String]) {
    assert!(
        findings.is_empty(),
        "{} findings:\n{}",
        findings.len(),
        findings.join("\n")
    );
}
