//! Backups in containers: through pipes, on a schedule, and without a directory for temporary
//! files.

mod schedule;
mod streams;
mod without_tmp;

use axum::http::Method;
use serde_json::json;

use crate::harness::{Cluster, eventually};

/// Changes the state, so that the revision grows.
async fn ban(cluster: &Cluster, user: &str) {
    let (api, path) = (&cluster.apis()[0], format!("/v1/bans/{user}"));
    eventually("a ban is stored", async || {
        let answer = cluster.http.send(Method::PUT, api, &path, &[], Some(&json!({}))).await.ok()?;
        (answer.status < 300).then_some(())
    })
    .await;
}

/// Kills a node.
fn kill(cluster: &mut Cluster, id: u64) {
    cluster.nodes.get_mut(&id).unwrap().kill();
}
