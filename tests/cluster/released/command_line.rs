//! Commands, flags, variables and settings files of the last release, by its own help.

use std::collections::BTreeSet;

use super::{Program, assert_none};
use crate::harness::Cluster;

/// Commands, and entries of [`promises`], whose end the changelog announces.
const ANNOUNCED: [&str; 5] = [
    "standalone",
    "messages save",
    "messages store --node",
    "directory --open-routes default health metrics",
    "gateway --open-routes default health metrics",
];

/// Names of the commands in a help text, below one heading or several.
fn commands(help: &str) -> Vec<&str> {
    let lines = help
        .lines()
        .skip_while(|line| !["Commands:", "Run:"].contains(line))
        .take_while(|line| !["Arguments:", "Options:", "Global options:"].contains(line));
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !["", "help"].contains(name)).collect()
}

/// Flags in the short help of a command, each with its description in one line.
fn options(help: &str) -> Vec<(Vec<&str>, String)> {
    let mut options: Vec<(Vec<&str>, String)> = Vec::new();
    for line in help
        .lines()
        .take_while(|line| !line.starts_with("Examples"))
    {
        if line.starts_with("  -") || line.starts_with("      --") {
            let names = line
                .split_whitespace()
                .take_while(|word| word.starts_with('-'));
            options.push((
                names
                    .map(|name| name.split([',', '[', '=', '.']).next().unwrap())
                    .collect(),
                String::new(),
            ));
        }
        if let Some((_, text)) = options.last_mut() {
            text.extend(line.split_whitespace().flat_map(|word| [" ", word]));
        }
    }
    options
}

/// All that the help of a command promises: flags, with their variables, defaults and values.
fn promises(command: &str, help: &str) -> BTreeSet<String> {
    let mut promises = BTreeSet::new();
    for (names, text) in options(help) {
        promises.extend(names.iter().map(|name| format!("{command} {name}")));
        for kind in ["env", "default", "possible values"] {
            let listed = text
                .split_once(&format!("[{kind}: "))
                .and_then(|(_, rest)| rest.split_once(']'));
            let values = listed
                .into_iter()
                .flat_map(|(values, _)| values.trim_end_matches('=').split(", "));
            promises.extend(
                values.map(|value| format!("{command} {} {kind} {value}", names[names.len() - 1])),
            );
        }
    }
    promises
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_command_flag_variable_and_default_of_the_last_release_still_exists() {
    let Some(release) = Program::released() else {
        return;
    };
    let mut waiting = vec![String::new()];
    let mut released = BTreeSet::new();
    let mut today = BTreeSet::new();
    while let Some(command) = waiting.pop() {
        if ANNOUNCED.contains(&command.as_str()) {
            continue;
        }
        let words: Vec<&str> = command.split_whitespace().chain(["-h"]).collect();
        let help = release.output(&words).await;
        released.extend(promises(&command, &help));
        today.extend(promises(&command, &Program::today().output(&words).await));

        for name in commands(&help) {
            waiting.push(format!("{command} {name}").trim().to_owned());
        }
    }

    let count = released.len();
    assert!(count > 1000, "the help was not understood: {count} entries");
    let missing = released.difference(&today).cloned();
    let lost: Vec<_> = missing
        .filter(|it| !ANNOUNCED.contains(&it.as_str()))
        .collect();
    assert_none(&lost);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_with_every_setting_of_the_last_release_means_the_same() {
    let Some(release) = Program::released() else {
        return;
    };
    let cluster = Cluster::found(1);
    let gateway = switchboard_test_kit::arguments::gateway(
        "gw-1",
        &cluster.gateway_ip("gw-1"),
        &[cluster.peer(1)],
    );
    for role in [cluster.node_arguments(1), gateway] {
        let words: Vec<&str> = ["config", "print"]
            .into_iter()
            .chain(role.iter().map(String::as_str))
            .collect();
        let text = release.output(&words).await;
        let file = cluster.file("settings.toml").display().to_string();
        std::fs::write(&file, &text).unwrap();
        Program::today()
            .output(&["config", "check", "--config", &file])
            .await;
        let printed = Program::today()
            .output(&["config", "print", "--config", &file])
            .await;
        let [released, today] =
            [&text, &printed].map(|text| toml::from_str::<serde_json::Value>(text).unwrap());
        assert!(released[&role[0]].as_object().unwrap().len() > 20, "{text}");
        let mut lost = super::losses(release.name, &released, &today, &|_, released, today| {
            released == today
        });
        let unset = text
            .lines()
            .filter(|line| line.ends_with(" is not set") && !printed.contains(line));
        lost.extend(unset.map(|line| format!("{}: {line}", release.name)));
        assert_none(&lost);
    }
}

#[test]
fn a_help_text_is_read_with_its_wrapped_lines() {
    let help = "Commands:\n  list  All,\n        wrapped\n  help  Help\n\nOptions:\n      --id <N>  Number [env:\n            \
        ID=] [default: 1]\n  -o, --output <FORMAT>\n          Format [possible values: table, json]\n";
    assert_eq!(commands(help), ["list"]);
    let output = [
        "x --output",
        "x --output possible values json",
        "x --output possible values table",
        "x -o",
    ];
    assert!(
        promises("x", help)
            .iter()
            .eq(["x --id", "x --id default 1", "x --id env ID"]
                .iter()
                .chain(&output))
    );
}
