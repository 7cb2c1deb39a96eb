//! Sender's side of recovery. It follows the rule in `recovery` of the package `gateway`: a message
//! reaches its client, or the client or the sender is told.
//!
//! - [`detached`] leaves a message for detached clients, or the news that they missed one
//! - [`former_connections`] remembers which gateways may have such clients
//! - [`gateway_search`] asks the gateways when that memory has a gap
//! - [`backlog`] tells custom gateways what they may have missed

pub(crate) mod backlog;
mod detached;
pub(crate) mod former_connections;
pub(crate) mod gateway_search;
