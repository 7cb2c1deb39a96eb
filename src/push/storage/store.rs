//! Interface of the engines that number and keep messages. A store routes nothing.

use std::fmt::Debug;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use switchboard_directory::Stream;
use switchboard_wire::http::{MessageStoreCompacted, StoreState};
use switchboard_wire::store_backup::{Export, ExportPage, Import, ImportCounts};
use switchboard_wire::store_link::FirstAppend;
use switchboard_wire::stored::{Append, Link, Page, Read, StoreError, Usage};
use switchboard_wire::survey::{Survey, SurveyQuery};

/// Longest time until a store answers or fails.
pub const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// Longest [`Pause`] that calls wait for: a restart of 10 s, and the check of the file after it.
pub const PAUSE_MAX: Duration = Duration::from_secs(15);

/// Time in which the embedded store serves nobody, and is expected back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pause {
    /// Incarnation of the file that a planned stop has ended, for [`MessageStore::first_append`].
    pub stopped: Option<u64>,
}

/// Store of messages.
///
/// - Each stream has a *head*: the position that its next message follows. Any access creates a
///   missing head, with the store's clock in microseconds as offset and a random tag.
/// - A head outlives the last access to its stream by the age limit, and by at least 7 days.
/// - A store that may have lost acknowledged messages begins a new *era*. The first access to a
///   stream in an era gives its head a larger offset, at least the clock, and a new tag. Readers
///   see a gap there, and retained messages stay readable.
/// - A read shows every append that was acknowledged before it began, and no message beyond the
///   limits that come with the request.
/// - Every call ends within [`STORE_TIMEOUT`], after a wait for the end of a [`Pause`]. Callers of
///   a store that is known to be down fail at once.
pub trait MessageStore: Debug + Send + Sync + 'static {
    /// Appends messages, with one result for each. Those of one stream keep their order. A repeated
    /// key returns the link of its first message, unless the store has lost the key.
    fn append(&self, appends: Vec<Append>) -> BoxFuture<'_, Vec<Result<Link, StoreError>>>;

    /// Reads a part of a stream.
    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, StoreError>>;

    /// Reads a page of all messages, for a backup.
    fn export(&self, _export: Export) -> BoxFuture<'_, Result<ExportPage, StoreError>> {
        Box::pin(ready(Err(no_backups())))
    }

    /// Inserts the messages of one exported page that their streams lack. A head moves only if it
    /// lies before them, and then as in a new era.
    fn import(&self, _imports: Vec<Import>) -> BoxFuture<'_, Result<ImportCounts, StoreError>> {
        Box::pin(ready(Err(no_backups())))
    }

    /// Deletes the messages of a stream, and returns their number. The head stays.
    fn delete(&self, stream: Stream) -> BoxFuture<'_, Result<u64, StoreError>>;

    /// Measures a bounded part of the streams. It is no access to them, and changes nothing.
    fn survey(&self, query: SurveyQuery) -> BoxFuture<'_, Result<Survey, StoreError>>;

    /// Asks for the use of the room, and fails if an append would fail for another reason than
    /// room. `None` if the store works, but does not tell. The call never waits for a paused store.
    fn usage(&self) -> BoxFuture<'_, Result<Option<Usage>, StoreError>>;

    /// Pause that calls wait for now.
    fn pause(&self) -> Option<Pause> {
        None
    }

    /// First message of a stream after the planned stop of the incarnation `stopped`.
    fn first_append(
        &self,
        _stream: Stream,
        _stopped: u64,
    ) -> BoxFuture<'_, Result<FirstAppend, StoreError>> {
        Box::pin(ready(Ok(FirstAppend::Unknown)))
    }

    /// Rewrites the file of the store without deleted and expired messages, however long that
    /// takes. `None` if the store has no file.
    fn compact(&self) -> BoxFuture<'_, Option<Result<MessageStoreCompacted, StoreError>>> {
        Box::pin(ready(None))
    }
}

/// State that an answer to [`MessageStore::usage`] shows.
pub fn state_of(usage: &Result<Option<Usage>, StoreError>) -> StoreState {
    match usage {
        Ok(Some(usage)) if usage.refusal.is_none() && usage.full_apps.is_empty() => {
            StoreState::Ready
        }
        Ok(Some(_)) | Err(StoreError::Full(_)) => StoreState::Full,
        Ok(None) => StoreState::Unknown,
        Err(StoreError::Paused(_)) => StoreState::Paused,
        Err(_) => StoreState::Unavailable,
    }
}

/// Whether a store answers and can use its file. A node that has stopped as planned does not count,
/// although calls wait for it.
pub async fn is_alive(store: &dyn MessageStore) -> bool {
    match store.usage().await {
        Ok(_) | Err(StoreError::Full(_)) => true,
        Err(StoreError::Paused(_)) => store.pause().is_none_or(|pause| pause.stopped.is_none()),
        Err(_) => false,
    }
}

fn no_backups() -> StoreError {
    StoreError::Unavailable(String::from(
        "only the embedded message store has backups of this kind",
    ))
}
