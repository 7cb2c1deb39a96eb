//! Cursor of the lists of connections and subscribers.

use std::fmt;
use std::str::FromStr;

use switchboard_directory::ConnectionId;

/// Cursor of a list: the next page begins after this connection. Opaque to callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cursor(pub(crate) ConnectionId);

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{:x}.{:x}", self.0.epoch, self.0.serial)
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const WHY: &str = "pass on an unchanged next_cursor";
        let (epoch, serial) = text
            .strip_prefix("1.")
            .and_then(|rest| rest.split_once('.'))
            .ok_or(WHY)?;
        let number = |hex| u64::from_str_radix(hex, 16).map_err(|_| WHY);
        Ok(Self(ConnectionId {
            epoch: number(epoch)?,
            serial: number(serial)?,
        }))
    }
}
