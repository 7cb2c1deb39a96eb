//! Test kit for whole processes of Switchboard: launch, signals, logs, certificates, HTTP and
//! WebSocket clients.
//!
//! The cluster tests, the failure tests and the benchmarks share its [`Cluster`].
//! The kit knows the product only from outside: by the path of its program, its flags and its
//! protocols.

pub mod arguments;
mod authority;
mod child;
mod cluster;
mod cluster_api;
mod command;
pub mod http;
mod ledger;
mod loopback;
mod poll;
mod port_block;
mod preload;
mod process;
mod pusher;
mod redis;
mod released;
mod skip;
mod socket;
mod stand_in;
mod tls;
mod usage;

pub use authority::{Authority, Certificate};
pub use child::OwnedChild;
pub use cluster::{Cluster, Host};
pub use cluster_api::{ClusterApi, GroupChange};
pub use command::{CommandOutput, run_command};
pub use ledger::Ledger;
pub use loopback::Loopback;
pub use poll::{pause, poll};
pub use preload::preloaded;
pub use process::{Launch, Process, Signal, StartError};
pub use pusher::{PusherApp, PusherSocket};
pub use redis::RedisServer;
pub use released::{LAST_RELEASE, RELEASES, released_data, released_program};
pub use skip::{installed, installed_as, skip, skip_unsupported};
pub use socket::{Socket, SocketEvent};
pub use stand_in::{Fault, StandIn};
pub use tls::TlsClient;
#[cfg(target_os = "linux")]
pub use usage::exact_cpu_seconds;
pub use usage::{
    cpu_seconds, kernel_seconds, own_thread_sleeps, peak_resident_bytes, private_bytes,
    resident_bytes, sleeps_by_thread, thread_sleeps, written_bytes,
};
