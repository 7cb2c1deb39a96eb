//! Answers of the HTTP API, and the errors that stand for its refusals.

use std::ops::Deref;

use axum::http::header::WARNING;
use serde::de::DeserializeOwned;
use switchboard_client::apis::Response;
use switchboard_runtime::net::http::without_secrets;
use switchboard_wire::http::{ErrorBody, ErrorCode};

use super::{CommandError, Exit, print};

/// Answer, and the API that sent it.
pub(super) struct Answer {
    api: String,
    url: String,
    response: Response,
}

impl Answer {
    /// Takes an answer, and shows its warnings.
    pub(super) fn new(api: &str, response: Response) -> Self {
        let warnings = response.headers.get_all(WARNING).iter();
        for warning in warnings.filter_map(|warning| warning.to_str().ok()) {
            // The header has its text in quotes, after a code and an agent.
            let text = warning.split('"').nth(1).unwrap_or(warning);
            print::note(&format!("switchboard: warning: {text}"));
        }

        Self {
            api: without_secrets(api),
            url: api.to_owned(),
            response,
        }
    }

    /// Address of the API for error messages.
    pub(super) fn api(&self) -> &str {
        &self.api
    }

    /// Address of the API for further requests. It may contain a password.
    pub(super) fn url(&self) -> &str {
        &self.url
    }

    /// Parses the body of a successful answer. `what` names the attempted action.
    pub(super) fn parse<T: DeserializeOwned>(&self, what: &str) -> Result<T, CommandError> {
        if !self.status.is_success() {
            return Err(CommandError::of_answer(what, self));
        }

        serde_json::from_slice(&self.body).map_err(|error| {
            let why = format!("gave an answer that can't be read ({error})");
            CommandError::of_foreign_answer(what, self, &why)
        })
    }
}

impl Deref for Answer {
    type Target = Response;

    fn deref(&self) -> &Response {
        &self.response
    }
}

impl CommandError {
    /// Creates the error for a refusal by the API. `what` names the attempted action.
    pub(super) fn of_answer(what: &str, answer: &Answer) -> Self {
        let Ok(ErrorBody { error, more, .. }) = serde_json::from_slice(&answer.body) else {
            return Self::of_foreign_answer(what, answer, &format!("answered {}", answer.status));
        };

        let exit = match error.code {
            ErrorCode::BadRequest => Exit::Usage,
            ErrorCode::NotFound | ErrorCode::Offline => Exit::NotFound,
            ErrorCode::Unavailable => Exit::NoQuorum,
            _ => Exit::Failed,
        };

        let is_about_store = more
            .get("cause")
            .is_some_and(|cause| cause == "message_store");
        let advice = match error.code {
            ErrorCode::Unavailable if is_about_store => {
                "; try again when the message store runs and has room"
            }
            ErrorCode::Unavailable => {
                "; see `switchboard status`, or try again when a majority of the nodes runs"
            }
            ErrorCode::Unauthorized => {
                "; give a key with --key-file FILE, SWITCHBOARD_KEY or --profile NAME (a profile has its key only for its own addresses)"
            }
            ErrorCode::Forbidden => {
                "; give another key with --key-file FILE, SWITCHBOARD_KEY or --profile NAME"
            }
            ErrorCode::Compacted => "; omit --from to start at the current revision",
            _ if error.temporary => "; try again",
            _ => "",
        };

        // A temporary problem concerns one process, so the message names its address.
        let at = if error.temporary {
            format!("{} says: ", answer.api())
        } else {
            String::new()
        };
        let message = print::visible(&error.message);
        Self::new(exit, format!("{what}: {at}{message}{advice}"))
    }

    /// Adds the next step to the error about a user who is offline.
    pub(super) fn with_whereis(mut self) -> Self {
        if self.exit == Exit::NotFound {
            self.message
                .push_str("; `switchboard whereis USER` shows why");
        }
        self
    }

    /// Creates the error for an answer that is not from Switchboard.
    fn of_foreign_answer(what: &str, answer: &Answer, why: &str) -> Self {
        let api = answer.api();
        let message = format!(
            "{what}: {api} {why}: this is no API of Switchboard; give the address of --listen-api with --api"
        );
        Self::new(Exit::Failed, message)
    }
}
