//! Apps, as received by watches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use switchboard_directory::{AppChange, Apps, Revision};
use switchboard_runtime::lock::{Lock, ReadMostly};
use tokio::sync::watch;

use switchboard_wire::watch::AppChanges;

/// All apps of the directory. Without a connection to the directory, the latest known apps stay.
#[derive(Debug, Default)]
pub struct AppReplica {
    /// Apps according to the current watch.
    incoming: Lock<Apps>,
    /// Latest complete set of apps, which readers get.
    published: watch::Sender<Apps>,
    has_published: AtomicBool,
    has_paused_webhooks: AtomicBool,
    /// Revision at which each app began, if this process has seen that.
    starts: ReadMostly<BTreeMap<Arc<str>, Revision>>,
}

impl AppReplica {
    /// Applies a frame of a watch.
    pub(crate) fn apply(&self, frame: AppChanges) {
        let mut incoming = self.incoming.lock();
        if frame.anew {
            *incoming = Apps::default();
        }
        for change in frame.changes {
            incoming.change(change);
        }

        // Readers keep the former apps until the last frame of a list has arrived.
        if frame.more {
            return;
        }

        // The first apps that a process gets may be of any age.
        if self.has_published.swap(true, Ordering::Relaxed) {
            self.record_starts(&incoming);
        }
        self.published.send_replace(incoming.clone());
    }

    /// Records the start of the apps that are not among the published ones.
    fn record_starts(&self, apps: &Apps) {
        let published = self.current();
        let mut starts = self.starts.write();
        for change in apps.changes_since(&published) {
            match change {
                AppChange::Put(app) => {
                    let former = published.get(&app.id);
                    if !former.is_some_and(|former| app.continues(former)) {
                        starts.insert(Arc::clone(&app.id), app.version);
                    }
                }
                AppChange::Removed(id) => {
                    starts.remove(&id);
                }
            }
        }
    }

    /// Whether an app began after this revision. A view of that age shows an earlier app with its
    /// id, or none.
    pub fn began_after(&self, id: &str, revision: Revision) -> bool {
        self.starts
            .read()
            .get(id)
            .is_some_and(|start| *start > revision)
    }

    pub(crate) fn pause_webhooks(&self, is_paused: bool) {
        self.has_paused_webhooks.store(is_paused, Ordering::Relaxed);
    }

    /// Whether the webhooks of all apps are paused, as in a restored cluster.
    pub fn has_paused_webhooks(&self) -> bool {
        self.has_paused_webhooks.load(Ordering::Relaxed)
    }

    /// Current apps. They are at least as new as the changes that the watch has delivered.
    pub fn current(&self) -> Apps {
        self.published.borrow().clone()
    }

    /// Subscribes to the apps.
    pub fn follow(&self) -> watch::Receiver<Apps> {
        self.published.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use switchboard_directory::App;

    use super::*;

    #[test]
    fn apps_are_replaced_once_all_of_them_have_arrived() {
        let replica = AppReplica::default();
        let apply = |anew, more, revision, ids: &[&str]| {
            let changes = ids
                .iter()
                .map(|id| AppChange::Put(App::new(id, id, "s", 0).into()))
                .collect();
            replica.apply(AppChanges {
                anew,
                more,
                revision,
                changes,
            });
            replica.current().len()
        };
        assert_eq!(apply(true, true, 9, &["a"]), 0);
        assert_eq!(apply(false, false, 9, &["b"]), 2);
        assert_eq!(apply(true, true, 12, &["a"]), 2);
        assert_eq!(apply(false, false, 12, &["b", "c"]), 3);
        assert_eq!(
            apply(true, false, 0, &[]),
            0,
            "a backup from before the first app was restored"
        );
    }
}
