//! Operations of a session as JSON.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::value::RawValue;
use switchboard_directory::{Reason, Revision, Serial};

/// Operation of a batch.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct OpBody {
    /// Kind of the operation.
    pub(super) op: String,
    /// Serial of the connection within the session. Operations on topics and members have none.
    pub(super) serial: Option<Serial>,
    /// In `register`, `join_member` and `leave_member`: user id.
    pub(super) user: Option<String>,
    /// In `register`: device.
    pub(super) device: Option<String>,
    /// In `register`: `multi`, `newest_wins` or `oldest_wins`.
    pub(super) policy: Option<String>,
    /// In `register`: scope of the policy, `user` or `device`.
    pub(super) per: Option<String>,
    /// In `register`: `wait` or `immediate`.
    pub(super) handover: Option<String>,
    /// In `register`: maximum number of live connections of the user.
    pub(super) max: Option<u32>,
    /// In `register`, for a socket that was open in a former session: revision at which that
    /// session got the connection. Such a registration supersedes nothing.
    pub(super) since: Option<u64>,
    /// In `register`: address of the client.
    pub(super) remote: Option<String>,
    /// In `register` and `meta`: a JSON object.
    pub(super) meta: Option<Box<RawValue>>,
    /// In `meta`: the operation is refused unless this is the current version.
    pub(super) if_version: Option<u32>,
    /// In `unregister`: reason for watchers.
    pub(super) reason: Option<Reason>,
    /// In `join` and `leave`: names of the topics.
    pub(super) topics: Option<Vec<String>>,
    /// In `join_member` and `leave_member`: name of the topic.
    pub(super) topic: Option<String>,
    /// In `members_reported`: version of the member rules whose members the session has joined.
    pub(super) version: Option<Revision>,
}
