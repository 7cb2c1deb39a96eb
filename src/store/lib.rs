//! Engines of [`MessageStore`](switchboard_push::store::MessageStore).

pub mod redis;
mod selected;

pub use selected::SelectedStore;
