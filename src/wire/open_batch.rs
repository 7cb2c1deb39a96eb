//! Batch that was answered before all its results were known, and that its sender continues.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::delivery::Message;
use crate::trace::Trace;

/// Further pushes for an open batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    /// Random number from the latest [`BatchProgress`]. It is valid once.
    pub ticket: u64,
    /// App of the caller.
    pub app: Option<Arc<str>>,
    /// Pushes in order. Without any, the caller only asks for results.
    pub pushes: Vec<ProcessPush>,
    /// Trace context of the request.
    pub trace: Option<Arc<Trace>>,
}

/// Push to the processes behind topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessPush {
    /// Position among all items of the batch.
    pub index: usize,
    /// Stored names of the topics.
    pub topics: Arc<[Arc<str>]>,
    /// Further topic during and just after an outage.
    pub fallback: Option<Arc<str>>,
    /// Content.
    pub message: Arc<Message>,
}

/// News of an open batch since its previous answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchProgress {
    /// One line of JSON for each push that has finished.
    pub lines: Bytes,
    /// Ticket for the next continuation; `None` if all pushes have finished.
    pub ticket: Option<u64>,
}
