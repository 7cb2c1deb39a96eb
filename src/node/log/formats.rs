//! Formats of log entries and states, and the step from an older state to the current format.
//!
//! The format of a state decides some of its rules, so that an old log replays as it was decided.
//! The first entry that a leader proposes for an older state also raises the format. The state
//! takes that format before it applies any command of the entry, so no request meets an old rule.

use switchboard_directory::{Command, FORMAT_3, FORMAT_12, FORMAT_17, MemberCommand};
use switchboard_raft::{Formats, NodeId};
use switchboard_wire::peer::Failure;

/// Formats that this node reads. An entry begins with the number of the oldest format that has all
/// its commands.
pub(crate) const FORMATS: Formats = Formats {
    oldest: FORMAT_3,
    newest: FORMAT_17,
    writes: FORMAT_3,
};

/// Newest format that every node reads if it passes the greeting of this one.
pub(super) const COMMON_FORMAT: u8 = FORMAT_12;

/// Command that gives a state the common format. It sets the limit that the leader sets anyway.
pub(super) fn adoption(memberships_max: u64) -> Command {
    Command::Member(MemberCommand::SetLimit(memberships_max))
}

/// Refuses a format that is new to the state while some members are not known to read it.
pub(super) fn check_readers(
    format: u8,
    state_format: u8,
    cannot_read: &[NodeId],
) -> Result<(), Failure> {
    if format <= state_format || cannot_read.is_empty() {
        return Ok(());
    }

    let nodes: Vec<String> = cannot_read.iter().map(ToString::to_string).collect();
    let why = format!(
        "this request needs log format {format} at all directory nodes; node {} runs an earlier \
         release, or was not reached since this leader started: upgrade it, start it, or remove it",
        nodes.join(", node ")
    );
    Err(Failure::Refused { why })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_adoption_has_the_common_format() {
        assert_eq!(adoption(1).format(), COMMON_FORMAT);
    }

    #[test]
    fn a_format_that_is_new_to_the_state_needs_all_members() {
        let next = COMMON_FORMAT + 1;
        assert!(check_readers(next, COMMON_FORMAT, &[]).is_ok());
        assert!(check_readers(next, next, &[2]).is_ok());

        let refusal = check_readers(next, COMMON_FORMAT, &[2, 3]).unwrap_err();
        assert!(
            matches!(&refusal, Failure::Refused { why } if why.contains("node 2, node 3")),
            "{refusal:?}"
        );
    }
}
