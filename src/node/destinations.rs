//! Destinations of webhooks and `deliver_url`, without the cluster itself.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;

use switchboard_push::listeners;
use switchboard_raft::Raft;
use switchboard_runtime::net::http::{Destinations, ListAddresses};

use crate::log::view::NodeView;

/// Excludes the listeners of this node, of the other members and of all gateways.
pub(super) fn outside_cluster(
    destinations: &Destinations,
    bound: [SocketAddr; 2],
    raft: &Raft,
    view: &Arc<NodeView>,
) -> Arc<Destinations> {
    let raft = raft.clone();
    let view = Arc::clone(view);
    let list: ListAddresses = Arc::new(move || {
        let members = raft.status().members;
        let nodes = members
            .iter()
            .map(|member| (&*member.addresses.peer, &*member.addresses.api));
        Box::pin(ready(listeners::of_cluster(&*view, nodes)))
    });

    Arc::new(destinations.except_cluster(bound.to_vec(), list))
}
