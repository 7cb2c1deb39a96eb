//! Steps of a change of keys, apps, rules or members.

use std::time::Duration;

use switchboard_directory::Revision;
use switchboard_push::view::{AtRevision, VIEW_AGE_MAX, View};
use switchboard_wire::http::{Applied, ErrorCode};
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused};
use switchboard_wire::request::DirectoryRequest;

use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::{Api, Error};

/// Maximum wait for this process to apply a change.
const APPLIED_WITHIN: Duration = Duration::from_millis(500);

/// Requests a change from the leader, and returns its revision.
pub(super) async fn commit(api: &Api, request: DirectoryRequest) -> Result<Revision, Error> {
    match api.ask(request).await? {
        Answer::Changed(changed) => changed.map_err(refused),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}

/// Waits until this process shows all earlier changes, for a change that builds on them.
pub(super) async fn until_current(api: &Api) -> Result<(), Error> {
    let fresh = Freshness::from_query(&Query::default(), &api.limits)?;
    let now = |view: &dyn View| AtRevision {
        value: (),
        revision: view.revision(),
    };

    let read = fresh.read(api.backend.view(), now).await;
    read.map_err(|error| error.applied(Applied::No))?;
    Ok(())
}

/// Waits until this process has applied a change. So a caller can use a new key, and a revoked one
/// is refused, as soon as this process has answered.
pub(super) async fn until_applied(api: &Api, revision: Revision) {
    // The change is committed, so a timeout is no error.
    let _ = api.backend.view().reach(revision, APPLIED_WITHIN).await;
}

/// Waits until this process shows a change. A push uses a view of at most [`VIEW_AGE_MAX`], so
/// every push after the answer obeys the change.
pub(super) async fn until_in_force(api: &Api, revision: Revision) {
    tokio::join!(
        until_applied(api, revision),
        tokio::time::sleep(VIEW_AGE_MAX)
    );
}

/// Error for a refused change.
pub(super) fn refused(refused: ChangeRefused) -> Error {
    let code = match refused.kind {
        ChangeRefusal::NoMember => ErrorCode::NotFound,
        _ => ErrorCode::Conflict,
    };
    let is_temporary = !matches!(
        refused.kind,
        ChangeRefusal::NoMember | ChangeRefusal::Conflict
    );
    Error::new(code, refused.why)
        .temporary(is_temporary)
        .applied(Applied::No)
}
