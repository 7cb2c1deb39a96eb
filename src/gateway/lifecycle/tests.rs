//! Gateway without a reachable directory: it runs, reports why it is not ready, and ends when it is
//! stopped.

use axum::http::{HeaderMap, Method, StatusCode};
use bytes::Bytes;
use switchboard_deadline::Deadline;
use switchboard_directory::Policy;
use switchboard_peer::links::Routes;
use switchboard_wire::peer::{Hello, Purpose};

use super::*;
use switchboard_test_support::patience;

fn settings() -> Settings {
    let any = || String::from("127.0.0.1:0");
    Settings {
        id: String::from("gw-1"),
        directory: vec![String::from("127.0.0.1:1")],
        listen_clients: any(),
        listen_api: any(),
        listen_peer: any(),
        ..Settings::default()
    }
}

#[tokio::test]
async fn without_a_directory_a_gateway_is_up_but_not_ready_and_stops_when_told() {
    let stop = CancellationToken::new();
    let kill = CancellationToken::new();
    let running = Gateway::start(settings(), stop.clone(), kill)
        .await
        .unwrap();
    let http = Client::new();
    let get = async |address: SocketAddr, path: &str| {
        let url = format!("http://{address}{path}");
        http.request(
            Method::GET,
            &url,
            HeaderMap::new(),
            Bytes::new(),
            patience(),
        )
        .await
        .unwrap()
    };
    assert_eq!(get(running.api, "/livez").await.status, StatusCode::OK);
    let ready = get(running.api, "/readyz").await;
    assert_eq!(ready.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(
        String::from_utf8_lossy(&ready.body).contains("no session"),
        "{:?}",
        ready.body
    );
    assert_eq!(
        get(running.clients, "/ws").await.status,
        StatusCode::UPGRADE_REQUIRED
    );
    let cluster = settings().cluster;
    let hello = Hello::new(cluster, "node 1", Purpose::Identify);
    let routes = Routes::new(&hello.cluster, &hello.from);
    let dialed = routes
        .dial(
            &running.peer.to_string(),
            &hello,
            Deadline::after(patience()),
        )
        .await
        .unwrap();
    assert_eq!(
        (dialed.name.as_str(), dialed.nonce.len()),
        ("gateway gw-1", 16)
    );
    stop.cancel();
    Deadline::after(patience())
        .limit(running.wait())
        .await
        .expect("it ends in time")
        .unwrap();
}

#[tokio::test]
async fn a_gateway_ends_at_once_when_it_is_killed() {
    let stop = CancellationToken::new();
    let kill = CancellationToken::new();
    let running = Gateway::start(settings(), stop, kill.clone())
        .await
        .unwrap();
    kill.cancel();
    Deadline::after(patience())
        .limit(running.wait())
        .await
        .expect("it ends in time")
        .unwrap();
}

#[tokio::test]
async fn settings_that_make_no_sense_are_refused_in_words() {
    let start = async |change: fn(&mut Settings)| {
        let mut settings = settings();
        change(&mut settings);
        let tokens = (CancellationToken::new(), CancellationToken::new());
        Gateway::start(settings, tokens.0, tokens.1)
            .await
            .expect_err("refused")
            .to_string()
    };
    assert!(
        start(|settings| settings.policy = Policy::multi(0))
            .await
            .contains("at least one connection")
    );
    assert!(
        start(|settings| settings.id = String::new())
            .await
            .contains("gateway id")
    );
    assert!(
        start(|settings| settings.directory.clear())
            .await
            .contains("directory")
    );
    assert!(
        start(|settings| settings.lease = Duration::from_secs(1))
            .await
            .contains("3s to 60s")
    );
    assert!(
        start(|settings| settings.listen_api = String::from("nowhere"))
            .await
            .contains("can't listen on nowhere")
    );
}
