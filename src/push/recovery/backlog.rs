//! Pushes that custom gateways may have missed, and stalls of these gateways.
//!
//! One task for each such gateway posts a notice until the gateway answers. The notice is a push to
//! no connections, which every custom gateway accepts. It is also the probe of a gateway that let a
//! request time out: if the notice gets no prompt answer either, pushes fail without a wait until
//! an answer comes. So senders wait once for each stall. On a session stream the notice goes to
//! the present carrier, which also detects the stalls.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Epoch, Revision};
use switchboard_runtime::limit::Limit;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::http::{Client, without_secrets};
use switchboard_runtime::random;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::delivery::Delivery;
use switchboard_wire::legacy::EmptyPush;
use switchboard_wire::peer::{GatewayAsk, MissedPushes};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::custom_bodies::receivers;
use crate::deliver_url::{Failure, post};
use crate::links::QueryLinks;
use crate::trace::{Trace, log_traced};
use crate::view::{Endpoint, View};

/// Time after a timeout in which pushes wait for the answer to the notice. The cause of the timeout
/// may be one slow client.
const PROMPT_ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// Longest wait for the answer to a notice.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two notices, unless the first has timed out.
const PAUSE: Duration = Duration::from_secs(1);

/// Longest wait for the answer to a notice on a session stream. The process may have another
/// carrier by then.
const STREAM_NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause between two notices on a session stream.
const STREAM_PAUSE: Duration = Duration::from_millis(200);

/// Longest wait for a gateway of ours to take the news of a missed push.
const LINK_NOTICE_TIMEOUT: Duration = Duration::from_millis(250);

/// Interval between warnings.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Maximum names in a notice. Beyond them it says that all clients may have missed pushes.
const NAMES_MAX: Limit = Limit::new("names_in_notice", 1000);

/// Way to a custom gateway.
#[derive(Debug, Clone)]
pub(crate) enum Way {
    Url(Arc<str>),
    Stream,
}

/// Notices for all custom gateways, and the tasks that send them.
#[derive(Debug)]
pub(crate) struct MissedNotices {
    backlogs: Arc<Backlogs>,
    tasks: TaskSet,
}

/// Backlogs of all custom gateways, by session.
struct Backlogs {
    http: Client,
    links: QueryLinks,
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
    missed: MissedPushes,
    stall: Option<Stall>,
}

/// Suspected stall of a gateway. Dropping it wakes the pushes that wait.
struct Stall {
    /// End of the wait for a prompt answer.
    deadline: Deadline,
    end: watch::Sender<()>,
}

impl Backlog {
    fn add(&mut self, more: MissedPushes, failure: Failure) {
        let MissedPushes {
            connections,
            topics,
            all,
        } = &mut self.missed;
        connections.extend(more.connections);
        topics.extend(more.topics);
        if *all || more.all || connections.len() + topics.len() > NAMES_MAX.get() {
            self.missed = MissedPushes {
                all: true,
                ..MissedPushes::default()
            };
        }

        if failure.is_stall() && self.stall.is_none() {
            self.stall = Some(Stall {
                deadline: Deadline::after(PROMPT_ANSWER_WITHIN),
                end: watch::Sender::new(()),
            });
        }
    }
}

impl MissedNotices {
    pub(crate) fn new(
        http: Client,
        links: QueryLinks,
        view: Arc<dyn View>,
        process: Arc<str>,
    ) -> Self {
        let backlogs = Arc::new(Backlogs {
            http,
            links,
            view,
            process,
            warnings: LogThrottle::every(WARN_EVERY),
            by_session: Lock::default(),
        });
        Self {
            backlogs,
            tasks: TaskSet::new("notices of missed pushes"),
        }
    }

    /// Whether a gateway answers nothing. Waits a moment if a request has just timed out.
    pub(crate) async fn is_stalled(&self, epoch: Epoch) -> bool {
        let stall = |backlog: &Backlog| {
            let stall = backlog.stall.as_ref()?;
            Some((stall.deadline, stall.end.subscribe()))
        };
        let stall = self.backlogs.by_session.lock().get(&epoch).and_then(stall);
        let Some((deadline, mut end)) = stall else {
            return false;
        };

        // Nothing is sent on this channel: the end of the stall closes it.
        deadline.has_passed() || deadline.limit(end.changed()).await.is_err()
    }

    /// Tells a connection of a push that it does not get, because a later one may have reached it.
    pub(crate) async fn add_overtaken(
        &self,
        to: &Endpoint,
        push: &Delivery,
        trace: Option<&Trace>,
    ) {
        let epoch = to.id.epoch;
        let addresses = &to.session.addresses;
        if addresses.peer.is_none() {
            let way = addresses.deliver_url.clone().map_or(Way::Stream, Way::Url);
            self.add(epoch, way, push, trace, Failure::Unreachable);
            return;
        }

        // A client that has resumed starts over, and any other one has not counted on the push.
        let Backlogs { links, view, .. } = &*self.backlogs;
        let Ok(Some(found)) = view.connection(to.id).await.map(|at| at.value) else {
            return;
        };
        let ask = GatewayAsk::LateBroadcasts {
            serial: to.id.serial,
            user: Arc::clone(&found.connection.user),
            known_at: Revision::MAX,
            messages: vec![(*push.message.id).into()],
        };
        links
            .ask_session(epoch, &to.session, ask, LINK_NOTICE_TIMEOUT)
            .await;
    }

    /// Records a push that failed, and has the gateway notified.
    pub(crate) fn add(
        &self,
        epoch: Epoch,
        way: Way,
        push: &Delivery,
        trace: Option<&Trace>,
        failure: Failure,
    ) {
        let Backlogs {
            process,
            warnings,
            by_session,
            ..
        } = &*self.backlogs;

        let labels = [("process", Arc::clone(process))];
        if push.message.is_volatile {
            metrics::counter!("switchboard_gateway_volatile_drops_total", &labels).increment(1);
            return;
        }
        metrics::counter!("switchboard_custom_gateway_misses_total", &labels).increment(1);
        if failure == Failure::Unusable {
            return;
        }

        if warnings.is_due() {
            let url = if let Way::Url(url) = &way {
                Some(without_secrets(url))
            } else {
                None
            };
            log_traced!(
                WARN,
                trace,
                epoch,
                url,
                ?failure,
                "a custom gateway may miss pushes"
            );
        }

        // Each backlog has one task, which removes the backlog when it ends.
        let start = || {
            self.tasks
                .run(Arc::clone(&self.backlogs).notify(epoch, way));
            Backlog::default()
        };
        by_session
            .lock()
            .entry(epoch)
            .or_insert_with(start)
            .add(receivers(push), failure);
    }
}

impl Backlogs {
    /// Sends notices until the gateway has them all, or its session is over.
    async fn notify(self: Arc<Self>, epoch: Epoch, way: Way) {
        let pause = match way {
            Way::Url(_) => PAUSE,
            Way::Stream => STREAM_PAUSE,
        };

        while let Some(missed) = self.take(epoch) {
            let failure = match &way {
                Way::Url(url) => {
                    let notice = EmptyPush::of_notice(&missed);
                    post(&self.http, url, &notice, None, NOTICE_TIMEOUT)
                        .await
                        .err()
                }
                Way::Stream => self.notify_on_stream(epoch, &missed).await.err(),
            };

            // A repetition would not help against an unusable URL.
            let failure = failure.filter(|failure| *failure != Failure::Unusable);
            self.conclude(epoch, missed, failure);
            // A notice that has timed out has waited long enough.
            if failure.is_some_and(|failure| !failure.is_stall()) {
                sleep(random::jittered(pause, 0.2)).await;
            }
        }
    }

    async fn notify_on_stream(&self, epoch: Epoch, missed: &MissedPushes) -> Result<(), Failure> {
        let session = self.view.session(epoch).value.ok_or(Failure::Unusable)?;
        let ask = GatewayAsk::Missed(missed.clone());
        let answer = self
            .links
            .ask_session(epoch, &session, ask, STREAM_NOTICE_TIMEOUT)
            .await;
        answer.map(drop).ok_or(Failure::Broken)
    }

    /// Takes the receivers for the next notice. Without any, the backlog ends.
    fn take(&self, epoch: Epoch) -> Option<MissedPushes> {
        let is_live = self.view.session(epoch).value.is_some();
        let by_session = &mut *self.by_session.lock();
        let missed = std::mem::take(&mut by_session.get_mut(&epoch)?.missed);
        if is_live && missed != MissedPushes::default() {
            return Some(missed);
        }

        by_session.remove(&epoch);
        None
    }

    fn conclude(&self, epoch: Epoch, missed: MissedPushes, failure: Option<Failure>) {
        let by_session = &mut *self.by_session.lock();
        let backlog = by_session
            .get_mut(&epoch)
            .expect("only this task removes its backlog");

        if !failure.is_some_and(Failure::is_stall) {
            backlog.stall = None;
        }
        if let Some(failure) = failure {
            backlog.add(missed, failure);
        }
    }
}
