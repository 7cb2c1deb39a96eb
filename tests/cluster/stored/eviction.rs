//! A Redis that evicts keys doubles no push.

use futures_util::future::join_all;
use serde_json::json;

use super::clients::connect;
use super::redis::{PORT, Redis, open_store, store};
use crate::harness::Cluster;

/// Fills the server twice over, and repeats a push whose record is gone by then.
async fn repeat_after_eviction(policy: &str) {
    let mut cluster = Cluster::found(1);
    let lines = format!("maxmemory 6mb\nmaxmemory-policy {policy}");
    let Some(redis) = Redis::start(&cluster, PORT, &lines, None).await else {
        return;
    };
    cluster.environment.push(redis.setting("sender"));
    cluster.start_all(&[], 1).await;
    open_store(&cluster).await;
    let (api, large) = (cluster.gateway("gw-1").api(), "x".repeat(30_000));
    let (mut ann, _) = connect(&cluster, "gw-1", "user=ann&recover=true").await;
    ann.frame("synced").await;
    let first = store(&cluster, &api, "ann", "k1").await;
    for round in 0..20 {
        let users: Vec<_> = (0..20).map(|nth| format!("other-{round}-{nth}")).collect();
        cluster
            .http
            .post(
                &api,
                "/v1/users:push",
                json!({ "users": users, "data": large, "store": true }),
            )
            .await;
        store(&cluster, &api, "ann", &round.to_string()).await;
    }
    assert!(redis.figure("evicted_keys").await > Some(0), "{policy}");
    // Only volatile-ttl is sure to have taken the records.
    for record in redis.ask::<Vec<String>>("KEYS *:key:*").await {
        redis.ask::<()>(&format!("DEL {record}")).await;
    }
    let again = store(&cluster, &api, "ann", "k1").await;
    store(&cluster, &api, "ann", "end").await;

    let (mut copies, mut has_gap) = (0, false);
    while let frame = ann.next().await.unwrap()
        && frame["data"] != "end"
    {
        copies += u32::from(frame["data"] == "k1");
        has_gap |= frame["type"] == "gap";
    }
    // Other policies may take the head of a stream before the messages of others.
    let may_repeat = has_gap && policy != "volatile-ttl";
    assert!(
        may_repeat || (copies, &again) == (1, &first),
        "{policy}: {copies} copies, at {first} and {again}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_push_arrives_once_although_redis_has_evicted_the_record_of_its_key() {
    join_all(["volatile-ttl", "volatile-lru", "allkeys-lru"].map(repeat_after_eviction)).await;
}
