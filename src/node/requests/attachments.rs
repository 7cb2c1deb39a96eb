//! Requests of carriers about the attachments of their session streams.

use switchboard_directory::{AttachRefused, AttachmentCommand, AttachmentId, Command, Outcome};
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, Failure};

use super::Requests;
use crate::ends::servers::unauthorized_loss;
use crate::log::proposals::ProposalResult;

impl Requests {
    pub(super) async fn change_attachment(
        &self,
        command: AttachmentCommand,
    ) -> Result<Answer, Failure> {
        let command = Command::Attachment(command);
        answer(self.proposals.propose(command).await)
    }

    /// Ends the session of a stream whose key or app has ended.
    pub(super) async fn lose_unauthorized(&self, id: AttachmentId) -> Result<Answer, Failure> {
        answer(self.proposals.propose_alone(unauthorized_loss(id)).await)
    }
}

fn answer(result: ProposalResult) -> Result<Answer, Failure> {
    match result? {
        (revision, Outcome::Attachment(Ok(()))) => Ok(Answer::Changed(Ok(revision))),
        (_, Outcome::Attachment(Err(AttachRefused::Gone))) => Ok(Answer::Gone),
        (_, Outcome::Attachment(Err(why @ AttachRefused::Fenced))) => {
            Ok(Answer::Changed(Err(ChangeRefused {
                kind: ChangeRefusal::Conflict,
                why: why.to_string(),
            })))
        }
        (_, Outcome::Attachment(Err(why))) => Err(Failure::Refused {
            why: why.to_string(),
        }),
        (_, other) => unreachable!("an attachment has an outcome of its own, not {other:?}"),
    }
}
