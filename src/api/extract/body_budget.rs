//! Budget for the large bodies in flight. A request holds its part until it is answered, because
//! the parsed body lives as long.

use std::sync::Arc;

use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::request::Parts;
use switchboard_deadline::Deadline;
use switchboard_runtime::lock::Lock;
use switchboard_wire::http::{Applied, ErrorCode};

use super::Admitted;
use super::tenant::Tenant;
use crate::Error;
use crate::shares::{SharePermit, Shares};

/// Size up to which a body needs no budget, so that large ones delay no usual request.
const FREE_BYTES: usize = 64 << 10;

/// Part of the budget; an extension of each request whose body may be large.
#[derive(Debug, Clone)]
pub(crate) struct BodyShare {
    budget: Arc<Shares>,
    permit: Arc<Lock<Option<SharePermit>>>,
}

impl BodyShare {
    /// Adds the extension to a request that may need it. The result holds the part.
    pub(crate) fn attach(budget: &Arc<Shares>, request: &mut Request) -> Option<Self> {
        if request.body().size_hint().upper().is_some_and(|bytes| bytes <= FREE_BYTES as u64) {
            return None;
        }
        let share = Self { budget: Arc::clone(budget), permit: Arc::default() };
        request.extensions_mut().insert(share.clone());
        Some(share)
    }

    /// Whether the `received` bytes show that a body is large.
    pub(crate) fn is_needed(received: usize) -> bool {
        received > FREE_BYTES
    }

    /// Waits for room for the whole body. Bodies that took their room piece by piece would wait for
    /// each other.
    pub(crate) async fn cover(parts: &Parts, whole: usize, deadline: Deadline) -> Result<(), Error> {
        let share = parts.extensions.get::<Self>().filter(|share| share.permit.lock().is_none());
        let Some(Self { budget, permit }) = share else { return Ok(()) };
        let tenant = parts.extensions.get::<Admitted>().map(|of| &of.caller.tenant).or(parts.extensions.get());
        let taken = deadline.limit(budget.take(tenant.and_then(Tenant::app), whole)).await.map_err(|_| {
            let why = "too many large bodies are in flight; nothing was done, try again";
            Error::new(ErrorCode::RateLimited, why).applied(Applied::No).beyond("bodies_bytes_max")
        })?;
        *permit.lock() = Some(taken);
        Ok(())
    }

    /// Returns the part early, for a long request that has a budget of its own.
    pub(crate) fn release(self) {
        self.permit.lock().take();
    }
}
