//! Budgets for the memory of open requests: large bodies, their parsed lists, the pushes to a list
//! of users, and large answers to reads. A request holds its parts until it is answered.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::Extensions;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::FutureExt;
use switchboard_deadline::Deadline;
use switchboard_push::PushRequest;
use switchboard_push::shares::SharePermit;
use switchboard_runtime::lock::Lock;
use switchboard_wire::http::{Applied, ErrorCode};

use super::Admitted;
use super::tenant::Tenant;
use crate::{Api, Error};

/// Memory up to which a request needs no budget, so that large ones delay no usual request.
const FREE_BYTES: usize = 64 << 10;

/// Size up to which a body stays within [`FREE_BYTES`], even as a list of empty texts.
const SMALL_BODY_BYTES: u64 = 2 << 10;

/// Parts of the budgets; an extension of each request whose body may need one.
#[derive(Clone)]
pub(crate) struct BodyShare {
    api: Api,
    permits: Arc<Lock<Permits>>,
}

#[derive(Debug, Default)]
struct Permits {
    body: Option<SharePermit>,
    lists: Option<SharePermit>,
}

impl BodyShare {
    /// Adds the extension to a request that may need it. The result holds the parts.
    pub(crate) fn attach(api: &Api, request: &mut Request) -> Option<Self> {
        let size = request.body().size_hint().upper();
        if size.is_some_and(|bytes| bytes <= SMALL_BODY_BYTES) {
            return None;
        }

        let share = Self {
            api: api.clone(),
            permits: Arc::default(),
        };
        request.extensions_mut().insert(share.clone());
        Some(share)
    }

    /// Whether the `received` bytes show that a body is large.
    pub(crate) fn is_needed(received: usize) -> bool {
        received > FREE_BYTES
    }

    /// Waits for room for the whole body. Bodies that took their room piece by piece would wait for
    /// each other.
    pub(crate) async fn cover(
        parts: &Parts,
        whole: usize,
        deadline: Deadline,
    ) -> Result<(), Error> {
        let share = parts
            .extensions
            .get::<Self>()
            .filter(|share| share.permits.lock().body.is_none());
        let Some(Self { api, permits }) = share else {
            return Ok(());
        };

        let room = api
            .bodies
            .take(tenant_of(&parts.extensions).and_then(Tenant::app), whole);
        let taken = deadline
            .limit(room)
            .await
            .map_err(|_| no_room("large bodies", "bodies_bytes_max"))?;
        permits.lock().body = Some(taken);
        Ok(())
    }

    /// Returns the parts early, for a long request that has a budget of its own.
    pub(crate) fn release(self) {
        *self.permits.lock() = Permits::default();
    }
}

/// Budget for the lists in the body of one request.
pub(crate) struct ListBudget {
    share: BodyShare,
    tenant: Tenant,
}

impl ListBudget {
    /// Budget of a request; `None` if its body is too small to need one.
    pub(crate) fn of(extensions: &Extensions) -> Option<Self> {
        let share = extensions.get::<BodyShare>()?.clone();
        Some(Self {
            share,
            tenant: tenant_of(extensions).cloned().unwrap_or_default(),
        })
    }

    /// Takes room for lists that were just parsed. A wait would keep their memory, too.
    pub(crate) fn cover(&self, bytes: usize) -> Result<(), Error> {
        if bytes > FREE_BYTES {
            self.share.permits.lock().lists =
                Some(take_for_lists(&self.share.api, &self.tenant, bytes)?);
        }
        Ok(())
    }
}

/// Takes room for parsed lists, or refuses their request.
pub(crate) fn take_for_lists(
    api: &Api,
    tenant: &Tenant,
    bytes: usize,
) -> Result<SharePermit, Error> {
    api.lists
        .try_take(tenant.app(), bytes)
        .ok_or_else(|| no_room("long lists", "bodies_bytes_max"))
}

/// Waits for room for the pushes to a list of users.
pub(crate) async fn take_for_pushes(
    api: &Api,
    tenant: &Tenant,
    users: usize,
) -> Result<Option<SharePermit>, Error> {
    let bytes = users * PushRequest::OVERHEAD_BYTES;
    if bytes <= FREE_BYTES {
        return Ok(None);
    }

    let room =
        Deadline::after(api.limits.body_timeout).limit(api.open_pushes.take(tenant.app(), bytes));
    room.await
        .map(Some)
        .map_err(|_| no_room("pushes", "open_pushes"))
}

/// Counts a large answer to a read until it is written, or replaces it with a refusal.
pub(crate) fn cover_response(api: &Api, tenant: &Tenant, response: Response) -> Response {
    let size = response.body().size_hint().exact();
    if size.is_none_or(|bytes| bytes <= FREE_BYTES as u64) {
        return response;
    }

    let (head, body) = response.into_parts();
    let bytes = axum::body::to_bytes(body, usize::MAX)
        .now_or_never()
        .and_then(Result::ok);
    let bytes = bytes.expect("a body of a known size is in memory");

    // An answer above the budget has room when it is the only one.
    let counted = bytes.len().min(api.limits.answers_bytes_max());
    let Some(permit) = api.answers.try_take(tenant.app(), counted) else {
        return no_room_for_answer().into_response();
    };

    let answer = CoveredAnswer {
        bytes,
        _permit: permit,
    };
    Response::from_parts(head, Body::from(Bytes::from_owner(answer)))
}

/// Answer that returns its part of the budget when the server has written and dropped it.
struct CoveredAnswer {
    bytes: Bytes,
    _permit: SharePermit,
}

impl AsRef<[u8]> for CoveredAnswer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn tenant_of(extensions: &Extensions) -> Option<&Tenant> {
    extensions
        .get::<Admitted>()
        .map(|admitted| &admitted.caller.tenant)
        .or(extensions.get())
}

/// Refusal of a read whose answer exceeds the budget.
pub(crate) fn no_room_for_answer() -> Error {
    no_room("large answers", "bodies_bytes_max")
}

fn no_room(what: &str, limit: &'static str) -> Error {
    let why = format!("too many {what} are in flight; nothing was done, try again");
    Error::new(ErrorCode::RateLimited, why)
        .applied(Applied::No)
        .with_limit(limit)
}
