//! First message of each stream since the store was opened.
//!
//! A client that begins a stream during a restart can't learn the head. After the restart, the
//! pushes that have waited race with its read, so the store tells where they began.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_runtime::random::Hashing;
use switchboard_wire::store_link::{FirstAppend, StoreOperation, StoreOutcome};
use switchboard_wire::stored::Position;
use tokio::time::Instant;

/// Time after the opening for which the store answers. Gateways ask within about a second.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// Maximum size of the remembered streams, in bytes. Further ones begin with a gap.
const BYTES_MAX: usize = 32 << 20;

/// Size of an entry without its key.
const ENTRY_BYTES: usize = 64;

/// Positions before the first messages of an incarnation.
pub(super) struct FirstAppends {
    opened: Instant,
    positions: HashMap<Arc<str>, Position, Hashing>,
    bytes: usize,
    /// Whether a stream without an entry has got no message.
    is_complete: bool,
}

impl FirstAppends {
    pub(super) fn new() -> Self {
        Self {
            opened: Instant::now(),
            positions: HashMap::default(),
            bytes: 0,
            is_complete: true,
        }
    }

    /// Frees the memory when its time is over.
    pub(super) fn expire(&mut self) {
        if self.opened.elapsed() >= KEPT_FOR {
            self.positions = HashMap::default();
            self.is_complete = false;
        }
    }

    /// Records the messages of a request.
    pub(super) fn note(&mut self, operation: &StoreOperation, outcome: &StoreOutcome) {
        let (StoreOperation::Append(appends), StoreOutcome::Appended(links)) = (operation, outcome)
        else {
            return;
        };

        for (key, link) in appends.iter().map(|append| &append.stream.key).zip(links) {
            if self.is_complete
                && let Ok(link) = link
                && !self.positions.contains_key(key)
            {
                self.positions.insert(Arc::clone(key), link.previous());
                self.bytes += key.len() + ENTRY_BYTES;
                self.is_complete = self.bytes < BYTES_MAX;
            }
        }
    }

    pub(super) fn of(&self, key: &str) -> FirstAppend {
        match self.positions.get(key) {
            Some(position) => FirstAppend::After(*position),
            None if self.is_complete => FirstAppend::None,
            None => FirstAppend::Unknown,
        }
    }
}
