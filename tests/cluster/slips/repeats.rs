//! Set-ups that run twice, or twice at the same time.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::assert_refused;
use crate::harness::{Cluster, Process};
use crate::retention::take_snapshots;
use crate::webhooks::Receiver;

const CREATE: &str = "POST /v1/webhooks";

async fn webhooks(cluster: &Cluster) -> Vec<Value> {
    let mut list = cluster.granted("GET /v1/webhooks", Value::Null).await;
    serde_json::from_value(list["webhooks"].take()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_run_of_a_set_up_says_so_or_changes_nothing() {
    let cluster = Cluster::start(1, 1).await;
    let receiver = Receiver::start("secret").await;
    let url = &receiver.url;
    let rules = [
        "messages rules set chat --topics room:* --count 7",
        "member-rules set rooms --topics room:*",
    ];
    let creations = [
        &format!("webhooks add {url}"),
        &format!("webhooks add {url}/named --name presence"),
        "apps create shop",
        "keys create backend --role push",
    ];
    let state = async || {
        let mut lists = Vec::new();
        for kind in ["message-rules", "member-rules", "apps", "keys"] {
            let read = format!("GET /v1/{kind}");
            let mut list = cluster.granted(&read, Value::Null).await;
            list["revision"].take();
            lists.push(list);
        }
        (lists, webhooks(&cluster).await.len())
    };

    for line in rules.iter().chain(&creations) {
        cluster.succeed(line).await;
    }
    let first = state().await;

    for line in rules {
        cluster.succeed(line).await;
    }
    for line in creations {
        let (code, output) = cluster.command(line).await;
        let says_so = output.contains("exists") || output.contains("has this name");
        assert!(code == 1 && says_so, "{line}: {output}");
    }
    assert_eq!(state().await, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_two_webhooks_post_the_same_event_to_a_url_unless_both_have_a_name() {
    let cluster = Cluster::start(3, 1).await;
    let receiver = Receiver::start("secret").await;
    let url = &receiver.url;

    let online = json!({ "url": url, "types": ["user.online"], "prefix": "eu:" });
    let apis = cluster.apis();
    let at_once = apis.iter().cycle().take(12).map(async |api| {
        let answer = cluster.http.post(api, "/v1/webhooks", online.clone()).await;
        answer.status
    });
    let mut statuses = join_all(at_once).await;
    statuses.sort_unstable();
    assert_eq!(statuses, [&[201][..], &[409; 11]].concat());

    for repeat in [
        json!({ "url": url }),
        json!({ "url": url.replace("http://", "HTTP://ann:hush@") }),
        json!({ "url": url, "user": "eu:ann", "offline_after_ms": 5000 }),
        json!({ "url": url, "name": "presence" }),
    ] {
        assert_refused(
            &cluster.attempt(CREATE, repeat).await,
            409,
            "exists already",
        );
    }

    for other in [
        json!({ "url": url, "types": ["user.offline"] }),
        json!({ "url": url, "types": ["user.online"], "prefix": "us:" }),
        json!({ "url": format!("{url}?copy"), "name": "one" }),
        json!({ "url": format!("{url}?copy"), "name": "two" }),
    ] {
        cluster.granted(CREATE, other).await;
    }
    assert_eq!(webhooks(&cluster).await.len(), 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_name_of_a_webhook_lasts_and_stands_for_its_id() {
    let mut cluster = Cluster::start(1, 1).await;
    let receiver = Receiver::start("secret").await;
    let named = |name: &str, query: &str| json!({ "url": format!("{}?{query}", receiver.url), "name": name });
    cluster.granted(CREATE, named("in snapshot", "a")).await;
    take_snapshots(&cluster).await;
    cluster.granted(CREATE, named("in-log", "b")).await;

    cluster.nodes.values_mut().for_each(Process::kill);
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    cluster.wait_ready().await;
    let read = "GET /v1/webhooks/in%20snapshot";
    assert_eq!(
        cluster.granted(read, Value::Null).await["name"],
        "in snapshot"
    );
    assert_refused(
        &cluster.attempt(CREATE, named("in-log", "c")).await,
        409,
        "in-log",
    );
    assert_refused(
        &cluster.attempt(CREATE, named("w-7", "c")).await,
        400,
        "an id",
    );

    cluster
        .granted("DELETE /v1/webhooks/in-log", Value::Null)
        .await;
    cluster.granted(CREATE, named("in-log", "c")).await;
    cluster.succeed("webhooks remove in-log").await;
    assert_eq!(webhooks(&cluster).await.len(), 1);
}
