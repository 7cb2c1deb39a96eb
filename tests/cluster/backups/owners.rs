//! Verbs that root runs in the folders of a service.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use switchboard_test_kit::{installed, skip_unsupported};

use super::without_tmp::contents;
use super::{kill, succeed};
use crate::harness::{Cluster, PROGRAM};
use crate::stored::redis::{open_store, read, store, texts};

/// User and group `nobody`.
const SERVICE: u32 = 65534;

fn assert_of_service(dir: &Path) {
    for path in contents(dir).keys().map(|path| &**path).chain([dir]) {
        let found = fs::metadata(path).unwrap();
        assert_eq!(
            (found.uid(), found.gid()),
            (SERVICE, SERVICE),
            "{}",
            path.display()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn root_leaves_files_that_the_service_can_open_and_a_wrong_owner_is_named() {
    let Some(setpriv) = installed("setpriv") else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    let (home, data, api) = (
        cluster.file("service"),
        cluster.data_dir(1),
        cluster.node(1).api(),
    );
    fs::create_dir(&home).unwrap();
    if !rustix::process::geteuid().is_root() || chown(&home, Some(SERVICE), Some(SERVICE)).is_err()
    {
        return skip_unsupported("only root changes owners");
    }
    open_store(&cluster).await;
    store(&cluster, &api, "ann", "a").await;
    let snapshot = cluster.file("snapshot").display().to_string();
    succeed(&cluster, &format!("snapshot save {snapshot} --api {api}")).await;
    kill(&mut cluster, 1);
    fs::create_dir(home.join("made-by-root")).unwrap();
    let (at, old) = (home.display(), data.display());
    for words in [
        format!("snapshot restore {snapshot} --data-dir {at}/below/missing"),
        format!("snapshot restore {snapshot} --data-dir {at}/made-by-root"),
        format!("force-new-cluster --data-dir {old} --into {at}/forced --accept-loss"),
        format!("cert init --dir {at}/certificates"),
        format!("cert issue --dir {at}/certificates node 1"),
        format!("init --dir {at}/files --nodes a"),
        format!("init --dir {at}/files --nodes a,b,c"),
    ] {
        succeed(&cluster, &words).await;
        let is_first = words.contains("missing");
        assert_of_service(&if is_first {
            home.join("below")
        } else {
            home.clone()
        });
    }

    // The service may be unable to reach the program in the folder of the build.
    let program = cluster.file("switchboard");
    fs::hard_link(PROGRAM, &program)
        .or_else(|_| fs::copy(PROGRAM, &program).map(drop))
        .unwrap();
    fs::set_permissions(cluster.data(), Permissions::from_mode(0o755)).unwrap();
    let node = cluster.nodes.get_mut(&1).unwrap();
    let as_service = format!(
        "{} --reuid={SERVICE} --regid={SERVICE} --clear-groups",
        setpriv.display()
    );
    (node.launch().prefix, node.launch().program) =
        (as_service.split(' ').map(str::to_owned).collect(), program);
    assert_eq!(node.run_again().await, 1);
    let log = node.log();
    assert!(
        log.contains(&format!("{old} belongs to root"))
            && log.contains(&format!("chown -R nobody {old}")),
        "{log}"
    );
    fs::remove_dir_all(&data).unwrap();
    fs::rename(home.join("forced"), &data).unwrap();
    node.restart().await;
    assert_eq!(texts(&read(&cluster, &api, "").await), ["a"]);
}
