//! Links and commands of the manual, checked by scripts here and in `tests/deploy`.

use std::time::Duration;

use switchboard_test_kit::{installed, released_program, skip, skip_unsupported};
use tokio::process::Command;

use crate::harness::packages::{NODE_MODULES, project_file};
use crate::harness::{Cluster, patience};

/// Exit code of a script that can't run on this machine.
const CANNOT_RUN: i32 = 77;

/// Time limit of a script, above the one that it sets for itself.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(360);

/// Runs a script below `tests`. `leave_out` gets the reason if the script can't run.
async fn run_script(name: &str, arguments: &[&str], leave_out: fn(&str)) {
    let Some(python) = installed("python3") else {
        return;
    };
    let mut command = Command::new(python);
    command
        .arg("-B")
        .arg(project_file("tests").join(name))
        .args(arguments)
        .kill_on_drop(true);
    let output = tokio::time::timeout(SCRIPT_TIMEOUT.max(patience() * 4), command.output())
        .await
        .unwrap()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.code() == Some(CANNOT_RUN) {
        leave_out(text.trim());
    } else {
        assert!(output.status.success(), "{text}");
    }
}

/// Runs a script of `tests/deploy`, whose hosts are processes in namespaces of its own.
async fn run_on_hosts(name: &str) {
    if ["unshare", "bash", "ip", "node"]
        .into_iter()
        .any(|program| installed(program).is_none())
    {
        return;
    }
    if !Command::new("unshare")
        .args(["--net", "--mount", "true"])
        .output()
        .await
        .unwrap()
        .status
        .success()
    {
        return skip_unsupported("no network and mount namespaces");
    }
    run_script(
        name,
        &[Cluster::found(0).program.to_str().unwrap()],
        skip_unsupported,
    )
    .await;
}

#[tokio::test]
async fn links_and_anchors_exist_and_the_index_lists_every_page() {
    run_script("cluster/manual/links.py", &[], skip).await;
}

#[tokio::test]
async fn the_readme_getting_started_and_the_tutorial_work_as_printed() {
    if ["unshare", "bash", "curl", "npx"]
        .into_iter()
        .any(|program| installed(program).is_none())
    {
        return;
    }
    let Some(node_modules) = NODE_MODULES.folder().await else {
        return;
    };
    let arguments = [
        env!("CARGO_BIN_EXE_switchboard"),
        node_modules.to_str().unwrap(),
    ];
    // With all programs installed, only the kernel can stop the script, by refusing a namespace.
    run_script("cluster/manual/commands.py", &arguments, skip_unsupported).await;
}

#[tokio::test]
async fn three_hosts_find_each_other_on_ordinary_networks() {
    run_on_hosts("deploy/networks.py").await;
}

#[tokio::test]
async fn procedures_in_sequence_keep_the_data_and_the_stored_messages() {
    run_on_hosts("deploy/on_hosts.py").await;
}

#[tokio::test]
async fn the_upgrade_works_as_printed_and_loses_nothing() {
    if released_program().is_none() {
        return;
    }
    run_on_hosts("deploy/upgrade.py").await;
}
