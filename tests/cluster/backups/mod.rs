//! Backups of the directory and of stored messages: through pipes, on a schedule, without a
//! directory for temporary files, and in the procedures of recovery.

mod messages;
mod owners;
mod recovery;
mod schedule;
mod streams;
mod without_tmp;

use axum::http::Method;
use serde_json::json;

use crate::harness::{Cluster, CommandOutput, eventually};
use crate::stored::redis::{read, texts};

/// Changes the state, so that the revision grows.
async fn ban(cluster: &Cluster, user: &str) {
    let (api, path) = (&cluster.apis()[0], format!("/v1/bans/{user}"));
    eventually("a ban is stored", async || {
        let answer = cluster
            .http
            .send(Method::PUT, api, &path, &[], Some(&json!({})))
            .await
            .ok()?;
        (answer.status < 300).then_some(())
    })
    .await;
}

/// Kills a node.
fn kill(cluster: &mut Cluster, id: u64) {
    cluster.nodes.get_mut(&id).unwrap().kill();
}

/// Runs a verb, whose words are separated by spaces and which must succeed.
async fn succeed(cluster: &Cluster, words: &str) -> CommandOutput {
    let done = cluster.verb(&words.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(done.code, 0, "{words}: {done:?}");
    done
}

/// Messages of `ann` after a position, with `gap` wherever the gateway reports one.
async fn inbox(cluster: &Cluster, since: &str) -> String {
    let (mut seen, mut since) = (Vec::new(), since.to_owned());
    loop {
        let page = read(
            cluster,
            &cluster.gateway("gw-1").api(),
            &format!("limit=1&since={since}"),
        )
        .await;
        seen.extend((page["recovered"] != true).then(|| String::from("gap")));
        seen.extend(texts(&page).into_iter().map(str::to_owned));
        if page["more"] != true {
            return seen.join(" ");
        }
        page["position"].as_str().unwrap().clone_into(&mut since);
    }
}
