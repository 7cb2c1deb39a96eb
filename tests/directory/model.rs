//! Naive model of the directory: plain ordered maps, full scans, and no outcome is ever forgotten.
//! [`super::places`] contains the rules of ownership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use switchboard_directory::limits::{
    BATCHES_IN_FLIGHT_MAX, CODE_BANNED, TEXT_BYTES_MAX, is_name, is_user,
};
use switchboard_directory::{
    ApiKey, AuditRecord, Ban, Batch, BatchDone, BatchRefused, Command, Connection, ConnectionId,
    DeadLetter, Disconnect, Drain, DrainMark, DrainRefused, Entry, Epoch, Event, FeedPlace,
    Invalid, KeyHash, KeyRefused, Op, OpOutcome, OpRefused, OpenRefused, OpenSession, Outcome,
    Reason, Registered, Release, Revision, Revocation, RevocationRefused, Session, Webhook,
    WebhookRefused, WebhookReport, Whom,
};

use super::places::{Item, State};
use super::rules::ModelRules;

#[derive(Default)]
pub(crate) struct Model {
    pub(crate) revision: Revision,
    pub(crate) sessions: BTreeMap<Epoch, ModelSession>,
    /// Ended sessions that are not reclaimed, and whether they keep their claims.
    pub(crate) ended: BTreeMap<Epoch, (ModelSession, bool)>,
    /// Connections that exist, were replaced or wait, in live sessions and in ended ones until they
    /// are reclaimed.
    pub(crate) items: BTreeMap<ConnectionId, Item>,
    /// Connections that take or took part in a contest, or must be closed: the user and the release
    /// request.
    pub(crate) involved: BTreeMap<ConnectionId, (Arc<str>, ReleaseRequest)>,
    /// Nonce, attempt and epoch of each gateway's latest session.
    pub(crate) gateways: BTreeMap<Arc<str>, (Arc<str>, u64, Epoch)>,
    pub(crate) bans: BTreeMap<Arc<str>, (Revision, Ban)>,
    pub(crate) topics: BTreeSet<(Arc<str>, Epoch)>,
    pub(crate) drains: BTreeMap<Arc<str>, DrainMark>,
    pub(crate) webhooks: BTreeMap<Revision, Registered>,
    pub(crate) revocations: BTreeMap<Arc<str>, (Revision, Revocation)>,
    pub(crate) patience: BTreeMap<Revision, u32>,
    pub(crate) keys: BTreeMap<Arc<str>, ApiKey>,
    first_keys: Vec<KeyHash>,
    /// Audit records with the revisions at which they were stored.
    pub(crate) audit: Vec<(Revision, AuditRecord)>,
    pub(crate) rules: ModelRules,
    /// Whether longer user names are allowed.
    pub(crate) form_4: bool,
}

/// Release request of a connection, with its revision; `None` if the connection only takes part in
/// a contest.
type ReleaseRequest = Option<(Revision, Release)>;

pub(crate) struct ModelSession {
    pub(crate) session: Session,
    pub(crate) last_serial: Option<u64>,
    /// All numbered batches so far; the first has the number 1.
    pub(crate) done: Vec<BatchDone>,
}

/// Expected result of an entry: outcomes, events, and for each ended session the position of its
/// event and the events that follow from it.
#[derive(Default)]
pub(crate) struct Expected {
    pub(crate) outcomes: Vec<Outcome>,
    pub(crate) events: Vec<Event>,
    pub(crate) ends: Vec<(usize, Vec<Event>)>,
}

impl Model {
    pub(crate) fn apply(&mut self, revision: Revision, entry: &Entry) -> Expected {
        self.revision = revision;
        let mut expected = Expected::default();
        let mut was_open = false;
        self.form_4 |= entry.state_format() >= 4;
        for command in &entry.commands {
            let events = &mut expected.events;
            let outcome = match command {
                Command::OpenSession(_) if was_open => Outcome::Opened(Err(OpenRefused::NotAlone)),
                Command::OpenSession(open) => {
                    was_open = true;
                    Outcome::Opened(self.open(open, &mut expected))
                }
                Command::EndSession {
                    epoch,
                    reason,
                    fenced,
                } => Outcome::Ended(self.end(*epoch, *reason, *fenced, &mut expected)),
                Command::ReleaseClaims { epoch } => Outcome::ClaimsReleased(self.release(*epoch)),
                Command::Batch(batch) => Outcome::Batch(self.batch(batch, events)),
                Command::Reclaim { epoch, limit } => Outcome::Reclaimed {
                    left: self.reclaim(*epoch, *limit as usize, events),
                },
                Command::Disconnect(disconnect) => {
                    Outcome::Asked(self.disconnect(disconnect, events))
                }
                Command::Ban { user, ban } => Outcome::Banned(self.ban(user, ban, events)),
                Command::Unban { user, made } => Outcome::Unbanned(self.unban(user, *made)),
                Command::Drain(drain) => Outcome::Drained(self.drain(drain, events)),
                Command::Undrain { gateway } => Outcome::Undrained(self.undrain(gateway, events)),
                Command::PutWebhook(webhook) => Outcome::WebhookPut(self.put_webhook(webhook)),
                Command::RemoveWebhook { id } => {
                    self.patience.remove(id);
                    Outcome::WebhookRemoved(self.webhooks.remove(id).is_some())
                }
                Command::ReportWebhook {
                    id,
                    report,
                    letters,
                } => Outcome::WebhookReported(self.report_webhook(*id, report, letters)),
                Command::AdoptForm4 => Outcome::Form4Adopted,
                Command::RevokeTokens { user, revocation } => {
                    Outcome::TokensRevoked(self.revoke(user, *revocation))
                }
                Command::ForgetRevocation { user, made } => {
                    let meant = self.revocations.get(user).is_some_and(|(at, _)| made == at);
                    Outcome::RevocationForgotten(meant && self.revocations.remove(user).is_some())
                }
                Command::PutPatientWebhook {
                    webhook,
                    offline_after_ms,
                } => {
                    let known = self.webhooks.len();
                    let put = self.put_webhook(webhook);
                    if self.webhooks.len() > known && *offline_after_ms > 0 {
                        self.patience
                            .insert(self.revision, (*offline_after_ms).min(300_000));
                    }
                    Outcome::WebhookPut(put)
                }
                Command::App(_)
                | Command::SealUrl { .. }
                | Command::WriteStore(_)
                | Command::ReportInboxes(_)
                | Command::Webhook(_) => {
                    unreachable!("these are not generated")
                }
                Command::ForgetGateways { names } => {
                    Outcome::GatewaysForgotten(self.forget_gateways(names))
                }
                Command::Rule(command) => Outcome::Rule(self.rules.apply(command)),
                Command::AdoptForm8 => Outcome::Form8Adopted,
                Command::Attachment(_) => unreachable!("the model has no session streams"),
                Command::Member(_) => unreachable!("members have a model of their own"),
                Command::AdoptForm10 => Outcome::Form10Adopted,
                Command::AdoptForm5 => Outcome::Form5Adopted,
                Command::PutKey(key) => Outcome::KeyPut(self.put_key(key)),
                Command::FirstKey(key) => Outcome::KeyPut(Ok(self.put_first_key(key))),
                Command::RemoveKey { name } => {
                    Outcome::KeyRemoved(self.keys.remove(name).is_some())
                }
                Command::RecordAudit(records) => Outcome::AuditRecorded(self.record_audit(records)),
                Command::ForgetAudit { before } => {
                    Outcome::AuditForgotten(self.forget_audit(*before))
                }
                Command::SealWebhook { id, secret } => {
                    let known = self
                        .webhooks
                        .get_mut(id)
                        .filter(|_| !secret.reveal().is_empty());
                    Outcome::WebhookSealed(
                        known
                            .map(|known| known.webhook.secret = secret.clone())
                            .is_some(),
                    )
                }
            };
            expected.outcomes.push(outcome);
        }
        expected
    }

    fn unban(&mut self, user: &str, made: Option<Revision>) -> bool {
        let meant = self
            .bans
            .get(user)
            .is_some_and(|(at, _)| made.is_none_or(|made| made == *at));
        meant && self.bans.remove(user).is_some()
    }

    fn forget_gateways(&mut self, names: &[Arc<str>]) -> u64 {
        let mut forgotten = self.gateways.clone();
        forgotten.retain(|name, (.., epoch)| {
            names.contains(name)
                && !self.sessions.contains_key(epoch)
                && !self.drains.contains_key(name)
        });
        self.gateways
            .retain(|name, _| !forgotten.contains_key(name));
        forgotten.len() as u64
    }

    fn put_key(&mut self, key: &ApiKey) -> Result<bool, KeyRefused> {
        match self
            .keys
            .values()
            .find(|known| known.name == key.name || known.hash == key.hash)
        {
            _ if key.roles.is_empty() => Err(KeyRefused::Invalid),
            Some(known) if known == key => Ok(false),
            Some(_) if self.keys.contains_key(&key.name) => Err(KeyRefused::NameTaken),
            Some(_) => Err(KeyRefused::TextTaken),
            None => Ok(self.keys.insert(key.name.clone(), key.clone()).is_none()),
        }
    }

    fn put_first_key(&mut self, key: &ApiKey) -> bool {
        let is_new = !self.first_keys.contains(&key.hash);
        if is_new {
            self.first_keys.push(key.hash);
            self.keys.retain(|_, known| known.hash != key.hash);
            self.keys.insert(key.name.clone(), key.clone());
        }
        is_new
    }

    fn record_audit(&mut self, records: &[AuditRecord]) -> bool {
        if records.iter().any(|record| record.target.contains('\n')) {
            return false;
        }
        for record in records {
            if self.audit.iter().all(|(_, known)| known != record) {
                self.audit.push((self.revision, record.clone()));
            }
        }
        true
    }

    fn forget_audit(&mut self, before: Revision) -> u64 {
        let count = self.audit.len();
        self.audit.retain(|(revision, _)| *revision >= before);
        (count - self.audit.len()) as u64
    }

    /// Whether this is a valid user name.
    pub(crate) fn takes(&self, user: &str) -> bool {
        if self.form_4 {
            is_user(user)
        } else {
            is_name(user)
        }
    }

    fn revoke(
        &mut self,
        user: &Arc<str>,
        mut revocation: Revocation,
    ) -> Result<Revocation, RevocationRefused> {
        if !self.takes(user) {
            return Err(RevocationRefused::User);
        }
        if let Some((_, former)) = self.revocations.get(user) {
            revocation.issued_before_ms = former.issued_before_ms.max(revocation.issued_before_ms);
            revocation.until_ms = former.until_ms.max(revocation.until_ms);
        }
        self.revocations
            .insert(user.clone(), (self.revision, revocation));
        Ok(revocation)
    }

    fn put_webhook(&mut self, webhook: &Webhook) -> Result<Revision, WebhookRefused> {
        if webhook.url.is_empty() || webhook.secret.reveal().len() > 256 {
            return Err(WebhookRefused::Invalid);
        }
        for (id, known) in &self.webhooks {
            if known.webhook.key == webhook.key {
                return Ok(*id);
            }
        }
        match self.webhooks.len() {
            64.. => return Err(WebhookRefused::TooMany),
            _ if self.webhooks.contains_key(&self.revision) => {
                return Err(WebhookRefused::NotAlone);
            }
            _ => {}
        }
        let next = FeedPlace {
            revision: self.revision + 1,
            n: 0,
        };
        let report = WebhookReport {
            next,
            ..WebhookReport::default()
        };
        self.webhooks.insert(
            self.revision,
            Registered {
                webhook: webhook.clone(),
                report,
                letters: Vec::new(),
            },
        );
        Ok(self.revision)
    }

    fn report_webhook(
        &mut self,
        id: Revision,
        report: &WebhookReport,
        letters: &[DeadLetter],
    ) -> bool {
        let Some(known) = self.webhooks.get_mut(&id) else {
            return false;
        };
        let before = known.report.clone();
        if report.next < before.next
            || report.delivered < before.delivered
            || report.dead < before.dead
        {
            return false;
        }
        for letter in letters {
            if letter.number > before.dead {
                known.letters.push(letter.clone());
            }
        }
        while known.letters.len() > 100
            || known
                .letters
                .iter()
                .map(|letter| letter.event.len())
                .sum::<usize>()
                > 65_536
        {
            known.letters.remove(0);
        }
        known.report = report.clone();
        true
    }

    fn drain(&mut self, drain: &Drain, events: &mut Vec<Event>) -> Result<Revision, DrainRefused> {
        let Drain {
            gateway,
            session,
            plan,
        } = drain;
        if plan.redirect_to.len() > 64 || plan.redirect_to.iter().any(|name| !is_name(name)) {
            return Err(DrainRefused::Targets);
        }
        let Some((.., epoch)) = self.gateways.get(gateway) else {
            return Err(DrainRefused::Unknown);
        };
        if session.is_some_and(|session| session != *epoch || !self.sessions.contains_key(&session))
        {
            return Err(DrainRefused::Fenced);
        }
        match self.drains.get(gateway) {
            Some(former) if session.is_some() && former.session.is_none() => {
                return Ok(former.since);
            }
            _ => {}
        }
        let mark = DrainMark {
            since: self.revision,
            session: *session,
            plan: plan.clone(),
        };
        self.drains.insert(gateway.clone(), mark.clone());
        let epoch = self.sessions.contains_key(epoch).then_some(*epoch);
        events.push(Event::Drained {
            gateway: gateway.clone(),
            epoch,
            mark: Some(mark),
        });
        Ok(self.revision)
    }

    fn undrain(
        &mut self,
        gateway: &Arc<str>,
        events: &mut Vec<Event>,
    ) -> Result<bool, DrainRefused> {
        let Some((.., epoch)) = self.gateways.get(gateway) else {
            return Err(DrainRefused::Unknown);
        };
        let existed = self.drains.remove(gateway).is_some();
        if existed {
            let epoch = self.sessions.contains_key(epoch).then_some(*epoch);
            events.push(Event::Drained {
                gateway: gateway.clone(),
                epoch,
                mark: None,
            });
        }
        Ok(existed)
    }

    /// Whether the gateway of a session is drained, so that its connections give way to every
    /// newcomer.
    pub(crate) fn is_drained(&self, epoch: Epoch) -> bool {
        self.sessions
            .get(&epoch)
            .is_some_and(|session| self.drains.contains_key(&session.session.gateway))
    }

    /// Connections that readers see.
    pub(crate) fn connections(&self) -> BTreeMap<ConnectionId, Connection> {
        let live = self
            .items
            .iter()
            .filter(|(id, item)| self.is_live(**id) && item.state == State::There);
        live.map(|(id, item)| (*id, item.connection.clone()))
            .collect()
    }

    pub(crate) fn of(&self, user: &str) -> Vec<(ConnectionId, Connection)> {
        let all = self.connections().into_iter();
        let mut found: Vec<_> = all
            .filter(|(_, connection)| &*connection.user == user)
            .collect();
        found.sort_by_key(|(id, connection)| (connection.granted, *id));
        found
    }

    pub(crate) fn in_session(&self, epoch: Epoch) -> Vec<ConnectionId> {
        self.connections()
            .into_keys()
            .filter(|id| id.epoch == epoch)
            .collect()
    }

    pub(crate) fn topics_of(&self, epoch: Epoch) -> Vec<Arc<str>> {
        self.topics
            .iter()
            .filter(|(_, of)| *of == epoch)
            .map(|(topic, _)| topic.clone())
            .collect()
    }

    /// Ended sessions that are not reclaimed: the number of connections that each holds, and
    /// whether it keeps its claims.
    pub(crate) fn unreclaimed(&self) -> Vec<(Epoch, u64, bool)> {
        let held = |epoch: Epoch| self.held(epoch).len() as u64;
        self.ended
            .iter()
            .map(|(epoch, (_, claims))| (*epoch, held(*epoch), *claims))
            .collect()
    }

    fn held(&self, epoch: Epoch) -> Vec<ConnectionId> {
        let there = self
            .items
            .iter()
            .filter(|(id, item)| id.epoch == epoch && item.state == State::There);
        there.map(|(id, _)| *id).collect()
    }

    fn open(&mut self, open: &OpenSession, expected: &mut Expected) -> Result<Epoch, OpenRefused> {
        if !is_name(&open.gateway) || !is_name(&open.nonce) {
            return Err(OpenRefused::Invalid(Invalid::Gateway));
        }
        let addresses = open.addresses.clone();
        for text in [
            &addresses.url,
            &addresses.api,
            &addresses.peer,
            &addresses.deliver_url,
        ]
        .into_iter()
        .flatten()
        {
            if text.len() > TEXT_BYTES_MAX {
                return Err(OpenRefused::Invalid(Invalid::TooLong));
            }
        }
        if let Some((nonce, attempt, epoch)) = self.gateways.get(&open.gateway).cloned() {
            let alive = self.sessions.get(&epoch);
            match (nonce == open.nonce, alive) {
                (false, Some(alive)) => {
                    return Err(OpenRefused::Conflict {
                        epoch,
                        nonce,
                        addresses: alive.session.addresses.clone(),
                    });
                }
                (false, None) => {}
                (true, Some(_)) if open.attempt <= attempt => return Ok(epoch),
                (true, None) if open.attempt <= attempt => return Err(OpenRefused::Stale),
                (true, _) => {
                    self.end(epoch, Reason::Replaced, false, expected);
                }
            }
        }
        let OpenSession {
            gateway,
            nonce,
            attempt,
            lease_ms,
            ..
        } = open.clone();
        let session = Session {
            gateway: gateway.clone(),
            nonce: nonce.clone(),
            attempt,
            lease_ms,
            addresses,
            attachment: None,
        };
        self.gateways
            .insert(gateway, (nonce, attempt, self.revision));
        let alive = ModelSession {
            session: session.clone(),
            last_serial: None,
            done: Vec::new(),
        };
        self.sessions.insert(self.revision, alive);
        expected.events.push(Event::SessionOpened {
            epoch: self.revision,
            session: Arc::new(session),
        });
        Ok(self.revision)
    }

    fn end(&mut self, epoch: Epoch, reason: Reason, fenced: bool, expected: &mut Expected) -> bool {
        let Some(alive) = self.sessions.remove(&epoch) else {
            if fenced {
                self.release(epoch);
            }
            return false;
        };
        let gateway = alive.session.gateway.clone();
        self.drains.retain(|_, mark| mark.session != Some(epoch));
        let (held, topics) = (self.held(epoch), self.topics_of(epoch));
        let takes_part = self.involved.keys().any(|id| id.epoch == epoch);
        let claims = held
            .iter()
            .any(|id| self.items[id].connection.claim.is_some())
            || takes_part;
        if !held.is_empty() || takes_part || !topics.is_empty() {
            self.ended.insert(epoch, (alive, claims && !fenced));
        }
        let mut closed = Vec::new();
        for id in &held {
            let Connection { user, granted, .. } = self.items[id].connection.clone();
            let later = held
                .iter()
                .any(|other| other > id && self.items[other].connection.user == user);
            let last = !later && self.of(&user).is_empty();
            closed.push(Event::Closed {
                id: *id,
                user,
                gateway: gateway.clone(),
                granted,
                reason,
                last,
            });
        }
        let left = topics.into_iter().map(|topic| Event::TopicLeft {
            topic,
            epoch,
            gateway: gateway.clone(),
        });
        closed.extend(left);
        expected.ends.push((expected.events.len(), closed));
        expected.events.push(Event::SessionEnded {
            epoch,
            gateway,
            reason,
        });
        true
    }

    fn release(&mut self, epoch: Epoch) -> bool {
        self.ended
            .get_mut(&epoch)
            .is_some_and(|(_, claims)| std::mem::take(claims))
    }

    fn reclaim(&mut self, epoch: Epoch, limit: usize, events: &mut Vec<Event>) -> u64 {
        let Some((_, claims)) = self.ended.get(&epoch) else {
            return 0;
        };
        let held = self.held(epoch);
        if *claims {
            return held.len() as u64;
        }
        let mut budget = limit;
        let takes_part: Vec<_> = self
            .involved
            .keys()
            .filter(|id| id.epoch == epoch)
            .take(budget)
            .copied()
            .collect();
        for id in takes_part {
            budget -= 1;
            let (user, _) = self.involved.remove(&id).unwrap();
            if self
                .items
                .get(&id)
                .is_some_and(|item| item.state != State::There)
            {
                self.items.remove(&id);
            }
            let online = !self.of(&user).is_empty();
            self.settle(&user, online, events);
        }
        let freed: Vec<_> = held.iter().take(budget).collect();
        for id in &freed {
            budget -= 1;
            self.items.remove(*id);
        }
        let topics: Vec<_> = self.topics_of(epoch).into_iter().take(budget).collect();
        for topic in topics {
            budget -= 1;
            self.topics.remove(&(topic, epoch));
        }
        if budget > 0 {
            self.ended.remove(&epoch);
        }
        (held.len() - freed.len()) as u64
    }

    fn batch(&mut self, batch: &Batch, events: &mut Vec<Event>) -> Result<BatchDone, BatchRefused> {
        let alive = self
            .sessions
            .get(&batch.epoch)
            .ok_or(BatchRefused::Fenced)?;
        if let Some(seq) = batch.seq {
            let count = alive.done.len() as u64;
            let oldest = 1 + count.saturating_sub(BATCHES_IN_FLIGHT_MAX as u64);
            if seq > count + 1 {
                return Err(BatchRefused::Gap {
                    expected: count + 1,
                });
            }
            if seq < oldest {
                return Err(BatchRefused::TooOld { oldest });
            }
            if let Some(done) = alive.done.get(seq as usize - 1) {
                return Ok(done.clone());
            }
        }
        let mut ops = Vec::new();
        for op in &batch.ops {
            ops.push(
                self.op(batch.epoch, op, events)
                    .unwrap_or_else(OpOutcome::Refused),
            );
        }
        let done = BatchDone {
            revision: self.revision,
            ops: ops.into(),
        };
        if batch.seq.is_some() {
            self.sessions
                .get_mut(&batch.epoch)
                .unwrap()
                .done
                .push(done.clone());
        }
        Ok(done)
    }

    fn op(
        &mut self,
        epoch: Epoch,
        op: &Op,
        events: &mut Vec<Event>,
    ) -> Result<OpOutcome, OpRefused> {
        let gateway = self.sessions[&epoch].session.gateway.clone();
        match op {
            Op::Register(register) => self.register(
                ConnectionId {
                    epoch,
                    serial: register.serial,
                },
                register,
                gateway,
                events,
            ),
            Op::Unregister { serial, reason } => {
                let existed = self.unregister(
                    ConnectionId {
                        epoch,
                        serial: *serial,
                    },
                    *reason,
                    gateway,
                    events,
                );
                Ok(OpOutcome::Unregistered { existed })
            }
            Op::Meta {
                serial,
                meta,
                if_version,
            } => {
                if meta.len() > TEXT_BYTES_MAX {
                    return Err(OpRefused::Invalid(Invalid::TooLong));
                }
                let id = ConnectionId {
                    epoch,
                    serial: *serial,
                };
                let item = self
                    .items
                    .get_mut(&id)
                    .filter(|item| item.state == State::There);
                let connection = &mut item.ok_or(OpRefused::NotFound)?.connection;
                let current = connection.meta_version;
                if if_version.is_some() && *if_version != Some(current) {
                    return Err(OpRefused::VersionMismatch { current });
                }
                connection.meta = Some(meta.clone());
                connection.meta_version += 1;
                let (user, granted, version) =
                    (connection.user.clone(), connection.granted, current + 1);
                events.push(Event::MetaChanged {
                    id,
                    user,
                    gateway,
                    granted,
                    meta: meta.clone(),
                    version,
                });
                Ok(OpOutcome::MetaSet { version })
            }
            Op::MembersReported { .. } => unreachable!("members have a model of their own"),
            Op::Join { topics } | Op::Leave { topics } => {
                if topics.iter().any(|topic| !is_name(topic)) {
                    return Err(OpRefused::Invalid(Invalid::Topic));
                }
                let joins = matches!(op, Op::Join { .. });
                let mut changed = 0;
                for topic in topics {
                    let (pair, topic, gateway) =
                        ((topic.clone(), epoch), topic.clone(), gateway.clone());
                    if joins && self.topics.insert(pair.clone()) {
                        events.push(Event::TopicJoined {
                            topic,
                            epoch,
                            gateway,
                        });
                        changed += 1;
                    } else if !joins && self.topics.remove(&pair) {
                        events.push(Event::TopicLeft {
                            topic,
                            epoch,
                            gateway,
                        });
                        changed += 1;
                    }
                }
                Ok(OpOutcome::Topics { changed })
            }
        }
    }

    fn disconnect(
        &mut self,
        disconnect: &Disconnect,
        events: &mut Vec<Event>,
    ) -> Vec<ConnectionId> {
        let Disconnect { whom, release } = disconnect;
        let asked: Vec<(ConnectionId, Arc<str>)> = match whom {
            Whom::Connection(id) => {
                let item = self
                    .items
                    .get(id)
                    .filter(|item| matches!(item.state, State::There));
                let user = item.map(|item| item.connection.user.clone());
                let user = user.or_else(|| self.involved.get(id).map(|(user, _)| user.clone()));
                user.filter(|_| self.is_live(*id))
                    .map(|user| (*id, user))
                    .into_iter()
                    .collect()
            }
            Whom::User {
                user,
                devices,
                except,
            } => {
                let live = self.of(user).into_iter();
                let waiting = self
                    .waiting(user)
                    .into_iter()
                    .filter(|(id, _)| self.is_live(*id));
                live.chain(waiting.map(|(id, item)| (id, item.connection)))
                    .filter(|(id, there)| {
                        (devices.is_empty() || devices.contains(&there.device))
                            && !except.contains(id)
                    })
                    .map(|(id, there)| (id, there.user))
                    .collect()
            }
        };
        for (id, user) in &asked {
            self.ask(*id, user, release, events);
        }
        asked.into_iter().map(|(id, _)| id).collect()
    }

    fn ban(
        &mut self,
        user: &Arc<str>,
        ban: &Ban,
        events: &mut Vec<Event>,
    ) -> Result<Vec<ConnectionId>, Invalid> {
        if !self.takes(user) {
            return Err(Invalid::User);
        }
        self.bans.insert(user.clone(), (self.revision, ban.clone()));
        let whom = Whom::User {
            user: user.clone(),
            devices: Vec::new(),
            except: Vec::new(),
        };
        let release = Release {
            code: CODE_BANNED,
            reason: ban.reason.clone(),
        };
        Ok(self.disconnect(&Disconnect { whom, release }, events))
    }
}
