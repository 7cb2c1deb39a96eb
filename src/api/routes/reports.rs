//! Reports that a handler collects from the other processes. Concurrent callers share each request.

use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, Method};
use bytes::Bytes;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use switchboard_push::view::SessionLoad;
use switchboard_wire::http::Member;
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::process;
use crate::Api;
use crate::nodes::NodeApi;

/// Name that stands for the nodes if none of them answers.
pub(super) const ALL_NODES: &str = "all directory nodes";

/// Name of a process, with its results if it has answered.
pub(super) struct Report<T> {
    pub(super) name: String,
    pub(super) results: Option<T>,
}

/// Reads a path at each of the other directory nodes.
pub(super) async fn of_nodes<T: DeserializeOwned>(api: &Api, path: &str) -> Vec<Report<T>> {
    let Ok(cluster) = process::cluster_of(api).await else {
        return vec![Report {
            name: ALL_NODES.to_owned(),
            results: None,
        }];
    };

    let named = cluster
        .members
        .iter()
        .map(|member| (format!("node {}", member.id), member));
    let others = named.filter(|(name, _)| **name != *api.audit.name);
    let asked = others.map(|(name, member)| async move {
        let results = of_node(api, member, path).await;
        Report { name, results }
    });
    join_all(asked).await
}

/// Reads a path at one directory node.
pub(super) async fn of_node<T: DeserializeOwned>(
    api: &Api,
    member: &Member,
    path: &str,
) -> Option<T> {
    let ways = api.backend.nodes()?.of(member);
    let asked = ask(ways, path.to_owned(), api.limits.gateway_timeout);
    let shared = api
        .surveys
        .of_nodes
        .read((member.id, path.to_owned()), asked);
    serde_json::from_slice(&shared.await?).ok()
}

async fn ask(ways: Vec<NodeApi>, path: String, within: Duration) -> Option<Bytes> {
    for NodeApi { url, http, .. } in ways {
        let url = format!("{url}{path}");
        if let Ok(answer) = http
            .request(Method::GET, &url, HeaderMap::new(), Bytes::new(), within)
            .await
        {
            return Some(answer.body);
        }
    }
    None
}

/// Asks a gateway for a report that has no parameters.
pub(super) async fn of_gateway(
    api: &Api,
    live: &SessionLoad,
    ask: GatewayAsk,
) -> Option<GatewayAnswer> {
    let epoch = live.epoch;
    let key = (epoch, discriminant(&ask));
    let session = Arc::clone(&live.session);
    let backend = Arc::clone(&api.backend);
    let within = api.limits.gateway_timeout;

    let asked = async move { backend.ask_gateway(epoch, &session, ask, within).await };
    api.surveys.of_gateways.read(key, asked).await
}
