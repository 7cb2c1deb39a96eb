//! Route for the results of recent pushes. Each process counts the pushes that it takes, so the
//! handler asks all of them.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::{join, join_all};
use switchboard_directory::Role;
use switchboard_wire::http::{FailingGateway, Member, PushResults, PushStats};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::{process, shared_urls};
use crate::extract::request::Query;
use crate::nodes::NodeApi;
use crate::route::{Route, Success, parameter};
use crate::rule::Rule;
use crate::{Api, Error, answer};

/// Name of a process, with its results if it has answered.
type Report = (String, Option<PushResults>);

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
        let (nodes, gateways) = join(of_nodes(&api), of_gateways(&api)).await;
        let reports: Vec<Report> = nodes.into_iter().chain(gateways).collect();
        outages.extend(
            reports
                .iter()
                .flat_map(|(_, results)| results)
                .flat_map(|it| &it.outages)
                .cloned(),
        );
        add(&mut stats, reports.into_iter());
    }
    stats.without_deliver_url = without_deliver_url(&api);
    outages.sort_by_key(|outage| outage.age_ms);
    let shared_deliver_url = shared_urls::names(api.backend.view());
    Ok(answer::json(
        StatusCode::OK,
        &PushResults {
            stats,
            outages,
            shared_deliver_url,
        },
    ))
}

/// Asks the other directory nodes.
async fn of_nodes(api: &Api) -> Vec<Report> {
    let Ok(cluster) = process::cluster_of(api).await else {
        return vec![("all directory nodes".to_owned(), None)];
    };
    let named = cluster
        .members
        .iter()
        .map(|member| (format!("node {}", member.id), member));
    let others = named.filter(|(name, _)| **name != *api.audit.name);
    join_all(others.map(|(name, member)| async move { (name, of_node(api, member).await) })).await
}

async fn of_node(api: &Api, member: &Member) -> Option<PushResults> {
    for NodeApi { url, http } in api.backend.nodes()?.of(member) {
        let (url, within) = (
            format!("{url}/v1/cluster/pushes?local=true"),
            api.limits.gateway_timeout,
        );
        if let Ok(answer) = http
            .request(Method::GET, &url, HeaderMap::new(), Bytes::new(), within)
            .await
        {
            return serde_json::from_slice(&answer.body).ok();
        }
    }
    None
}

/// Asks the other gateways. Custom gateways take no pushes from services.
async fn of_gateways(api: &Api) -> Vec<Report> {
    let sessions = api.backend.view().sessions().value;
    let own = sessions
        .iter()
        .filter(|(_, session, _)| session.addresses.peer.is_some());
    let named =
        own.map(|(epoch, session, _)| (format!("gateway {}", session.gateway), *epoch, session));
    let asked = named.filter(|(name, ..)| **name != *api.audit.name).map(
        |(name, epoch, session)| async move {
            let ask = |ask| {
                api.backend
                    .ask_gateway(epoch, session, ask, api.limits.gateway_timeout)
            };
            let Some(GatewayAnswer::PushStats(stats)) = ask(GatewayAsk::PushStats).await else {
                return (name, None);
            };
            let mut results = PushResults {
                stats,
                outages: Vec::new(),
                shared_deliver_url: Vec::new(),
            };
            if results
                .stats
                .intervals
                .iter()
                .any(|counts| counts.unavailable > 0)
                && let Some(GatewayAnswer::PushOutages(outages)) =
                    ask(GatewayAsk::PushOutages).await
            {
                results.outages = outages;
            }
            (name, Some(results))
        },
    );
    join_all(asked).await
}

/// Adds the results of other processes.
fn add(sum: &mut PushStats, reports: impl Iterator<Item = Report>) {
    let mut failing = std::mem::take(&mut sum.failing);
    for (name, results) in reports {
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
        .map(|(_, session, _)| session);
    let sessions = sessions.filter(|session| session.attachment.is_none());
    let closed = sessions.filter(|session| {
        session.addresses.peer.is_none() && session.addresses.deliver_url.is_none()
    });
    let mut names: Vec<_> = closed.map(|session| session.gateway.to_string()).collect();
    names.sort();
    names
}
