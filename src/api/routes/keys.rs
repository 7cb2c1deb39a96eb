//! Routes for the keys of services.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use switchboard_directory::limits::{KEY_PATTERNS_MAX, USER_BYTES_MAX, is_user};
use switchboard_directory::{ApiKey, KeyHash, Role, scope};
use switchboard_push::view::{AtRevision, View};
use switchboard_runtime::{clock, random};
use switchboard_wire::http::{Applied, ErrorCode, InApp, KeyBody, KeyCreated, KeyDetails, KeyList};
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused};
use switchboard_wire::request::DirectoryRequest;

use super::admin_changes;
use crate::answer::RevisionHeaders;
use crate::audit::AuditTarget;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::Rule;
use crate::{Api, Error};

/// Start of the text of every key, so that people and secret scanners recognise one.
const PREFIX: &str = "swk_";

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_all_apps(Role::Admin),
        parameters: &[parameter::OF_READS],
        answers: &[Success::json::<KeyList<InApp<KeyDetails>>>(
            200,
            "Keys without their texts, ordered by name.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/keys", |request, api| list.call(request, api))
            .named("listKeys", "List keys")
    },
    Route {
        rule: Rule::of_all_apps(Role::Admin).audited("key.create"),
        description: "The response has the text of the key, which no other response shows.",
        body: Some(Content::of::<InApp<KeyBody>>(
            r#"{"name":"chat","roles":["push","read"],"ttl":"90d"}"#,
        )),
        answers: &[Success::json::<InApp<KeyCreated>>(201, "The new key.")],
        failures: &[failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("POST", "/v1/keys", |request, api| create.call(request, api))
            .named("createKey", "Create a key")
    },
    Route {
        // A key can revoke itself, and does nothing after that.
        rule: Rule::of_all_apps(Role::Admin)
            .checking_validity()
            .audited("key.revoke"),
        parameters: &[parameter::KEY],
        answers: &[Success::empty(204, "The key is revoked.")],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("DELETE", "/v1/keys/{name}", |request, api| {
            revoke.call(request, api)
        })
        .named("revokeKey", "Revoke a key")
    },
];

/// `POST /v1/keys`: creates a key. Only this answer contains its text.
async fn create(
    State(api): State<Api>,
    tenant: Tenant,
    target: AuditTarget,
    request: Request,
) -> Result<Response, Error> {
    let InApp { app, value: body } = request::json_in_app::<KeyBody>(request, &api.limits).await?;
    target.set(body.name.as_str());
    let tenant = owner(app.as_deref(), tenant)?;
    target.set_app(&tenant);

    let text = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random::secret()));
    let key = key(&body, KeyHash::of(&text), clock::wall_ms())?;
    tenant.find(&api).await?;
    let key = ApiKey {
        name: tenant.stored(&key.name),
        ..key
    };
    let details = details(&key).value;

    match api.ask(DirectoryRequest::PutKey(key)).await? {
        Answer::Changed(Ok(revision)) => {
            admin_changes::until_applied(&api, revision).await;
            let created = KeyCreated {
                key: text,
                details,
                revision,
            };
            let answer = InApp::new(tenant.app(), created);
            Ok(RevisionHeaders::revision(revision).json(StatusCode::CREATED, &answer))
        }
        Answer::Changed(Err(refused)) => Err(admin_changes::refused(refused)),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}

/// App of a new key: the one in the body, or the one that the request selects.
fn owner(in_body: Option<&str>, selected: Tenant) -> Result<Tenant, Error> {
    match in_body.map(Tenant::named).transpose()? {
        Some(named) if selected.is_named() && named != selected => Err(Error::bad_request(
            "app: the request selects another app than its body",
        )),
        named => Ok(named.unwrap_or(selected)),
    }
}

fn key(body: &KeyBody, hash: KeyHash, now_ms: u64) -> Result<ApiKey, Error> {
    let name = request::name("name", &body.name)?;

    let mut roles = body
        .roles
        .iter()
        .enumerate()
        .map(role)
        .collect::<Result<Vec<_>, _>>()?;
    roles.sort_unstable();
    roles.dedup();
    if roles.is_empty() {
        return Err(Error::bad_request(format!(
            "roles: name at least one of {}",
            all_roles()
        )));
    }

    let [users, topics] = reach(body)?;

    Ok(ApiKey {
        name,
        hash,
        roles,
        users,
        topics,
        rate_per_s: body.rate_per_second,
        until_ms: end(body, now_ms)?,
        created_ms: now_ms,
    })
}

/// Stored patterns of the users and of the topics of a key.
fn reach(body: &KeyBody) -> Result<[Vec<Arc<str>>; 2], Error> {
    let named_users = body.users.as_deref().unwrap_or_default();
    let named_topics = body.topics.as_deref().unwrap_or_default();
    if !named_users.is_empty() || !named_topics.is_empty() {
        let users = ApiKey::stored_patterns(patterns("users", named_users)?);
        let topics = ApiKey::stored_patterns(patterns("topics", named_topics)?);
        return Ok([users, topics]);
    }

    // Lists show a key without limits with two empty lists. One alone is meant as a limit.
    let list = match (&body.users, &body.topics) {
        (Some(_), None) => "users",
        (None, Some(_)) => "topics",
        _ => return Ok([Vec::new(), Vec::new()]),
    };
    Err(Error::bad_request(format!(
        "{list}: the list is empty; name a pattern, or leave the field out for a key without limits"
    )))
}

fn role((index, text): (usize, &String)) -> Result<Role, Error> {
    let refused = |_| {
        Error::bad_request(format!(
            "roles[{index}]: {text:?} is none of {}",
            all_roles()
        ))
    };
    text.parse().map_err(refused)
}

fn all_roles() -> String {
    Role::ALL.map(|role| role.to_string()).join(", ")
}

pub(super) fn patterns(list: &str, texts: &[String]) -> Result<Vec<Arc<str>>, Error> {
    if texts.len() > KEY_PATTERNS_MAX {
        return Err(Error::bad_request(format!(
            "{list}: {} patterns; at most {KEY_PATTERNS_MAX}",
            texts.len()
        )));
    }

    let pattern = |(index, text): (usize, &String)| {
        if !is_user(text) {
            return Err(Error::bad_request(format!(
                "{list}[{index}]: {text:?} is no pattern of 1 to {USER_BYTES_MAX} bytes without control characters"
            )));
        }
        Ok(text.as_str().into())
    };
    texts.iter().enumerate().map(pattern).collect()
}

/// End of the key, from a time or a duration.
fn end(body: &KeyBody, now_ms: u64) -> Result<Option<u64>, Error> {
    match (&body.expires, &body.ttl) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(Error::bad_request(
            "expires, ttl: only one of them is allowed",
        )),
        (Some(text), None) => {
            let refused = |why: &str| Error::bad_request(format!("expires: {text:?} {why}"));
            let ms = clock::wall_ms_of(text)
                .ok_or_else(|| refused("is not a time such as 2030-01-31T12:00:00Z"))?;
            if ms > now_ms {
                Ok(Some(ms))
            } else {
                Err(refused("is past"))
            }
        }
        (None, Some(text)) => {
            let ttl = humantime::parse_duration(text.trim())
                .ok()
                .filter(|ttl| *ttl >= Duration::from_millis(1));
            let Some(ttl) = ttl else {
                let why =
                    format!("ttl: {text:?} is not a duration with a unit, such as 12h or 90d");
                return Err(Error::bad_request(why));
            };
            Ok(Some(now_ms.saturating_add(clock::millis(ttl))))
        }
    }
}

pub(crate) fn details(key: &ApiKey) -> InApp<KeyDetails> {
    let (app, name) = scope::split(&key.name);
    let [users, topics] = key.full_patterns();
    let details = KeyDetails {
        name: name.to_owned(),
        roles: key.roles.iter().map(ToString::to_string).collect(),
        users,
        topics,
        rate_per_second: key.rate_per_s,
        expires: key.until_ms.map(clock::rfc3339),
        created: clock::rfc3339(key.created_ms),
    };
    InApp::new(app, details)
}

/// `GET /v1/keys`: every process has all keys.
async fn list(State(api): State<Api>, tenant: Tenant, query: Query) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let now = |view: &dyn View| AtRevision {
        value: (),
        revision: view.revision(),
    };
    let read = fresh.read(api.backend.view(), now).await?;
    let keys = api
        .backend
        .keys()
        .map_err(|why| Error::new(ErrorCode::Unavailable, why))?;

    let keys = keys
        .iter()
        .filter(|key| !tenant.is_named() || tenant.owns(&key.name))
        .map(|key| details(key))
        .collect();
    let list = KeyList {
        keys,
        revision: read.revision,
    };
    Ok(read.headers.json(StatusCode::OK, &list))
}

/// `DELETE /v1/keys/{name}`
async fn revoke(State(api): State<Api>, tenant: Tenant, name: Segment) -> Result<Response, Error> {
    let name = request::name("name", name.text())?;
    let remove = DirectoryRequest::RemoveKey {
        name: tenant.stored(&name),
    };

    match api.ask(remove).await? {
        Answer::Changed(Err(ChangeRefused {
            kind: ChangeRefusal::NoMember,
            ..
        })) => Err(
            Error::new(ErrorCode::NotFound, format!("there is no key {name}")).applied(Applied::No),
        ),
        Answer::Changed(Ok(revision)) => {
            admin_changes::until_applied(&api, revision).await;
            Ok(RevisionHeaders::revision(revision).add_to(StatusCode::NO_CONTENT.into_response()))
        }
        Answer::Changed(Err(refused)) => Err(admin_changes::refused(refused)),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_700_000_000_000;

    fn body() -> KeyBody {
        KeyBody {
            name: "ci".into(),
            roles: vec!["push".into(), "read".into(), "push".into()],
            ..KeyBody::default()
        }
    }

    #[test]
    fn a_key_has_its_roles_in_order_and_an_end() {
        let made = |body: &KeyBody| key(body, KeyHash::of("k"), NOW_MS).unwrap();
        assert_eq!(
            (made(&body()).roles, made(&body()).until_ms),
            (vec![Role::Read, Role::Push], None)
        );
        let lasting = KeyBody {
            ttl: Some("1h 30m".into()),
            ..body()
        };
        assert_eq!(made(&lasting).until_ms, Some(NOW_MS + 5_400_000));
        let ending = KeyBody {
            expires: Some("2030-01-31".into()),
            ..body()
        };
        assert_eq!(
            details(&made(&ending)).value.expires.as_deref(),
            Some("2030-01-31T00:00:00.000Z")
        );
    }

    #[test]
    fn an_invalid_field_is_named() {
        let texts = |text: &str| vec![text.to_owned()];
        for (body, word) in [
            (
                KeyBody {
                    name: String::new(),
                    ..body()
                },
                "name: ",
            ),
            (
                KeyBody {
                    roles: Vec::new(),
                    ..body()
                },
                "roles: ",
            ),
            (
                KeyBody {
                    roles: texts("root"),
                    ..body()
                },
                "roles[0]: \"root\"",
            ),
            (
                KeyBody {
                    users: Some(texts("")),
                    ..body()
                },
                "users[0]: ",
            ),
            (
                KeyBody {
                    topics: Some(texts("a\nb")),
                    ..body()
                },
                "topics[0]: ",
            ),
            (
                KeyBody {
                    users: Some(vec!["a".into(); 33]),
                    ..body()
                },
                "users: 33",
            ),
            (
                KeyBody {
                    expires: Some("soon".into()),
                    ..body()
                },
                "expires: ",
            ),
            (
                KeyBody {
                    expires: Some("2001-01-01".into()),
                    ..body()
                },
                "is past",
            ),
            (
                KeyBody {
                    ttl: Some("90".into()),
                    ..body()
                },
                "ttl: ",
            ),
            (
                KeyBody {
                    ttl: Some("0s".into()),
                    ..body()
                },
                "ttl: ",
            ),
            (
                KeyBody {
                    ttl: Some("1h".into()),
                    expires: Some("2030-01-31".into()),
                    ..body()
                },
                "expires, ttl",
            ),
        ] {
            let refused = key(&body, KeyHash::of("k"), NOW_MS)
                .unwrap_err()
                .into_body()
                .error
                .message;
            assert!(refused.contains(word), "{refused}");
        }
    }
}
