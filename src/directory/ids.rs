//! Identifiers with an order: revisions, epochs, serials and connection ids.

use std::fmt;
use std::str::FromStr;

use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

/// Index of a directory state in the replicated log. Newer states have larger revisions.
pub type Revision = u64;

/// Fencing token of a session: the revision at which it was granted.
pub type Epoch = u64;

/// Number of a connection within its session. Serials only grow.
pub type Serial = u64;

/// Identity of a connection, never reused. Ids are ordered by epoch, then serial. This is *not* the
/// order in which the connections of a user were granted (see [`super::Connection::granted`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
pub struct ConnectionId {
    /// Session that holds the connection.
    pub epoch: Epoch,
    /// Number of the connection within that session.
    pub serial: Serial,
}

/// Binary forms have a pair, also those that name the fields of other structs: each push carries
/// two ids, and an id never gets another field.
impl Serialize for ConnectionId {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if !to.is_human_readable() {
            return (self.epoch, self.serial).serialize(to);
        }

        let mut fields = to.serialize_struct("ConnectionId", 2)?;
        fields.serialize_field("epoch", &self.epoch)?;
        fields.serialize_field("serial", &self.serial)?;
        fields.end()
    }
}

impl fmt::Display for ConnectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c-{}-{}", self.epoch, self.serial)
    }
}

/// Parse error of a text that has not the form `c-<epoch>-<serial>`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a connection id has the form c-<epoch>-<serial>")]
pub struct NotAConnectionId;

impl FromStr for ConnectionId {
    type Err = NotAConnectionId;

    fn from_str(text: &str) -> Result<Self, NotAConnectionId> {
        let (epoch, serial) = text
            .strip_prefix("c-")
            .and_then(|t| t.split_once('-'))
            .ok_or(NotAConnectionId)?;
        Ok(Self {
            epoch: number(epoch)?,
            serial: number(serial)?,
        })
    }
}

/// Parses canonical decimals only: with `+7`, `07` or ` 7` one connection would have several names.
fn number(digits: &str) -> Result<u64, NotAConnectionId> {
    let canonical = digits.bytes().all(|b| b.is_ascii_digit())
        && (digits.len() == 1 || !digits.starts_with('0'));
    if canonical {
        digits.parse().map_err(|_| NotAConnectionId)
    } else {
        Err(NotAConnectionId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_survives_its_text_and_nothing_else_parses() {
        let id = ConnectionId {
            epoch: 812,
            serial: 7,
        };
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in [
            "",
            "c-",
            "c-1",
            "c-1-",
            "c--1",
            "c-01-2",
            "c-+1-2",
            "c-1-2-3",
            "s-1-2",
            "c-99999999999999999999-1",
        ] {
            assert_eq!(bad.parse::<ConnectionId>(), Err(NotAConnectionId), "{bad}");
        }
    }
}
