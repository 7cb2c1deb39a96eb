//! Names of former gateways: those without a live session and without a drain.
//!
//! The record of a name outlives its session, so that late copies of requests are recognised and a
//! stopped gateway can be drained. Fleets that give each process a new name would grow the state
//! for ever, so the leader has the oldest records removed. A late copy of a request under a removed
//! name opens a session that nobody renews, which ends with its lease.

use std::sync::Arc;

use super::limits::FORMER_GATEWAYS_MAX;
use super::sessions::GatewayRecord;
use super::state::Directory;

impl Directory {
    /// Names to forget, by the age of their last sessions, the oldest first. Empty up to
    /// [`FORMER_GATEWAYS_MAX`] former gateways. Beyond, half of that number remain, so that
    /// removals are rare.
    pub fn surplus_gateways(&self) -> Vec<Arc<str>> {
        if self.gateways.len() <= self.sessions.len() + FORMER_GATEWAYS_MAX {
            return Vec::new();
        }

        let former = self
            .gateways
            .iter()
            .filter(|(name, incumbent)| self.is_former(name, incumbent));
        let mut former: Vec<_> = former
            .map(|(name, incumbent)| (incumbent.epoch, name))
            .collect();
        if former.len() <= FORMER_GATEWAYS_MAX {
            return Vec::new();
        }

        former.sort_unstable();
        former.truncate(former.len() - FORMER_GATEWAYS_MAX / 2);
        former
            .into_iter()
            .map(|(_, name)| Arc::clone(name))
            .collect()
    }

    /// Removes those of the names that belong to former gateways, and returns their number.
    pub(super) fn forget_gateways(&mut self, names: &[Arc<str>]) -> u64 {
        let before = self.gateways();
        for name in names {
            if self
                .gateways
                .get(name)
                .is_some_and(|incumbent| self.is_former(name, incumbent))
            {
                self.gateways.remove(name);
            }
        }
        before - self.gateways()
    }

    fn is_former(&self, name: &str, incumbent: &GatewayRecord) -> bool {
        !self.sessions.contains_key(&incumbent.epoch) && !self.drains.contains_key(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command, Drain, DrainPlan, Entry, FORMAT_3, FORMAT_4, GatewayAddresses, OpenSession,
        Outcome, Reason,
    };

    fn apply(directory: &mut Directory, commands: Vec<Command>) -> Outcome {
        directory
            .apply(directory.revision() + 1, &Entry { at_ms: 0, commands })
            .outcomes
            .remove(0)
    }

    fn open(directory: &mut Directory, name: &str, nonce: &str) {
        let gateway = name.into();
        let nonce = nonce.into();
        let addresses = GatewayAddresses::default();
        let open = OpenSession {
            gateway,
            nonce,
            attempt: 1,
            lease_ms: 3000,
            addresses,
        };
        assert!(matches!(
            apply(directory, vec![Command::OpenSession(open)]),
            Outcome::Opened(Ok(_))
        ));
    }

    fn come_and_go(directory: &mut Directory, name: &str) {
        open(directory, name, "n");
        let epoch = directory.revision();
        apply(
            directory,
            vec![Command::EndSession {
                epoch,
                reason: Reason::Closed,
                fenced: true,
            }],
        );
    }

    #[test]
    fn the_oldest_former_gateways_are_forgotten_and_live_or_drained_ones_never() {
        let mut directory = Directory::new();
        open(&mut directory, "live", "n");
        come_and_go(&mut directory, "drained");
        let drain = Drain {
            gateway: "drained".into(),
            session: None,
            plan: DrainPlan::default(),
        };
        apply(&mut directory, vec![Command::Drain(drain)]);
        for nth in 0..=FORMER_GATEWAYS_MAX {
            assert!(
                directory.surplus_gateways().is_empty(),
                "{nth} are within the limit"
            );
            come_and_go(&mut directory, &format!("gw-{nth}"));
        }
        let mut names = directory.surplus_gateways();
        let oldest: Vec<Arc<str>> = (0..=FORMER_GATEWAYS_MAX / 2)
            .map(|nth| format!("gw-{nth}").into())
            .collect();
        assert_eq!(names, oldest);

        // One of them returns before the command is applied.
        open(&mut directory, "gw-7", "another");
        names.extend(["live", "drained", "unknown"].map(Arc::from));
        let forget = || {
            vec![Command::ForgetGateways {
                names: names.clone(),
            }]
        };
        assert_eq!(
            apply(&mut directory, forget()),
            Outcome::GatewaysForgotten(oldest.len() as u64 - 1)
        );
        assert_eq!(
            apply(&mut directory, forget()),
            Outcome::GatewaysForgotten(0)
        );
        assert_eq!(directory.gateways(), FORMER_GATEWAYS_MAX as u64 / 2 + 3);
        assert!(
            ["live", "drained", "gw-7"]
                .iter()
                .all(|name| directory.gateway(name).is_some())
        );
        assert_eq!(directory.check_invariants(), Ok(()));
    }

    #[test]
    fn forgetting_leaves_the_format_of_the_state_alone() {
        let mut directory = Directory::new();
        let forget = Command::ForgetGateways { names: Vec::new() };
        apply(&mut directory, vec![forget.clone()]);
        assert_eq!(directory.format(), FORMAT_3);
        apply(&mut directory, vec![forget, Command::AdoptForm4]);
        assert_eq!(directory.format(), FORMAT_4);
    }
}
