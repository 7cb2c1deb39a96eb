//! Presence: subscribers of topics, and the online state of users.

mod roster;
pub(super) mod subscribers;
pub(super) mod topics;
pub(super) mod users;
