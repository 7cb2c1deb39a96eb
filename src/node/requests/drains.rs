//! Requests that begin and end drains. The name of a server rarely returns, so its drain belongs
//! to its session.

use switchboard_directory::{Command, Drain, DrainRefused, Epoch, Outcome};
use switchboard_wire::peer::{Answer, Failure};

use super::Requests;

impl Requests {
    /// Drains a gateway or a server. A server that has ended gets no mark.
    pub(super) async fn drain(&self, mut drain: Drain) -> Result<Answer, Failure> {
        if drain.session.is_some() {
            return self.change_drain(Command::Drain(drain)).await;
        }

        drain.session = self.last_server(&drain.gateway);
        match self.change_drain(Command::Drain(drain)).await? {
            Answer::Drained {
                revision,
                changed: Err(DrainRefused::Fenced),
            } => Ok(Answer::Drained {
                revision,
                changed: Ok(false),
            }),
            answer => Ok(answer),
        }
    }

    /// Epoch of the last session with this name, live or not, if it is that of a server.
    fn last_server(&self, name: &str) -> Option<Epoch> {
        let directory = self.state.read();
        match directory.session_of(name) {
            Some(live) => directory.is_server(live.epoch).then_some(live.epoch),
            None => self.state.ends.former_server(&directory, name),
        }
    }

    /// Marks a gateway as draining, or removes the mark.
    pub(super) async fn change_drain(&self, command: Command) -> Result<Answer, Failure> {
        match self.proposals.propose(command).await? {
            (revision, Outcome::Drained(marked)) => Ok(Answer::Drained {
                revision,
                changed: marked.map(|since| since == revision),
            }),
            (revision, Outcome::Undrained(changed)) => Ok(Answer::Drained { revision, changed }),
            (_, other) => unreachable!("draining has an outcome of its own, not {other:?}"),
        }
    }
}
