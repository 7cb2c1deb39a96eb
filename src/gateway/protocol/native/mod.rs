//! Client sockets, from the HTTP upgrade to the close frame.
//!
//! One task per socket does all reads and writes. The rest of the gateway reaches a client only
//! through its [`Handle`](crate::connection::handle::Handle), which has bounded queues and never
//! waits for the client.

pub(crate) mod connection_limit;
pub(crate) mod context;
pub(crate) mod credentials;
mod follow;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod health;
mod hello;
pub(crate) mod json_frames;
pub(crate) mod redirects;
pub(crate) mod removed_apps;
pub(crate) mod revocations;
pub(crate) mod subscribe;
pub(crate) mod task;
mod tenancy;
#[cfg(test)]
mod tests;
pub(crate) mod upgrade;
pub(crate) mod user_limit;
