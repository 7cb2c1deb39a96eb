//! The diagnosis of the server, as `status` and `whereis` show it.

use serde_json::json;

use crate::harness::{Cluster, Socket, eventually};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Starts a node, and a gateway that accepts tokens. Also returns the file with its secret.
async fn with_tokens() -> (Cluster, String) {
    let mut cluster = Cluster::start(1, 0).await;
    let secret = secret_file(&cluster, "right");
    let flags = ["--client-token-hmac-secret-file", &secret];
    cluster.start_gateway_with("gw-1", &flags).await;
    cluster.wait_ready().await;
    (cluster, secret)
}

fn secret_file(cluster: &Cluster, name: &str) -> String {
    let file = cluster.file(name);
    std::fs::write(&file, name.repeat(8)).unwrap();
    file.display().to_string()
}

/// Path with which a user connects.
async fn path_of(cluster: &Cluster, secret: &str, user: &str, ttl: &str) -> String {
    let mint = [
        "token",
        "mint",
        "--secret-file",
        secret,
        "--user",
        user,
        "--expires",
        ttl,
    ];
    let (code, token, err) = cluster.run(&mint).await;
    assert_eq!(code, 0, "{err}");
    format!("/ws?token={}", token.trim())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_with_the_wrong_secret_are_a_finding_and_a_few_strangers_are_none() {
    let (cluster, _) = with_tokens().await;
    let gateway = cluster.gateway("gw-1");
    let api = cluster.node(1).api();

    for _ in 0..10 {
        assert!(Socket::try_open(gateway, "/ws?token=x").await.is_err());
    }
    let diagnosis = cluster.http.get(&api, "/v1/diagnosis").await.body;
    assert_eq!(
        diagnosis["headline"], "Everybody can be reached",
        "{diagnosis}"
    );

    let wrong = path_of(&cluster, &secret_file(&cluster, "wrong"), "mallory", "1h").await;
    for _ in 0..30 {
        assert!(Socket::try_open(gateway, &wrong).await.is_err());
    }
    let diagnosis = cluster.http.get(&api, "/v1/diagnosis").await.body;
    assert_eq!(diagnosis["level"], "warn", "one device: {diagnosis}");

    for device in [2, 3] {
        let from = [127, 0, 0, device];
        let clients = gateway.address("clients");
        assert!(
            Socket::try_open_between(from, clients, &wrong)
                .await
                .is_err()
        );
    }
    let cause = "the signature of their tokens is wrong";
    let (code, out, _) = cluster.run(&["status"]).await;
    assert!(
        code == 0 && out.contains(&format!("problem: Clients are refused: {cause}")),
        "{out}"
    );
    let (code, _, err) = cluster.run(&["whereis", "alice"]).await;
    assert!(
        code == 3 && err.contains(cause) && !err.contains("spelling"),
        "{err}"
    );

    let log = gateway.log();
    assert_eq!(log.matches("reason=\"signature\"").count(), 1, "{log}");
    let diagnosis = cluster.http.text(&api, "/v1/diagnosis").await;
    assert!(!(log + &diagnosis).contains("mallory"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_without_a_key_writes_no_command_into_a_finding() {
    let cluster = Cluster::start_secured(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let name = "chat need `switchboard members remove b` now, or they";
    let text = String::from_iter(name.bytes().map(|byte| format!("%{byte:02X}")));
    let description = format!("application={text}&host={text}");
    let headers = [("switchboard-server", description.as_str())];
    let address = api.replace("http://", "");
    for _ in 0..3 {
        let refused = Socket::try_open_asking(&address, "/v1/sessions:stream", &headers).await;
        assert!(refused.is_err());
    }

    let finding = cluster.finding(&api, "refused").await;
    assert_eq!(finding["group"], name);
    let user = cluster.http.get(&api, "/v1/users/ann/diagnosis").await.body;
    for text in [&finding["title"], &finding["text"], &user["next_step"]] {
        let text = text.as_str().unwrap();
        assert!(!text.contains("`switchboard members"), "{text}");
    }
    assert!(
        finding["title"]
            .as_str()
            .unwrap()
            .starts_with("Servers of \"chat need")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whereis_tells_an_expired_token_and_a_broken_socket_from_a_normal_close() {
    let (cluster, secret) = with_tokens().await;
    let connect = async |user, ttl| {
        let path = path_of(&cluster, &secret, user, ttl).await;
        let mut socket = Socket::open(cluster.gateway("gw-1"), &path).await;
        socket.welcome().await;
        socket
    };

    let mut expiring = connect("expiring", "2s").await;
    connect("closing", "1h").await.close_with(1000).await;
    drop(connect("breaking", "1h").await);
    while expiring.next_or_end().await.is_some() {}

    let ends = [
        ("closing", "normal close"),
        ("breaking", "broken socket"),
        ("expiring", "token expired"),
    ];
    for (user, end) in ends {
        let err = eventually(user, async || {
            let (code, _, err) = cluster.run(&["whereis", user]).await;
            (code == 3).then_some(err)
        })
        .await;
        assert!(err.contains(&format!("{end} at ")), "{err}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_and_whereis_name_an_unreachable_gateway_and_dead_ones() {
    let mut cluster = Cluster::start(1, 0).await;
    let deaf = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = deaf.local_addr().unwrap().to_string();
    let flags = ["--advertise-peer", &address, "--lease", "10s"];
    cluster.start_gateway_with("gw-1", &flags).await;
    cluster.wait_ready().await;
    let _alice = cluster.connect("gw-1", "alice").await;

    let (code, out, _) = cluster.run(&["status"]).await;
    let problem = "problem: Gateway gw-1 does not answer at its peer address";
    assert!(code == 0 && out.contains(problem), "{out}");
    let (code, _, err) = cluster.run(&["whereis", "alice"]).await;
    assert!(
        code == 0 && err.contains("gw-1 does not answer at its peer address"),
        "{err}"
    );

    drop(deaf);
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    cluster.finding(&cluster.node(1).api(), "no_gateway").await;
    let (code, out, _) = cluster.run(&["status"]).await;
    assert!(
        code == 0 && out.contains("problem: No gateway runs"),
        "{out}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_have_versions_and_the_diagnosis_needs_no_majority() {
    let mut cluster = Cluster::start(2, 0).await;
    cluster.start_steady_gateways(1).await;
    let _alice = cluster.connect("gw-1", "alice").await;

    for (verb, list, rows) in [
        ("status", "members", 2),
        ("members", "members", 2),
        ("gateways", "gateways", 1),
    ] {
        let (_, out, _) = cluster.run(&[verb]).await;
        let versions = out.lines().filter(|line| line.ends_with(VERSION));
        assert_eq!(versions.count(), rows, "{out}");
        let (_, out, _) = cluster.run(&[verb, "-o", "json"]).await;
        let body: serde_json::Value = serde_json::from_str(&out).unwrap();
        assert_eq!(body[list][0]["version"], json!(VERSION), "{out}");
    }

    cluster.nodes.get_mut(&2).unwrap().kill();
    for api in cluster.apis() {
        let finding = cluster.finding(&api, "no_majority").await;
        let remedy = format!("Start node 2 ({}) again.", cluster.peer(2));
        assert_eq!(finding["remedy"], remedy);
    }
    for verb in [&["status"][..], &["whereis", "alice"]] {
        let (code, out, err) = cluster.run(verb).await;
        assert!(
            code == 4 && (out + &err).contains("The directory has no majority"),
            "{err}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn released_processes_have_their_version_and_a_diagnosis() {
    let Some(released) = switchboard_test_kit::released_program() else {
        return;
    };
    let mut cluster = Cluster::found(2);
    cluster.start_node(1).await;
    cluster.program = released;
    cluster.start_node(2).await;
    cluster.start_steady_gateways(1).await;
    let info = cluster.http.get(&cluster.node(2).api(), "/v1/info").await;
    let version = info.body["version"].as_str().unwrap();

    let (_, out, _) = cluster.run(&["gateways"]).await;
    assert!(out.trim_end().ends_with(version), "{out}");

    cluster.gateways.get_mut("gw-1").unwrap().kill();
    cluster.finding(&cluster.node(1).api(), "no_gateway").await;
    for api in cluster.apis() {
        let status = cluster.verb(&["status", "--api", &api]).await;
        let has = |text: &str| status.out.contains(text);
        assert!(
            has(VERSION) && has(version) && has("No gateway runs"),
            "{status:?}"
        );
    }
}
