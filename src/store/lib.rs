//! Engines of [`MessageStore`](switchboard_push::store::MessageStore).

mod selected;

pub use selected::SelectedStore;
