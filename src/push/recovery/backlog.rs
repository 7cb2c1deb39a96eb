//! Pushes that custom gateways may have missed, and stalls of these gateways.
//!
//! One task for each such gateway posts a notice until the gateway answers. The notice is a push to
//! no connections, which every custom gateway accepts. It is also the probe of a gateway that let a
//! request time out: if the notice gets no prompt answer either, pushes fail without a wait until
//! an answer comes. So senders wait once for each stall. On a session stream the notice goes to
//! the present carrier, which also detects the stalls.
//!
//! A message that is only late in a session stream needs no notice if the process answers a later
//! frame of that stream. So the notice names its receivers only if it goes to another stream.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentId, Epoch, Revision};
use switchboard_runtime::limit::Limit;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::http::{Client, without_secrets};
use switchboard_runtime::random;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::delivery::Delivery;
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
    /// Receivers that no notice on its way covers.
    receivers: Receivers,
    stall: Option<Stall>,
}

/// Receivers of the pushes without an answer.
#[derive(Default)]
struct Receivers {
    missed: MissedPushes,
    /// Receivers of the messages that are late in a session stream.
    late: MissedPushes,
    /// Number of the oldest attachment with such messages.
    late_at: Option<u64>,
}

impl Receivers {
    fn add(&mut self, more: Self) {
        merge(&mut self.missed, more.missed);
        merge(&mut self.late, more.late);
        self.late_at = self.late_at.into_iter().chain(more.late_at).min();
    }

    fn is_empty(&self) -> bool {
        self.missed == MissedPushes::default() && self.late == MissedPushes::default()
    }

    /// Notice for the stream of an attachment. It may name nobody, and still gets an answer.
    fn notice_for(&self, attachment: Option<u64>) -> MissedPushes {
        let mut notice = self.missed.clone();
        if self.late_at != attachment {
            merge(&mut notice, self.late.clone());
        }
        notice
    }
}

fn merge(into: &mut MissedPushes, more: MissedPushes) {
    into.connections.extend(more.connections);
    into.topics.extend(more.topics);

    let names = into.connections.len() + into.topics.len();
    if into.all || more.all || names > NAMES_MAX.get() {
        *into = MissedPushes {
            all: true,
            ..MissedPushes::default()
        };
    }
}

/// Suspected stall of a gateway. Dropping it wakes the pushes that wait.
struct Stall {
    /// End of the wait for a prompt answer.
    deadline: Deadline,
    end: watch::Sender<()>,
}

impl Backlog {
    fn add(&mut self, more: Receivers, failure: Failure) {
        self.receivers.add(more);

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
        self.count(push);
        if push.message.is_volatile || failure == Failure::Unusable {
            return;
        }

        if self.backlogs.warnings.is_due() {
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

        let missed = Receivers {
            missed: receivers(push),
            ..Receivers::default()
        };
        self.enter(epoch, way, missed, failure);
    }

    /// Has a custom gateway notified of pushes that never reached the cluster.
    pub(crate) fn add_reported(&self, epoch: Epoch, missed: MissedPushes) {
        let Some(session) = self.backlogs.view.session(epoch).value else {
            return;
        };
        let way = match &session.addresses.deliver_url {
            _ if session.attachment.is_some() => Way::Stream,
            Some(url) => Way::Url(Arc::clone(url)),
            None => return,
        };

        let receivers = Receivers {
            missed,
            ..Receivers::default()
        };
        self.enter(epoch, way, receivers, Failure::Unreachable);
    }

    /// Records a message that waits in the stream of this attachment.
    pub(crate) fn add_late(&self, stream: AttachmentId, push: &Delivery) {
        self.count(push);
        if push.message.is_volatile {
            return;
        }

        let late = Receivers {
            late: receivers(push),
            late_at: Some(stream.number),
            ..Receivers::default()
        };
        self.enter(stream.epoch, Way::Stream, late, Failure::Broken);
    }

    fn count(&self, push: &Delivery) {
        let labels = [("process", Arc::clone(&self.backlogs.process))];
        if push.message.is_volatile {
            metrics::counter!("switchboard_gateway_volatile_drops_total", &labels).increment(1);
        } else {
            metrics::counter!("switchboard_custom_gateway_misses_total", &labels).increment(1);
        }
    }

    fn enter(&self, epoch: Epoch, way: Way, receivers: Receivers, failure: Failure) {
        // Each backlog has one task, which removes the backlog when it ends.
        let start = || {
            self.tasks
                .run(Arc::clone(&self.backlogs).notify(epoch, way));
            Backlog::default()
        };
        self.backlogs
            .by_session
            .lock()
            .entry(epoch)
            .or_insert_with(start)
            .add(receivers, failure);
    }
}

impl Backlogs {
    /// Sends notices until the gateway has them all, or its session is over.
    async fn notify(self: Arc<Self>, epoch: Epoch, way: Way) {
        let pause = match way {
            Way::Url(_) => PAUSE,
            Way::Stream => STREAM_PAUSE,
        };

        while let Some(receivers) = self.take(epoch) {
            let failure = match &way {
                Way::Url(url) => {
                    let notice = crate::custom_bodies::notice_for_url(&receivers.missed);
                    post(&self.http, url, &notice, None, NOTICE_TIMEOUT)
                        .await
                        .err()
                }
                Way::Stream => self.notify_on_stream(epoch, &receivers).await.err(),
            };

            // A repetition would not help against an unusable URL.
            let failure = failure.filter(|failure| *failure != Failure::Unusable);
            self.conclude(epoch, receivers, failure);
            // A notice that has timed out has waited long enough.
            if failure.is_some_and(|failure| !failure.is_stall()) {
                sleep(random::jittered(pause, 0.2)).await;
            }
        }
    }

    async fn notify_on_stream(&self, epoch: Epoch, receivers: &Receivers) -> Result<(), Failure> {
        let session = self.view.session(epoch).value.ok_or(Failure::Unusable)?;
        let attachment = session.attachment.as_ref().map(|at| at.number);
        let ask = GatewayAsk::Missed(receivers.notice_for(attachment));

        let answer = self
            .links
            .ask_session(epoch, &session, ask, STREAM_NOTICE_TIMEOUT)
            .await;
        answer.map(drop).ok_or(Failure::Broken)
    }

    /// Takes the receivers for the next notice. Without any, the backlog ends.
    fn take(&self, epoch: Epoch) -> Option<Receivers> {
        let is_live = self.view.session(epoch).value.is_some();
        let by_session = &mut *self.by_session.lock();
        let receivers = std::mem::take(&mut by_session.get_mut(&epoch)?.receivers);
        if is_live && !receivers.is_empty() {
            return Some(receivers);
        }

        by_session.remove(&epoch);
        None
    }

    fn conclude(&self, epoch: Epoch, receivers: Receivers, failure: Option<Failure>) {
        let by_session = &mut *self.by_session.lock();
        let backlog = by_session
            .get_mut(&epoch)
            .expect("only this task removes its backlog");

        if !failure.is_some_and(Failure::is_stall) {
            backlog.stall = None;
        }
        if let Some(failure) = failure {
            backlog.add(receivers, failure);
        }
    }
}
