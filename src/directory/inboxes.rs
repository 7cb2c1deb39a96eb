//! Events about inboxes. They pass through the log to reach feeds, and the state keeps none.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::outcome::{Applied, Outcome};
use super::scope;
use super::state::Directory;

/// News that a user has not confirmed messages in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxEvent {
    /// Stored name of the user.
    pub user: Arc<str>,
    /// Position of the newest overdue message.
    pub position: Arc<str>,
    /// Number of retained messages up to that position that are not confirmed.
    pub count: u64,
}

/// Event that the leader has found in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxReport {
    /// Generation of the app in the key of the inbox.
    pub generation: u64,
    /// The event.
    pub event: InboxEvent,
}

impl Directory {
    /// Adds the events of the reports whose apps still exist. A later app with its id gets none.
    pub(super) fn report_inboxes(&self, reports: &[InboxReport], to: &mut Applied) -> Outcome {
        let is_current = |report: &&InboxReport| {
            let of_app = self.rules.of_app(scope::app_of(&report.event.user));
            of_app.is_some_and(|of_app| of_app.generation == report.generation)
        };
        let current = reports.iter().filter(is_current);
        to.inbox_events
            .extend(current.map(|report| report.event.clone()));
        Outcome::InboxesReported
    }
}
