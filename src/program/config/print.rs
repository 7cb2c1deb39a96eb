//! Values of all settings with their sources, for `config print`.

use std::fmt::Write;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use serde_json::{Map, json};
use switchboard_runtime::net::http::without_secrets;
use toml::Value;

use super::environment::Variable;
use super::raw::{is_switch, switch};

/// Column of the source of a value, unless the value is longer.
const FROM_COLUMN: usize = 48;

/// Effective setting of a process.
#[derive(Debug, Clone, PartialEq)]
pub struct Setting {
    /// Key in the configuration file.
    pub name: String,
    /// Value; `None` if it is not set, or is a secret.
    pub value: Option<Value>,
    /// Source: `flag`, `environment`, `file` or `default`.
    pub from: &'static str,
    /// Whether the value is hidden.
    pub is_secret: bool,
}

/// Settings of one table of the configuration file.
#[derive(Debug, Clone, PartialEq)]
pub struct SettingTable {
    /// Name of the table; empty for the settings above all tables.
    pub role: String,
    /// Settings, in the order of their definitions.
    pub settings: Vec<Setting>,
}

/// Settings of a verb, in the order of their definitions. `of_file` contains the flags that the
/// file sets, `variables` the variables of the verb.
pub fn settings(
    verb: &Command,
    matches: &ArgMatches,
    of_file: &[String],
    variables: &[Variable],
) -> Vec<Setting> {
    let flags = verb
        .get_arguments()
        .filter_map(|arg| Some((arg, arg.get_long()?)));
    let setting = |(arg, flag): (&Arg, &str)| {
        let id = arg.get_id().as_str();
        let value = matches
            .get_raw(id)
            .map(|texts| value(arg, texts.map(|text| text.to_string_lossy().into_owned())));

        let is_own = |variable: &Variable| variable.is_set && variable.flag == flag;
        let from = match matches.value_source(id) {
            Some(ValueSource::CommandLine) => "flag",
            _ if variables.iter().any(is_own) => "environment",
            _ if of_file.iter().any(|set| set == flag) => "file",
            _ => "default",
        };

        let is_secret = value.is_some() && arg.is_hide_env_values_set();
        Setting {
            name: flag.replace('-', "_"),
            value: value.filter(|_| !is_secret),
            from,
            is_secret,
        }
    };

    flags.map(setting).collect()
}

/// Value as it would stand in a file.
fn value(arg: &Arg, mut texts: impl Iterator<Item = String>) -> Value {
    if arg.get_value_delimiter().is_some() {
        return Value::Array(
            texts
                .map(|text| Value::String(without_secrets(&text)))
                .collect(),
        );
    }

    let text = texts.next().unwrap_or_default();
    match text.parse::<i64>() {
        _ if is_switch(arg) => Value::Boolean(switch(&text).unwrap_or_default()),
        Ok(number) if number.to_string() == text => Value::Integer(number),
        _ => Value::String(without_secrets(&text)),
    }
}

/// Configuration file with the same settings, and the source of each value as a comment. Unset and
/// hidden values are comments, too.
pub fn toml_text(tables: &[SettingTable]) -> String {
    let mut text = String::new();
    for SettingTable { role, settings } in tables {
        if !role.is_empty() && !settings.is_empty() {
            let _ = write!(text, "\n[{role}]\n");
        }

        for Setting {
            name,
            value,
            from,
            is_secret,
        } in settings
        {
            let _ = match value {
                Some(value) => writeln!(
                    text,
                    "{:FROM_COLUMN$} # {from}",
                    format!("{name} = {value}")
                ),
                None if *is_secret => writeln!(text, "# {name} is a secret and not shown ({from})"),
                None => writeln!(text, "# {name} is not set"),
            };
        }
    }
    text
}

/// The same settings as a JSON object of tables, with `value`, `from` and `secret` for each
/// setting.
pub fn json(tables: &[SettingTable]) -> serde_json::Value {
    let mut all = Map::new();
    for SettingTable { role, settings } in tables {
        let fields = settings.iter().map(|setting| {
            let Setting { value, from, .. } = setting;
            let facts = json!({ "value": value, "from": from, "secret": setting.is_secret });
            (setting.name.clone(), facts)
        });

        if role.is_empty() {
            all.extend(fields);
        } else {
            all.insert(role.clone(), fields.collect::<Map<_, _>>().into());
        }
    }
    all.into()
}
