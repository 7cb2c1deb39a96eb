//! State of the directory, and the effect of each command: sessions here, batches in
//! [`super::batch`].

use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;

use super::apps::app::Apps;
use super::apps::counts::AppCounts;
use super::apps::outbox::AppOutboxes;
use super::apps::{ChannelChange, Movement};
use super::audit::AuditRecords;
use super::bans::BanEntry;
use super::command::{
    Command, Entry, FORMAT_3, FORMAT_4, FORMAT_6, FORMAT_9, GatewayAddresses, OpenSession, Reason,
};
use super::expiring::ExpiringEntries;
use super::ids::{ConnectionId, Epoch, Revision};
use super::keys::{ApiKeys, KeyHash};
use super::limits::{TEXT_BYTES_MAX, is_name, is_user};
use super::members::MemberEvent;
use super::members::presence::Members;
use super::members::rule_index::MemberRules;
use super::members::table::MemberTable;
use super::outcome::{
    Applied, Connection, DrainMark, Event, Invalid, OpenRefused, Outcome, Session, SessionEnd,
};
use super::ownership::{Contest, ContestEntry, ids_of};
use super::pages::Pages;
use super::revocations::RevocationEntry;
use super::rules::index::MessageRules;
use super::scope;
use super::sessions::{GatewayRecord, SessionDeltas, SessionState, UnreclaimedSession};
use super::store_log::StoreProgress;
use super::topic_map::TopicMap;
use super::user_connections::ConnectionsOfUser;
use super::users::{UserIndex, hash_of};
use super::webhooks::Registered;

/// Replicated state: sessions, users with their connections, topics, bans, drains, webhooks, keys,
/// audit records, apps, rules and members.
///
/// Cloning takes microseconds at any size: clones share everything, and each then pays for the
/// parts that it changes. So a clone is a frozen copy that another thread can serialize or read.
/// Drop the clone there, too: this frees everything that has changed since, which takes
/// milliseconds on a large state.
#[derive(Clone, Default)]
pub struct Directory {
    pub(super) revision: Revision,
    pub(super) sessions: OrdMap<Epoch, Arc<SessionState>>,
    pub(super) ended: OrdMap<Epoch, UnreclaimedSession>,
    pub(super) gateways: OrdMap<Arc<str>, GatewayRecord>,
    pub(super) pages: Pages,
    pub(super) users: UserIndex,
    pub(super) contests: OrdMap<Arc<str>, Arc<Contest>>,
    /// Connections in a contest, and connections that their gateways are asked to close.
    pub(super) involved: OrdMap<ConnectionId, ContestEntry>,
    pub(super) topics: TopicMap,
    pub(super) bans: ExpiringEntries<BanEntry>,
    pub(super) revocations: ExpiringEntries<RevocationEntry>,
    /// Drains, by name of the gateway.
    pub(super) drains: OrdMap<Arc<str>, DrainMark>,
    pub(super) webhooks: OrdMap<Revision, Arc<Registered>>,
    /// Delays of `user.offline` in ms, by number of the webhook.
    pub(super) offline_delays: OrdMap<Revision, u32>,
    /// Names of the webhooks that have one, by their number.
    pub(super) webhook_names: OrdMap<Revision, Arc<str>>,
    /// First revision of a restored cluster whose webhooks are paused, or 0.
    pub(super) webhooks_paused_at: Revision,
    pub(super) keys: ApiKeys,
    /// Latest first keys, in order, also if they were removed since.
    pub(super) first_keys: Arc<[KeyHash]>,
    pub(super) audit: AuditRecords,
    pub(super) apps: Apps,
    /// Progress of the webhooks of each app.
    pub(super) posted: OrdMap<Arc<str>, Revision>,
    pub(super) outboxes: AppOutboxes,
    pub(super) app_counts: AppCounts,
    /// Members of presence channels.
    pub(super) members: Members,
    /// Members of the topics that `member_rules` cover.
    pub(super) rule_members: MemberTable,
    pub(super) member_rules: Arc<MemberRules>,
    /// Events of the entry that is being applied; empty between entries.
    pub(super) member_events: Vec<MemberEvent>,
    /// Whether the state went to format 9 before its first app, and has had no app since.
    pub(super) is_before_apps: bool,
    pub(super) rules: Arc<MessageRules>,
    pub(super) store_progress: StoreProgress,
    /// Changes by the entry that is being applied; empty between entries.
    pub(super) channel_changes: Vec<ChannelChange>,
    /// Newest format of all applied entries, or 0.
    pub(super) newest_format: u8,
    /// Number of connections of live sessions.
    pub(super) live: u64,
}

impl Directory {
    /// Creates an empty directory at revision 0.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies the entry at `revision`. Equal states and equal entries give equal states, outcomes
    /// and events.
    ///
    /// # Panics
    /// If `revision` is not above the current one: entries are applied once and in order.
    pub fn apply(&mut self, revision: Revision, entry: &Entry) -> Applied {
        assert!(
            revision > self.revision,
            "entry {revision} was applied at {}",
            self.revision
        );
        self.revision = revision;
        self.raise_format(entry.state_format());

        let mut applied = Applied::default();
        let mut opens = 0;
        for command in &entry.commands {
            let outcome = match command {
                Command::OpenSession(open) => {
                    opens += 1;
                    let alone = opens == 1;
                    Outcome::Opened(if alone {
                        self.open_session(open, &mut applied)
                    } else {
                        Err(OpenRefused::NotAlone)
                    })
                }
                Command::EndSession {
                    epoch,
                    reason,
                    fenced,
                } => Outcome::Ended(self.end_session(*epoch, *reason, *fenced, &mut applied)),
                Command::ReleaseClaims { epoch } => {
                    Outcome::ClaimsReleased(self.release_claims(*epoch))
                }
                Command::Batch(batch) => {
                    Outcome::Batch(self.apply_batch(batch, &mut applied.events))
                }
                Command::Reclaim { epoch, limit } => Outcome::Reclaimed {
                    left: self.reclaim(*epoch, *limit, &mut applied.events),
                },
                Command::Disconnect(disconnect) => {
                    Outcome::Asked(self.disconnect(disconnect, &mut applied.events))
                }
                Command::Ban { user, ban } => {
                    Outcome::Banned(self.ban(user, ban, &mut applied.events))
                }
                Command::Unban { user, made } => Outcome::Unbanned(self.unban(user, *made)),
                Command::Drain(drain) => Outcome::Drained(self.drain(drain, &mut applied.events)),
                Command::Undrain { gateway } => {
                    Outcome::Undrained(self.undrain(gateway, &mut applied.events))
                }
                Command::PutWebhook(webhook) => Outcome::WebhookPut(self.put_webhook(webhook)),
                Command::RemoveWebhook { id } => Outcome::WebhookRemoved(self.remove_webhook(*id)),
                Command::ReportWebhook {
                    id,
                    report,
                    letters,
                } => Outcome::WebhookReported(self.report_webhook(*id, report, letters)),
                Command::AdoptForm4 => Outcome::Form4Adopted,
                Command::RevokeTokens { user, revocation } => {
                    Outcome::TokensRevoked(self.revoke_tokens(user, *revocation))
                }
                Command::ForgetRevocation { user, made } => {
                    Outcome::RevocationForgotten(self.revocations.end(user, Some(*made)))
                }
                Command::PutPatientWebhook {
                    webhook,
                    offline_after_ms,
                } => Outcome::WebhookPut(self.put_delayed_webhook(webhook, *offline_after_ms)),
                Command::AdoptForm5 => Outcome::Form5Adopted,
                Command::PutKey(key) => Outcome::KeyPut(self.put_key(key)),
                Command::RemoveKey { name } => Outcome::KeyRemoved(self.keys.remove(name)),
                Command::FirstKey(key) => Outcome::KeyPut(self.put_first_key(key)),
                Command::RecordAudit(records) => Outcome::AuditRecorded(self.record_audit(records)),
                Command::ForgetAudit { before } => {
                    Outcome::AuditForgotten(self.forget_audit(*before))
                }
                Command::SealWebhook { id, secret } => {
                    Outcome::WebhookSealed(self.seal_webhook(*id, secret))
                }
                Command::App(command) => {
                    Outcome::App(self.change_app(command, &mut applied.events))
                }
                Command::ForgetGateways { names } => {
                    Outcome::GatewaysForgotten(self.forget_gateways(names))
                }
                Command::AdoptForm8 => Outcome::Form8Adopted,
                Command::AdoptForm10 => Outcome::Form10Adopted,
                Command::SealUrl { of, url } => Outcome::UrlSealed(self.seal_url(*of, url)),
                Command::WriteStore(write) => {
                    Outcome::StoreWritten(self.write_store(*write, self.revision))
                }
                Command::Webhook(command) => self.change_webhooks(command),
                Command::ReportInboxes(reports) => self.report_inboxes(reports, &mut applied),
                Command::Rule(command) => Outcome::Rule(self.change_rules(command)),
                Command::Member(command) => Outcome::Rule(self.change_members(command)),
                Command::Attachment(command) => {
                    Outcome::Attachment(self.change_attachment(command, &mut applied))
                }
            };
            applied.outcomes.push(outcome);
        }

        applied.member_events = std::mem::take(&mut self.member_events);
        applied.channel_changes = std::mem::take(&mut self.channel_changes);
        self.store_changes(entry.at_ms, &applied.channel_changes);
        applied
    }

    pub(super) fn raise_format(&mut self, format: u8) {
        self.is_before_apps |= self.newest_format < FORMAT_6 && format >= FORMAT_9;
        self.newest_format = self.newest_format.max(format);
    }

    /// Moves to a revision whose entry has no command for the directory.
    ///
    /// # Panics
    /// If `revision` is below the current one.
    pub fn advance(&mut self, revision: Revision) {
        assert!(
            revision >= self.revision,
            "the revision {revision} is before {}",
            self.revision
        );
        self.revision = revision;
    }

    /// Whether a user id is valid in this state. An old log must replay with the limits that its
    /// entries had.
    pub(super) fn is_user(&self, name: &str) -> bool {
        match self.format() {
            FORMAT_6.. => scope::is_valid(name, is_user),
            FORMAT_4.. => is_user(name),
            _ => is_name(name),
        }
    }

    /// Format of the state: the newest one of all applied entries. Everything of this format is
    /// allowed, such as user ids above 128 bytes since format 4.
    pub fn format(&self) -> u8 {
        self.newest_format.max(FORMAT_3)
    }

    fn open_session(
        &mut self,
        open: &OpenSession,
        applied: &mut Applied,
    ) -> Result<Epoch, OpenRefused> {
        check_open(open).map_err(OpenRefused::Invalid)?;

        if let Some(incumbent) = self.gateways.get(&open.gateway).cloned() {
            let alive = self.sessions.get(&incumbent.epoch);
            if incumbent.nonce == open.nonce {
                if open.attempt <= incumbent.attempt {
                    return alive.map(|_| incumbent.epoch).ok_or(OpenRefused::Stale);
                }

                // Only the process knows whether its sockets are still open. It registers them
                // again, or their claims run out.
                self.end_session(incumbent.epoch, Reason::Replaced, false, applied);
            } else if let Some(alive) = alive {
                return Err(OpenRefused::Conflict {
                    epoch: incumbent.epoch,
                    nonce: incumbent.nonce,
                    addresses: alive.session.addresses.clone(),
                });
            }
        }

        let epoch = self.revision;
        let session = Arc::new(Session {
            gateway: Arc::clone(&open.gateway),
            nonce: Arc::clone(&open.nonce),
            attempt: open.attempt,
            lease_ms: open.lease_ms,
            addresses: open.addresses.clone(),
            attachment: None,
        });
        let incumbent = GatewayRecord {
            nonce: Arc::clone(&open.nonce),
            attempt: open.attempt,
            epoch,
        };

        self.gateways.insert(Arc::clone(&open.gateway), incumbent);
        self.sessions
            .insert(epoch, Arc::new(SessionState::new(Arc::clone(&session))));
        applied.events.push(Event::SessionOpened { epoch, session });
        Ok(epoch)
    }

    /// Ends a session in O(1). Its connections are no longer live because the session is not;
    /// `reclaim` does the rest. If the session has ended already and is now known to be fenced,
    /// this releases its claims.
    pub(super) fn end_session(
        &mut self,
        epoch: Epoch,
        reason: Reason,
        fenced: bool,
        applied: &mut Applied,
    ) -> bool {
        let Some(alive) = self.sessions.remove(&epoch) else {
            if fenced {
                self.release_claims(epoch);
            }
            return false;
        };

        let session = Arc::clone(&alive.session);
        let gateway = Arc::clone(&session.gateway);
        self.live -= alive.connections;
        self.end_drain(&gateway, epoch);

        let involved = self.involved.range(ids_of(epoch)).next().is_some();
        if alive.connections > 0 || alive.topics > 0 || involved {
            let claims = !fenced && (alive.exclusive > 0 || involved);
            self.ended.insert(
                epoch,
                UnreclaimedSession {
                    session,
                    reason,
                    held: alive.connections,
                    claims,
                },
            );
        }

        let n = applied.events.len();
        applied.events.push(Event::SessionEnded {
            epoch,
            gateway,
            reason,
        });
        applied.ends.push(SessionEnd {
            n,
            epoch,
            frozen: self.clone(),
        });
        true
    }

    /// Releases the claims of an ended session that is no longer served. `reclaim` then grants the
    /// connections that waited for them.
    pub(super) fn release_claims(&mut self, epoch: Epoch) -> bool {
        let Some(ended) = self.ended.get_mut(&epoch) else {
            return false;
        };
        std::mem::take(&mut ended.claims)
    }

    /// Grants the connections that waited for an ended session, then frees its own connections,
    /// lowest serials first, and its topics. `limit` bounds the sum of all of them. Returns the
    /// number of remaining connections.
    pub(super) fn reclaim(&mut self, epoch: Epoch, limit: u32, events: &mut Vec<Event>) -> u64 {
        let Some(ended) = self.ended.get(&epoch) else {
            return 0;
        };
        let held = ended.held;
        let mut limit = limit as usize;
        if ended.claims {
            return held;
        }

        let involved: Vec<_> = self
            .involved
            .range(ids_of(epoch))
            .take(limit)
            .map(|(id, _)| *id)
            .collect();
        limit -= involved.len();
        let mut counts = SessionDeltas::default();
        for id in involved {
            let Some(user) = self.withdraw(id) else {
                continue;
            };
            let online = self.is_online(&user);
            let granted = self.grant_unblocked(&user, &mut counts);
            self.emit_opened(granted, !online, events);
        }
        self.apply_deltas(counts);

        let slice: Vec<ConnectionId> = self
            .pages
            .scan(epoch, None)
            .take(limit)
            .map(|(id, _)| id)
            .collect();
        limit -= slice.len();
        let left = held - slice.len() as u64;
        for id in slice {
            self.remove_connection(id);
        }

        let topics = self.topics.first_of_session(epoch, limit);
        for topic in &topics {
            self.move_topic(topic, epoch, Movement::Departure);
        }

        // A slice that stays below its limit has found the last remains of the session.
        if topics.len() < limit {
            self.ended.remove(&epoch);
        } else if let Some(ended) = self.ended.get_mut(&epoch) {
            ended.held = left;
        }
        left
    }

    /// Adds the changed numbers of connections to their sessions.
    pub(super) fn apply_deltas(&mut self, counts: SessionDeltas) {
        for (epoch, delta) in counts.changes() {
            if let Some(alive) = self.sessions.get_mut(&epoch) {
                let alive = Arc::make_mut(alive);
                alive.connections = alive.connections.strict_add_signed(delta.connections);
                alive.exclusive = alive.exclusive.strict_add_signed(delta.exclusive);
                self.live = self.live.strict_add_signed(delta.connections);
            }
        }
    }

    /// Adds a connection to the pages and the index. The caller updates the counts of its session.
    pub(super) fn add_connection(&mut self, id: ConnectionId, connection: &Connection, hash: u64) {
        let location = self.pages.put(id, connection);
        let users_before = self.users.len();
        self.users.insert(hash, location, &self.pages);

        let is_first = self.users.len() > users_before;
        self.app_counts.add(&connection.user, id.epoch, is_first);
    }

    /// Removes a connection from the pages and the index. The caller updates the counts of its
    /// session.
    pub(super) fn remove_connection(&mut self, id: ConnectionId) -> Option<Connection> {
        let location = self.pages.location(id)?;
        let connection = self.pages.at(location).to_connection();

        let users_before = self.users.len();
        self.users
            .remove(hash_of(&connection.user), location, &self.pages);
        let was_last = self.users.len() < users_before;
        self.app_counts.remove(&connection.user, id.epoch, was_last);

        // The index reads the connection from its page, so the page changes last.
        self.pages.remove(location);
        Some(connection)
    }

    /// Counts the live connections of a user.
    pub(super) fn count_live(&self, held: &ConnectionsOfUser<'_>) -> usize {
        held.counts_by_session()
            .filter(|(epoch, _)| self.sessions.contains_key(epoch))
            .map(|(_, count)| count)
            .sum()
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directory")
            .field("revision", &self.revision)
            .field("sessions", &self.sessions.len())
            .field("connections", &self.live)
            .finish_non_exhaustive()
    }
}

/// Checks that an optional text is within the limit.
pub(super) fn check_text(text: Option<&Arc<str>>) -> Result<(), Invalid> {
    if text.is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
        Err(Invalid::TooLong)
    } else {
        Ok(())
    }
}

fn check_open(open: &OpenSession) -> Result<(), Invalid> {
    if !is_name(&open.gateway) || !is_name(&open.nonce) {
        return Err(Invalid::Gateway);
    }

    let GatewayAddresses {
        url,
        api,
        peer,
        deliver_url,
    } = &open.addresses;
    for address in [url, api, peer, deliver_url] {
        check_text(address.as_ref())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, BatchDone, Op, OpOutcome, OpRefused, Policy, Register, Stats};

    fn open(gateway: &str) -> Command {
        Command::OpenSession(OpenSession {
            gateway: gateway.into(),
            nonce: "n".into(),
            attempt: 1,
            lease_ms: 3000,
            addresses: GatewayAddresses::default(),
        })
    }

    fn register(serial: u64, user: &str) -> Op {
        Op::Register(Register {
            serial,
            user: user.into(),
            device: "web".into(),
            policy: Policy::multi(2),
            since: None,
            connected_at_ms: 5,
            remote: None,
            meta: None,
        })
    }

    fn apply(directory: &mut Directory, commands: Vec<Command>) -> Applied {
        let applied = directory.apply(directory.revision() + 1, &Entry { at_ms: 0, commands });
        directory.check_invariants().unwrap();
        applied
    }

    fn batch(directory: &mut Directory, epoch: Epoch, ops: Vec<Op>) -> Vec<OpOutcome> {
        let applied = apply(
            directory,
            vec![Command::Batch(Batch {
                epoch,
                seq: None,
                ops,
            })],
        );
        match &applied.outcomes[0] {
            Outcome::Batch(Ok(BatchDone { ops, .. })) => ops.to_vec(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_ended_session_counts_for_nothing_before_it_is_reclaimed() {
        let mut directory = Directory::new();
        apply(&mut directory, vec![open("gw-1")]);
        apply(&mut directory, vec![open("gw-2")]);
        batch(
            &mut directory,
            1,
            (1..=100)
                .map(|n| register(n, &format!("u{}", n / 2)))
                .collect(),
        );
        let ended = apply(
            &mut directory,
            vec![Command::EndSession {
                epoch: 1,
                reason: Reason::Died,
                fenced: true,
            }],
        );
        assert!(matches!(
            ended.events[..],
            [Event::SessionEnded {
                epoch: 1,
                reason: Reason::Died,
                ..
            }]
        ));
        assert_eq!(directory.connections_of("u7").len(), 0);
        assert_eq!(directory.scan(None).count(), 0);
        assert_eq!(
            directory.stats(),
            Stats {
                connections: 0,
                users: 51,
                sessions: 1
            }
        );

        // Connections of the ended session do not count for the limit of the user, nor for `first`.
        let again = apply(
            &mut directory,
            vec![Command::Batch(Batch {
                epoch: 2,
                seq: None,
                ops: vec![register(1, "u7"), register(2, "u7")],
            })],
        );
        let firsts: Vec<_> = again
            .events
            .iter()
            .map(|e| matches!(e, Event::Opened { first: true, .. }))
            .collect();
        assert_eq!(firsts, [true, false]);
        assert_eq!(
            batch(&mut directory, 2, vec![register(3, "u7")]),
            [OpOutcome::Refused(OpRefused::ConnectionLimit { max: 2 })]
        );

        for left in [60, 20, 0, 0] {
            let applied = apply(
                &mut directory,
                vec![Command::Reclaim {
                    epoch: 1,
                    limit: 40,
                }],
            );
            assert_eq!(applied.outcomes, [Outcome::Reclaimed { left }]);
            assert!(applied.events.is_empty());
        }
        assert_eq!(
            directory.stats(),
            Stats {
                connections: 2,
                users: 1,
                sessions: 1
            }
        );
        assert_eq!(directory.ended_sessions().count(), 0);
        assert_eq!(
            apply(
                &mut directory,
                vec![Command::Reclaim {
                    epoch: 2,
                    limit: 40
                }]
            )
            .outcomes,
            [Outcome::Reclaimed { left: 0 }]
        );
        assert_eq!(directory.stats().connections, 2);
    }

    #[test]
    fn the_end_of_a_session_is_told_one_by_one_from_the_copy_that_froze_it() {
        let mut directory = Directory::new();
        apply(&mut directory, vec![open("gw-1")]);
        apply(&mut directory, vec![open("gw-2")]);
        batch(
            &mut directory,
            1,
            vec![
                register(1, "a"),
                register(2, "a"),
                register(3, "b"),
                register(4, "c"),
            ],
        );
        batch(&mut directory, 2, vec![register(1, "b")]);
        // Later commands of the same entry must not show: `c` returns, and the second session ends,
        // too.
        let applied = apply(
            &mut directory,
            vec![
                Command::EndSession {
                    epoch: 1,
                    reason: Reason::Expired,
                    fenced: true,
                },
                Command::Batch(Batch {
                    epoch: 2,
                    seq: None,
                    ops: vec![register(2, "c")],
                }),
                Command::EndSession {
                    epoch: 2,
                    reason: Reason::Expired,
                    fenced: true,
                },
            ],
        );
        let told: Vec<Vec<(u64, bool)>> = applied
            .ends
            .iter()
            .map(|end| {
                assert!(matches!(applied.events[end.n], Event::SessionEnded { epoch, .. } if epoch == end.epoch));
                end.frozen
                    .closed_by(end.epoch, None)
                    .map(|event| match event {
                        Event::Closed { id, last, reason: Reason::Expired, .. } => (id.serial, last),
                        other => panic!("{other:?}"),
                    })
                    .collect()
            })
            .collect();
        assert_eq!(
            told,
            [
                vec![(1, false), (2, true), (3, false), (4, true)],
                vec![(1, true), (2, true)]
            ]
        );
    }

    #[test]
    fn a_snapshot_gives_the_same_state_and_the_same_bytes() {
        let mut directory = Directory::new();
        apply(&mut directory, vec![open("gw-1")]);
        apply(&mut directory, vec![open("gw-2")]);
        batch(
            &mut directory,
            1,
            (1..=5000)
                .map(|n| register(n, &format!("user-{n}")))
                .collect(),
        );
        batch(
            &mut directory,
            2,
            (1..=9)
                .map(|n| register(n * 1000, &format!("user-{n}")))
                .collect(),
        );
        apply(
            &mut directory,
            vec![Command::EndSession {
                epoch: 1,
                reason: Reason::Closed,
                fenced: true,
            }],
        );
        let mut bytes = Vec::new();
        directory.write_to(&mut bytes).unwrap();
        let mut read = Directory::read_from(&mut bytes.as_slice()).unwrap();
        read.check_invariants().unwrap();
        assert_eq!(read.digest(), directory.digest());
        assert_eq!(
            (read.stats(), read.revision()),
            (directory.stats(), directory.revision())
        );
        let reclaim = || {
            vec![Command::Reclaim {
                epoch: 1,
                limit: 4000,
            }]
        };
        assert_eq!(
            apply(&mut read, reclaim()).outcomes,
            apply(&mut directory, reclaim()).outcomes
        );
        assert_eq!(read.digest(), directory.digest());
    }
}
