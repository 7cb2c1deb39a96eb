//! Message rules and their store, as received by watches.

use std::ops::Deref;
use std::sync::Arc;

use arc_swap::ArcSwap;
use switchboard_directory::MessageRules;
use switchboard_runtime::lock::Lock;
use switchboard_wire::watch::RuleChanges;

/// All rules of the directory. Without a connection to the directory, the latest known rules stay.
#[derive(Debug, Default)]
pub struct RuleReplica {
    /// Rules according to the current watch.
    incoming: Lock<MessageRules>,
    published: ArcSwap<MessageRules>,
}

impl RuleReplica {
    /// Applies a frame of a watch.
    pub(crate) fn apply(&self, frame: RuleChanges) {
        let mut rules = self.incoming.lock();
        if frame.anew {
            *rules = MessageRules::default();
        }
        for change in frame.changes {
            rules.change(change);
        }

        // Readers keep the former rules until the last frame of a list has arrived.
        if !frame.more {
            self.published.store(Arc::new(rules.clone()));
        }
    }

    /// Current rules, without a lock. They are at least as new as the changes that the watch has
    /// delivered.
    pub fn current(&self) -> impl Deref<Target = Arc<MessageRules>> {
        self.published.load()
    }
}

#[cfg(test)]
mod tests {
    use switchboard_directory::{AppRules, RuleChange};

    use super::*;

    #[test]
    fn rules_are_replaced_once_all_of_them_have_arrived() {
        let replica = RuleReplica::default();
        let apply = |anew, more, app: &str| {
            let of_app = AppRules {
                app: app.into(),
                generation: 1,
                rules: Vec::new(),
            };
            replica.apply(RuleChanges {
                anew,
                more,
                changes: vec![RuleChange::Put(Arc::new(of_app))],
            });
            replica
                .current()
                .apps()
                .map(|of_app| &*of_app.app)
                .collect::<String>()
        };
        assert_eq!(
            [
                apply(true, true, "a"),
                apply(false, false, "b"),
                apply(false, false, "c")
            ],
            ["", "ab", "abc"]
        );
        assert_eq!(
            [apply(true, true, "b"), apply(false, false, "d")],
            ["abc", "bd"]
        );
    }
}
