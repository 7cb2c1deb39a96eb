//! End of an attached stream: its kind, its line in the log, and the end of its session.

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentCommand, AttachmentId, Revision};
use switchboard_peer::lease::LEASES;
use switchboard_runtime::random;
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;
use switchboard_wire::stream_report::StreamEnd;
use tokio::time::sleep;

use super::Peer;
use super::frames::CloseReason;
use crate::routes::sessions;

/// Longest attempt to end the session of a lost stream. It covers an election. A later end could
/// meet a process that waits for the same majority to attach again.
const END_WITHIN: Duration = Duration::from_millis(1500);

/// Pause after a failed attempt to carry out an `end`.
const END_PAUSE: Duration = Duration::from_millis(250);

/// Longest wait for a view that shows whether the process has left a stream for another one.
const FRESH_WITHIN: Duration = Duration::from_millis(200);

/// State of an attachment, as the view of this gateway shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AttachmentState {
    Current,
    Replaced,
    Ended,
}

/// Progress of the request `end` on a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum EndRequest {
    #[default]
    Absent,
    Open {
        fenced: bool,
    },
    Done,
}

/// Stream that is no longer served.
pub(super) struct EndedStream<'a> {
    pub(super) peer: &'a Peer,
    pub(super) id: AttachmentId,
    /// Name of the session.
    pub(super) name: Arc<str>,
    /// Revision of the attachment.
    pub(super) revision: Revision,
    pub(super) reason: &'a CloseReason,
    pub(super) request: EndRequest,
    /// Time from the loss of the stream to the end of its session. `None` leaves it to the lease.
    pub(super) reattach_within: Option<Duration>,
}

/// State of an attachment that was made at `revision`.
pub(super) fn attachment_state(
    peer: &Peer,
    id: AttachmentId,
    revision: Revision,
) -> AttachmentState {
    let at = peer.api.backend.view().session(id.epoch);
    if at.revision < revision {
        // The view does not show the attachment yet.
        return AttachmentState::Current;
    }
    let Some(session) = at.value else {
        return AttachmentState::Ended;
    };

    match &session.attachment {
        Some(latest) if latest.number > id.number => AttachmentState::Replaced,
        _ => AttachmentState::Current,
    }
}

impl EndedStream<'_> {
    fn state(&self) -> AttachmentState {
        attachment_state(self.peer, self.id, self.revision)
    }

    pub(super) fn kind(&self) -> StreamEnd {
        match self.reason {
            _ if self.request != EndRequest::Absent => StreamEnd::Closed,
            CloseReason::Unauthorized => StreamEnd::KeyRevoked,
            CloseReason::Violation(_) | CloseReason::TooLarge => StreamEnd::Violation,
            reason => match self.state() {
                AttachmentState::Replaced => StreamEnd::Moved,
                AttachmentState::Ended => StreamEnd::SessionOver,
                _ if *reason == CloseReason::Stopping => StreamEnd::CarrierStopped,
                AttachmentState::Current => StreamEnd::Lost,
            },
        }
    }

    pub(super) async fn log(&self) {
        let mut end = self.kind();
        if end == StreamEnd::Lost {
            let fresh = self.peer.api.backend.view().linearize();
            // Without a majority the process has attached nowhere else.
            let _ = Deadline::after(FRESH_WITHIN).limit(fresh).await;
            if self.state() == AttachmentState::Replaced {
                end = StreamEnd::Moved;
            }
        }

        let origin = &self.peer.origin;
        tracing::info!(
            gateway = %self.name,
            application = origin.application.as_deref(),
            key = origin.key.as_deref(),
            epoch = self.id.epoch,
            attachment = self.id.number,
            ?end,
            violation = self.reason.violation(),
            "a session stream has ended"
        );
    }

    /// Ends the session if its process is gone. The lease decides without a majority, and if this
    /// gateway stops first.
    pub(super) async fn end_session(&self) {
        match (self.request, self.reason, self.reattach_within) {
            (EndRequest::Done, ..) => {}
            // A process may exit without a wait for the response.
            (EndRequest::Open { fenced }, ..) => self.finish_end(fenced).await,
            (_, CloseReason::Unauthorized, _) => {
                let request = DirectoryRequest::LoseUnauthorized(self.id);
                self.lose(Duration::ZERO, request).await;
            }
            (_, CloseReason::Lost, Some(grace)) => {
                let request = DirectoryRequest::Attachment(AttachmentCommand::Lose(self.id));
                self.lose(grace, request).await;
            }
            _ => {}
        }
    }

    /// Repeats an `end` for up to the longest lease. It can't come too late, because its process
    /// never attaches the session again.
    async fn finish_end(&self, fenced: bool) {
        let epoch = self.id.epoch;
        let ending = async {
            while self.state() != AttachmentState::Ended {
                let result = sessions::end_session(&self.peer.api, epoch, fenced).await;
                if result.is_ok() {
                    return;
                }
                sleep(random::jittered(END_PAUSE, 0.5)).await;
            }
        };

        if Deadline::after(*LEASES.end()).limit(ending).await.is_err() {
            tracing::warn!(
                gateway = %self.name,
                epoch,
                "no leader has taken the end of a session, which now ends with its lease"
            );
        }
    }

    /// Sends the request, unless the process attaches again within `grace`.
    async fn lose(&self, grace: Duration, request: DirectoryRequest) {
        let waited = self.peer.stop.run_until_cancelled(sleep(grace)).await;
        if waited.is_none() || self.state() != AttachmentState::Current {
            return;
        }

        let lose = self.peer.api.ask(request);
        if let Ok(Ok(Answer::Changed(Ok(_)))) = Deadline::after(END_WITHIN).limit(lose).await {
            tracing::info!(epoch = self.id.epoch, "a session has ended with its stream");
        }
    }
}
