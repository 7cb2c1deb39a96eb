//! Knowledge of a process about the node with the embedded store.

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_directory::StoreChoice;
use switchboard_peer::Directory;
use switchboard_push::view::{FreshnessError, LINEARIZE_MAX, View};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;
use switchboard_wire::store_copy::{PlannedStop, StoreAnswer};

use super::error::LookupError;

/// Longest wait for the addresses of the directory nodes.
const MEMBERS_WITHIN: Duration = Duration::from_millis(2500);

/// Longest wait for the news of a planned stop. It delays the first error about a dead store.
const RESTART_WITHIN: Duration = Duration::from_secs(1);

/// Source of the node with the store.
pub(crate) trait Placement: Debug + Send + Sync {
    /// Choice of the cluster, while that is the embedded store. It may be old.
    fn choice(&self) -> Option<StoreChoice>;

    /// Waits until [`Self::choice`] shows all changes from before this call.
    fn confirm(&self) -> BoxFuture<'_, Result<(), FreshnessError>>;

    /// Peer address of a node, or the reason why it is not known.
    fn address(&self, node: u64) -> BoxFuture<'_, Result<String, LookupError>>;

    /// Planned stop that a directory node knows of.
    fn planned_stop(&self) -> BoxFuture<'_, Option<PlannedStop>>;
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
        self.view
            .store_choice()
            .filter(|choice| !choice.is_external)
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), FreshnessError>> {
        self.view.refresh(LINEARIZE_MAX)
    }

    fn address(&self, node: u64) -> BoxFuture<'_, Result<String, LookupError>> {
        Box::pin(async move {
            let Ok(Answer::Cluster(cluster)) = self
                .directory
                .ask(DirectoryRequest::Cluster, MEMBERS_WITHIN)
                .await
            else {
                return Err(LookupError::NoAnswer);
            };

            let member = cluster.members.into_iter().find(|member| member.id == node);
            member
                .map(|member| member.peer)
                .ok_or(LookupError::NoMember)
        })
    }

    fn planned_stop(&self) -> BoxFuture<'_, Option<PlannedStop>> {
        Box::pin(async move {
            match self
                .directory
                .ask(DirectoryRequest::StoreRestart, RESTART_WITHIN)
                .await
            {
                Ok(Answer::Store(StoreAnswer::Restart(stop))) => stop,
                _ => None,
            }
        })
    }
}
