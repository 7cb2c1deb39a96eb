//! Streams of stored messages that a client follows.

use std::sync::Arc;

use switchboard_directory::scope;
use switchboard_wire::client::PushTail;
use switchboard_wire::peer::TopicDecision;
use switchboard_wire::stored::Position;

use super::Handle;
use crate::recovery::cursors::{
    Check, CheckResult, Cursors, Need, Request, Start, StreamNotice, StreamOpening,
};
use crate::transport::labels::StreamKey;

impl Handle {
    /// Makes a new client follow its inbox and every stored topic that it has or gets.
    pub(crate) fn follow_all_streams(&self) {
        self.outbox().follows_all = true;
    }

    pub(crate) fn follows_all_streams(&self) -> bool {
        self.outbox().follows_all
    }

    /// Records that the client may have had topics that this connection does not know.
    pub(crate) fn record_unknown_topics(&self) {
        self.outbox().has_unknown_topics = true;
    }

    /// Keeps positions for topics that the client may get later. Beyond as many as it can have
    /// topics, these begin with a gap.
    pub(crate) fn keep_spare_positions(&self, mut positions: Vec<(StreamKey, Position)>) {
        if positions.len() > self.subscriptions_max() {
            positions.truncate(self.subscriptions_max());
            self.record_unknown_topics();
        }
        self.outbox().cursors().keep_spare(positions);
    }

    /// Position that the client has brought for the topic with this stored name, and not used yet.
    pub(crate) fn spare_position(&self, topic: &str) -> Option<Position> {
        self.with_cursors(|cursors| cursors.spare(scope::bare(topic)))?
    }

    /// Start of a topic, by its stored name, that the client gets without naming a start.
    pub(crate) fn usual_start(&self, topic: &str) -> Start {
        let has_unknown_topics = self.outbox().has_unknown_topics;
        match self.spare_position(topic) {
            Some(position) => Start::Since(position),
            None if has_unknown_topics
                && self.decision(topic) != Some(TopicDecision::Unsubscribed) =>
            {
                Start::AfterGap(None)
            }
            None => Start::Now,
        }
    }

    /// Whether the stream with this name has a cursor.
    pub(crate) fn follows_stream(&self, name: &str) -> bool {
        self.with_cursors(|cursors| cursors.has(name)) == Some(true)
    }

    /// Begins a stream that has got a rule, if the client has its `welcome` and no cursor there.
    pub(crate) fn open_late_stream(&self, name: &str) {
        let mut outbox = self.outbox();
        if outbox.is_welcomed() {
            outbox.cursors().open_late(name);
        }
    }

    /// Begins the first streams. They go on with the first answers, after the `welcome`.
    pub(crate) fn open_first_streams(&self, openings: Vec<StreamOpening>) {
        let mut outbox = self.outbox();
        for opening in openings {
            outbox.cursors().open(opening, Request::CONNECT);
        }

        if let Some(cursors) = &mut outbox.cursors {
            cursors.confirm(Request::CONNECT);
        }
    }

    /// Begins further streams. They rest until the returned request is confirmed.
    pub(crate) fn open_streams(&self, openings: Vec<StreamOpening>) -> Option<Request> {
        if openings.is_empty() {
            return None;
        }
        Some(self.outbox().cursors().open_all(openings))
    }

    /// Lets the streams of a request go on after the queued answers. Those of a refused
    /// subscription end at their first check.
    pub(crate) fn confirm_streams(&self, request: Option<Request>) {
        if let Some(request) = request {
            self.outbox().cursors().confirm(request);
            self.wake();
        }
    }

    /// Ends the streams of topics with these stored names.
    pub(crate) fn close_streams(&self, topics: &[Arc<str>]) {
        self.with_cursors(|cursors| {
            for topic in topics {
                cursors.close(scope::bare(topic));
            }
        });
    }

    /// Compares all streams with the store.
    pub(crate) fn check_streams(&self) {
        self.with_cursors(|cursors| cursors.check_all(Need::Fresh));
        self.wake();
    }

    /// Takes the next question about a stream.
    pub(crate) fn next_check(&self) -> Option<Check> {
        self.with_cursors(Cursors::next_check)?
    }

    /// Whether a new stream has not told the client its first position yet.
    pub(crate) fn awaits_position(&self) -> bool {
        self.with_cursors(|cursors| cursors.awaits_position()) == Some(true)
    }

    /// Whether messages of the store wait for the socket.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.with_cursors(|cursors| cursors.is_feeding()) == Some(true)
    }

    /// Applies the answer to a check. The caller writes the returned notices before any push.
    pub(crate) fn apply(&self, check: &Check, finding: CheckResult) -> Vec<StreamNotice> {
        let notices = self.change(|outbox| outbox.apply(check, finding));
        self.wake();
        notices
    }

    /// Like [`Self::record_miss`], unless the client gets this message from the store.
    pub(crate) fn record_miss_of(&self, tail: &PushTail) -> bool {
        self.change(|outbox| {
            if outbox.recovers(tail) {
                outbox.may_resume()
            } else {
                outbox.record_miss()
            }
        })
    }

    /// Takes over the streams of a handle that was never welcomed.
    pub(super) fn inherit_streams(&self, refused: &Self) {
        let mut from = refused.outbox();
        let mut to = self.outbox();

        to.follows_all = from.follows_all;
        to.cursors = from.cursors.take();
        to.has_unknown_topics = from.has_unknown_topics;
    }

    fn with_cursors<T>(&self, change: impl FnOnce(&mut Cursors) -> T) -> Option<T> {
        self.outbox().cursors.as_deref_mut().map(change)
    }
}
