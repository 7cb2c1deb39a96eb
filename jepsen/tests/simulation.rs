//! Tests of the simulation: some seeds are valid, a seed is reproducible, and planted bugs are
//! found.

use std::process::{Command, Output};

use switchboard_test_support::effort;

/// Runs `jepsen simulate` with these arguments. Returns whether the run found nothing, and its
/// output.
fn simulate(arguments: &[&str]) -> (bool, String) {
    let run = Command::new(env!("CARGO_BIN_EXE_jepsen"))
        .arg("simulate")
        .args(arguments)
        .output();
    let Output {
        status,
        stdout,
        stderr,
    } = run.expect("the program can be run");
    let text = format!(
        "{}{}",
        String::from_utf8_lossy(&stdout),
        String::from_utf8_lossy(&stderr)
    );
    assert!(
        matches!(status.code(), Some(0 | 1)),
        "the simulation itself failed: {text}"
    );
    (status.success(), text)
}

/// Lines of a trace, which a second run must repeat.
fn trace(text: &str) -> Vec<&str> {
    text.lines().filter(|line| line.starts_with(' ')).collect()
}

#[test]
fn simulation_of_some_seeds_finds_nothing() {
    let (seeds, faults) = effort((1, "8s"), (2, "20s"));
    let (valid, text) = simulate(&["--seeds", &format!("1..{}", seeds + 1), "--faults", faults]);
    assert!(valid, "{text}");
    assert!(text.contains(&format!("{seeds} seeds valid")), "{text}");
    assert!(text.contains("pushes after confirmations"), "{text}");
    assert!(
        text.contains("pushes to disconnected clients") && text.contains("resumes"),
        "{text}"
    );
    for outcome in [
        "calls answered",
        "calls not carried out",
        "calls ended with their receiver",
    ] {
        assert!(
            text.contains(outcome) && !text.contains(&format!("{outcome} 0,")),
            "{text}"
        );
    }
    for border in &[
        "seed 1: on both sides of 2^7: ",
        "seed 2: on both sides of 2^14: ",
    ][..seeds]
    {
        assert!(
            text.lines()
                .any(|line| line.starts_with(border) && line.contains("serials")),
            "{text}"
        );
    }
}

/// The run kills a server, and takes the carrier from another one.
#[test]
fn simulation_of_servers_with_session_streams_finds_nothing() {
    let (seeds, faults) = effort((1, "16s"), (6, "60s"));
    let (valid, text) = simulate(&[
        "--servers",
        "2",
        "--seeds",
        &format!("1..{}", seeds + 1),
        "--faults",
        faults,
    ]);
    assert!(valid, "{text}");
    for count in [
        "servers crashed",
        "carriers lost",
        "stream sessions",
        "pushes that arrived at residents",
        "pushes that arrived from streams",
    ] {
        assert!(
            text.contains(count) && !text.contains(&format!("{count} 0,")),
            "{text}"
        );
    }
}

#[test]
fn simulation_of_stored_messages_finds_nothing() {
    let (seeds, faults) = effort(("1..2", "15s"), ("1..7", "60s"));
    let (valid, text) = simulate(&["--messages", "--seeds", seeds, "--faults", faults]);
    assert!(valid && text.contains("reads of stored messages"), "{text}");
}

/// A scenario has the same clients under scripted faults.
#[test]
#[ignore = "a long run: .ci/full long"]
fn simulation_of_rooms_finds_nothing() {
    let (valid, text) = simulate(&["--rooms", "--seeds", "1..4", "--faults", "30s"]);
    assert!(valid && text.contains("member.left"), "{text}");
}

/// The scenarios have each of these situations alone.
#[test]
#[ignore = "a long run: .ci/full long"]
fn simulation_of_slow_loads_finds_nothing() {
    let (valid, text) = simulate(&["--slow-loads", "--seeds", "1..7", "--faults", "40s"]);
    assert!(valid, "{text}");
    for count in [
        "slow loads of a leader's snapshot",
        "loads interrupted",
        "restarts of all",
        "leaders crashed during a load",
        "elections during a load",
        "reads at loading nodes",
        "commits that needed a loading node",
    ] {
        assert!(text.contains(count), "no {count}: {text}");
    }
}

/// A gateway that reaches a majority through any node is served, and no single failure ends a
/// session.
#[test]
#[ignore = "a long run: .ci/full long"]
fn simulation_of_single_links_that_break_ends_nobodys_session() {
    let (valid, text) = simulate(&["--seeds", "2..3", "--faults", "20s", "--partial"]);
    assert!(valid && text.contains("pairs cut"), "{text}");
}

/// The tests of planted bugs repeat shorter runs.
#[test]
#[ignore = "a long run: .ci/full long"]
fn simulation_of_one_seed_is_the_same_byte_for_byte() {
    // Runs with a planted bug end as soon as they find it, earlier than runs without one.
    let run = |seed| {
        simulate(&[
            "--seed",
            seed,
            "--faults",
            "30s",
            "--plant",
            "slow-clocks",
            "--trace",
        ])
        .1
    };
    let (first, second, other) = (run("1"), run("1"), run("3"));
    assert!(trace(&first).len() > 100, "{first}");
    assert_eq!(trace(&first), trace(&second));
    assert_ne!(trace(&first), trace(&other));
}

/// A leader that transfers its leadership refuses reads at once. Clients that repeated a refused
/// read without a pause kept that leader so busy that simulated time stopped.
#[test]
#[ignore = "a long run: .ci/full long"]
fn simulation_goes_on_while_a_leader_hands_over() {
    let (valid, text) = simulate(&["--seeds", "11..12", "--faults", "5s"]);
    assert!(valid && text.contains("hand-overs 1"), "{text}");
}

/// Hash and length of the last trace in an output.
fn fingerprint(text: &str) -> &str {
    let (_, summary) = text.rsplit_once(": trace ").expect("a run has a trace");
    summary.split_once(';').expect("the times follow").0
}

/// Asserts that a search finds a planted bug by the expected invariant, and that the command which
/// it prints repeats that run byte for byte.
fn finds(plant: &str, search: &[&str], invariant: &str) {
    let (valid, text) = simulate(&[search, &["--plant", plant, "--until-found"]].concat());
    assert!(!valid, "{plant} was not found by {search:?}: {text}");
    let verdict = text
        .lines()
        .find(|line| line.contains(": VIOLATION of "))
        .expect("a verdict names an invariant");
    assert!(
        verdict.contains(invariant),
        "{plant} was found as {verdict}"
    );

    let command = text
        .lines()
        .find_map(|line| line.strip_prefix("reproduce with: cargo run -p jepsen -- simulate "))
        .expect("a command repeats the run");
    let (_, again) = simulate(&command.split(' ').chain(["--trace"]).collect::<Vec<_>>());
    assert!(trace(&again).len() > 100, "{again}");
    assert_eq!(fingerprint(&again), fingerprint(&text), "{text}{again}");
}

#[test]
fn simulation_finds_disks_that_acknowledge_what_is_not_synced() {
    let search = ["--seeds", "1..9", "--faults", "30s"];
    finds("acknowledges-unsynced", &search, "nodes go on");
}

#[test]
#[ignore = "a long run: .ci/full long"]
fn simulation_of_a_stranded_leader_finds_nothing() {
    let (valid, text) = simulate(&["--seed", "1", "--faults", "12s", "--strand-leader"]);
    assert!(valid, "{text}");
}

#[test]
fn simulation_finds_clocks_that_no_margin_allows_for() {
    // A stranded gateway loses its session after 8 s. Random faults take longer for that.
    let stranded = ["--seeds", "1..9", "--faults", "10s", "--strand-leader"];
    let random = ["--seeds", "1..5", "--faults", "30s"];
    finds("slow-clocks", effort(&stranded[..], &random), "I5");
}
