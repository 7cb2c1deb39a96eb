//! Playground: a page with two chats through the gateways of the development cluster, and buttons
//! that kill, freeze and drain these gateways, and kill directory nodes.
//!
//! The page and its routes have a listener of their own on a loopback address. The API of the
//! cluster does not have them.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::middleware::from_fn_with_state;
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use switchboard_gateway as gateway;
use switchboard_runtime::net::Listener;
use switchboard_runtime::net::http::{ListenerInfo, ServeLimits, serve};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::cluster::ApiRefusal;
use super::page_access::refusal;
use super::playground_state::Playground;
use super::supervisor::{ProcessAction, ProcessError, ProcessHandle};
use super::{chat_service, live_view, page, page_access};
use crate::cli::CommandError;
use crate::config::{DevArgs, Ports};
use crate::roles::failed;

/// Port of the page, if it is free.
const PORT: u16 = 7000;

/// Maximum size of a request body. A chat message is short.
const BODY_MAX: usize = 16 << 10;

/// Time for the last answers when the cluster ends.
const DRAIN: Duration = Duration::from_millis(200);

/// Reason why a button had no effect.
#[derive(Debug, thiserror::Error)]
enum ActionError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Api(#[from] ApiRefusal),
    #[error("a node can be killed and started")]
    NotForNodes,
}

/// Reason why a page of this origin can't have clients at these gateways; `None` if it can.
pub(super) fn why_unavailable(
    args: &DevArgs,
    settings: &gateway::Settings,
    origin: &str,
) -> Option<&'static str> {
    if args.secure {
        Some("browsers do not trust the generated certificate of --secure")
    } else if settings.asks_who_clients_are() {
        Some("its two users have no credentials for gateways that authenticate clients")
    } else if settings
        .origins
        .as_ref()
        .is_some_and(|allowed| !allowed.iter().any(|pattern| pattern.fits(origin)))
    {
        Some("--client-allowed-origins leaves out its page")
    } else {
        None
    }
}

/// Binds the listener of the page.
pub(super) async fn bind(ports: Ports) -> Result<Listener, CommandError> {
    if ports == Ports::Fixed
        && let Ok(listener) = Listener::bind(&format!("127.0.0.1:{PORT}")).await
    {
        return Ok(listener);
    }
    Listener::bind("127.0.0.1:0").await.map_err(failed)
}

impl Playground {
    /// Serves the page until `stop`.
    pub(super) async fn serve(self, listener: Listener, stop: CancellationToken) {
        let address = listener.address();
        let limits = ServeLimits {
            drain: DRAIN,
            process: Arc::from("playground"),
            ..ServeLimits::default()
        };

        let clients = self
            .cluster
            .gateways
            .iter()
            .filter_map(|gateway| gateway.addresses.clients.as_ref());
        let sockets = clients.map(|address| format!("ws://{address}"));
        let policy = page::content_security_policy(&sockets.collect::<Vec<_>>());

        let routes = Router::new()
            .route("/live", get(live))
            .route("/messages", post(chat_service::push))
            .route("/{role}/{id}/{action}", post(act))
            .with_state(Arc::new(self))
            .merge(page::routes(&policy))
            .layer(DefaultBodyLimit::max(BODY_MAX))
            .layer(from_fn_with_state(address.port(), page_access::check));
        serve(listener, routes, limits, stop).await;
    }

    /// Acts on a process. Returns the moment when the action took effect.
    async fn act(
        &self,
        role: Role,
        process: &ProcessHandle,
        action: Action,
    ) -> Result<Instant, ActionError> {
        match (role, action) {
            (_, Action::Kill) => Ok(process.act(ProcessAction::Kill).await?),
            (Role::Gateways, Action::Freeze) => Ok(process.act(ProcessAction::Freeze).await?),
            (Role::Gateways, Action::Drain) => {
                // All clients leave at once, because there are two.
                let plan = json!({ "rate_per_s": 0, "jitter_ms": 0, "deadline_ms": 15_000 });
                self.change_drain(process, Method::POST, &plan).await
            }
            (Role::Gateways, Action::Start) if process.status().is_running() => {
                self.change_drain(process, Method::DELETE, &Value::Null)
                    .await
            }
            (_, Action::Start) => Ok(process.act(ProcessAction::Start).await?),
            (Role::Nodes, Action::Freeze | Action::Drain) => Err(ActionError::NotForNodes),
        }
    }

    async fn change_drain(
        &self,
        gateway: &ProcessHandle,
        method: Method,
        plan: &Value,
    ) -> Result<Instant, ActionError> {
        let began = Instant::now();
        let path = format!("/v1/gateways/{}/drain", gateway.addresses.id);
        let answer = self.cluster.request(method, &path, HeaderMap::new(), plan);
        answer.await.success()?;
        Ok(began)
    }
}

/// Group of processes.
#[derive(Debug, Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Role {
    Nodes,
    Gateways,
}

/// Button of a process.
#[derive(Debug, Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    Kill,
    Freeze,
    Drain,
    /// Ends each of the other three.
    Start,
}

async fn live(
    State(playground): State<Arc<Playground>>,
    Extension(listener): Extension<Arc<ListenerInfo>>,
) -> impl IntoResponse {
    let items = live_view::items(playground)
        .await
        .take_until(listener.stop.clone().cancelled_owned());
    Sse::new(items.map(|item| Event::default().json_data(item)))
}

async fn act(
    State(playground): State<Arc<Playground>>,
    Path((role, id, action)): Path<(Role, String, Action)>,
) -> Result<StatusCode, Response> {
    let cluster = &playground.cluster;
    let processes = match role {
        Role::Nodes => &cluster.nodes,
        Role::Gateways => &cluster.gateways,
    };
    let process = processes.iter().find(|process| process.addresses.id == id);
    let process = process.ok_or_else(|| {
        refusal(
            StatusCode::NOT_FOUND,
            &format!("there is no process {id:?}"),
        )
    })?;

    let was = process.status().state;
    let moment = playground
        .act(role, process, action)
        .await
        .map_err(|why| refusal(StatusCode::CONFLICT, &why.to_string()))?;

    // Nobody may be listening.
    let _ = playground.actions.send(json!({
        "type": "action",
        "at": playground.at(moment),
        "role": role,
        "id": id,
        "action": action,
        "was": was,
        "nodes_running": cluster.nodes_running(),
        "nodes": cluster.nodes.len(),
    }));
    Ok(StatusCode::NO_CONTENT)
}
