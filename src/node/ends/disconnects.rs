//! Connections that were closed on request. A ban and a logout have no reason of their own in
//! events, and may be lifted before an operator asks.

use std::sync::Arc;

use switchboard_directory::{
    Command, ConnectionId, Directory, Entry, Event, Outcome, Reason, Revision,
};
use switchboard_runtime::expiring_map::ExpiringMap;

/// Time after a logout in which it explains the end of an older connection.
const LOGOUT_EXPLAINS_MS: u64 = 30_000;

/// Maximum logouts, and maximum causes, in memory. Beyond, only the reason of the event is known.
const ENTRIES_MAX: usize = 16_384;

/// Request that has closed a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DisconnectCause {
    Kicked,
    Banned,
    LoggedOut,
    Replaced,
}

impl DisconnectCause {
    /// Name in JSON and in metrics.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Kicked => "kicked",
            Self::Banned => "banned",
            Self::LoggedOut => "logged_out",
            Self::Replaced => "replaced",
        }
    }
}

/// Latest connections that a ban or a logout has closed.
#[derive(Debug, Default)]
pub(super) struct Disconnects {
    /// Revisions of recent logouts, by user. They expire by the times of entries.
    logouts: ExpiringMap<Arc<str>, Revision, u64>,
    causes: ExpiringMap<ConnectionId, DisconnectCause, ()>,
}

impl Disconnects {
    /// Records the logouts of an entry, and forgets old ones.
    pub(super) fn note_logouts(&mut self, revision: Revision, entry: &Entry, outcomes: &[Outcome]) {
        while self.logouts.pop_expired(entry.at_ms).is_some() {}

        for (command, outcome) in entry.commands.iter().zip(outcomes) {
            if let (Command::RevokeTokens { user, .. }, Outcome::TokensRevoked(Ok(_))) =
                (command, outcome)
            {
                let expiry = entry.at_ms.saturating_add(LOGOUT_EXPLAINS_MS);
                self.logouts.pop_if_full(ENTRIES_MAX);
                self.logouts.insert(Arc::clone(user), revision, expiry);
            }
        }
    }

    /// Records and returns the cause of an event that closes a connection on request.
    pub(super) fn note(
        &mut self,
        directory: &Directory,
        event: &Event,
    ) -> Option<(ConnectionId, DisconnectCause)> {
        let Event::Closed {
            id,
            user,
            granted,
            reason,
            ..
        } = event
        else {
            return None;
        };

        // A kick follows each logout, but our gateways may have closed the connection by then.
        let follows_logout = || self.logouts.get(user).is_some_and(|made| made > granted);
        let checks_tokens = || {
            let live = directory.session(id.epoch);
            live.is_some_and(|live| live.session.addresses.peer.is_some())
        };
        let cause = match reason {
            Reason::Superseded => DisconnectCause::Replaced,
            Reason::Kicked if directory.banned(user).is_some() => DisconnectCause::Banned,
            Reason::Kicked if follows_logout() => DisconnectCause::LoggedOut,
            Reason::Kicked => DisconnectCause::Kicked,
            Reason::Closed if follows_logout() && checks_tokens() => DisconnectCause::LoggedOut,
            _ => return None,
        };

        if matches!(cause, DisconnectCause::Banned | DisconnectCause::LoggedOut) {
            self.causes.pop_if_full(ENTRIES_MAX);
            self.causes.insert(*id, cause, ());
        }
        Some((*id, cause))
    }

    /// Ban or logout that has closed a connection.
    pub(super) fn cause_of(&self, id: ConnectionId) -> Option<DisconnectCause> {
        self.causes.get(&id).copied()
    }
}
