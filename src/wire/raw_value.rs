//! JSON values as text.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// JSON value, such as the `id` of a request, that is compared by its text.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(transparent)]
#[non_exhaustive]
pub struct RawValueEq(pub Box<RawValue>);

impl From<Box<RawValue>> for RawValueEq {
    fn from(value: Box<RawValue>) -> Self {
        Self(value)
    }
}

impl Eq for RawValueEq {}

impl PartialEq for RawValueEq {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get()
    }
}
