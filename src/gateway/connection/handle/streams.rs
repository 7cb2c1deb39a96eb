//! Streams of stored messages that a client follows.

use std::sync::Arc;

use switchboard_directory::scope;
use switchboard_wire::client::PushTail;

use super::Handle;
use crate::connection::cursors::{Check, Cursors, Finding, Need, Opening, Request, StreamNotice};

impl Handle {
    /// Makes a new client follow its inbox and every stored topic that it has or gets.
    pub(crate) fn follow_all_streams(&self) {
        self.outbox().follows_all = true;
    }

    pub(crate) fn follows_all_streams(&self) -> bool {
        self.outbox().follows_all
    }

    /// Begins the first streams. They go on with the first answers, after the `welcome`.
    pub(crate) fn open_first_streams(&self, openings: Vec<Opening>) {
        let mut outbox = self.outbox();
        openings.into_iter().for_each(|opening| outbox.cursors().open(opening, Request::CONNECT));
        outbox.cursors.iter_mut().for_each(|cursors| cursors.confirm(Request::CONNECT));
    }

    /// Begins further streams. They rest until the returned request is confirmed.
    pub(crate) fn open_streams(&self, openings: Vec<Opening>) -> Option<Request> {
        (!openings.is_empty()).then(|| self.outbox().cursors().open_all(openings))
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
        self.with_cursors(|cursors| topics.iter().for_each(|topic| cursors.close(scope::bare(topic))));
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

    /// Whether messages of the store wait for the socket.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.with_cursors(|cursors| cursors.is_feeding()) == Some(true)
    }

    /// Applies the answer to a check. The caller writes the returned notices before any push.
    pub(crate) fn apply(&self, check: &Check, finding: Finding) -> Vec<StreamNotice> {
        let notices = self.change(|outbox| outbox.apply(check, finding));
        self.wake();
        notices
    }

    /// Like [`Self::record_miss`], unless the client gets this message from the store.
    pub(crate) fn record_miss_of(&self, tail: &PushTail) -> bool {
        self.change(|outbox| if outbox.recovers(tail) { outbox.may_resume() } else { outbox.record_miss() })
    }

    /// Takes over the streams of a handle that was never welcomed.
    pub(super) fn inherit_streams(&self, refused: &Self) {
        let (mut from, mut to) = (refused.outbox(), self.outbox());
        (to.follows_all, to.cursors) = (from.follows_all, from.cursors.take());
    }

    fn with_cursors<T>(&self, change: impl FnOnce(&mut Cursors) -> T) -> Option<T> {
        self.outbox().cursors.as_deref_mut().map(change)
    }
}
