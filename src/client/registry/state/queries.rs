//! Answers to the queries of the cluster about the subscribers of topics.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use switchboard_wire::session_stream::{
    Counts, Query, QueryKind, Subscriber, Subscribers, SubscriptionResult, Subscriptions, Topics,
};

use super::mailbox::Queued;
use super::open_frames::Work;
use super::session::Session;
use super::topics::Ticket;
use super::{FrameId, Serial, State};

/// Size after which a page of subscribers ends, well below the limit of a frame.
const PAGE_BYTES_MAX: usize = 2 << 20;

/// Requested part of the subscribers of a topic.
#[derive(Debug)]
pub(super) struct Page {
    topic: String,
    after: Serial,
    limit: usize,
}

/// Request of a service to subscribe connections, which waits for the directory.
#[derive(Debug)]
pub(super) struct OpenSubscribe {
    topics: Vec<String>,
    /// One element for each connection; `None` if the process does not have it.
    sockets: Vec<Option<Claims>>,
}

/// Claims of one socket to all topics of a request.
#[derive(Debug)]
struct Claims {
    serial: Serial,
    tickets: Vec<Ticket>,
    /// Topics that the socket did not have before.
    added: Vec<String>,
}

impl Claims {
    /// Topics whose subscriptions still exist.
    fn current<'a>(&self, topics: &'a [String], session: &mut Session) -> Vec<&'a str> {
        let claimed = topics.iter().zip(&self.tickets);
        let current = claimed
            .filter(|(name, ticket)| session.topics.current(self.serial, name, ticket).is_some());
        current.map(|(name, _)| name.as_str()).collect()
    }

    fn are_confirmed(&self, topics: &[String], session: &mut Session) -> bool {
        let current = self.current(topics, session);
        let mut names = current.into_iter();
        names.all(|name| session.is_confirmed(self.serial, name))
    }
}

impl State {
    pub(super) fn query(&mut self, frame: FrameId, query: Query) {
        let deadline = self.now + Duration::from_millis(query.timeout_ms.unwrap_or(0).into());
        match query.query {
            QueryKind::Counts => {
                let count = |name: &String| narrow(self.session.topics.count(name));
                let counts = query.topics.iter().flatten().map(count).collect();
                self.link.answer(frame, &Counts { counts });
            }
            QueryKind::Members => {
                let page = Page {
                    topic: query.topic.unwrap_or_default(),
                    after: query.after.unwrap_or(0),
                    limit: query.limit.unwrap_or(0),
                };
                if query.known == Some(self.session.topics.version(&page.topic)) {
                    let watchers = self.watchers.entry(page.topic.clone()).or_default();
                    watchers.push(frame);
                    self.open.insert(frame, deadline, Work::Watch(page));
                } else {
                    self.link.answer(frame, &subscribers(&self.session, &page));
                }
            }
            QueryKind::Topics => {
                let topics = largest_topics(&self.session, &query);
                self.link.answer(frame, &Topics { topics });
            }
            QueryKind::Subscribe => {
                let request = self.begin_subscribe(query);
                self.open.insert(frame, deadline, Work::Subscribe(request));
                self.subscribes.insert(frame);
                self.review_subscribe(frame);
            }
            QueryKind::Unsubscribe => {
                let ids = query.connections.iter().flatten();
                let topics = query.topics.unwrap_or_default();
                let results = ids.map(|id| self.unsubscribe(id, &topics)).collect();
                self.answer_subscriptions(frame, results);
            }
            QueryKind::Other => self.link.answer(frame, &serde_json::Map::new()),
        }
    }

    /// Answers the queries that wait for a change of this topic.
    pub(super) fn wake_watchers(&mut self, topic: &str) {
        for frame in self.watchers.remove(topic).unwrap_or_default() {
            self.finish(frame);
        }
    }

    pub(super) fn end_watch(&mut self, frame: FrameId, page: &Page, is_awaited: bool) {
        if let Some(watchers) = self.watchers.get_mut(&page.topic) {
            watchers.retain(|other| *other != frame);
            if watchers.is_empty() {
                self.watchers.remove(&page.topic);
            }
        }
        if is_awaited {
            self.link.answer(frame, &subscribers(&self.session, page));
        }
    }

    /// Answers a request to subscribe if the directory has decided about all its topics.
    pub(super) fn review_subscribe(&mut self, frame: FrameId) {
        let Some(Work::Subscribe(request)) = self.open.get(frame) else {
            return;
        };

        let mut sockets = request.sockets.iter().flatten();
        if sockets.all(|claims| claims.are_confirmed(&request.topics, &mut self.session)) {
            self.finish(frame);
        }
    }

    pub(super) fn end_subscribe(&mut self, frame: FrameId, request: OpenSubscribe) {
        self.subscribes.remove(&frame);
        let settle = |claims: Option<Claims>| match claims {
            Some(claims) => self.settle_claims(claims, &request.topics),
            None => SubscriptionResult::Gone,
        };
        let results = request.sockets.into_iter().map(settle).collect();
        self.answer_subscriptions(frame, results);
    }

    fn begin_subscribe(&mut self, query: Query) -> OpenSubscribe {
        let topics = query.topics.unwrap_or_default();
        let session = &mut self.session;
        let claim = |id: &String| {
            let serial = session.find(id)?;
            let is_new = |name: &&String| session.topics.get(serial, name).is_none();
            let added = topics.iter().filter(is_new).cloned().collect();
            let tickets = topics
                .iter()
                .map(|name| session.join(serial, name, self.now));
            Some(Claims {
                serial,
                tickets: tickets.collect::<Option<_>>()?,
                added,
            })
        };

        let sockets = query.connections.iter().flatten().map(claim).collect();
        OpenSubscribe { topics, sockets }
    }

    /// Lets a socket keep all topics of a request, or none.
    fn settle_claims(&mut self, mut claims: Claims, topics: &[String]) -> SubscriptionResult {
        let serial = claims.serial;
        if self.session.socket(serial).is_none() {
            return SubscriptionResult::Gone;
        }

        let is_refused = claims.tickets.iter().any(|ticket| ticket.get().is_some());
        let is_done = !is_refused && claims.are_confirmed(topics, &mut self.session);
        for name in claims.current(topics, &mut self.session) {
            let Some(subscription) = self.session.topics.get_mut(serial, name) else {
                continue;
            };
            subscription.is_accepted |= is_done;
            subscription.claims -= u32::from(!is_done);
            if subscription.claims == 0 {
                self.session.leave(serial, name);
            }
        }
        if !is_done {
            return SubscriptionResult::Refused;
        }

        let topics = &self.session.topics;
        claims
            .added
            .retain(|name| topics.get(serial, name).is_some());
        if !claims.added.is_empty() {
            self.tell(serial, Queued::Subscribed(claims.added));
        }
        SubscriptionResult::Done
    }

    fn unsubscribe(&mut self, connection: &str, topics: &[String]) -> SubscriptionResult {
        let Some(serial) = self.session.find(connection) else {
            return SubscriptionResult::Gone;
        };

        let mut ended = Vec::new();
        for name in topics {
            if self.session.leave(serial, name) {
                ended.push(name.clone());
            }
        }
        if !ended.is_empty() {
            self.tell(serial, Queued::Unsubscribed(ended));
        }
        SubscriptionResult::Done
    }

    fn answer_subscriptions(&mut self, frame: FrameId, results: Vec<SubscriptionResult>) {
        let revision = self.session.revision;
        let result = Subscriptions { results, revision };
        self.link.answer(frame, &result);
    }
}

fn subscribers<'a>(session: &'a Session, page: &Page) -> Subscribers<'a> {
    let mut serials = session.topics.subscribers(&page.topic, page.after);
    let mut members = Vec::new();
    let mut bytes = 0;
    while members.len() < page.limit
        && bytes <= PAGE_BYTES_MAX
        && let Some(serial) = serials.next()
    {
        let socket = session.socket(serial).expect("a subscriber is open");
        let member = Subscriber {
            serial,
            user: Cow::from(&*socket.user),
            device: socket.fields.device.as_deref().map(Cow::from),
            meta: socket.fields.meta.as_deref().map(Cow::Borrowed),
        };
        bytes += serde_json::to_vec(&member).map_or(0, |json| json.len());
        members.push(member);
    }

    Subscribers {
        members,
        more: serials.next().is_some(),
        count: narrow(session.topics.count(&page.topic)),
        version: session.topics.version(&page.topic),
    }
}

fn largest_topics<'a>(session: &'a Session, query: &Query) -> Vec<(Cow<'a, str>, u32)> {
    let mut counts: Vec<_> = match &query.connections {
        None => session.topics.counts().collect(),
        Some(ids) => counts_of(session, ids).into_iter().collect(),
    };

    let prefix = query.prefix.as_deref().unwrap_or_default();
    counts.retain(|(name, count)| *count > 0 && name.starts_with(prefix));
    counts.sort_unstable_by_key(|(name, count)| (Reverse(*count), *name));

    let largest = counts.into_iter().take(query.limit.unwrap_or(0));
    largest
        .map(|(name, count)| (name.into(), narrow(count)))
        .collect()
}

fn narrow(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Number of these connections in each topic.
fn counts_of<'a>(session: &'a Session, connections: &[String]) -> HashMap<&'a str, usize> {
    let serials: BTreeSet<_> = connections
        .iter()
        .filter_map(|id| session.find(id))
        .collect();
    let sockets = serials
        .into_iter()
        .filter_map(|serial| session.socket(serial));

    let mut counts = HashMap::new();
    for topic in sockets.flat_map(|socket| &socket.topics) {
        *counts.entry(&**topic).or_default() += 1;
    }
    counts
}
