//! Keys of a stream: their format and their lifetimes.

use switchboard_directory::{Retention, Stream};
use switchboard_push::storage::store::MessageStore;
use switchboard_wire::stored::{Entry, Link, Position, Read, ReadFrom, StoreError};

use super::server::{Network, Server};
use crate::redis::RedisStore;
use crate::suite::inboxes::{inbox, timed};
use crate::suite::{
    WIDE, append, bodies, keyed, message, read_all, request, stream, try_append, try_append_all,
    wait_until_up,
};

pub(super) const HEAD: &str = "switchboard:messages:1:{s}:head";
pub(super) const LIST: &str = "switchboard:messages:1:{s}:list";
pub(super) const KEY: &str = "switchboard:messages:1:{s}:key:k";
pub(super) const PAGES: &str = "switchboard:messages:1:{s}:keys.2";
pub(super) const MARK: &str = "switchboard:messages:1:era";
pub(super) const STATE: &str = "switchboard:messages:1:state.2";

const DAY_S: i64 = 86_400;

pub(super) async fn start() -> Option<(Network, Server, RedisStore)> {
    let mut network = Network::reserve()?;
    let server = network.server("").await;
    let store = server.store();
    wait_until_up(&store).await;
    Some((network, server, store))
}

/// Records of other releases must stay readable. A change needs a new number in the keys.
#[tokio::test]
async fn golden_records_of_format_1_are_read_and_written() {
    let Some((_network, server, store)) = start().await else {
        return;
    };
    // Offset 2^52 and time 2^42 ms lie ahead of the clock, so the clock leaves no trace.
    let head = b"\x43\x30\0\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\0\x01an era of 24 characters.";
    let header =
        b"\x43\x30\0\0\0\0\0\0\0\0\0\x07\xff\0\0\x06\x42\x90\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x02";
    let key = b"\x43\x30\0\0\0\0\0\0\0\0\0\x07\xff\0\0\x06\x42\x90\0\0\0\0\0\x0000000000000000ff";
    server.send::<()>(&[b"SET", HEAD.as_bytes(), head]).await;
    server
        .send::<()>(&[b"RPUSH", LIST.as_bytes(), header, b"hi"])
        .await;
    server.send::<()>(&[b"SET", KEY.as_bytes(), key]).await;

    let stream = stream("s");
    let link = Link {
        position: Position {
            offset: 1 << 52,
            tag: 7,
        },
        previous_tag: 0xff00_0006,
    };
    let page = read_all(&store, &stream).await;
    assert_eq!(
        page.entries,
        [Entry {
            link,
            at_ms: 1 << 42,
            body: "hi".into()
        }]
    );
    assert_eq!(page.head.offset, (1 << 52) + 1);
    assert_eq!(
        try_append(&store, keyed(&stream, "hi", "k", 255)).await,
        Ok(link)
    );

    let next = try_append(&store, message(&stream, "you")).await.unwrap();
    let offset = b"\x43\x30\0\0\0\0\0\x02";
    let tag = next.position.tag.to_be_bytes();
    let rest = b"\x42\x90\0\0\0\0\0\0\x40\0\0\0\0\0\0\0\0\0\0\x03";
    let written = [&offset[..], &tag, &page.head.tag.to_be_bytes(), rest].concat();
    assert_eq!(
        server
            .ask::<Vec<Vec<u8>>>(&format!("LRANGE {LIST} 2 -1"))
            .await,
        [written, b"you".to_vec()]
    );
    let written: Vec<u8> = server.ask(&format!("GET {HEAD}")).await;
    assert_eq!(
        (&written[..21], written.len()),
        (&[&offset[..], &tag, &[0; 9]].concat()[..], head.len())
    );
}

/// Format 2 adds the index of idempotency keys, and the state of the era.
#[tokio::test]
async fn golden_records_of_format_2_are_read_and_written() {
    let Some((_network, server, store)) = start().await else {
        return;
    };
    // An entry begins with the SHA-1 of the name of its record: of the keys `k` and `p`.
    let rest = b"\x42\x90\0\0\0\0\0\0\x43\x30\0\0\0\0\0\0\0\0\0\x07\xff\0\0\x0600000000000000ff";
    let recent = [&b"\x4a\x5a\x7d\x3e\xe7\x90\x2d\xbe"[..], rest].concat();
    let paged = [&b"\x7b\x0b\xfb\x6c\x33\x17\xe0\x3e"[..], rest].concat();
    let index = [&b"\x02\x42\x90\0\0\0\0\0\0"[..], &recent].concat();
    let head = b"\x43\x30\0\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\0\0an era of 24 characters.";
    server
        .send::<()>(&[b"SET", HEAD.as_bytes(), &[&head[..], &index].concat()])
        .await;
    server
        .send::<()>(&[b"RPUSH", PAGES.as_bytes(), &[&rest[..8], &paged].concat()])
        .await;
    let stream = stream("s");
    let link = Link {
        position: Position {
            offset: 1 << 52,
            tag: 7,
        },
        previous_tag: 0xff00_0006,
    };
    for key in ["k", "p"] {
        assert_eq!(
            try_append(&store, keyed(&stream, "hi", key, 255)).await,
            Ok(link)
        );
    }
    let written: Vec<u8> = server.ask(&format!("GET {HEAD}")).await;
    let era = &written[21..head.len()];
    assert_eq!(written[head.len()..], index);

    let rest = b"\x42\x90\0\0\0\0\0\0\0a deposed era, 24 bytes.";
    server
        .send::<()>(&[
            b"SET",
            STATE.as_bytes(),
            &[era, b"\x43\x30\0\0\0\0\0\0\0\0\0\x07", rest].concat(),
        ])
        .await;
    let tag = try_append(&store, message(&stream, "you"))
        .await
        .unwrap()
        .position
        .tag
        .to_be_bytes();
    let state: Vec<u8> = server.ask(&format!("GET {STATE}")).await;
    assert_eq!(state, [era, b"\x43\x30\0\0\0\0\0\x01", &tag, rest].concat());
}

#[tokio::test]
async fn all_keys_expire_and_a_read_writes_only_to_renew_them() {
    let Some((_network, server, store)) = start().await else {
        return;
    };
    let stream = stream("s");
    let life = async |key: &str| server.ask::<i64>(&format!("TTL {key}")).await;
    try_append(&store, keyed(&stream, "a", "k", 1))
        .await
        .unwrap();
    assert!((7 * DAY_S..=8 * DAY_S).contains(&life(HEAD).await));
    assert!((3000..=3600).contains(&life(LIST).await) && (1..=600).contains(&life(KEY).await));

    let changes = server.figure("rdb_changes_since_last_save").await;
    store
        .read(Read {
            count_max: 0,
            ..request(&stream, ReadFrom::Last(0))
        })
        .await
        .unwrap();
    read_all(&store, &stream).await;
    assert_eq!(server.figure("rdb_changes_since_last_save").await, changes);

    let longer = Stream {
        retention: Retention {
            age_s: u32::MAX,
            ..WIDE
        },
        ..stream
    };
    read_all(&store, &longer).await;
    assert!(
        life(HEAD).await > i64::from(u32::MAX) && life(LIST).await > i64::from(u32::MAX) - 3600
    );
}

#[tokio::test]
async fn a_full_server_gives_a_new_stream_its_position() {
    let Some((_network, server, store)) = start().await else {
        return;
    };
    server.run("CONFIG SET maxmemory 1").await;
    let stream = stream("s");
    let keys = server.ask::<u64>("DBSIZE").await;
    assert!(matches!(
        try_append(&store, keyed(&stream, "a", "k", 1)).await,
        Err(StoreError::Full(_))
    ));
    assert_eq!(server.ask::<u64>("DBSIZE").await, keys);
    let head = read_all(&store, &stream).await.head;
    server.run("CONFIG SET maxmemory 0").await;
    assert_eq!(append(&store, &stream, "a").await[0].previous(), head);
}

#[tokio::test]
async fn a_server_without_the_script_keeps_the_order_of_a_batch() {
    let Some((_network, server, store)) = start().await else {
        return;
    };
    let streams = [stream("b"), stream("a")];
    server.run("SCRIPT FLUSH").await;
    let results = try_append_all(
        &store,
        (0..6)
            .map(|nth| message(&streams[nth % 2], nth.to_string()))
            .collect(),
    )
    .await;
    let page = read_all(&store, &streams[1]).await;
    assert_eq!(
        (bodies(&page), &results[3]),
        (vec!["1", "3", "5"], &Ok(page.entries[1].link))
    );
    assert_eq!(
        bodies(&read_all(&store, &streams[0]).await),
        ["0", "2", "4"]
    );
}

/// Format 3 adds the record of an inbox, the set of timers, and deleted messages.
#[tokio::test]
async fn golden_records_of_format_3_are_read_and_written() {
    const INBOX: &str = "switchboard:messages:1:{0000000000000007:u:ann}";
    const TIMERS: &str = "switchboard:messages:1:timers.3:0000000000000000:{3560}";
    let Some((_network, server, store)) = start().await else {
        return;
    };
    let stream = inbox("ann");
    let start = read_all(&store, &stream).await.head;
    let link = try_append(&store, timed(&stream, "a", 30)).await.unwrap();
    store
        .delete(stream.clone(), Some(link.position))
        .await
        .unwrap();

    let page = read_all(&store, &stream).await;
    let double = |number: u64| (number as f64).to_be_bytes();
    let due_ms = page.entries[0].at_ms + 30_000;
    let record = [
        &double(start.offset)[..],
        &start.tag.to_be_bytes(),
        &double(0),
        &double(due_ms),
        b"\0\0\0\x1e",
        &double(link.position.offset),
    ];
    let get = async |key| server.ask::<Vec<u8>>(&format!("GET {INBOX}:{key}")).await;
    assert_eq!(get("inbox.3").await, record.concat());
    assert_eq!(get("head").await[12..16], [0, 0, 0, 1]);
    assert_eq!((bodies(&page), page.confirmed().unconfirmed), (vec![""], 0));
    assert_eq!(
        server
            .ask::<u64>(&format!("ZSCORE {TIMERS} {INBOX}:head"))
            .await,
        due_ms
    );

    for key in [&format!("{INBOX}:inbox.3"), TIMERS] {
        let life: i64 = server.ask(&format!("TTL {key}")).await;
        assert!((7 * DAY_S..=9 * DAY_S).contains(&life), "{key}: {life}");
    }
}
