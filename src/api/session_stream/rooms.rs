//! Watches with which the process of a stream follows the members of rooms.
//!
//! A watch begins with a list, or continues after the mark of an earlier watch. All watches of an
//! app share one feed of member events at their carrier, which [`crate::room_feeds`] reads.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{FeedPlace, REVISION_MAX};
use switchboard_push::carrier::CarriedStream;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random;
use switchboard_wire::http::{Applied, ErrorCode};
use switchboard_wire::peer::{Answer, RoomList, RoomLists};
use switchboard_wire::request::DirectoryRequest;
use switchboard_wire::session_stream::WatchRequest;
use tokio::sync::Notify;

use crate::context::unexpected;
use crate::extract::tenant::Tenant;
use crate::room_feeds::{RETRIES, Refusal, Subscription, WATCHES_MAX, WatchTable};
use crate::routes::topic_users::no_rule;
use crate::{Api, Error, marks};

/// Most watches whose lists are read together.
const LISTS_PER_READ: usize = 512;

/// Stored topics of the watches that lack their lists, by number.
type Unlisted = BTreeMap<u64, Arc<str>>;

/// Watches of one stream.
pub(super) struct Rooms<'a> {
    api: &'a Api,
    tenant: &'a Tenant,
    stream: &'a Arc<CarriedStream>,
    /// Made for the first watch.
    subscription: OnceLock<Subscription>,
    due: Lock<Unlisted>,
    /// Wakes [`Self::read_lists`].
    added: Notify,
}

impl<'a> Rooms<'a> {
    pub(super) fn new(api: &'a Api, tenant: &'a Tenant, stream: &'a Arc<CarriedStream>) -> Self {
        Self {
            api,
            tenant,
            stream,
            subscription: OnceLock::new(),
            due: Lock::default(),
            added: Notify::new(),
        }
    }

    fn subscription(&self) -> &Subscription {
        let subscribe = || {
            self.api
                .room_feeds
                .subscribe(&self.api.backend, self.tenant.app(), self.stream)
        };
        self.subscription.get_or_init(subscribe)
    }

    /// Begins a watch.
    pub(super) fn watch(&self, request: &WatchRequest) -> Result<(), Error> {
        let topic = self.tenant.topic(&request.topic)?;
        self.tenant.user(&request.user)?;
        let place = request.mark.as_deref().map(place_after).transpose()?;

        let number = request.watch;
        let added = self.subscription().change(number, |table, id| {
            table.add(id, &request.topic, &request.user, place)
        });
        added.map_err(error_of)?;

        if place.is_none() {
            self.due.lock().insert(number, topic);
            self.added.notify_one();
        }
        Ok(())
    }

    /// Ends a watch, if it exists.
    pub(super) fn unwatch(&self, number: u64) {
        if let Some(subscription) = self.subscription.get() {
            subscription.change(number, WatchTable::remove);
            self.due.lock().remove(&number);
        }
    }

    /// Reads the lists of new watches, through any outage.
    pub(super) async fn read_lists(&self) -> Infallible {
        let mut postponed = Unlisted::new();
        let mut backoff = RETRIES;
        let mut retry = Deadline::after(Duration::ZERO);

        loop {
            if postponed.is_empty() {
                backoff.reset();
            } else if retry.has_passed() {
                self.due.lock().append(&mut postponed);
            }

            let batch = self.next_batch();
            if batch.is_empty() {
                tokio::select! {
                    () = self.added.notified() => {}
                    () = retry.passed(), if !postponed.is_empty() => {}
                }
                continue;
            }

            let unfinished = self.read(batch).await;
            if postponed.is_empty() && !unfinished.is_empty() {
                retry = Deadline::after(random::jittered(backoff.next_pause(), 0.5));
            }
            postponed.extend(unfinished);
        }
    }

    /// Takes the oldest watches that are due, and still exist.
    fn next_batch(&self) -> Vec<(u64, Arc<str>)> {
        let due = &mut *self.due.lock();
        let exists = |(number, _): &(u64, Arc<str>)| {
            self.subscription().change(*number, WatchTable::begin_list)
        };

        let oldest = std::iter::from_fn(|| due.pop_first());
        oldest.filter(exists).take(LISTS_PER_READ).collect()
    }

    /// Reads the lists of these watches. Returns those that have to wait.
    async fn read(&self, mut batch: Vec<(u64, Arc<str>)>) -> Vec<(u64, Arc<str>)> {
        batch.sort_by(|one, other| one.1.cmp(&other.1));
        let by_topic = Vec::from_iter(batch.chunk_by(|one, other| one.1 == other.1));
        let topics = by_topic.iter().map(|watches| Arc::clone(&watches[0].1));

        let lists = match self.ask(topics.collect()).await {
            Ok(lists) => lists,
            Err(error) if error.is_temporary() => return batch,
            Err(error) => {
                for (number, _) in &batch {
                    self.fail(*number, &error);
                }
                return Vec::new();
            }
        };

        let mut unfinished = Vec::new();
        let (answered, beyond_limit) = by_topic.split_at(lists.rooms.len().min(by_topic.len()));
        for (watches, room) in answered.iter().zip(&lists.rooms) {
            for (number, topic) in *watches {
                if !self.conclude(*number, topic, lists.revision, room) {
                    unfinished.push((*number, Arc::clone(topic)));
                }
            }
        }

        self.due.lock().extend(beyond_limit.concat());
        unfinished
    }

    async fn ask(&self, topics: Vec<Arc<str>>) -> Result<RoomLists, Error> {
        match self.api.ask(DirectoryRequest::Rooms(topics)).await? {
            Answer::Rooms(lists) => Ok(lists),
            other => Err(unexpected(&other)),
        }
    }

    /// Gives a watch its list or its error. Returns `false` if the list lacks its user.
    fn conclude(&self, number: u64, topic: &str, revision: u64, room: &RoomList) -> bool {
        let error = match room {
            RoomList::Users(users) => {
                return self
                    .subscription()
                    .change(number, |table, id| table.list(id, revision, users));
            }
            RoomList::NoRule => no_rule(topic),
            RoomList::TooLarge => {
                let max = RoomList::USERS_MAX;
                let why = format!("the room has more than {max} members; join it without a list");
                Error::new(ErrorCode::TooLarge, why)
            }
        };

        self.fail(number, &error);
        true
    }

    fn fail(&self, number: u64, error: &Error) {
        let error = error.clone().into_body().error;
        self.subscription()
            .change(number, |table, id| table.end(id, error));
    }
}

fn place_after(mark: &str) -> Result<FeedPlace, Error> {
    let (mark, _) = marks::parse("mark", mark)?;
    if mark.0 > REVISION_MAX {
        return Err(Error::bad_request("mark: no cluster has such a revision"));
    }
    Ok(FeedPlace::after(mark))
}

fn error_of(refusal: Refusal) -> Error {
    match refusal {
        Refusal::OldNumber => Error::bad_request("watch: the number has to grow with each request"),
        Refusal::Full => {
            let why = format!("the servers of this app watch {WATCHES_MAX} rooms here");
            Error::new(ErrorCode::RateLimited, why).applied(Applied::No)
        }
    }
}
