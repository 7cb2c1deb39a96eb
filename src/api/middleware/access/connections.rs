//! Rights to single connections, which belong to users.

use std::sync::Arc;

use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Role};
use switchboard_push::view::{FreshnessError, LINEARIZE_MAX, LocatedConnection, View};
use switchboard_wire::http::{Applied, ErrorCode};
use switchboard_wire::peer::Who;

use crate::extract::caller::Caller;
use crate::rule::Access;
use crate::{Api, Error};

/// Checks that the key reaches the user of a connection. Returns `false` if the app has no
/// connection with this id: a caller with limits must not act on one that opens afterwards.
pub(crate) async fn check_connection(
    api: &Api,
    caller: &Caller,
    id: ConnectionId,
) -> Result<bool, Error> {
    if !caller.is_limited_to_users()
        && caller.tenant.app().is_none()
        && api.backend.apps().is_empty()
    {
        return Ok(true);
    }

    let view = api.backend.view();
    // A push can wait for a detached client. A key learns nothing about the former connections of
    // users that it does not reach.
    let is_reached = |user: &Arc<str>| caller.check_owner(id, user).is_ok();
    let user_of = |found: Option<LocatedConnection>| match found {
        Some(found) => Some(Arc::clone(&found.connection.user)),
        None => view.former_connections().user_of(id).filter(is_reached),
    };

    let look = async {
        // The user of a connection never changes. Only a missing one needs a fresh view.
        if let Some(found) = user_of(view.connection(id).await?.value) {
            return Ok(Some(found));
        }

        view.refresh(LINEARIZE_MAX).await?;
        if let Some(found) = user_of(view.connection(id).await?.value) {
            return Ok(Some(found));
        }

        let searched = api.backend.search_detached(&Who::Holder(id)).await;
        if !searched.unanswered.is_empty() {
            return Err(FreshnessError::Timeout);
        }
        let mut users = searched.found.into_iter().map(|ended| ended.user);
        Ok(users.find(is_reached))
    };

    let found = Deadline::after(api.limits.read_timeout).limit(look).await;
    match found.map_err(|_| FreshnessError::Timeout)?? {
        Some(user) if caller.tenant.owns(&user) => caller.check_owner(id, &user).map(|()| true),
        _ => Ok(false),
    }
}

/// Error for a missing connection, as the handlers for this role answer.
pub(super) fn missing(id: &str, access: Access, view: &dyn View) -> Error {
    let why = format!("there is no connection {id}");
    let not_found =
        || Error::new(ErrorCode::NotFound, &*why).with("as_of_revision", view.revision());
    match access {
        Access::Role(Role::Push) => Error::offline(&*why, view.revision()),
        Access::Role(Role::Control) => not_found().applied(Applied::No),
        _ => not_found(),
    }
}
