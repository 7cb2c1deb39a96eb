//! The promises of `docs/reference/guarantees.md`, each shown once on a cluster of real processes.
//! The modules are the sections of that page. These tests need nothing but Rust, and
//! `tests/cluster` has all other cases.

#![expect(
    unreachable_pub,
    reason = "a test exports nothing; pub says what the harness offers"
)]
#![expect(clippy::unwrap_used, reason = "in a test, a panic is the verdict")]

mod availability;
mod delivery;
mod directory;
#[path = "../cluster/harness/mod.rs"]
#[expect(dead_code, unused_imports, reason = "tests/cluster uses the rest")]
mod harness;
mod leases;
mod policy;
#[path = "../cluster/session_streams/process.rs"]
#[expect(dead_code, reason = "tests/cluster uses the rest")]
mod session_stream;
