//! Text of a key, which debug output does not show.

use std::convert::Infallible;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use switchboard_runtime::secret_file::{SecretFileError, UnfitLine, read_secret};

use super::{CommandError, Exit};

/// Text of a key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyText(String);

impl fmt::Debug for KeyText {
    /// Omits the text.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyText")
    }
}

impl FromStr for KeyText {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.trim().to_owned()))
    }
}

impl KeyText {
    /// Reads a file with one key.
    pub(super) fn read(file: &Path) -> Result<Self, CommandError> {
        read_secret(file).map(Self).map_err(|error| refused(&error))
    }

    /// Like [`Self::read`]; `None` for a file in PEM, which is meant for `switchboard token`.
    pub(super) fn read_unless_pem(file: &Path) -> Result<Option<Self>, CommandError> {
        match read_secret(file) {
            Ok(key) => Ok(Some(Self(key))),
            Err(SecretFileError::Unfit {
                why: UnfitLine::Pem,
                ..
            }) => Ok(None),
            Err(error) => Err(refused(&error)),
        }
    }

    /// Text for a header.
    pub(super) fn reveal(&self) -> &str {
        &self.0
    }
}

fn refused(error: &SecretFileError) -> CommandError {
    CommandError::new(Exit::Usage, format!("--key-file: {error}"))
}
