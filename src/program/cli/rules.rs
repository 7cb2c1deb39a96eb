//! Parts that the verbs for message rules and for member rules share.

use super::http::ApiClient;
use super::{ApiOptions, CommandError, print};

/// Pattern without the spaces that may stand around a comma.
pub(super) fn trimmed(pattern: &str) -> Result<String, std::convert::Infallible> {
    Ok(pattern.trim().to_owned())
}

/// Removes the rule at `path`. `verb` names the command in an error.
pub(super) async fn remove(
    verb: &str,
    path: &str,
    name: &str,
    api: &ApiOptions,
) -> Result<(), CommandError> {
    let answer = ApiClient::new(api)?.delete(path).await?;
    if !answer.status.is_success() {
        api.output.body(&answer.body)?;
        return Err(CommandError::of_answer(verb, &answer));
    }

    // The answer of this route has no body.
    if api.output.is_text() {
        print::sentence(&format!("the rule {name} is removed"))
    } else {
        Ok(())
    }
}
