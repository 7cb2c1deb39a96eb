//! Lines about inboxes. Their revisions have no other lines.

use std::sync::Arc;

use switchboard_directory::FeedPlace;
use switchboard_wire::http::EventLine;

use super::{FeedReader, matches_user};
use crate::changes::change::Change;
use crate::changes::event_json;

impl FeedReader {
    /// Queues the lines of the inbox events of a change.
    pub(super) fn queue_inboxes(&mut self, change: &Change, at: &str) {
        let revision = change.revision;
        let is_wanted = self.request.wants_inboxes() && self.request.topic.is_none();
        // Events from before the start of the app belong to a removed app with its id.
        if !is_wanted || revision <= self.app_start {
            return;
        }

        for (n, event) in (0..).zip(change.inboxes()) {
            let place = FeedPlace { revision, n };
            if place >= self.begins() && matches_user(&self.request, &event.user) {
                let line = EventLine {
                    n: Some(n),
                    ..event_json::inbox_line(event, revision, at)
                };
                let subject = Some(Arc::clone(&event.user));
                self.push(line, None, (revision, Some(n)), Some(place), subject);
            }
        }
    }
}
