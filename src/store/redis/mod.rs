//! Engine for Redis and Valkey: a single server, a master behind Sentinels, or a Cluster.
//!
//! - `list.lua`, `index.lua`, `stream.lua`, `script`, `keys`: records and operations of a stream
//! - `inbox.lua`, `timers`: confirmations, and the search for overdue inboxes
//! - `era.lua`, `session.lua`, `witness`, `info`: the detection of lost messages
//! - `client`, `errors`: redirections, retries and outcomes of a call
//! - `sweeper`, `claims`, `walk`, `ledger`, `shares`: the room of apps, and the leader's removals
//! - `usage`: the memory of the masters, and whether they take writes
//! - `address`, `session`, `master`, `cluster`: connections, and the search for the masters

mod address;
mod claims;
mod client;
mod cluster;
mod errors;
mod info;
mod keys;
mod ledger;
mod master;
mod script;
mod session;
mod shares;
mod sweeper;
#[cfg(test)]
mod tests;
mod timers;
mod usage;
mod walk;
mod witness;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use redis::Value;
use switchboard_deadline::Deadline;
use switchboard_directory::{MessageRules, Stream};
use switchboard_push::storage::store::{MessageStore, STORE_TIMEOUT};
use switchboard_wire::inbox::{Confirmation, Confirmed, OverdueInbox, OverduePage};
use switchboard_wire::stored::{Append, AppendedMessage, Page, Position, Read, StoreError, Usage};
use switchboard_wire::survey::{Survey, SurveyQuery};

pub use self::address::RedisAddress;
use self::client::Client;
use self::script::{Call, Operation};
pub use self::sweeper::sweep;

/// Longest time of a call. The rest of [`STORE_TIMEOUT`] is for a late timer.
const CALL_TIMEOUT: Duration = STORE_TIMEOUT.saturating_sub(Duration::from_millis(100));

/// Store in Redis or Valkey. Dropping it closes its connections.
pub struct RedisStore {
    address: RedisAddress,
    /// Current rules of the cluster.
    rules: Box<dyn Fn() -> Arc<MessageRules> + Send + Sync>,
    /// Id of the cluster, once it is known. Each cluster has timers of its own.
    cluster: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    client: OnceLock<Client>,
    timers: timers::Timers,
    refusals: usage::Refusals,
}

impl fmt::Debug for RedisStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisStore({})", self.address)
    }
}

impl RedisStore {
    /// Creates a store that connects at its first call, and stays connected from then on.
    pub fn new(address: RedisAddress) -> Self {
        Self {
            address,
            rules: Box::new(Arc::default),
            cluster: Box::new(|| Some(0)),
            client: OnceLock::new(),
            timers: timers::Timers::default(),
            refusals: usage::Refusals::default(),
        }
    }

    /// The same store with a share for each app in these rules.
    pub(crate) fn with_rules(
        self,
        rules: impl Fn() -> Arc<MessageRules> + Send + Sync + 'static,
    ) -> Self {
        Self {
            rules: Box::new(rules),
            ..self
        }
    }

    /// The same store with the timers of this cluster.
    pub(crate) fn with_cluster(self, id: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Self {
        Self {
            cluster: Box::new(id),
            ..self
        }
    }

    fn cluster(&self) -> Result<u64, StoreError> {
        let why = "this process has not reached its cluster yet";
        (self.cluster)().ok_or_else(|| StoreError::Unavailable(why.to_owned()))
    }

    /// Connects without a call, so that this process is a witness of the server from now on. Then
    /// follows the sizes of the apps, until the task is dropped.
    pub(crate) async fn connect(&self) {
        shares::follow(self.client(), || self.is_shared()).await;
    }

    fn is_shared(&self) -> bool {
        shares::is_shared(&(self.rules)())
    }

    fn client(&self) -> &Client {
        self.client
            .get_or_init(|| Client::start(&self.address.dialer))
    }

    async fn run(
        &self,
        stream: &Stream,
        operation: Operation<'_>,
        deadline: Deadline,
    ) -> Result<Value, StoreError> {
        let client = self.client();
        let timers_of = operation.needs_timers(stream).then(|| self.cluster());
        let call = Call {
            timers_of: timers_of.transpose()?,
            needs_safety: !self.address.accepts_loss && matches!(operation, Operation::Append(_)),
            is_shared: self.is_shared(),
            ..Call::new(stream, operation)
        };
        client.run(&call, deadline).await
    }

    fn unreadable(&self) -> StoreError {
        StoreError::Unknown(errors::about(
            &self.address.to_string(),
            "its answer has an unknown form",
        ))
    }

    /// Runs an operation on an inbox whose limits the caller does not know.
    async fn run_unlimited(
        &self,
        key: &Arc<str>,
        operation: Operation<'_>,
        deadline: Deadline,
    ) -> Result<Value, StoreError> {
        let stream = Stream {
            key: Arc::clone(key),
            retention: walk::UNLIMITED,
        };
        self.run(&stream, operation, deadline).await
    }

    async fn confirm_one(
        &self,
        request: &Confirmation,
        deadline: Deadline,
    ) -> Result<Option<Confirmed>, StoreError> {
        let operation = Operation::Confirm(request.position);
        let answer = self.run(&request.stream, operation, deadline).await?;
        script::confirmed(&answer).ok_or_else(|| self.unreadable())
    }

    async fn overdue_inbox(
        &self,
        key: Arc<str>,
        due_ms: u64,
        deadline: Deadline,
    ) -> Result<OverdueInbox, StoreError> {
        let answer = self
            .run_unlimited(&key, Operation::Overdue, deadline)
            .await?;
        let messages = script::overdue(&answer).ok_or_else(|| self.unreadable())?;
        Ok(OverdueInbox {
            key,
            due_ms,
            messages,
        })
    }

    /// Appends one or more messages of one stream.
    async fn append_together(
        &self,
        appends: &[Append],
        deadline: Deadline,
    ) -> Vec<Result<AppendedMessage, StoreError>> {
        let answer = self
            .run(&appends[0].stream, Operation::Append(appends), deadline)
            .await;

        let links = answer.and_then(|answer| {
            script::links(&answer)
                .filter(|links| links.len() == appends.len())
                .ok_or_else(|| self.unreadable())
        });
        links.unwrap_or_else(|error| vec![Err(error); appends.len()])
    }

    /// Appends messages of any streams, with one call for each stream.
    async fn append_by_stream(
        &self,
        appends: Vec<Append>,
        deadline: Deadline,
    ) -> Vec<Result<AppendedMessage, StoreError>> {
        // The sort is stable, so the messages of a stream keep their order.
        let mut numbered: Vec<_> = appends.into_iter().enumerate().collect();
        numbered.sort_by(|(_, one), (_, other)| one.stream.key.cmp(&other.stream.key));
        let (places, appends): (Vec<_>, Vec<_>) = numbered.into_iter().unzip();

        let streams = appends.chunk_by(|one, other| one.stream.key == other.stream.key);
        let calls: Vec<_> = streams
            .map(|appends| self.append_together(appends, deadline))
            .collect();

        // Every placeholder is overwritten, in the order of the request.
        let mut results = vec![Err(StoreError::KeyReused); places.len()];
        for (place, result) in places
            .into_iter()
            .zip(join_all(calls).await.into_iter().flatten())
        {
            results[place] = result;
        }
        results
    }
}

impl MessageStore for RedisStore {
    fn append(
        &self,
        appends: Vec<Append>,
    ) -> BoxFuture<'_, Vec<Result<AppendedMessage, StoreError>>> {
        let deadline = Deadline::after(CALL_TIMEOUT);
        match appends.len() {
            1 => Box::pin(async move { self.append_together(&appends, deadline).await }),
            _ => Box::pin(self.append_by_stream(appends, deadline)),
        }
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, StoreError>> {
        Box::pin(async move {
            let answer = self
                .run(
                    &read.stream,
                    Operation::Read(&read),
                    Deadline::after(CALL_TIMEOUT),
                )
                .await?;
            script::page(answer).ok_or_else(|| self.unreadable())
        })
    }

    fn survey(&self, query: SurveyQuery) -> BoxFuture<'_, Result<Survey, StoreError>> {
        Box::pin(
            async move { walk::survey(self.client(), &query, Deadline::after(CALL_TIMEOUT)).await },
        )
    }

    fn delete(
        &self,
        stream: Stream,
        only: Option<Position>,
    ) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let operation = only.map_or(Operation::Delete, Operation::DeleteMessage);
            let answer = self
                .run(&stream, operation, Deadline::after(CALL_TIMEOUT))
                .await?;
            script::number(&answer).ok_or_else(|| self.unreadable())
        })
    }

    fn confirm(
        &self,
        confirmations: Vec<Confirmation>,
    ) -> BoxFuture<'_, Vec<Result<Option<Confirmed>, StoreError>>> {
        let deadline = Deadline::after(CALL_TIMEOUT);
        Box::pin(async move {
            let calls = confirmations
                .iter()
                .map(|one| self.confirm_one(one, deadline));
            join_all(calls.collect::<Vec<_>>()).await
        })
    }

    fn overdue(&self, count_max: u32) -> BoxFuture<'_, Result<OverduePage, StoreError>> {
        let deadline = Deadline::after(CALL_TIMEOUT);
        Box::pin(async move {
            let rules = (self.rules)();
            let ended =
                self.timers
                    .ended(self.client(), self.cluster()?, rules, count_max, deadline);
            let timers::EndedTimers { timers, has_more } = ended.await?;

            // An inbox that fails stays overdue, and delays no other.
            let calls = timers
                .into_iter()
                .map(|(key, due_ms)| self.overdue_inbox(key, due_ms, deadline));
            let results = join_all(calls.collect::<Vec<_>>()).await;
            if let Some(Err(error)) = results.first()
                && results.iter().all(Result::is_err)
            {
                return Err(error.clone());
            }
            let inboxes = results.into_iter().flatten().collect();
            Ok(OverduePage { inboxes, has_more })
        })
    }

    fn mark_reported(&self, inboxes: Vec<OverdueInbox>) -> BoxFuture<'_, Result<(), StoreError>> {
        let deadline = Deadline::after(CALL_TIMEOUT);
        Box::pin(async move {
            let calls = inboxes.iter().map(|inbox| {
                let offset = inbox
                    .messages
                    .map_or(0, |messages| messages.position.offset);
                self.run_unlimited(&inbox.key, Operation::MarkReported(offset), deadline)
            });
            let results = join_all(calls.collect::<Vec<_>>()).await;
            results.into_iter().try_for_each(|result| result.map(drop))
        })
    }

    fn usage(&self) -> BoxFuture<'_, Result<Option<Usage>, StoreError>> {
        let deadline = Deadline::after(CALL_TIMEOUT);
        Box::pin(async move {
            let client = self.client();
            if !self.address.accepts_loss {
                for master in client.masters(deadline).await? {
                    master
                        .session(deadline)
                        .await?
                        .check_safety(&master.shown)?;
                }
            }
            usage::of(client, &self.refusals, &(self.rules)(), deadline).await
        })
    }
}
