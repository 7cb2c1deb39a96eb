//! Backups on standard output and standard input.

use std::fs::File;
use std::process::{Output, Stdio};

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::{ban, kill};
use crate::harness::{Cluster, PROGRAM, in_time};

/// Command in the folder of the cluster, without a directory for temporary files.
pub(super) fn command(cluster: &Cluster, words: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command
        .args(words.split(' '))
        .current_dir(cluster.data())
        .kill_on_drop(true);
    command
        .env("TMPDIR", cluster.file("nowhere"))
        .env("SWITCHBOARD_API", cluster.apis().join(","));
    command
        .env_remove("SWITCHBOARD_CONFIG")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

pub(super) async fn run(command: &mut Command, input: &[u8]) -> Output {
    let mut child = command.spawn().unwrap();
    if let Some(mut stdin) = child.stdin.take() {
        // A command may refuse before it has read everything.
        drop(stdin.write_all(input).await);
    }
    in_time("the end of a command", child.wait_with_output())
        .await
        .unwrap()
}

#[track_caller]
pub(super) fn assert_ends(output: &Output, code: i32, message: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && said.contains(message),
        "{}: {said}",
        output.status
    );
}

fn terminal() -> File {
    File::options()
        .read(true)
        .write(true)
        .open("/dev/ptmx")
        .unwrap()
}

/// Starts an API that announces a backup of `length` bytes, and sends `body`.
async fn faulty_api(tasks: &mut JoinSet<()>, length: usize, body: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tasks.spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            let is_backup = head.starts_with(b"GET /v1/cluster/backup");
            let (status, length, body) = if is_backup {
                (200, length, &*body)
            } else {
                (404, 0, &[][..])
            };
            let head = format!(
                "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
            );
            stream
                .write_all(&[head.as_bytes(), body].concat())
                .await
                .unwrap();
        }
    });
    address
}

#[tokio::test]
async fn a_backup_goes_through_pipes_into_a_new_cluster() {
    let mut cluster = Cluster::start(1, 0).await;
    ban(&cluster, "mallory").await;
    let saved = run(&mut command(&cluster, "snapshot save - -o json"), b"").await;
    assert_ends(&saved, 0, "");
    let (backup, summary) = (
        saved.stdout,
        serde_json::from_slice::<Value>(&saved.stderr).unwrap(),
    );
    assert!(
        summary["bytes"] == backup.len() && !cluster.file("-").exists(),
        "{summary}"
    );
    let facts = run(
        &mut command(&cluster, "snapshot inspect - -o json"),
        &backup,
    )
    .await;
    assert_ends(&facts, 0, "");
    let facts: Value = serde_json::from_slice(&facts.stdout).unwrap();
    assert_eq!(
        (&facts["bytes"], &facts["revision"]),
        (&summary["bytes"], &summary["revision"])
    );

    for words in ["snapshot save ./-", "snapshot inspect ./-"] {
        assert_ends(&run(&mut command(&cluster, words), b"").await, 0, "");
    }
    assert!(cluster.file("-").exists());
    for words in [
        "snapshot inspect -",
        "snapshot restore - --data-dir refused",
    ] {
        assert_ends(
            &run(&mut command(&cluster, words), &backup[..backup.len() - 1]).await,
            1,
            "ends early",
        );
        assert_ends(
            &run(&mut command(&cluster, words), b"").await,
            1,
            "only with -i",
        );
        assert_ends(
            &run(command(&cluster, words).stdin(terminal()), b"").await,
            2,
            "is a terminal",
        );
    }
    assert!(!cluster.file("refused").exists());

    kill(&mut cluster, 1);
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    assert_ends(
        &run(
            &mut command(&cluster, "snapshot restore - --data-dir node-1"),
            &backup,
        )
        .await,
        0,
        "",
    );
    cluster.start_all(&[], 0).await;
    let bans = cluster
        .http
        .get(&cluster.node(1).api(), "/v1/bans")
        .await
        .body;
    assert!(bans.to_string().contains("mallory"), "{bans}");
}

#[tokio::test]
async fn a_backup_that_does_not_arrive_whole_fails_and_gets_no_second_copy() {
    let cluster = Cluster::start(1, 0).await;
    let save = || command(&cluster, "snapshot save -");
    let backup = run(&mut save(), b"").await.stdout;
    assert_ends(
        &run(save().stdout(terminal()), b"").await,
        2,
        "is a terminal",
    );
    let full = File::options().write(true).open("/dev/full").unwrap();
    assert_ends(
        &run(save().stdout(full), b"").await,
        1,
        "the backup is incomplete",
    );
    // A socket is shut down even if a child of another test still has a copy of it.
    let (reader, writer) = std::os::unix::net::UnixStream::pair().unwrap();
    reader.shutdown(std::net::Shutdown::Both).unwrap();
    assert_ends(
        &run(save().stdout(std::os::fd::OwnedFd::from(writer)), b"").await,
        1,
        "Broken pipe",
    );

    let (length, mut damaged, mut tasks) = (backup.len(), backup.clone(), JoinSet::new());
    damaged[length - 50] ^= 1;
    for (announced, sent, why) in [
        (length, backup[..length - 9].to_vec(), "broke off"),
        (length - 9, backup[..length - 9].to_vec(), "ends early"),
        (length, damaged, "is damaged"),
        (length * 2, backup.repeat(2), "more bytes follow"),
    ] {
        let apis = format!(
            "{},{}",
            faulty_api(&mut tasks, announced, sent.clone()).await,
            cluster.node(1).api()
        );
        let failed = run(save().env("SWITCHBOARD_API", &apis), b"").await;
        assert_ends(&failed, 1, why);
        assert!(sent.starts_with(&failed.stdout), "{why}");
        assert_ends(
            &run(
                command(&cluster, "snapshot save file").env("SWITCHBOARD_API", &apis),
                b"",
            )
            .await,
            1,
            why,
        );
        assert!(!cluster.file("file").exists());
    }
}

#[tokio::test]
async fn without_a_majority_only_a_stale_backup_is_saved() {
    let mut cluster = Cluster::secured(2);
    cluster.start_all(&[], 0).await;
    cluster.wait_for_key(&cluster.http).await;
    kill(&mut cluster, 2);
    let file = cluster.file("backup");
    let (file, api) = (file.to_str().unwrap(), cluster.node(1).api());
    let refused = cluster
        .verb(&["snapshot", "save", file, "--api", &api])
        .await;
    assert!(
        refused.code == 4 && refused.err.contains("--stale"),
        "{refused:?}"
    );
    let saved = cluster
        .verb(&["snapshot", "save", file, "--api", &api, "--stale"])
        .await;
    assert!(
        saved.code == 0 && saved.err.contains("no majority has confirmed"),
        "{saved:?}"
    );
    assert_eq!(cluster.verb(&["snapshot", "inspect", file]).await.code, 0);
}
