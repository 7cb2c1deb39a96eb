//! Route for the results of recent pushes. Each process counts the pushes that it takes, so the
//! handler asks all of them.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::{join, join_all};
use switchboard_directory::Role;
use switchboard_push::view::SessionLoad;
use switchboard_wire::http::{FailingGateway, PushResults, PushStats};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::{reports, shared_urls};
use crate::extract::request::Query;
use crate::route::{Route, Success, parameter};
use crate::rule::Rule;
use crate::{Api, Error, answer};

type Report = reports::Report<PushResults>;

const LOCAL: &[parameter::Parameter] = &[parameter::query(
    "local",
    "Whether to count only the pushes that the answering process took.",
    |_| serde_json::json!({"type": "boolean", "default": false}),
)];

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_cluster(Role::Read),
    parameters: &[LOCAL],
    answers: &[Success::json::<PushResults>(
        200,
        "Results of the last five minutes, of all apps.",
    )],
    ..Route::new("GET", "/v1/cluster/pushes", |request, api| {
        get.call(request, api)
    })
    .named("getPushStats", "Count the results of recent pushes")
}];

/// `GET /v1/cluster/pushes?local=`
async fn get(State(api): State<Api>, query: Query) -> Result<Response, Error> {
    let mut stats = api
        .backend
        .pushes()
        .stats(api.backend.view(), &api.audit.name);
    let mut outages = api.backend.pushes().outages(&api.audit.name);

    if !query.parsed("local")?.unwrap_or(false) {
        let of_nodes = reports::of_nodes(&api, "/v1/cluster/pushes?local=true");
        let (nodes, gateways) = join(of_nodes, of_gateways(&api)).await;
        let reports: Vec<Report> = nodes.into_iter().chain(gateways).collect();
        for results in reports.iter().filter_map(|report| report.results.as_ref()) {
            outages.extend_from_slice(&results.outages);
        }
        add(&mut stats, reports.into_iter());
    }

    stats.without_deliver_url = without_deliver_url(&api);
    outages.sort_by_key(|outage| outage.age_ms);
    let shared_deliver_url = shared_urls::names(api.backend.view());
    let results = PushResults {
        stats,
        outages,
        shared_deliver_url,
    };
    Ok(answer::json(StatusCode::OK, &results))
}

/// Asks the other gateways. Custom gateways take no pushes from services.
async fn of_gateways(api: &Api) -> Vec<Report> {
    let sessions = api.backend.view().sessions().value;

    let mut asked = Vec::new();
    for live in &sessions {
        let name = format!("gateway {}", live.session.gateway);
        if live.session.addresses.peer.is_some() && *name != *api.audit.name {
            asked.push(async move {
                let results = of_gateway(api, live).await;
                Report { name, results }
            });
        }
    }
    join_all(asked).await
}

async fn of_gateway(api: &Api, live: &SessionLoad) -> Option<PushResults> {
    let ask = |ask| reports::of_gateway(api, live, ask);
    let GatewayAnswer::PushStats(stats) = ask(GatewayAsk::PushStats).await? else {
        return None;
    };

    let mut outages = Vec::new();
    if stats.intervals.iter().any(|counts| counts.unavailable > 0)
        && let Some(GatewayAnswer::PushOutages(reported)) = ask(GatewayAsk::PushOutages).await
    {
        outages = reported;
    }

    Some(PushResults {
        stats,
        outages,
        shared_deliver_url: Vec::new(),
    })
}

/// Adds the results of other processes.
fn add(sum: &mut PushStats, reports: impl Iterator<Item = Report>) {
    let mut failing = std::mem::take(&mut sum.failing);
    for Report { name, results } in reports {
        let Some(PushResults { stats, .. }) = results else {
            sum.unknown.push(name);
            continue;
        };

        for (sum, counts) in sum
            .intervals
            .iter_mut()
            .rev()
            .zip(stats.intervals.iter().rev())
        {
            sum.delivered += counts.delivered;
            sum.offline += counts.offline;
            sum.missed += counts.missed;
            sum.failed += counts.failed;
            sum.unavailable += counts.unavailable;
        }
        failing.extend(stats.failing);
    }

    sum.failing = by_gateway(failing);
    sum.unknown.sort();
}

/// One entry for each gateway: its latest failure, with the pushes of all processes.
fn by_gateway(mut failing: Vec<FailingGateway>) -> Vec<FailingGateway> {
    failing.sort_by_key(|one| one.age_ms);

    let mut merged = BTreeMap::<String, FailingGateway>::new();
    for one in failing {
        let pushes = one.pushes;
        merged
            .entry(one.gateway.clone())
            .and_modify(|latest| latest.pushes += pushes)
            .or_insert(one);
    }
    merged.into_values().collect()
}

fn without_deliver_url(api: &Api) -> Vec<String> {
    let sessions = api
        .backend
        .view()
        .sessions()
        .value
        .into_iter()
        .map(|live| live.session);
    let sessions = sessions.filter(|session| session.attachment.is_none());
    let closed = sessions.filter(|session| {
        session.addresses.peer.is_none() && session.addresses.deliver_url.is_none()
    });

    let mut names: Vec<_> = closed.map(|session| session.gateway.to_string()).collect();
    names.sort();
    names
}
