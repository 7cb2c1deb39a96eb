//! Protocols of clients.

pub(crate) mod goim;
pub(crate) mod native;
pub(crate) mod pusher;
