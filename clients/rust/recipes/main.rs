//! Servers of the manual, as printed. The argument `guide` or `reference` chooses the page.

use std::env;

use axum::extract::Query;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::routing::get;
use axum::{BoxError, Router};
use serde::Deserialize;
use tokio::net::TcpListener;

#[derive(Deserialize)]
struct Login {
    user: String,
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let apis = env::var("SWITCHBOARD_APIS")?;
    let key = env::var("SWITCHBOARD_KEY")?;

    match env::args().nth(1).as_deref() {
        Some("guide") => include!(concat!(env!("OUT_DIR"), "/guide.rs")),
        Some("reference") => include!(concat!(env!("OUT_DIR"), "/reference.rs")),
        _ => Err("usage: printed-server guide|reference".into()),
    }
}

/// Passes each socket and its user to `serve`.
async fn listen<Serve, Task>(serve: Serve) -> Result<(), BoxError>
where
    Serve: FnOnce(WebSocket, String) -> Task + Clone + Send + Sync + 'static,
    Task: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let upgrade = async move |Query(login): Query<Login>, upgrade: WebSocketUpgrade| {
        upgrade.on_upgrade(async move |socket| {
            if let Err(end) = serve(socket, login.user).await {
                eprintln!("a socket has ended: {end}");
            }
        })
    };

    let listener = TcpListener::bind(env::var("LISTEN")?).await?;
    Ok(axum::serve(listener, Router::new().route("/", get(upgrade))).await?)
}
