//! Routes for the process itself, and for the state of the group.

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Serialize;
use switchboard_deadline::Deadline;
use switchboard_directory::Role;
use switchboard_wire::http::Info;
use switchboard_wire::http::{Cluster, ErrorCode};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use super::relay::relay;
use crate::answer::{self, RevisionHeaders};
use crate::extract::request::Query;
use crate::route::{Route, Success, failure, parameter};
use crate::rule::{Access, Reach, Rule, Tenancy};
use crate::{Api, Error, telemetry};

/// Answer to `GET /livez`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Live {
    /// Always `true`.
    live: bool,
}

/// Answer to `GET /readyz`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Ready {
    /// Always `true`; a process that is not ready answers with an error.
    ready: bool,
    /// Warning for operators, such as a disk that is nearly full.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

pub(crate) const OF_CLUSTER: &[Route] = &[Route {
    rule: Rule {
        reach: Reach::Nothing,
        ..Rule::of_cluster(Role::Read)
    }
    .for_recovery(),
    parameters: &[parameter::OF_NODE],
    answers: &[Success::json::<Cluster>(
        200,
        "Directory nodes as the answering process sees them.",
    )],
    failures: &[failure::TIMEOUT],
    ..Route::new("GET", "/v1/cluster", |request, api| {
        cluster.call(request, api)
    })
    .named("getCluster", "List the directory nodes")
}];

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_process(Access::Health).for_recovery(),
        answers: &[Success::json::<Live>(200, "The process answers.")],
        ..Route::new("GET", "/livez", |request, api| livez.call(request, api))
            .named("isLive", "Check whether the process answers")
    },
    Route {
        rule: Rule::of_process(Access::Health).for_recovery(),
        answers: &[Success::json::<Ready>(
            200,
            "The process can serve requests.",
        )],
        failures: &[failure::UNAVAILABLE],
        ..Route::new("GET", "/readyz", |request, api| readyz.call(request, api))
            .named("isReady", "Check whether the process can serve requests")
    },
    Route {
        rule: Rule {
            reach: Reach::All,
            tenancy: Tenancy::Cluster,
            ..Rule::of_process(Access::Metrics)
        }
        .for_recovery(),
        answers: &[Success::of(
            &["text/plain"],
            "Metrics in the text format of Prometheus.",
        )],
        ..Route::new("GET", "/metrics", |request, api| metrics.call(request, api))
            .named("getMetrics", "Get metrics")
    },
    Route {
        rule: Rule::of_process(Access::Role(Role::Read)).for_recovery(),
        answers: &[Success::json::<Info>(
            200,
            "Role, name and version of the process.",
        )],
        ..Route::new("GET", "/v1/info", |request, api| info.call(request, api))
            .named("getInfo", "Describe the process")
    },
];

/// `GET /livez`: whether the process answers.
async fn livez() -> Response {
    answer::json(StatusCode::OK, &Live { live: true })
}

/// `GET /readyz`: whether the process is ready for traffic.
async fn readyz(State(api): State<Api>) -> Result<Response, Error> {
    if let Err(why) = api.backend.ready() {
        return Err(Error::new(ErrorCode::Unavailable, why));
    }

    let ready = Ready {
        ready: true,
        warning: api.node().ok().and_then(crate::NodeRole::warning),
    };
    Ok(answer::json(StatusCode::OK, &ready))
}

/// `GET /metrics`
async fn metrics(State(api): State<Api>) -> Response {
    crate::app_metrics::follow(&api.process, &api.backend.apps());
    let text = telemetry::render(&api.process);

    let content_type = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, content_type)], text).into_response()
}

/// `GET /v1/info`
async fn info(State(api): State<Api>) -> Response {
    RevisionHeaders::revision(api.backend.view().revision())
        .json(StatusCode::OK, &api.backend.info())
}

/// `GET /v1/cluster`
async fn cluster(State(api): State<Api>, query: Query, uri: Uri) -> Result<Response, Error> {
    if let Some(relayed) = relay(&api, &query, &uri).await? {
        return Ok(relayed);
    }

    let (group, loading) = tokio::join!(cluster_of(&api), loading_members(&api));
    let report = Cluster { loading, ..group? };
    Ok(RevisionHeaders::revision(report.applied).json(StatusCode::OK, &report))
}

/// Members that are known to load their state.
async fn loading_members(api: &Api) -> Vec<u64> {
    let asked = api.backend.ask(DirectoryRequest::Loading);
    match Deadline::after(api.limits.read_timeout).limit(asked).await {
        Ok(Ok(Answer::Loading(members))) => members,
        _ => Vec::new(),
    }
}

/// Directory nodes as this process sees them.
pub(crate) async fn cluster_of(api: &Api) -> Result<Cluster, Error> {
    match Deadline::after(api.limits.read_timeout)
        .limit(api.backend.ask(DirectoryRequest::Cluster))
        .await
    {
        Ok(Ok(Answer::Cluster(cluster))) => Ok(cluster.into()),
        Ok(Ok(other)) => Err(crate::unexpected(&other)),
        Ok(Err(failure)) => Err(Error::of_read(&failure)),
        Err(_) => Err(Error::new(
            ErrorCode::Timeout,
            "no directory node answered in time",
        )),
    }
}
