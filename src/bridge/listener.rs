//! HTTP listener of a bridge for its metrics and its readiness.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde_json::json;
use switchboard_api::telemetry;
use switchboard_runtime::net::Listener;
use switchboard_runtime::net::http::{ServeLimits, serve};
use tokio_util::sync::CancellationToken;

use crate::health::Health;

/// Maximum connections. Few programs read metrics.
const CONNECTIONS_MAX: usize = 100;

#[derive(Clone)]
struct ListenerState {
    /// Label of metrics.
    process: Arc<str>,
    health: Health,
}

/// Bound listener.
#[derive(Debug)]
pub struct MetricsListener(Listener);

impl MetricsListener {
    /// Binds the address of `--listen-metrics`.
    ///
    /// # Errors
    /// When the address can't be used.
    pub async fn bind(address: &str) -> io::Result<Self> {
        Listener::bind_setting("--listen-metrics", address)
            .await
            .map(Self)
    }

    /// Address with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }

    /// Serves `/livez`, `/readyz` and `/metrics` until `stop`.
    pub async fn serve(self, health: Health, stop: CancellationToken) {
        let process = telemetry::process_name("bridge", "");
        telemetry::start_counters(&process);

        let router = Router::new()
            .route("/livez", get(async || Json(json!({"live": true}))))
            .route("/readyz", get(readyz))
            .route("/metrics", get(metrics))
            .with_state(ListenerState {
                process: Arc::clone(&process),
                health,
            });

        let limits = ServeLimits {
            connections_max: CONNECTIONS_MAX,
            process,
            ..ServeLimits::default()
        };
        serve(self.0, router, limits, stop).await;
    }
}

async fn readyz(State(state): State<ListenerState>) -> Response {
    match state.health.check() {
        Ok(()) => Json(json!({"ready": true})).into_response(),
        Err(why) => (
            StatusCode::SERVICE_UNAVAILABLE,
            Json(json!({"ready": false, "reason": why})),
        )
            .into_response(),
    }
}

async fn metrics(State(ListenerState { process, health }): State<ListenerState>) -> Response {
    telemetry::process_state(&process, health.check().is_ok(), "", None);
    let text = telemetry::render(&process);

    let content_type = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, content_type)], text).into_response()
}
