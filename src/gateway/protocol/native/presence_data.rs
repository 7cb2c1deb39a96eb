//! Changes of a live connection in presence: its status, and the `meta` and the rights of a newer
//! token.

use std::sync::Arc;

use switchboard_deadline::Deadline;
use switchboard_directory::{Batch, Op, OpOutcome, scope};
use switchboard_push::view::View;
use switchboard_wire::client::ServerFrame;
use switchboard_wire::peer::{Answer, PRESENCE_META_BYTES_MAX};
use switchboard_wire::request::DirectoryRequest;

use super::requests::StatusRequest;
use super::{Native, json_frames};
use crate::connection::handle::Handle;
use crate::connection::reply::{Reply, SubscriptionError, answer_frame};
use crate::presence::topics::Presence;

/// Refusal for a client without the right to presence in a topic.
pub(super) fn forbidden(topic: &str) -> SubscriptionError {
    let topic = scope::bare(topic);
    let why = format!(
        "the token does not allow presence in {topic:?}; its claim `presence` lists the allowed topics"
    );
    SubscriptionError::new("forbidden", why)
}

/// Ends the presence that the token of a client does not allow, and tells the client.
pub(super) fn enforce_rights(presence: &Presence, handle: &Handle) {
    if !handle.may_set_status() {
        presence.clear_status(handle.serial());
    }

    let hidden = presence.hide_from(handle.serial(), |topic| !handle.may_see(topic));
    handle.end_presence(&hidden);
    for topic in &hidden {
        handle.reply(Reply::Refusal(None, forbidden(topic)));
    }
}

/// Handles a request. Returns the answer, if the request gets one.
pub(super) fn set_status(
    native: &Native,
    handle: &Handle,
    request: StatusRequest,
) -> Option<ServerFrame> {
    let StatusRequest { id, status } = request;
    let driver = &native.driver;

    let bytes = status.as_deref().map_or(0, str::len);
    if bytes > PRESENCE_META_BYTES_MAX {
        let why =
            format!("\"data\" has {bytes} bytes; a status has at most {PRESENCE_META_BYTES_MAX}");
        return Some(json_frames::error(
            id.as_ref().map(|id| &*id.0),
            "too_large",
            why,
        ));
    }
    if status.is_some() && !handle.may_set_status() {
        let why = "a status needs a token with the claim `presence`";
        return answer_frame(
            id.map(|id| id.0),
            Err(SubscriptionError::new("forbidden", why)),
        );
    }
    if handle.grant().is_none() {
        return answer_frame(id.map(|id| id.0), Err(SubscriptionError::too_early()));
    }

    driver
        .table()
        .change_profile(handle.serial(), |profile| profile.status = status.clone());
    answer_frame(id.map(|id| id.0), Ok(driver.replica().revision()))
}

/// Writes the `meta` of a newer token to the directory, if it differs from that of the token
/// before. So a routine refresh costs no log entry, and keeps the metadata that a service has set.
/// Returns an error frame if the directory has not confirmed the change.
pub(super) async fn take_meta(
    native: &Native,
    handle: &Handle,
    meta: Arc<str>,
) -> Option<ServerFrame> {
    let table = native.driver.table();
    let serial = handle.serial();
    let token_meta = table.profile(serial).token_meta;
    if token_meta.as_ref().or(handle.client.meta.as_ref()) == Some(&meta) {
        return None;
    }

    let ops = vec![Op::Meta {
        serial,
        meta: Arc::clone(&meta),
        if_version: None,
    }];
    let request = DirectoryRequest::Batch(Batch {
        epoch: handle.grant()?.epoch,
        seq: None,
        ops,
    });
    let answer = Deadline::after(native.driver.limits().commit_wait)
        .limit(native.backend.ask(request))
        .await;

    if let Ok(Ok(Answer::Batch(Ok(done)))) = answer
        && let Some(OpOutcome::MetaSet { .. }) = done.ops.first()
    {
        table.change_profile(serial, |profile| {
            profile.token_meta = Some(Arc::clone(&meta))
        });
        return None;
    }

    let why =
        "the directory has not confirmed the `meta` of the new token; the next refresh tries again";
    Some(json_frames::refusal(None, "unavailable", why, true))
}
