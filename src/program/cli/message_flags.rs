//! Values of the flags that pushes and calls share.

use std::io::Read;
use std::path::Path;

use serde_json::value::RawValue;
use switchboard_runtime::net::decode_document;

use super::{CommandError, Exit};
use crate::config::blanks::plain_between_tokens;

/// JSON of `--data` or `--file`, if one of them is given.
pub(super) fn data(
    data: Option<&str>,
    file: Option<&Path>,
) -> Result<Option<Box<RawValue>>, CommandError> {
    let (from, text) = match (data, file) {
        (Some(data), _) => (String::from("--data"), data.to_owned()),
        (None, Some(file)) => (file.display().to_string(), read(file)?),
        (None, None) => return Ok(None),
    };

    RawValue::from_string(plain_between_tokens(&text).trim().to_owned())
        .map(Some)
        .map_err(|error| {
            let advice = advice_on_json(text.trim());
            CommandError::new(
                Exit::Usage,
                format!("{from} is not JSON ({error}); {advice}"),
            )
        })
}

fn advice_on_json(text: &str) -> &'static str {
    if text.starts_with('@') || text == "-" {
        "give a file with --file FILE, or stdin with --file -"
    } else if text.starts_with(['{', '[']) {
        r#"names and texts need straight double quotes, in a shell inside single ones: --data '{"text":"hi"}'"#
    } else {
        r#"a text needs quotes: --data '"hello"'"#
    }
}

/// Names in a list with commas; `None` without the flag. A flag without any name is an error,
/// because the message would reach more connections than the caller expects.
pub(super) fn named(flag: &str, names: &[String]) -> Result<Option<Vec<String>>, CommandError> {
    if names.is_empty() {
        return Ok(None);
    }

    let given = names
        .iter()
        .map(|name| name.trim())
        .filter(|name| !name.is_empty());
    let given: Vec<String> = given.map(str::to_owned).collect();
    if given.is_empty() {
        return Err(CommandError::new(
            Exit::Usage,
            format!("{flag} is empty: give a name, or omit the flag"),
        ));
    }
    Ok(Some(given))
}

fn read(file: &Path) -> Result<String, CommandError> {
    let mut bytes = Vec::new();
    let read = if file == Path::new("-") {
        std::io::stdin().read_to_end(&mut bytes)
    } else {
        std::fs::File::open(file).and_then(|mut file| file.read_to_end(&mut bytes))
    };

    let failed =
        |why: &str| CommandError::new(Exit::Failed, format!("--file {}: {why}", file.display()));
    read.map_err(|error| {
        failed(&format!(
            "{error}; give a file that this user may read, or - for stdin"
        ))
    })?;
    let text = decode_document(&bytes).map_err(|error| failed(&format!("it is {error}")))?;
    Ok(text.into_owned())
}
