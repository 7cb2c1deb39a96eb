//! Field `url` of the owner in a conflict, so that a gateway can send its client to that owner.

use std::collections::HashMap;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use serde::Serialize;
use switchboard_directory::{ConnectionId, Revision};
use switchboard_push::view::View;
use switchboard_wire::http::OpAnswer;

use crate::answer::RevisionHeaders;

/// Longest wait until the view shows the session of an owner. Without it, the answer lacks the URL.
const REACH_WITHIN: Duration = Duration::from_millis(500);

/// Response with `answer`, whose field `results` has these results.
pub(super) async fn respond(
    view: &dyn View,
    revision: Revision,
    results: &[OpAnswer],
    answer: &(impl Serialize + Sync),
) -> Response {
    let headers = RevisionHeaders::revision(revision);
    let owner = |result: &OpAnswer| result.error.as_ref()?.owner.as_ref()?.connection.parse::<ConnectionId>().ok();
    let owners: Vec<_> =
        results.iter().enumerate().filter_map(|(index, result)| Some((index, owner(result)?))).collect();
    let Some(newest) = owners.iter().map(|(_, id)| id.epoch).max() else { return headers.json(StatusCode::OK, answer) };
    // The epoch of a session is the revision at which it began.
    let _ = view.reach(newest, REACH_WITHIN).await;
    let sessions: HashMap<_, _> =
        view.sessions().value.into_iter().map(|(epoch, session, _)| (epoch, session)).collect();
    let mut answer = serde_json::to_value(answer).expect("an answer has a JSON form");
    for (index, id) in owners {
        if let Some(url) = sessions.get(&id.epoch).and_then(|session| session.addresses.url.as_deref()) {
            answer["results"][index]["error"]["owner"]["url"] = url.into();
        }
    }
    headers.json(StatusCode::OK, &answer)
}
