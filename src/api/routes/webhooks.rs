//! Routes for webhooks.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::value::RawValue;
use switchboard_directory::Role;
use switchboard_directory::limits::{
    OFFLINE_AFTER_MS_MAX, TEXT_BYTES_MAX, USER_BYTES_MAX, WEBHOOK_SECRET_BYTES_MAX, is_user,
};
use switchboard_directory::{
    DeadLetter, Directory, FeedPlace, Registered, Revision, Secret, Webhook, WebhookRefused, scope,
};
use switchboard_push::view::{AtRevision, View};
use switchboard_runtime::net::http::{with_headers, without_password, without_secrets};
use switchboard_runtime::secrets::is_sealed;
use switchboard_runtime::signature::{Signer, random_secret};
use switchboard_runtime::{clock, random};
use switchboard_wire::http::{
    Applied, DeadLetterBody, DeadLetters, ErrorCode, WebhookAnswer, WebhookBehind, WebhookBody,
    WebhookFailing, WebhookList, WebhookStatus,
};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use super::admin_changes;
use super::watch::{self, filters::Filters};
use crate::answer::RevisionHeaders;
use crate::audit::AuditTarget;
use crate::extract::read::{Freshness, ReadResult};
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::extract::unknown_names::warn;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::webhook_sender::is_over;
use crate::{Api, Error, marks};

/// Start of the id of a webhook, before its number.
const ID_PREFIX: &str = "w-";

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Control, Reach::All),
        parameters: &[parameter::OF_READS],
        answers: &[Success::json::<WebhookList>(
            200,
            "Webhooks in the order of their registration.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/webhooks", |request, api| {
            list.call(request, api)
        })
        .named("listWebhooks", "List webhooks")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::All).audited("webhook.create"),
        description: "The response has the generated secret, which no other response shows. A taken name is a conflict, \
                      and so is a URL that gets some of the events already, unless both webhooks have a name.",
        body: Some(Content::of::<WebhookBody>(
            r#"{"url":"https://example.com/changes","types":["user.online"]}"#,
        )),
        answers: &[Success::json::<WebhookAnswer>(
            201,
            "Events after `revision` are posted.",
        )],
        failures: &[failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("POST", "/v1/webhooks", |request, api| {
            create.call(request, api)
        })
        .named("createWebhook", "Register a webhook")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::All),
        parameters: &[parameter::WEBHOOK, parameter::OF_READS],
        answers: &[Success::json::<WebhookStatus>(
            200,
            "The webhook with its progress.",
        )],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("GET", "/v1/webhooks/{id}", |request, api| {
            get.call(request, api)
        })
        .named("getWebhook", "Get the status of a webhook")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::All).audited("webhook.remove"),
        parameters: &[parameter::WEBHOOK],
        answers: &[Success::empty(204, "The webhook is removed.")],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("DELETE", "/v1/webhooks/{id}", |request, api| {
            delete.call(request, api)
        })
        .named("deleteWebhook", "Remove a webhook")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::All),
        parameters: &[parameter::WEBHOOK, parameter::OF_READS],
        answers: &[Success::json::<DeadLetters>(
            200,
            "Events that were given up, the newest first.",
        )],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("GET", "/v1/webhooks/{id}/dead", |request, api| {
            dead.call(request, api)
        })
        .named("listDeadLetters", "List the dead letters of a webhook")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("webhook.resume"),
        description: "A restored cluster posts nothing to the webhooks of its backup, nor to those of apps, until this \
                      request.",
        answers: &[Success::empty(204, "No webhook is paused.")],
        failures: &[failure::TIMEOUT],
        ..Route::new("POST", "/v1/webhooks:resume", |request, api| {
            resume.call(request, api)
        })
        .named(
            "resumeWebhooks",
            "Resume the webhooks of a restored cluster",
        )
    },
];

/// `POST /v1/webhooks`
async fn create(
    State(api): State<Api>,
    tenant: Tenant,
    target: AuditTarget,
    request: Request,
) -> Result<Response, Error> {
    let mut body: WebhookBody =
        request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    target.set(without_secrets(&body.url));

    let headers = std::mem::take(&mut body.headers);
    let given = body.secret.take();
    body.url = with_headers(&body.url, &headers)
        .map_err(|why| Error::bad_request(format!("headers: {why}")))?;

    let generated = given.is_none().then(random_secret);
    let secret = given.or_else(|| generated.clone()).unwrap_or_default();
    let webhook = webhook(&tenant, &body, &secret)?;
    let destinations = match tenant.app() {
        Some(_) => api.limits.app_destinations(),
        None => Arc::clone(&api.limits.destinations),
    };
    let checked = destinations.check_url(&body.url).await;
    checked.map_err(|forbidden| Error::bad_request(format!("url: {forbidden}")))?;
    let filters = Filters {
        types: &body.types,
        by_user: body.user.is_some() || body.prefix.is_some(),
        by_topic: false,
    };
    let warnings = filters.warnings();

    let request = match (body.name.as_deref(), body.offline_after_ms) {
        (None, 0) => DirectoryRequest::PutWebhook(webhook),
        (None, offline_after_ms) => DirectoryRequest::PutDelayedWebhook {
            webhook,
            offline_after_ms,
        },
        (Some(name), offline_after_ms) => DirectoryRequest::PutNamedWebhook {
            webhook,
            offline_after_ms,
            name: checked_name(name)?,
        },
    };
    match api.ask(request).await? {
        Answer::WebhookPut(Ok(id)) => {
            let answer = WebhookAnswer {
                id: id_text(id),
                name: body.name,
                url: without_password(&body.url),
                types: body.types,
                user: body.user,
                prefix: body.prefix,
                offline_after_ms: body.offline_after_ms,
                secret: generated,
                revision: id,
                warnings,
            };

            let mut response = RevisionHeaders::revision(id).json(StatusCode::CREATED, &answer);
            for warning in &answer.warnings {
                warn(response.headers_mut(), warning);
            }
            Ok(response)
        }
        Answer::WebhookPut(Err(refused)) => {
            let code = match refused {
                WebhookRefused::TooMany => ErrorCode::Conflict,
                WebhookRefused::NotAlone => ErrorCode::RateLimited,
                WebhookRefused::Invalid => ErrorCode::BadRequest,
            };
            Err(Error::new(code, refused.to_string()).applied(Applied::No))
        }
        Answer::Changed(Err(refused)) => Err(admin_changes::refused(refused)),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}

fn checked_name(text: &str) -> Result<Arc<str>, Error> {
    let digits = text.strip_prefix(ID_PREFIX);
    if digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit())) {
        return Err(Error::bad_request(format!(
            "name: {text:?} has the form of an id; choose another one"
        )));
    }
    request::name("name", text)
}

/// `POST /v1/webhooks:resume`
async fn resume(State(api): State<Api>) -> Result<Response, Error> {
    let revision = admin_changes::commit(&api, DirectoryRequest::ResumeWebhooks).await?;
    admin_changes::until_applied(&api, revision).await;
    Ok(RevisionHeaders::revision(revision).add_to(StatusCode::NO_CONTENT.into_response()))
}

fn webhook(tenant: &Tenant, body: &WebhookBody, secret: &str) -> Result<Webhook, Error> {
    let WebhookBody {
        url,
        types,
        user,
        prefix,
        offline_after_ms,
        ..
    } = body;

    check_url("url", url)?;
    if *offline_after_ms > OFFLINE_AFTER_MS_MAX {
        return Err(Error::bad_request(format!(
            "offline_after_ms: 0 to {OFFLINE_AFTER_MS_MAX}"
        )));
    }

    if !(1..=WEBHOOK_SECRET_BYTES_MAX).contains(&secret.len()) {
        return Err(Error::bad_request(format!(
            "secret: 1 to {WEBHOOK_SECRET_BYTES_MAX} bytes"
        )));
    }
    if is_sealed(secret) {
        return Err(Error::bad_request(
            "secret: it begins like an encrypted one; choose another one",
        ));
    }
    Signer::new(secret).map_err(|error| Error::bad_request(format!("secret: {error}")))?;

    if prefix.as_ref().is_some_and(|prefix| !is_user(prefix)) {
        return Err(Error::bad_request(format!(
            "prefix: 1 to {USER_BYTES_MAX} bytes of text without control characters"
        )));
    }

    let mut wanted: Vec<Arc<str>> = Vec::new();
    for name in types {
        watch::check_type(name)?;
        if !wanted.iter().any(|known| **known == **name) {
            wanted.push(name.as_str().into());
        }
    }

    Ok(Webhook {
        key: random::number(),
        url: url.as_str().into(),
        secret: Secret::new(secret),
        types: wanted,
        user: user.as_deref().map(|user| tenant.user(user)).transpose()?,
        prefix: tenant.prefix(prefix.as_deref())?,
    })
}

/// Refuses a text that is no HTTP URL.
pub(crate) fn check_url(field: &str, url: &str) -> Result<(), Error> {
    let uri: Option<Uri> = url.parse().ok().filter(|_| url.len() <= TEXT_BYTES_MAX);
    let host = |uri: &Uri| uri.host().is_some_and(|host| !host.is_empty());
    match uri.filter(host).as_ref().and_then(Uri::scheme_str) {
        Some("http" | "https") => Ok(()),
        _ => Err(Error::bad_request(format!(
            "{field}: it is no URL such as http://host:port/path, of at most {TEXT_BYTES_MAX} bytes"
        ))),
    }
}

/// Refuses a URL that can only lead where no request may go. Names are checked when requests are
/// sent.
pub(crate) async fn check_destination(api: &Api, field: &str, url: &str) -> Result<(), Error> {
    let checked = api.limits.destinations.check_url(url).await;
    checked.map_err(|forbidden| Error::bad_request(format!("{field}: {forbidden}")))
}

/// `GET /v1/webhooks`
async fn list(
    State(api): State<Api>,
    tenant: Tenant,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let all = |directory: &Directory| {
        let known = directory
            .webhooks()
            .filter(|(_, known)| known.webhook.app() == tenant.app());
        WebhookList {
            webhooks: known
                .map(|(id, known)| status(directory, id, known))
                .collect(),
            paused: directory.has_paused_webhooks(),
            revision: directory.revision(),
        }
    };

    let read = match read_state(&api, &query, &uri, all).await? {
        LocalOrForwarded::Here(found) => found,
        LocalOrForwarded::Elsewhere(answer) => return Ok(answer),
    };
    Ok(read.headers.json(StatusCode::OK, &read.value))
}

/// `GET /v1/webhooks/{id}`
async fn get(
    State(api): State<Api>,
    tenant: Tenant,
    id: Segment,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    match one(&api, &tenant, &id, &query, &uri).await? {
        LocalOrForwarded::Here(read) => Ok(read.headers.json(StatusCode::OK, &read.value.status)),
        LocalOrForwarded::Elsewhere(answer) => Ok(answer),
    }
}

/// `GET /v1/webhooks/{id}/dead`
async fn dead(
    State(api): State<Api>,
    tenant: Tenant,
    id: Segment,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    match one(&api, &tenant, &id, &query, &uri).await? {
        LocalOrForwarded::Here(read) => {
            let registered = read.value.registered;
            let body = DeadLetters {
                letters: registered.letters.iter().rev().map(letter).collect(),
                dead: registered.report.dead,
                revision: read.revision,
            };
            Ok(read.headers.json(StatusCode::OK, &body))
        }
        LocalOrForwarded::Elsewhere(answer) => Ok(answer),
    }
}

/// `DELETE /v1/webhooks/{id}`
async fn delete(
    State(api): State<Api>,
    tenant: Tenant,
    id: Segment,
    uri: Uri,
) -> Result<Response, Error> {
    let number = match id.number(ID_PREFIX) {
        Some(number) if tenant.app().is_none() && api.backend.apps().is_empty() => number,
        // The name and the app of a webhook never change, and no number is used again.
        _ => {
            let found = one(&api, &tenant, &id, &Query::default(), &uri).await;
            match found.map_err(|error| error.applied(Applied::No))? {
                LocalOrForwarded::Here(read) => read.value.id,
                LocalOrForwarded::Elsewhere(answer) if answer.status().is_success() => {
                    forwarded_number(answer).await?
                }
                LocalOrForwarded::Elsewhere(refusal) => return Ok(refusal),
            }
        }
    };

    match api.ask(DirectoryRequest::RemoveWebhook(number)).await? {
        Answer::WebhookRemoved(true, revision) => {
            Ok(RevisionHeaders::revision(revision).add_to(StatusCode::NO_CONTENT.into_response()))
        }
        Answer::WebhookRemoved(false, revision) => Err(missing(&id)
            .applied(Applied::No)
            .with("as_of_revision", revision)),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}

/// Number of the webhook in the answer of a directory node.
async fn forwarded_number(answer: Response) -> Result<Revision, Error> {
    let body = axum::body::to_bytes(answer.into_body(), usize::MAX).await;
    let status = body
        .ok()
        .and_then(|body| serde_json::from_slice::<WebhookStatus>(&body).ok());
    let number = status.and_then(|status| status.id.strip_prefix(ID_PREFIX)?.parse().ok());

    number.ok_or_else(|| {
        Error::new(
            ErrorCode::Unavailable,
            "a directory node broke its answer off",
        )
        .applied(Applied::No)
    })
}

/// Result of a read in this process, or the forwarded answer of a directory node.
pub(crate) enum LocalOrForwarded<T> {
    Here(ReadResult<T>),
    Elsewhere(Response),
}

/// Reads from the complete state, or forwards the request if this process lacks it.
pub(crate) async fn read_state<T>(
    api: &Api,
    query: &Query,
    uri: &Uri,
    find: impl FnOnce(&Directory) -> T,
) -> Result<LocalOrForwarded<T>, Error> {
    let fresh = Freshness::from_query(query, &api.limits)?;
    if !api.holds_state() {
        return api
            .pass_on(uri, &fresh)
            .await
            .map(LocalOrForwarded::Elsewhere);
    }

    let look = |_: &dyn View| {
        let directory = api.state();
        AtRevision {
            value: find(&directory),
            revision: directory.revision(),
        }
    };
    fresh
        .read(api.backend.view(), look)
        .await
        .map(LocalOrForwarded::Here)
}

/// Webhook with its number and its status.
struct FoundWebhook {
    id: Revision,
    registered: Arc<Registered>,
    status: WebhookStatus,
}

async fn one(
    api: &Api,
    tenant: &Tenant,
    id: &Segment,
    query: &Query,
    uri: &Uri,
) -> Result<LocalOrForwarded<FoundWebhook>, Error> {
    let known = |directory: &Directory| {
        let named = || directory.webhook_named(tenant.app(), id.text());
        let number = id.number(ID_PREFIX).or_else(named)?;
        let known = directory
            .webhook(number)
            .filter(|known| known.webhook.app() == tenant.app())?;
        Some(FoundWebhook {
            id: number,
            registered: Arc::clone(known),
            status: status(directory, number, known),
        })
    };

    match read_state(api, query, uri, known).await? {
        LocalOrForwarded::Here(read) => {
            let Some(value) = read.value else {
                return Err(missing(id).with("as_of_revision", read.revision));
            };
            Ok(LocalOrForwarded::Here(ReadResult {
                value,
                revision: read.revision,
                headers: read.headers,
            }))
        }
        LocalOrForwarded::Elsewhere(answer) => Ok(LocalOrForwarded::Elsewhere(answer)),
    }
}

fn missing(id: &Segment) -> Error {
    Error::new(
        ErrorCode::NotFound,
        format!("there is no webhook {}; see /v1/webhooks", id.text()),
    )
}

fn id_text(id: Revision) -> String {
    format!("{ID_PREFIX}{id}")
}

fn status(directory: &Directory, id: Revision, known: &Registered) -> WebhookStatus {
    let Registered {
        webhook,
        report,
        letters: _,
    } = known;
    let text = |text: &Arc<str>| text.to_string();
    let bare = |name: &Arc<str>| scope::bare(name).to_owned();
    let behind = report.behind.iter().map(|(user, place)| WebhookBehind {
        user: user.as_ref().map(bare),
        mark: mark(*place),
    });
    let failing = report.failing.as_ref().map(|failing| WebhookFailing {
        since: clock::rfc3339(failing.since_ms),
        error: text(&failing.error),
    });

    WebhookStatus {
        id: id_text(id),
        name: directory.webhook_name(id).map(text),
        url: without_password(&webhook.url),
        types: webhook.types.iter().map(text).collect(),
        user: webhook.user.as_ref().map(bare),
        prefix: webhook
            .prefix
            .as_ref()
            .map(bare)
            .filter(|prefix| !prefix.is_empty()),
        offline_after_ms: directory.offline_after_ms(id),
        signed: !webhook.secret.reveal().is_empty(),
        delivered: report.delivered,
        dead: report.dead,
        mark: mark(report.next),
        behind: behind.collect(),
        failing,
        ended: is_over(report),
        paused: directory.is_webhook_paused(id),
    }
}

/// Mark before a position in the feed, in the format of watches.
fn mark(place: FeedPlace) -> String {
    marks::text(place.mark())
}

fn letter(letter: &DeadLetter) -> DeadLetterBody {
    let event = RawValue::from_string(letter.event.to_string())
        .unwrap_or_else(|_| RawValue::NULL.to_owned());
    DeadLetterBody {
        event,
        at: clock::rfc3339(letter.at_ms),
        attempts: letter.attempts,
        error: letter.error.to_string(),
    }
}
