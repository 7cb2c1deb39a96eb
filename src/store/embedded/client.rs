//! Embedded store as a process uses it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_deadline::Deadline;
use switchboard_directory::Stream;
use switchboard_peer::links::Routes;
use switchboard_push::storage::store::{MessageStore, Pause};
use switchboard_runtime::random;
use switchboard_wire::http::MessageStoreCompacted;
use switchboard_wire::peer::{FRAME_BYTES_MAX, Hello};
use switchboard_wire::store_backup::{Export, ExportPage, Import, ImportCounts};
use switchboard_wire::store_copy::{CopyRequest, CopyState, PlannedStop};
use switchboard_wire::store_link::{FirstAppend, StoreOperation, StoreOutcome};
use switchboard_wire::stored::{Append, Link, Page, Read, StoreError, Usage};
use switchboard_wire::survey::{Survey, SurveyQuery};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::caller::{CALL_WITHIN, Caller};
use super::engine::append_weight;
use super::host::Host;
use super::placement::Placement;

/// Maximum weight of the messages of one request, and so of one message.
const REQUEST_BYTES_MAX: usize = FRAME_BYTES_MAX - (4 << 10);

/// Interval between two looks at a running compaction.
const COMPACTION_EVERY: Duration = Duration::from_millis(100);

/// Client of the embedded store.
#[derive(Debug)]
pub(crate) struct EmbeddedClient {
    caller: Arc<Caller>,
    _checks: JoinSet<()>,
}

impl EmbeddedClient {
    pub(crate) fn new(
        placement: Arc<dyn Placement>,
        routes: Routes,
        hello: Hello,
        local: Option<Arc<Host>>,
    ) -> Self {
        let caller = Arc::new(Caller::new(placement, routes, hello, local));
        let mut checks = JoinSet::new();
        checks.spawn(Arc::clone(&caller).keep_checking());

        Self {
            caller,
            _checks: checks,
        }
    }

    /// Sends a request about a copy, without a wait for the end of a pause.
    pub(crate) async fn copy(&self, request: CopyRequest) -> Result<CopyState, StoreError> {
        match self
            .caller
            .attempt(StoreOperation::Copy(request), Deadline::after(CALL_WITHIN))
            .await
        {
            Ok(StoreOutcome::Copy(state)) => Ok(state),
            other => Err(failure(other)),
        }
    }

    /// Stop of the store's node that calls wait for.
    pub(crate) fn planned_stop(&self) -> Option<PlannedStop> {
        self.caller.planned_stop()
    }

    async fn call(&self, operation: StoreOperation) -> Result<StoreOutcome, StoreError> {
        self.caller
            .call(operation, &mut Deadline::after(CALL_WITHIN))
            .await
    }

    async fn append_some(
        &self,
        appends: Vec<Append>,
        deadline: &mut Deadline,
    ) -> Vec<Result<Link, StoreError>> {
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
            other => vec![Err(failure(other)); count],
        }
    }

    /// Waits for a compaction that begins after this call, and so after any copy that runs now.
    async fn compact_file(&self) -> Result<MessageStoreCompacted, StoreError> {
        let id = random::number();
        loop {
            match self
                .call(StoreOperation::Copy(CopyRequest::Begin { id, to: None }))
                .await?
            {
                StoreOutcome::Copy(CopyState::Compacted {
                    bytes_before,
                    bytes_after,
                    ..
                }) => {
                    return Ok(MessageStoreCompacted {
                        file_bytes_before: bytes_before,
                        file_bytes: bytes_after,
                    });
                }
                StoreOutcome::Copy(CopyState::Failed { why, .. }) => {
                    return Err(StoreError::Unavailable(format!(
                        "the message store was not compacted: {why}"
                    )));
                }
                _ => sleep(COMPACTION_EVERY).await,
            }
        }
    }
}

/// Error for any result but the expected outcome.
fn failure(result: Result<StoreOutcome, StoreError>) -> StoreError {
    result.err().unwrap_or_else(|| {
        StoreError::Unknown(String::from("the message store answered another request"))
    })
}

/// Splits messages into requests that fit into a frame. One that is too large stays alone.
fn requests(appends: Vec<Append>) -> Vec<Vec<Append>> {
    if appends.iter().map(append_weight).sum::<usize>() <= REQUEST_BYTES_MAX {
        return vec![appends];
    }

    let mut requests = Vec::<Vec<Append>>::new();
    let mut bytes = 0;
    for append in appends {
        bytes += append_weight(&append);
        match requests.last_mut() {
            Some(request) if bytes <= REQUEST_BYTES_MAX => request.push(append),
            _ => {
                bytes = append_weight(&append);
                requests.push(vec![append]);
            }
        }
    }
    requests
}

impl MessageStore for EmbeddedClient {
    fn append(&self, appends: Vec<Append>) -> BoxFuture<'_, Vec<Result<Link, StoreError>>> {
        Box::pin(async move {
            let mut deadline = Deadline::after(CALL_WITHIN);
            let mut results = Vec::with_capacity(appends.len());
            for request in requests(appends) {
                results.append(&mut self.append_some(request, &mut deadline).await);
            }
            results
        })
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, StoreError>> {
        Box::pin(async move {
            match self.call(StoreOperation::Read(read)).await {
                Ok(StoreOutcome::Read(page)) => page,
                // A read changes no message, whether it arrived or not.
                other => Err(StoreError::Unavailable(failure(other).to_string())),
            }
        })
    }

    fn survey(&self, query: SurveyQuery) -> BoxFuture<'_, Result<Survey, StoreError>> {
        Box::pin(async move {
            match self.call(StoreOperation::Survey(query)).await {
                Ok(StoreOutcome::Surveyed(survey)) => Ok(survey),
                other => Err(StoreError::Unavailable(failure(other).to_string())),
            }
        })
    }

    fn export(&self, export: Export) -> BoxFuture<'_, Result<ExportPage, StoreError>> {
        Box::pin(async move {
            match self.call(StoreOperation::Export(export)).await {
                Ok(StoreOutcome::Exported(page)) => Ok(page),
                other => Err(failure(other)),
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
                other => Err(failure(other)),
            }
        })
    }

    fn delete(&self, stream: Stream) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            match self.call(StoreOperation::Delete(stream)).await {
                Ok(StoreOutcome::Deleted(count)) => Ok(count),
                other => Err(failure(other)),
            }
        })
    }

    fn usage(&self) -> BoxFuture<'_, Result<Option<Usage>, StoreError>> {
        Box::pin(async move {
            match self
                .caller
                .attempt(StoreOperation::Usage, Deadline::after(CALL_WITHIN))
                .await
            {
                Ok(StoreOutcome::Usage(usage)) => Ok(Some(usage)),
                Ok(StoreOutcome::Checked) => Ok(None),
                Err(StoreError::Paused(why)) if self.caller.is_overdue() => {
                    Err(StoreError::Unavailable(why))
                }
                other => Err(failure(other)),
            }
        })
    }

    fn pause(&self) -> Option<Pause> {
        self.caller.pause()
    }

    fn first_append(
        &self,
        stream: Stream,
        stopped: u64,
    ) -> BoxFuture<'_, Result<FirstAppend, StoreError>> {
        Box::pin(async move {
            let operation = StoreOperation::FirstAppend {
                key: stream.key,
                after: stopped,
            };
            match self.call(operation).await {
                Ok(StoreOutcome::FirstAppend(first)) => Ok(first),
                other => Err(failure(other)),
            }
        })
    }

    fn compact(&self) -> BoxFuture<'_, Option<Result<MessageStoreCompacted, StoreError>>> {
        Box::pin(async move { Some(self.compact_file().await) })
    }
}
