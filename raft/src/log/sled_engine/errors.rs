//! Errors of sled, and of what it returns.

use std::error::Error;
use std::fmt;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use crate::log::engine::RecoveryError;

/// Data that can't be what was written.
#[derive(Debug)]
pub(super) struct Damage {
    /// Offset in sled's file, if sled reported one.
    offset: Option<u64>,
    what: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

impl Error for Damage {}

pub(super) fn damaged(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, Damage { offset: None, what })
}

/// Calls sled. It panics if it finds something unexpected, which becomes an ordinary error here.
pub(super) fn call_sled<T>(ask: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(ask)) {
        Ok(answer) => answer.map_err(from_sled_error),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text
                .or_else(|| panic.downcast_ref::<&str>().copied())
                .unwrap_or("a panic");
            Err(damaged(format!("sled gave up: {text}")))
        }
    }
}

fn from_sled_error(error: sled::Error) -> io::Error {
    match error {
        // This is how sled reports that the file is locked.
        sled::Error::Io(e) if e.to_string().contains("could not acquire lock") => {
            io::ErrorKind::WouldBlock.into()
        }
        sled::Error::Io(e) => e,
        sled::Error::Corruption { at: Some(at), .. } => {
            let damage = Damage {
                offset: Some(at.lid()),
                what: "sled can't read what it wrote there".to_owned(),
            };
            io::Error::new(io::ErrorKind::InvalidData, damage)
        }
        other => damaged(format!("sled: {other}")),
    }
}

/// Errors of the system concern the disk, all others the data that was read.
pub(super) fn recovery_error(dir: &Path, error: io::Error) -> RecoveryError {
    if error.raw_os_error().is_some() || error.kind() == io::ErrorKind::WouldBlock {
        return RecoveryError::Io {
            path: dir.to_owned(),
            source: error,
        };
    }

    let offset = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Damage>())
        .and_then(|damage| damage.offset);
    RecoveryError::Damaged {
        file: dir.join("db"),
        offset,
        what: error.to_string(),
    }
}
