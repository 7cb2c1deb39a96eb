//! Route for servers: the processes on session streams.
//!
//! - `facts` collects the reports of the directory, the nodes and the carriers
//! - `groups` joins them into the servers, ends and refusals of each application
//! - `findings` and `lockouts` judge a group, with the help of `phrases`
//!
//! Only `facts` has I/O.
//!
//! The directory knows only the session and the carrier of a server. Carriers and nodes keep all
//! other details in memory. A restart forgets these details, but no stored format depends on them.

mod facts;
mod findings;
mod groups;
mod lockouts;
mod phrases;
#[cfg(test)]
mod tests;

use std::time::Duration;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use serde_json::json;
use switchboard_deadline::Deadline;
use switchboard_directory::{Epoch, Role};
use switchboard_wire::http::ServerList;

use self::facts::Facts;
use super::gateways::wants_all_apps;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::route::{Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error, answer};

/// Most ends, and most refusals, in an answer. Counts and findings include the others.
const ROWS_MAX: usize = 100;

/// Longest wait for a linearizable read, unless the caller chooses a consistency.
const FRESH_WITHIN: Duration = Duration::from_millis(300);

const FILTERS: &[parameter::Parameter] = &[
    parameter::query(
        "epoch",
        "Only this session in `servers` and `ended`.",
        |_| json!({"type": "integer", "minimum": 0}),
    ),
    parameter::query(
        "local",
        "Whether to list only the streams that the answering process has refused.",
        |_| json!({"type": "boolean", "default": false}),
    ),
];

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Read, Reach::All),
    parameters: &[FILTERS, parameter::OF_COUNTS, parameter::CACHED],
    answers: &[Success::json::<ServerList>(
        200,
        "Servers, their applications, recent ends and refusals, and current problems.",
    )],
    failures: &[failure::TIMEOUT],
    ..Route::new("GET", "/v1/servers", |request, api| get.call(request, api))
        .named("listServers", "List the servers on session streams")
}];

/// `GET /v1/servers`: the servers of all apps, unless the request or its key names one.
async fn get(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let fresh = Freshness::of_own_state(&query, &api.limits)?;
    let epoch = query.parsed("epoch")?;
    let is_of_app = !wants_all_apps(&caller, &query)? && caller.tenant.is_named();
    let is_shown = |app: Option<&str>| !is_of_app || app == caller.tenant.app();

    if query.parsed("local")?.unwrap_or(false) {
        let mut refused = api.stream_refusals.list(&api.audit.name);
        refused.retain(|refusal| is_shown(refusal.app.as_deref()));
        let list = ServerList {
            refused,
            ..ServerList::default()
        };
        return Ok(answer::json(StatusCode::OK, &list));
    }

    let view = api.backend.view();
    if query.text("consistency").is_none() {
        // Operators need the list also without a majority.
        let _ = Deadline::after(FRESH_WITHIN).limit(view.linearize()).await;
    }
    let look = async { Ok(view.sessions()) };
    let Some(sessions) = fresh.read_whole(view, look).await? else {
        return api.pass_on(&uri, &fresh).await;
    };

    let mut facts = Facts::collect(&api, sessions.value, epoch).await;
    facts.retain_apps(is_shown);
    let list = ServerList {
        revision: sessions.revision,
        ..list(&facts, epoch)
    };
    Ok(sessions.headers.json(StatusCode::OK, &list))
}

fn list(facts: &Facts, epoch: Option<Epoch>) -> ServerList {
    let groups = groups::of(facts);
    let mut list = ServerList {
        refused: facts.refused.clone(),
        findings: findings::of(facts, &groups),
        window_ms: facts.ends.window_ms,
        unknown: facts.unknown.clone(),
        ..ServerList::default()
    };

    for group in groups {
        list.applications.extend(group.row());
        list.servers
            .extend(group.servers.into_iter().map(|live| live.body));
        list.ended
            .extend(group.ends.into_iter().map(|end| end.body));
    }
    if let Some(epoch) = epoch {
        list.servers.retain(|server| server.epoch == epoch);
        list.ended.retain(|end| end.epoch == epoch);
    }

    list.servers.sort_by(|one, other| one.name.cmp(&other.name));
    list.ended.sort_by_key(|end| end.age_ms);
    list.ended.truncate(ROWS_MAX);
    list.refused.sort_by_key(|refusal| refusal.age_ms);
    list.refused.truncate(ROWS_MAX);
    list
}
