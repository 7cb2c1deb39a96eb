//! Knowledge of a process about the nodes with the embedded store.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_directory::StoreChoice;
use switchboard_peer::Directory;
use switchboard_push::view::View;
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

/// Longest wait for the addresses of the directory nodes.
const MEMBERS_WITHIN: Duration = Duration::from_millis(2500);

/// Source of the node that serves the store.
pub(crate) trait Placement: Debug + Send + Sync {
    /// Choice of the cluster. It may be old.
    fn choice(&self) -> Option<StoreChoice>;

    /// Peer addresses of all nodes, if one of them answers.
    fn addresses(&self) -> BoxFuture<'_, Option<BTreeMap<u64, String>>>;
}

/// Placement as the directory has it.
pub(crate) struct ClusterChoice {
    pub(crate) view: Arc<dyn View>,
    pub(crate) directory: Directory,
}

impl Debug for ClusterChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.view.store_choice().fmt(f)
    }
}

impl Placement for ClusterChoice {
    fn choice(&self) -> Option<StoreChoice> {
        self.view.store_choice()
    }

    fn addresses(&self) -> BoxFuture<'_, Option<BTreeMap<u64, String>>> {
        Box::pin(async move {
            let answer = self
                .directory
                .ask(DirectoryRequest::Cluster, MEMBERS_WITHIN);
            let Ok(Answer::Cluster(cluster)) = answer.await else {
                return None;
            };

            let members = cluster.members.into_iter();
            Some(members.map(|member| (member.id, member.peer)).collect())
        })
    }
}
