//! Routes that manage apps.

pub(crate) mod deliveries;
pub(crate) mod fields;
pub(crate) mod fixed;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use switchboard_directory::Role;
use switchboard_directory::{App, Apps, Revision};
use switchboard_push::view::{AtRevision, View};
use switchboard_runtime::clock;
use switchboard_wire::http::{AppBody, AppDetails, AppList, Applied, ErrorCode, RotateBody};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use super::{admin_changes, webhooks};
use crate::answer::RevisionHeaders;
use crate::audit::AuditTarget;
use crate::extract::read::{Freshness, ReadResult};
use crate::extract::request::{self, Query, Segment};
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::Rule;
use crate::{Api, Error};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_cluster(Role::Admin),
        parameters: &[parameter::OF_READS],
        answers: &[Success::json::<AppList>(
            200,
            "Apps without their secrets, ordered by ID.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/apps", |request, api| list.call(request, api))
            .named("listApps", "List apps")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("app.create"),
        description: "The response has the secret of the app, which no later response shows.",
        body: Some(Content::of::<AppBody>(r#"{"id":"4711","client_events":true}"#).optional()),
        answers: &[Success::json::<AppDetails>(201, "The new app.")],
        failures: &[failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("POST", "/v1/apps", |request, api| create.call(request, api))
            .named("createApp", "Create an app")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin),
        parameters: &[parameter::APP_ID, parameter::OF_READS],
        answers: &[Success::json::<AppDetails>(
            200,
            "The app without its secret.",
        )],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("GET", "/v1/apps/{id}", |request, api| {
            get.call(request, api)
        })
        .named("getApp", "Show an app")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("app.update"),
        parameters: &[parameter::APP_ID],
        description: "Changes the fields in the body, except for the ID and the secret.",
        body: Some(Content::of::<AppBody>(r#"{"connections_max":5000}"#)),
        answers: &[Success::json::<AppDetails>(
            200,
            "The changed app without its secret.",
        )],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("PATCH", "/v1/apps/{id}", |request, api| {
            update.call(request, api)
        })
        .named("updateApp", "Change an app")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("app.remove"),
        parameters: &[parameter::APP_ID],
        description: "Closes the clients of the app, and removes its keys and webhooks.",
        answers: &[Success::empty(204, "The app is removed.")],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("DELETE", "/v1/apps/{id}", |request, api| {
            remove.call(request, api)
        })
        .named("removeApp", "Remove an app")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("app.rotate"),
        parameters: &[parameter::APP_ID],
        body: Some(Content::of::<RotateBody>(r#"{"grace_ms":600000}"#).optional()),
        answers: &[Success::json::<AppDetails>(
            200,
            "The app with its new secret.",
        )],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("POST", "/v1/apps/{id}/rotate", |request, api| {
            rotate.call(request, api)
        })
        .named("rotateAppSecret", "Replace the secret of an app")
    },
];

/// `POST /v1/apps`
async fn create(
    State(api): State<Api>,
    target: AuditTarget,
    request: Request,
) -> Result<Response, Error> {
    let body: AppBody = request::json_or_default(request, &api.limits).await?;
    let app = fields::created(&body, clock::wall_ms())?;
    target.set(&*app.id);
    check_destinations(&api, &body).await?;

    let stored = store(&api, app).await?;
    Ok(answer(StatusCode::CREATED, &with_secret(&stored)))
}

/// `GET /v1/apps`: every process has all apps.
async fn list(State(api): State<Api>, query: Query) -> Result<Response, Error> {
    let apps = read(&api, &query).await?;
    let list = AppList {
        apps: apps.value.iter().map(|app| fields::details(app)).collect(),
        revision: apps.revision,
    };
    Ok(apps.headers.json(StatusCode::OK, &list))
}

/// `GET /v1/apps/{id}`
async fn get(State(api): State<Api>, id: Segment, query: Query) -> Result<Response, Error> {
    let apps = read(&api, &query).await?;
    let Some(app) = apps.value.get(id.text()) else {
        return Err(missing(&id, apps.revision));
    };
    Ok(apps.headers.json(StatusCode::OK, &fields::details(app)))
}

/// `PATCH /v1/apps/{id}`
async fn update(State(api): State<Api>, id: Segment, request: Request) -> Result<Response, Error> {
    let body: AppBody = request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    let app = fields::updated(changeable(&api, &id).await?, &body)?;
    check_destinations(&api, &body).await?;

    let stored = store(&api, app).await?;
    Ok(answer(StatusCode::OK, &fields::details(&stored)))
}

/// `POST /v1/apps/{id}/rotate`
async fn rotate(State(api): State<Api>, id: Segment, request: Request) -> Result<Response, Error> {
    let body: RotateBody = request::json_or_default(request, &api.limits).await?;
    let app = fields::rotated(changeable(&api, &id).await?, &body, clock::wall_ms())?;

    let stored = store(&api, app).await?;
    Ok(answer(StatusCode::OK, &with_secret(&stored)))
}

/// `DELETE /v1/apps/{id}`
async fn remove(State(api): State<Api>, id: Segment) -> Result<Response, Error> {
    let app = changeable(&api, &id).await?;
    let revision = commit(&api, DirectoryRequest::RemoveApp(app.id)).await?;
    Ok(RevisionHeaders::revision(revision).add_to(StatusCode::NO_CONTENT.into_response()))
}

async fn read(api: &Api, query: &Query) -> Result<ReadResult<Apps>, Error> {
    let apps = |view: &dyn View| AtRevision {
        revision: view.revision(),
        value: api.backend.apps(),
    };
    Freshness::from_query(query, &api.limits)?
        .read(api.backend.view(), apps)
        .await
}

/// Current version of an app that no file defines.
async fn changeable(api: &Api, id: &Segment) -> Result<App, Error> {
    let not_applied = |error: Error| error.applied(Applied::No);

    let apps = read(api, &Query::default()).await.map_err(not_applied)?;
    let Some(app) = apps.value.get(id.text()) else {
        return Err(not_applied(missing(id, apps.revision)));
    };

    if app.is_fixed {
        let why = format!(
            "the app {} is fixed: change it in the --apps-file of the directory nodes",
            app.id
        );
        return Err(not_applied(Error::new(ErrorCode::Conflict, why)));
    }
    Ok(App::clone(app))
}

fn missing(id: &Segment, revision: Revision) -> Error {
    let why = format!("there is no app {}; see /v1/apps", id.text());
    Error::new(ErrorCode::NotFound, why).with("as_of_revision", revision)
}

async fn check_destinations(api: &Api, body: &AppBody) -> Result<(), Error> {
    for (index, webhook) in body.webhooks.iter().flatten().enumerate() {
        webhooks::check_destination(api, &format!("webhooks[{index}].url"), &webhook.url).await?;
    }
    Ok(())
}

async fn store(api: &Api, app: App) -> Result<App, Error> {
    let version = commit(api, DirectoryRequest::PutApp(Arc::new(app.clone()))).await?;
    Ok(App { version, ..app })
}

async fn commit(api: &Api, request: DirectoryRequest) -> Result<Revision, Error> {
    match api.ask(request).await? {
        Answer::Changed(Ok(revision)) => {
            admin_changes::until_applied(api, revision).await;
            Ok(revision)
        }
        Answer::Changed(Err(refused)) => Err(admin_changes::refused(refused)),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}

fn with_secret(app: &App) -> AppDetails {
    AppDetails {
        secret: Some(app.secret.reveal().to_owned()),
        ..fields::details(app)
    }
}

fn answer(status: StatusCode, app: &AppDetails) -> Response {
    RevisionHeaders::revision(app.revision).json(status, app)
}
