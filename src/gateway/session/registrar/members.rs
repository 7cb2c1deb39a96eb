//! Members of the topics that member rules cover.
//!
//! Only the registrar gives a subscription its membership, so no change of the rules falls between
//! a check and its effect.
//!
//! *Requests.* A request for topics also waits for their memberships. A client becomes a member
//! only at its admission, which follows its grant. Earlier requests are deferred until then.
//!
//! *Scans.* After a change of the rules, and in a new session, the registrar compares every
//! subscription with the rules, in slices. When all joins of a scan are committed, it reports the
//! version with which the scan began. The report excepts the apps with a missing membership.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::limits::EXCEPTED_APPS_MAX;
use switchboard_directory::scope::Membership;
use switchboard_directory::{MemberRules, Op, Revision, Serial};
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::random::{self, Hashing};
use tokio::time::Instant;

use super::missing_members::MissingMembers;
use super::{DirectoryClient, Registrar};
use crate::connection::handle::Handle;
use crate::connection::reply::SubscriptionError;
use crate::session::subscription::UnconfirmedSubscription;

/// Subscriptions that a scan compares before the task yields: about a millisecond of work.
const SCAN_SLICE: usize = 512;

/// Open joins or leaves at which a scan pauses, so that new subscriptions wait behind few of them.
const SCAN_AHEAD_MAX: usize = 4096;

/// Interval between attempts to join a missing membership.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Member rules, and the progress of this gateway with them.
#[derive(Debug, Default)]
pub(super) struct Members {
    rules: Arc<MemberRules>,
    session: SessionMembers,
    /// Requests of clients that are not admitted yet.
    deferred: BTreeMap<Serial, Vec<UnconfirmedSubscription>>,
    /// Time of the next look at missing memberships and deferred requests.
    pub(super) retry_at: Option<Instant>,
    warnings: LogThrottle,
}

/// State that ends with a session.
#[derive(Debug, Default)]
struct SessionMembers {
    /// Last connection from before this session. The directory may refuse such connections now,
    /// so a scan waits for their registrations.
    inherited_through: Serial,
    needs_scan: bool,
    scan: Option<Scan>,
    /// Joins that the scan waits for.
    unconfirmed: HashSet<Arc<str>, Hashing>,
    missing: MissingMembers,
    /// Version of the last complete scan.
    scanned: Revision,
    /// Version of the last report.
    reported: Revision,
    /// Apps that the last report has excepted.
    excepted: Vec<Arc<str>>,
    is_report_lost: bool,
}

impl SessionMembers {
    /// Apps that a report has to except. One beyond the limit stands for all apps.
    fn incomplete_apps(&self) -> impl Iterator<Item = &Arc<str>> {
        self.missing.apps().take(EXCEPTED_APPS_MAX + 1)
    }
}

/// Comparison of all subscriptions with the rules.
#[derive(Debug)]
struct Scan {
    version: Revision,
    remaining: Vec<Serial>,
}

impl Members {
    /// Forgets the progress of a session that has ended.
    pub(super) fn forget(&mut self) {
        self.session = SessionMembers {
            needs_scan: self.session.needs_scan || self.session.scan.is_some(),
            ..SessionMembers::default()
        };
    }

    /// Begins a session that registers the connections up to this serial anew.
    pub(super) fn begin_session(&mut self, last_serial: Serial) {
        self.session.inherited_through = last_serial;
        self.session.needs_scan |= self.rules.version() > 0;
    }

    /// Whether the last report is out of date.
    pub(super) fn is_report_due(&self) -> bool {
        let session = &self.session;
        session.is_report_lost
            || session.scanned != session.reported
            || session.incomplete_apps().ne(&session.excepted)
    }

    /// Takes a due report for a batch.
    pub(super) fn take_report(&mut self) -> Option<Op> {
        if !self.is_report_due() {
            return None;
        }

        let session = &mut self.session;
        session.reported = session.scanned;
        session.excepted = session.incomplete_apps().cloned().collect();
        session.is_report_lost = false;
        Some(Op::MembersReported {
            version: session.reported,
            except_apps: session.excepted.clone(),
        })
    }

    /// Records that the directory has refused a batch with a report.
    pub(super) fn note_lost_report(&mut self) {
        self.session.is_report_lost = true;
    }

    /// Records that the directory has refused the membership of a subscription that stays.
    pub(super) fn note_missing(&mut self, membership: &Arc<str>, error: &SubscriptionError) {
        self.session.unconfirmed.remove(membership);
        self.session.missing.insert(membership);
        self.retry_later();

        if self.warnings.is_due() {
            tracing::warn!(
                app = Membership::of(membership).map(|membership| membership.app),
                why = %error.why,
                "subscribers of this gateway can't become members; lists of users are incomplete"
            );
        }
    }

    fn retry_later(&mut self) {
        self.retry_at
            .get_or_insert_with(|| Instant::now() + random::jittered(RETRY_INTERVAL, 0.2));
    }
}

impl<A: DirectoryClient> Registrar<A> {
    /// Takes the newest rules. A scan that has begun goes on with them, and another one follows.
    pub(super) fn adopt_rules(&mut self) {
        let rules = Arc::clone(&self.channels.member_rules.borrow_and_update());
        self.members.session.needs_scan |= !rules.changes_since(&self.members.rules).is_empty();
        self.members.rules = rules;
    }

    /// Confirms a subscription together with its memberships.
    pub(super) fn subscribe_as_member(&mut self, subscribe: UnconfirmedSubscription) {
        // The task of the socket may have seen newer rules.
        if self.channels.member_rules.has_changed().unwrap_or(false) {
            self.adopt_rules();
        }

        let handle = &subscribe.handle;
        if handle.is_present()
            && let Some(earlier) = self.members.deferred.remove(&handle.serial())
        {
            for request in earlier {
                self.subscribe_as_member(request);
            }
        }

        let rules = &self.members.rules;
        if !subscribe.topics.iter().any(|topic| rules.covers(topic)) {
            self.subscribed(subscribe, Vec::new());
            return;
        }
        if handle.has_own_user() && !handle.is_present() && !handle.is_ending() {
            self.defer(subscribe);
            return;
        }

        let mut memberships = Vec::new();
        for topic in &subscribe.topics {
            if let Some(membership) = self.update_membership(handle, topic) {
                // An existing subscription needs the join even if this request is refused.
                self.joins.join(&membership);
                memberships.push(membership);
            }
        }
        self.subscribed(subscribe, memberships);
    }

    /// Keeps a request until its client is admitted.
    fn defer(&mut self, subscribe: UnconfirmedSubscription) {
        let handle = &subscribe.handle;
        let deferred = self.members.deferred.entry(handle.serial()).or_default();
        if deferred.len() >= handle.subscriptions_max() {
            self.refuse(subscribe, SubscriptionError::overloaded());
            return;
        }

        for topic in &subscribe.topics {
            self.joins.join(topic);
        }
        deferred.push(subscribe);

        // A client that has lost these topics or its socket by then asks for no admission.
        self.members.retry_later();
    }

    /// Gives a subscription the membership that the rules demand, or none, and returns it.
    fn update_membership(&self, handle: &Handle, topic: &Arc<str>) -> Option<Arc<str>> {
        let user = if self.members.rules.covers(topic) {
            self.table.member(handle, topic)
        } else {
            None
        };

        let membership = user.map(|user| Membership::of_rule(topic, &user).topic());
        let subscriptions = self.table.subscriptions();
        subscriptions.set_membership(handle.serial(), topic, membership)
    }

    /// Records that a membership is joined, or no longer needed. Ignores other topics.
    pub(super) fn settle_membership(&mut self, topic: &str) {
        let session = &mut self.members.session;
        if session.unconfirmed.is_empty() && session.missing.is_empty() {
            return;
        }

        session.unconfirmed.remove(topic);
        for next in session.missing.remove(topic) {
            self.joins.join(&next);
        }
    }

    /// Does the work that is due: further attempts, and one step of a scan.
    pub(super) fn advance_members(&mut self) {
        if self.members.retry_at.is_some_and(|at| at <= Instant::now()) {
            self.retry_members();
        }
        if self.can_scan() {
            self.advance_scan();
        }
        self.note_wait();
    }

    fn retry_members(&mut self) {
        self.members.retry_at = None;

        for membership in self.members.session.missing.take_attempts() {
            self.joins.join(&membership);
        }

        let deferred = std::mem::take(&mut self.members.deferred);
        for request in deferred.into_values().flatten() {
            self.subscribe_as_member(request);
        }
    }

    /// Whether a scan can begin, go on or end now.
    pub(super) fn can_scan(&self) -> bool {
        let session = &self.members.session;
        let open = session.unconfirmed.len();
        match &session.scan {
            None => session.needs_scan && self.epoch.is_some() && !self.registers_inherited(),
            Some(scan) if scan.remaining.is_empty() => open == 0,
            Some(_) => open.max(self.joins.queued_memberships()) < SCAN_AHEAD_MAX,
        }
    }

    /// Whether a connection from before this session still waits for an answer. Serials ascend.
    fn registers_inherited(&self) -> bool {
        let unsent = self.registers.values().next();
        let sent = self
            .under_way
            .iter()
            .filter_map(|sent| sent.handles.first());
        sent.chain(unsent)
            .any(|handle| handle.serial() <= self.members.session.inherited_through)
    }

    fn advance_scan(&mut self) {
        let session = &mut self.members.session;
        let Some(mut scan) = session.scan.take() else {
            session.needs_scan = false;
            session.scan = Some(Scan {
                version: self.members.rules.version(),
                remaining: self.table.subscriptions().serials(),
            });
            return;
        };
        if scan.remaining.is_empty() {
            session.scanned = scan.version;
            return;
        }

        let mut compared = 0;
        while compared < SCAN_SLICE
            && let Some(serial) = scan.remaining.pop()
        {
            compared += self.scan_client(serial).max(1);
        }

        self.members.session.scan = Some(scan);
        self.take_emptied();
    }

    /// Compares the subscriptions of a client with the rules, and returns their number.
    fn scan_client(&mut self, serial: Serial) -> usize {
        // A client that was detached in a former session has to start over, and may have done so.
        let detached = || {
            let handle = self.table.detached().get(serial)?;
            handle.belongs_to(self.epoch?).then_some(handle)
        };
        let Some(handle) = self.table.get(serial).or_else(detached) else {
            self.table.subscriptions().end_memberships(serial);
            return 0;
        };

        let topics = self.table.subscriptions().of_connection(serial);
        for topic in &topics {
            if let Some(membership) = self.update_membership(&handle, topic)
                && !self.members.session.missing.contains(&membership)
                && self.joins.join(&membership).is_none()
            {
                self.members.session.unconfirmed.insert(membership);
            }
        }
        topics.len()
    }
}
