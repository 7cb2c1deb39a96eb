//! Search for detached clients at their gateways, and reports of the pushes that they missed.
//!
//! *Search.* While the memory of former connections has a gap, any gateway may have a detached
//! client that this process does not know. So a push asks the gateways. To spare most of these
//! queries, a task fetches a filter of users from each gateway. A filter that was requested at a
//! revision contains every client that had left by then.
//!
//! *Reports.* A gateway that does not answer is *silent*: further pushes do not wait for it. The
//! same task reports these pushes to it as soon as it answers, so that its clients learn of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Deadline;
use switchboard_directory::{Epoch, Revision, Session};
use switchboard_runtime::limit::Limit;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::detached::{
    DetachedAnswer, DetachedAsk, ExplicitEnd, MissedPush, UserFilter,
};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk, Who};
use switchboard_wire::watch::EndedConnection;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::links::{GatewayPeer, QueryLinks};
use crate::request::Target;
use crate::view::{RESUME_WINDOW_MAX, View};

/// Longest wait for the answer of a gateway.
const ASK_WITHIN: Duration = Duration::from_secs(1);

/// Least time between two rounds of queries to one gateway.
const ROUND: Duration = Duration::from_millis(100);

/// Interval between warnings.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Receivers whose missed pushes wait for one silent gateway. The senders of further ones are told
/// like all others, but their clients are not.
const UNREPORTED_MAX: Limit = Limit::new("unreported_misses", 100_000);

/// Missed pushes, or explicit ends, in one report.
const REPORT_MAX: usize = 1024;

/// Devices of a missed push. With more of them, it counts for all devices.
const DEVICES_MAX: usize = 8;

/// Answers of this process's own gateway; `None` if it does not have the session.
pub(crate) type OwnGateway =
    Box<dyn Fn(Epoch, &DetachedAsk) -> Option<DetachedAnswer> + Send + Sync>;

/// Detached clients that the gateways have named.
#[derive(Debug, Default)]
pub struct SearchResult {
    /// Former connections of these clients.
    pub found: Vec<EndedConnection>,
    /// Names of the gateways that may have further ones, and have not answered.
    pub unanswered: BTreeSet<Arc<str>>,
}

/// Knowledge about the detached clients of the gateways, and the reports that wait for them.
pub(crate) struct GatewaySearch {
    view: Arc<dyn View>,
    own: OwnGateway,
    links: QueryLinks,
    process: Arc<str>,
    state: Lock<State>,
    has_work: Notify,
    warnings: LogThrottle,
}

impl std::fmt::Debug for GatewaySearch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("GatewaySearch")
    }
}

#[derive(Debug, Default)]
struct State {
    gateways: BTreeMap<Epoch, GatewayState>,
    /// Gap for which every gateway has sent its filter.
    covered: Revision,
}

#[derive(Debug, Default)]
struct GatewayState {
    /// Users of the clients that had left by the revision `filtered_at`.
    filter: UserFilter,
    filtered_at: Revision,
    /// Earliest missed push for each receiver.
    unreported: BTreeMap<Receiver, Revision>,
    /// End of the resume window of the clients that the latest of these pushes concerns.
    matters_until: Option<Deadline>,
    is_silent: bool,
    is_in_round: bool,
}

/// User or connection that has missed a push.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Receiver {
    target: Target,
    /// Devices that the push was for. Empty: all.
    devices: Vec<Arc<str>>,
}

impl GatewayState {
    /// Whether the gateway may have a detached client of this receiver that left within the gap.
    fn may_have(&self, who: &Who, gap: Revision) -> bool {
        // A filter from before the gap rules out nobody.
        if self.filtered_at < gap {
            return true;
        }
        if self.filter.is_empty() {
            return false;
        }

        match who {
            Who::User(user) => self.filter.may_contain(UserFilter::hash(user)),
            Who::Holder(_) => true,
        }
    }
}

impl GatewaySearch {
    pub(crate) fn new(
        view: Arc<dyn View>,
        own: OwnGateway,
        links: QueryLinks,
        process: Arc<str>,
    ) -> Self {
        Self {
            view,
            own,
            links,
            process,
            state: Lock::default(),
            has_work: Notify::new(),
            warnings: LogThrottle::every(WARN_EVERY),
        }
    }

    /// Sessions of the gateways that may have detached clients of this receiver within the gap.
    pub(crate) fn candidates(&self, who: &Who) -> Vec<(Epoch, Arc<Session>)> {
        let Some(gap) = self.view.former_connections().gap() else {
            return Vec::new();
        };

        // The filters usually rule out all gateways, so that a push need not list the sessions.
        let is_excluded = |state: &State| {
            let mut filtered = state
                .gateways
                .values()
                .filter(|gateway| gateway.filtered_at >= gap);
            state.covered >= gap && !filtered.any(|gateway| gateway.may_have(who, gap))
        };
        if is_excluded(&self.state.lock()) {
            return Vec::new();
        }

        let mut sessions = self.sessions();
        let state = self.state.lock();
        sessions.retain(|(epoch, _)| {
            let is_of_other = matches!(who, Who::Holder(id) if id.epoch != *epoch);
            let gateway = state.gateways.get(epoch);
            // A session that began after the gap has lost no client within it.
            *epoch <= gap && !is_of_other && gateway.is_none_or(|of| of.may_have(who, gap))
        });
        sessions
    }

    /// Asks the gateways for the detached clients of a receiver that may have left within the gap.
    pub(crate) async fn find(&self, who: &Who) -> SearchResult {
        let candidates = self.candidates(who);
        let answers = join_all(candidates.iter().map(async |(epoch, session)| {
            if self.is_silent(*epoch) {
                return None;
            }
            let ask = DetachedAsk::Of(who.clone());
            self.ask(&self.links, *epoch, session, ask).await
        }));

        let mut result = SearchResult::default();
        for (answer, (epoch, session)) in answers.await.into_iter().zip(&candidates) {
            match answer {
                Some(DetachedAnswer::Of(Some((user, ids)))) => {
                    let ended = |id| EndedConnection {
                        id,
                        user: Arc::clone(&user),
                        gateway: Arc::clone(&session.gateway),
                    };
                    result.found.extend(ids.into_iter().map(ended));
                }
                Some(_) => {}
                None => {
                    self.note_silence(*epoch);
                    result.unanswered.insert(Arc::clone(&session.gateway));
                }
            }
        }
        result
    }

    /// Reports explicit ends to the gateways that may have detached clients of them.
    pub(crate) async fn report_explicit_ends(&self, ends: &[ExplicitEnd]) {
        let sessions = self.sessions();
        let mut reports: BTreeMap<Epoch, Vec<ExplicitEnd>> = BTreeMap::new();
        for end in ends {
            for epoch in self.sessions_with_detached(&end.who, &sessions) {
                reports.entry(epoch).or_default().push(end.clone());
            }
        }

        let sent = sessions.iter().map(async |(epoch, session)| {
            for part in reports
                .get(epoch)
                .into_iter()
                .flat_map(|of| of.chunks(REPORT_MAX))
            {
                let ask = DetachedAsk::Ended(part.to_vec());
                let answer = self.ask(&self.links, *epoch, session, ask).await;
                if answer.is_none() {
                    if self.warnings.is_due() {
                        tracing::warn!(
                            gateway = %session.gateway,
                            "a gateway does not answer; its detached clients may stay members"
                        );
                    }
                    return;
                }
            }
        });
        join_all(sent).await;
    }

    /// Epochs of those sessions that may have detached clients of a receiver.
    fn sessions_with_detached(
        &self,
        who: &Who,
        sessions: &[(Epoch, Arc<Session>)],
    ) -> BTreeSet<Epoch> {
        let user = match who {
            Who::User(user) => user,
            Who::Holder(id) => return BTreeSet::from([id.epoch]),
        };

        let former = self.view.former_connections().of_user(user);
        let names: BTreeSet<_> = former.into_iter().map(|former| former.gateway).collect();
        let known = sessions
            .iter()
            .filter(|(_, session)| names.contains(&session.gateway));

        let candidates = self.candidates(who);
        known.chain(&candidates).map(|(epoch, _)| *epoch).collect()
    }

    /// Whether a gateway has not answered since it let a query or a notice pass.
    pub(crate) fn is_silent(&self, epoch: Epoch) -> bool {
        self.state
            .lock()
            .gateways
            .get(&epoch)
            .is_some_and(|gateway| gateway.is_silent)
    }

    pub(crate) fn note_silence(&self, epoch: Epoch) {
        let mut state = self.state.lock();
        let gateway = state.gateways.entry(epoch).or_default();
        gateway.is_silent = true;
        gateway.matters_until = Some(Deadline::after(RESUME_WINDOW_MAX));
        self.has_work.notify_one();
    }

    /// Tells gateways, as soon as they answer, that their detached clients have missed a push.
    pub(crate) fn report(
        &self,
        gateways: &BTreeSet<Arc<str>>,
        target: &Target,
        devices: &[Arc<str>],
        resolved: Revision,
    ) {
        let has_too_many = devices.len() > DEVICES_MAX;
        let receiver = Receiver {
            target: target.clone(),
            devices: if has_too_many {
                Vec::new()
            } else {
                devices.to_vec()
            },
        };

        for (epoch, session) in self.sessions() {
            if !gateways.contains(&session.gateway) {
                continue;
            }

            let mut state = self.state.lock();
            let gateway = state.gateways.entry(epoch).or_default();
            gateway.matters_until = Some(Deadline::after(RESUME_WINDOW_MAX));
            drop(state);
            self.enqueue(epoch, receiver.clone(), resolved);
        }
        self.has_work.notify_one();
    }

    fn enqueue(&self, epoch: Epoch, receiver: Receiver, resolved: Revision) {
        let mut state = self.state.lock();
        let unreported = &mut state.gateways.entry(epoch).or_default().unreported;
        if unreported.len() < UNREPORTED_MAX.get() || unreported.contains_key(&receiver) {
            let first = unreported.entry(receiver).or_insert(resolved);
            *first = resolved.min(*first);
        } else {
            self.count_dropped("missed_push", 1);
        }
    }

    /// Counts a push whose detached clients could not all be told.
    pub(crate) fn count_unsettled(&self) {
        let labels = [("process", Arc::clone(&self.process))];
        metrics::counter!("switchboard_push_unsettled_total", &labels).increment(1);
    }

    fn count_dropped(&self, kind: &'static str, count: u64) {
        let labels = [
            ("process", Arc::clone(&self.process)),
            ("kind", kind.into()),
        ];
        metrics::counter!("switchboard_push_forgotten_total", &labels).increment(count);

        if self.warnings.is_due() {
            tracing::warn!(kind, "the memory about disconnected clients is full");
        }
    }

    /// Fetches filters and sends reports, for ever.
    pub(crate) async fn run(self: Arc<Self>) {
        let departed = self.view.former_connections();
        let mut gap_grown = departed.gap_grown.subscribe();
        let mut rounds = FuturesUnordered::new();

        loop {
            let dropped = departed.take_dropped();
            if dropped > 0 {
                self.count_dropped("former_connection", dropped);
            }

            let gap = departed.gap();
            // The sessions of a gap are known only when the view shows it.
            let is_shown = gap <= Some(self.view.revision());
            for (epoch, session) in self.begin_rounds(gap, is_shown) {
                rounds.push(self.round(epoch, session));
            }

            tokio::select! {
                Ok(()) = gap_grown.changed() => {}
                () = self.has_work.notified() => {}
                Some(()) = rounds.next() => {}
                () = sleep(if is_shown { RESUME_WINDOW_MAX } else { ROUND }), if gap.is_some() => {}
            }
        }
    }

    /// Returns the gateways that need a round, and frees what is no longer needed.
    fn begin_rounds(&self, gap: Option<Revision>, is_shown: bool) -> Vec<(Epoch, Arc<Session>)> {
        let State { gateways, covered } = &mut *self.state.lock();
        let sessions = self.sessions();

        // The clients of an ended session resume without replay, so they need no report.
        gateways.retain(|epoch, _| {
            sessions
                .binary_search_by_key(epoch, |(epoch, _)| *epoch)
                .is_ok()
        });

        let mut is_covered = is_shown;
        let mut due = Vec::new();
        for (epoch, session) in sessions {
            let gateway = gateways.entry(epoch).or_default();
            if gap.is_none() {
                gateway.filter = UserFilter::default();
                gateway.filtered_at = 0;
            }
            // After the resume window, no client can ask what it has missed.
            if gateway.matters_until.is_none_or(Deadline::has_passed) {
                gateway.unreported.clear();
                gateway.is_silent &= gap.is_some();
            }

            let needs_filter = gap.is_some_and(|gap| epoch <= gap && gateway.filtered_at < gap);
            is_covered &= !needs_filter;
            let is_due =
                (needs_filter && is_shown) || gateway.is_silent || !gateway.unreported.is_empty();
            if is_due && !gateway.is_in_round {
                gateway.is_in_round = true;
                due.push((epoch, session));
            }
        }

        *covered = if is_covered { gap.unwrap_or(0) } else { 0 };
        due
    }

    /// Sends a gateway its reports, and fetches its filter if that is needed.
    async fn round(&self, epoch: Epoch, session: Arc<Session>) {
        // A link of its own ends with the round, and does not pause after a failure of another.
        let links = self.links.separate_query_links();
        let mut pause = Deadline::after(ROUND);
        let mut has_answered = self.send_reports(&links, epoch, &session).await;

        // The filter covers only the clients that had left before it was requested.
        let revision = self.view.revision();
        if has_answered && self.needs_filter(epoch) {
            let filter = match self.ask(&links, epoch, &session, DetachedAsk::Users).await {
                Some(DetachedAnswer::Users(filter)) => Some(filter),
                Some(_) => Some(UserFilter::default()),
                None => None,
            };
            has_answered = filter.is_some();
            if let Some(filter) = filter
                && let Some(gateway) = self.state.lock().gateways.get_mut(&epoch)
            {
                // A memory that overflows all the time fetches a megabyte a second at most.
                pause = pause.extended(Duration::from_micros(filter.bytes() as u64));
                gateway.filter = filter;
                gateway.filtered_at = revision;
            }
        }

        if let Some(gateway) = self.state.lock().gateways.get_mut(&epoch) {
            gateway.is_silent = !has_answered;
        }
        drop(links);

        pause.passed().await;
        if let Some(gateway) = self.state.lock().gateways.get_mut(&epoch) {
            gateway.is_in_round = false;
        }
    }

    /// Whether the gap concerns a session, and is newer than its filter.
    fn needs_filter(&self, epoch: Epoch) -> bool {
        let Some(gap) = self.view.former_connections().gap() else {
            return false;
        };

        let state = self.state.lock();
        let gateway = state.gateways.get(&epoch);
        epoch <= gap && gateway.is_none_or(|gateway| gateway.filtered_at < gap)
    }

    /// Sends all reports that wait for a gateway. Returns whether it has answered. The first report
    /// is empty: it only finds out whether the gateway answers.
    async fn send_reports(&self, links: &QueryLinks, epoch: Epoch, session: &Session) -> bool {
        let mut taken = Vec::new();
        loop {
            let missed = |(receiver, resolved): &(Receiver, Revision)| {
                Some(MissedPush {
                    who: receiver.target.who()?,
                    devices: receiver.devices.clone(),
                    resolved: *resolved,
                })
            };
            let report = DetachedAsk::Missed(taken.iter().filter_map(missed).collect());
            if self.ask(links, epoch, session, report).await.is_none() {
                for (receiver, resolved) in taken {
                    self.enqueue(epoch, receiver, resolved);
                }
                return false;
            }

            let mut state = self.state.lock();
            let Some(gateway) = state.gateways.get_mut(&epoch) else {
                return true;
            };
            gateway.is_silent = false;
            taken = std::iter::from_fn(|| gateway.unreported.pop_first())
                .take(REPORT_MAX)
                .collect();
            if taken.is_empty() {
                return true;
            }
        }
    }

    /// Sends a query to the gateway of a session. `None` if the gateway is silent.
    async fn ask(
        &self,
        links: &QueryLinks,
        epoch: Epoch,
        session: &Session,
        ask: DetachedAsk,
    ) -> Option<DetachedAnswer> {
        if let Some(answer) = (self.own)(epoch, &ask) {
            return Some(answer);
        }

        // A custom gateway has no detached clients.
        let Some(to) = GatewayPeer::of(session) else {
            return Some(DetachedAnswer::Noted);
        };
        let ask = GatewayAsk::Detached(ask);
        match links.ask(&to, ask, ASK_WITHIN).await? {
            GatewayAnswer::Detached(answer) => Some(answer),
            _ => None,
        }
    }

    /// Live sessions, ordered by epoch, without those of custom gateways, which keep no messages.
    fn sessions(&self) -> Vec<(Epoch, Arc<Session>)> {
        let all = self.view.sessions().value.into_iter();
        all.filter(|live| live.session.addresses.peer.is_some())
            .map(|live| (live.epoch, live.session))
            .collect()
    }
}
