//! Switchboard: a Raft-consistent connection directory for WebSocket clusters.
//!
//! This package is the program, and has no API. The Rust SDK is the package `switchboard-client`.

// Only a package with a library can be a dependency, and `jepsen` turns on features of this one.
