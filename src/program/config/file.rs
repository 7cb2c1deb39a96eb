//! Configuration file in TOML. Its values become the defaults of the flags, so that flags and
//! environment override them.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::{Arg, Command};
use switchboard_runtime::net::{TextFileError, read_text};
use toml::{Table, Value};

use super::blanks::plain_between_tokens;
use super::environment::Environment;
use super::raw::{cleaned, is_free_text, is_switch, switch, unquoted};

/// Reason why a configuration file is invalid.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file can't be read.
    #[error("the configuration {0}")]
    Read(#[from] TextFileError),
    /// The file is not TOML.
    #[error("the configuration {} is not TOML: {error}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// Position and reason.
        error: Box<toml::de::Error>,
    },
    /// The file has an unknown key or table, or an invalid value.
    #[error("the configuration {}: {why}", path.display())]
    Setting {
        /// The file.
        path: PathBuf,
        /// Key and reason.
        why: String,
    },
}

/// Path of the file, from the arguments or else the environment. It is needed before the command
/// line is parsed, because values of the file are defaults of the flags.
pub fn file_of(arguments: &[OsString], environment: Environment) -> Option<PathBuf> {
    let mut found = environment(OsStr::new("SWITCHBOARD_CONFIG"));
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        if argument == OsStr::new("--config") {
            found = rest.next().cloned();
        } else if let Some(path) = argument
            .to_str()
            .and_then(|text| text.strip_prefix("--config="))
        {
            found = Some(path.into());
        }
    }

    let path = found.map(|path| {
        path.to_str()
            .map_or_else(|| path.clone(), |text| unquoted(text).into())
    });
    path.filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Flags that a file sets, by role. Those above all tables are under an empty name.
pub type FileFlags = BTreeMap<String, Vec<String>>;

/// Makes the values of the file the defaults of flags, and returns the flags that it sets.
///
/// A table of [`ROLES`] applies to its role, `[client]` to the verbs that are clients of a running
/// cluster, and keys above all tables to every verb.
///
/// # Errors
/// When the file can't be read, or has an unknown table or key.
pub fn apply_file(command: Command, path: &Path) -> Result<(Command, FileFlags), FileError> {
    apply_text(command, path, &read_text(path)?)
}

/// Like [`apply_file`], for the text of the file at `path`.
pub(super) fn apply_text(
    mut command: Command,
    path: &Path,
    text: &str,
) -> Result<(Command, FileFlags), FileError> {
    let text = plain_between_tokens(text);
    let file: Table = text
        .parse()
        .map_err(|error| syntax_error(path, &text, error))?;
    let wrong = |why| FileError::Setting {
        path: path.to_owned(),
        why,
    };

    let mut set = FileFlags::new();
    for (name, value) in &file {
        match value {
            Value::Table(settings) if ROLES.contains(&name.as_str()) => {
                let defaults = defaults(&command, &[name], settings).map_err(wrong)?;
                command = command.mut_subcommand(name, |verb| with_defaults(verb, &defaults));
                set.insert(
                    name.clone(),
                    defaults.into_iter().map(|default| default.flag).collect(),
                );
            }
            Value::Table(settings) if name == CLIENT => {
                let verbs: Vec<String> = command
                    .get_subcommands()
                    .map(|verb| verb.get_name().to_owned())
                    .collect();
                // `health` checks a process of this file, not the cluster that the table names.
                let is_client =
                    |verb: &&String| !ROLES.contains(&verb.as_str()) && *verb != "health";
                let verbs: Vec<&String> = verbs.iter().filter(is_client).collect();

                let defaults = defaults(&command, &verbs, settings).map_err(wrong)?;
                for verb in verbs {
                    command = command.mut_subcommand(verb, |verb| with_defaults(verb, &defaults));
                }
            }
            Value::Table(_) => {
                let roles = ROLES.join("], [");
                return Err(wrong(format!(
                    "there is no table [{name}]; there are [{roles}] and [{CLIENT}]"
                )));
            }
            value => {
                let setting = Table::from_iter([(name.clone(), value.clone())]);
                let defaults = defaults(&command, &[], &setting).map_err(wrong)?;
                command = with_defaults(command, &defaults);
                set.entry(String::new())
                    .or_default()
                    .extend(defaults.into_iter().map(|default| default.flag));
            }
        }
    }

    Ok((command, set))
}

/// Error about the syntax. The parser's own message about a curly quotation mark is misleading.
fn syntax_error(path: &Path, text: &str, error: toml::de::Error) -> FileError {
    let path = path.to_owned();
    let position = error.span().map_or(0, |span| span.start);

    if let Some((before, after)) = text.split_at_checked(position)
        && after.starts_with(|c| matches!(c, '\u{2018}'..='\u{201f}' | '«' | '»'))
    {
        let line = before.matches('\n').count() + 1;
        let why = format!("line {line} has a curly quotation mark; write a straight one: \"");
        return FileError::Setting { path, why };
    }

    let error = Box::new(error);
    FileError::Syntax { path, error }
}

/// Verbs that run a process of the cluster.
pub const ROLES: [&str; 4] = ["serve", "directory", "gateway", "dev"];

/// Table for all verbs that are clients of a running cluster.
const CLIENT: &str = "client";

/// Value from the file, as the default of a flag.
struct FlagDefault {
    flag: String,
    value: String,
}

/// Flags that a table sets. Each flag must exist for one of the verbs, or for every verb if `verbs`
/// is empty.
fn defaults(
    command: &Command,
    verbs: &[&String],
    settings: &Table,
) -> Result<Vec<FlagDefault>, String> {
    let mut defaults = Vec::new();
    for (key, value) in settings {
        let flag = key.replace('_', "-");
        let known = if verbs.is_empty() {
            own_flag(command, &flag)
        } else {
            verbs
                .iter()
                .filter_map(|verb| command.find_subcommand(verb))
                .find_map(|verb| flag_at_any_depth(verb, &flag))
        };
        let Some(arg) = known else {
            let advice = advice_on_key(command, &flag);
            return Err(format!(
                "it has a key `{key}`, but there is no flag --{flag} where it stands; {advice}"
            ));
        };

        let text = text_of(arg, value)
            .ok_or_else(|| format!("{key} can't be {value}; {}", expected(arg)))?;
        // Templates produce empty keys for missing values.
        let clean = cleaned(arg, &text);
        if !clean.is_empty() {
            let value = if is_free_text(arg) { text } else { clean };
            defaults.push(FlagDefault { flag, value });
        }
    }
    Ok(defaults)
}

/// Remedy for a key whose table has no such flag.
fn advice_on_key(command: &Command, flag: &str) -> String {
    if flag.contains(char::is_uppercase) {
        return String::from("keys are in lower case, and have no prefix SWITCHBOARD_");
    }
    if own_flag(command, flag).is_some() {
        return String::from("move it above the first table");
    }

    let mut verbs = command
        .get_subcommands()
        .filter(|verb| flag_at_any_depth(verb, flag).is_some())
        .map(Command::get_name)
        .peekable();
    if verbs.peek().is_none() {
        return String::from("`switchboard config print` without the file lists the keys");
    }

    let mut tables: Vec<&str> = verbs.filter(|verb| ROLES.contains(verb)).collect();
    if tables.is_empty() {
        tables.push(CLIENT);
    }
    format!("it belongs in [{}]", tables.join("] or ["))
}

fn own_flag<'a>(verb: &'a Command, flag: &str) -> Option<&'a Arg> {
    verb.get_arguments()
        .find(|arg| arg.get_long() == Some(flag))
}

/// Flag of a verb, or of one of its subcommands.
fn flag_at_any_depth<'a>(verb: &'a Command, flag: &str) -> Option<&'a Arg> {
    own_flag(verb, flag).or_else(|| {
        verb.get_subcommands()
            .find_map(|verb| flag_at_any_depth(verb, flag))
    })
}

/// Changes the defaults of a verb and its subcommands, for all flags that they have.
fn with_defaults(mut verb: Command, defaults: &[FlagDefault]) -> Command {
    for FlagDefault { flag, value } in defaults {
        let id = own_flag(&verb, flag).map(|arg| arg.get_id().clone());
        if let Some(id) = id {
            verb = verb.mut_arg(id, |arg| arg.default_value(value.clone()).required(false));
        }
    }

    let below: Vec<String> = verb
        .get_subcommands()
        .map(|verb| verb.get_name().to_owned())
        .collect();
    for name in below {
        verb = verb.mut_subcommand(name, |verb| with_defaults(verb, defaults));
    }
    verb
}

/// Valid values of a key, for an error.
fn expected(arg: &Arg) -> &'static str {
    if is_switch(arg) {
        "it is true or false"
    } else if arg.get_value_delimiter().is_some() {
        "it is a list of texts, such as [\"a\", \"b\"]"
    } else {
        "it is a text or a whole number"
    }
}

/// Value in the form that the flag expects: lists with commas, and a table of members as `1=A,2=A`.
fn text_of(arg: &Arg, value: &Value) -> Option<String> {
    match value {
        Value::String(text) if is_switch(arg) && !text.trim().is_empty() => {
            switch(text).ok().map(|on| on.to_string())
        }
        Value::Integer(number) if is_switch(arg) => {
            switch(&number.to_string()).ok().map(|on| on.to_string())
        }
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Boolean(flag) if is_switch(arg) => Some(flag.to_string()),
        Value::Array(items) => items
            .iter()
            .map(Value::as_str)
            .collect::<Option<Vec<_>>>()
            .map(|items| items.join(",")),
        Value::Table(members) => {
            let mut items = Vec::new();
            for (id, address) in members {
                items.push(format!("{id}={}", address.as_str()?));
            }
            Some(items.join(","))
        }
        _ => None,
    }
}
