//! Cases for a store that restarts, loses data, is full or is down.

use switchboard_wire::stored::ReadFrom::{After, Last};

use super::*;

pub(crate) async fn a_restart_keeps_messages_and_keys<F: Fixture>(fixture: &mut F) {
    let room = stream("room");
    let link = try_append(fixture.store(), keyed(&room, "a", "k", 1))
        .await
        .unwrap();
    let before = read_all(fixture.store(), &room).await;

    for _ in 0..2 {
        fixture.stop().await;
        fixture.resume().await;
        wait_until_up(fixture.store()).await;
    }

    let after = read_all(fixture.store(), &room).await;
    assert_eq!(
        (after.oldest, &after.entries),
        (before.oldest, &before.entries)
    );
    assert!(
        after.head == before.head
            || (F::RESTART_BEGINS_ERA && after.head.offset > before.head.offset)
    );
    assert_eq!(
        try_append(fixture.store(), keyed(&room, "a", "k", 1)).await,
        Ok(link)
    );
}

pub(crate) async fn a_rollback_shows_as_a_gap_in_every_stream(fixture: &mut impl Fixture) {
    let room = stream("room");
    let idle = stream("idle");
    let kept = append(fixture.store(), &room, "a b").await[1].position;
    let idle_head = read_all(fixture.store(), &idle).await.head;

    fixture.save_copy().await;
    wait_until_up(fixture.store()).await;
    let lost = try_append(fixture.store(), keyed(&room, "lost", "k", 1))
        .await
        .unwrap()
        .position;
    append(fixture.store(), &idle, "unseen").await;

    fixture.roll_back().await;
    let store = fixture.store();
    wait_until_up(store).await;

    // The first access is an append to one stream, and a read of the other.
    let again = try_append(store, keyed(&room, "again", "k", 1))
        .await
        .unwrap();
    assert!(
        again.previous().offset > lost.offset && again.previous_tag != kept.tag,
        "{again:?}"
    );
    assert_eq!(bodies(&read_all(store, &room).await), ["a", "b", "again"]);
    let page = read_all(store, &idle).await;
    assert!(
        page.head.offset > idle_head.offset && page.entries.is_empty(),
        "{page:?}"
    );
    assert_eq!(read_all(store, &idle).await, page, "a head jumps once");
}

pub(crate) async fn reads_cross_the_hole_of_an_era(fixture: &mut impl Fixture) {
    let room = stream("room");
    let before = append(fixture.store(), &room, "a b").await;

    fixture.save_copy().await;
    wait_until_up(fixture.store()).await;
    let lost = append(fixture.store(), &room, "lost").await[0];

    fixture.roll_back().await;
    let store = fixture.store();
    wait_until_up(store).await;
    let after = append(store, &room, "c d").await;

    for (from, wanted) in [
        (Last(2), &["c", "d"][..]),
        (Last(3), &["b", "c", "d"]),
        (After(before[0].position.offset), &["b", "c", "d"]),
        (After(before[1].position.offset), &["c", "d"]),
        (After(lost.position.offset), &["c", "d"]),
        (After(after[0].position.offset), &["d"]),
    ] {
        assert_eq!(bodies(&read(store, &room, from).await), wanted, "{from:?}");
    }

    let page = read_all(
        store,
        &Stream {
            retention: Retention { count: 2, ..WIDE },
            ..room
        },
    )
    .await;
    assert_eq!(
        (page.oldest, bodies(&page)),
        (after[0].previous(), vec!["c", "d"])
    );
}

pub(crate) async fn a_flush_shows_as_a_gap(fixture: &mut impl Fixture) {
    let room = stream("room");
    let lost = try_append(fixture.store(), keyed(&room, "a", "k", 1))
        .await
        .unwrap();

    fixture.flush().await;
    wait_until_up(fixture.store()).await;

    let page = read_all(fixture.store(), &room).await;
    assert!(
        page.oldest.offset > lost.position.offset && page.entries.is_empty(),
        "{page:?}"
    );
    assert_eq!(
        try_append(fixture.store(), keyed(&room, "a", "k", 1))
            .await
            .unwrap()
            .previous(),
        page.head
    );
}

pub(crate) async fn a_full_store_still_reads_and_deletes(fixture: &mut impl Fixture) {
    fixture.limit_size().await;
    let store = fixture.store();
    let room = stream("room");
    let body = vec![b'x'; 128 << 10];
    wait_until_up(store).await;
    let usage = async || store.usage().await.unwrap().unwrap();
    let empty = usage().await;
    let mut links = Vec::new();
    assert!(
        empty.refusal.is_none() && empty.bytes_max > Some(empty.bytes),
        "{empty:?}"
    );

    let refused = loop {
        match try_append(store, message(&room, &body)).await {
            Ok(link) => links.push(link),
            Err(refused) => break refused,
        }
        assert!(links.len() < 64, "the store is never full");
    };
    assert!(matches!(refused, StoreError::Full(_)), "{refused:?}");

    let full = usage().await;
    assert!(
        full.refusal.is_some() && full.bytes > empty.bytes,
        "{full:?}"
    );
    let page = read(store, &room, Last(1)).await;
    assert_eq!(
        (page.head, page.entries[0].link),
        (links[links.len() - 1].position, links[links.len() - 1])
    );

    assert_eq!(
        store.delete(room.clone(), None).await,
        Ok(links.len() as u64)
    );
    wait_until("there is room again", async || {
        try_append(store, message(&room, &body)).await.is_ok()
    })
    .await;
}

pub(crate) async fn a_stopped_store_fails_and_stores_nothing(fixture: &mut impl Fixture) {
    let room = stream("room");
    append(fixture.store(), &room, "a").await;

    fixture.stop().await;
    let store = fixture.store();
    wait_until("nothing is sent any more", async || {
        let failed = try_append(store, message(&room, "b")).await.unwrap_err();
        assert!(
            matches!(failed, StoreError::Unavailable(_) | StoreError::Unknown(_)),
            "{failed:?}"
        );
        matches!(failed, StoreError::Unavailable(_))
    })
    .await;
    assert!(
        store.read(request(&room, Last(1))).await.is_err()
            && store.delete(room.clone(), None).await.is_err()
    );
    assert!(store.usage().await.is_err());

    fixture.resume().await;
    wait_until_up(fixture.store()).await;
    assert_eq!(bodies(&read_all(fixture.store(), &room).await), ["a"]);
}
