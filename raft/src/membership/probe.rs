//! Probe of a listed address: whether its node holds a later state than this one.

use super::changes::Members;
use super::old_copy::OldCopyDetector;
use crate::membership_version::MembershipVersion;
use crate::net::discovery::ANY_NODE;
use crate::net::frame::{JoinAnswer, JoinMessage, Purpose, ReadAnswer, ReadMessage, Refusal};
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
        Ok(Some(other)) => {
            detector.meet(&other).await;
            compare(&local.membership_version(), &other)
        }
        Ok(None)
        | Err(LinkError::Refused {
            refusal: Refusal::Garbage,
            ..
        }) => probe_earlier_release(members, address)
            .await
            .unwrap_or_else(|error| silence(&error)),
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

/// Probes a node that tells no membership. Such a node is ahead if it holds data and this node
/// does not know it, or if it leads and this node knows it as a learner.
async fn probe_earlier_release(members: &Members, address: &str) -> Result<Finding, LinkError> {
    let Members {
        local,
        links,
        progress,
        ..
    } = members;

    // The refusal of a hello with the wrong id names the right one.
    let id = match Link::open(local, &Destination::node(ANY_NODE, address), Purpose::Join).await {
        Err(LinkError::Refused {
            refusal: Refusal::WrongNode { here, .. },
            ..
        }) => here,
        Err(error) => return Err(error),
        Ok(_) => return Ok(Finding::Silent("does not tell its id".to_owned())),
    };

    let group = members.membership();
    let history = progress.history();
    let within = local.limits.answer_within;
    if let Some(record) = group.get_node(&id) {
        let is_learner = group.voter_ids().all(|voter| voter != id);
        if is_learner {
            let to = Destination::member(id, record);
            let answer = links.call(local, &to, ReadMessage::default(), within).await;
            let leads = matches!(answer, Ok(ReadAnswer::Index(_) | ReadAnswer::NoQuorum));
            if leads {
                return Ok(later_members());
            }
        }
        return Ok(Finding::NothingLater(id));
    }

    let to = Destination::node(id, address);
    let answer = links.call(local, &to, JoinMessage, within).await?;
    Ok(match answer {
        JoinAnswer::Stored { .. } if history.directories.contains_key(&id) => {
            Finding::NothingLater(id)
        }
        JoinAnswer::Stored { cluster_id, .. } if [0, history.cluster_id].contains(&cluster_id) => {
            later_members()
        }
        JoinAnswer::Stored { cluster_id, .. } => other_cluster(cluster_id),
        JoinAnswer::Waiting { .. } | JoinAnswer::Founder => Finding::NothingLater(id),
    })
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
