//! Ends of servers' sessions in the entries of the log.

use std::sync::Arc;

use switchboard_directory::{
    Attachment, AttachmentCommand, AttachmentId, Command, Directory, Entry, Epoch, Event,
    LiveSession, Reason,
};
use switchboard_wire::http::ServerEndCause;
use switchboard_wire::server_ends::ServerEnd;

/// Commands of the entry that ends the session of a stream whose key has ended.
pub(crate) fn unauthorized_loss(id: AttachmentId) -> Vec<Command> {
    let lose = Command::Attachment(AttachmentCommand::Lose(id));
    vec![lose, unauthorized_mark(id.epoch)]
}

/// Command that tells all nodes the cause of a loss, for which the log has no field. Attachments
/// count from 1, so it changes nothing in any release.
fn unauthorized_mark(epoch: Epoch) -> Command {
    Command::Attachment(AttachmentCommand::Lose(AttachmentId { epoch, number: 0 }))
}

/// Live session that a command may end.
pub(crate) fn session_ended_by<'a>(
    directory: &'a Directory,
    command: &Command,
) -> Option<LiveSession<'a>> {
    match command {
        Command::EndSession { epoch, .. } => directory.session(*epoch),
        Command::Attachment(AttachmentCommand::Lose(id)) => directory.session(id.epoch),
        Command::OpenSession(open) => directory.session_of(&open.gateway),
        _ => None,
    }
}

/// Servers that an entry may end. The state forgets an empty session with its end, so they are
/// read before the entry is applied.
#[derive(Debug)]
pub(crate) struct EndCandidates(Vec<Candidate>);

#[derive(Debug)]
struct Candidate {
    epoch: Epoch,
    attachment: Arc<Attachment>,
    connections: u64,
    is_unauthorized: bool,
}

impl EndCandidates {
    pub(crate) fn before(directory: &Directory, entry: &Entry) -> Self {
        let commands = entry.commands.iter();
        let candidates = commands.filter_map(|command| Candidate::of(directory, entry, command));
        Self(candidates.collect())
    }

    /// Servers that the entry has ended, according to its events.
    pub(crate) fn ended(self, events: &[Event]) -> Vec<ServerEnd> {
        if self.0.is_empty() {
            return Vec::new();
        }
        events.iter().filter_map(|event| self.end(event)).collect()
    }

    fn end(&self, event: &Event) -> Option<ServerEnd> {
        let Event::SessionEnded {
            epoch,
            gateway,
            reason,
        } = event
        else {
            return None;
        };

        let server = self.0.iter().find(|server| server.epoch == *epoch)?;
        Some(ServerEnd {
            epoch: *epoch,
            name: Arc::clone(gateway),
            app: server.attachment.app.clone(),
            carrier: Arc::clone(&server.attachment.carrier),
            cause: server.cause(*reason),
            connections: server.connections,
            age_ms: 0,
        })
    }
}

impl Candidate {
    fn of(directory: &Directory, entry: &Entry, command: &Command) -> Option<Self> {
        let live = session_ended_by(directory, command)?;
        let attachment = live.session.attachment.clone()?;

        // The leader ends the sessions of a removed app, if their carriers are not faster.
        let app = attachment.app.as_deref();
        let has_lost_app = app.is_some_and(|app| directory.apps().get(app).is_none());
        let is_marked = entry.commands.contains(&unauthorized_mark(live.epoch));
        Some(Self {
            epoch: live.epoch,
            attachment,
            connections: live.connections,
            is_unauthorized: has_lost_app || is_marked,
        })
    }

    fn cause(&self, reason: Reason) -> ServerEndCause {
        match reason {
            _ if self.is_unauthorized => ServerEndCause::KeyRevoked,
            Reason::Died => ServerEndCause::Crashed,
            Reason::Expired => ServerEndCause::CutOff,
            // A process that repeats a slow `attach` replaces a session that it has never used.
            Reason::Replaced if self.connections > 0 => ServerEndCause::CutOff,
            _ => ServerEndCause::Closed,
        }
    }
}

/// Whether a library has made up this identity, so that no other process will have the name:
/// `HOST-PID-RANDOM`, with 32 hexadecimal digits as the nonce. Our gateways have shorter nonces.
pub(super) fn is_generated_identity(name: &str, nonce: &str) -> bool {
    let mut parts = name.rsplitn(3, '-');
    let has_random = parts.next().is_some_and(|random| is_hex(random, 8));
    let has_pid = parts.next().is_some_and(|pid| pid.parse::<u32>().is_ok());
    let has_host = parts.next().is_some();

    has_random && has_pid && has_host && is_hex(&nonce.replace('-', ""), 32)
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chosen_name_and_one_of_our_gateways_are_not_generated() {
        let uuid = "0b1e5c52-7d0e-4c59-9b57-3f0f6f1d2a44";
        let hex = uuid.replace('-', "");
        for (name, nonce, is_generated) in [
            ("web-3-4711-9f2c01ab", uuid, true),
            ("shop:web-1-9f2c01ab", &hex, true),
            ("gw-1-20270101", "0123456789abcdef", false),
            ("gw-9f2c01ab", uuid, false),
            ("gw-east-9f2c01ab", uuid, false),
            ("gw-1", uuid, false),
        ] {
            assert_eq!(is_generated_identity(name, nonce), is_generated, "{name}");
        }
    }
}
