//! Probe of a listed address: whether its node holds a later state than this one.

use super::changes::Members;
use super::old_copy::OldCopyDetector;
use crate::membership_version::MembershipVersion;
use crate::net::discovery::ANY_NODE;
use crate::net::frame::Purpose;
use crate::net::link::{Destination, Link, LinkError};
use crate::settings::NodeId;

/// Outcome of a probe. Texts continue a sentence that begins with the address.
pub(super) enum Finding {
    /// The node with this id holds nothing that this node lacks.
    NothingLater(NodeId),
    Later(String),
    Silent(String),
}

/// Asks the node at `address`. The connection is a new one, because a name may lead elsewhere by
/// now.
pub(super) async fn probe(members: &Members, detector: &OldCopyDetector, address: &str) -> Finding {
    let local = &members.local;
    let to = Destination::node(ANY_NODE, address);
    let link = Link::open(local, &to, Purpose::Discovery).await;

    match link.map(|link| link.membership) {
        Ok(other) => {
            detector.meet(&other).await;
            compare(&local.membership_version(), &other)
        }
        Err(error) => silence(&error),
    }
}

fn compare(own: &MembershipVersion, other: &MembershipVersion) -> Finding {
    if own.lacks(other) {
        later_members()
    } else if own.cluster_id != other.cluster_id && own.logged_at < other.applied_at {
        // A restored cluster begins above every index of the one that it replaces.
        other_cluster(other.cluster_id)
    } else if own.node == other.node {
        Finding::Silent("leads to this node".to_owned())
    } else {
        Finding::NothingLater(other.node)
    }
}

fn later_members() -> Finding {
    Finding::Later(
        "holds this cluster with later members, so this node waits for their leader. If its data is an old copy, start \
         it with an empty data directory"
            .to_owned(),
    )
}

fn other_cluster(id: u64) -> Finding {
    Finding::Later(format!(
        "holds cluster {id:016x}, which may have replaced that of this node. Start the nodes of the cluster that is to \
         end with an empty data directory"
    ))
}

fn silence(error: &LinkError) -> Finding {
    Finding::Silent(match error {
        LinkError::Unreachable { source, .. } => format!("does not answer ({source})"),
        LinkError::Refused { refusal, .. } => format!("refuses this node ({refusal})"),
    })
}
