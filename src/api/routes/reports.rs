//! Reports that a handler collects from the other directory nodes.

use axum::http::{HeaderMap, Method};
use bytes::Bytes;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use switchboard_wire::http::Member;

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
    for NodeApi { url, http } in api.backend.nodes()?.of(member) {
        let url = format!("{url}{path}");
        let within = api.limits.gateway_timeout;
        if let Ok(answer) = http
            .request(Method::GET, &url, HeaderMap::new(), Bytes::new(), within)
            .await
        {
            return serde_json::from_slice(&answer.body).ok();
        }
    }
    None
}
