//! Addresses of Redis servers, and connections to them, for the bridge and the message store.
//!
//! The clients of the `redis` crate for Sentinel and Cluster open their own sockets, without the
//! authorities and limits of this process, and repeat commands that may have taken effect. So only
//! its parser and its multiplexed connection are used.

mod address;
mod connection;
mod dialer;
mod sentinel;

pub use address::{Address, Host, Location, Sentinels};
pub use connection::{Connection, late};
pub use dialer::{ClientCertificateError, Dialer, Transport};
pub use sentinel::SentinelClient;
