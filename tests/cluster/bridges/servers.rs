//! Ways to a Redis server: a Unix socket, a client certificate, and Sentinel.

use redis::cmd;
use switchboard_test_kit::{Authority, RedisServer};

use super::{ORDERS, Redis, expect_orders, metrics};
use crate::harness::{Cluster, eventually};

/// Starts a server with these lines of configuration, on an address of the cluster's network.
async fn server(cluster: &Cluster, name: &str, port: u16, lines: &str) -> RedisServer {
    RedisServer::start(
        &cluster.file(name),
        Some(&format!("{}:{port}", cluster.gateway_ip(name))),
        lines,
    )
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_connects_by_a_unix_socket_and_with_a_certificate() {
    let Some(mut redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let url = format!("unix://{}", redis.server.socket().display());
    let bridge = cluster
        .bridge(&redis, "unix", &[&ORDERS[..], &["--redis", &url]].concat())
        .await;
    redis.append("orders", &["ann"], 0..1).await;
    expect_orders(&mut ann, 0..1).await;
    drop(bridge);

    let (authority, ip) = (Authority::new("of Redis"), cluster.gateway_ip("redis-102"));
    let [ca, chain, key] =
        ["ca", "chain", "key"].map(|name| cluster.file(name).display().to_string());
    std::fs::write(&ca, authority.pem()).unwrap();
    authority
        .issue(&[&ip])
        .write(chain.as_ref(), key.as_ref())
        .unwrap();
    let lines =
        format!("tls-port 6380\ntls-cert-file {chain}\ntls-key-file {key}\ntls-ca-cert-file {ca}");
    let _server = server(&cluster, "redis-102", 6379, &lines).await;
    redis.url = format!("redis://{ip}:6379");
    let url = format!("rediss://{ip}:6380");
    let flags = [
        "--redis",
        &url,
        "--ca-file",
        &ca,
        "--redis-cert-file",
        &chain,
        "--redis-key-file",
        &key,
    ];
    let _bridge = cluster
        .bridge(&redis, "tls", &[&ORDERS[..], &flags].concat())
        .await;
    redis.append("orders", &["ann"], 1..2).await;
    expect_orders(&mut ann, 1..2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_follows_sentinel_to_the_next_master() {
    let Some(mut redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let [first, second, sentinel] =
        ["redis-102", "redis-103", "redis-104"].map(|name| cluster.gateway_ip(name));
    let mut master = server(&cluster, "redis-102", 6379, "").await;
    let _replica = server(
        &cluster,
        "redis-103",
        6379,
        &format!("replicaof {first} 6379"),
    )
    .await;
    let has = async |redis: &Redis, text: &str| {
        let info: String = cmd("INFO")
            .query_async(&mut redis.connect().await?)
            .await
            .ok()?;
        info.contains(text).then_some(())
    };
    redis.url = format!("redis://{first}:6379");
    eventually("the replica follows", async || {
        has(&redis, "state=online").await
    })
    .await;
    let lines =
        format!("sentinel monitor main {first} 6379 1\nsentinel down-after-milliseconds main 2000");
    let _sentinel = server(&cluster, "redis-104", 26379, &lines).await;
    // The first address has no Sentinel.
    let url = format!("redis+sentinel://{second},{sentinel}/main");
    let bridge = cluster
        .bridge(
            &redis,
            "bridge",
            &[&ORDERS[..], &["--redis", &url]].concat(),
        )
        .await;
    redis.append("orders", &["ann"], 0..5).await;
    expect_orders(&mut ann, 0..5).await;
    redis.url = format!("redis://{sentinel}:26379");
    eventually("Sentinel knows the replica", async || {
        has(&redis, "slaves=1").await
    })
    .await;

    master.process.kill().await.unwrap();
    redis.url = format!("redis://{second}:6379");
    eventually("the replica is the master", async || {
        has(&redis, "role:master").await
    })
    .await;
    redis.append("orders", &["ann"], 5..10).await;
    expect_orders(&mut ann, 5..10).await;
    cluster.http.wait_ready(&metrics(&bridge)).await;
}
