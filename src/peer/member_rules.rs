//! Member rules, as received by watches.

use std::sync::Arc;

use switchboard_directory::MemberRules;
use switchboard_runtime::lock::Lock;
use switchboard_wire::watch::MemberRuleChanges;
use tokio::sync::watch;

/// All member rules. Without a connection to the directory, the latest known rules stay.
#[derive(Debug, Default)]
pub struct MemberRuleReplica {
    /// Rules according to the current watch.
    incoming: Lock<MemberRules>,
    published: watch::Sender<Arc<MemberRules>>,
}

impl MemberRuleReplica {
    /// Applies a frame of a watch.
    pub fn apply(&self, frame: MemberRuleChanges) {
        let mut rules = self.incoming.lock();
        if frame.anew {
            *rules = MemberRules::default();
        }
        for change in frame.changes {
            rules.change(change);
        }

        // Readers keep the former rules until the last frame of a list has arrived.
        if !frame.more {
            self.published.send_replace(Arc::new(rules.clone()));
        }
    }

    /// Current rules. They are at least as new as the changes that the watch has delivered.
    pub fn current(&self) -> Arc<MemberRules> {
        Arc::clone(&self.published.borrow())
    }

    /// Subscribes to the rules. Each new watch publishes them, also without a change.
    pub fn follow(&self) -> watch::Receiver<Arc<MemberRules>> {
        self.published.subscribe()
    }
}
