//! Processes that may open fewer files than their limits need.

use std::process::Stdio;

use futures_util::future::join_all;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::harness::{Cluster, PROGRAM, Socket, eventually, in_time};
use crate::session_streams::process::Stream;

/// Files with which a gateway has 512 clients and 64 connections to its API, or up to 320 of these.
const FILES: usize = 768;

/// Clients that connect at once: fewer than the files that stay free for handshakes.
const GROUP: usize = 16;

/// Command that runs a program with this limit of open files.
pub fn limited(files: usize) -> Vec<String> {
    vec![
        String::from("sh"),
        String::from("-c"),
        format!(r#"ulimit -n {files} && exec "$0" "$@""#),
    ]
}

/// Cluster whose processes have started with [`FILES`].
async fn start() -> Cluster {
    // The test has the other end of each socket.
    switchboard_runtime::net::raise_open_files_limit();

    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    for process in cluster
        .gateways
        .values_mut()
        .chain(cluster.nodes.values_mut())
    {
        process.terminate();
        process.ended().await;
        process.launch().prefix = limited(FILES);
        process.restart().await;
    }

    cluster.wait_ready().await;
    cluster
}

/// Begins a call that waits for as long as its connection is open.
async fn begin_call(address: &str) -> TcpStream {
    let body = json!({ "event": "e", "wait_ms": 300_000 }).to_string();
    let headers = format!(
        "Host: {address}\r\nContent-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    let request = format!("POST /v1/users/nobody/call HTTP/1.1\r\n{headers}\r\n\r\n{body}");

    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(request.as_bytes()).await.unwrap();
    connection
}

/// Connects a client, unless the gateway tells it that it is full.
async fn connect(cluster: &Cluster, number: usize) -> Option<Socket> {
    let mut socket =
        Socket::open(cluster.gateway("gw-1"), &format!("/ws?user=user-{number}")).await;
    let frame = socket.next().await.unwrap();

    assert!(
        frame["type"] == "welcome" || frame["code"] == 4101,
        "{frame}"
    );
    (frame["type"] == "welcome").then_some(socket)
}

/// Adds clients until the gateway is full.
async fn fill(cluster: &Cluster, clients: &mut Vec<Socket>) {
    loop {
        let wanted = clients.len() + GROUP;
        let group = join_all((clients.len()..wanted).map(|number| connect(cluster, number))).await;

        clients.extend(group.into_iter().flatten());
        if clients.len() < wanted {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_api_and_clients_each_get_the_files_that_the_other_leaves() {
    let cluster = start().await;
    let api = cluster.gateway("gw-1").api();
    assert!(
        cluster
            .gateway("gw-1")
            .log()
            .contains("320 API connections, not 10000 (--api-connections-max)")
    );
    assert!(
        cluster
            .node(1)
            .log()
            .contains("192 watches and session streams, not 1000 (--watches-max)")
    );

    let calls = join_all((0..80).map(|_| begin_call(cluster.gateway("gw-1").address("api")))).await;
    let are_open = async || cluster.metric(&api, "switchboard_calls_open").await == 80.0;
    eventually("all calls are open", async || {
        are_open().await.then_some(())
    })
    .await;

    let mut streams = Vec::new();
    for group in 0..6 {
        let start = async |number| {
            Stream::start(&cluster, "gw-1", &format!("worker-{group}-{number}")).await
        };
        streams.extend(join_all((0..GROUP).map(start)).await);
    }

    let mut clients = Vec::new();
    fill(&cluster, &mut clients).await;
    assert!((400..500).contains(&clients.len()), "{}", clients.len());

    // A new connection still finds a file.
    let push = [
        "push",
        "user",
        "user-0",
        "--data",
        r#""hello""#,
        "--api",
        &api,
    ];
    let pushed = cluster.verb(&push).await;
    assert_eq!(pushed.code, 0, "{pushed:?}");
    assert_eq!(clients[0].expect_push().await, "hello");

    drop((calls, streams));
    eventually(
        "clients take the files of the calls and streams",
        async || {
            fill(&cluster, &mut clients).await;
            (clients.len() == 512).then_some(())
        },
    )
    .await;
    assert!(!cluster.gateway("gw-1").log().contains("can't be accepted"));
}

#[tokio::test]
async fn config_check_names_every_lowered_limit_of_every_role() {
    let cluster = Cluster::found(1);
    let gateway = switchboard_test_kit::arguments::gateway(
        "gw-1",
        &cluster.gateway_ip("gw-1"),
        &[cluster.peer(1)],
    );
    let serve = vec![
        String::from("serve"),
        format!("--data-dir={}", cluster.file("data").display()),
    ];
    let of_api = ["(--api-connections-max)", "open calls", "(--watches-max)"];
    let of_clients = ["(--connections-max)", "(--handshakes-max)"];
    let all = [&of_api[..], &of_clients].concat();

    for (role, flag, phrases) in [
        (gateway.clone(), None, &all[..]),
        (
            gateway,
            Some("--api-connections-max=40000"),
            &["256 clients, not", "320 API connections, not 40000"],
        ),
        (cluster.node_arguments(1), None, &of_api),
        (
            cluster.node_arguments(1),
            Some("--api-connections-max=40000"),
            &["512 API connections, not 40000"],
        ),
        (serve, None, &all),
        (vec![String::from("dev")], None, &all),
    ] {
        let prefix = limited(FILES);
        let mut command = Command::new(&prefix[0]);
        command
            .args(&prefix[1..])
            .args([PROGRAM, "config", "check"])
            .args(&role)
            .args(flag);
        command
            .env_remove("SWITCHBOARD_CONFIG")
            .stdin(Stdio::null());

        let output = in_time("config check", command.output()).await.unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(
            output.status.success() && phrases.iter().all(|phrase| said.contains(phrase)),
            "{role:?}: {said}"
        );
    }
}
