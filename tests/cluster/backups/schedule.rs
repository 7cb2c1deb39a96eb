//! Scheduled backups of real nodes, with restarts, lost data and failing disks.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::{ban, kill};
use crate::harness::{Cluster, Disk, eventually};

const LAST_SUCCESS: &str = "switchboard_backup_last_success_timestamp_seconds";
const FAILURES: &str = "switchboard_backup_failures_total";

fn backups(dir: &Path) -> BTreeSet<PathBuf> {
    let files = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path());
    files
        .filter(|file| {
            file.extension()
                .is_some_and(|extension| extension == "backup")
        })
        .collect()
}

fn flags<'a>(dir: &'a Path, every: &'a str, keep: &'a str) -> [&'a str; 6] {
    [
        "--backup-dir",
        dir.to_str().unwrap(),
        "--backup-every",
        every,
        "--backup-keep",
        keep,
    ]
}

async fn metric(cluster: &Cluster, node: u64, name: &str) -> f64 {
    cluster.metric(&cluster.node(node).api(), name).await
}

/// Waits until a metric of a node is above a value, and returns the metric.
async fn above(cluster: &Cluster, node: u64, name: &str, value: f64) -> f64 {
    let what = format!("{name} of node {node} is above {value}");
    eventually(&what, async || {
        Some(metric(cluster, node, name).await).filter(|now| *now > value)
    })
    .await
}

/// Waits until a metric of node 1 has grown `times` times.
async fn grows(cluster: &Cluster, name: &str, times: usize) {
    let mut value = metric(cluster, 1, name).await;
    for _ in 0..times {
        value = above(cluster, 1, name, value).await;
    }
}

#[tokio::test]
async fn backups_rotate_and_a_new_cluster_leaves_those_of_the_old_one() {
    let mut cluster = Cluster::found(1);
    let dir = cluster.file("backups");
    cluster.start_all(&flags(&dir, "1s", "2"), 0).await;
    ban(&cluster, "mallory").await;
    let first = eventually("a first backup", async || backups(&dir).pop_last()).await;
    eventually("the first backup is removed", async || {
        (!first.exists()).then_some(())
    })
    .await;
    assert_eq!(
        metric(&cluster, 1, "switchboard_backup_interval_seconds").await,
        1.0
    );
    kill(&mut cluster, 1);
    let old = backups(&dir);
    // The kill may fall between a new backup and the removal of the oldest.
    assert!((2..=3).contains(&old.len()), "{old:?}");
    assert!(
        old.iter()
            .all(|file| file.metadata().unwrap().permissions().mode() & 0o777 == 0o600)
    );
    let newest = old.last().unwrap().to_str().unwrap();
    let inspected = cluster
        .verb(&["snapshot", "inspect", dir.to_str().unwrap()])
        .await;
    assert!(
        inspected.code == 0 && inspected.err.contains(newest),
        "{inspected:?}"
    );

    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    cluster.start_all(&flags(&dir, "1s", "1"), 0).await;
    grows(&cluster, LAST_SUCCESS, 2).await;
    kill(&mut cluster, 1);
    assert!(backups(&dir).is_superset(&old));
    let data_dir = cluster.data_dir(1);
    std::fs::remove_dir_all(&data_dir).unwrap();
    let restore = async |from| {
        cluster
            .verb(&[
                "snapshot",
                "restore",
                from,
                "--data-dir",
                data_dir.to_str().unwrap(),
            ])
            .await
    };
    let unclear = restore(dir.to_str().unwrap()).await;
    assert!(
        unclear.code == 2
            && unclear.err.contains("several clusters")
            && unclear.err.contains(newest),
        "{unclear:?}"
    );
    assert_eq!(restore(newest).await.code, 0);
    cluster.start_all(&[], 0).await;
    let bans = cluster
        .http
        .get(&cluster.node(1).api(), "/v1/bans")
        .await
        .body;
    assert!(bans.to_string().contains("mallory"), "{bans}");
}

#[tokio::test]
async fn the_directory_carries_the_schedule_across_restarts_and_nodes() {
    let mut cluster = Cluster::found(2);
    let dir = cluster.file("shared");
    cluster.start_node_with(1, &flags(&dir, "1h", "1")).await;
    cluster.start_node(2).await;
    let first = above(&cluster, 1, LAST_SUCCESS, 0.0).await;
    let one = backups(&dir);
    // Another node, and a restarted one, find the backup and make none.
    for id in [2, 1] {
        kill(&mut cluster, id);
        cluster.start_node_with(id, &flags(&dir, "1h", "1")).await;
        assert_eq!(
            (above(&cluster, id, LAST_SUCCESS, 0.0).await, &backups(&dir)),
            (first, &one)
        );
    }
    // Without a majority the backup is overdue, but stays.
    for id in [1, 2] {
        kill(&mut cluster, id);
    }
    cluster.start_node_with(1, &flags(&dir, "1s", "1")).await;
    above(&cluster, 1, FAILURES, 0.0).await;
    assert_eq!(
        (metric(&cluster, 1, LAST_SUCCESS).await, &backups(&dir)),
        (first, &one)
    );
    cluster.start_node(2).await;
    above(&cluster, 1, LAST_SUCCESS, first).await;
    assert!(backups(&dir).is_disjoint(&one));
}

#[tokio::test]
async fn a_directory_that_is_missing_full_or_hanging_is_reported_and_loses_no_backup() {
    let mut cluster = Cluster::found(1);
    let (volume, dir) = (cluster.file("volume"), cluster.file("volume/backups"));
    let disk = Disk::new(&volume, &cluster.file("rules"));
    cluster.environment.extend(disk.environment());
    cluster.start_all(&flags(&dir, "1s", "1"), 0).await;
    grows(&cluster, FAILURES, 2).await;
    assert!(metric(&cluster, 1, LAST_SUCCESS).await == 0.0 && !volume.exists());
    assert!(cluster.node(1).log().contains("needs a parent that exists"));
    std::fs::create_dir(&volume).unwrap();
    above(&cluster, 1, LAST_SUCCESS, 0.0).await;

    disk.obey("write enospc");
    grows(&cluster, FAILURES, 2).await;
    assert_eq!(
        cluster
            .verb(&["snapshot", "inspect", dir.to_str().unwrap()])
            .await
            .code,
        0
    );
    let kept = backups(&dir);
    disk.obey("fsync delay 3600000");
    let has_data = |entry: std::fs::DirEntry| {
        !kept.contains(&entry.path()) && entry.metadata().is_ok_and(|file| file.len() > 0)
    };
    eventually("a backup hangs", async || {
        dir.read_dir()
            .unwrap()
            .flatten()
            .any(has_data)
            .then_some(())
    })
    .await;
    grows(&cluster, FAILURES, 1).await;
    ban(&cluster, "the-log-goes-on").await;
    assert_eq!(backups(&dir), kept);
    cluster.node(1).terminate();
    assert_eq!(cluster.nodes.get_mut(&1).unwrap().ended().await, 0);

    // The next start removes the partial file.
    disk.heal();
    cluster.start_all(&flags(&dir, "1h", "1"), 0).await;
    above(&cluster, 1, LAST_SUCCESS, 0.0).await;
    assert_eq!((dir.read_dir().unwrap().count(), backups(&dir)), (1, kept));
}

#[tokio::test]
async fn backups_stop_before_the_log_lacks_space() {
    let mut cluster = Cluster::on_failing_disks(1);
    let dir = cluster.file("backups");
    // Above the default reserve, and below twice that.
    cluster.disk(1).obey("space 100000000");
    cluster.start_all(&flags(&dir, "1s", "1"), 0).await;
    grows(&cluster, FAILURES, 2).await;
    ban(&cluster, "the-log-goes-on").await;
    assert_eq!(backups(&dir).len(), 0);
    cluster.disk(1).obey("space 1000000000");
    above(&cluster, 1, LAST_SUCCESS, 0.0).await;
}

#[tokio::test]
async fn a_start_without_the_number_of_backups_keeps_the_higher_one_of_an_earlier_start() {
    let mut cluster = Cluster::found(1);
    let dir = cluster.file("backups");
    cluster.start_all(&flags(&dir, "1s", "100"), 0).await;
    let first = eventually("a first backup", async || backups(&dir).pop_last()).await;
    kill(&mut cluster, 1);

    // Names of earlier years stand for a long history.
    let name = first.file_name().unwrap().to_str().unwrap();
    let time = name.split('-').nth(2).unwrap();
    for year in 1990..2020 {
        let earlier = name.replace(time, &format!("{year}0101T000000.000Z"));
        std::fs::copy(&first, dir.join(earlier)).unwrap();
    }
    let history = backups(&dir);

    cluster.start_all(&flags(&dir, "1s", "")[..4], 0).await;
    grows(&cluster, LAST_SUCCESS, 3).await;
    assert!(backups(&dir).is_superset(&history));
    kill(&mut cluster, 1);

    cluster.start_all(&flags(&dir, "1s", "2"), 0).await;
    let has_shrunk = async || (backups(&dir).len() <= 3).then_some(());
    eventually("a setting lowers the number", has_shrunk).await;
}
