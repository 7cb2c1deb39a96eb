//! Verbs on a machine whose directory for temporary files does not exist.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use switchboard_test_kit::{installed, skip_unsupported};

use super::{ban, kill};
use crate::harness::{Cluster, PROGRAM, Process, verb};

/// Everything below a directory, with the contents of the files.
pub(super) fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in dir.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(contents(&path));
        }
        found.insert(path.clone(), std::fs::read(path).unwrap_or_default());
    }
    found
}

#[tokio::test]
async fn a_data_directory_is_checked_and_recovered_without_a_change() {
    let mut cluster = Cluster::start(1, 0).await;
    ban(&cluster, "mallory").await;
    let (old, new, nowhere) = (
        cluster.data_dir(1),
        cluster.file("new/data"),
        cluster.file("nowhere"),
    );
    let (from, into) = (old.to_str().unwrap(), new.to_str().unwrap());
    let run = async |words: &[&str]| verb(words, &[("TMPDIR", nowhere.to_str().unwrap())]).await;
    let running = run(&["check", "--data-dir", from]).await;
    assert!(
        running.code == 1 && running.err.contains("locked"),
        "{running:?}"
    );
    kill(&mut cluster, 1);

    let before = contents(&old);
    std::fs::create_dir_all(old.join(".switchboard-log-killed/log")).unwrap();
    let checked = run(&["check", "--data-dir", from]).await;
    assert_eq!(checked.code, 0, "{checked:?}");
    let forced = run(&[
        "force-new-cluster",
        "--data-dir",
        from,
        "--into",
        into,
        "--accept-loss",
    ])
    .await;
    assert_eq!(forced.code, 0, "{forced:?}");
    assert!(contents(&old) == before && !nowhere.exists());

    // With a temporary directory, nothing is written into the data directory, even for a moment.
    let modified = old.metadata().unwrap().modified().unwrap();
    assert_eq!(verb(&["check", "--data-dir", from], &[]).await.code, 0);
    assert_eq!(old.metadata().unwrap().modified().unwrap(), modified);

    std::fs::remove_dir_all(&old).unwrap();
    std::fs::rename(&new, &old).unwrap();
    cluster.start_all(&[], 0).await;
    let bans = cluster
        .http
        .get(&cluster.node(1).api(), "/v1/bans")
        .await
        .body;
    assert!(bans.to_string().contains("mallory"), "{bans}");
}

#[tokio::test]
async fn a_development_cluster_needs_only_its_data_directory() {
    let place = Cluster::found(0);
    let text = |name| place.file(name).to_str().unwrap().to_owned();
    let (words, nowhere) = (
        ["dev", "--directories", "1", "--gateways", "1"],
        text("nowhere"),
    );
    let refused = verb(
        &[&words[..], &["--ports", "auto"]].concat(),
        &[("TMPDIR", &nowhere)],
    )
    .await;
    assert!(
        refused.code == 1 && refused.err.contains("give --data-dir"),
        "{refused:?}"
    );

    // `--data-dir` needs the fixed ports, so the cluster gets a network namespace of its own.
    let (Some(unshare), Some(ip)) = (installed("unshare"), installed("ip")) else {
        return;
    };
    let script = r#""$0" link set lo up && exec "$@""#;
    let isolated = [
        "--map-root-user",
        "--net",
        "sh",
        "-c",
        script,
        ip.to_str().unwrap(),
    ];
    if !Command::new(&unshare)
        .args(isolated)
        .arg("true")
        .output()
        .unwrap()
        .status
        .success()
    {
        return skip_unsupported("no network namespace");
    }
    let data_dir = text("data");
    let words = [
        &isolated[..],
        &[PROGRAM],
        &words,
        &["--data-dir", &data_dir],
    ]
    .concat();
    let words: Vec<String> = words.into_iter().map(str::to_owned).collect();
    let environment = [(String::from("TMPDIR"), nowhere)];
    let mut dev =
        Process::start_program(unshare, &words, &place.file("dev.log"), &environment).await;
    dev.terminate();
    assert_eq!(dev.ended().await, 0);
}
