//! Positional forms of the versions 3 to 13, under their released names. They never change.

#![expect(
    missing_docs,
    reason = "`delivery` and `recovery` describe the same fields"
)]

use std::sync::Arc;

use postcard::{Result, take_from_bytes, to_extend};
use serde::{Deserialize, Serialize};
use switchboard_directory::{ConnectionId, Revision};
use switchboard_runtime::net::framed::Frame;

use crate::client::PushTail;
use crate::delivery::Payload;
use crate::receipt::{Ack, TargetStatus};
use crate::recovery::TopicDecisions;
use crate::trace::Trace;

/// Prefix of the ids of messages with an idempotency key.
pub const KEYED_PREFIX: &str = "m-k-";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub id: Arc<str>,
    pub topic: Option<Arc<str>>,
    pub event: Option<Arc<str>>,
    pub data: Payload,
    pub ack: Ack,
    pub timeout_ms: u32,
    pub keep_ms: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deliver {
    pub id: u64,
    pub message: Arc<Message>,
    pub targets: Targets,
    pub resolved: Revision,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Targets {
    Each(Vec<ConnectionId>),
    Many(Pick),
    /// Devices, and former connections of detached clients.
    Away(Vec<Arc<str>>, Vec<ConnectionId>),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pick {
    pub devices: Vec<Arc<str>>,
    pub except: Vec<ConnectionId>,
    pub rate_per_s: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliverFrame {
    pub deliver: Deliver,
    /// Since version 12; earlier versions refuse a frame with one.
    pub trace: Option<Arc<Trace>>,
}

impl From<Deliver> for DeliverFrame {
    fn from(deliver: Deliver) -> Self {
        Self {
            deliver,
            trace: None,
        }
    }
}

impl Frame for DeliverFrame {
    const STREAM: &'static str = Deliver::STREAM;

    fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
        let bytes = self.deliver.append_to(bytes)?;
        match &self.trace {
            Some(trace) => to_extend(trace, bytes),
            None => Ok(bytes),
        }
    }

    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (deliver, rest) = Deliver::take_from(bytes)?;
        if rest.is_empty() {
            return Ok((deliver.into(), rest));
        }

        let (trace, rest) = take_from_bytes(rest)?;
        let trace = Some(trace);
        Ok((Self { deliver, trace }, rest))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivered {
    pub id: u64,
    pub delivery: Delivery,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    Each(Vec<TargetStatus>),
    Many(Reached),
    Away(Vec<Whereabouts>),
    Busy,
    /// Like `Each`, with replies by the index of their connection. Since version 5.
    Replied {
        statuses: Vec<TargetStatus>,
        replies: Vec<(u32, Arc<str>)>,
    },
}

impl Delivery {
    #[must_use]
    pub fn without_replies(self) -> Self {
        match self {
            Self::Replied { statuses, .. } => Self::Each(statuses),
            other => other,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Whereabouts {
    Away,
    Moved(ConnectionId),
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    pub delivered: u64,
    pub failed: u64,
    pub excepted: u64,
    pub queued: u64,
    pub results: Vec<(ConnectionId, TargetStatus)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedEvent {
    pub message: Arc<Message>,
    pub at_ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missed {
    pub complete: bool,
    pub tails: Vec<Arc<PushTail>>,
    pub since: Revision,
    pub known_at: Revision,
    #[serde(skip)]
    pub before: Vec<Arc<PushTail>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientState {
    pub has_missed: bool,
    pub decisions: TopicDecisions,
}
