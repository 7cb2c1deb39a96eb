//! Engine for Redis and Valkey: a single server, a master behind Sentinels, or a Cluster.
//!
//! - `stream.lua`, `index.lua`, `script`, `keys`: records and operations of a stream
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
use switchboard_wire::stored::{Append, Link, Page, Read, StoreError, Usage};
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
    client: OnceLock<Client>,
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
            client: OnceLock::new(),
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
        let call = Call {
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

    /// Appends one or more messages of one stream.
    async fn append_together(
        &self,
        appends: &[Append],
        deadline: Deadline,
    ) -> Vec<Result<Link, StoreError>> {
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
    ) -> Vec<Result<Link, StoreError>> {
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
    fn append(&self, appends: Vec<Append>) -> BoxFuture<'_, Vec<Result<Link, StoreError>>> {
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

    fn delete(&self, stream: Stream) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let answer = self
                .run(&stream, Operation::Delete, Deadline::after(CALL_TIMEOUT))
                .await?;
            script::number(&answer).ok_or_else(|| self.unreadable())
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
