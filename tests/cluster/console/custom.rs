//! Custom gateways, and the server behind their `deliver_url`.

use std::time::Duration;

use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

use crate::harness::Cluster;

/// Lease that no slow machine lets run out.
pub const LONG_LEASE: Duration = Duration::from_secs(60);

/// Opens a session with the users `NAME-1` to `NAME-N`. Its lease is renewed until the result is
/// dropped.
pub async fn gateway(
    cluster: &Cluster,
    name: &str,
    users: u64,
    url: Option<&str>,
    lease: Duration,
) -> JoinSet<()> {
    let api = cluster.node(1).api();
    let session = json!({ "gateway": name, "deliver_url": url, "lease_ms": lease.min(LONG_LEASE).as_millis() });
    let session = cluster.http.open_session(&api, session).await;
    let renewed = session.clone();
    let mut renewals = JoinSet::new();
    renewals.spawn(async move {
        let mut ticks = tokio::time::interval(Duration::from_millis(500));
        loop {
            ticks.tick().await;
            // The next renewal makes up for one that fails.
            renewed.renew(&api).await;
        }
    });
    let register =
        |serial| json!({ "op": "register", "serial": serial, "user": format!("{name}-{serial}") });
    for ops in (1..=users).map(register).collect::<Vec<_>>().chunks(500) {
        session.apply(&cluster.node(1).api(), json!(ops)).await;
    }
    renewals
}

/// Port that refuses connections until it is opened.
pub struct ClosedPort(TcpSocket);

impl ClosedPort {
    pub fn bind() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Self(socket)
    }

    pub fn url(&self) -> String {
        format!("http://{}/", self.0.local_addr().unwrap())
    }

    /// Accepts webhooks, and reports every push as written, until the result is dropped.
    pub fn open(self) -> JoinSet<()> {
        let routes = Router::new().fallback(async |Json(body): Json<Value>| {
            let connections = body["connections"].as_array().into_iter().flatten();
            let results: Vec<_> = connections
                .map(|id| json!({ "connection": id, "status": "written" }))
                .collect();
            Json(json!({ "results": results }))
        });
        let (listener, mut server) = (self.0.listen(16).unwrap(), JoinSet::new());
        server.spawn(async move { axum::serve(listener, routes).await.unwrap() });
        server
    }
}
