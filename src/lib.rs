//! Switchboard: a Raft-consistent connection directory for WebSocket clusters.
//!
//! [`client`] is the SDK for directory nodes. Its types are in [`directory`] and [`wire`]. All
//! other modules are internal: they can change in any release.

pub mod cli;
pub mod command_line;
pub mod config;
#[cfg(any(feature = "fuzzing", all(test, feature = "testing")))]
#[doc(hidden)]
pub mod fuzz;
mod installation;
mod ownership;
#[doc(hidden)]
pub mod process_list;
pub mod roles;
pub mod shutdown;

pub use switchboard_client::{self as client, wire};
pub use switchboard_directory as directory;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub use switchboard_runtime::simulation;
#[doc(hidden)]
pub use {
    switchboard_api::{self as api, pattern, signature, telemetry},
    switchboard_client::{lease, peer},
    switchboard_gateway::{self as gateway, tokens},
    switchboard_node as node,
    switchboard_push::{self as push, view},
    switchboard_runtime::{clock, net, random, random as chance, secrets, threads},
};
