//! Destinations of `deliver_url`, without the cluster itself.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use switchboard_peer::Directory;
use switchboard_push::listeners;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::http::{Destinations, ListAddresses};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use crate::replica::Replica;

/// Longest wait for the addresses of the directory nodes. Without an answer, the last known ones
/// count.
const NODES_TIMEOUT: Duration = Duration::from_millis(500);

/// Excludes the listeners of this gateway, of the other gateways and of all directory nodes.
/// `peers` are the configured peer addresses of the nodes.
pub(super) fn outside_cluster(
    destinations: &Destinations,
    bound: Vec<SocketAddr>,
    peers: &[String],
    directory: &Directory,
    replica: &Arc<Replica>,
) -> Arc<Destinations> {
    let nodes: Vec<_> = peers
        .iter()
        .map(|peer| (peer.clone(), String::new()))
        .collect();
    let nodes = Arc::new(Lock::new(nodes));
    let directory = directory.clone();
    let replica = Arc::clone(replica);

    let list: ListAddresses = Arc::new(move || {
        let nodes = Arc::clone(&nodes);
        let directory = directory.clone();
        let replica = Arc::clone(&replica);

        Box::pin(async move {
            if let Ok(Answer::Cluster(cluster)) = directory
                .ask(DirectoryRequest::Cluster, NODES_TIMEOUT)
                .await
            {
                *nodes.lock() = cluster
                    .members
                    .into_iter()
                    .map(|member| (member.peer, member.api))
                    .collect();
            }

            let nodes = nodes.lock().clone();
            listeners::of_cluster(
                &*replica,
                nodes
                    .iter()
                    .map(|(peer, api)| (peer.as_str(), api.as_str())),
            )
        })
    });

    Arc::new(destinations.except_cluster(bound, list))
}
