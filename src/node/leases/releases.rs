//! Release requests to gateways, and detection of gateways that ignore them.
//!
//! Requests travel with the answers to renewals, so they arrive even if the watch does not. A
//! renewal says up to which revision they were handled. A gateway that renews but handles nothing
//! would block the newcomers for its connections forever. So once a request is a whole lease old,
//! as this leader counts it, the lease is no longer extended.

use std::time::Duration;

use switchboard_directory::{ConnectionId, Directory, Epoch, Release, Revision};
use tokio::time::Instant;

/// Maximum requests in one answer. Later renewals get the rest.
const RELEASES_MAX: usize = 1000;

/// Oldest request that a gateway has not handled, and the time at which this leader first saw it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ReleaseLag(Option<(Revision, Instant)>);

impl ReleaseLag {
    /// Updates the oldest unhandled request. Returns the time for which the gateway has been
    /// behind.
    pub(super) fn note(&mut self, oldest: Option<Revision>, now: Instant) -> Duration {
        self.0 = match (self.0, oldest) {
            (_, None) => None,
            (Some((revision, since)), Some(oldest)) if oldest <= revision => {
                Some((revision, since))
            }
            (_, Some(oldest)) => Some((oldest, now)),
        };

        self.0.map_or(Duration::ZERO, |(_, since)| {
            now.saturating_duration_since(since)
        })
    }
}

/// Release requests to a session, and the revision of the oldest unhandled one.
pub(super) fn requests_of(
    directory: &Directory,
    epoch: Epoch,
    handled: Revision,
) -> (Vec<(ConnectionId, Release)>, Option<Revision>) {
    let mut oldest = None;
    let mut requests = Vec::new();

    for asked in directory.asked(epoch).take(RELEASES_MAX) {
        if asked.since > handled {
            oldest = Some(oldest.unwrap_or(asked.since).min(asked.since));
        }
        requests.push((asked.id, asked.release.clone()));
    }
    (requests, oldest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_oldest_request_counts_until_it_is_handled() {
        let mut lag = ReleaseLag::default();
        let second = Duration::from_secs(1);
        let now = Instant::now();
        assert_eq!(lag.note(None, now), Duration::ZERO);
        assert_eq!(lag.note(Some(7), now), Duration::ZERO);
        assert_eq!(lag.note(Some(7), now + second), second);
        // The gateway keeps up: another request is the oldest now.
        assert_eq!(lag.note(Some(9), now + second * 2), Duration::ZERO);
        assert_eq!(lag.note(Some(9), now + second * 5), second * 3);
        assert_eq!(lag.note(None, now + second * 6), Duration::ZERO);
    }
}
