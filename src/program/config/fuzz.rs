//! Fuzz targets for configuration files and values with units.

use std::path::Path;

use clap::Command;

use super::file::{FileFlags, apply_text};
use super::units::{duration, member, range, size};

/// Command with the settings of a file, and the flags that it sets; `None` if the file is refused.
pub(crate) fn file(text: &str, command: &Command) -> Option<(Command, FileFlags)> {
    apply_text(command.clone(), Path::new("switchboard.toml"), text).ok()
}

/// Checks that an accepted value with units survives formatting and parsing.
pub(crate) fn units(text: &str) {
    if let Ok(time) = duration(text) {
        assert_eq!(
            duration(&humantime::format_duration(time).to_string()),
            Ok(time),
            "{text}"
        );
    }
    if let Ok(bytes) = size(text) {
        assert_eq!(size(&format!("{bytes}B")), Ok(bytes), "{text}");
    }
    if let Ok((short, long)) = range(text) {
        assert!(short < long, "{text}");
    }
    if let Ok((id, address)) = member(text) {
        assert_eq!(
            member(&format!("{id}={address}")),
            Ok((id, address)),
            "{text}"
        );
    }
}
