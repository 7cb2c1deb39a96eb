//! Client sockets, from the HTTP upgrade to the close frame.
//!
//! One task per socket does all reads and writes. The rest of the gateway reaches a client only
//! through its [`Handle`](crate::connection::handle::Handle), which has bounded queues and never
//! waits for the client.

pub(super) mod connection_limit;
pub(super) mod context;
pub(super) mod credentials;
mod follow;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod health;
mod hello;
pub(super) mod json_frames;
pub(super) mod redirects;
pub(super) mod removed_apps;
pub(super) mod revocations;
pub(super) mod subscribe;
pub(super) mod task;
mod tenancy;
#[cfg(test)]
mod tests;
pub(super) mod upgrade;
pub(super) mod user_limit;
