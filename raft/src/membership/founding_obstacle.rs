//! Obstacles to the founding of a cluster by discovery, with their remedies.

use std::collections::BTreeSet;
use std::io;

use crate::net::frame::Refusal;
use crate::settings::NodeId;

/// Reason why the listed node at an address can't be a founder.
#[derive(Debug, thiserror::Error)]
pub(super) enum FoundingObstacle<'a> {
    #[error("{address} was not asked")]
    NotAsked { address: &'a str },
    #[error("{address} does not answer ({cause})")]
    Silent {
        address: &'a str,
        cause: &'a io::Error,
    },
    #[error("{address} refuses this node ({refusal})")]
    Refused {
        address: &'a str,
        refusal: &'a Refusal,
    },
    #[error("{address} has the list {nodes:?}, so give all the same --nodes")]
    OtherList {
        address: &'a str,
        nodes: &'a BTreeSet<String>,
    },
    #[error("{address} leads to the node {reached}, so correct the list or the name")]
    OtherNode { address: &'a str, reached: &'a str },
    #[error("node {by} of an existing cluster looks for its former member at {address}")]
    Sought { address: &'a str, by: NodeId },
    #[error("{why}")]
    OwnBan { why: &'a str },
    #[error("{address} knows of an earlier cluster, and its /readyz says more")]
    Ban { address: &'a str },
    #[error("{address} holds a restored state, and is about to begin with it")]
    Restored { address: &'a str },
    #[error("{address} holds a restored state, too, and only one node may")]
    RestoredTwice { address: &'a str },
    #[error(
        "{address} holds the data of a cluster, and its /readyz says what it waits for; force-new-cluster helps only \
         if most of its voters are lost"
    )]
    HasCluster { address: &'a str },
    #[error(
        "{address} holds the data of the former cluster, so stop it and move its data directory away"
    )]
    HasFormerCluster { address: &'a str },
    #[error("{second} has the id {id} of {first}, too: {}", same_id_remedy(*.are_copies))]
    SameId {
        id: NodeId,
        first: String,
        second: String,
        are_copies: bool,
    },
}

impl FoundingObstacle<'_> {
    pub(super) fn is_ban(&self) -> bool {
        matches!(self, Self::OwnBan { .. } | Self::Ban { .. })
    }
}

fn same_id_remedy(are_copies: bool) -> &'static str {
    if are_copies {
        "their data directories are copies, as on cloned disks, and hold no data yet, so stop it, empty its data directory \
         and start it again"
    } else {
        "start it with another --id and an empty data directory"
    }
}
