//! Field `url` of the owner in a conflict, so that a gateway can send its client to that owner.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use serde::Serialize;
use switchboard_directory::{ConnectionId, Revision};
use switchboard_push::view::View;
use switchboard_wire::http::OpAnswer;

use crate::answer::RevisionHeaders;

/// Longest wait until the view shows the session of an owner. Without it, the answer lacks the URL.
pub(super) const REACH_WITHIN: Duration = Duration::from_millis(500);

/// Response with `answer`, whose field `results` has these results.
pub(super) async fn respond(
    view: &dyn View,
    revision: Revision,
    results: &[OpAnswer],
    answer: &(impl Serialize + Sync),
) -> Response {
    let headers = RevisionHeaders::revision(revision);
    let owner = |result: &OpAnswer| {
        let owner = result.error.as_ref()?.owner.as_ref()?;
        owner.connection.parse::<ConnectionId>().ok()
    };
    let owners: Vec<_> = results
        .iter()
        .enumerate()
        .filter_map(|(index, result)| Some((index, owner(result)?)))
        .collect();

    // An owner is granted after its session was opened and attached.
    let granted = |result: &OpAnswer| Some(result.error.as_ref()?.owner.as_ref()?.granted);
    let epochs = owners.iter().map(|(_, id)| id.epoch);
    let Some(newest) = results.iter().filter_map(granted).chain(epochs).max() else {
        return headers.json(StatusCode::OK, answer);
    };

    // After a timeout, the answer only lacks the URLs of sessions that the view does not have yet.
    let _ = view.reach(newest, REACH_WITHIN).await;

    let mut answer = serde_json::to_value(answer).expect("an answer has a JSON form");
    for (index, id) in owners {
        let Some(session) = view.session(id.epoch).value else {
            continue;
        };
        let url = match &session.attachment {
            Some(attachment) => &attachment.url,
            None => &session.addresses.url,
        };
        if let Some(url) = url.as_deref() {
            answer["results"][index]["error"]["owner"]["url"] = url.into();
        }
    }
    headers.json(StatusCode::OK, &answer)
}
