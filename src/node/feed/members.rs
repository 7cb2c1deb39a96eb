//! Lines about the members of topics. They follow all other lines of their revision, so those have
//! the same numbers with and without member rules.

use switchboard_api::FeedRequest;
use switchboard_directory::{FeedPlace, scope};
use switchboard_wire::http::EventLine;

use super::{Expansion, FeedReader, SLICE, matches_topic, wanted};
use crate::changes::event_json;
use crate::changes::member_events::{MemberCursor, MemberRecord};

impl FeedReader {
    /// Queues the lines of the next slice of member events. Returns whether more may follow.
    pub(super) fn queue_members(
        &mut self,
        expansion: &mut Expansion,
        members: &mut MemberCursor,
        at: &str,
    ) -> bool {
        for _ in 0..SLICE {
            let Some(record) = members.next_record() else {
                return false;
            };
            self.queue_member(expansion, record, at);
        }
        true
    }

    fn queue_member(&mut self, expansion: &mut Expansion, record: MemberRecord<'_>, at: &str) {
        let revision = expansion.change.revision;
        let is_of_topic = matches_topic(&self.request, record.topic);

        for line in event_json::member_lines(record, revision, at) {
            let n = expansion.n;
            expansion.n += 1;

            let place = FeedPlace { revision, n };
            if is_of_topic
                && place >= self.begins()
                && wanted(&self.request, &line)
                && matches_member(&self.request, line.user)
            {
                self.push(
                    EventLine { n: Some(n), ..line },
                    None,
                    (revision, Some(n)),
                    Some(place),
                    Some(record.topic.into()),
                );
            }
        }
    }
}

/// Whether the filters for users admit a line with this bare user, or without one.
fn matches_member(request: &FeedRequest, user: Option<&str>) -> bool {
    let only = request.user.as_deref().map(scope::bare);
    let has_prefix = |prefix: &str| user.is_some_and(|user| user.starts_with(prefix));
    (only.is_none() || only == user) && request.bare_prefix().is_none_or(has_prefix)
}
