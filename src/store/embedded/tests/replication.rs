//! Stores of several nodes on one log.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::{StreamExt, TryStreamExt};
use switchboard_directory::{Retention, Stream};
use switchboard_wire::stored::StoreError;

use super::memory_log::{Fate, RESERVE};
use super::{Members, StoreNode, golden_file};
use crate::embedded::error::FileError;
use crate::embedded::file::NAME;
use crate::embedded::verify_copy;
use crate::suite::{
    Fixture, WIDE, append, bodies, keyed, message, read_all, stream, try_append, wait_until,
};

async fn two_nodes() -> (StoreNode, StoreNode) {
    let members = Arc::<Members>::default();
    (
        StoreNode::join(Arc::clone(&members)).await,
        StoreNode::join(members).await,
    )
}

/// All records of a node.
async fn copy_of(node: &StoreNode) -> Vec<u8> {
    let copy = node.host().engine.export().await.unwrap().unwrap();
    let length = copy.bytes();
    let bytes = copy.parts().try_collect::<Vec<_>>().await.unwrap().concat();
    assert_eq!(bytes.len() as u64, length);
    bytes
}

#[tokio::test]
async fn files_stay_equal_whatever_becomes_of_entries_leaders_and_processes() {
    let (mut one, two) = two_nodes().await;
    let mut random = fastrand::Rng::with_seed(1);
    let short = |name: u8| Stream {
        retention: Retention { count: 3, ..WIDE },
        ..stream(&format!("a:{name}"))
    };

    for number in 0..300 {
        {
            let mut log = one.members.log.lock();
            log.next_fates = Vec::from_iter(
                random
                    .choice([vec![], vec![Fate::Dropped], vec![Fate::CountsUnseen]])
                    .unwrap(),
            );
            log.leader = random.u64(0..20) / 19;
        }
        let room = short(random.u8(..5));
        let before = read_all(two.store(), &room).await.head;
        let text = number.to_string();
        let sent = if random.bool() {
            message(&room, &text)
        } else {
            keyed(&room, &text, &text, 1)
        };
        assert_eq!(
            try_append(one.store(), sent).await.unwrap().previous(),
            before
        );

        match random.u8(..40) {
            0 => drop(two.store().delete(room, None).await.unwrap()),
            1 => one.restart(|_| {}).await,
            _ => {}
        }
    }

    assert!(copy_of(&one).await == copy_of(&two).await);
    assert_eq!(one.store().usage().await, two.store().usage().await);
}

#[tokio::test]
async fn a_lost_file_returns_from_the_log_and_without_the_log_ends_its_node() {
    let (one, mut two) = two_nodes().await;
    append(one.store(), &stream("room"), "a b").await;

    two.restart(|node| fs::write(node.file(), "damaged").unwrap())
        .await;
    assert!(copy_of(&one).await == copy_of(&two).await);

    two.flush().await;
    assert!(two.host().engine.sync().await.is_err());
    assert!(matches!(
        two.hosting.join_next().await,
        Some(Ok(FileError::Behind))
    ));
}

#[tokio::test]
async fn a_copy_replaces_only_an_older_file_and_every_change_of_it_is_refused() {
    let (one, mut two) = two_nodes().await;
    let room = stream("room");
    two.stop().await;
    append(one.store(), &room, "a").await;
    let old = one.host().engine.export().await.unwrap().unwrap();
    let small = copy_of(&one).await;
    append(
        one.store(),
        &room,
        &["b".repeat(400_000).as_str(); 4].join(" "),
    )
    .await;

    // The second node has none of the entries.
    two.start_host();
    let engine = two.host().engine.clone();
    let new = async || one.host().engine.export().await.unwrap().unwrap().parts();
    assert!(engine.import(new().await.take(2).boxed()).await.is_err());
    two.free.store(RESERVE * 2, Ordering::Relaxed);
    assert!(
        engine
            .import(new().await)
            .await
            .unwrap_err()
            .to_string()
            .contains("free some space")
    );
    two.free.store(u64::MAX, Ordering::Relaxed);
    engine.import(new().await).await.unwrap();
    engine.import(old.parts()).await.unwrap();

    one.members.log.lock().purge();
    one.members.log.lock().attach(2, &engine);
    append(one.store(), &room, "c").await;
    assert!(copy_of(&one).await == copy_of(&two).await);
    assert_eq!(fs::read_dir(two.dir.path()).unwrap().count(), 1);

    assert_eq!(verify_copy(&mut &small[..]).unwrap(), 1);
    for at in 0..small.len() {
        let mut changed = small.clone();
        changed[at] ^= 2;
        assert!(
            verify_copy(&mut &changed[..]).is_err() && verify_copy(&mut &small[..at]).is_err(),
            "{at}"
        );
    }
}

#[tokio::test]
async fn the_disk_of_a_follower_limits_the_store() {
    let (one, two) = two_nodes().await;
    let room = stream("room");
    let send = async || try_append(one.store(), message(&room, "a")).await;

    two.free.store(RESERVE, Ordering::Relaxed);
    wait_until("the store is full", async || {
        matches!(send().await, Err(StoreError::Full(_)))
    })
    .await;
    two.free.store(u64::MAX, Ordering::Relaxed);
    wait_until("the store has room", async || send().await.is_ok()).await;
}

#[tokio::test]
async fn a_file_of_format_1_reaches_all_nodes_under_each_of_its_names() {
    for name in [NAME, "store.arrived", "store.left-1-0-1"] {
        let members = Arc::<Members>::default();
        let one = StoreNode::beside(Arc::clone(&members)).await;
        let two = StoreNode::beside(members).await;
        fs::write(two.dir.path().join(name), golden_file(1)).unwrap();
        fs::write(two.dir.path().join("receipt-1-1-1-0"), "").unwrap();

        one.members.log.lock().next_fates = vec![Fate::Dropped];
        assert!(one.host().replicate(2).await.is_err());
        one.host().replicate(2).await.unwrap();

        let copy = copy_of(&two).await;
        assert!(copy == copy_of(&one).await);
        assert_eq!(verify_copy(&mut &copy[..]).unwrap(), 2, "{name}");
        assert_eq!(fs::read_dir(two.dir.path()).unwrap().count(), 1);
    }
}

#[tokio::test]
async fn a_compaction_beside_pushes_leaves_no_deleted_text_in_any_file() {
    let (one, two) = two_nodes().await;
    let room = stream("room");
    append(one.store(), &stream("other"), &["precious"; 50].join(" ")).await;
    append(one.store(), &room, &"k".repeat(2 << 20)).await;
    one.store().delete(stream("other"), None).await.unwrap();

    let mut compaction = one.store().compact();
    let mut sent = 1;
    while futures_util::poll!(&mut compaction)
        .map(|done| done.unwrap().unwrap())
        .is_pending()
    {
        append(one.store(), &room, "a").await;
        sent += 1;
        switchboard_test_kit::pause().await;
    }

    assert_eq!(verify_copy(&mut &copy_of(&two).await[..]).unwrap(), sent);
    assert!(copy_of(&one).await == copy_of(&two).await);
    assert_eq!(
        bodies(&read_all(one.store(), &stream("other")).await),
        [""; 0]
    );
    for node in [&one, &two] {
        let bytes = fs::read(node.file()).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("precious"));
    }
}
