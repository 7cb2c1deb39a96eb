//! Answers to requests of a client, and other text frames that wait in its outbox.

use std::sync::Arc;

use serde_json::value::RawValue;
use switchboard_directory::Revision;
use switchboard_wire::client::{RawValueEq, ServerFrame};

use super::handle::Handle;

/// Reason for which the gateway refuses a request about topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SubscriptionError {
    code: &'static str,
    why: String,
    temporary: bool,
}

impl SubscriptionError {
    pub(crate) fn new(code: &'static str, why: impl Into<String>) -> Self {
        Self { code, why: why.into(), temporary: false }
    }

    pub(crate) fn for_now(code: &'static str, why: &str) -> Self {
        Self { temporary: true, ..Self::new(code, why) }
    }

    /// The connection would exceed its limit of subscriptions.
    pub(crate) fn too_many(handle: &Handle) -> Self {
        Self::new("limit", format!("a connection has at most {} subscriptions", handle.exceeds_subscriptions()))
    }

    /// Too many subscriptions wait for the directory.
    pub(crate) fn overloaded() -> Self {
        Self::for_now("overloaded", "too many subscriptions are under way on this gateway; try again")
    }

    /// The directory did not decide in time.
    pub(crate) fn no_leader() -> Self {
        Self::for_now("unavailable", "the directory did not confirm the subscription in time; try again")
    }

    /// The gateway has reached the limit of topics that the directory accepts from one gateway.
    pub(crate) fn too_many_topics() -> Self {
        Self::for_now("limit", "this gateway has reached its limit of topics; try another one")
    }

    /// Returns the error code, the message, and whether a later attempt may succeed.
    pub(crate) fn into_parts(self) -> (&'static str, String, bool) {
        (self.code, self.why, self.temporary)
    }
}

/// Text frame that waits for a client.
#[derive(Debug)]
pub(crate) enum Reply {
    /// Answer to the request with this id.
    Answer(Option<Box<RawValue>>, Result<Revision, SubscriptionError>),
    /// Text of a frame that several clients may share.
    Notice(Arc<str>),
}

impl Reply {
    pub(crate) fn notice(text: &Arc<str>) -> Self {
        Self::Notice(Arc::clone(text))
    }

    pub(crate) fn refusal(re: Option<Box<RawValue>>, why: SubscriptionError) -> Self {
        Self::Answer(re, Err(why))
    }

    /// Size of the text in bytes. Answers are short and count as 0.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Answer(..) => 0,
            Self::Notice(text) => text.len(),
        }
    }

    /// Revision of the directory that contains the requested change.
    pub(crate) fn revision(&self) -> Option<Revision> {
        match self {
            Self::Answer(_, Ok(revision)) => Some(*revision),
            Self::Answer(_, Err(_)) | Self::Notice(_) => None,
        }
    }
}

/// Builds the frame of an answer. A successful request without an `id` gets none.
pub(crate) fn answer_frame(
    re: Option<Box<RawValue>>,
    result: Result<Revision, SubscriptionError>,
) -> Option<ServerFrame> {
    let re = re.map(|id| Box::new(RawValueEq(id)));
    match result {
        Ok(revision) => re.map(|re| ServerFrame::Ok { re, revision, data: None }),
        Err(SubscriptionError { code, why, temporary }) => {
            Some(ServerFrame::Error { re, code: code.to_owned(), message: why, temporary })
        }
    }
}
