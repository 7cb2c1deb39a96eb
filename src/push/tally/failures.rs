//! Gateways at which the latest push of this process failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use switchboard_directory::{Epoch, Revision};
use switchboard_runtime::lock::Lock;
use switchboard_wire::http::FailingGateway;
use switchboard_wire::peer::TargetStatus;

use super::series::{INTERVAL_MS, INTERVALS};

/// Time after which a failure is forgotten.
const RETENTION_MS: u64 = INTERVALS * INTERVAL_MS;

/// Maximum gateways. Pushes that fail at further ones are counted without a name.
const GATEWAYS_MAX: usize = 1024;

/// Gateway at which a push failed, with the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) gateway: Arc<str>,
    pub(super) status: TargetStatus,
}

/// Failures by name of the gateway.
#[derive(Debug, Default)]
pub(super) struct Failures {
    by_gateway: Lock<BTreeMap<Arc<str>, Failure>>,
    /// Time at which all failures are forgotten; 0 without any. Pushes read it without the lock.
    until_ms: AtomicU64,
    /// Bloom filter of the names, so that pushes to most other gateways need no lock.
    names: AtomicU64,
}

/// Pushes that failed in a row at one gateway.
#[derive(Debug)]
struct Failure {
    pushes: u64,
    status: TargetStatus,
    at_ms: u64,
    /// Revision at the latest failure. A session with a higher epoch began after the failure.
    revision: Revision,
}

impl Failures {
    pub(super) fn has_any(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms.load(Ordering::Relaxed)
    }

    /// Forgets the names without a session if the table is full. Each crashed server leaves one.
    pub(super) fn make_room(&self, live: impl FnOnce() -> BTreeSet<Arc<str>>) {
        if self.by_gateway.lock().len() < GATEWAYS_MAX {
            return;
        }

        let live = live();
        self.by_gateway.lock().retain(|name, _| live.contains(name));
    }

    /// Records the faults of one push.
    pub(super) fn add(&self, faults: Vec<Fault>, revision: Revision, now_ms: u64) {
        let mut all = self.by_gateway.lock();
        if all.len() >= GATEWAYS_MAX {
            all.retain(|_, failure| failure.is_recent(now_ms));
        }

        for Fault { gateway, status } in faults {
            let earlier = match all.get(&gateway) {
                Some(failure) if failure.is_recent(now_ms) => failure.pushes,
                None if all.len() >= GATEWAYS_MAX => continue,
                _ => 0,
            };
            let failure = Failure {
                pushes: earlier + 1,
                status,
                at_ms: now_ms,
                revision,
            };
            self.names.fetch_or(bit(&gateway), Ordering::Relaxed);
            all.insert(gateway, failure);
        }

        self.until_ms
            .store(now_ms + RETENTION_MS, Ordering::Relaxed);
    }

    /// Forgets the failure of a gateway that has answered.
    pub(super) fn end(&self, gateway: &str) {
        if self.names.load(Ordering::Relaxed) & bit(gateway) == 0 {
            return;
        }

        let mut all = self.by_gateway.lock();
        if all.remove(gateway).is_some() {
            // Names can share a bit, so the filter is built again.
            let names = all.keys().fold(0, |names, name| names | bit(name));
            self.names.store(names, Ordering::Relaxed);
            if all.is_empty() {
                self.until_ms.store(0, Ordering::Relaxed);
            }
        }
    }

    /// Recent failures of the sessions that still live. `epochs` has these by name.
    pub(super) fn list(
        &self,
        epochs: &BTreeMap<&str, Epoch>,
        process: &str,
        now_ms: u64,
    ) -> Vec<FailingGateway> {
        let all = self.by_gateway.lock();
        let current = all.iter().filter(|&(gateway, failure)| {
            failure.is_recent(now_ms)
                && epochs
                    .get(&**gateway)
                    .is_some_and(|epoch| *epoch <= failure.revision)
        });

        let body = |(gateway, failure): (&Arc<str>, &Failure)| FailingGateway {
            gateway: gateway.to_string(),
            pushes: failure.pushes,
            status: failure.status,
            age_ms: now_ms.saturating_sub(failure.at_ms),
            process: process.to_owned(),
        };
        current.map(body).collect()
    }
}

impl Failure {
    fn is_recent(&self, now_ms: u64) -> bool {
        now_ms < self.at_ms + RETENTION_MS
    }
}

/// Bit of a name in the Bloom filter.
fn bit(name: &str) -> u64 {
    let hash = name.bytes().fold(0_u32, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add(byte.into())
    });
    1 << (hash % u64::BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(failures: &Failures, gateway: &str, now_ms: u64) {
        failures.add(
            vec![Fault {
                gateway: gateway.into(),
                status: TargetStatus::Unreachable,
            }],
            10,
            now_ms,
        );
    }

    #[test]
    fn a_failure_ends_with_an_answer_with_its_session_or_with_time() {
        let failures = Failures::default();
        for gateway in ["answers", "stays", "stays", "ended", "restarted"] {
            fail(&failures, gateway, 1000);
        }
        failures.end("answers");
        let epochs = BTreeMap::from([("answers", 3), ("stays", 10), ("restarted", 11)]);
        let listed = failures.list(&epochs, "node 1", 1500);
        let listed: Vec<_> = listed
            .iter()
            .map(|one| (&*one.gateway, one.pushes, one.age_ms))
            .collect();
        assert_eq!(listed, [("stays", 2, 500)]);
        assert!(failures.has_any(1500) && !failures.has_any(1000 + RETENTION_MS));
        assert_eq!(failures.list(&epochs, "node 1", 1000 + RETENTION_MS), []);
    }

    #[test]
    fn the_names_of_a_crash_loop_hide_no_live_gateway() {
        let failures = Failures::default();
        for number in 0..GATEWAYS_MAX {
            fail(&failures, &format!("web-{number}"), 0);
        }

        failures.make_room(|| ["web-7".into(), "gw-1".into()].into());
        fail(&failures, "gw-1", 0);
        let epochs = BTreeMap::from([("web-7", 1), ("gw-1", 1)]);
        assert_eq!(failures.list(&epochs, "node 1", 0).len(), 2);
    }

    #[test]
    fn names_are_limited_and_old_ones_make_room() {
        let failures = Failures::default();
        (0..GATEWAYS_MAX + 9).for_each(|number| fail(&failures, &format!("gw-{number}"), 0));
        assert_eq!(failures.by_gateway.lock().len(), GATEWAYS_MAX);
        fail(&failures, "late", RETENTION_MS);
        assert_eq!(
            failures
                .list(&BTreeMap::from([("late", 1)]), "node 1", RETENTION_MS)
                .len(),
            1
        );
    }
}
