//! Answers to requests of a client, and notices, which wait in its outbox.

use std::sync::{Arc, LazyLock};

use serde_json::value::RawValue;
use switchboard_directory::Revision;
use switchboard_wire::client::{RawValueEq, ServerFrame};

/// Memory of a text beside its bytes: its pointer, and the header of its allocation.
const TEXT_OVERHEAD: usize = 32;

/// Reason for which the gateway refuses a request about topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SubscriptionError {
    pub(crate) code: &'static str,
    pub(crate) why: String,
    /// Whether a later attempt may succeed.
    pub(crate) temporary: bool,
}

impl SubscriptionError {
    pub(crate) fn new(code: &'static str, why: impl Into<String>) -> Self {
        Self {
            code,
            why: why.into(),
            temporary: false,
        }
    }

    pub(crate) fn temporary(code: &'static str, why: &str) -> Self {
        Self {
            temporary: true,
            ..Self::new(code, why)
        }
    }

    /// The connection would exceed its limit of subscriptions.
    pub(crate) fn too_many(max: usize) -> Self {
        Self::new(
            "limit",
            format!("a connection has at most {max} subscriptions"),
        )
    }

    /// The request needs a connection id, and the directory has granted none yet.
    pub(crate) fn too_early() -> Self {
        Self::temporary(
            "too_early",
            "the connection is not registered yet; wait for its welcome",
        )
    }

    /// Too many subscriptions wait for the directory.
    pub(crate) fn overloaded() -> Self {
        Self::temporary(
            "overloaded",
            "too many subscriptions are under way on this gateway; try again",
        )
    }

    /// The directory did not decide in time.
    pub(crate) fn no_leader() -> Self {
        Self::temporary(
            "unavailable",
            "the directory did not confirm the subscription in time; try again",
        )
    }

    /// The app of the client has its share of the topics with presence.
    pub(crate) fn too_much_presence() -> Self {
        Self::temporary(
            "limit",
            "this gateway has reached its limit of topics with presence; subscribe without presence",
        )
    }

    /// The directory takes no further member in the app of the client.
    pub(crate) fn too_many_memberships() -> Self {
        Self::temporary(
            "limit",
            "the app has reached its limit of memberships (--memberships-max)",
        )
    }

    /// The gateway has reached the limit of topics that the directory accepts from one gateway.
    pub(crate) fn too_many_topics() -> Self {
        Self::temporary(
            "limit",
            "this gateway has reached its limit of topics; try another one",
        )
    }
}

/// Answer or notice that waits for a client.
#[derive(Debug)]
pub(crate) enum Reply {
    /// Answer to the request with this id: the revision that has the subscriptions to these topics.
    Subscribed(Option<Box<RawValue>>, Revision, Box<[Arc<str>]>),
    /// Refusal of the request with this id.
    Refusal(Option<Box<RawValue>>, SubscriptionError),
    Notice(Notice),
}

/// News that a client has asked for. A protocol ignores those that it has no frame for.
#[derive(Debug, Clone)]
pub(crate) enum Notice {
    /// Frame of our protocol, which several clients may share.
    Frame(Arc<str>),
    /// Whole presence of a topic.
    Presence(Arc<PresenceFrame>),
    /// Followed users whose state has changed.
    Users(Arc<UserChanges>),
    /// Subscriptions that a service has begun or ended.
    Topics(Arc<TopicChanges>),
    /// Frames of Pusher's protocol about one channel.
    Channel(Arc<ChannelFrames>),
}

/// Frame with the whole presence of a topic. All viewers share it, and it has a text only once one
/// of them is ready for it.
#[derive(Debug)]
pub(crate) struct PresenceFrame {
    /// Approximate length of the text.
    bytes: usize,
    text: LazyLock<String, Box<dyn FnOnce() -> String + Send>>,
}

impl PresenceFrame {
    pub(crate) fn new(bytes: usize, encode: impl FnOnce() -> String + Send + 'static) -> Arc<Self> {
        Arc::new(Self {
            bytes,
            text: LazyLock::new(Box::new(encode)),
        })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}

/// Topics, by their stored names, to which a service has subscribed a client, or the opposite.
#[derive(Debug)]
pub(crate) struct TopicChanges {
    pub(crate) begins: bool,
    pub(crate) topics: Vec<Arc<str>>,
}

/// Users who have come online or gone offline.
#[derive(Debug, Clone)]
pub(crate) struct UserChanges {
    pub(crate) online: Vec<String>,
    pub(crate) offline: Vec<String>,
    pub(crate) revision: Revision,
}

/// Frames about one channel.
#[derive(Debug)]
pub(crate) struct ChannelFrames {
    pub(crate) channel: Box<str>,
    pub(crate) frames: Vec<Arc<str>>,
}

impl Reply {
    /// Approximate size in our protocol, in bytes. Answers are short and count as 0.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Subscribed(..)
            | Self::Refusal(..)
            | Self::Notice(Notice::Channel(_) | Notice::Topics(_)) => 0,
            Self::Notice(Notice::Frame(text)) => text.len(),
            Self::Notice(Notice::Presence(frame)) => frame.bytes,
            Self::Notice(Notice::Users(users)) => users
                .online
                .iter()
                .chain(&users.offline)
                .map(|user| user.len() + 3)
                .sum(),
        }
    }

    /// Memory that the reply holds while it waits, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let of_id = |id: &Option<Box<RawValue>>| id.as_ref().map_or(0, |id| id.get().len());
        let contents = match self {
            Self::Subscribed(id, _, topics) => of_id(id) + bytes_of(topics),
            Self::Refusal(id, error) => of_id(id) + error.why.len(),
            Self::Notice(Notice::Frame(_) | Notice::Presence(_)) => self.bytes(),
            Self::Notice(Notice::Users(users)) => {
                bytes_of(&users.online) + bytes_of(&users.offline)
            }
            Self::Notice(Notice::Topics(changes)) => bytes_of(&changes.topics),
            Self::Notice(Notice::Channel(notice)) => {
                notice.channel.len() + bytes_of(&notice.frames)
            }
        };
        size_of::<Self>() + contents
    }

    /// Revision of the directory that contains the requested change.
    pub(crate) fn revision(&self) -> Option<Revision> {
        match self {
            Self::Subscribed(_, revision, _) => Some(*revision),
            Self::Refusal(..) | Self::Notice(_) => None,
        }
    }

    /// Topics whose subscriptions the reply confirms.
    pub(crate) fn topics(&self) -> &[Arc<str>] {
        if let Self::Subscribed(.., topics) = self {
            topics
        } else {
            &[]
        }
    }
}

fn bytes_of(texts: &[impl AsRef<str>]) -> usize {
    texts
        .iter()
        .map(|text| text.as_ref().len() + TEXT_OVERHEAD)
        .sum()
}

/// Builds the frame of an answer. A successful request without an `id` gets none.
pub(crate) fn answer_frame(
    re: Option<Box<RawValue>>,
    result: Result<Revision, SubscriptionError>,
) -> Option<ServerFrame> {
    let re = re.map(|id| Box::new(RawValueEq::from(id)));
    match result {
        Ok(revision) => re.map(|re| ServerFrame::Ok {
            re,
            revision,
            data: None,
        }),
        Err(SubscriptionError {
            code,
            why,
            temporary,
        }) => Some(ServerFrame::Error {
            re,
            code: code.to_owned(),
            message: why,
            temporary,
        }),
    }
}
