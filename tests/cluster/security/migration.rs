//! Move of a running cluster without security to a secured one, without downtime.

use serde_json::json;

use super::random_text;
use crate::harness::{Cluster, eventually};
use crate::released::rolling::Users;

fn set(launch: &mut switchboard_test_kit::Launch, name: &str, value: &str) {
    launch.environment.retain(|(variable, _)| variable != name);
    launch.environment.push((name.to_owned(), value.to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_becomes_secured_and_nobody_notices() {
    let mut cluster = Cluster::found(3);
    // Services send their key from the beginning. A process without security ignores it.
    let key = random_text();
    cluster.http = cluster.http.with_key(&key);
    let users = Users::start(&mut cluster, [&[]; 3], 3).await;

    let files = [("cluster-secret", random_text()), ("first-key", key)].map(|(name, text)| {
        std::fs::write(cluster.file(name), text).unwrap();
        cluster.file(name).display().to_string()
    });
    users
        .replace_all(&mut cluster, |launch| {
            set(launch, "SWITCHBOARD_CLUSTER_SECRET_FILE", &files[0]);
            set(launch, "SWITCHBOARD_FIRST_KEY_FILE", &files[1]);
            set(launch, "SWITCHBOARD_INSECURE", "yes");
        })
        .await;
    let anonymous = cluster.http.without_key();
    for api in cluster.apis() {
        let answer = anonymous.get(&api, "/v1/users/alice").await;
        assert_eq!(
            answer.status, 200,
            "{api} needs no key yet: {}",
            answer.body
        );
    }
    cluster.wait_for_key(&cluster.http).await;

    users
        .replace_all(&mut cluster, |launch| {
            set(launch, "SWITCHBOARD_INSECURE", "no")
        })
        .await;
    for api in cluster.apis() {
        let answer = anonymous.get(&api, "/v1/users/alice").await;
        assert_eq!(answer.status, 401, "{api} needs a key now: {}", answer.body);
    }
    users.finish(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_migrates_speaks_with_unsecured_ones_in_both_directions() {
    let mut cluster = Cluster::found(1);
    cluster.start_all(&[], 1).await;
    cluster.set_file(
        "SWITCHBOARD_CLUSTER_SECRET_FILE",
        "cluster-secret",
        &random_text(),
    );
    cluster.set("SWITCHBOARD_INSECURE", "yes");
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    for (entrance, exit) in [("gw-1", "gw-2"), ("gw-2", "gw-1")] {
        let mut client = cluster.connect(exit, exit).await;
        let path = format!("/v1/users/{exit}/push?consistency=linearizable");
        let pushed = eventually(&format!("{entrance} reaches {exit}"), async || {
            let body = json!({ "data": entrance });
            cluster
                .http
                .try_post(&cluster.gateway(entrance).api(), &path, &body)
                .await
                .filter(|it| it.status == 200)
        })
        .await;
        assert_eq!(pushed.body["outcome"], "delivered", "{}", pushed.body);
        assert_eq!(client.expect_push().await, entrance);
    }
}
