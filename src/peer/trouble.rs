//! Latest outcome of connecting to each directory node, as a sentence for people.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

/// Age at which an outcome is forgotten. A process without a connection tries every address more
/// often.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// Time for which other addresses are preferred to one that failed.
const AVOIDED_FOR: Duration = Duration::from_secs(2);

/// Reason why a directory node can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// No process listens at the address.
    #[error("connection refused")]
    Refused,
    /// The address takes no connection, or its process does not answer.
    #[error("no answer")]
    Silent,
    /// The process at the address speaks another protocol.
    #[error(
        "another protocol is spoken there, as on the port of an HTTP API; the address of --listen-peer is wanted"
    )]
    OtherProtocol,
    /// The directory node refuses this process, in its own words.
    #[error("it refuses this process: {0}")]
    Declined(String),
    /// The directory node holds the state of a cluster that this process does not follow any more.
    #[error("its cluster was replaced, or begins again from nothing")]
    Replaced,
    /// Any other failure, in the words of the system: a name that can't be resolved, a network
    /// without a route.
    #[error("{0}")]
    Other(String),
}

impl From<&io::Error> for Cause {
    fn from(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionRefused => Self::Refused,
            io::ErrorKind::TimedOut => Self::Silent,
            io::ErrorKind::InvalidData => Self::OtherProtocol,
            // A refusal by the system has a number.
            io::ErrorKind::PermissionDenied if error.raw_os_error().is_none() => {
                Self::Declined(error.to_string())
            }
            _ => Self::Other(error.to_string()),
        }
    }
}

/// Latest outcome by address. An address has one outcome, and an old outcome is forgotten.
#[derive(Debug, Default)]
pub struct Trouble(Mutex<BTreeMap<String, ConnectOutcome>>);

#[derive(Debug)]
struct ConnectOutcome {
    at: Instant,
    failure: Option<Cause>,
}

impl Trouble {
    /// Records that the address can't be used.
    pub fn note(&self, address: &str, cause: Cause) {
        tracing::debug!(node = %address, %cause, "a directory node can't be used");
        self.record(address, Some(cause));
    }

    /// Records that a directory node answers at the address.
    pub fn reached(&self, address: &str) {
        self.record(address, None);
    }

    /// Whether the address failed a moment ago, so that another one should be tried first.
    pub(super) fn failed_lately(&self, address: &str) -> bool {
        let latest = self.latest();
        latest
            .get(address)
            .is_some_and(|outcome| outcome.failure.is_some() && outcome.at.elapsed() < AVOIDED_FOR)
    }

    /// Whether addresses were tried lately and none of them answered.
    pub fn is_everywhere(&self) -> bool {
        let latest = self.latest();
        !latest.is_empty() && latest.values().all(|outcome| outcome.failure.is_some())
    }

    /// The addresses that answer, and the others with the cause of each; `None` while every address
    /// that was tried answers.
    pub fn sentence(&self) -> Option<String> {
        let latest = self.latest();
        let mut answering = Vec::new();
        let mut failing = Vec::new();
        for (address, outcome) in &*latest {
            match &outcome.failure {
                None => answering.push(address.as_str()),
                Some(cause) => failing.push(format!("{address} ({cause})")),
            }
        }

        let answering = answering.join(", ");
        let failing = failing.join(", ");
        if failing.is_empty() {
            None
        } else if answering.is_empty() {
            Some(format!("no directory node can be reached: {failing}"))
        } else {
            Some(format!("{answering} can be reached, but not {failing}"))
        }
    }

    fn record(&self, address: &str, failure: Option<Cause>) {
        self.latest().insert(
            address.to_owned(),
            ConnectOutcome {
                at: Instant::now(),
                failure,
            },
        );
    }

    fn latest(&self) -> MutexGuard<'_, BTreeMap<String, ConnectOutcome>> {
        let mut latest = self
            .0
            .lock()
            .expect("no code panics while holding this lock");
        latest.retain(|_, outcome| outcome.at.elapsed() < FORGOTTEN_AFTER);
        latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_address_is_named_with_its_latest_failure() {
        let trouble = Trouble::default();
        assert_eq!(
            (trouble.sentence(), trouble.is_everywhere()),
            (None, false),
            "nothing was tried"
        );
        trouble.note("a:1", Cause::Silent);
        trouble.note("a:1", Cause::Refused);
        trouble.note(
            "b:1",
            Cause::Declined(String::from("this is node 1 of cluster \"x\"")),
        );
        let sentence = trouble.sentence().unwrap();
        assert!(
            trouble.is_everywhere() && sentence.starts_with("no directory node can be reached"),
            "{sentence}"
        );
        assert!(
            sentence.contains("a:1 (connection refused)") && !sentence.contains("no answer"),
            "{sentence}"
        );
        assert!(
            sentence.contains("b:1 (it refuses this process: this is node 1"),
            "{sentence}"
        );

        trouble.reached("b:1");
        let sentence = trouble.sentence().unwrap();
        assert!(
            !trouble.is_everywhere() && sentence.contains("b:1 can be reached, but not a:1 ("),
            "{sentence}"
        );
        assert!(trouble.failed_lately("a:1") && !trouble.failed_lately("b:1"));
        tokio::time::advance(AVOIDED_FOR).await;
        assert!(!trouble.failed_lately("a:1"), "it has its turn again");
        trouble.reached("a:1");
        assert_eq!(trouble.sentence(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_is_no_longer_tried_is_forgotten() {
        let trouble = Trouble::default();
        trouble.note("removed:1", Cause::Refused);
        tokio::time::advance(FORGOTTEN_AFTER / 2).await;
        trouble.reached("b:1");
        tokio::time::advance(FORGOTTEN_AFTER / 2).await;
        assert_eq!((trouble.sentence(), trouble.is_everywhere()), (None, false));
    }

    #[test]
    fn errors_of_a_connection_have_a_cause_that_people_can_act_on() {
        let error = |kind, text: &str| Cause::from(&io::Error::new(kind, text));
        assert_eq!(error(io::ErrorKind::ConnectionRefused, ""), Cause::Refused);
        assert_eq!(
            error(io::ErrorKind::TimedOut, "the other side is silent"),
            Cause::Silent
        );
        assert_eq!(
            error(io::ErrorKind::InvalidData, "a frame of 1213486160 bytes"),
            Cause::OtherProtocol
        );
        assert_eq!(
            error(io::ErrorKind::PermissionDenied, "no"),
            Cause::Declined(String::from("no"))
        );
        // Error of a firewall.
        let denied = Cause::from(&io::Error::from_raw_os_error(13));
        assert!(matches!(denied, Cause::Other(text) if text.contains("ermission denied")));
    }
}
