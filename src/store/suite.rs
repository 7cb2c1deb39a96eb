//! Tests of the contract of [`MessageStore`], which every engine runs with its [`Fixture`].

pub(crate) mod failures;
pub(crate) mod inboxes;
pub(crate) mod model;
pub(crate) mod streams;

use bytes::Bytes;
use switchboard_directory::{Retention, Stream};
use switchboard_push::storage::store::MessageStore;
use switchboard_test_kit::poll;
use switchboard_test_support::patience;
use switchboard_wire::stored::{Append, AppendKey, Link, Page, Read, ReadFrom, StoreError};

/// Running engine with one client, which outlives all failures of the engine.
pub(crate) trait Fixture: Sized {
    /// Whether the engine can't tell a restart from a rollback.
    const RESTART_BEGINS_ERA: bool;

    /// Starts an empty engine; `None` if the test is skipped.
    async fn start() -> Option<Self>;

    fn store(&self) -> &dyn MessageStore;

    /// Stops the engine, which keeps all its data.
    async fn stop(&mut self);

    /// Starts the engine again at the same address.
    async fn resume(&mut self);

    /// Saves a copy of the data, and goes on.
    async fn save_copy(&mut self);

    /// Goes on with that copy.
    async fn roll_back(&mut self);

    /// Goes on without any data.
    async fn flush(&mut self);

    /// Leaves room for at most 4 MiB more.
    async fn limit_size(&mut self);
}

/// Defines one test for each case of the suite.
macro_rules! run_suite {
    ($fixture:ty) => {
        $crate::suite::run_suite! { $fixture:
            streams::messages_form_a_chain_from_the_first_head,
            streams::concurrent_senders_share_one_order,
            streams::the_oldest_messages_give_way_to_count_and_bytes,
            streams::messages_expire_and_the_head_stays,
            streams::a_read_obeys_lowered_limits,
            streams::a_key_stores_its_message_once,
            streams::a_delete_leaves_the_head,
            streams::odd_names_are_separate_streams,
            streams::large_messages_come_back_whole,
            streams::a_deleted_message_keeps_its_link,
            streams::pages_go_backwards_within_their_limits,
            inboxes::the_confirmed_position_only_grows_and_belongs_to_its_inbox,
            inboxes::only_unconfirmed_messages_are_overdue_until_they_are_marked,
            inboxes::an_eviction_confirms_nothing_and_a_delete_does,
            inboxes::timers_survive_a_restart_and_come_in_pages,
            model::random_operations_agree_with_a_model,
            failures::a_restart_keeps_messages_and_keys,
            failures::a_rollback_shows_as_a_gap_in_every_stream,
            failures::reads_cross_the_hole_of_an_era,
            failures::a_flush_shows_as_a_gap,
            failures::a_full_store_still_reads_and_deletes,
            failures::a_stopped_store_fails_and_stores_nothing
        }
    };
    ($fixture:ty: $($module:ident::$case:ident),+) => {$(
        #[tokio::test]
        async fn $case() {
            if let Some(mut fixture) = <$fixture as $crate::suite::Fixture>::start().await {
                $crate::suite::wait_until_up($crate::suite::Fixture::store(&fixture)).await;
                $crate::suite::$module::$case(&mut fixture).await;
            }
        }
    )+};
}
pub(crate) use run_suite;

/// Limits that no test reaches.
pub(crate) const WIDE: Retention = Retention {
    count: 10_000,
    age_s: 3600,
    bytes: 64 << 20,
};

pub(crate) fn stream(key: &str) -> Stream {
    Stream {
        key: key.into(),
        retention: WIDE,
    }
}

pub(crate) fn message(stream: &Stream, body: impl AsRef<[u8]>) -> Append {
    Append {
        stream: stream.clone(),
        body: Bytes::copy_from_slice(body.as_ref()),
        key: None,
        account: 0,
        unconfirmed_after_s: None,
    }
}

pub(crate) fn keyed(stream: &Stream, body: &str, id: &str, digest: u64) -> Append {
    Append {
        key: Some(AppendKey {
            id: id.into(),
            digest,
            memory_s: 600,
        }),
        ..message(stream, body)
    }
}

pub(crate) fn request(stream: &Stream, from: ReadFrom) -> Read {
    Read {
        stream: stream.clone(),
        from,
        count_max: 1000,
        bytes_max: 1 << 20,
    }
}

pub(crate) fn bodies(page: &Page) -> Vec<&str> {
    page.entries
        .iter()
        .map(|entry| std::str::from_utf8(&entry.body).unwrap())
        .collect()
}

pub(crate) async fn try_append(
    store: &dyn MessageStore,
    append: Append,
) -> Result<Link, StoreError> {
    let [result] = try_append_all(store, vec![append])
        .await
        .try_into()
        .unwrap();
    result
}

pub(crate) async fn try_append_all(
    store: &dyn MessageStore,
    appends: Vec<Append>,
) -> Vec<Result<Link, StoreError>> {
    let results = store.append(appends).await.into_iter();
    results.map(|result| Ok(result?.link)).collect()
}

/// Appends one message for each word, in one call.
pub(crate) async fn append(store: &dyn MessageStore, stream: &Stream, words: &str) -> Vec<Link> {
    let appends = words.split(' ').map(|word| message(stream, word)).collect();
    try_append_all(store, appends)
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect()
}

pub(crate) async fn read(store: &dyn MessageStore, stream: &Stream, from: ReadFrom) -> Page {
    store.read(request(stream, from)).await.unwrap()
}

pub(crate) async fn read_all(store: &dyn MessageStore, stream: &Stream) -> Page {
    read(store, stream, ReadFrom::After(0)).await
}

pub(crate) async fn wait_until(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let happened = poll(patience(), async || is_true().await.then_some(())).await;
    assert!(happened.is_some(), "waited in vain until {what}");
}

/// Waits until streams can be read, on all shards that an engine may have.
pub(crate) async fn wait_until_up(store: &dyn MessageStore) {
    for probe in 0..12 {
        let read = request(&stream(&format!("probe-{probe}")), ReadFrom::Last(1));
        wait_until("the store answers", async || {
            store.read(read.clone()).await.is_ok()
        })
        .await;
    }
}
