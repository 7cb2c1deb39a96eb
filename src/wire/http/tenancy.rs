//! App of a request or of a body.

use serde::{Deserialize, Serialize};

/// Header that selects the app of a request.
pub const APP_HEADER: &str = "switchboard-app";

/// Object with the app that it belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "{T}")
)]
pub struct InApp<T> {
    /// Fields of the object.
    #[serde(flatten)]
    pub value: T,
    /// Id of the app; absent for the default app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
}

impl<T> InApp<T> {
    /// Adds an app to an object; `None` is the default app.
    pub fn new(app: Option<&str>, value: T) -> Self {
        Self {
            value,
            app: app.map(str::to_owned),
        }
    }
}
