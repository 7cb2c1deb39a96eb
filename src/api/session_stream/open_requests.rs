//! Pushes and lookups of one stream that have no response yet, and their limits.

use slab::Slab;
use switchboard_push::shares::QueueShare;
use switchboard_runtime::lock::Lock;
use switchboard_wire::http::{Applied, ErrorCode};
use tokio::time::Instant;

use crate::extract::tenant::Tenant;
use crate::{Api, Error};

/// Most open requests of one stream. A receiver that takes nothing keeps its pushes open until
/// their timeout, so this leaves room for others beside 5,000 such pushes a second.
pub(super) const REQUESTS_MAX: usize = 16_384;

/// Most memory that they take, in bytes.
const BYTES_MAX: usize = 64 << 20;

/// Open request, as its response needs it.
#[derive(Debug, Clone, Copy)]
pub(super) struct OpenRequest {
    /// Id of its frame.
    pub(super) id: u64,
    /// Memory that it takes.
    pub(super) bytes: usize,
    pub(super) arrived: Instant,
}

/// Open requests, each under a key.
#[derive(Debug)]
pub(super) struct OpenRequests(Lock<State>);

#[derive(Debug)]
struct State {
    open: Slab<OpenRequest>,
    bytes: usize,
    share: QueueShare,
}

impl OpenRequests {
    pub(super) fn new(api: &Api, tenant: &Tenant) -> Self {
        Self(Lock::new(State {
            open: Slab::new(),
            bytes: 0,
            share: QueueShare::new(&api.open_pushes, tenant.app()),
        }))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().open.is_empty()
    }

    /// Adds a request and returns its key, unless the stream or its app has no room.
    pub(super) fn open(&self, request: OpenRequest) -> Result<usize, Error> {
        let state = &mut *self.0.lock();
        let no_room = |why| {
            Error::new(ErrorCode::RateLimited, why)
                .applied(Applied::No)
                .with_limit("open_pushes")
        };

        if state.open.len() >= REQUESTS_MAX || state.bytes > BYTES_MAX {
            let why = format!(
                "this stream has {REQUESTS_MAX} open pushes and lookups, or {BYTES_MAX} bytes of them; wait for responses"
            );
            return Err(no_room(why));
        }
        if !state.share.try_cover(state.bytes + request.bytes) {
            return Err(no_room(String::from(
                "the open pushes of this app fill its share; wait for responses",
            )));
        }

        state.bytes += request.bytes;
        Ok(state.open.insert(request))
    }

    pub(super) fn get(&self, key: usize) -> OpenRequest {
        self.0.lock().open[key]
    }

    /// Removes a request, and frees its memory.
    pub(super) fn close(&self, key: usize) -> OpenRequest {
        let state = &mut *self.0.lock();
        let request = state.open.remove(key);
        state.bytes -= request.bytes;
        state.share.try_cover(state.bytes);
        request
    }
}
