//! `switchboard health`: how it finds its process, and what its exit code says.

use switchboard_test_kit::{Authority, Fault, StandIn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::harness::{Cluster, CommandOutput, eventually, in_time, patience, verb};

async fn health(words: &[&str], environment: &[(&str, &str)]) -> CommandOutput {
    let limit = format!("{}ms", patience().as_millis());
    verb(
        &[&["health", "--timeout", &limit], words].concat(),
        environment,
    )
    .await
}

async fn becomes_healthy(words: &[&str], environment: &[(&str, &str)]) -> CommandOutput {
    eventually("the process is healthy", async || {
        Some(health(words, environment).await).filter(|done| done.code == 0)
    })
    .await
}

#[track_caller]
fn assert_fails(done: &CommandOutput, why: &str) {
    assert!(done.code == 1 && done.err.contains(why), "{done:?}");
}

#[tokio::test]
async fn the_processes_of_the_environment_or_the_file_are_checked_without_a_key() {
    let mut cluster = Cluster::secured(2);
    cluster.start_node(1).await;
    let node = cluster.node(1).address("api").to_owned();
    let own = [
        ("SWITCHBOARD_LISTEN_API", &*node),
        ("SWITCHBOARD_KEY_FILE", "/nowhere/key"),
    ];
    assert_fails(&health(&[], &own).await, "is not ready: the cluster is");
    assert_eq!(
        health(&["--live"], &own).await.out,
        format!("{node} is live\n")
    );
    cluster.start_node(2).await;
    cluster.start_gateway("gw-1").await;
    assert_eq!(
        becomes_healthy(&[], &own).await.out,
        format!("{node} is ready\n")
    );

    let (file, gateway) = (
        cluster.file("config.toml"),
        cluster.gateway("gw-1").address("api").to_owned(),
    );
    let tables = format!(
        "[client]\napi = '{node}'\n[directory]\nlisten_api = '{node}'\n[gateway]\nlisten_api = '{gateway}'"
    );
    std::fs::write(&file, tables).unwrap();
    let config = ["--config", file.to_str().unwrap()];
    assert_eq!(
        becomes_healthy(&config, &[]).await.out,
        format!("{node} is ready\n{gateway} is ready\n")
    );
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    assert_fails(
        &health(&["--live", config[0], config[1]], &[]).await,
        &format!("{gateway} is not live: can't connect"),
    );
}

#[tokio::test]
async fn a_listener_with_a_public_certificate_and_closed_routes_is_understood() {
    let mut cluster = Cluster::secured(1);
    let certificate = Authority::new("unknown").issue(&["chat.example.com"]);
    cluster.set_file(
        "SWITCHBOARD_TLS_CERT_FILE",
        "tls.pem",
        &(certificate.chain + &certificate.key),
    );
    cluster.start_node(1).await;
    let address = cluster.node(1).address("api").to_owned();
    becomes_healthy(&[], &[("SWITCHBOARD_LISTEN_API", &address)]).await;
    becomes_healthy(&["--api", &format!("https://{address}/")], &[]).await;
    // The password of a URL goes only to a verified server.
    let with_password = health(&["--api", &format!("https://me:hush@{address}")], &[]).await;
    assert!(
        with_password.code == 1 && !with_password.err.contains("hush"),
        "{with_password:?}"
    );

    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.start_node_with(1, &["--open-routes", "none"]).await;
    assert_fails(
        &health(&["--api", &address], &[]).await,
        "add `health` to --open-routes",
    );
    assert_eq!(health(&["--live", "--api", &address], &[]).await.code, 0);
}

#[tokio::test]
async fn a_stranger_gets_no_key_and_is_not_healthy() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let wildcard = format!("0.0.0.0:{}", listener.local_addr().unwrap().port());
    let answer = async {
        let (mut stream, mut head) = (listener.accept().await.unwrap().0, Vec::new());
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        stream
            .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok")
            .await
            .unwrap();
        String::from_utf8(head).unwrap()
    };
    let environment = [
        ("SWITCHBOARD_LISTEN_API", &*wildcard),
        ("SWITCHBOARD_KEY", "hush"),
    ];
    let (head, done) = tokio::join!(in_time("a request", answer), health(&[], &environment));
    assert!(
        head.starts_with("GET /readyz ") && head.contains("127.0.0.1") && !head.contains("hush"),
        "{head}"
    );
    assert_fails(&done, "not from an API of Switchboard");
}

#[tokio::test]
async fn every_failure_has_the_exit_code_1() {
    let cluster = Cluster::found(1);
    let mut frozen = StandIn::at(cluster.peer(1));
    frozen.fail(Fault::Frozen).await;
    let api = frozen.address();
    for (words, why) in [
        (["--timeout", "200ms"], "no answer"),
        (["--timeout", "3"], "the unit is missing"),
        (["--config", "/nowhere/config.toml"], "/nowhere/config.toml"),
    ] {
        assert_fails(
            &verb(&["health", "--api", api, words[0], words[1]], &[]).await,
            why,
        );
    }
}
