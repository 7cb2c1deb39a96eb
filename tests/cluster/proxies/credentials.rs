//! Credentials of clients and services behind each configuration: they reach the gateway, and no
//! log of the proxy.

use axum::http::Method;
use axum::{Json, Router};
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::{Socket, SocketEvent};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::programs::{self, Configuration, Proxy};
use crate::harness::{Cluster, Process, eventually, in_time};

const TOKEN_BYTES_MAX: usize = 16 << 10;

/// Part of every credential. A log may have only the start or the end of a long one.
const MARK: &str = "hush";

/// Configurations that log requests, or their failures.
const LOGGING: [&str; 3] = ["nginx", "caddy", "apache"];

fn longest_token() -> String {
    MARK.repeat(TOKEN_BYTES_MAX / MARK.len())
}

/// Authorization service that names each client after the credentials that have arrived.
async fn authorize(Json(request): Json<Value>) -> Json<Value> {
    let user = if request["token"] != longest_token() {
        "without-token"
    } else if request["cookie"].is_null() {
        "without-cookie"
    } else {
        "complete"
    };
    Json(json!({ "sub": user }))
}

async fn start_cluster() -> (Cluster, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let routes = Router::new().fallback(authorize);
    let mut service = JoinSet::new();
    service.spawn(async move { axum::serve(listener, routes).await.unwrap() });

    let mut cluster = Cluster::start(1, 0).await;
    let flags = ["--trusted-proxies", "127.0.0.1", "--connect-url", &url];
    for gateway in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(gateway, &flags).await;
    }
    cluster.wait_ready().await;
    (cluster, service)
}

async fn start_proxy(configuration: &Configuration, cluster: &Cluster) -> Option<Proxy> {
    // Caddy logs a request only when it gives up.
    let changes: &[(&str, &str)] = match configuration.name {
        "caddy" => &[("lb_try_duration 60s", "lb_try_duration 1s")],
        _ => &[],
    };
    let proxy = configuration.start(cluster, changes).await?;

    cluster
        .http
        .wait_ready(&format!("http://{}", proxy.clients))
        .await;
    Some(proxy)
}

/// Connects as a page of the proxy's own origin, and returns the user or the refusal. The gateway
/// passes the cookie on only if `Host` arrives unchanged.
async fn connect(proxy: &Proxy, path: &str, header: Option<(&str, &str)>) -> String {
    let origin = format!("http://{}", proxy.clients);
    let cookie = format!("session={MARK}");
    let mut headers = vec![("origin", origin.as_str()), ("cookie", cookie.as_str())];
    headers.extend(header);

    let stream = TcpStream::connect(&proxy.clients).await.unwrap();
    let upgrade = Socket::open_on(stream, &proxy.clients, path, &headers);
    let mut socket = match in_time("an upgrade", upgrade).await {
        Ok(socket) => socket,
        Err(refusal) => return refusal.to_string(),
    };

    let SocketEvent::Frame(welcome) = in_time("a welcome", socket.event()).await else {
        return "closed".to_owned();
    };
    welcome["user"].as_str().unwrap().to_owned()
}

/// Describes each place of the longest token with which a client does not get through.
async fn blocked_credentials(proxy: &Proxy) -> Vec<String> {
    let token = longest_token();
    let query = format!("/ws?token={token}");
    let bearer = format!("Bearer {token}");
    let protocols = format!("switchboard.v1,bearer.{token}");
    let places = [
        (query.as_str(), None),
        ("/ws", Some(("authorization", bearer.as_str()))),
        ("/ws", Some(("sec-websocket-protocol", protocols.as_str()))),
    ];

    let mut faults = Vec::new();
    for (path, header) in places {
        let outcome = connect(proxy, path, header).await;
        if outcome != "complete" {
            let place = header.map_or("query", |(name, _)| name);
            faults.push(format!("{}, {place}: {outcome}", proxy.name));
        }
    }
    faults
}

/// Sends credentials in every place to both ports, until the proxy has logged such a request.
async fn send_in_vain(cluster: &Cluster, proxy: &Proxy) {
    let path = format!("/sse?token={MARK}&resume={MARK}&last_event_id={MARK}");
    let bearer = format!("Bearer {MARK}");
    let page = format!("http://chat.test/?token={MARK}");
    let headers = [
        ("authorization", bearer.as_str()),
        ("referer", page.as_str()),
        ("sec-websocket-protocol", MARK),
        ("last-event-id", MARK),
        ("cookie", MARK),
    ];
    let ports = [format!("http://{}", proxy.clients), proxy.api.clone()];

    eventually(&format!("{} logs a failure", proxy.name), async || {
        for url in &ports {
            // Some proxies close the connection without an answer.
            let request = cluster.http.send(Method::GET, url, &path, &headers, None);
            let _ = request.await;
        }
        (!LOGGING.contains(&proxy.name) || proxy.logs().contains("/sse")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_configuration_passes_the_longest_token_and_the_host_and_logs_no_credential() {
    let (mut cluster, _service) = start_cluster().await;
    let starts = programs::ALL
        .iter()
        .map(|configuration| start_proxy(configuration, &cluster));
    let proxies: Vec<Proxy> = join_all(starts).await.into_iter().flatten().collect();

    let mut faults = Vec::new();
    for proxy in &proxies {
        faults.extend(blocked_credentials(proxy).await);
    }

    cluster.gateways.values_mut().for_each(Process::kill);
    join_all(proxies.iter().map(|proxy| send_in_vain(&cluster, proxy))).await;
    for proxy in &proxies {
        if let Some(line) = proxy.logs().lines().find(|line| line.contains(MARK)) {
            faults.push(format!("{} logs {line:.300}", proxy.name));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
