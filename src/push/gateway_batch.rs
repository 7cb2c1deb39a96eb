//! Message for one gateway, with all of its targets there. It may combine several requests.

use std::sync::Arc;

use switchboard_directory::Revision;
use switchboard_wire::peer::FRAME_BYTES_MAX;

use crate::request::PushRequest;
use crate::view::LocatedConnection;

/// Targets of one message. The largest payload leaves a quarter of a frame, and a connection id
/// takes at most 20 bytes.
pub(super) const TARGETS_MAX: usize = FRAME_BYTES_MAX / 4 / 20 - 1000;

/// Message to one gateway.
#[derive(Debug)]
pub(super) struct GatewayBatch<'o> {
    /// First order of the message. All of its requests have the same content.
    pub(super) request: &'o PushRequest,
    /// Latest revision at which a request was resolved.
    pub(super) resolved: Revision,
    pub(super) targets: Vec<LocatedConnection>,
    /// Position of each request in the request, and its number of targets in this message.
    pub(super) shares: Vec<(usize, usize)>,
}

/// Adds the targets of a request to the messages for one gateway.
pub(super) fn add<'o>(
    lane: &mut Vec<GatewayBatch<'o>>,
    position: usize,
    request: &'o PushRequest,
    resolved: Revision,
    targets: Vec<LocatedConnection>,
) {
    let share = (position, targets.len());
    match lane.last_mut() {
        Some(last)
            if Arc::ptr_eq(&last.request.message, &request.message)
                && last.targets.len() + targets.len() <= TARGETS_MAX =>
        {
            last.resolved = last.resolved.max(resolved);
            last.targets.extend(targets);
            last.shares.push(share);
        }
        _ => lane.push(GatewayBatch { request, resolved, targets, shares: vec![share] }),
    }
}
