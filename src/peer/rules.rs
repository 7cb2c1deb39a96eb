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
    shown: ArcSwap<MessageRules>,
}

impl RuleReplica {
    /// Applies a frame of a watch.
    pub(crate) fn learn(&self, frame: RuleChanges) {
        let mut rules = self.incoming.lock();
        if frame.anew {
            *rules = MessageRules::default();
        }
        for change in frame.changes {
            rules.change(change);
        }

        if !frame.more {
            self.shown.store(Arc::new(rules.clone()));
        }
    }

    /// Current rules, without a lock. They are at least as new as the changes that the watch has
    /// delivered.
    pub fn current(&self) -> impl Deref<Target = Arc<MessageRules>> {
        self.shown.load()
    }
}

#[cfg(test)]
mod tests {
    use switchboard_directory::{AppRules, RuleChange};

    use super::*;

    #[test]
    fn rules_are_replaced_once_all_of_them_have_arrived() {
        let replica = RuleReplica::default();
        let learn = |anew, more, app: &str| {
            let of_app = AppRules {
                app: app.into(),
                generation: 1,
                rules: Vec::new(),
            };
            replica.learn(RuleChanges {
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
                learn(true, true, "a"),
                learn(false, false, "b"),
                learn(false, false, "c")
            ],
            ["", "ab", "abc"]
        );
        assert_eq!(
            [learn(true, true, "b"), learn(false, false, "d")],
            ["abc", "bd"]
        );
    }
}
