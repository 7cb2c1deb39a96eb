//! HTTP API of Pusher: `request` checks the signature of a service, `trigger` and `queries` answer.

mod parameters;
pub(crate) mod queries;
mod request;
pub(crate) mod trigger;
