//! Settings from environment variables.
//!
//! A variable that is set but empty counts as not set. Other values are cleaned of characters that
//! containers add. The result becomes the default of its flag and overrides the value from the
//! file.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Command};
use switchboard_runtime::net::http::without_secrets;

use super::raw::{cleaned, is_switch, switch};

/// Placeholder for the value of a switch in `--help`.
const SWITCH_VALUE: &str = "yes|no";

/// Environment variable of a flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Variable {
    /// Flag without its dashes.
    pub flag: String,
    /// Name of the variable.
    pub name: String,
    /// Whether the variable has a value.
    pub is_set: bool,
}

/// Variables of each verb. Those of all verbs are under an empty name.
pub type Variables = BTreeMap<String, Vec<Variable>>;

/// Function that reads a variable.
pub type Environment<'a> = &'a dyn Fn(&OsStr) -> Option<OsString>;

/// Makes every verb take its settings from the environment, and allows a value for every switch:
/// `--insecure=yes`.
pub fn apply_environment(command: Command, environment: Environment) -> (Command, Variables) {
    let mut variables = Variables::new();
    let mut command = apply(
        command,
        environment,
        variables.entry(String::new()).or_default(),
    );

    let verbs: Vec<String> = command
        .get_subcommands()
        .map(|verb| verb.get_name().to_owned())
        .collect();
    for name in verbs {
        let of_verb = variables.entry(name.clone()).or_default();
        command = command.mut_subcommand(name, |verb| apply_below(verb, environment, of_verb));
    }

    (command, variables)
}

fn apply_below(verb: Command, environment: Environment, variables: &mut Vec<Variable>) -> Command {
    let mut verb = apply(verb, environment, variables);
    let below: Vec<String> = verb
        .get_subcommands()
        .map(|verb| verb.get_name().to_owned())
        .collect();
    for name in below {
        verb = verb.mut_subcommand(name, |verb| apply_below(verb, environment, variables));
    }
    verb
}

fn apply(command: Command, environment: Environment, variables: &mut Vec<Variable>) -> Command {
    command.mut_args(|arg| {
        let Some(flag) = arg.get_long().map(str::to_owned) else {
            return arg;
        };
        let Some(name) = arg.get_env().map(OsStr::to_owned) else {
            return arg;
        };
        let arg = if is_switch(&arg) {
            with_value(arg)
        } else {
            arg
        };

        let given = environment(&name);
        let meant = given.as_ref().map(|given| {
            given
                .to_str()
                .map_or_else(|| given.clone(), |text| cleaned(&arg, text).into())
        });
        let is_set = meant.as_ref().is_some_and(|value| !value.is_empty());
        variables.push(Variable {
            flag,
            name: name.to_string_lossy().into_owned(),
            is_set,
        });

        let arg = match meant {
            None => arg,
            // clap reads a clean value itself and shows it in `--help`.
            Some(value) if is_set && given.as_ref() == Some(&value) && may_show(&name, &value) => {
                arg
            }
            // As a default, the value replaces that of the file, and a flag still overrides it.
            Some(value) if is_set => arg
                .env(Resettable::Reset)
                .default_value(value)
                .required(false),
            // An empty variable counts as unset.
            Some(_) => arg.env(Resettable::Reset),
        };

        // `--help` shows defaults, and these may come from the file or the environment.
        let is_shown = arg
            .get_default_values()
            .iter()
            .all(|value| !has_secret(value));
        if is_shown {
            arg
        } else {
            arg.hide_default_value(true)
        }
    })
}

/// Whether clap may read this variable itself, and show its value.
fn may_show(name: &OsStr, value: &OsStr) -> bool {
    std::env::var_os(name).as_deref() == Some(value) && !has_secret(value)
}

/// Whether one of these values is a URL with a password, or with a query that may contain a key.
fn has_secret(values: &OsStr) -> bool {
    let text = values.to_string_lossy();
    // A password may contain a comma, so the whole text counts as well.
    std::iter::once(&*text)
        .chain(text.split(','))
        .any(|value| without_secrets(value) != value)
}

/// Allows a value for a switch, because containers often pass one.
fn with_value(arg: Arg) -> Arg {
    // A switch that the file turns on stays on.
    let is_on = arg
        .get_default_values()
        .first()
        .is_some_and(|value| value == "true");

    arg.action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .value_name(SWITCH_VALUE)
        .value_parser(switch)
        .default_missing_value("true")
        .default_value(if is_on { "true" } else { "false" })
        .hide_default_value(true)
}
