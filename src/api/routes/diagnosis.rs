//! Routes for the diagnosis of the cluster and of a user.
//!
//! A diagnosis reads other routes of this process with the key of its caller. So it shows nothing
//! that the caller could not read there. Concurrent callers with one key share a survey.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_directory::{ConnectionId, Role};
use switchboard_wire::http::{APP_HEADER, ErrorCode, LastEnd};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::{
    bans, gateways, message_rules, process, processes, push_stats, servers, user_topics, users,
    webhooks,
};
use crate::context::Credentials;
use crate::diagnosis::{Diagnosis, Facts, ReadError, Source, UserDiagnosis, UserFacts};
use crate::extract::caller::Caller;
use crate::extract::request::{RequestId, Segment};
use crate::middleware::access::credentials::X_API_KEY;
use crate::middleware::access::{self, TrustedProcess};
use crate::route::{Route, RouteTable, Success, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error, answer};

/// Longest wait for the close code of a connection. The diagnosis is right without it.
const CLOSE_CODE_WITHIN: Duration = Duration::from_millis(500);

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule {
        reach: Reach::Nothing,
        ..Rule::of_all_apps(Role::Read)
    }
    .for_recovery(),
    answers: &[Success::json::<Diagnosis>(
        200,
        "Current problems, the worst first. The route needs no majority.",
    )],
    ..Route::new("GET", "/v1/diagnosis", |request, api| {
        of_cluster.call(request, api)
    })
    .named("getDiagnosis", "Diagnose the cluster")
}];

pub(crate) const OF_USERS: &[Route] = &[Route {
    rule: Rule::of_app(Role::Read, Reach::User),
    parameters: &[parameter::USER],
    answers: &[Success::json::<UserDiagnosis>(
        200,
        "Facts about the way of a push to the user, and the next step.",
    )],
    ..Route::new("GET", "/v1/users/{user}/diagnosis", |request, api| {
        of_user.call(request, api)
    })
    .named("getUserDiagnosis", "Find out why a user gets no pushes")
}];

/// Routes that a diagnosis reads.
static SOURCES: LazyLock<RouteTable> = LazyLock::new(|| {
    let lists = [
        bans::ROUTES,
        gateways::ROUTES,
        message_rules::ROUTES,
        process::OF_CLUSTER,
        processes::ROUTES,
        push_stats::ROUTES,
        servers::ROUTES,
        user_topics::ROUTES,
        users::ROUTES,
        webhooks::ROUTES,
    ];
    RouteTable::new(&lists.into_iter().flatten().collect::<Vec<_>>())
});

/// `GET /v1/diagnosis`
async fn of_cluster(State(api): State<Api>, caller: Caller, request: Request) -> Response {
    let source = OwnRoutes::new(&api, &caller, request);
    let facts = source.survey().await;
    answer::json(StatusCode::OK, &Diagnosis::of(&facts))
}

/// `GET /v1/users/{user}/diagnosis`
async fn of_user(
    State(api): State<Api>,
    caller: Caller,
    user: Segment,
    request: Request,
) -> Result<Response, Error> {
    caller.tenant.user(user.text())?;
    let source = OwnRoutes::new(&api, &caller, request);

    let read = UserFacts::read(&source, user.text(), source.survey()).await;
    let facts = read.map_err(|error| Error::new(ErrorCode::Unavailable, error.message))?;
    let close_code = match facts.unexplained_end() {
        Some(end) => close_code(&api, end).await,
        None => None,
    };
    Ok(answer::json(StatusCode::OK, &facts.diagnose(close_code)))
}

/// Code with which a connection was closed. Only its gateway knows it.
async fn close_code(api: &Api, end: &LastEnd) -> Option<u16> {
    let id: ConnectionId = end.connection.parse().ok()?;
    let session = api.backend.view().session(id.epoch).value?;
    session.addresses.peer.as_ref()?;

    let ask = GatewayAsk::CloseCode(id.serial);
    let asked = api
        .backend
        .ask_gateway(id.epoch, &session, ask, CLOSE_CODE_WITHIN);
    match asked.await? {
        GatewayAnswer::CloseCode(code) => code,
        _ => None,
    }
}

/// Routes of this process, as one caller may read them.
#[derive(Clone)]
struct OwnRoutes {
    api: Api,
    credentials: Credentials,
}

impl OwnRoutes {
    fn new(api: &Api, caller: &Caller, request: Request) -> Self {
        let (parts, _) = request.into_parts();
        let mut headers = Vec::new();
        for name in [header::AUTHORIZATION, X_API_KEY] {
            for value in parts.headers.get_all(&name) {
                headers.push((name.clone(), value.clone()));
            }
        }

        if caller.tenant.is_named() {
            let app = caller.tenant.app().unwrap_or(DEFAULT_APP);
            let app = HeaderValue::from_str(app).expect("the id of an app is visible ASCII");
            headers.push((HeaderName::from_static(APP_HEADER), app));
        }

        let is_trusted = parts.extensions.get::<TrustedProcess>().is_some();
        Self {
            api: api.clone(),
            credentials: Credentials {
                headers,
                is_trusted,
            },
        }
    }

    async fn survey(&self) -> Arc<Facts> {
        let source = self.clone();
        let read = async move { Arc::new(Facts::read(&source).await) };
        let surveys = &self.api.surveys.of_cluster;
        surveys.read(self.credentials.clone(), read).await
    }

    async fn answer(&self, path: &str) -> Result<Bytes, ReadError> {
        let request = Request::get(path).body(Body::empty());
        let mut request = request.map_err(ReadError::unanswered)?;
        let headers = self.credentials.headers.iter().cloned();
        request.headers_mut().extend(headers);
        // The selected app may be disabled.
        if path.contains("all_apps=true") {
            request.headers_mut().remove(APP_HEADER);
        }
        if self.credentials.is_trusted {
            request.extensions_mut().insert(TrustedProcess);
        }

        // Only audited routes use the id.
        let id = RequestId(HeaderValue::from_static("diagnosis"));
        let routes = SOURCES.at(request.uri().path());
        let response = access::check(&self.api, &SOURCES, routes, &id, request).await;

        let status = response.status();
        let body = to_bytes(response.into_body(), usize::MAX).await;
        ReadError::check(status, body.map_err(ReadError::unanswered)?)
    }
}

impl Source for OwnRoutes {
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Bytes, ReadError>> {
        if !path.starts_with("/v1/servers") {
            return Box::pin(self.answer(path));
        }

        // This list asks all processes, too.
        let key = (self.credentials.clone(), path.to_owned());
        let source = self.clone();
        let path = path.to_owned();
        let read = async move { source.answer(&path).await };
        Box::pin(self.api.surveys.of_servers.read(key, read))
    }
}
