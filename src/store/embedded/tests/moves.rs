//! Moves, compactions and planned stops, with the test as the leader.

use std::cell::Cell;

use switchboard_directory::{Retention, Stream};
use switchboard_runtime::random;
use switchboard_wire::store_copy::{CopyRequest, CopyState};
use switchboard_wire::store_link::FirstAppend;
use switchboard_wire::stored::Link;

use super::*;
use crate::suite::{WIDE, keyed, read};

async fn two_nodes() -> (StoreNode, StoreNode) {
    let first = StoreNode::running().await;
    let second = StoreNode::join(Arc::clone(&first.members)).await;
    (first, second)
}

/// Asks for a copy until it has ended.
async fn copy_to(client: &EmbeddedClient, to: u64) -> CopyState {
    let id = random::number();
    let mut last = CopyState::Idle;
    wait_until("the copy ends", async || {
        last = client
            .copy(CopyRequest::Begin { id, to: Some(to) })
            .await
            .unwrap_or_default();
        !matches!(last, CopyState::Running { .. } | CopyState::Idle)
    })
    .await;
    last
}

fn record_move(to: &StoreNode) {
    to.members.place.store(to.id - 1, Ordering::SeqCst);
}

fn files(node: &StoreNode) -> Vec<String> {
    let names = fs::read_dir(node.dir.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.starts_with("receipt-")).collect()
}

/// Appends one message after the other while `work` runs, and asserts that none fails.
async fn under_load(
    store: &dyn MessageStore,
    stream: &Stream,
    work: impl Future<Output = ()>,
) -> Vec<Link> {
    let is_done = Cell::new(false);
    let mut links = Vec::<Link>::new();
    let load = async {
        let mut is_last = false;
        while !is_last {
            is_last = is_done.get();
            links.push(try_append(store, message(stream, "m")).await.unwrap());
        }
    };
    tokio::join!(work.map(|()| is_done.set(true)), load);
    assert!(
        links
            .windows(2)
            .all(|pair| pair[1].previous() == pair[0].position),
        "{links:?}"
    );
    links
}

/// Fills a stream with more than one piece.
async fn fill(store: &dyn MessageStore, stream: &Stream, word: &str) {
    append(
        store,
        stream,
        &[&*word.repeat(100_000 / word.len()); 30].join(" "),
    )
    .await;
}

#[tokio::test]
async fn a_store_moves_there_and_back_under_load_with_messages_positions_and_keys() {
    let (first, second) = two_nodes().await;
    let large = stream("large");
    let store = first.store();
    let busy = Stream {
        retention: Retention { count: 3, ..WIDE },
        ..stream("busy")
    };
    // The scan passes the busy stream first, and its messages come and go behind the scan.
    let link = try_append(store, keyed(&busy, "once", "k", 1)).await;
    fill(store, &large, "a").await;
    let before = read(store, &large, ReadFrom::Last(5)).await;
    let moves = async {
        for (from, to) in [(&first, &second), (&second, &first), (&first, &second)] {
            assert_eq!(
                copy_to(&first.client, to.id).await,
                CopyState::HandedOver {
                    to: to.id,
                    generation: 0
                }
            );
            record_move(to);
            wait_until("the former file is gone", async || files(from).is_empty()).await;
        }
    };
    let links = under_load(store, &busy, moves).await;
    assert_eq!(read(store, &large, ReadFrom::Last(5)).await, before);
    let kept: Vec<Link> = read_all(store, &busy)
        .await
        .entries
        .iter()
        .map(|entry| entry.link)
        .collect();
    assert_eq!(kept, links[links.len() - 3..]);
    assert_eq!(try_append(store, keyed(&busy, "once", "k", 1)).await, link);
    assert_eq!(files(&second), [NAME]);
}

#[tokio::test]
async fn a_handover_outlasts_crashes_of_both_nodes_and_neither_serves_before_the_leader_records_it()
{
    let (mut first, mut second) = two_nodes().await;
    let room = stream("room");
    let head = append(first.store(), &room, "a").await[0].position;
    let handed_over = copy_to(&first.client, 2).await;
    first.restart(|_| {}).await;
    second.restart(|_| {}).await;
    wait_until("the node reports", async || {
        first.client.copy(CopyRequest::Report).await.as_ref() == Ok(&handed_over)
    })
    .await;
    for node in [&first, &second] {
        let refused = node.host().submit(None, StoreOperation::Check).await.await;
        assert!(matches!(refused, Err(StoreError::Paused(_))), "{refused:?}");
    }
    record_move(&second);
    wait_until_up(first.store()).await;
    assert_eq!(append(first.store(), &room, "b").await[0].previous(), head);
}

#[tokio::test]
async fn a_store_stays_if_the_other_node_has_no_room_is_down_or_leaves() {
    let (first, mut second) = two_nodes().await;
    let room = stream("room");
    fill(first.store(), &room, "a").await;
    let fails = async |cause: &str| {
        let state = copy_to(&first.client, 2).await;
        assert!(
            matches!(&state, CopyState::Failed { why, is_of_target: true, .. } if why.contains(cause)),
            "{state:?}"
        );
    };
    let attempts = async {
        second.free.store(2 * RESERVE, Ordering::Relaxed);
        fails("bytes free").await;
        second.free.store(u64::MAX, Ordering::Relaxed);
        second.stop().await;
        fails("node 2 can't take").await;
        second.resume().await;
        assert_eq!(
            copy_to(&first.client, 2).await,
            CopyState::HandedOver {
                to: 2,
                generation: 0
            }
        );
        first
            .client
            .copy(CopyRequest::TakeBack { from: 2 })
            .await
            .unwrap();
        wait_until("the useless copy is gone", async || {
            files(&second).is_empty()
        })
        .await;
    };
    under_load(first.store(), &room, attempts).await;
    assert_eq!(files(&first), [NAME]);
}

#[tokio::test]
async fn a_compaction_under_load_erases_deleted_texts_and_shows_no_gap_after_a_restart() {
    let mut node = StoreNode::running().await;
    let secret = stream("secret");
    let room = stream("room");
    fill(node.store(), &secret, "confidential").await;
    append(node.store(), &room, "kept").await;
    node.store().delete(secret).await.unwrap();
    let has_text = |node: &StoreNode| {
        fs::read(node.file())
            .unwrap()
            .windows(12)
            .any(|text| text == b"confidential")
    };
    assert!(has_text(&node));
    let compact = async {
        let (one, other) = tokio::join!(node.store().compact(), node.store().compact());
        let lengths = [one, other].map(|compacted| compacted.unwrap().unwrap());
        assert!(
            lengths
                .iter()
                .any(|it| it.file_bytes < it.file_bytes_before / 2),
            "{lengths:?}"
        );
    };
    let head = under_load(node.store(), &room, compact)
        .await
        .pop()
        .unwrap()
        .position;
    assert!(!has_text(&node) && files(&node) == [NAME]);
    node.restart(|_| {}).await;
    wait_until_up(node.store()).await;
    let page = read_all(node.store(), &room).await;
    assert_eq!((page.head, bodies(&page)[0]), (head, "kept"));
}

#[tokio::test]
async fn planned_stops_fail_no_call_and_store_nothing_twice() {
    let mut node = StoreNode::running().await;
    let room = stream("room");
    let callers = [0, 1, 2].map(|_| client(&node.members, None));
    for caller in &callers {
        wait_until_up(caller).await;
    }
    let restarts = async {
        for _ in 0..10 {
            node.host().stop().await;
            node.restart(|_| {}).await;
            for caller in &callers {
                append(caller, &room, "r").await;
            }
        }
    };
    let inner = stream("inner");
    let outer = stream("outer");
    under_load(
        &callers[0],
        &outer,
        under_load(&callers[1], &inner, restarts).map(drop),
    )
    .await;
    assert_eq!(read_all(&callers[2], &room).await.entries.len(), 30);
}

#[tokio::test]
async fn an_idle_caller_that_has_a_notice_sends_no_message_to_the_node_that_ends() {
    let mut node = StoreNode::running().await;
    let room = stream("room");
    let caller = client(&node.members, None);
    wait_until_up(&caller).await;
    node.host().stop().await;
    // The node still accepts streams, and answers nothing.
    node.state.send_replace(NodeState::Frozen);
    let mut appending = Box::pin(try_append(&caller, message(&room, "a")));
    assert!((&mut appending).now_or_never().is_none() && caller.pause().is_some());
    node.restart(|_| {}).await;
    appending.await.unwrap();
}

#[tokio::test]
async fn the_store_tells_where_a_stream_stood_at_the_latest_stop() {
    let mut node = StoreNode::running().await;
    let room = stream("room");
    let head = append(node.store(), &room, "a").await[0].position;
    node.host().stop().await;
    wait_until("the client knows", async || {
        node.store()
            .pause()
            .is_some_and(|pause| pause.stopped.is_some())
    })
    .await;
    let stopped = node.store().pause().unwrap().stopped.unwrap();
    node.restart(|_| {}).await;
    assert_eq!(
        node.store().first_append(room.clone(), stopped).await,
        Ok(FirstAppend::None)
    );
    append(node.store(), &room, "b c").await;
    assert_eq!(
        node.store().first_append(room.clone(), stopped).await,
        Ok(FirstAppend::After(head))
    );
    node.host().stop().await;
    node.restart(|_| {}).await;
    assert_eq!(
        node.store().first_append(room, stopped).await,
        Ok(FirstAppend::Unknown)
    );
}
