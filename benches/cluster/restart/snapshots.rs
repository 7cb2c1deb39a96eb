//! Snapshots as an operator sees them: the request for one, and the files in a data directory.

use futures_util::future::join_all;
use switchboard_test_kit::http::Method;

use crate::processes::{Cluster, Process, READY};

/// Contents of the folder `snapshots` of a node.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct SnapshotFolder {
    /// Last log index in the newest complete snapshot; 0 without one.
    pub(super) index: u64,
    /// Size of that snapshot.
    pub(super) bytes: u64,
    /// Size of a snapshot that is being written.
    pub(super) unfinished_bytes: Option<u64>,
}

impl SnapshotFolder {
    pub(super) fn read(cluster: &Cluster, position: usize) -> Self {
        let path = cluster.data_dir(position as u64 + 1).join("snapshots");
        let mut folder = Self::default();

        for file in std::fs::read_dir(path)
            .expect("a node has this folder")
            .flatten()
        {
            // The node may have renamed or deleted the file meanwhile.
            let bytes = file.metadata().map_or(0, |metadata| metadata.len());
            match index_in(&file.file_name().to_string_lossy()) {
                Some(index) if index > folder.index => {
                    folder.index = index;
                    folder.bytes = bytes;
                }
                Some(_) => {}
                None => folder.unfinished_bytes = Some(bytes),
            }
        }
        folder
    }
}

/// Log index in the name of a complete snapshot.
fn index_in(name: &str) -> Option<u64> {
    let (index, _term) = name.strip_suffix(".snapshot")?.split_once('-')?;
    index.parse().ok()
}

/// Lets all nodes take a snapshot at once, and waits until these are on disk.
pub(super) async fn take_everywhere(cluster: &Cluster) {
    join_all(cluster.nodes.iter().map(|node| take(cluster, node))).await;
}

async fn take(cluster: &Cluster, node: &Process) {
    let url = format!("http://{}/v1/cluster/snapshot", node.api);
    let answer = cluster
        .http
        .json(Method::POST, &url, &[], None, READY)
        .await;
    let answer = answer.expect("the node answers");
    assert_eq!(answer.status, 200, "{url}: {}", answer.body);
}
