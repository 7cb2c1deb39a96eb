//! Pushes that custom gateways may have missed, and stalls of these gateways.
//!
//! One task for each such gateway posts a notice until the gateway answers. The notice is a push to
//! no connections, which every custom gateway accepts. It is also the probe of a gateway that let a
//! request time out: if the notice gets no prompt answer either, pushes fail without a wait until
//! an answer comes. So senders wait once for each stall.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use switchboard_deadline::Deadline;
use switchboard_directory::Epoch;
use switchboard_runtime::limit::Limit;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::http::{Client, without_secrets};
use switchboard_runtime::random;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::http::DeliverBody;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::deliver_url::{Destination, Failure, post};
use crate::trace::{Trace, log_traced};
use crate::view::View;

/// Time after a timeout in which pushes wait for the answer to the notice. The cause of the timeout
/// may be one slow client.
const PROMPT: Duration = Duration::from_millis(500);

/// Longest wait for the answer to a notice.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two notices, unless the first has timed out.
const PAUSE: Duration = Duration::from_secs(1);

/// Interval between warnings.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Maximum names in a notice. Beyond them it says that all clients may have missed pushes.
const NAMES_MAX: Limit = Limit::new("names_in_notice", 1000);

/// Backlogs of all custom gateways, by session.
pub(crate) struct Backlogs {
    pub(crate) http: Client,
    view: Arc<dyn View>,
    process: Arc<str>,
    warnings: LogThrottle,
    by_session: Lock<BTreeMap<Epoch, Backlog>>,
}

impl fmt::Debug for Backlogs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Backlogs")
    }
}

#[derive(Default)]
struct Backlog {
    /// Receivers that no notice on its way names.
    missed: Receivers,
    /// End of the wait for a prompt answer. Dropping the sender ends the stall.
    stall: Option<(Deadline, watch::Sender<()>)>,
}

/// Clients that may have missed pushes.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Receivers {
    connections: BTreeSet<String>,
    topics: BTreeSet<String>,
    all: bool,
}

impl Receivers {
    fn add(&mut self, other: Self) {
        self.connections.extend(other.connections);
        self.topics.extend(other.topics);
        if self.all || other.all || self.connections.len() + self.topics.len() > NAMES_MAX.get() {
            *self = Self { all: true, ..Self::default() };
        }
    }
}

impl Backlog {
    fn add(&mut self, missed: Receivers, failure: Failure) {
        self.missed.add(missed);
        if failure.is_stall() {
            self.stall.get_or_insert_with(|| (Deadline::after(PROMPT), watch::Sender::new(())));
        }
    }
}

impl Backlogs {
    pub(crate) fn new(http: Client, view: Arc<dyn View>, process: Arc<str>) -> Self {
        Self { http, view, process, warnings: LogThrottle::every(WARN_EVERY), by_session: Lock::default() }
    }

    /// Whether a gateway answers nothing. Waits a moment if a request has just timed out.
    pub(crate) async fn is_stalled(&self, epoch: Epoch) -> bool {
        let stall = |backlog: &Backlog| backlog.stall.as_ref().map(|(deadline, end)| (*deadline, end.subscribe()));
        let Some((deadline, mut end)) = self.by_session.lock().get(&epoch).and_then(stall) else { return false };
        deadline.has_passed() || deadline.limit(end.changed()).await.is_err()
    }

    /// Records a push that failed, and has the gateway told by one of `tasks`.
    pub(crate) fn add(
        self: &Arc<Self>,
        to: Destination<'_>,
        push: &DeliverBody,
        trace: Option<&Trace>,
        failure: Failure,
        tasks: &TaskSet,
    ) {
        let ((epoch, url), labels) = (to, [("process", Arc::clone(&self.process))]);
        metrics::counter!("switchboard_custom_gateway_misses_total", &labels).increment(1);
        if failure == Failure::Unusable {
            return;
        }
        if self.warnings.is_due() {
            log_traced!(WARN, trace, epoch, url = without_secrets(url), ?failure, "a custom gateway may miss pushes");
        }
        let by_session = &mut *self.by_session.lock();
        let start = || {
            tasks.run(Arc::clone(self).tell(epoch, url.to_owned()));
            Backlog::default()
        };
        let (connections, topics) = (push.connections.iter().cloned().collect(), push.topic.iter().cloned().collect());
        by_session.entry(epoch).or_insert_with(start).add(Receivers { connections, topics, all: push.all }, failure);
    }

    /// Posts notices until the gateway has them all, or its session is over.
    async fn tell(self: Arc<Self>, epoch: Epoch, url: String) {
        while let Some(missed) = self.take(epoch) {
            let id = format!("m-{}", random::nonce());
            let notice = json!({ "id": id, "connections": [], "data": null, "missed": missed });
            let failure = post(&self.http, &url, &notice, None, NOTICE_TIMEOUT).await.err();
            let failure = failure.filter(|failure| *failure != Failure::Unusable);
            self.conclude(epoch, missed, failure);
            if failure.is_some_and(|failure| !failure.is_stall()) {
                sleep(random::jittered(PAUSE, 0.2)).await;
            }
        }
    }

    /// Takes the receivers for the next notice. Without any, the backlog ends.
    fn take(&self, epoch: Epoch) -> Option<Receivers> {
        let is_live = self.view.sessions().value.iter().any(|(live, ..)| *live == epoch);
        let by_session = &mut *self.by_session.lock();
        let missed = std::mem::take(&mut by_session.get_mut(&epoch)?.missed);
        if is_live && missed != Receivers::default() {
            return Some(missed);
        }
        by_session.remove(&epoch);
        None
    }

    fn conclude(&self, epoch: Epoch, missed: Receivers, failure: Option<Failure>) {
        let by_session = &mut *self.by_session.lock();
        let backlog = by_session.get_mut(&epoch).expect("only this task removes its backlog");
        if !failure.is_some_and(Failure::is_stall) {
            backlog.stall = None;
        }
        if let Some(failure) = failure {
            backlog.add(missed, failure);
        }
    }
}
