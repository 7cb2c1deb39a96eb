//! Push requests and their results.

use std::sync::Arc;

use bytes::Bytes;
use switchboard_directory::{ConnectionId, Epoch, Revision};
use switchboard_runtime::clock;
use switchboard_wire::cutoff;
use switchboard_wire::delivery::{BroadcastTotals, Message, Receipt, SmallList};
use switchboard_wire::peer::{Ack, Who};
use switchboard_wire::stored::{Position, StoreError};
use switchboard_wire::trace::Trace;

use crate::view::{Endpoint, FreshnessError};

/// Request for a push.
#[derive(Debug, Clone)]
pub struct PushRequest {
    /// Recipients.
    pub target: Target,
    /// Content.
    pub message: Arc<Message>,
    /// Devices that get the message. Empty: all.
    pub devices: Arc<[Arc<str>]>,
    /// Connections that do not get the message.
    pub except: Arc<[ConnectionId]>,
    /// Connections per second that a broadcast is written to. 0: without a limit.
    pub rate_per_s: u32,
    /// Whether a message that waits for a detached client counts as accepted.
    pub may_wait: bool,
    /// Required epoch of the session. Otherwise a push to a connection is refused.
    pub if_match: Option<Epoch>,
    /// Whether a view of any age will do.
    pub is_cached: bool,
    /// Trace context, if the caller has sent one. All pushes of a batch have the same.
    pub trace: Option<Arc<Trace>>,
    /// Use of the store.
    pub storage: Storage,
    /// [Cutoff](cutoff) of a broadcast, by the clock of this process.
    pub cutoff_ms: Option<u64>,
}

/// Use of the store by a push.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Storage {
    /// Whether the message is stored. Without a value it is if it goes to a topic with a rule.
    pub is_requested: Option<bool>,
    /// Time for which the store remembers an idempotency key, in seconds.
    pub key_memory_s: u32,
    /// [Digest](crate::key::name_digest) of the name of the sender's key; 0 without a key.
    pub sender: u32,
}

/// Memory of a list of names, in bytes. Each has a pointer, two counters and padding.
pub(crate) fn list_bytes(names: &[Arc<str>]) -> usize {
    names.iter().map(|name| name.len() + 40).sum()
}

impl PushRequest {
    /// Memory of an open push with its results, beside its payload and its lists, in bytes.
    pub const OVERHEAD_BYTES: usize = 512;

    /// Creates a push to all devices of a target, which begins now.
    pub fn new(target: Target, message: Message) -> Self {
        Self {
            cutoff_ms: target.cutoff_from_now(),
            target,
            message: Arc::new(message),
            devices: Arc::default(),
            except: Arc::default(),
            rate_per_s: 0,
            may_wait: false,
            if_match: None,
            is_cached: false,
            trace: None,
            storage: Storage::default(),
        }
    }

    /// Memory that the push takes while it is open, in bytes.
    pub fn bytes(&self) -> usize {
        let elements = match &self.target {
            Target::Processes(processes) => processes
                .elements
                .iter()
                .map(|one| one.len() + size_of::<Bytes>())
                .sum(),
            _ => 0,
        };
        let lists = list_bytes(&self.devices)
            + list_bytes(self.target.listed_topics())
            + size_of_val(&*self.except);

        Self::OVERHEAD_BYTES + self.message.data.bytes() + elements + lists
    }

    /// Selects the resolved connections that the request is for.
    pub(super) fn select<'a>(
        &self,
        resolved: &'a [Endpoint],
    ) -> impl Iterator<Item = &'a Endpoint> {
        let resolved = if self.other_epoch(resolved).is_some() {
            &[]
        } else {
            resolved
        };
        resolved
            .iter()
            .filter(|found| self.means_device(found) && !self.except.contains(&found.id))
    }

    /// Epoch of the connection, if the request requires another one.
    pub(super) fn other_epoch(&self, resolved: &[Endpoint]) -> Option<Epoch> {
        let wanted = self.if_match?;
        resolved
            .iter()
            .map(|found| found.id.epoch)
            .find(|epoch| *epoch != wanted)
    }

    /// Whether none of the wanted devices is connected. Excepted connections count as connected.
    pub(super) fn is_offline(&self, resolved: &[Endpoint]) -> bool {
        !resolved.iter().any(|found| self.means_device(found))
    }

    fn means_device(&self, found: &Endpoint) -> bool {
        self.devices.is_empty() || self.devices.contains(&found.device)
    }
}

/// Recipients of a push.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// Every connection of a user.
    User(Arc<str>),
    /// One connection.
    Connection(ConnectionId),
    /// Every connection that is subscribed to a topic.
    Topic(Arc<str>),
    /// Every connection of the default app, or of the app whose scope is the topic of the message.
    All,
    /// Every connection that is subscribed to one of these different topics, once.
    Topics(Arc<[Arc<str>]>),
    /// The process behind a session stream, if its app is that of a push to [`Self::All`].
    Session(Epoch),
    /// The processes behind the session streams that have one of some topics, once each.
    Processes(Arc<Processes>),
}

/// Processes behind topics.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Processes {
    /// Topics, which are different unless the push is split.
    pub topics: Arc<[Arc<str>]>,
    /// For a split push: the element of its payload for each topic, as JSON. Otherwise empty.
    pub elements: Vec<Bytes>,
    /// Further topic during and just after an outage, when the directory lacks the latest joins.
    pub fallback: Option<Arc<str>>,
    /// Name and nonce of the process that gets no copy, in any of its sessions.
    pub sender: Option<(Arc<str>, Arc<str>)>,
}

impl Target {
    /// Whether this is a broadcast: only the gateways know its recipients.
    pub fn is_broadcast(&self) -> bool {
        !matches!(self, Self::User(_) | Self::Connection(_))
    }

    /// Cutoff of a push that begins now. Only a broadcast can find later clients.
    pub(crate) fn cutoff_from_now(&self) -> Option<u64> {
        self.is_broadcast()
            .then(|| cutoff::after(clock::boottime_ms()))
    }

    /// Whether the push goes to the processes behind topics.
    pub fn is_for_processes(&self) -> bool {
        matches!(self, Self::Processes(_))
    }

    /// Topics of a push to one topic or to a list.
    pub(crate) fn topics(&self) -> &[Arc<str>] {
        if let Self::Topic(topic) = self {
            std::slice::from_ref(topic)
        } else {
            self.listed_topics()
        }
    }

    /// Topics of a push to a list; none for other pushes.
    pub(crate) fn listed_topics(&self) -> &[Arc<str>] {
        match self {
            Self::Topics(topics) => topics,
            Self::Processes(processes) => &processes.topics,
            _ => &[],
        }
    }

    /// User or connection of a push that is no broadcast.
    pub(crate) fn who(&self) -> Option<Who> {
        match self {
            Self::User(user) => Some(Who::User(Arc::clone(user))),
            Self::Connection(id) => Some(Who::Holder(*id)),
            Self::Topic(_)
            | Self::All
            | Self::Topics(_)
            | Self::Session(_)
            | Self::Processes(_) => None,
        }
    }
}

/// Result of a push.
pub type PushResult = Result<PushReport, PushRefused>;

/// Result of a push that was carried out, even if no target got it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PushReport {
    /// Revision at which the targets were resolved.
    pub revision: Revision,
    /// One result for each target. Empty if `except` left no target of a user who is online. A
    /// broadcast reports only some of its targets, failures first.
    pub results: SmallList<Receipt>,
    /// Totals of a broadcast. `None` for other pushes.
    pub totals: Option<Box<BroadcastTotals>>,
    /// Condition under which a target has got the message.
    pub ack: Ack,
    /// Whether the view was too old to show every confirmed client, for lack of a majority, or a
    /// gateway that may have detached clients has not answered.
    pub is_stale: bool,
    /// Whether a linearizable read has shown no connection. The message waits, or is stored.
    pub is_offline: bool,
    /// Place of the message in its stream, if it is stored.
    pub stored: Option<Box<StoredPush>>,
}

/// Place of a push in its stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredPush {
    /// Id of the message, with its link.
    pub id: Arc<str>,
    /// Position after the message.
    pub position: Position,
    /// Whether the report shows the receivers. Otherwise connected clients get the message from the
    /// store, within a heartbeat.
    pub is_routed: bool,
}

/// Reason why a message that had to be stored was not. Nobody gets the message, unless the answer
/// of the store is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotStored {
    /// The push asks for the store, and no rule covers its receiver.
    #[error(
        "store: no message rule covers this receiver; add one with `switchboard messages rules set`"
    )]
    NoRule,
    /// A rule covers the topic, and the push has a rate.
    #[error("rate_per_s: a stored message can't have a rate; send it with \"store\":false")]
    LimitedRate,
    /// The message alone exceeds the limit of its stream.
    #[error(
        "store: the message takes {bytes} bytes, and its rule allows {bytes_max} for the whole stream"
    )]
    LargeMessage {
        /// Size in the store.
        bytes: usize,
        /// Limit of the rule.
        bytes_max: u32,
    },
    /// The messages of the request are too large together.
    #[error("store: the request would store {bytes} bytes; at most {bytes_max}, so split it")]
    LargeRequest {
        /// Size in the store.
        bytes: usize,
        /// Limit of a request.
        bytes_max: usize,
    },
    /// The store has failed.
    #[error(transparent)]
    Store(StoreError),
}

/// Reason why nothing was pushed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PushRefused {
    /// The latest linearizable read showed no connection, or not the requested one.
    #[error("not connected as of revision {as_of}")]
    Offline {
        /// Revision of that read.
        as_of: Revision,
        /// Detached clients for which a broadcast waits nevertheless.
        queued: u64,
        /// Whether a gateway that may have detached clients has not answered.
        is_stale: bool,
    },
    /// The connection does not have the required epoch.
    #[error("the connection is of epoch {epoch}")]
    Fenced {
        /// Epoch of the connection.
        epoch: Epoch,
    },
    /// The result is unknown, because the necessary linearizable read failed.
    #[error("{0}")]
    Unavailable(#[from] FreshnessError),
    /// The result is unknown: only unreachable gateways may have had the recipients.
    #[error("{} can't be reached, and no other gateway has a target", gateways.join(", "))]
    Unreached {
        /// Names of these gateways.
        gateways: Vec<Arc<str>>,
    },
    /// The topic has subscribers, and no push reaches them.
    #[error(
        "the server {server} has members in this room, but services can push only to rooms that are `targeted`"
    )]
    Unlisted {
        /// Name of a server with such subscribers.
        server: Arc<str>,
    },
    /// A gateway already writes its maximum number of broadcasts with a rate.
    #[error("gateway {gateway} writes as many messages at a rate as it takes at once; try again")]
    Busy {
        /// Name of the gateway.
        gateway: Arc<str>,
    },
    /// No target has answered in time.
    #[error("no answer about any target in time")]
    Timeout,
    /// The `Idempotency-Key` was used with another body.
    #[error(
        "Idempotency-Key: it was used for a message with another body; use a new key for each message"
    )]
    KeyReused {
        /// Whether other gateways, which did not know the key, may have written the message.
        partly: bool,
    },
    /// The message had to be stored, and was not.
    #[error(transparent)]
    NotStored(#[from] NotStored),
}

impl PushRefused {
    /// Name of the reason in metrics and logs.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Offline { .. } => "offline",
            Self::Fenced { .. } => "fenced",
            Self::Unavailable(_) | Self::Unreached { .. } => "unavailable",
            Self::Busy { .. } => "rate_limited",
            Self::KeyReused { .. } => "key_reused",
            Self::Timeout | Self::NotStored(NotStored::Store(StoreError::Unknown(_))) => "timeout",
            Self::NotStored(NotStored::Store(_)) => "unavailable",
            Self::NotStored(_) | Self::Unlisted { .. } => "failed",
        }
    }
}
