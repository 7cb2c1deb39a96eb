//! Names of settings in messages. Code names a setting by its flag, but the user may have set it by
//! a variable or a key in the file.

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::environment::Variables;
use super::file::FileFlags;
use super::raw::NUMBER;

/// Names by which the settings of one command line were given.
#[derive(Debug, Default)]
pub struct SettingNames {
    /// Names by flag, for settings that were not given as flags.
    given: BTreeMap<String, String>,
    /// Variables by flag.
    variables: BTreeMap<String, String>,
}

impl SettingNames {
    /// Collects the names for the verb in the arguments.
    pub fn new(arguments: &[OsString], of_file: &FileFlags, variables: &Variables) -> Self {
        let is_verb = |word: &&str| !word.is_empty() && variables.contains_key(*word);
        let verb = arguments
            .iter()
            .skip(1)
            .filter_map(|word| word.to_str())
            .find(is_verb)
            .unwrap_or_default();

        let mut names = Self::default();
        for verb in ["", verb] {
            for flag in of_file.get(verb).into_iter().flatten() {
                let key = flag.replace('-', "_");
                let name = if verb.is_empty() {
                    key
                } else {
                    format!("[{verb}] {key}")
                };
                names.given.insert(flag.clone(), name);
            }

            for variable in variables.get(verb).into_iter().flatten() {
                names
                    .variables
                    .insert(variable.flag.clone(), variable.name.clone());
                if variable.is_set {
                    names
                        .given
                        .insert(variable.flag.clone(), variable.name.clone());
                }
            }
        }

        // A flag overrides the file and the environment, so its setting keeps the name of the flag.
        for argument in arguments
            .iter()
            .filter_map(|argument| argument.to_str()?.strip_prefix("--"))
        {
            names
                .given
                .remove(argument.split('=').next().unwrap_or_default());
        }
        names
    }

    /// Replaces each `--flag` in a message with the name by which the setting was given.
    pub fn rename(&self, message: &str) -> String {
        let mut parts = message.split("--");
        let mut renamed = parts.next().unwrap_or_default().to_owned();

        for part in parts {
            let end = part
                .find(|c: char| !c.is_ascii_lowercase() && c != '-')
                .unwrap_or(part.len());
            let (flag, rest) = part.split_at(end);
            match self.given.get(flag) {
                Some(name) => renamed.push_str(name),
                None => renamed.extend(["--", flag]),
            }
            renamed.push_str(rest);
        }
        renamed
    }

    /// Replaces the flags in an error with the names by which they were given, and adds the
    /// variables of missing settings.
    #[must_use]
    pub fn explain(&self, mut error: clap::Error) -> clap::Error {
        match error.get(ContextKind::InvalidArg).cloned() {
            Some(ContextValue::String(arg)) => {
                // The placeholder after a flag is dropped with the flag.
                let name = self.given.get(flag_of(&arg)).unwrap_or(&arg);
                error.insert(ContextKind::InvalidArg, ContextValue::String(name.clone()));

                // The message of clap about numbers has no example.
                if error.kind() == ErrorKind::ValueValidation
                    && arg.ends_with(&format!("<{NUMBER}>"))
                {
                    let tip = vec!["it is a whole number, such as 3".into()];
                    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tip));
                }
            }
            Some(ContextValue::Strings(missing))
                if error.kind() == ErrorKind::MissingRequiredArgument =>
            {
                let with_variable = |arg: String| match self.variables.get(flag_of(&arg)) {
                    Some(variable) => format!("{arg}, or {variable}"),
                    None => arg,
                };
                let missing = missing.into_iter().map(with_variable).collect();
                error.insert(ContextKind::InvalidArg, ContextValue::Strings(missing));
            }
            _ => {}
        }
        error
    }
}

/// Extracts the flag from clap's text for an argument: `--lease <TIME>`, `--insecure[=<yes|no>]`.
fn flag_of(arg: &str) -> &str {
    arg.strip_prefix("--")
        .and_then(|arg| arg.split([' ', '=', '[']).next())
        .unwrap_or_default()
}
