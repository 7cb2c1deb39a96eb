//! JSON text whose names and punctuation are literals. Serde would search each name for characters
//! to escape, which takes a fifth of the time for a push in a batch, and half of that for a user.

use serde::Serialize;
use switchboard_wire::tagged::is_default;

/// JSON text that is being written.
#[derive(Debug, Default)]
pub(crate) struct Json(pub(crate) Vec<u8>);

impl Json {
    pub(crate) fn raw(&mut self, text: &str) -> &mut Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    pub(crate) fn field(&mut self, before: &str, value: &(impl Serialize + ?Sized)) -> &mut Self {
        serde_json::to_writer(&mut self.raw(before).0, value)
            .expect("bodies of ours have a JSON form");
        self
    }

    /// Like [`Self::field`], unless the value is its default.
    pub(crate) fn flag<T>(&mut self, before: &str, value: &T) -> &mut Self
    where
        T: Serialize + Default + PartialEq,
    {
        if is_default(value) {
            self
        } else {
            self.field(before, value)
        }
    }
}
