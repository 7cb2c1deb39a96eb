//! Rights of a caller, for programs that show only what their key allows.

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use schemars::JsonSchema;
use serde::Serialize;
use switchboard_wire::http::{InApp, KeyDetails};

use super::keys;
use crate::middleware::access::credentials;
use crate::route::{Route, Success, failure};
use crate::rule::{Access, Rule};
use crate::{Api, Error, KeyPolicy, answer};

/// Rights of a caller.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Rights {
    keys: KeyUse,
    /// Key of the request, if there is one and keys are not ignored.
    key: Option<InApp<KeyDetails>>,
    /// Unique id of the cluster, if the process knows it and the caller lacks no key.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
}

/// Use of keys in the answering process.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum KeyUse {
    Required,
    Accepted,
    Ignored,
}

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_process(Access::Open),
    answers: &[Success::json::<Rights>(
        200,
        "Use of keys in this process, and the key of the request.",
    )],
    failures: &[failure::UNAUTHORIZED],
    ..Route::new("GET", "/v1/access", |request, api| {
        rights.call(request, api)
    })
    .named("getAccess", "Describe the rights of the caller")
}];

/// `GET /v1/access`: whether this process needs keys, and the key of the request. The route is
/// open, so that a caller without a key learns that it needs one.
async fn rights(State(api): State<Api>, headers: HeaderMap) -> Result<Response, Error> {
    let policy = api.limits.access.keys;
    let find = || {
        credentials::key_of(&headers).and_then(|text| credentials::find(&*api.backend, text, true))
    };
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
    let key = key.map(|key| keys::details(&key));
    let is_admitted = key.is_some() || !matches!(policy, KeyPolicy::Required);
    let rights = Rights {
        keys,
        key,
        cluster_id: api.backend.info().cluster_id.filter(|_| is_admitted),
    };
    Ok(answer::json(StatusCode::OK, &rights))
}
