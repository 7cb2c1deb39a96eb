//! Frames of a watch about revoked tokens, keys and apps. Each begins with a number that no
//! variant of a [`WatchFrame`](super::peer::WatchFrame) has.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::{ApiKey, AppChange, Revision, Revocation};

/// First byte of a frame with [`Revocations`] in a watch.
pub const REVOCATIONS_FRAME: u8 = 126;

/// First byte of a frame with [`KeyChanges`] in a watch.
pub const KEYS_FRAME: u8 = 125;

/// First byte of a frame with [`AppChanges`] in a watch.
pub const APPS_FRAME: u8 = 124;

/// Users with revoked tokens. A watch starts with all of them, in one or several frames, and
/// continues with changes. A revocation that is over has the times 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations {
    /// Whether this is the first frame of a watch. Users who are not named before the next frame of
    /// another kind have no revocation.
    pub anew: bool,
    /// Revocation of each user.
    pub users: Vec<(Arc<str>, Revocation)>,
}

/// Changes of the keys of services. A watch starts with all keys, in one or several frames, and
/// continues with changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChanges {
    /// Whether this is the first frame with all keys. Keys that are not in these frames no longer
    /// exist.
    pub anew: bool,
    /// Whether another frame with some of all keys follows.
    pub more: bool,
    /// Changes, in order.
    pub changes: Vec<KeyChange>,
}

/// Change of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChange {
    /// The key exists, in place of those with its name or its hash.
    Put(Arc<ApiKey>),
    /// The key with this name was removed.
    Removed(Arc<str>),
}

/// Changes of apps. A watch starts with all apps and continues with changes, each time in one or
/// several frames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppChanges {
    /// Whether this is the first frame of a watch.
    pub anew: bool,
    /// Whether another frame with the same revision follows.
    pub more: bool,
    /// Revision of the apps after the last of these frames; 0 if the cluster never had an app.
    pub revision: Revision,
    /// Changes, with plain secrets.
    pub changes: Vec<AppChange>,
}
