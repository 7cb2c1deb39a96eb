//! Registration of a connection in the directory. Pure state.
//!
//! A connection keeps its grant while the gateway registers it anew in a later session. So the
//! grant and the request for the next one are separate.

use switchboard_directory::{Epoch, Revision};

/// Current grant of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionGrant {
    /// Session that holds the connection.
    pub(crate) epoch: Epoch,
    /// Revision at which it was granted.
    pub(crate) granted: Revision,
}

/// Grant that the client learns by `welcome` or `rebound`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GrantNotice {
    pub(crate) grant: ConnectionGrant,
    pub(crate) revision: Revision,
    /// For `rebound`: session in the connection id that the client knows.
    pub(crate) former: Option<Epoch>,
}

impl GrantNotice {
    /// Whether this is a `welcome`.
    pub(crate) fn is_welcome(&self) -> bool {
        self.former.is_none()
    }
}

/// Last grant of a connection.
#[derive(Debug, Clone, Copy, Default)]
enum LastGrant {
    #[default]
    Missing,
    /// The client has not been told yet.
    Unannounced(GrantNotice),
    Announced(ConnectionGrant),
}

/// Registration that is under way.
#[derive(Debug, Clone, Copy)]
struct RegistrationRequest {
    epoch: Epoch,
    /// Since when the connection waits for its place, in milliseconds since the gateway started.
    pending_ms: Option<u64>,
}

/// Registration of a connection.
#[derive(Debug, Default)]
pub(super) struct Registration {
    grant: LastGrant,
    request: Option<RegistrationRequest>,
}

impl Registration {
    pub(super) fn grant(&self) -> Option<ConnectionGrant> {
        match self.grant {
            LastGrant::Missing => None,
            LastGrant::Unannounced(notice) => Some(notice.grant),
            LastGrant::Announced(grant) => Some(grant),
        }
    }

    /// Grant that the client has not been told yet.
    pub(super) fn notice(&self) -> Option<GrantNotice> {
        match self.grant {
            LastGrant::Unannounced(notice) => Some(notice),
            LastGrant::Missing | LastGrant::Announced(_) => None,
        }
    }

    /// Returns a grant that the client has not been told yet, and marks it as announced.
    pub(super) fn take_notice(&mut self) -> Option<GrantNotice> {
        let notice = self.notice()?;
        self.grant = LastGrant::Announced(notice.grant);
        Some(notice)
    }

    /// Whether the client was sent its `welcome`.
    pub(super) fn is_welcomed(&self) -> bool {
        self.grant().is_some() && self.notice().is_none_or(|notice| !notice.is_welcome())
    }

    /// Since when the connection waits for its place, in milliseconds since the gateway started.
    pub(super) fn pending_ms(&self) -> Option<u64> {
        self.request.and_then(|request| request.pending_ms)
    }

    /// Whether the connection is being registered in this session.
    fn is_requested_in(&self, epoch: Epoch) -> bool {
        self.request.is_some_and(|request| request.epoch == epoch)
    }

    /// Whether the connection belongs to this session, or is being registered in it.
    pub(super) fn belongs_to(&self, epoch: Epoch) -> bool {
        self.is_requested_in(epoch) || self.grant().is_some_and(|grant| grant.epoch == epoch)
    }

    /// Whether pushes for this session have to wait until it grants the connection.
    pub(super) fn awaits_grant_of(&self, epoch: Epoch) -> bool {
        self.is_requested_in(epoch) && self.grant().is_none_or(|grant| grant.epoch != epoch)
    }

    /// Session under which pushes reach the connection now. `None` while it waits for its place.
    pub(super) fn current_epoch(&self) -> Option<Epoch> {
        match self.request {
            Some(request) => request.pending_ms.is_none().then_some(request.epoch),
            None => self.grant().map(|grant| grant.epoch),
        }
    }

    /// Begins a registration in this session. A wait for the place goes on.
    pub(super) fn request(&mut self, epoch: Epoch) {
        self.request = Some(RegistrationRequest {
            epoch,
            pending_ms: self.pending_ms(),
        });
    }

    /// Records that the connection waits for its place; repeated or after the grant, this does
    /// nothing.
    pub(super) fn set_pending(&mut self, epoch: Epoch, now_ms: u64) {
        if let Some(request) = &mut self.request
            && request.epoch == epoch
        {
            request.pending_ms.get_or_insert(now_ms);
        }
    }

    /// Ends the wait for the place, because the connection is closing.
    pub(super) fn stop_waiting(&mut self) {
        if let Some(request) = &mut self.request {
            request.pending_ms = None;
        }
    }

    /// Records that the registration is committed. Returns `false` if that was known, or if the
    /// grant is of another session.
    pub(super) fn set_granted(&mut self, grant: ConnectionGrant, revision: Revision) -> bool {
        if !self.is_requested_in(grant.epoch) {
            return false;
        }

        let former = match self.grant {
            LastGrant::Missing => None,
            LastGrant::Unannounced(notice) => notice.former,
            LastGrant::Announced(known) => Some(known.epoch),
        };
        self.grant = LastGrant::Unannounced(GrantNotice {
            grant,
            revision,
            former,
        });
        self.request = None;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(epoch: Epoch) -> ConnectionGrant {
        ConnectionGrant {
            epoch,
            granted: epoch + 1,
        }
    }

    #[test]
    fn a_rebound_names_the_session_that_the_client_knows() {
        let mut registration = Registration::default();
        // The client learns of neither the first nor the third session.
        for (epoch, is_told, former) in [
            (2, false, None),
            (4, true, None),
            (6, false, Some(4)),
            (8, true, Some(4)),
        ] {
            registration.request(epoch);
            assert!(registration.set_granted(grant(epoch), epoch + 1));
            let notice = registration.notice().unwrap();
            assert_eq!(
                (notice.grant, notice.former, notice.is_welcome()),
                (grant(epoch), former, former.is_none())
            );
            assert_eq!(registration.is_welcomed(), former.is_some());
            if is_told {
                assert_eq!(registration.take_notice(), Some(notice));
                assert_eq!(
                    (registration.take_notice(), registration.grant()),
                    (None, Some(grant(epoch)))
                );
            }
        }
    }

    #[test]
    fn a_wait_for_the_place_goes_on_in_a_later_session() {
        let mut registration = Registration::default();
        registration.request(2);
        assert_eq!(
            registration.current_epoch(),
            Some(2),
            "pushes may come before the answer"
        );
        registration.set_pending(2, 100);
        registration.request(4);
        registration.set_pending(2, 200);
        registration.set_pending(4, 300);
        assert_eq!(
            (registration.pending_ms(), registration.current_epoch()),
            (Some(100), None)
        );
        assert!(registration.belongs_to(4) && !registration.belongs_to(2));
        assert!(registration.set_granted(grant(4), 5));
        assert_eq!(
            (registration.pending_ms(), registration.current_epoch()),
            (None, Some(4))
        );
    }
}
