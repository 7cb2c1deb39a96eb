//! Rights of a caller, for programs that show only what their key allows.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use schemars::JsonSchema;
use serde::Serialize;
use switchboard_wire::http::{InApp, KeyDetails};

use super::{KeyPolicy, credentials};
use crate::routes::keys;
use crate::{Api, Error, answer};

/// Rights of a caller.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Rights {
    keys: KeyUse,
    /// Key of the request, if there is one and keys are not ignored.
    key: Option<InApp<KeyDetails>>,
}

/// Use of keys in the answering process.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum KeyUse {
    Required,
    Accepted,
    Ignored,
}

/// `GET /v1/access`: whether this process needs keys, and the key of the request. The route is
/// open, so that a caller without a key learns that it needs one.
pub(crate) async fn rights(State(api): State<Api>, headers: HeaderMap) -> Result<Response, Error> {
    let policy = api.limits.access.keys;
    let find = || credentials::key_of(&headers).and_then(|text| credentials::find(&*api.backend, text, true));
    let key = match policy {
        KeyPolicy::Ignored => None,
        KeyPolicy::Accepted => find().ok(),
        KeyPolicy::Required if credentials::has_key(&headers) => Some(find()?),
        KeyPolicy::Required => None,
    };
    let keys = match policy {
        KeyPolicy::Ignored => KeyUse::Ignored,
        KeyPolicy::Accepted => KeyUse::Accepted,
        KeyPolicy::Required => KeyUse::Required,
    };
    Ok(answer::json(StatusCode::OK, &Rights { keys, key: key.map(|key| keys::details(&key)) }))
}
