//! HTTP API of directory nodes and gateways: thin handlers over a [`Backend`].
//!
//! A handler parses the request, makes one call, and maps the result. The logic is behind the
//! trait. Every error has the format of [`switchboard_wire::http::ErrorBody`].
//!
//! A route is declared once, as a `route::Route` beside its handler in `routes/` or `compat/`.
//! `catalog` lists these files; the router, `middleware/` and `openapi/` read the declarations.
//!
//! `session_stream` serves session streams, whose requests share the logic of these handlers.
//!
//! Beside the handlers: [`signature`] of requests to webhooks and upstream services, [`telemetry`]
//! and [`logs`], the [`diagnosis`] of faults, [`pattern`] for names, [`token_bucket`] for rates.

mod answer;
pub mod app_metrics;
mod audit;
mod backend;
mod catalog;
mod compat;
mod console;
mod context;
pub mod diagnosis;
mod error;
mod extract;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
pub mod gauge_sets;
mod json_text;
mod limits;
pub mod logs;
pub mod marks;
mod metric_table;
mod middleware;
pub mod nodes;
mod openapi;
mod own_node;
mod policy;
mod process_metrics;
pub mod pusher;
mod request_metrics;
mod room_feeds;
mod route;
mod router;
mod routes;
mod rule;
mod session_stream;
mod shared_reads;
pub mod spelling;
pub mod telemetry;
#[cfg(any(test, feature = "testing"))]
#[cfg_attr(
    not(test),
    expect(dead_code, reason = "tests use all of it, fuzzing does not")
)]
#[expect(
    clippy::unwrap_used,
    reason = "it is for tests, which end where what they believe is wrong"
)]
mod testing;
#[cfg(test)]
mod tests;
pub mod token_bucket;
pub mod webhook_sender;

pub use switchboard_directory::pattern;
pub use switchboard_push::shares;
pub use switchboard_runtime::signature;

pub use backend::{
    AccessBackend, Backend, BackendRole, Backup, DeliveryBackend, DirectoryBackend, Feed,
    FeedError, FeedItem, FeedRequest, ForwardedResponse, GatewayRole, History, NodeRole,
    OfflineUser, OfflineUsers, StateError, StateHashRequest, TopicsRequest,
};
pub use limits::{ApiLimits, DefaultTtls, PUSH_BYTES_CEILING};
pub use middleware::access::TrustedProcess;
pub use own_node::OwnNode;
pub use policy::{AccessPolicy, GoimNodes, KeyPolicy, Origin};
pub use router::{ApiRouter, router, routers};
pub use routes::apps::fixed::fixed_app;
pub use routes::logout::LOGOUT_KEPT_MS;
pub use routes::users::offline_causes;
pub use webhook_sender::is_over as webhook_is_over;

use context::{Api, unexpected};
use error::Error;
