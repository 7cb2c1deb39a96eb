//! Entry of a file with fixed apps, checked like the body of a request.

use serde_json::{Map, Value};
use switchboard_directory::App;
use switchboard_wire::http::AppBody;

use super::fields;
use crate::Error;
use crate::extract::strict;

/// Field that only files have. A file can't be rotated, so it names both secrets.
const PREVIOUS_SECRET: &str = "previous_secret";

/// End of that secret, the start of the year 9999: it is valid while the file has it.
const NEVER_MS: u64 = 253_370_764_800_000;

/// Fixed app from the fields of `POST /v1/apps`, in a file that was read at `read_ms`.
///
/// # Errors
/// A sentence with the missing or invalid field.
pub fn fixed_app(mut entry: Map<String, Value>, read_ms: u64) -> Result<App, String> {
    let message = |error: Error| error.into_body().error.message;
    let previous_secret = match entry.remove(PREVIOUS_SECRET) {
        None | Some(Value::Null) => None,
        Some(Value::String(text)) => Some((
            fields::secret(PREVIOUS_SECRET, &text).map_err(message)?,
            NEVER_MS,
        )),
        Some(_) => return Err(format!("{PREVIOUS_SECRET}: not a text")),
    };

    let missing = ["id", "secret"]
        .into_iter()
        .find(|field| entry.get(*field).is_none_or(Value::is_null));
    let body: AppBody =
        strict::parse(&Value::Object(entry).to_string()).map_err(|why| without_position(&why))?;
    if let Some(field) = missing {
        return Err(format!(
            "{field}: missing; a fixed app needs an id and a secret"
        ));
    }

    // A random key would differ between the nodes.
    let app = fields::created(&body, read_ms).map_err(message)?;
    if body.key.is_none() && app.pusher_key().is_some() {
        return Err(String::from(
            "key: missing; a fixed app that speaks the Pusher protocol needs one",
        ));
    }

    Ok(App {
        previous_secret,
        is_fixed: true,
        ..app
    })
}

/// Error of the parser without its position in the JSON text, which is not that in the file.
fn without_position(why: &str) -> String {
    why.rsplit_once(" at line ")
        .map_or(why, |(why, _)| why)
        .trim_start_matches("body: ")
        .to_owned()
}
