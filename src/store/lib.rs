//! Engines of [`MessageStore`](switchboard_push::storage::store::MessageStore).
//!
//! - [`SelectedStore`]: the engine that settings and directory select, with metrics
//! - [`embedded`]: a file on one directory node
//! - [`redis`]: Redis or Valkey

pub mod embedded;
mod gauges;
mod generation;
mod operation_metrics;
pub mod redis;
mod selected;
#[cfg(test)]
mod suite;

pub use generation::split_generation;
pub use selected::{SelectedStore, StoreEngine, StoreUser};
