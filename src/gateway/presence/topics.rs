//! Presence of topics: their subscribers in the whole cluster, as other subscribers see them.
//!
//! One task watches each topic whose presence a client of this gateway wants to see. The task
//! queries every gateway that has subscribers of the topic; a gateway answers as soon as its
//! subscribers change, with those that have changed. The task then sends the differences to the
//! clients. So changes within a short time become one frame, and the frames are in order. If a
//! gateway does not respond, its last known subscribers stay until its session ends. Between
//! changes the task has nothing to do.
//!
//! The viewer's gateway does this work, because only it hears both the old and the new gateway of a
//! subscriber that resumes. Its queries stay open for up to 30 minutes, so they use the links of
//! calls, which carry no pushes and allow cancellation.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{AbortHandle, Abortable, Aborted, BoxFuture, abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::{Backoff, Deadline};
use switchboard_directory::{ConnectionId, Epoch, Serial, Session};
use switchboard_push::view::{NameChanges, TopicSessions, View};
use switchboard_push::{CallLinks, QueryLinks};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::{self, Hashing};
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::peer::{GatewayAnswer, PRESENCE_MEMBERS_MAX};
use tokio::time::{Instant, sleep_until};

use super::directory_meta::DirectoryMeta;
use super::places::{TopicPlace, TopicPlaces};
use super::roster::{PresenceState, Roster, Subscribers};
use super::sent_lists::SentLists;
use super::subscribers;
use crate::lease::Lease;
use crate::replica::Replica;
use crate::table::ConnectionTable;

/// Changes within this time become one frame.
const WINDOW: Duration = Duration::from_millis(100);

/// Longest wait for a change of the subscribers at this gateway, after which the wait begins again.
const OWN_WAIT: Duration = Duration::from_secs(24 * 3600);

/// Pauses after failed queries, which begin with the window.
const BACKOFF: Backoff = Backoff::new(WINDOW, Duration::from_millis(3200));

/// Longest wait before a client receives its first list of subscribers. Until then the task waits
/// for the answers of all gateways, and for the client itself to be in the list.
const FIRST_WAIT: Duration = Duration::from_secs(2);

/// Maximum number of watched topics of one app per gateway. Each needs a task, and a pending query
/// to each gateway of the topic.
const WATCHED_MAX: usize = 10_000;

/// Topics whose subscribers are shown to clients of this gateway.
#[derive(Debug)]
pub(crate) struct Presence {
    /// Viewers of each watched topic.
    watched: Lock<HashMap<Arc<str>, Viewers, Hashing>>,
    places: TopicPlaces,
    /// Answers to the other gateways.
    pub(crate) sent_lists: SentLists,
    table: Arc<ConnectionTable>,
    replica: Arc<Replica>,
    lease: Arc<Lease>,
    /// Queries to the other gateways of a topic.
    links: Arc<CallLinks>,
    tasks: TaskSet,
}

#[derive(Debug)]
struct Viewers {
    _place: Arc<TopicPlace>,
    up_to_date: BTreeSet<Serial>,
    /// Clients that have not received a list yet, and the start of their wait.
    new: BTreeMap<Serial, Instant>,
}

/// Last known subscribers at one gateway.
#[derive(Debug, Default)]
struct GatewaySubscribers {
    members: Subscribers,
    count: u64,
    /// Cursor or version for the next query; `None` asks for the whole list.
    version: Option<u64>,
}

/// Pause after the failed queries to one gateway.
struct Retry {
    failures: u32,
    retry_at: Instant,
}

/// Query that waits for its answer.
type PendingQuery = BoxFuture<'static, (Epoch, Option<GatewayAnswer>)>;

impl Presence {
    pub(crate) fn new(
        table: Arc<ConnectionTable>,
        replica: Arc<Replica>,
        lease: Arc<Lease>,
        links: &QueryLinks,
    ) -> Self {
        let tasks = TaskSet::new("presence of topics");
        let links = Arc::new(CallLinks::new(links));
        let places = TopicPlaces::new(WATCHED_MAX);
        Self {
            watched: Lock::default(),
            places,
            sent_lists: SentLists::default(),
            table,
            replica,
            lease,
            links,
            tasks,
        }
    }

    /// Place for the presence of a topic. `None` if its app can't have one more.
    pub(crate) fn place_of(&self, topic: &Arc<str>) -> Option<Arc<TopicPlace>> {
        self.places.of(topic)
    }

    /// Shows the subscribers of a topic to a client that is subscribed, too. The client receives
    /// the whole list, and then the changes.
    pub(crate) fn show(self: &Arc<Self>, place: Arc<TopicPlace>, serial: Serial) {
        let topic = &Arc::clone(&place.topic);
        let mut watched = self.watched.lock();
        let changed = &self.table.subscriptions().changed;

        let is_new = !watched.contains_key(topic);
        let nobody = Viewers {
            _place: place,
            up_to_date: BTreeSet::new(),
            new: BTreeMap::new(),
        };
        let viewers = watched.entry(Arc::clone(topic)).or_insert(nobody);
        viewers.up_to_date.remove(&serial);
        viewers.new.insert(serial, Instant::now());

        if is_new {
            let in_directory = self.replica.pin_topic(topic);
            let here = changed.follow(Arc::clone(topic));
            self.tasks.run(
                TopicWatcher::new(Arc::downgrade(self), Arc::clone(topic)).run(in_directory, here),
            );
        } else {
            changed.wake(topic);
        }
    }

    /// Removes the status of a client, if it has one.
    pub(crate) fn clear_status(&self, serial: Serial) {
        if self.table.profile(serial).status.is_some() {
            self.table
                .change_profile(serial, |profile| profile.status = None);
        }
    }

    /// Stops showing a client the subscribers of some topics, and returns those that it saw.
    pub(crate) fn hide_from(
        &self,
        serial: Serial,
        is_hidden: impl Fn(&str) -> bool,
    ) -> Vec<Arc<str>> {
        let subscriptions = self.table.subscriptions();
        let mut topics = subscriptions.of_connection(serial);
        topics.retain(|topic| is_hidden(topic));

        let seen = self.seen_by(serial, &topics);
        for topic in &seen {
            if let Some(viewers) = self.watched.lock().get_mut(topic) {
                viewers.up_to_date.remove(&serial);
                viewers.new.remove(&serial);
            }
            subscriptions.changed.wake(topic);
        }
        seen
    }

    /// Selects the topics whose subscribers a client sees.
    pub(crate) fn seen_by(&self, serial: Serial, topics: &[Arc<str>]) -> Vec<Arc<str>> {
        let watched = self.watched.lock();
        let sees = |viewers: &Viewers| {
            viewers.up_to_date.contains(&serial) || viewers.new.contains_key(&serial)
        };
        topics
            .iter()
            .filter(|topic| watched.get(*topic).is_some_and(sees))
            .cloned()
            .collect()
    }
}

/// Task that watches one topic.
struct TopicWatcher {
    presence: Weak<Presence>,
    topic: Arc<str>,
    known: BTreeMap<Epoch, GatewaySubscribers>,
    under_way: BTreeMap<Epoch, AbortHandle>,
    pending_queries: FuturesUnordered<Abortable<PendingQuery>>,
    /// Gateways whose last query has failed.
    failed: BTreeMap<Epoch, Retry>,
    directory_meta: DirectoryMeta,
    roster: Roster,
}

impl TopicWatcher {
    fn new(presence: Weak<Presence>, topic: Arc<str>) -> Self {
        Self {
            presence,
            topic,
            known: BTreeMap::new(),
            under_way: BTreeMap::new(),
            pending_queries: FuturesUnordered::new(),
            failed: BTreeMap::new(),
            directory_meta: DirectoryMeta::default(),
            roster: Roster::default(),
        }
    }

    /// Runs until no client of this gateway wants to see the topic. The two subscriptions report
    /// changes of its gateways and of its subscribers here.
    async fn run(mut self, mut in_directory: NameChanges, mut here: NameChanges) {
        let first_wait = Deadline::after(FIRST_WAIT);
        while let Some(presence) = self.presence.upgrade() {
            if !self.retain_viewers(&presence) {
                return;
            }

            let window = Deadline::after(WINDOW);
            let complete = self.query_gateways(&presence, first_wait);
            self.follow_meta(&presence.replica);
            if (complete && self.directory_meta.is_complete())
                || self.roster.has_begun()
                || first_wait.has_passed()
            {
                self.notify_viewers(&presence);
            }

            let has_newcomers = presence
                .watched
                .lock()
                .get(&self.topic)
                .is_some_and(|of| !of.new.is_empty());
            drop(presence);

            let waiting = self
                .failed
                .iter()
                .filter(|(epoch, _)| !self.under_way.contains_key(epoch));
            let due = waiting
                .map(|(_, retry)| retry.retry_at)
                .chain(has_newcomers.then(Instant::now));
            let due = due.chain(self.roster.next_departure()).min();

            tokio::select! {
                () = in_directory.next() => {}
                () = here.next() => {}
                Some(()) = self.directory_meta.next() => {}
                Some(answered) = self.pending_queries.next() => self.record_answer(answered),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }

            // Further answers within the window go into the same frame.
            loop {
                tokio::select! {
                    biased;
                    Some(answered) = self.pending_queries.next() => self.record_answer(answered),
                    () = window.passed() => break,
                }
            }
        }
    }

    /// Removes viewers that are no longer subscribed. Returns whether any are left.
    fn retain_viewers(&self, presence: &Presence) -> bool {
        let mut watched = presence.watched.lock();
        let Some(viewers) = watched.get_mut(&self.topic) else {
            return false;
        };

        let stays = |serial: &Serial| presence.table.subscriptions().has(*serial, &self.topic);
        viewers.up_to_date.retain(stays);
        viewers.new.retain(|serial, _| stays(serial));

        let any = !viewers.up_to_date.is_empty() || !viewers.new.is_empty();
        if !any {
            watched.remove(&self.topic);
        }
        any
    }

    /// Queries every gateway of the topic without a pending query, and removes gateways that no
    /// longer have subscribers. Returns whether all gateways have answered at least once.
    fn query_gateways(&mut self, presence: &Presence, first_wait: Deadline) -> bool {
        let TopicSessions {
            sessions: mut gateways,
            is_exact,
            ..
        } = TopicSessions::now(&*presence.replica, &self.topic);
        if !is_exact && first_wait.left() > FIRST_WAIT / 2 {
            // A node is about to name the gateways.
            return false;
        }

        // A custom gateway without a stream takes no queries.
        gateways.retain(|(_, session)| {
            session.addresses.peer.is_some() || session.attachment.is_some()
        });

        let stays = |epoch: &Epoch| {
            gateways
                .binary_search_by_key(epoch, |(other, _)| *other)
                .is_ok()
        };
        self.known.retain(|epoch, _| stays(epoch));
        self.failed.retain(|epoch, _| stays(epoch));
        for (_, query) in self.under_way.extract_if(.., |epoch, _| !stays(epoch)) {
            query.abort();
        }

        for (epoch, session) in &gateways {
            if !self.under_way.contains_key(epoch)
                && self
                    .failed
                    .get(epoch)
                    .is_none_or(|retry| retry.retry_at <= Instant::now())
            {
                let (query, handle) = abortable(self.ask(presence, *epoch, session));
                self.pending_queries.push(query);
                self.under_way.insert(*epoch, handle);
            }
        }

        gateways
            .iter()
            .all(|(epoch, _)| self.known.contains_key(epoch))
    }

    fn ask(&self, presence: &Presence, epoch: Epoch, session: &Arc<Session>) -> PendingQuery {
        let topic = Arc::clone(&self.topic);
        let known = self.known.get(&epoch).and_then(|known| known.version);

        if presence.lease.epoch() == Some(epoch) {
            let table = Arc::clone(&presence.table);
            return Box::pin(async move {
                let deadline = Deadline::after(OWN_WAIT);
                let answer = subscribers::changed(&table, &topic, known, deadline).await;
                (epoch, Some(answer))
            });
        }

        let links = Arc::clone(&presence.links);
        let session = Arc::clone(session);
        Box::pin(async move {
            let answer = links.subscribers((epoch, &session), topic, known).await;
            (epoch, answer)
        })
    }

    fn record_answer(&mut self, answered: Result<(Epoch, Option<GatewayAnswer>), Aborted>) {
        let Ok((epoch, answer)) = answered else {
            return;
        };

        self.under_way.remove(&epoch);
        let failures = self.failed.remove(&epoch).map_or(0, |retry| retry.failures);
        let Some(GatewayAnswer::Subscribers {
            version,
            count,
            members,
            left,
            cursor,
        }) = answer
        else {
            let pause = random::jittered(BACKOFF.pause_after(failures), 0.2);
            let retry = Retry {
                failures: failures.saturating_add(1),
                retry_at: Instant::now() + pause,
            };
            self.failed.insert(epoch, retry);

            // The query has spent its cursor, and the next one may reach another carrier.
            if let Some(known) = self.known.get_mut(&epoch) {
                known.version = None;
            }
            return;
        };

        let known = self.known.entry(epoch).or_default();
        known.version = Some(cursor.unwrap_or(version));

        let Some(members) = members else { return };
        known.count = count;
        match &left {
            Some(left) => {
                for id in left {
                    known.members.remove(id);
                }
            }
            // The answer has the whole list.
            None => known.members.clear(),
        }
        known
            .members
            .extend(members.into_iter().map(|of| (of.member.id, of)));
    }

    /// Number of subscribers, if they are too many to list.
    fn excess(&self) -> Option<u64> {
        let count = self.known.values().map(|known| known.count).sum();
        (count > PRESENCE_MEMBERS_MAX as u64).then_some(count)
    }

    /// Follows the users of the listed subscribers that are clients of own servers.
    fn follow_meta(&mut self, replica: &Arc<Replica>) {
        let is_listed = self.excess().is_none();
        let is_own_server = |epoch| {
            replica
                .session(epoch)
                .value
                .is_some_and(|session| session.attachment.is_some())
        };

        let of_own_servers = self
            .known
            .iter()
            .filter(|(epoch, _)| is_listed && is_own_server(**epoch));
        let users = of_own_servers
            .flat_map(|(_, known)| known.members.values())
            .map(|of| &of.member.user);
        self.directory_meta.follow(replica, &users.collect());
    }

    /// Sends the changes to the viewers, and the whole list to new viewers.
    fn notify_viewers(&mut self, presence: &Presence) {
        let reported = if let Some(count) = self.excess() {
            PresenceState::Count(count)
        } else {
            let members = self.known.values().flat_map(|known| &known.members);
            PresenceState::Members(
                members
                    .map(|(id, of)| (*id, self.directory_meta.apply(of)))
                    .collect(),
            )
        };

        let revision = presence.replica.revision();
        let change = self
            .roster
            .update(reported, Instant::now(), &self.topic, revision)
            .map(Arc::from);

        let (up_to_date, new) = {
            let mut watched = presence.watched.lock();
            let Some(viewers) = watched.get_mut(&self.topic) else {
                return;
            };
            let up_to_date = viewers.up_to_date.clone();

            let is_due = |serial: &Serial, since: &mut Instant| {
                since.elapsed() >= FIRST_WAIT || is_listed(&self.roster, &presence.table, *serial)
            };
            let new: BTreeSet<Serial> = viewers
                .new
                .extract_if(.., is_due)
                .map(|(serial, _)| serial)
                .collect();
            viewers.up_to_date.extend(&new);
            (up_to_date, new)
        };

        let Some(state) = self.roster.whole(&self.topic, revision) else {
            return;
        };
        let earlier = up_to_date
            .iter()
            .filter(|_| change.is_some())
            .map(|serial| (*serial, change.as_ref()));
        for (serial, change) in earlier.chain(new.iter().map(|serial| (*serial, None))) {
            // The second check keeps nearly all frames from following the answer to `unsubscribe`.
            if presence.table.subscriptions().has(serial, &self.topic)
                && let Some(handle) = presence.table.get(serial)
            {
                handle.show_presence(&self.topic, change, &state);
            }
        }
    }
}

/// Whether the list contains the new viewer itself. Its own gateway reports a client shortly after
/// its subscription.
fn is_listed(roster: &Roster, table: &ConnectionTable, serial: Serial) -> bool {
    let grant = table.get(serial).and_then(|handle| handle.grant());
    grant.is_none_or(|grant| {
        roster.shows(ConnectionId {
            epoch: grant.epoch,
            serial,
        })
    })
}

#[cfg(test)]
mod tests {
    use switchboard_wire::peer::Member;

    use super::*;

    #[test]
    fn a_gateway_that_does_not_answer_keeps_its_last_known_subscribers() {
        let mut watch = TopicWatcher::new(Weak::new(), "room".into());
        let answer = |version, serials: Option<&[u64]>, left: Option<&[u64]>| {
            let id = |serial: &u64| ConnectionId {
                epoch: 1,
                serial: *serial,
            };
            let member = |serial| {
                Member {
                    id: id(serial),
                    user: "a".into(),
                    device: "".into(),
                    meta: None,
                }
                .into()
            };
            let members = serials.map(|serials| serials.iter().map(member).collect());
            let left = left.map(|serials| serials.iter().map(id).collect());
            Some(GatewayAnswer::Subscribers {
                version,
                count: 1,
                members,
                left,
                cursor: None,
            })
        };
        let mut take = |answer| {
            watch.record_answer(Ok((1, answer)));
            let known = &watch.known[&1];
            (
                known.members.keys().map(|id| id.serial).collect::<Vec<_>>(),
                known.version,
            )
        };

        assert_eq!(take(answer(5, Some(&[1, 2]), None)), (vec![1, 2], Some(5)));
        assert_eq!(take(answer(5, None, None)), (vec![1, 2], Some(5)));
        assert_eq!(
            take(answer(6, Some(&[3]), Some(&[1]))),
            (vec![2, 3], Some(6))
        );
        assert_eq!(take(None), (vec![2, 3], None));
        assert_eq!(take(answer(7, Some(&[]), None)), (vec![], Some(7)));
    }
}
