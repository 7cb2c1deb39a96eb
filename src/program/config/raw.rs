//! Cleaning of values from shells, compose files and Kubernetes: they can have quotation marks,
//! blanks and line ends around them, or a superfluous comma.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::builder::ValueParser;
use clap::parser::ValueSource;
use clap::{Arg, Command};

use super::{ConfigError, ROLES, blanks};

/// Quotation marks that a compose file, or the arguments of a container, leave around a value.
const QUOTES: [char; 2] = ['"', '\''];

/// Placeholder for whole numbers in `--help`.
pub(super) const NUMBER: &str = "N";

/// Whether the setting is a switch, either on or off.
pub(super) fn is_switch(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<bool>()
}

/// Whether the setting is a name or a path, in which every character may be meant.
pub(super) fn is_free_text(arg: &Arg) -> bool {
    let parsed = arg.get_value_parser().type_id();
    parsed == TypeId::of::<String>() || parsed == TypeId::of::<PathBuf>()
}

/// Parses the value of a switch.
pub(super) fn switch(text: &str) -> Result<bool, String> {
    match blanks::plain(text).trim().to_ascii_lowercase().as_str() {
        "1" | "true" | "yes" | "on" => Ok(true),
        "0" | "false" | "no" | "off" => Ok(false),
        _ => Err(String::from(
            "a switch is 1, true, yes or on, or 0, false, no or off",
        )),
    }
}

/// Command line of a role whose values are cleaned like those of variables: in the arguments of a
/// container, `--id="gw-1"` keeps its quotation marks. Other verbs keep their values, because a
/// message may begin with a quotation mark.
///
/// clap has no step between finding a value and parsing it, so it first reads the values as texts.
///
/// # Errors
/// When a value is empty, as after a shell has expanded an unset variable.
pub fn with_clean_flags(
    command: &Command,
    arguments: Vec<OsString>,
) -> Result<Vec<OsString>, ConfigError> {
    // A copy of all verbs would cost each process half a megabyte, which the allocator keeps.
    let named_roles = ROLES
        .iter()
        .filter(|role| arguments.iter().any(|word| word == **role))
        .filter_map(|role| command.find_subcommand(role));
    let of_texts = Command::default()
        .args(command.get_arguments())
        .subcommands(named_roles.map(|role| role.clone().mut_args(as_text)));

    // This is another verb, or a mistake that the caller meets, too, and reports.
    let Ok(matches) = of_texts.try_get_matches_from(&arguments) else {
        return Ok(arguments);
    };
    let Some((name, given)) = matches.subcommand() else {
        return Ok(arguments);
    };

    let role = command.find_subcommand(name).expect("clap has found it");
    let is_given =
        |arg: &&Arg| given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine);

    let mut line = vec![arguments[0].clone(), name.into()];
    let flags = command.get_arguments().chain(role.get_arguments());
    for arg in flags.filter(is_given) {
        for value in given.get_raw(arg.get_id().as_str()).into_iter().flatten() {
            line.push(clean_flag(arg, value)?);
        }
    }
    Ok(line)
}

/// Makes a flag optional, and lets it take any text as one value.
fn as_text(arg: Arg) -> Arg {
    if is_switch(&arg) || !arg.get_action().takes_values() {
        return arg;
    }

    arg.required(false)
        .value_delimiter(None)
        .value_parser(ValueParser::os_string())
}

/// Flag and its cleaned value as one word, in which the value may begin with a dash.
fn clean_flag(arg: &Arg, value: &OsStr) -> Result<OsString, ConfigError> {
    let flag = format!("--{}", arg.get_long().expect("a role has only long flags"));
    if !arg.get_action().takes_values() {
        return Ok(flag.into());
    }

    let value = match value.to_str() {
        Some(text) if !is_switch(arg) && !arg.is_global_set() => OsString::from(cleaned(arg, text)),
        _ => value.to_owned(),
    };
    if value.is_empty() {
        let wanted = match arg.get_value_names() {
            Some([name, ..]) => format!("{flag} {name}"),
            _ => String::from("a value"),
        };
        let why = format!("{flag} is empty; give {wanted}, or leave it out");
        return Err(ConfigError(why));
    }

    let mut word = OsString::from(flag + "=");
    word.push(value);
    Ok(word)
}

/// Intended value of `text`, possibly empty. Secrets stay unchanged.
pub(super) fn cleaned(arg: &Arg, text: &str) -> String {
    if arg.is_hide_env_values_set() {
        return if text.trim().is_empty() {
            String::new()
        } else {
            text.to_owned()
        };
    }

    let plain = blanks::plain(text);
    let text = if is_free_text(arg) { text } else { &plain };

    if arg.get_value_delimiter().is_none() {
        let text = unquoted(text);
        let is_number = arg
            .get_value_names()
            .is_some_and(|names| names.iter().any(|name| name == NUMBER));
        if is_number && let Some(digits) = whole_number(text) {
            return digits;
        }
        return text.to_owned();
    }

    let items = unquoted(text)
        .split([',', '\n'])
        .map(unquoted)
        .filter(|item| !item.is_empty());
    items.collect::<Vec<_>>().join(",")
}

/// Digits of a large number in the notation of Helm: `1e+06`.
fn whole_number(text: &str) -> Option<String> {
    if !text.contains(['e', 'E']) {
        return None;
    }

    let number: f64 = text.parse().ok()?;
    let is_whole = number.fract() == 0.0 && (0.0..1e15).contains(&number);
    is_whole.then(|| format!("{number:.0}"))
}

/// Removes blanks and quotation marks around a text.
pub(super) fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let inner = QUOTES
        .iter()
        .find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote));

    // Quotation marks inside belong to the items of a list.
    inner
        .filter(|inner| !inner.contains(QUOTES))
        .map_or(text, str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_belongs_to_the_file_around_a_value_is_left_out() {
        let one = Arg::new("one");
        let list = Arg::new("list").value_delimiter(',');
        for (text, value) in [
            ("gw-1", "gw-1"),
            (" \"gw-1\"\r\n", "gw-1"),
            ("' a b '", "a b"),
            ("it's", "it's"),
            ("\"\"", ""),
            (" ", ""),
        ] {
            assert_eq!(cleaned(&one, text), value, "{text:?}");
        }
        for (text, value) in [
            ("a:1,b:2", "a:1,b:2"),
            ("\"a:1, b:2,\"", "a:1,b:2"),
            ("\"a:1\", 'b:2'", "a:1,b:2"),
            ("a:1,\n  b:2\n", "a:1,b:2"),
            ("a:1\nb:2\n", "a:1,b:2"),
            (" , ", ""),
        ] {
            assert_eq!(cleaned(&list, text), value, "{text:?}");
        }
        let number = Arg::new("number").value_name("N");
        for (text, value) in [
            ("1e+06", "1000000"),
            ("\"3\"", "3"),
            ("1.5e0", "1.5e0"),
            ("e", "e"),
        ] {
            assert_eq!(cleaned(&number, text), value, "{text:?}");
        }
        assert_eq!(cleaned(&one, "1e+06"), "1e+06", "a name");
        let secret = Arg::new("secret").hide_env_values(true);
        assert_eq!(
            (cleaned(&secret, " \"x\" "), cleaned(&secret, "\n")),
            (" \"x\" ".into(), String::new())
        );
    }

    #[test]
    fn a_switch_has_the_words_that_people_use() {
        for (words, is_on) in [
            (["1", "true", "YES", " On\n"], true),
            (["0", "False", "no", "off"], false),
        ] {
            assert!(
                words.iter().all(|word| switch(word) == Ok(is_on)),
                "{words:?}"
            );
        }
        assert!(["", "2", "maybe"].iter().all(|word| switch(word).is_err()));
    }
}
