//! End of a connection: its cause, the unregistration and the close.

use futures_util::future::join_all;
use switchboard_deadline::Deadline;
use switchboard_directory::{Policy, Reason, scope};
use switchboard_push::view::View;
use switchboard_wire::close::{self, CloseCode};
use tokio_tungstenite::tungstenite::Utf8Bytes;

use super::{Connection, Driver, Protocol, Step, members};
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::{Handle, reason_of};
use crate::connection::outbox::is_rejection;
use crate::settings::ClientLimits;
use crate::transport::{self, ClientMessage, FrameError, Transport};
use crate::upstream;

/// Close code for metrics and the upstream service if the client sent no close frame.
const NO_CODE: u16 = 1006;

/// Close code with which a client announces that it will resume.
const WILL_RESUME: u16 = 4200;

/// Close code of a page that goes away. It resumes only if that was a reload.
const PAGE_HIDDEN: u16 = 4210;

/// Cause of the end of a client socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DisconnectCause {
    /// The gateway closes the connection.
    Closed(CloseReason),
    /// The gateway closes the connection in the middle of a frame, because the client does not
    /// read.
    Cut(CloseCode),
    /// The client violated the WebSocket protocol.
    Broken(ProtocolViolation),
    /// The client disconnected, with this code if it sent a close frame.
    Gone(Option<u16>),
}

/// Violation of the WebSocket protocol, with its close code of RFC 6455.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub(crate) enum ProtocolViolation {
    Protocol = 1002,
    Utf8 = 1007,
}

/// Whether a client may resume after its socket was closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResumePolicy {
    No,
    Yes,
    /// The client may resume, but it stays subscribed to its topics only for a moment.
    WithoutTopics,
}

/// Text of a message, for a protocol that has no others.
pub(crate) fn text_of(message: ClientMessage, limits: &ClientLimits) -> Step<Utf8Bytes> {
    let closed = |code, why| DisconnectCause::Closed(CloseReason::because(code, why));
    Err(match message {
        ClientMessage::Text(text) => return Ok(text),
        ClientMessage::Binary(_) => {
            let why = "binary messages are not supported; frames are JSON objects in text messages";
            closed(CloseCode::BadProtocol, why.to_owned())
        }
        ClientMessage::Invalid(FrameError::Protocol) => {
            DisconnectCause::Broken(ProtocolViolation::Protocol)
        }
        ClientMessage::Invalid(FrameError::Utf8) => {
            DisconnectCause::Broken(ProtocolViolation::Utf8)
        }
        ClientMessage::Invalid(FrameError::TooLarge) => closed(
            CloseCode::FrameTooLarge,
            format!(
                "a frame of a client has at most {} bytes",
                limits.frame_bytes_max
            ),
        ),
    })
}

impl<T: Transport> Connection<'_, T> {
    /// Unregisters the client and closes its socket.
    pub(super) async fn end<P: Protocol<T>>(&mut self, protocol: &mut P, end: DisconnectCause) {
        let driver = self.driver;
        let reason = reason(&end);

        protocol.leave(&self.handle, &end).await;
        if self.handle.kind.can().resume
            && let Some(code) = rejection_code(&end)
        {
            self.handle.record_rejection(code);
        }

        if self.is_announced {
            for listed in self.listed() {
                driver.table().close_codes.note(listed.serial(), code(&end));
                upstream::disconnected(driver.upstream.as_ref(), listed, reason, || code(&end));
            }
        } else if matches!(end, DisconnectCause::Closed(_) | DisconnectCause::Cut(_)) {
            driver.metrics().turned_away(turned_away(&end));
        }

        if !self.is_announced || !members::stays_member(&self.handle, &end) {
            self.handle.set_present(false);
        }
        if self.is_announced && members::is_explicit(&self.handle, &end) {
            driver.note_explicit_close(&self.handle);
        }

        // All registrations stop first, because an unregistration may wait for the registrar.
        let registrations: Vec<_> = self.registrations().cloned().collect();
        for registration in &registrations {
            driver.finish(registration, resume_policy(&end));
        }
        if end == DisconnectCause::Gone(Some(PAGE_HIDDEN)) {
            driver.await_reload(&self.handle);
        }

        let mut forgotten = Vec::new();
        for registration in registrations {
            if matches!(end, DisconnectCause::Gone(_)) && is_in_nobodys_way(driver, &registration) {
                driver.unregister_soon(registration).await;
            } else {
                forgotten.push(driver.unregister(registration, reason).await);
            }
        }

        if matches!(&end, DisconnectCause::Closed(close_reason) if close_reason.waits_for_commit())
        {
            // A slower directory delays the close no further: the socket has stopped already, and
            // other gateways rely only on that.
            let _ = Deadline::after(driver.limits().commit_wait)
                .limit(join_all(forgotten))
                .await;
        }

        close(driver, self.socket, protocol, &end).await;
    }
}

/// Whether a closed connection may stay in the directory for a moment. Its client may return at
/// once, also at another gateway, and must not find its own place taken.
fn is_in_nobodys_way(driver: &Driver, handle: &Handle) -> bool {
    let user = &handle.client.user;
    let replica = driver.replica();
    let is_app_limited = scope::app_of(user).is_some_and(|id| {
        let apps = replica.directory().apps().current();
        apps.get(id)
            .is_none_or(|app| app.settings.connections_max > 0)
    });

    let policy = handle.policy(driver.peers.settings.policy);
    has_room(policy, replica.count_of(user)) && !is_app_limited && !handle.is_drained()
}

/// Whether all connections of a user could return before their ends are in the directory.
fn has_room(policy: Policy, connections: Option<usize>) -> bool {
    match (policy, connections) {
        (Policy::Multi { max, .. }, Some(count)) => count.max(1) <= max as usize / 2,
        _ => false,
    }
}

/// Writes the last frames, and waits for the close by the client. All waits are limited.
pub(super) async fn close<T: Transport>(
    driver: &Driver,
    socket: &mut T,
    protocol: &mut impl Protocol<T>,
    end: &DisconnectCause,
) {
    driver.metrics().disconnected(code(end));
    match protocol.closing_frames(end) {
        Some(frames) => transport::finish(socket, frames, driver.limits().close_wait).await,
        None => socket.answer_close(driver.limits().close_wait).await,
    }
}

/// Code with which the client rejected a message and closed the socket.
fn rejection_code(end: &DisconnectCause) -> Option<u16> {
    match end {
        DisconnectCause::Gone(code) => code.filter(|code| is_rejection(*code)),
        _ => None,
    }
}

/// Whether the client may resume. Clients that must not reconnect may not, with one exception: a
/// superseded client may, because its own reconnect may have taken its place.
pub(super) fn resume_policy(end: &DisconnectCause) -> ResumePolicy {
    let number = match end {
        DisconnectCause::Gone(None | Some(WILL_RESUME | PAGE_HIDDEN)) => return ResumePolicy::Yes,
        DisconnectCause::Gone(Some(code)) if is_rejection(*code) => return ResumePolicy::Yes,
        DisconnectCause::Gone(Some(_)) => return ResumePolicy::WithoutTopics,
        DisconnectCause::Broken(_) => return ResumePolicy::No,
        DisconnectCause::Closed(close_reason) => close_reason.number(),
        DisconnectCause::Cut(code) => code.code(),
    };

    if close::reconnect(number) {
        ResumePolicy::Yes
    } else if number == CloseCode::Superseded.code() {
        ResumePolicy::WithoutTopics
    } else {
        ResumePolicy::No
    }
}

/// Reason that watchers see for the end of the connection.
pub(super) fn reason(end: &DisconnectCause) -> Reason {
    match end {
        DisconnectCause::Closed(close_reason) => reason_of(close_reason.code),
        DisconnectCause::Cut(code) => reason_of(*code),
        DisconnectCause::Broken(_) | DisconnectCause::Gone(_) => Reason::Closed,
    }
}

/// Close code for metrics and the upstream service.
fn code(end: &DisconnectCause) -> u16 {
    match end {
        DisconnectCause::Closed(close_reason) => close_reason.number(),
        DisconnectCause::Cut(code) => code.code(),
        DisconnectCause::Broken(violation) => *violation as u16,
        DisconnectCause::Gone(code) => code.unwrap_or(NO_CODE),
    }
}

/// Reason for the metric of clients that were never welcomed.
pub(super) fn turned_away(end: &DisconnectCause) -> &'static str {
    match end {
        DisconnectCause::Closed(close_reason) => close_reason.code.reason(),
        DisconnectCause::Cut(code) => code.reason(),
        DisconnectCause::Broken(_) => "bad_protocol",
        DisconnectCause::Gone(_) => "left",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_waits_only_if_its_user_is_known_to_be_far_from_the_limit() {
        assert!(has_room(Policy::multi(16), Some(8)));
        assert!(!has_room(Policy::multi(16), Some(9)));
        assert!(!has_room(Policy::multi(16), None));

        // The replica may not show the closed connection yet.
        assert!(!has_room(Policy::multi(1), Some(0)));
    }
}
