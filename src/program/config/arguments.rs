//! Flags of a role as containers pass them: `--id="gw-1"` keeps its quotation marks there.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Command};

use super::raw::{cleaned, is_switch};
use super::{ConfigError, ROLES};

/// Cleans the values of a role's flags like those of variables. Values of other verbs stay
/// unchanged, because a message may begin with a quotation mark.
///
/// # Errors
/// When a value is empty or missing, as after a shell has expanded an unset variable.
pub fn clean_arguments(
    command: &Command,
    arguments: Vec<OsString>,
) -> Result<Vec<OsString>, ConfigError> {
    let role = arguments
        .iter()
        .skip(1)
        .find_map(|word| command.find_subcommand(word));
    let Some(role) = role.filter(|role| ROLES.contains(&role.get_name())) else {
        return Ok(arguments);
    };
    let known = |flag: &str| {
        role.get_arguments()
            .find(|arg| arg.get_long() == Some(flag))
    };

    let mut clean = Vec::with_capacity(arguments.len());
    let mut rest = arguments.into_iter();
    while let Some(argument) = rest.next() {
        let flag = argument.to_str().and_then(|text| text.strip_prefix("--"));
        let flag = flag.unwrap_or_default();
        let (flag, value) = match flag.split_once('=') {
            Some((flag, value)) => (flag, Some(value)),
            None => (flag, None),
        };
        let Some(arg) = known(flag).filter(|arg| !is_switch(arg)) else {
            clean.push(argument);
            continue;
        };

        let value = match value {
            Some(value) => OsString::from(value),
            None => match rest.next() {
                Some(next) if is_flag_after(command, arg.is_hide_env_values_set(), &next) => {
                    let value = placeholder(arg);
                    let why = format!(
                        "--{flag} has no value, because a flag follows it; give {value}, or leave it out"
                    );
                    return Err(ConfigError(why));
                }
                Some(value) => value,
                None => {
                    // The parser reports the missing value.
                    clean.push(argument);
                    break;
                }
            },
        };

        let value = value
            .to_str()
            .map_or_else(|| value.clone(), |text| cleaned(arg, text).into());
        if value.is_empty() {
            return Err(ConfigError(format!(
                "--{flag} is empty; give {}, or leave it out",
                placeholder(arg)
            )));
        }

        // As one word, a value may begin with a dash.
        let mut word = OsString::from(format!("--{flag}="));
        word.push(value);
        clean.push(word);
    }
    Ok(clean)
}

/// Whether the word after a flag is the next flag, and not the value: the shell drops an unset
/// variable without quotes. After a secret flag, a misspelt `--name=value` counts too, because
/// almost any text passes for a secret. Other values may begin with dashes.
pub(crate) fn is_flag_after(command: &Command, is_secret: bool, word: &OsStr) -> bool {
    let word = word.to_string_lossy();
    let Some(flag) = word.strip_prefix("--") else {
        return word == "-h";
    };

    let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
    let is_name = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c));

    let is_misspelt_flag = is_name && value.contains(|c| c != '=');
    name == "help" || has_flag(command, name) || (is_secret && is_misspelt_flag)
}

/// Whether a command or one of its verbs has this flag.
fn has_flag(command: &Command, name: &str) -> bool {
    let is_named = |arg: &Arg| {
        arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|all| all.contains(&name))
    };
    command.get_arguments().any(is_named)
        || command.get_subcommands().any(|verb| has_flag(verb, name))
}

fn placeholder(arg: &Arg) -> String {
    let names = arg.get_value_names().unwrap_or_default();
    names.first().map_or_else(
        || String::from("a value"),
        |name| format!("--{} {name}", arg.get_long().unwrap_or_default()),
    )
}
