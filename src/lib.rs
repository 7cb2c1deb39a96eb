//! Switchboard: a Raft-consistent connection directory for WebSocket clusters.
//!
//! [`client`] is the SDK for directory nodes. Its types are in [`directory`] and [`wire`]. All
//! other modules are internal: they can change in any release.

pub use switchboard_client::{self as client, wire};
pub use switchboard_directory as directory;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use switchboard_program::fuzz;
pub use switchboard_program::{cli, command_line, config, roles, shutdown};
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub use switchboard_runtime::simulation;
#[doc(hidden)]
pub use {
    switchboard_api::{self as api, pattern, signature, telemetry},
    switchboard_client::{lease, peer},
    switchboard_gateway::{self as gateway, tokens},
    switchboard_node as node,
    switchboard_program::process_list,
    switchboard_push::{self as push, view},
    switchboard_runtime::{clock, net, random, random as chance, secrets, threads},
};
