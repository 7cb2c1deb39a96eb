//! Transports of clients.

pub(crate) mod frames;
pub(crate) mod read_throttle;
pub(crate) mod sink;
pub(crate) mod websocket;
