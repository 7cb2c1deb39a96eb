//! Choice between the state of a node in the same process and the partial replica beside it.
//!
//! The gateway watches its own node while that node is confirmed, and another one while it loads,
//! lags or stalls. Each read goes to the newer of the two states. Both only advance, so reads never
//! go back, and an echoed stamp holds for either.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use switchboard_api::{Backend, OwnNode};
use switchboard_directory::Revision;
use switchboard_peer::InnerWatch;
use switchboard_push::view::View;
use switchboard_wire::http::cluster_id;
use switchboard_wire::peer::WatchFrom;

/// Users, and topics, that the replica beside a node may hold. It fills only with presence
/// channels, and while the node is behind.
pub(super) const NAMES_BESIDE_A_NODE: usize = 100_000;

/// Maximum age of the latest confirmed read of a node to which the watch returns. A healthy node
/// reads every 250 ms.
const CONFIRMED_WITHIN: Duration = Duration::from_millis(500);

/// State that answers a read.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Node(&'a dyn Backend),
    Store,
    /// The node is ahead at this revision, with keys or apps that the watch has not brought yet. A
    /// key of a removed app must not reach a later app with the same id.
    Neither(Revision),
}

/// Own node, and the place of the watch.
#[derive(Debug)]
pub(super) struct NodeSource {
    node: OwnNode,
    /// Whether frames arrive from the own node.
    is_watched: AtomicBool,
    /// Whether frames arrive over a socket.
    has_rival: AtomicBool,
}

impl NodeSource {
    pub(super) fn new(node: OwnNode) -> Self {
        Self {
            node,
            is_watched: AtomicBool::new(false),
            has_rival: AtomicBool::new(false),
        }
    }

    pub(super) fn backend(&self) -> &dyn Backend {
        &*self.node.backend
    }

    pub(super) fn view(&self) -> &dyn View {
        self.node.backend.view()
    }

    /// State for a read beside a replica at the revision that `stored` returns.
    pub(super) fn choose(&self, stored: impl FnOnce() -> Revision) -> Source<'_> {
        let node = Source::Node(self.backend());
        if self.is_watched() {
            return node;
        }

        let stored = stored();
        let applied = self.view().revision();
        let access = self.node.access_revision.load(SeqCst);
        instead_of_node(stored, applied, access).unwrap_or(node)
    }

    pub(super) fn is_watched(&self) -> bool {
        self.is_watched.load(SeqCst)
    }

    /// Whether the source may change from one read to the next.
    pub(super) fn has_rival(&self) -> bool {
        self.has_rival.load(SeqCst)
    }

    /// Records a frame of the watch, before the replica takes it.
    pub(super) fn note_frame(&self, is_inner: bool) {
        let flag = if is_inner {
            &self.is_watched
        } else {
            &self.has_rival
        };
        // Every read loads these flags, so they are written only when they change.
        if !flag.load(SeqCst) {
            flag.store(true, SeqCst);
        }
    }

    pub(super) fn note_end_of_watch(&self) {
        self.is_watched.store(false, SeqCst);
        self.has_rival.store(false, SeqCst);
    }

    /// Whether the node can serve a watch now, in the cluster that the gateway follows.
    pub(super) fn is_fit(&self, followed: Option<u64>) -> bool {
        let node = &self.node.backend;
        let age = node.view().staleness();
        let is_confirmed = age.is_some_and(|age| age <= CONFIRMED_WITHIN);

        is_confirmed
            && node.loading().is_none()
            && node.shut_out().is_none()
            && followed.is_none_or(|id| node.info().cluster_id == Some(cluster_id(id)))
    }

    pub(super) fn watch(&self, from: WatchFrom) -> InnerWatch {
        (self.node.watch)(from)
    }
}

/// Source in the place of a node that is not watched, from the revisions of the replica, of the
/// node, and of the node's latest change of keys or apps.
fn instead_of_node(
    stored: Revision,
    applied: Revision,
    access: Revision,
) -> Option<Source<'static>> {
    if applied < stored {
        return Some(Source::Store);
    }
    (access > stored).then_some(Source::Neither(applied))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_answers_only_if_it_is_not_behind_and_its_keys_are_known() {
        assert!(matches!(instead_of_node(9, 8, 3), Some(Source::Store)));
        assert!(instead_of_node(9, 9, 9).is_none());
        assert!(instead_of_node(9, 12, 3).is_none());
        assert!(matches!(
            instead_of_node(9, 12, 10),
            Some(Source::Neither(12))
        ));
    }
}
