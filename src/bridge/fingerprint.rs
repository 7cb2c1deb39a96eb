//! Fingerprint of what a bridge does with the messages of a source.
//!
//! The bridges of a group divide each source among themselves, so a bridge with other rules would
//! take messages away from their receivers. Each bridge shows its fingerprint to the group, and
//! reads nothing while a living bridge has another one for one of its sources.

use std::fmt;
use std::time::Duration;

use sha2::{Digest, Sha256};
use switchboard_deadline::Deadline;
use switchboard_wire::http::hex;

use crate::DRAIN_TIMEOUT;
use crate::error::Conflict;

/// Hashes of the rules and of the destination. Bridges of different releases compare them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    rules: String,
    /// Cluster and app; empty if the API does not name them.
    destination: String,
}

impl Fingerprint {
    pub(crate) fn new(rules: &str, destination: Option<&str>) -> Self {
        let hash = |text: &str| hex(&Sha256::digest(text)[..8]);
        Self {
            rules: hash(rules),
            destination: destination.map(hash).unwrap_or_default(),
        }
    }

    #[cfg(feature = "kafka")]
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (rules, destination) = text.split_once('.')?;
        Some(Self {
            rules: rules.to_owned(),
            destination: destination.to_owned(),
        })
    }

    /// Whether the two bridges are known to differ. For Redis, `leases.lua` decides that.
    #[cfg(feature = "kafka")]
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        let are_known = !self.destination.is_empty() && !other.destination.is_empty();
        self.rules != other.rules || (are_known && self.destination != other.destination)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.rules, self.destination)
    }
}

/// Wait for the end of a conflict. The other bridge may be a predecessor that stops or has died.
#[derive(Debug)]
pub(crate) struct ConflictWait {
    limit: Duration,
    deadline: Option<Deadline>,
}

impl ConflictWait {
    /// Prepares the wait at a broker that forgets a dead bridge after `lease`.
    pub(crate) fn new(lease: Duration) -> Self {
        Self {
            limit: DRAIN_TIMEOUT + lease,
            deadline: None,
        }
    }

    /// Notes that a conflict lasts, and returns it as a problem of the bridge.
    ///
    /// # Errors
    /// When the other bridge has outlived the wait.
    pub(crate) fn note(&mut self, conflict: Conflict) -> Result<String, Conflict> {
        let deadline = self
            .deadline
            .get_or_insert_with(|| Deadline::after(self.limit));
        if deadline.has_passed() {
            return Err(conflict);
        }
        Ok(conflict.to_string())
    }

    pub(crate) fn end(&mut self) {
        self.deadline = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::ChangesRequest;
    use crate::rules::Rules;

    #[test]
    fn the_same_flags_have_the_same_fingerprint_in_every_release() {
        let rules = Rules {
            users: vec!["field:user".parse().unwrap()],
            ttl_ms: Some(5000),
            ..Rules::default()
        };
        assert_eq!(
            rules.description("dead"),
            r#"dead-letters="dead" user-from="field:user" ttl="5000""#
        );

        let mut changes = ChangesRequest::default();
        changes.filter.types = Some(String::from("user.online"));
        assert_eq!(changes.filter.description(), "?types=user.online");

        let fingerprint = Fingerprint::new("a", Some("b"));
        assert_eq!(fingerprint.to_string(), "ca978112ca1bbdca.3e23e8160039594a");
    }
}
