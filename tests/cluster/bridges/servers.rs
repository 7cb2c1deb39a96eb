//! Ways to a Redis server: a Unix socket, a client certificate, and Sentinel.

use std::process::Stdio;

use redis::cmd;
use switchboard_test_kit::Authority;
use tokio::process::{Child, Command};

use super::{ORDERS, Redis, SOCKET, expect_orders, metrics};
use crate::harness::{Cluster, eventually};

/// Starts a server with these lines of configuration, on an address of the cluster's network.
fn server(cluster: &Cluster, name: &str, lines: &str, flags: &[&str]) -> Child {
    let (file, ip) = (cluster.file(&format!("{name}.conf")), cluster.gateway_ip(name));
    let common = format!("bind {ip}\nbind-source-addr {ip}\nprotected-mode no\ndbfilename {name}.rdb");
    std::fs::write(&file, format!("{common}\n{lines}\n")).unwrap();
    let mut server = Command::new("redis-server");
    server.arg(file).args(flags).current_dir(cluster.data()).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_connects_by_a_unix_socket_and_with_a_certificate() {
    let Some(mut redis) = Redis::start().await else { return };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let url = format!("unix://{}", redis.folder.path().join(SOCKET).display());
    let bridge = cluster.bridge(&redis, "unix", &[&ORDERS[..], &["--redis", &url]].concat()).await;
    redis.append("orders", &["ann"], 0..1).await;
    expect_orders(&mut ann, 0..1).await;
    drop(bridge);

    let (authority, ip) = (Authority::new("of Redis"), cluster.gateway_ip("redis-102"));
    let [ca, chain, key] = ["ca", "chain", "key"].map(|name| cluster.file(name).display().to_string());
    std::fs::write(&ca, authority.pem()).unwrap();
    authority.issue(&[&ip]).write(chain.as_ref(), key.as_ref()).unwrap();
    let lines = format!("tls-port 6380\ntls-cert-file {chain}\ntls-key-file {key}\ntls-ca-cert-file {ca}");
    let _server = server(&cluster, "redis-102", &lines, &[]);
    redis.url = format!("redis://{ip}:6379");
    let url = format!("rediss://{ip}:6380");
    let flags = ["--redis", &url, "--ca-file", &ca, "--redis-cert-file", &chain, "--redis-key-file", &key];
    let _bridge = cluster.bridge(&redis, "tls", &[&ORDERS[..], &flags].concat()).await;
    redis.append("orders", &["ann"], 1..2).await;
    expect_orders(&mut ann, 1..2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_follows_sentinel_to_the_next_master() {
    let Some(mut redis) = Redis::start().await else { return };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let [first, second, sentinel] = ["redis-102", "redis-103", "redis-104"].map(|name| cluster.gateway_ip(name));
    let mut master = server(&cluster, "redis-102", "repl-diskless-sync-delay 0", &[]);
    let _replica = server(&cluster, "redis-103", &format!("replicaof {first} 6379"), &[]);
    let has = async |redis: &Redis, text: &str| {
        let info: String = cmd("INFO").query_async(&mut redis.connect().await?).await.ok()?;
        info.contains(text).then_some(())
    };
    redis.url = format!("redis://{first}:6379");
    eventually("the replica follows", async || has(&redis, "state=online").await).await;
    let lines = format!("port 26379\nsentinel monitor main {first} 6379 1\nsentinel down-after-milliseconds main 2000");
    let _sentinel = server(&cluster, "redis-104", &lines, &["--sentinel"]);
    // The first address has no Sentinel.
    let url = format!("redis+sentinel://{second},{sentinel}/main");
    let bridge = cluster.bridge(&redis, "bridge", &[&ORDERS[..], &["--redis", &url]].concat()).await;
    redis.append("orders", &["ann"], 0..5).await;
    expect_orders(&mut ann, 0..5).await;
    redis.url = format!("redis://{sentinel}:26379");
    eventually("Sentinel knows the replica", async || has(&redis, "slaves=1").await).await;

    master.kill().await.unwrap();
    redis.url = format!("redis://{second}:6379");
    eventually("the replica is the master", async || has(&redis, "role:master").await).await;
    redis.append("orders", &["ann"], 5..10).await;
    expect_orders(&mut ann, 5..10).await;
    cluster.http.wait_ready(&metrics(&bridge)).await;
}
