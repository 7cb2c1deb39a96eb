//! Roll call: members that do not answer, for operators who look for a missing majority.

use std::io;

use futures_util::future::join_all;

use crate::net::frame::JoinMessage;
use crate::net::link::{Destination, LinkError, LinkPool};
use crate::net::local_member::LocalMember;
use crate::settings::{Addresses, NodeId};

/// A founder or voter that does not answer.
#[derive(Debug)]
pub struct Absentee {
    /// Id of the node.
    pub id: NodeId,
    /// Address of the node for peers.
    pub address: String,
    /// Reason for the missing answer: `PermissionDenied` with the text of a node that refuses this
    /// one, otherwise the error of the connection.
    pub error: io::Error,
}

/// Asks every node for an answer. Returns those without one, in the order of `nodes`.
pub(crate) async fn absentees(
    local: &LocalMember,
    links: &LinkPool,
    nodes: Vec<(NodeId, Addresses)>,
) -> Vec<Absentee> {
    let answers = nodes.into_iter().map(|(id, addresses)| async move {
        let to = Destination::node(id, &addresses.peer);
        let answer = links
            .call(local, &to, JoinMessage, local.limits.answer_within)
            .await;
        let error = match answer {
            Ok(_) => return None,
            Err(LinkError::Unreachable { source, .. }) => source,
            Err(LinkError::Refused { refusal, .. }) => {
                io::Error::new(io::ErrorKind::PermissionDenied, refusal.to_string())
            }
        };
        Some(Absentee {
            id,
            address: addresses.peer,
            error,
        })
    });
    join_all(answers).await.into_iter().flatten().collect()
}
