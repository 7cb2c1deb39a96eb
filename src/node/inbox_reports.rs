//! Duty of the leader that turns overdue inboxes into events.
//!
//! The timer of an inbox goes on only after the log has its event. So a leader that dies in between
//! causes a second event, and loses none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metrics::{Counter, counter};
use switchboard_directory::{
    AppRules, Command, FORMAT_16, InboxEvent, InboxReport, MessageRules, StreamName, scope,
};
use switchboard_push::storage::store::MessageStore;
use switchboard_raft::Raft;
use switchboard_runtime::clock;
use switchboard_store::split_generation;
use switchboard_wire::inbox::OverdueInbox;

use crate::log::proposals::Proposals;
use crate::log::replicated::ReplicatedDirectory;

/// Interval between two searches while a rule asks for events.
const SEARCH_EVERY: Duration = Duration::from_millis(500);

/// The same for the timers that former rules have left.
const CLEAR_EVERY: Duration = Duration::from_secs(60);

/// Inboxes in one entry: a few milliseconds of work for the log and for the store.
const ENTRY_INBOXES: u32 = 500;

/// Reporter of overdue inboxes.
pub(crate) struct InboxReports {
    pub(crate) raft: Raft,
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) proposals: Proposals,
    pub(crate) store: Arc<dyn MessageStore>,
    pub(crate) process: Arc<str>,
}

impl InboxReports {
    /// Reports while this node leads, until the task is dropped.
    pub(crate) async fn run(self) {
        let process = Arc::clone(&self.process);
        let events = counter!("switchboard_store_unconfirmed_events_total", "process" => process);
        let mut rule_changes = self.state.rule_changes();
        let mut leadership = self.raft.leadership();

        loop {
            let leads = leadership.borrow_and_update().is_some();
            let period = self.period().filter(|_| leads);
            let reporting = async {
                let Some(period) = period else {
                    return std::future::pending().await;
                };
                loop {
                    if self.report_some(&events).await != Some(true) {
                        clock::tick(period).await;
                    }
                }
            };

            // A new rule must not interrupt a report, which would then come twice.
            let rules_need_another_period =
                async { while rule_changes.changed().await.is_ok() && self.period() == period {} };
            tokio::select! {
                biased;
                Ok(()) = leadership.changed() => {}
                () = rules_need_another_period => {}
                () = reporting => {}
            }
        }
    }

    /// Interval of the searches; `None` if no rule has ever asked for events.
    fn period(&self) -> Option<Duration> {
        if self.state.read().format() < FORMAT_16 {
            return None;
        }
        let delay = self.state.rules().shortest_report_delay_s();
        Some(delay.map_or(CLEAR_EVERY, |_| SEARCH_EVERY))
    }

    /// Returns whether more inboxes are overdue; `None` after a failure, which its source has
    /// counted.
    async fn report_some(&self, events: &Counter) -> Option<bool> {
        let page = self.store.overdue(ENTRY_INBOXES).await.ok()?;
        if page.inboxes.is_empty() {
            return Some(false);
        }

        // Old rules would drop the events that a new one asks for.
        self.raft.read_index().await.ok()?;
        let reports = reports_of(&page.inboxes, &self.state.rules());
        if !reports.is_empty() {
            let count = reports.len() as u64;
            let command = Command::ReportInboxes(reports);
            self.proposals.propose(command).await.ok()?;
            events.increment(count);
        }

        self.store.mark_reported(page.inboxes).await.ok()?;
        Some(page.has_more)
    }
}

/// Reports about those inboxes whose rules still ask for them.
fn reports_of(inboxes: &[OverdueInbox], rules: &MessageRules) -> Vec<InboxReport> {
    let apps = rules.apps().map(|of_app| (of_app.generation, &**of_app));
    let apps: BTreeMap<u64, &AppRules> = apps.collect();

    let report = |inbox: &OverdueInbox| {
        let messages = inbox.messages?;
        let (of_store, key) = split_generation(&inbox.key);
        let StreamName {
            generation, name, ..
        } = StreamName::parse(key)?;
        let user = scope::stored(apps.get(&generation)?.id(), name);

        let has_rule = rules.report_delay(&user).is_some();
        let event = InboxEvent {
            user,
            position: messages.position.to_string().into(),
            count: messages.count,
        };
        (has_rule && rules.store()?.generation == of_store)
            .then_some(InboxReport { generation, event })
    };
    inboxes.iter().filter_map(report).collect()
}
