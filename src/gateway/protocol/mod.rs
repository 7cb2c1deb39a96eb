//! Protocols of clients. Each is a folder that implements [`Protocol`](crate::driver::Protocol) and
//! has its ways in.

mod client_events;
pub(crate) mod goim;
pub(crate) mod native;
pub(crate) mod pusher;
