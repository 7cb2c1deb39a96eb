//! File with fixed apps, in TOML or JSON. Errors never quote a line, which may hold a secret.

use std::path::Path;

use serde_json::Value;
use switchboard_api::fixed_app;
use switchboard_directory::limits::APPS_MAX;
use switchboard_directory::{AppChange, Apps};
use switchboard_node::ConfiguredApps;
use switchboard_runtime::clock;
use switchboard_runtime::net::read_text;

use super::ConfigError;
use super::blanks::plain_between_tokens;

/// Reads the file of `--apps-file`, if there is one.
pub(super) fn read(path: Option<&Path>) -> Result<ConfiguredApps, ConfigError> {
    let Some(path) = path else {
        return Ok(ConfiguredApps::None);
    };

    crate::start_files::note("--apps-file", path);
    let text = read_text(path).map_err(|error| ConfigError(format!("--apps-file: {error}")))?;
    let read_ms = clock::wall_ms();
    let apps = parse(&text, read_ms)
        .map_err(|why| ConfigError(format!("--apps-file {}: {why}", path.display())))?;
    Ok(ConfiguredApps::Fixed { apps, read_ms })
}

fn parse(text: &str, read_ms: u64) -> Result<Apps, String> {
    let entries = entries(document(&plain_between_tokens(text))?)?;
    if entries.len() > APPS_MAX {
        return Err(format!("{} apps; at most {APPS_MAX}", entries.len()));
    }

    let mut apps = Apps::default();
    for (number, entry) in (1..).zip(entries) {
        let Value::Object(fields) = entry else {
            return Err(format!("entry {number} is no table of fields"));
        };
        let app = fixed_app(fields, read_ms).map_err(|why| format!("entry {number}: {why}"))?;

        if apps.get(&app.id).is_some() {
            return Err(format!(
                "entry {number}: an earlier entry has the id {}",
                app.id
            ));
        }
        if let Some(other) = apps.with_key(&app.key) {
            return Err(format!(
                "entry {number}: the app {} has the same key",
                other.id
            ));
        }

        apps.change(AppChange::Put(app.into()));
    }
    Ok(apps)
}

/// Parses JSON or TOML, whatever the name of the file.
fn document(text: &str) -> Result<Value, String> {
    let start = text.trim_start();
    // A bracket alone also begins a table of TOML.
    let first_item = start.strip_prefix('[').unwrap_or(start).trim_start();
    if first_item.starts_with(['{', ']']) {
        return serde_json::from_str(text).map_err(|error| format!("not JSON: {error}"));
    }

    toml::from_str(text).map_err(|error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        format!(
            "not TOML: line {}: {}",
            before.filter(|byte| *byte == b'\n').count() + 1,
            error.message()
        )
    })
}

/// List of apps in a document. An empty file is refused, because it would disable all fixed apps.
fn entries(document: Value) -> Result<Vec<Value>, String> {
    if document
        .as_object()
        .is_some_and(|fields| fields.keys().any(|name| name.starts_with("appManager")))
    {
        return Err(String::from(
            "this is a file of soketi; docs/migrate/pusher.md has the names of its fields here",
        ));
    }

    let list = match document {
        Value::Object(mut tables) if tables.len() == 1 => tables.remove("apps"),
        other => Some(other),
    };
    match list {
        Some(Value::Array(entries)) => Ok(entries),
        _ => Err(String::from(
            "expected only a list `apps`: a table [[apps]] for each app, or `apps = []` to disable all fixed apps",
        )),
    }
}
