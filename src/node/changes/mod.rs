//! Changes that a node retains, for watches, feeds and histories.

pub(super) mod change;
pub(super) mod closed_connections;
mod compression;
pub(super) mod erasure;
pub(super) mod event_json;
pub(super) mod expiry;
pub(super) mod feed_index;
pub(super) mod files;
pub(super) mod hub;
pub(super) mod interests;
pub(super) mod member_events;
pub(super) mod owners;
pub(super) mod segment;
mod skim;
#[cfg(test)]
mod tests;
pub(super) mod user_index;
