//! Webhooks: the leader posts changes to registered receivers.
//!
//! Each receiver has a task, a sender, that limits its cost: a buffer, a few requests in
//! flight, one report per second. Changes that the receiver does not take stay among the node's
//! retained changes. So a slow or dead receiver delays neither the log nor other receivers.
//!
//! When leadership moves, nothing is lost. A sender reports only completed changes, through the
//! log, and the next leader continues there and repeats all others. The order of a user's changes
//! holds as well: a sender sends the next one only after the receiver has taken the one before. So
//! changes arrive in order the first time, even while a deposed leader still sends. A majority
//! confirms the leader before each request, so that its repetitions do not follow later changes.

mod channel_source;
mod metrics;
pub(super) mod of_apps;
mod post;
mod route;
mod source;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_api::webhook_sender::{ANSWER_BYTES_MAX, REPORT_EVERY, RetryPolicy};
use switchboard_directory::{Command, Outcome, Registered, Revision};
use switchboard_raft::{Leadership, Raft};
use switchboard_runtime::net::http::Client;
use tokio::task::{AbortHandle, JoinSet};

use crate::feed::Feeds;
use crate::leases::Leases;
use crate::log::proposals::Proposals;
use crate::log::replicated::ReplicatedDirectory;
use crate::webhook_secrets::WebhookSecrets;
use route::{ProposeFn, SenderContext};

/// Interval of the checks for new and removed webhooks, and for leadership.
const TICK: Duration = Duration::from_millis(100);

/// Default of `--webhook-dead-after`. A receiver that breaks on a Friday evening can be repaired on
/// Monday.
pub const WEBHOOK_DEAD_AFTER: Duration = Duration::from_secs(3 * 24 * 3600);

/// Function whose future ends when the sender may begin a request.
type ConfirmFn = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// Function that waits until a majority confirms this leadership. That may never happen.
fn confirmation(raft: &Raft, leadership: &Leadership) -> ConfirmFn {
    let raft = raft.clone();
    let leadership = leadership.clone();

    Arc::new(move || {
        let raft = raft.clone();
        let leadership = leadership.clone();
        Box::pin(async move {
            while !raft.confirm(&leadership).await {
                tokio::time::sleep(TICK).await;
            }
        })
    })
}

/// Runs a sender for every webhook.
pub(super) struct Webhooks {
    state: Arc<ReplicatedDirectory>,
    leases: Leases,
    shared: SenderContext,
}

impl Webhooks {
    pub(super) fn new(
        state: Arc<ReplicatedDirectory>,
        leases: Leases,
        proposals: Proposals,
        feeds: Arc<Feeds>,
        [http, http_of_apps]: [Client; 2],
        secrets: WebhookSecrets,
        dead_after: Duration,
    ) -> Self {
        let record: ProposeFn = Arc::new(move |command| record(&proposals, command));
        let http = http.answer_bytes_max(ANSWER_BYTES_MAX);
        let http_of_apps = http_of_apps.answer_bytes_max(ANSWER_BYTES_MAX);
        let process = Arc::clone(&feeds.process);
        let retry_policy = RetryPolicy::new(dead_after);

        Self {
            state,
            leases,
            shared: SenderContext {
                feeds,
                http,
                http_of_apps,
                secrets,
                record,
                retry_policy,
                report_every: REPORT_EVERY,
                process,
            },
        }
    }

    pub(super) async fn run(self, raft: Raft) {
        let mut tasks = JoinSet::new();
        let mut senders = BTreeMap::<Revision, AbortHandle>::new();
        let mut leadership = None;
        let mut turns = self.leases.turns(TICK, &self.state);

        loop {
            turns.next(false).await;
            let now = self.leases.table().leadership.clone();
            if leadership != now {
                // Another leader may have sent these changes since, so these senders are out of
                // date.
                tasks.abort_all();
                senders.clear();
                leadership = now;
            }

            while let Some(ended) = tasks.try_join_next() {
                if let Err(error) = ended
                    && error.is_panic()
                {
                    tracing::error!(
                        %error,
                        "deliveries to a webhook failed; they continue from the last recorded progress"
                    );
                }
            }

            let Some(leadership) = &leadership else {
                continue;
            };
            let registered = self.registered();
            senders.retain(|id, sender| {
                let goes_on = registered.contains_key(id) && !sender.is_finished();
                if !goes_on {
                    sender.abort();
                }
                goes_on
            });

            for (id, (registered, grace)) in registered {
                senders.entry(id).or_insert_with(|| {
                    let confirm = confirmation(&raft, leadership);
                    tasks.spawn(self.shared.sender(id, &registered, grace, confirm).run())
                });
            }
        }
    }

    /// Webhooks that are not paused, each with the time that a user must be offline before the
    /// receiver is told.
    fn registered(&self) -> BTreeMap<Revision, (Arc<Registered>, Duration)> {
        let directory = self.state.read();
        let grace = |id| Duration::from_millis(directory.offline_after_ms(id).into());
        directory
            .webhooks()
            .filter(|(id, _)| !directory.is_webhook_paused(*id))
            .map(|(id, registered)| (id, (Arc::clone(registered), grace(id))))
            .collect()
    }
}

fn record(proposals: &Proposals, command: Command) -> BoxFuture<'static, bool> {
    let submitted = proposals.submit(command);

    // The next report makes up for one that was refused or whose outcome is unknown.
    Box::pin(async move {
        let Ok(pending) = submitted else {
            return false;
        };
        matches!(
            pending.decided().await,
            Ok((_, Outcome::WebhookReported(true)))
        )
    })
}
