//! Cases for a store that works.

use futures_util::future::join_all;
use switchboard_runtime::clock;
use switchboard_wire::stored::Position;
use switchboard_wire::stored::ReadFrom::{After, Before, Last};

use super::*;

fn limited(key: &str, retention: Retention) -> Stream {
    Stream {
        key: key.into(),
        retention,
    }
}

pub(crate) async fn messages_form_a_chain_from_the_first_head(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let room = stream("room");
    let began_ms = clock::wall_ms();
    let empty = read_all(store, &room).await;
    assert_eq!((empty.oldest, empty.entries.len()), (empty.head, 0));
    assert!(
        (began_ms * 1000..1 << 53).contains(&empty.head.offset),
        "{empty:?}"
    );
    assert_eq!(read_all(store, &room).await, empty);
    assert_eq!(store.append(Vec::new()).await, []);

    let links = [
        append(store, &room, "a b").await,
        append(store, &room, "c").await,
    ]
    .concat();
    let previous: Vec<_> = links.iter().map(Link::previous).collect();
    assert_eq!(previous, [empty.head, links[0].position, links[1].position]);

    let page = read_all(store, &room).await;
    assert_eq!(
        (page.oldest, page.head, bodies(&page)),
        (empty.head, links[2].position, vec!["a", "b", "c"])
    );
    assert!(
        page.entries
            .iter()
            .map(|entry| entry.link)
            .eq(links.iter().copied())
    );
    assert!(
        page.entries
            .iter()
            .all(|entry| (began_ms..=clock::wall_ms()).contains(&entry.at_ms)),
        "{page:?}"
    );

    for (from, wanted) in [
        (After(links[0].position.offset), &["b", "c"][..]),
        (After(links[2].position.offset), &[]),
        (After((1 << 53) - 1), &[]),
        (Last(0), &[]),
        (Last(2), &["b", "c"]),
        (Last(u32::MAX), &["a", "b", "c"]),
    ] {
        assert_eq!(bodies(&read(store, &room, from).await), wanted, "{from:?}");
    }

    let bounds = store
        .read(Read {
            count_max: 0,
            ..request(&room, After(0))
        })
        .await
        .unwrap();
    assert_eq!(
        bounds,
        Page {
            entries: Vec::new(),
            ..page
        }
    );
}

pub(crate) async fn concurrent_senders_share_one_order(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let room = &stream("room");
    let send = |sender: u32| async move {
        let mut links = Vec::new();
        for number in 0..10 {
            links.extend(append(store, room, &format!("{sender}-{number}")).await);
            let newest = read(store, room, Last(1)).await;
            assert!(
                newest.head.offset >= links[number].position.offset,
                "a read shows what was acknowledged"
            );
        }
        links
    };
    let sent = join_all((0..8).map(send)).await;

    let page = read_all(store, room).await;
    assert_eq!(page.entries.len(), 80);
    assert!(
        page.entries
            .windows(2)
            .all(|pair| pair[1].link.previous() == pair[0].link.position)
    );
    for (sender, links) in sent.iter().enumerate() {
        let own = page
            .entries
            .iter()
            .filter(|entry| entry.body.starts_with(format!("{sender}-").as_bytes()));
        assert!(
            own.map(|entry| entry.link).eq(links.iter().copied()),
            "{sender}"
        );
    }
}

pub(crate) async fn the_oldest_messages_give_way_to_count_and_bytes(fixture: &mut impl Fixture) {
    let store = fixture.store();
    for room in [
        limited("count", Retention { count: 2, ..WIDE }),
        limited("bytes", Retention { bytes: 5, ..WIDE }),
    ] {
        let links = append(store, &room, "a bb cc ddd").await;
        let page = read_all(store, &room).await;
        assert_eq!(
            (page.oldest, bodies(&page)),
            (links[1].position, vec!["cc", "ddd"]),
            "{room:?}"
        );
        let raised = read_all(store, &stream(&room.key)).await;
        assert_eq!(raised, page, "the messages are gone, and not only hidden");
    }
}

pub(crate) async fn messages_expire_and_the_head_stays(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let room = limited("room", Retention { age_s: 1, ..WIDE });
    let began_ms = clock::wall_ms();
    let head = append(store, &room, "a b").await[1].position;

    wait_until("the messages expire", async || {
        read_all(store, &room).await.entries.is_empty()
    })
    .await;
    assert!(clock::wall_ms() >= began_ms + 1000);
    assert_eq!(read(store, &room, Last(5)).await, Page::empty(head, head));
    assert_eq!(append(store, &room, "c").await[0].previous(), head);
}

pub(crate) async fn a_read_obeys_lowered_limits(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let links = append(store, &stream("room"), "a b c d").await;
    let page = read(
        store,
        &limited("room", Retention { count: 3, ..WIDE }),
        Last(4),
    )
    .await;
    assert_eq!(
        (page.oldest, bodies(&page)),
        (links[0].position, vec!["b", "c", "d"])
    );

    let page = read_all(store, &limited("room", Retention { bytes: 1, ..WIDE })).await;
    assert_eq!((page.oldest, bodies(&page)), (links[2].position, vec!["d"]));

    let brief = limited("room", Retention { age_s: 1, ..WIDE });
    wait_until("the lower age applies", async || {
        read_all(store, &brief).await.oldest == links[3].position
    })
    .await;
}

pub(crate) async fn a_key_stores_its_message_once(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let room = stream("room");
    let other = stream("other");
    let first = keyed(&room, "a", "k", u64::MAX);
    let batch = vec![
        first.clone(),
        first.clone(),
        keyed(&room, "b", "k", u64::MAX - 1),
        keyed(&other, "c", "k", 7),
    ];
    let results = try_append_all(store, batch).await;
    let link = results[0].clone().unwrap();
    assert_eq!(
        (&results[1], &results[2], results[3].is_ok()),
        (&Ok(link), &Err(StoreError::KeyReused), true)
    );
    assert_eq!(bodies(&read_all(store, &room).await), ["a"]);
    assert_eq!(try_append(store, first).await, Ok(link));

    let mut brief = keyed(&room, "d", "brief", 1);
    brief.key.as_mut().unwrap().memory_s = 1;
    let link = try_append(store, brief.clone()).await.unwrap();
    wait_until("the key is forgotten", async || {
        try_append(store, brief.clone()).await.unwrap() != link
    })
    .await;
    assert_eq!(bodies(&read_all(store, &room).await), ["a", "d", "d"]);
}

pub(crate) async fn a_delete_leaves_the_head(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let room = stream("room");
    let other = stream("room2");
    assert_eq!(store.delete(room.clone(), None).await, Ok(0));

    let head = append(store, &room, "a b c").await[2].position;
    append(store, &other, "x").await;
    assert_eq!(
        (
            store.delete(room.clone(), None).await,
            store.delete(room.clone(), None).await
        ),
        (Ok(3), Ok(0))
    );

    assert_eq!(read_all(store, &room).await, Page::empty(head, head));
    assert_eq!(append(store, &room, "d").await[0].previous(), head);
    assert_eq!(bodies(&read_all(store, &other).await), ["x"]);
}

pub(crate) async fn odd_names_are_separate_streams(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let long = "ü".repeat(300);
    let names = [
        "a", "A", "a:", "a:h", "a:m", "{a}", "a}", "{}", "}{", "a b\r\n", "a\0", "a\u{1f}b", "*",
        "%7B", &long,
    ];

    let batch = names
        .iter()
        .map(|name| keyed(&stream(name), name, "k}:{", 1))
        .collect();
    assert!(store.append(batch).await.iter().all(Result::is_ok));
    for name in names {
        assert_eq!(bodies(&read_all(store, &stream(name)).await), [name]);
    }
}

/// Together they exceed a frame between processes.
pub(crate) async fn large_messages_come_back_whole(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let room = stream("room");
    let pattern: Vec<u8> = (0..=255).collect();
    let sent: Vec<Vec<u8>> = (0..5)
        .map(|extra| pattern.repeat(3600 + extra))
        .chain([Vec::new()])
        .collect();
    let results = store
        .append(sent.iter().map(|body| message(&room, body)).collect())
        .await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");

    let first = store
        .read(Read {
            bytes_max: 1,
            ..request(&room, After(0))
        })
        .await
        .unwrap();
    assert_eq!(first.entries.len(), 1);
    let mut received = Vec::new();
    let mut offset = 0;
    while offset < first.head.offset {
        let page = store
            .read(Read {
                bytes_max: u32::MAX,
                ..request(&room, After(offset))
            })
            .await
            .unwrap();
        offset = page.entries.last().unwrap().link.position.offset;
        received.extend(page.entries.into_iter().map(|entry| entry.body));
    }
    assert!(received == sent);
}

pub(crate) async fn a_deleted_message_keeps_its_link(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let room = stream("room");
    let links = append(store, &room, "a b c").await;
    let before = read_all(store, &room).await;

    let wanted = links[1].position;
    let of_another_history = Position {
        tag: !wanted.tag,
        ..wanted
    };
    for (position, deleted) in [
        (of_another_history, 0),
        (wanted, 1),
        (wanted, 0),
        (before.oldest, 0),
    ] {
        assert_eq!(
            store.delete(room.clone(), Some(position)).await,
            Ok(deleted)
        );
    }

    let page = read_all(store, &room).await;
    assert_eq!(
        (bodies(&page), page.head),
        (vec!["a", "", "c"], before.head)
    );
    assert!(page.entries.iter().map(|entry| entry.link).eq(links));
    assert_ne!(page.deletions, before.deletions);
}

pub(crate) async fn pages_go_backwards_within_their_limits(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let room = limited("room", Retention { count: 4, ..WIDE });
    let links = append(store, &room, "a b cc dd e").await;
    let offset = |nth: usize| links[nth].position.offset;

    for (before, count_max, bytes_max, wanted) in [
        (offset(4), 9, 99, &["b", "cc", "dd"][..]),
        (offset(4), 2, 99, &["cc", "dd"]),
        (offset(4), 9, 4, &["cc", "dd"]),
        (offset(4), 9, 1, &["dd"]),
        (offset(4) + 9, 1, 99, &["e"]),
        (offset(1), 9, 99, &[]),
        (0, 9, 99, &[]),
    ] {
        let read = Read {
            count_max,
            bytes_max,
            ..request(&room, Before(before))
        };
        assert_eq!(bodies(&store.read(read).await.unwrap()), wanted);
    }
}
