//! Detection of replaced clusters. A restore creates a new cluster with the same name and
//! addresses. This file tells its nodes from those of the old cluster.

use switchboard_wire::peer::ClusterMark;

/// Cluster that this process follows.
#[derive(Debug, Default)]
pub(super) struct FollowedCluster {
    /// Id of the cluster, with the largest revision that one of its nodes has reported.
    followed: Option<ClusterMark>,
    /// Cluster that was refused last, so that the log mentions it once and not at every attempt.
    refused: Option<u64>,
}

/// Error: the node belongs to a replaced cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node is of cluster {id:016x}, which was replaced by {followed:016x}")]
pub(super) struct ReplacedCluster {
    id: u64,
    followed: u64,
}

impl FollowedCluster {
    /// Id of the followed cluster.
    pub(super) fn followed(&self) -> Option<u64> {
        self.followed.map(|followed| followed.id)
    }

    /// Checks the cluster of a node. Nodes without a state are always accepted.
    ///
    /// Of two clusters, the one with the larger revision is followed: a restored cluster starts far
    /// above every revision that the old one can have reached. Its nodes do not know the old
    /// sessions, and their watches can't continue from old revisions. So sessions are opened anew
    /// and watches start with a snapshot, without further steps here.
    pub(super) fn check(
        &mut self,
        node: &str,
        reported: Option<ClusterMark>,
    ) -> Result<(), ReplacedCluster> {
        let Some(reported) = reported else {
            return Ok(());
        };

        match &mut self.followed {
            Some(followed) if followed.id == reported.id => {
                followed.revision = followed.revision.max(reported.revision)
            }
            Some(followed) if reported.revision <= followed.revision => {
                let replaced = ReplacedCluster {
                    id: reported.id,
                    followed: followed.id,
                };
                if self.refused.replace(reported.id) != Some(reported.id) {
                    tracing::error!(
                        node,
                        cluster_id = format!("{:016x}", reported.id),
                        followed = format!("{:016x}", followed.id),
                        revision = followed.revision,
                        "this directory node is ignored: its cluster was replaced, or the node started without its \
                         old data. Stop the node. If its data was removed on purpose, restart this process. If it was \
                         restored with a wrong clock, restore it again with --revision-above"
                    );
                }
                return Err(replaced);
            }
            followed => {
                if let Some(former) = followed {
                    tracing::warn!(
                        node,
                        cluster_id = format!("{:016x}", reported.id),
                        former = format!("{:016x}", former.id),
                        revision = reported.revision,
                        "the directory is another cluster than before: it was restored. Gateways open new \
                         sessions and register their open sockets again"
                    );
                }
                *followed = Some(reported);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_that_is_ahead_is_followed_and_none_that_was_left() {
        let mut clusters = FollowedCluster::default();
        let mark = |id, revision| Some(ClusterMark { id, revision });
        assert_eq!(clusters.check("a", None), Ok(()));
        assert_eq!(clusters.followed(), None);
        assert_eq!(clusters.check("a", mark(1, 500)), Ok(()));
        assert_eq!(
            clusters.check("b", mark(1, 300)),
            Ok(()),
            "a node that is behind"
        );
        let base = (1 << 40) + 400;
        assert_eq!(
            clusters.check("a", mark(2, base)),
            Ok(()),
            "it was restored"
        );
        assert_eq!(
            clusters.check("b", mark(1, 600)),
            Err(ReplacedCluster { id: 1, followed: 2 })
        );
        assert_eq!(clusters.check("c", None), Ok(()));
        assert_eq!(clusters.followed(), Some(2));
        assert_eq!(
            clusters.check("a", mark(3, 7)),
            Err(ReplacedCluster { id: 3, followed: 2 }),
            "it begins from nothing"
        );
    }
}
