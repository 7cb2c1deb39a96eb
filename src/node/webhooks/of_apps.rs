//! Webhooks of apps: the leader posts the changes of channels, and records its progress in the log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use switchboard_api::Backend;
use switchboard_api::pusher::webhooks::WebhookSender;
use switchboard_deadline::Deadline;
use switchboard_directory::{AppCommand, Command, Directory};
use switchboard_runtime::clock;
use switchboard_runtime::net::http::Client;

use super::TICK;
use crate::leases::Leases;
use crate::log::proposals::Proposals;
use crate::log::replicated::ReplicatedDirectory;

/// Shortest interval between two records of an app's progress.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Task that posts the backlogs of all apps while this node leads.
pub(crate) struct AppWebhooks {
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) leases: Leases,
    pub(crate) proposals: Proposals,
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) http: Client,
}

impl AppWebhooks {
    pub(crate) async fn run(self) {
        let (mut leadership, mut sender, mut report) = (None, None, Deadline::after(REPORT_EVERY));
        loop {
            tokio::time::sleep(TICK).await;
            let now = self.leases.table().leadership.clone();
            if leadership != now {
                sender = now.is_some().then(|| WebhookSender::new(Arc::clone(&self.backend), self.http.clone()));
                self.state.backlogs().lock().values_mut().for_each(|backlog| backlog.rewind());
                leadership = now;
            }
            self.post(sender.as_ref());
            if let Some(sender) = sender.as_ref().filter(|_| report.has_passed()) {
                report = Deadline::after(REPORT_EVERY);
                let reports = self.reports(sender, &self.state.read());
                // The next report makes up for one that fails.
                let _ =
                    report.limit(join_all(reports.into_iter().map(|command| self.proposals.propose(command)))).await;
            }
        }
    }

    /// Forgets the changes that were posted, and gives those that are due to the sender.
    fn post(&self, sender: Option<&WebhookSender>) {
        let mut due = Vec::new();
        {
            let directory = self.state.read();
            self.state.backlogs().lock().retain(|id, backlog| {
                let (Some(app), posted) = (directory.apps().get(id), directory.posted(id)) else { return false };
                due.extend(sender.map(|sender| (sender, Arc::clone(app), backlog.take(clock::wall_ms(), posted))));
                backlog.forget(posted)
            });
        }
        for (sender, app, changes) in due {
            for (revision, change) in changes {
                let fields = change.user.as_ref().map_or_else(|| json!({}), |user| json!({ "user_id": user }));
                sender.post(&app, change.event(), &change.channel, fields, Some(revision));
            }
        }
    }

    /// Commands that record the progress of the apps that have made any.
    fn reports(&self, sender: &WebhookSender, directory: &Directory) -> Vec<Command> {
        let mut reports = Vec::new();
        for (app, backlog) in &*self.state.backlogs().lock() {
            let posted = backlog.taken_up_to().min(sender.oldest(app).map_or(u64::MAX, |oldest| oldest - 1));
            if posted > directory.posted(app) {
                reports.push(Command::App(AppCommand::ReportWebhooks { app: Arc::clone(app), posted }));
            }
        }
        reports
    }
}
