//! The directory behind the replicated log: proposals, applied state, views and hashes of it.

mod apply_rate;
mod comeback;
mod ending_sessions;
pub(super) mod formats;
pub(super) mod hash;
pub(super) mod proposals;
mod replayed_changes;
pub(super) mod replicated;
pub(super) mod store_log;
pub(super) mod url_cipher;
pub(super) mod view;
