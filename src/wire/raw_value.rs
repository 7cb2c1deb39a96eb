//! JSON values as text.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// JSON value, such as the `id` of a request, that is compared by its text.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(transparent)]
pub struct RawValueEq(pub Box<RawValue>);

impl Eq for RawValueEq {}

impl PartialEq for RawValueEq {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get()
    }
}
