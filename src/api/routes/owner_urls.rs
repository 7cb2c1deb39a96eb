//! Field `url` of the owner in a conflict, so that a gateway can send its client to that owner.

use std::time::Duration;

use switchboard_directory::ConnectionId;
use switchboard_push::view::View;
use switchboard_wire::http::OpAnswer;

/// Longest wait until the view shows the session of an owner. Without it, the answer lacks the URL.
pub(super) const REACH_WITHIN: Duration = Duration::from_millis(500);

/// Gives each owner in these results its URL.
pub(super) async fn add(view: &dyn View, results: &mut [OpAnswer]) {
    let owners: Vec<_> = results
        .iter_mut()
        .filter_map(|result| {
            let owner = result.error.as_mut()?.owner.as_mut()?;
            let id: ConnectionId = owner.connection.parse().ok()?;
            Some((id.epoch, owner))
        })
        .collect();

    // An owner is granted after its session was opened and attached.
    let revisions = owners
        .iter()
        .map(|(epoch, owner)| owner.granted.max(*epoch));
    let Some(newest) = revisions.max() else {
        return;
    };
    // After a timeout, the answer only lacks the URLs of sessions that the view does not have yet.
    let _ = view.reach(newest, REACH_WITHIN).await;

    for (epoch, owner) in owners {
        let Some(session) = view.session(epoch).value else {
            continue;
        };
        let url = match &session.attachment {
            Some(attachment) => &attachment.url,
            None => &session.addresses.url,
        };
        owner.url = url.as_deref().map(str::to_owned);
    }
}
