//! Requests of carriers about the attachments of their session streams.

use switchboard_directory::{AttachRefused, AttachmentCommand, Command, FORMAT_11, Outcome};
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, Failure};

use super::Requests;

impl Requests {
    pub(super) async fn change_attachment(
        &self,
        command: AttachmentCommand,
    ) -> Result<Answer, Failure> {
        if self.state.read().format() < FORMAT_11 {
            self.check_format(FORMAT_11)?;
        }

        let command = Command::Attachment(command);
        match self.gateway_versions.propose(command).await? {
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
}
