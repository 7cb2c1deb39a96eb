//! Confirmation of connections and subscriptions to custom gateways, which pass the answer to a
//! batch on to their clients at once.

use std::sync::Arc;

use switchboard_directory::{Batch, Directory, Op, Revision};
use switchboard_push::view::{Confirmation, VIEW_AGE_MAX};

use crate::log::view::NodeView;

/// Users and topics that a batch adds to its gateway.
#[derive(Debug, Default)]
pub(crate) struct NewNames {
    users: Vec<Arc<str>>,
    topics: Vec<Arc<str>>,
}

impl NewNames {
    /// Names of a batch; `None` for one of our own gateways, which waits for each client alone.
    pub(super) fn of_custom_gateway(directory: &Directory, batch: &Batch) -> Option<Self> {
        let live = directory.session(batch.epoch)?;
        if live.session.addresses.peer.is_some() {
            return None;
        }

        let mut names = Self::default();
        for op in &batch.ops {
            match op {
                Op::Register(register) => names.users.push(Arc::clone(&register.user)),
                Op::Join { topics } => names.topics.extend(topics.iter().cloned()),
                _ => {}
            }
        }
        Some(names)
    }

    /// Waits until every push finds the names, which this revision contains.
    pub(super) async fn until_reachable(&self, view: &NodeView, revision: Revision) {
        Confirmation {
            revision,
            users: &self.users,
            topics: &self.topics,
        }
        .until_reachable(view, VIEW_AGE_MAX)
        .await;
    }
}
