//! Batches of a session: their operations, and the effects of their results.
//!
//! A *takeover* is a first registration with `newest_wins`, which the directory takes for the
//! newest socket of its user. A client that gets no answer connects elsewhere, and may leave its
//! first socket open. So a late takeover asks only for a free place. A request can't be recalled
//! from a network that holds it up, so a takeover leaves only after a response since its arrival.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_wire::close::CloseCode;
use switchboard_wire::session_stream::{
    EndReason, Failure, Operation, OperationResult, Per, Policy, Renewal, SyncRequest,
};

use super::{Change, Effect, MetaChanges, RETRY_AFTER, Results, Session, Socket};
use crate::registry::Closed;
use crate::registry::state::members::MemberKey;
use crate::registry::state::topics::Listing;
use crate::registry::state::{Moment, Serial};

/// Maximum of each in one request: sockets, topics, and members.
const CHANGES_MAX: usize = 500;

/// Size at which a request takes no more sockets. A busy cluster must apply it within 1 s.
const SOCKETS_BYTES_MAX: usize = 128 << 10;

/// Size of a registration without its texts.
const REGISTER_BYTES: usize = 100;

/// Age of a socket up to which its registration may take the place of another connection.
const TAKEOVER_WITHIN: Duration = Duration::from_secs(2);

/// Close code for a socket that may come back.
const TRY_AGAIN: u16 = 1013;

/// Content of the latest request, which is repeated until it has results.
#[derive(Debug, Default)]
pub(super) struct SyncBatch {
    seq: u64,
    operations: Vec<Operation>,
    /// Position of each takeover among the operations, and the arrival of its socket.
    takeovers: Vec<(usize, Moment)>,
    pending: Vec<Serial>,
}

impl Socket {
    fn is_takeover(&self) -> bool {
        self.fields.policy == Policy::NewestWins && self.since.is_none()
    }

    /// Whether this socket takes the place of another socket of its user.
    fn displaces(&self, other: &Self) -> bool {
        let device = |socket: &Self| socket.fields.device.clone().unwrap_or_default();
        self.fields.per == Per::User || device(self) == device(other)
    }

    fn registration_bytes(&self) -> usize {
        let fields = &self.fields;
        let meta = fields.meta.as_ref().map(|meta| meta.get());
        let texts = [fields.device.as_deref(), fields.remote.as_deref(), meta];
        REGISTER_BYTES + self.user.len() + texts.into_iter().flatten().map(str::len).sum::<usize>()
    }

    /// Close code after a refusal. A late takeover may have been the newest socket, so its client
    /// may come back.
    fn close_code(&self, failure: &Failure) -> u16 {
        if failure.code == CloseCode::ConnectionLimit.reason() {
            CloseCode::ConnectionLimit.code()
        } else if failure.temporary || (failure.code == "conflict" && self.is_takeover()) {
            TRY_AGAIN
        } else {
            CloseCode::Superseded.code()
        }
    }
}

impl Session {
    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
            || self.topics.unsent_count() > 0
            || self.meta_changes.unsent_count() > 0
            || self.members.has_unsent(self.is_registering())
    }

    /// Number of changes without a result.
    pub(crate) fn pending_changes(&self) -> usize {
        let unsent = self.unsent.len() + self.topics.unsent_count() + self.members.unsent_count();
        unsent + self.meta_changes.unsent_count() + self.batch.operations.len()
    }

    /// Time of the next request, if nothing is unsent.
    pub(crate) fn next_renewal(&self, now: Moment) -> Moment {
        let pause = if self.pending.is_empty() {
            self.renew_every
        } else {
            RETRY_AFTER
        };
        let retry = self.members.next_retry();
        retry.map_or(now + pause, |retry| retry.min(now + pause))
    }

    /// Body of the next `sync`.
    pub(crate) fn next_request(&mut self, now: Moment) -> SyncRequest<&[Operation]> {
        self.expect_results(now);
        if self.batch.operations.is_empty() {
            self.fill_batch(now);
            self.batch.seq += u64::from(!self.batch.operations.is_empty());
        }

        let batch = &mut self.batch;
        for (position, arrived_at) in &batch.takeovers {
            if let Operation::Register { fields, .. } = &mut batch.operations[*position]
                && is_late(*arrived_at, now)
            {
                fields.policy = Policy::OldestWins;
            }
        }
        batch.pending = self.pending.iter().copied().take(CHANGES_MAX).collect();

        let ops = &batch.operations;
        SyncRequest {
            ops,
            seq: (!ops.is_empty()).then_some(batch.seq),
            pending: batch.pending.clone(),
            member_rules: self.members.rules.is_outdated,
        }
    }

    /// Acts on the response to a request from `sent_at`. An `attach` has carried no batch.
    pub(crate) fn renew(&mut self, answer: Renewal, sent_at: Moment, is_sync: bool, now: Moment) {
        self.answered_at = Some(now);
        self.serve_until = Some(sent_at + Duration::from_millis(answer.serve_ms));
        self.renew_every = Duration::from_millis(answer.renew_every_ms);
        self.revision = answer.revision;
        self.is_draining = answer.draining;

        if self.id.as_ref() != Some(&answer.session) {
            self.restart(answer.session);
        } else if is_sync {
            if answer.error.is_none() {
                self.settle_batch(answer.results, now);
            }
            self.settle_pending(answer.granted);
        }

        if self.members.rules.learn(answer.member_rules) {
            self.members.scan_from = Some(0);
        }
        for request in answer.requests {
            self.release(&request.connection, request.code, request.reason.as_deref());
        }

        // A socket without a grant gets the notice with that grant.
        for serial in std::mem::take(&mut self.to_notify) {
            if self.socket(serial).is_some_and(|socket| socket.is_granted) {
                self.effects.push(Effect::Missed(serial));
            }
        }
        self.effects.push(Effect::ResumeAll);
    }

    /// Whether a socket of an earlier session is neither granted nor waiting for another server.
    fn is_registering(&self) -> bool {
        !self.ungranted.is_subset(&self.pending)
    }

    fn fill_batch(&mut self, now: Moment) {
        self.batch.takeovers.clear();
        self.batch.operations = self.topics.take(CHANGES_MAX);
        self.is_rejoining &= self.topics.unsent_count() > 0;
        if self.is_rejoining {
            return;
        }

        self.continue_scan();
        let members = self.members.take(CHANGES_MAX, self.is_registering(), now);
        self.batch.operations.extend(members);
        self.batch.operations.extend(self.meta_changes.take());
        self.take_sockets(now);
    }

    fn take_sockets(&mut self, now: Moment) {
        let max = self.batch.operations.len() + CHANGES_MAX;
        let mut bytes = 0;
        let mut by_user = None;

        while self.batch.operations.len() < max
            && bytes < SOCKETS_BYTES_MAX
            && let Some((&serial, _)) = self.unsent.first_key_value()
        {
            let socket = self.socket(serial);
            bytes += socket.map_or(0, Socket::registration_bytes);
            let takeover = socket.filter(|socket| socket.is_takeover());

            if let Some(arrived_at) = takeover.map(|socket| socket.arrived_at) {
                if self.answered_at.is_none_or(|at| at < arrived_at) {
                    return;
                }
                if is_late(arrived_at, now) {
                    let by_user = by_user.get_or_insert_with(|| self.serials_by_user());
                    self.supersede_older(serial, by_user);
                }
                let position = self.batch.operations.len();
                self.batch.takeovers.push((position, arrived_at));
            }
            self.take_change(serial);
        }
    }

    /// Moves the unsent change of a socket into the batch.
    fn take_change(&mut self, serial: Serial) {
        let operation = match self.unsent.remove(&serial) {
            None => return,
            Some(Change::Unregister(reason)) => Operation::Unregister { serial, reason },
            Some(Change::Register) => {
                let socket = &self.sockets[&serial];
                Operation::Register {
                    serial,
                    user: Arc::clone(&socket.user),
                    since: socket.since,
                    fields: socket.fields.clone(),
                }
            }
        };
        self.batch.operations.push(operation);
    }

    fn serials_by_user(&self) -> HashMap<Arc<str>, Vec<Serial>> {
        let mut by_user: HashMap<_, Vec<_>> = HashMap::new();
        for (serial, socket) in &self.sockets {
            let user = Arc::clone(&socket.user);
            by_user.entry(user).or_default().push(*serial);
        }
        by_user
    }

    /// Closes the sockets of this process whose place a late takeover has. Their order is certain.
    fn supersede_older(&mut self, serial: Serial, by_user: &HashMap<Arc<str>, Vec<Serial>>) {
        let newest = &self.sockets[&serial];
        let is_displaced = |other: &Serial| {
            *other < serial && self.socket(*other).is_some_and(|s| newest.displaces(s))
        };
        let of_user = by_user[&newest.user].iter().copied();
        let displaced: Vec<_> = of_user.filter(is_displaced).collect();

        for older in displaced {
            let closed = Closed::new(CloseCode::Superseded.code(), "");
            self.evict(older, closed, Some(EndReason::Superseded));
            self.take_change(older);
        }
    }

    /// Joins all topics and registers all open sockets in a new session.
    fn restart(&mut self, id: String) {
        self.lose_names();
        self.finishing.clear();
        self.meta_changes = MetaChanges::default();

        self.prefix = format!("c{}-", id.trim_start_matches('s'));
        if let Some(former) = self.id.replace(id) {
            self.effects.push(Effect::Ended(former));
        }
        if self.sockets.is_empty() {
            self.results = Results::Arrived;
        }

        self.batch = SyncBatch::default();
        self.pending.clear();
        self.unsent.clear();
        self.topics.restart();
        self.forget_member_rules();
        self.is_rejoining = true;

        for (serial, socket) in &mut self.sockets {
            socket.is_granted = false;
            self.ungranted.insert(*serial);
            self.unsent.insert(*serial, Change::Register);
        }
    }

    fn settle_batch(&mut self, results: Vec<OperationResult>, now: Moment) {
        self.results = Results::Arrived;

        let operations = std::mem::take(&mut self.batch.operations);
        for (operation, result) in operations.into_iter().zip(results) {
            match (operation, &result.error) {
                (Operation::Register { serial, .. }, _) => self.settle_socket(serial, result),
                (Operation::Meta { .. }, _) => self.meta_changes.settle(result),
                (Operation::Join { topics: [name] }, None) => {
                    self.topics.settle(&name, Listing::Joined);
                    self.to_notify.extend(self.topics.take_early(&name));
                }
                (Operation::Join { topics: [name] }, Some(failure)) => {
                    self.refuse_topic(&name, failure);
                }
                (Operation::Leave { topics: [name] }, _) => {
                    self.topics.settle(&name, Listing::Absent);
                }
                (Operation::JoinMember { topic, user }, None) => {
                    let key = MemberKey { topic, user };
                    self.members.confirm(&key, Listing::Joined);
                }
                (Operation::JoinMember { topic, user }, Some(failure)) => {
                    self.refuse_member(&MemberKey { topic, user }, failure, now);
                }
                (Operation::LeaveMember { topic, user }, _) => {
                    let key = MemberKey { topic, user };
                    self.members.confirm(&key, Listing::Absent);
                }
                (Operation::Unregister { .. } | Operation::MembersReported { .. }, _) => {}
            }
        }
    }

    fn settle_pending(&mut self, grants: Vec<Option<u64>>) {
        let pending = std::mem::take(&mut self.batch.pending);
        for (serial, granted) in pending.into_iter().zip(grants) {
            if let Some(granted) = granted {
                self.grant(serial, granted);
            }
        }
    }

    /// Ends a socket whose registration has failed.
    pub(super) fn refuse(&mut self, serial: Serial, failure: Failure) {
        if let Some(socket) = self.socket(serial) {
            let closed = Closed::refused(socket.close_code(&failure), failure);
            self.evict(serial, closed, None);
        }
    }

    fn settle_socket(&mut self, serial: Serial, result: OperationResult) {
        if self.socket(serial).is_none() {
            return;
        }

        if let Some(failure) = result.error {
            self.refuse(serial, failure);
        } else if let Some(granted) = result.granted {
            self.grant(serial, granted);
        } else if result.pending {
            self.pending.insert(serial);
        }
    }

    fn grant(&mut self, serial: Serial, revision: u64) {
        let Some(socket) = self.sockets.get_mut(&serial) else {
            return;
        };

        // Between two sessions, and before the first grant, no push was sent here.
        if socket.is_served && !socket.is_granted {
            self.to_notify.insert(serial);
        }
        socket.is_granted = true;
        socket.since = Some(revision);
        self.pending.remove(&serial);
        self.ungranted.remove(&serial);

        // The members of a socket that is not served yet stay out of the backlog.
        self.update_members(serial);
        if let Some(socket) = self.sockets.get_mut(&serial) {
            socket.is_served = true;
        }
    }
}

fn is_late(arrived_at: Moment, now: Moment) -> bool {
    now > arrived_at + TAKEOVER_WITHIN
}
