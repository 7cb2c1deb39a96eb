//! Erasure of removed apps from the stored form of changes.
//!
//! The marks of feeds count the lines of a revision, so the events of other apps have to keep their
//! places. An event of a removed app therefore stays, without its names and texts. No reader gets
//! it: a later app with the same id begins after it.

use std::collections::BTreeMap;
use std::sync::Arc;

use switchboard_directory::scope::{self, Membership};
use switchboard_directory::{Apps, Event, InboxEvent, MemberEvent, Revision};

/// Name in place of each user and topic.
const ERASED: &str = "-";

/// Apps that exist, with the revisions at which they began as far as those are retained.
#[derive(Debug)]
pub(crate) struct LiveApps {
    pub(super) apps: Apps,
    pub(super) starts: BTreeMap<Arc<str>, Revision>,
}

/// Eraser for the events of one revision.
pub(super) struct Eraser<'a> {
    live: &'a LiveApps,
    revision: Revision,
    pub(super) has_erased: bool,
}

impl<'a> Eraser<'a> {
    pub(super) fn new(live: &'a LiveApps, revision: Revision) -> Self {
        Self {
            live,
            revision,
            has_erased: false,
        }
    }

    pub(super) fn event(&mut self, event: &mut Event) {
        match event {
            Event::Opened { connection, .. } => {
                let mut user = Arc::clone(&connection.user);
                if self.name(&mut user) {
                    let connection = Arc::make_mut(connection);
                    connection.user = user;
                    connection.device = "".into();
                    connection.remote = None;
                    connection.meta = None;
                }
            }
            Event::MetaChanged { user, meta, .. } => {
                if self.name(user) {
                    *meta = "{}".into();
                }
            }
            Event::ReleaseAsked { user, release, .. } => {
                if self.name(user) {
                    release.reason = None;
                }
            }
            Event::Closed { user: name, .. }
            | Event::TopicJoined { topic: name, .. }
            | Event::TopicLeft { topic: name, .. } => {
                self.name(name);
            }
            // Sessions belong to the history of the cluster.
            Event::SessionOpened { .. }
            | Event::SessionEnded { .. }
            | Event::Drained { .. }
            | Event::Attached { .. } => {}
        }
    }

    pub(super) fn member(&mut self, event: &mut MemberEvent) {
        if self.name(&mut event.topic) {
            event.user = ERASED.into();
        }
    }

    pub(super) fn inbox(&mut self, event: &mut InboxEvent) {
        self.name(&mut event.user);
    }

    /// Erases a stored name if its app is removed, and returns whether it is.
    fn name(&mut self, stored: &mut Arc<str>) -> bool {
        let erased = match (Membership::of(stored), scope::app_of(stored)) {
            (Some(member), _) if self.is_removed(member.app) => Membership {
                channel: ERASED,
                user: ERASED,
                info: if member.is_of_rule() {
                    member.info
                } else {
                    "{}"
                },
                ..member
            }
            .topic(),
            (None, Some(app)) if self.is_removed(app) => scope::scoped(app, ERASED),
            _ => return false,
        };

        self.has_erased |= erased != *stored;
        *stored = erased;
        true
    }

    fn is_removed(&self, app: &str) -> bool {
        let is_of_former = |start: &Revision| self.revision < *start;
        !app.is_empty()
            && (self.live.apps.get(app).is_none()
                || self.live.starts.get(app).is_some_and(is_of_former))
    }
}
