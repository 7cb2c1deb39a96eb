//! Additions to the internal protocol on streams whose messages programs match on.
//!
//! The enums in the interface of [`crate`] keep their variants. So a newer kind of frame
//! begins with a number that none of these variants has, and is sent only to a process that
//! supports the version.

use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};
use switchboard_directory::{ApiKey, App, AppChange, AuditRecord, Revision, Revocation, Webhook};

use super::peer::{Request, RequestBody};

/// First version in which nodes accept a [`LaterRequest`], and watches report revoked tokens.
pub const REVOKES: u8 = 5;

/// First version in which nodes store keys and audit records, and watches report keys.
pub const KEYS: u8 = 6;

/// First version with apps.
pub const APPS: u8 = 7;

/// First version in which a node confirms its state before a watch begins, and writes the leader as
/// watchers of all versions read it.
pub const CONFIRMED_WATCHES: u8 = 8;

/// First version in which a gateway probes a client for another gateway.
pub const PROBES: u8 = 9;

/// First version in which gateways pass on the answers of clients to a message.
pub const REPLIES: u8 = 5;

/// Marker in place of the variant number of a [`RequestBody`].
pub const LATER_REQUEST: u8 = 127;

/// First byte of a frame with [`Revocations`] in a watch.
pub const REVOCATIONS_FRAME: u8 = 126;

/// First byte of a frame with [`KeyChanges`] in a watch.
pub const KEYS_FRAME: u8 = 125;

/// First byte of a frame with [`AppChanges`] in a watch.
pub const APPS_FRAME: u8 = 124;

/// Request to the leader, added in version 5 or later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LaterRequest {
    /// Revokes tokens of a user. Answered with `Changed`.
    RevokeTokens {
        /// User who is logged out.
        user: Arc<str>,
        /// Affected tokens.
        revocation: Revocation,
    },
    /// Registers a webhook that gets `user.offline` only for users who stay offline for a while.
    /// Answered with `WebhookPut`.
    PutPatientWebhook {
        /// Webhook to register.
        webhook: Webhook,
        /// Time that a user has to stay offline, in ms.
        offline_after_ms: u32,
    },
    /// Stores a new key. Answered with `Changed`, and with a conflict if the name or the text is
    /// taken, or if there are too many keys. Since version 6.
    PutKey(ApiKey),
    /// Removes a key. Answered with `Changed`; an unknown name is refused as `NoMember`. Since
    /// version 6.
    RemoveKey {
        /// Name of the key.
        name: Arc<str>,
    },
    /// Stores audit records. Answered with `Changed`. An overloaded leader refuses them at once.
    /// Since version 6.
    RecordAudit(Vec<AuditRecord>),
    /// Stores an app in place of the version that it names. Answered with `Changed`, and with a
    /// conflict if the id or the key is taken, or the app has another version. Since version 7.
    PutApp(Arc<App>),
    /// Removes the app with this id. Answered with `Changed`; an unknown id is refused as
    /// `NoMember`. Since version 7.
    RemoveApp(Arc<str>),
}

impl LaterRequest {
    /// First version in which nodes accept the request.
    pub fn since(&self) -> u8 {
        match self {
            Self::RevokeTokens { .. } | Self::PutPatientWebhook { .. } => REVOKES,
            Self::PutKey(_) | Self::RemoveKey { .. } | Self::RecordAudit(_) => KEYS,
            Self::PutApp(_) | Self::RemoveApp(_) => APPS,
        }
    }
}

/// Request of any version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnyRequest {
    /// Request that every release knows.
    First(RequestBody),
    /// Request that was added later.
    Later(LaterRequest),
}

impl From<RequestBody> for AnyRequest {
    fn from(request: RequestBody) -> Self {
        Self::First(request)
    }
}

impl From<LaterRequest> for AnyRequest {
    fn from(request: LaterRequest) -> Self {
        Self::Later(request)
    }
}

/// Request with its number, in the form that is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NumberedRequest {
    /// Number of the request, chosen by the caller, unique on the stream.
    pub id: u64,
    /// Contents of the request.
    pub request: AnyRequest,
}

impl From<Request> for NumberedRequest {
    fn from(Request { id, body }: Request) -> Self {
        Self { id, request: body.into() }
    }
}

impl Serialize for NumberedRequest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.request {
            AnyRequest::First(request) => (self.id, request).serialize(serializer),
            AnyRequest::Later(request) => (self.id, LATER_REQUEST, request).serialize(serializer),
        }
    }
}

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
