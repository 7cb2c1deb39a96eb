//! Embedded store as a process uses it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_deadline::Deadline;
use switchboard_directory::Stream;
use switchboard_peer::links::Routes;
use switchboard_push::storage::store::MessageStore;
use switchboard_wire::http::MessageStoreCompacted;
use switchboard_wire::inbox::{Confirmation, Confirmed, OverdueInbox, OverduePage};
use switchboard_wire::peer::{FRAME_BYTES_MAX, Hello};
use switchboard_wire::store_backup::{Import, ImportCounts};
use switchboard_wire::store_link::{StoreOperation, StoreOutcome};
use switchboard_wire::stored::{Append, AppendedMessage, Page, Position, Read, StoreError, Usage};
use switchboard_wire::survey::{Survey, SurveyQuery};

use super::caller::{CALL_WITHIN, Caller};
use super::connection::Connections;
use super::engine::{Answer, ENTRY_BYTES, append_bytes, append_weight};
use super::erasure::erase_everywhere;
use super::error::unexpected;
use super::host::Host;
use super::placement::Placement;

/// Maximum weight of the messages of one request, and so of one message.
const REQUEST_BYTES_MAX: usize = FRAME_BYTES_MAX - (4 << 10);

/// Time limit of a question for the usage: that of an election, and less than a report waits.
const USAGE_WITHIN: Duration = Duration::from_millis(1500);

/// Client of the embedded store.
#[derive(Debug)]
pub(crate) struct EmbeddedClient {
    caller: Caller,
}

impl EmbeddedClient {
    pub(crate) fn new(
        placement: Arc<dyn Placement>,
        routes: Routes,
        hello: Hello,
        local: Option<Arc<Host>>,
    ) -> Self {
        let caller = Caller::new(Connections::new(routes, hello, placement), local);
        Self { caller }
    }

    async fn call(&self, operation: StoreOperation) -> Answer {
        self.caller
            .call(operation, Deadline::after(CALL_WITHIN))
            .await
    }

    async fn append_some(
        &self,
        appends: Vec<Append>,
        deadline: Deadline,
    ) -> Vec<Result<AppendedMessage, StoreError>> {
        let count = appends.len();
        if appends
            .iter()
            .any(|append| append_weight(append) > REQUEST_BYTES_MAX)
        {
            let why = format!(
                "the embedded message store takes no message of about {REQUEST_BYTES_MAX} bytes or more"
            );
            return vec![Err(StoreError::Full(why)); count];
        }

        match self
            .caller
            .call(StoreOperation::Append(appends), deadline)
            .await
        {
            Ok(StoreOutcome::Appended(results)) if results.len() == count => results,
            other => vec![Err(unexpected(other)); count],
        }
    }
}

/// Splits messages into requests that fit into a frame and an entry. A larger one stays alone.
fn requests(appends: Vec<Append>) -> Vec<Vec<Append>> {
    let mut requests = Vec::<Vec<Append>>::new();
    let mut weight = 0;
    let mut bytes = 0;
    for append in appends {
        weight += append_weight(&append);
        bytes += append_bytes(&append);
        match requests.last_mut() {
            Some(request) if weight <= REQUEST_BYTES_MAX && bytes <= ENTRY_BYTES => {
                request.push(append)
            }
            _ => {
                weight = append_weight(&append);
                bytes = append_bytes(&append);
                requests.push(vec![append]);
            }
        }
    }
    requests
}

impl MessageStore for EmbeddedClient {
    fn append(
        &self,
        appends: Vec<Append>,
    ) -> BoxFuture<'_, Vec<Result<AppendedMessage, StoreError>>> {
        Box::pin(async move {
            let deadline = Deadline::after(CALL_WITHIN);
            let mut results = Vec::with_capacity(appends.len());
            for request in requests(appends) {
                results.append(&mut self.append_some(request, deadline).await);
            }
            results
        })
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, StoreError>> {
        Box::pin(async move {
            match self.call(StoreOperation::Read(read)).await {
                Ok(StoreOutcome::Read(page)) => page,
                // A read changes no message, whether it arrived or not.
                other => Err(StoreError::Unavailable(unexpected(other).to_string())),
            }
        })
    }

    fn survey(&self, query: SurveyQuery) -> BoxFuture<'_, Result<Survey, StoreError>> {
        Box::pin(async move {
            match self.call(StoreOperation::Survey(query)).await {
                Ok(StoreOutcome::Surveyed(survey)) => Ok(survey),
                other => Err(StoreError::Unavailable(unexpected(other).to_string())),
            }
        })
    }

    fn import(&self, imports: Vec<Import>) -> BoxFuture<'_, Result<ImportCounts, StoreError>> {
        Box::pin(async move {
            if super::import::weight(&imports) > REQUEST_BYTES_MAX {
                return Err(StoreError::Full(String::from(
                    "a block of the backup is larger than any store writes",
                )));
            }

            match self.call(StoreOperation::Import(imports)).await {
                Ok(StoreOutcome::Imported(counts)) => Ok(counts),
                other => Err(unexpected(other)),
            }
        })
    }

    fn delete(
        &self,
        stream: Stream,
        only: Option<Position>,
    ) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let operation = match only {
                Some(position) => StoreOperation::DeleteMessage(stream, position),
                None => StoreOperation::Delete(stream),
            };
            match self.call(operation).await {
                Ok(StoreOutcome::Deleted(count)) => Ok(count),
                other => Err(unexpected(other)),
            }
        })
    }

    fn confirm(
        &self,
        confirmations: Vec<Confirmation>,
    ) -> BoxFuture<'_, Vec<Result<Option<Confirmed>, StoreError>>> {
        Box::pin(async move {
            let count = confirmations.len();
            match self.call(StoreOperation::Confirm(confirmations)).await {
                Ok(StoreOutcome::Confirmed(states)) if states.len() == count => {
                    states.into_iter().map(Ok).collect()
                }
                other => vec![Err(unexpected(other)); count],
            }
        })
    }

    fn overdue(&self, count_max: u32) -> BoxFuture<'_, Result<OverduePage, StoreError>> {
        Box::pin(async move {
            match self.call(StoreOperation::Overdue { count_max }).await {
                Ok(StoreOutcome::Overdue(page)) => Ok(page),
                other => Err(unexpected(other)),
            }
        })
    }

    fn mark_reported(&self, inboxes: Vec<OverdueInbox>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            match self.call(StoreOperation::MarkReported(inboxes)).await {
                Ok(StoreOutcome::Marked) => Ok(()),
                other => Err(unexpected(other)),
            }
        })
    }

    fn usage(&self) -> BoxFuture<'_, Result<Option<Usage>, StoreError>> {
        Box::pin(async move {
            match self
                .caller
                .call(StoreOperation::Usage, Deadline::after(USAGE_WITHIN))
                .await
            {
                Ok(StoreOutcome::Usage(usage)) => Ok(Some(usage)),
                other => Err(unexpected(other)),
            }
        })
    }

    fn compact(&self) -> BoxFuture<'_, Option<Result<MessageStoreCompacted, StoreError>>> {
        Box::pin(async move { Some(erase_everywhere(&self.caller).await) })
    }
}
