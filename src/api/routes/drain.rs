//! Routes for draining gateways.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use switchboard_directory::Role;
use switchboard_directory::limits::{DRAIN_TARGETS_MAX, is_name};
use switchboard_directory::{Drain, DrainPlan, DrainRefused, Revision};
use switchboard_wire::http::{Applied, DrainAnswer, DrainBody, ErrorCode};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use crate::answer::RevisionHeaders;
use crate::extract::request::{self, Segment};
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::Rule;
use crate::{Api, Error};

/// Maximum deadline of a drain.
const DEADLINE_MAX_MS: u64 = 24 * 60 * 60 * 1000;

/// Maximum wait for this process to see the drain, so that the answer can contain the number of
/// clients.
const SHOWN_WITHIN: Duration = Duration::from_millis(500);

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_cluster(Role::Control).audited("gateway.drain"),
        parameters: &[parameter::GATEWAY],
        description: "The gateway accepts no clients, and moves its clients and session streams \
                      to other gateways. The drain of a server ends with its session.",
        body: Some(
            Content::of::<DrainBody>(r#"{"rate_per_s":500,"deadline_ms":60000}"#).optional(),
        ),
        answers: &[Success::json::<DrainAnswer>(
            200,
            "The drain has started, or has a new plan.",
        )],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("POST", "/v1/gateways/{id}/drain", |request, api| {
            begin.call(request, api)
        })
        .named("drainGateway", "Drain a gateway")
    },
    Route {
        rule: Rule::of_cluster(Role::Control).audited("gateway.undrain"),
        parameters: &[parameter::GATEWAY],
        answers: &[Success::empty(204, "The gateway accepts clients again.")],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("DELETE", "/v1/gateways/{id}/drain", |request, api| {
            end.call(request, api)
        })
        .named("undrainGateway", "End the drain of a gateway")
    },
];

/// `POST /v1/gateways/{id}/drain`: starts a drain, or replaces its plan.
async fn begin(State(api): State<Api>, id: Segment, request: Request) -> Result<Response, Error> {
    let gateway = name(&id)?;
    let plan: DrainBody = request::json_or_default(request, &api.limits).await?;
    check(&gateway, &plan)?;

    let redirect_to = plan
        .redirect_to
        .iter()
        .map(|name| name.as_str().into())
        .collect();
    let drain = Drain {
        gateway: Arc::clone(&gateway),
        session: None,
        plan: DrainPlan {
            rate_per_s: plan.rate_per_s,
            deadline_ms: plan.deadline_ms,
            jitter_ms: plan.jitter_ms,
            redirect_to,
        },
    };
    let revision = ask(&api, &gateway, DirectoryRequest::Drain(drain)).await?;

    let view = api.backend.view();
    let held_all = view.holds_all();
    let is_applied = view.reach(revision, SHOWN_WITHIN).await.is_ok();
    let sessions = view.sessions().value;
    let live = sessions.iter().find(|live| live.session.gateway == gateway);

    // Only a complete view can count, and it may have become incomplete during the wait.
    let connections = match live {
        Some(live) if is_applied && held_all && view.holds_all() => Some(live.connections),
        _ => None,
    };

    let carried = sessions
        .iter()
        .filter_map(|live| live.session.attachment.as_ref())
        .filter(|attachment| attachment.carrier == gateway);
    let streams = is_applied.then(|| carried.count() as u64);

    let answer = DrainAnswer {
        gateway: gateway.to_string(),
        live: live.is_some(),
        connections,
        plan,
        revision,
        streams,
    };
    Ok(RevisionHeaders::revision(revision).json(StatusCode::OK, &answer))
}

/// `DELETE /v1/gateways/{id}/drain`
async fn end(State(api): State<Api>, id: Segment) -> Result<Response, Error> {
    let gateway = name(&id)?;
    let undrain = DirectoryRequest::Undrain {
        gateway: Arc::clone(&gateway),
    };

    let revision = ask(&api, &gateway, undrain).await?;
    Ok(RevisionHeaders::revision(revision).add_to(StatusCode::NO_CONTENT.into_response()))
}

fn name(id: &Segment) -> Result<Arc<str>, Error> {
    request::name("gateway", id.text())
}

fn check(gateway: &str, plan: &DrainBody) -> Result<(), Error> {
    let DrainBody {
        deadline_ms,
        jitter_ms,
        redirect_to,
        ..
    } = plan;

    if !(1..=DEADLINE_MAX_MS).contains(deadline_ms) {
        return Err(request::not_within(
            "deadline_ms",
            deadline_ms,
            1,
            DEADLINE_MAX_MS,
        ));
    }
    if jitter_ms > deadline_ms {
        let why = format!(
            "jitter_ms: {jitter_ms} is more than deadline_ms, {deadline_ms}: clients would be closed before their reconnect is due"
        );
        return Err(Error::bad_request(why));
    }

    if redirect_to.len() > DRAIN_TARGETS_MAX || !redirect_to.iter().all(|name| is_name(name)) {
        return Err(Error::bad_request(format!(
            "redirect_to: {}",
            DrainRefused::Targets
        )));
    }
    if redirect_to.iter().any(|name| name == gateway) {
        return Err(Error::bad_request(format!(
            "redirect_to: {gateway} can't accept its own clients"
        )));
    }
    Ok(())
}

/// Starts or ends a drain, and returns the revision of that change.
async fn ask(api: &Api, gateway: &str, request: DirectoryRequest) -> Result<Revision, Error> {
    match api.ask(request).await? {
        Answer::Drained {
            revision,
            changed: Ok(_),
        } => Ok(revision),
        Answer::Drained {
            revision,
            changed: Err(refused),
        } => {
            let error = match refused {
                DrainRefused::Unknown => Error::new(
                    ErrorCode::NotFound,
                    format!(
                        "there is no gateway {gateway}, and no server with this name; see /v1/gateways for the existing ones"
                    ),
                ),
                DrainRefused::Fenced | DrainRefused::Targets => {
                    Error::bad_request(refused.to_string())
                }
            };
            Err(error.applied(Applied::No).with("as_of_revision", revision))
        }
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}
