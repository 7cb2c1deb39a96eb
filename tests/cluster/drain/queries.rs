//! Redirects of clients whose authorization service needs a parameter of their URL.

use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::harness::Cluster;
use crate::javascript::program::{Client, built};

const QUERY: &str = "tenant=first&ten%61nt=a%26b+c";

async fn authorize(Json(body): Json<Value>) -> Result<Json<Value>, StatusCode> {
    if body["query"]["tenant"] == "a&b c" {
        Ok(Json(json!({ "sub": "alice" })))
    } else {
        Err(StatusCode::UNAUTHORIZED)
    }
}

/// Starts two gateways and their authorization service.
async fn start() -> (Cluster, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let routes = Router::new().route("/", post(authorize));
    let mut service = JoinSet::new();
    service.spawn(async move { axum::serve(listener, routes).await.unwrap() });

    let mut cluster = Cluster::start(1, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        let flags = [
            "--connect-url",
            &url,
            "--connect-query=tenant",
            "--drain=60s",
        ];
        cluster.start_gateway_with(gateway, &flags).await;
    }
    cluster.wait_ready().await;
    (cluster, service)
}

fn url_of(cluster: &Cluster, gateway: &str) -> String {
    format!("ws://{}/ws", cluster.gateway(gateway).address("clients"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_javascript_client_resumes_with_both_transports() {
    let Some(folder) = built().await else { return };
    let (cluster, _service) = start().await;
    let url = format!("{}?{QUERY}", url_of(&cluster, "gw-1"));
    let clients = ["websocket", "sse"].map(|transport| {
        let settings = json!({ "urls": [url], "options": { "transports": [transport] } });
        Client::start(&folder, "node", &settings)
    });
    for client in &clients {
        client.gateway_after(0).await;
    }

    cluster.gateway("gw-1").terminate();
    let is_resume = |event: &Value| event["value"]["resumed"] == true;
    for client in &clients {
        client
            .until("a resume", |events| events.iter().any(is_resume))
            .await;
    }
}
