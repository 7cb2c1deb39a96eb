//! HTTP APIs of other servers, for their services.

pub(crate) mod goim;
pub(crate) mod pusher;
