//! Values of all settings with their sources, for `config print`.

use clap::parser::{RawValues, ValueSource};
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
    let mut settings = Vec::new();
    for arg in verb.get_arguments() {
        let Some(flag) = arg.get_long() else {
            continue;
        };
        let id = arg.get_id().as_str();

        // clap takes values from the file, and cleaned ones from the environment, for defaults.
        let sets_flag = |variable: &Variable| variable.is_set && variable.flag == flag;
        let from = if matches.value_source(id) == Some(ValueSource::CommandLine) {
            "flag"
        } else if variables.iter().any(sets_flag) {
            "environment"
        } else if of_file.iter().any(|set| set == flag) {
            "file"
        } else {
            "default"
        };

        let value = matches.get_raw(id).map(|raw| toml_value(arg, raw));
        // `hide_env_values` is what marks a flag as a secret.
        let is_secret = value.is_some() && arg.is_hide_env_values_set();
        settings.push(Setting {
            name: flag.replace('-', "_"),
            value: if is_secret { None } else { value },
            from,
            is_secret,
        });
    }
    settings
}

/// Value as it would stand in a file.
fn toml_value(arg: &Arg, raw: RawValues<'_>) -> Value {
    let mut texts = raw.map(|text| text.to_string_lossy().into_owned());
    if arg.get_value_delimiter().is_some() {
        let items = texts.map(|text| Value::String(without_secrets(&text)));
        return Value::Array(items.collect());
    }

    let text = texts.next().unwrap_or_default();
    if is_switch(arg) {
        return Value::Boolean(switch(&text).unwrap_or_default());
    }

    match text.parse::<i64>() {
        // A text such as `007` would read back differently as a number.
        Ok(number) if number.to_string() == text => Value::Integer(number),
        _ => Value::String(without_secrets(&text)),
    }
}

/// Configuration file with the same settings, and the source of each value as a comment. Unset and
/// hidden values are comments, too.
pub fn toml_text(tables: &[SettingTable]) -> String {
    let mut text = String::new();
    for table in tables {
        if !table.role.is_empty() && !table.settings.is_empty() {
            text.push_str(&format!("\n[{}]\n", table.role));
        }
        for setting in &table.settings {
            text.push_str(&toml_line(setting));
            text.push('\n');
        }
    }
    text
}

fn toml_line(setting: &Setting) -> String {
    let Setting { name, from, .. } = setting;
    match &setting.value {
        Some(value) => {
            let assignment = format!("{name} = {value}");
            format!("{assignment:FROM_COLUMN$} # {from}")
        }
        None if setting.is_secret => format!("# {name} is a secret and not shown ({from})"),
        None => format!("# {name} is not set"),
    }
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
