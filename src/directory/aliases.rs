//! Names from earlier releases, which stay part of the public API.

use super::command::{self, Command, Entry, Register};
use super::state::Directory;

/// Alias of [`FORMAT_3`](command::FORMAT_3).
pub const FORM_3: u8 = command::FORMAT_3;
/// Alias of [`FORMAT_4`](command::FORMAT_4).
pub const FORM_4: u8 = command::FORMAT_4;
/// Alias of [`FORMAT_5`](command::FORMAT_5).
pub const FORM_5: u8 = command::FORMAT_5;
/// Alias of [`FORMAT_6`](command::FORMAT_6).
pub const FORM_6: u8 = command::FORMAT_6;
/// Alias of [`FORMAT_7`](command::FORMAT_7).
pub const FORM_7: u8 = command::FORMAT_7;
/// Alias of [`FORMAT_8`](command::FORMAT_8).
pub const FORM_8: u8 = command::FORMAT_8;
/// Alias of [`FORMAT_9`](command::FORMAT_9).
pub const FORM_9: u8 = command::FORMAT_9;
/// Alias of [`FORMAT_10`](command::FORMAT_10).
pub const FORM_10: u8 = command::FORMAT_10;
/// Alias of [`FORMAT_11`](command::FORMAT_11).
pub const FORM_11: u8 = command::FORMAT_11;

impl Entry {
    /// Alias of [`Self::format`].
    pub fn form(&self) -> u8 {
        self.format()
    }

    /// Alias of [`Self::state_format`].
    pub fn state_form(&self) -> u8 {
        self.state_format()
    }
}

impl Command {
    /// Alias of [`Self::format`].
    pub fn form(&self) -> u8 {
        self.format()
    }
}

impl Directory {
    /// Alias of [`Self::format`].
    pub fn form(&self) -> u8 {
        self.format()
    }

    /// Alias of [`Self::needs_format_10`].
    pub fn needs_form_10(&self, register: &Register) -> bool {
        self.needs_format_10(register)
    }
}
