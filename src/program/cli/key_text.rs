//! Text of a key, which debug output does not show.

use std::convert::Infallible;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use switchboard_runtime::secret_file::read_secret;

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
    /// Reads a key from a file with one line.
    pub(super) fn read(file: &Path) -> Result<Self, CommandError> {
        let refused = |why: String| CommandError::new(Exit::Usage, format!("--key-file: {why}"));
        let text = read_secret(file).map_err(|error| refused(error.to_string()))?;
        match text.trim() {
            "" => Err(refused(format!(
                "{} is empty; it has to contain a key",
                file.display()
            ))),
            key => Ok(Self(key.to_owned())),
        }
    }

    /// Text for a header.
    pub(super) fn reveal(&self) -> &str {
        &self.0
    }
}
