//! Requests of an identified client, between their frames and their handlers.

use std::sync::Arc;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use switchboard_wire::client::RawValueEq;

use super::recovery_request::RecoveryRequest;

/// Request of a client to start or end subscriptions.
#[derive(Debug, PartialEq)]
pub(crate) struct SubscriptionRequest {
    pub(crate) id: Option<RawValueEq>,
    /// `true` for `subscribe`, `false` for `unsubscribe`.
    pub(crate) begins: bool,
    pub(crate) topics: Vec<String>,
    /// Whether to show the other subscribers to the client.
    pub(crate) presence: bool,
    /// Token for topics that the one of the connection does not allow.
    pub(crate) token: Option<String>,
    /// Places at which the stored messages of the topics begin.
    pub(crate) recovery: Box<RecoveryRequest>,
}

/// Request to start or stop following users.
#[derive(Debug, PartialEq)]
pub(super) struct FollowRequest {
    pub(super) id: Option<RawValueEq>,
    pub(crate) users: Vec<String>,
    pub(super) begins: bool,
}

/// Request of a client to set its status, or to clear it.
#[derive(Debug, PartialEq)]
pub(super) struct StatusRequest {
    pub(super) id: Option<RawValueEq>,
    pub(super) status: Option<Arc<str>>,
}

/// Request of a client to replace its token, or to ask the authorization service again.
#[derive(Debug)]
pub(super) struct RefreshRequest {
    pub(super) id: Option<Box<RawValue>>,
    pub(super) token: Option<String>,
}

impl PartialEq for RefreshRequest {
    fn eq(&self, other: &Self) -> bool {
        self.token == other.token
            && self.id.as_deref().map(RawValue::get) == other.id.as_deref().map(RawValue::get)
    }
}

/// Maximum length of an error that quotes a client's text.
const ERROR_CHARS_MAX: usize = 256;

/// Request to publish a message.
#[derive(Debug, PartialEq)]
pub(super) struct PublishRequest {
    pub(super) id: Option<RawValueEq>,
    pub(super) topic: String,
    pub(super) event: Option<String>,
    pub(super) data: String,
    pub(super) is_volatile: bool,
}

impl PublishRequest {
    /// Reads a `publish` frame. The error names the wrong field. An unknown one is refused, because
    /// the client may count on it to reach fewer subscribers.
    pub(super) fn read(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Frame<'a> {
            #[serde(rename = "type")]
            _kind: IgnoredAny,
            /// The gateway names the sender, whatever the client claims.
            #[serde(rename = "from")]
            _sender: Option<IgnoredAny>,
            #[serde(borrow)]
            id: Option<&'a RawValue>,
            #[serde(borrow)]
            topic: Option<&'a RawValue>,
            #[serde(borrow)]
            event: Option<&'a RawValue>,
            #[serde(borrow)]
            data: Option<&'a RawValue>,
            #[serde(borrow)]
            volatile: Option<&'a RawValue>,
        }

        fn parse<'a, T: Deserialize<'a>>(
            field: Option<&'a RawValue>,
            expected: &str,
        ) -> Result<Option<T>, String> {
            field
                .map(|json| serde_json::from_str(json.get()))
                .transpose()
                .map_err(|_| expected.to_owned())
        }

        let frame: Frame<'_> = serde_json::from_str(text).map_err(|error| {
            let why = error.to_string();
            why.chars().take(ERROR_CHARS_MAX).collect::<String>()
        })?;
        Ok(Self {
            id: frame.id.map(|id| RawValueEq::from(id.to_owned())),
            topic: parse(frame.topic, "\"topic\" is a text")?
                .ok_or("the frame names no \"topic\"; it takes exactly one")?,
            event: parse(frame.event, "\"event\" is a text")?,
            data: frame.data.map_or("null", RawValue::get).to_owned(),
            is_volatile: parse(frame.volatile, "\"volatile\" is true or false")?
                .unwrap_or_default(),
        })
    }
}
