//! Presence: subscribers of topics, and the online state of users.

mod directory_meta;
pub(super) mod places;
mod roster;
mod sent_lists;
pub(super) mod subscribers;
pub(super) mod topics;
pub(super) mod users;
