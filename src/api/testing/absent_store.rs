//! Message store that refuses every call.

use futures_util::future::{BoxFuture, ready};
use switchboard_directory::Stream;
use switchboard_push::storage::store::MessageStore;
use switchboard_wire::inbox::{Confirmation, Confirmed, OverdueInbox, OverduePage};
use switchboard_wire::stored::{Append, AppendedMessage, Page, Position, Read, StoreError, Usage};
use switchboard_wire::survey::{Survey, SurveyQuery};

#[derive(Debug)]
pub(super) struct AbsentStore;

fn absent() -> StoreError {
    StoreError::Unavailable(String::from("this process has no message store"))
}

impl MessageStore for AbsentStore {
    fn append(
        &self,
        appends: Vec<Append>,
    ) -> BoxFuture<'_, Vec<Result<AppendedMessage, StoreError>>> {
        Box::pin(ready(vec![Err(absent()); appends.len()]))
    }

    fn read(&self, _: Read) -> BoxFuture<'_, Result<Page, StoreError>> {
        Box::pin(ready(Err(absent())))
    }

    fn survey(&self, _: SurveyQuery) -> BoxFuture<'_, Result<Survey, StoreError>> {
        Box::pin(ready(Err(absent())))
    }

    fn delete(&self, _: Stream, _: Option<Position>) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(ready(Err(absent())))
    }

    fn confirm(
        &self,
        all: Vec<Confirmation>,
    ) -> BoxFuture<'_, Vec<Result<Option<Confirmed>, StoreError>>> {
        Box::pin(ready(vec![Err(absent()); all.len()]))
    }

    fn overdue(&self, _: u32) -> BoxFuture<'_, Result<OverduePage, StoreError>> {
        Box::pin(ready(Err(absent())))
    }

    fn mark_reported(&self, _: Vec<OverdueInbox>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(ready(Err(absent())))
    }

    fn usage(&self) -> BoxFuture<'_, Result<Option<Usage>, StoreError>> {
        Box::pin(ready(Err(absent())))
    }
}
