//! Interface of the engines that number and keep messages. A store routes nothing.

use std::fmt::Debug;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use switchboard_directory::Stream;
use switchboard_wire::http::{MessageStoreCompacted, StoreState};
use switchboard_wire::store_backup::{Import, ImportCounts};

use switchboard_wire::inbox::{Confirmation, Confirmed, OverdueInbox, OverduePage};
use switchboard_wire::stored::{Append, AppendedMessage, Page, Position, Read, StoreError, Usage};
use switchboard_wire::survey::{Survey, SurveyQuery};

/// Longest time until a store answers or fails.
pub const STORE_TIMEOUT: Duration = Duration::from_secs(3);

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
/// - An inbox has a *confirmed* position, which only grows and never passes the head. It begins at
///   the head that precedes the first append.
/// - An append with a delay starts the *timer* of its inbox, in the same atomic step. The timer
///   runs until the message is confirmed, deleted or marked as reported, whatever drops it before.
/// - Every call ends within [`STORE_TIMEOUT`]. Callers of a store that is known to be down wait for
///   one attempt at most.
pub trait MessageStore: Debug + Send + Sync + 'static {
    /// Appends messages, with one result for each. Those of one stream keep their order. A repeated
    /// key returns the link of its first message, unless the store has lost the key.
    fn append(
        &self,
        appends: Vec<Append>,
    ) -> BoxFuture<'_, Vec<Result<AppendedMessage, StoreError>>>;

    /// Reads a part of a stream.
    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, StoreError>>;

    /// Inserts the messages of a backup that their streams lack. A head moves only if it
    /// lies before them, and then as in a new era.
    fn import(&self, _imports: Vec<Import>) -> BoxFuture<'_, Result<ImportCounts, StoreError>> {
        Box::pin(ready(Err(no_backups())))
    }

    /// Deletes the messages of a stream, and returns their number. The head stays, and is
    /// confirmed. With a position, deletes only the body of that message.
    fn delete(
        &self,
        stream: Stream,
        only: Option<Position>,
    ) -> BoxFuture<'_, Result<u64, StoreError>>;

    /// Confirms messages, with one result for each inbox: its state afterwards, or `None` if the
    /// position is not of that inbox.
    fn confirm(
        &self,
        confirmations: Vec<Confirmation>,
    ) -> BoxFuture<'_, Vec<Result<Option<Confirmed>, StoreError>>>;

    /// Finds about `count_max` inboxes whose timers have run out.
    fn overdue(&self, count_max: u32) -> BoxFuture<'_, Result<OverduePage, StoreError>>;

    /// Lets the timers of overdue inboxes go on to their later messages.
    fn mark_reported(&self, inboxes: Vec<OverdueInbox>) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Measures a bounded part of the streams. It is no access to them, and changes nothing.
    fn survey(&self, query: SurveyQuery) -> BoxFuture<'_, Result<Survey, StoreError>>;

    /// Asks for the use of the room, and fails if an append would fail for another reason than
    /// room. `None` if the store works, but does not tell.
    fn usage(&self) -> BoxFuture<'_, Result<Option<Usage>, StoreError>>;

    /// Erases deleted and expired messages from all files of the store, however long that takes.
    /// `None` if the store has no files.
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

        Err(_) => StoreState::Unavailable,
    }
}

fn no_backups() -> StoreError {
    StoreError::Unavailable(String::from(
        "only the embedded message store has backups of this kind",
    ))
}
