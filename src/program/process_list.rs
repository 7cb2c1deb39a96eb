//! Secrets on the command line. Every user of a machine can read the arguments of all processes,
//! but only the environment of their own. So a process that is given a secret as an argument
//! replaces itself by one that has it in its environment.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::process::CommandExt;

use clap::{Command, CommandFactory};
use switchboard_runtime::platform;

use crate::command_line::CommandLine;

/// Arguments without secrets, and the variables that replace them.
#[derive(Debug, PartialEq, Eq)]
struct Relaunch {
    arguments: Vec<OsString>,
    variables: Vec<(OsString, OsString)>,
}

/// Replaces this process if it has a secret among its arguments. Call this before any thread
/// starts. Returns if there is none, or if the system can't do it.
pub fn hide_secrets(arguments: &[OsString]) {
    let Some(Relaunch {
        arguments,
        variables,
    }) = relaunch(&CommandLine::command(), arguments)
    else {
        return;
    };
    let Ok(path) = platform::own_program() else {
        return;
    };

    let mut program = std::process::Command::new(path);
    if let Some(name) = arguments.first() {
        program.arg0(name);
    }
    // The process goes on with its arguments if it can't be replaced.
    let _ = program.args(&arguments[1..]).envs(variables).exec();
}

/// Moves the values of secret flags to their variables; `None` if there are none.
fn relaunch(command: &Command, arguments: &[OsString]) -> Option<Relaunch> {
    let mut secrets = BTreeMap::new();
    collect_secret_flags(command, &mut secrets);

    let mut rest = Vec::new();
    let mut variables = Vec::new();
    let mut given = arguments.iter();
    while let Some(argument) = given.next() {
        let mut parts = argument.as_bytes().splitn(2, |byte| *byte == b'=');
        let variable = parts.next().and_then(|flag| secrets.get(flag));
        let value = match (variable, parts.next()) {
            (None, _) => None,
            (Some(_), Some(value)) => Some(OsString::from_vec(value.to_vec())),
            (Some(_), None) => given.clone().next().filter(|next| !is_flag(next)).cloned(),
        };

        match (variable, value) {
            // An empty flag is an error, and an empty variable is not.
            (Some(variable), Some(value)) if !value.is_empty() => {
                if !argument.as_bytes().contains(&b'=') {
                    given.next();
                }
                variables.push((variable.clone(), value));
            }
            _ => rest.push(argument.clone()),
        }
    }

    (!variables.is_empty()).then_some(Relaunch {
        arguments: rest,
        variables,
    })
}

/// Whether the argument after a secret flag may be a flag, so that the parser has to judge it. A
/// random secret may begin with a hyphen, too.
fn is_flag(argument: &OsStr) -> bool {
    let word = argument.to_string_lossy();
    let (flag, value) = word.split_once('=').unwrap_or((&*word, ""));
    let Some(name) = flag.strip_prefix("--") else {
        let letters = flag.strip_prefix('-');
        return letters
            .is_some_and(|it| it.len() == 1 || it.chars().all(|c| c.is_ascii_lowercase()));
    };

    // A misspelt `--name=value` counts too, because almost any text passes for a secret.
    let is_name = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c));
    let is_assignment = is_name && value.contains(|c| c != '=');

    let is_words = name.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    is_words || is_assignment
}

/// Collects the flags whose values are secrets, with their variables.
fn collect_secret_flags(command: &Command, secrets: &mut BTreeMap<Vec<u8>, OsString>) {
    for argument in command.get_arguments() {
        if argument.is_hide_env_values_set()
            && let Some(flag) = argument.get_long()
            && let Some(variable) = argument.get_env()
        {
            secrets.insert(format!("--{flag}").into_bytes(), variable.to_owned());
        }
    }

    for verb in command.get_subcommands() {
        collect_secret_flags(verb, secrets);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved(line: &str) -> Option<(String, String)> {
        let arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let Relaunch {
            arguments,
            variables,
        } = relaunch(&CommandLine::command(), &arguments)?;
        let text = |texts: Vec<OsString>| texts.join(OsStr::new(" ")).into_string().unwrap();
        Some((
            text(arguments),
            text(
                variables
                    .into_iter()
                    .flat_map(|(name, value)| [name, value])
                    .collect(),
            ),
        ))
    }

    #[test]
    fn secrets_move_from_the_arguments_to_the_environment() {
        for (line, arguments, variables) in [
            (
                "switchboard status --key hush",
                "switchboard status",
                "SWITCHBOARD_KEY hush",
            ),
            (
                "switchboard status --key --7fK2pQ",
                "switchboard status",
                "SWITCHBOARD_KEY --7fK2pQ",
            ),
            (
                "switchboard status --key=hu=sh -o json",
                "switchboard status -o json",
                "SWITCHBOARD_KEY hu=sh",
            ),
            (
                "switchboard gateway --client-token-hmac-secret-key hush --id a",
                "switchboard gateway --id a",
                "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_KEY hush",
            ),
        ] {
            assert_eq!(
                moved(line),
                Some((arguments.to_owned(), variables.to_owned())),
                "{line}"
            );
        }
        for line in [
            "switchboard gateway --client-token-hmac-secret-key --client-token-audience=my-production-chat-app",
            "switchboard gateway --client-token-hmac-secret-key --client_token_audiance=my-app",
            "switchboard status --key -o json",
            "switchboard status",
            "switchboard status --key",
            "switchboard status --key=",
            "switchboard --keys a",
        ] {
            assert_eq!(moved(line), None, "{line}");
        }
    }
}
