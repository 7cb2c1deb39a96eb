//! Route for the versions and states of all nodes and gateways. Each process reports its own.

use axum::extract::State;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::{join, join_all};
use switchboard_directory::Role;
use switchboard_push::view::SessionLoad;
use switchboard_wire::http::{Info, Member};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::{process, reports};
use crate::diagnosis::{OWN_REPORT, Process, ProcessList, ProcessRole};
use crate::extract::request::Query;
use crate::route::{Route, Success, parameter};
use crate::rule::Rule;
use crate::{Api, Error, answer};

const LOCAL: &[parameter::Parameter] = &[parameter::query(
    "local",
    "Whether to list only the answering process.",
    |_| serde_json::json!({"type": "boolean", "default": false}),
)];

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_cluster(Role::Read).for_recovery(),
    parameters: &[LOCAL],
    answers: &[Success::json::<ProcessList>(
        200,
        "Directory nodes and gateways, the answering process first.",
    )],
    ..Route::new("GET", "/v1/cluster/processes", |request, api| {
        get.call(request, api)
    })
    .named(
        "listProcesses",
        "List the versions and states of all processes",
    )
}];

/// `GET /v1/cluster/processes?local=`
async fn get(State(api): State<Api>, query: Query) -> Result<Response, Error> {
    let own = own(&api);
    let others = if query.parsed("local")?.unwrap_or(false) {
        Vec::new()
    } else {
        let (nodes, gateways) = join(of_nodes(&api, &own), of_gateways(&api, &own)).await;
        [nodes, gateways].concat()
    };

    let processes = [own].into_iter().chain(others).collect();
    Ok(answer::json(StatusCode::OK, &ProcessList { processes }))
}

fn own(api: &Api) -> Process {
    let info = api.backend.info();
    Process {
        role: if info.role == "gateway" {
            ProcessRole::Gateway
        } else {
            ProcessRole::Directory
        },
        id: info.id,
        version: Some(info.version),
        report: Some(api.backend.report()),
    }
}

async fn of_nodes(api: &Api, own: &Process) -> Vec<Process> {
    let members = process::cluster_of(api).await.unwrap_or_default().members;
    let others = members.iter().filter(|member| !own.is_node(member.id));
    join_all(others.map(|member| of_node(api, member))).await
}

/// A node that loads its state tells only its version.
async fn of_node(api: &Api, member: &Member) -> Process {
    let (list, info) = join(
        reports::of_node::<ProcessList>(api, member, OWN_REPORT),
        reports::of_node::<Info>(api, member, "/v1/info"),
    )
    .await;

    // Another node may run at the address of a member.
    let id = member.id.to_string();
    let reported = list.and_then(|list| list.processes.into_iter().next());
    reported
        .filter(|process| process.is_node(member.id))
        .unwrap_or_else(|| Process {
            role: ProcessRole::Directory,
            version: info.filter(|info| info.id == id).map(|info| info.version),
            id,
            report: None,
        })
}

/// Asks the other gateways. Custom gateways and servers have no peer address.
async fn of_gateways(api: &Api, own: &Process) -> Vec<Process> {
    let sessions = api.backend.view().sessions().value;
    let others = sessions.iter().filter(|live| {
        live.session.addresses.peer.is_some() && !own.is_gateway(&live.session.gateway)
    });
    join_all(others.map(|live| of_gateway(api, live))).await
}

async fn of_gateway(api: &Api, live: &SessionLoad) -> Process {
    let asked = reports::of_gateway(api, live, GatewayAsk::Report);
    let (version, report) = if let Some(GatewayAnswer::Report { version, report }) = asked.await {
        (Some(version), Some(*report))
    } else {
        (None, None)
    };
    Process {
        role: ProcessRole::Gateway,
        id: live.session.gateway.to_string(),
        version,
        report,
    }
}
