//! Apps, as received by watches.

use switchboard_directory::{Apps, Revision};
use switchboard_runtime::lock::Lock;
use tokio::sync::watch;

use switchboard_wire::watch::AppChanges;

/// All apps of the directory. Without a connection to the directory, the latest known apps stay.
#[derive(Debug, Default)]
pub struct AppReplica {
    /// Apps according to the current watch, and the revision of `shown`.
    incoming: Lock<(Apps, Revision)>,
    shown: watch::Sender<Apps>,
}

impl AppReplica {
    /// Applies a frame of a watch.
    pub(crate) fn learn(&self, AppChanges { anew, more, revision, changes }: AppChanges) {
        let (apps, shown_revision) = &mut *self.incoming.lock();
        if anew {
            *apps = Apps::default();
        }
        changes.into_iter().for_each(|change| apps.change(change));
        if !more {
            *shown_revision = revision;
            self.shown.send_replace(apps.clone());
        }
    }

    /// Whether the cluster has or had an app.
    pub fn is_in_use(&self) -> bool {
        self.incoming.lock().1 > 0
    }

    /// Current apps. They are at least as new as the changes that the watch has delivered.
    pub fn current(&self) -> Apps {
        self.shown.borrow().clone()
    }

    /// Subscribes to the apps.
    pub fn follow(&self) -> watch::Receiver<Apps> {
        self.shown.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use switchboard_directory::{App, AppChange};

    use super::*;

    #[test]
    fn apps_are_replaced_once_all_of_them_have_arrived() {
        let replica = AppReplica::default();
        let learn = |anew, more, revision, ids: &[&str]| {
            let changes = ids.iter().map(|id| AppChange::Put(App::new(id, id, "s", 0).into())).collect();
            replica.learn(AppChanges { anew, more, revision, changes });
            replica.current().len()
        };
        assert_eq!(learn(true, true, 9, &["a"]), 0);
        assert_eq!(learn(false, false, 9, &["b"]), 2);
        assert_eq!(learn(true, true, 12, &["a"]), 2);
        assert_eq!(learn(false, false, 12, &["b", "c"]), 3);
        assert!(replica.is_in_use());
        assert_eq!(learn(true, false, 0, &[]), 0, "a backup from before the first app was restored");
        assert!(!replica.is_in_use());
    }
}
