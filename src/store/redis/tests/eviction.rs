//! Loss of single keys, as by eviction. No message comes twice or stays away without a gap.

use switchboard_directory::{Retention, Stream};
use switchboard_push::storage::store::MessageStore;
use switchboard_wire::stored::{Link, StoreError};

use super::records::{HEAD, KEY, LIST, MARK, PAGES, STATE, start};
use super::server::{Network, Server};
use crate::redis::RedisStore;
use crate::suite::{
    WIDE, append, bodies, keyed, read_all, stream, try_append, wait_until, wait_until_up,
};

/// Appends one message for each number, with that number as its key.
async fn append_keyed(
    store: &RedisStore,
    stream: &Stream,
    numbers: std::ops::Range<u32>,
) -> Vec<Link> {
    let appends = numbers
        .map(|number| keyed(stream, "a", &number.to_string(), 1))
        .collect();
    crate::suite::try_append_all(store, appends)
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect()
}

/// Starts a server that has evicted a key.
async fn start_evicting() -> Option<(Network, Server, RedisStore)> {
    let mut network = Network::reserve()?;
    let server = network.server("maxmemory-policy volatile-ttl").await;
    for command in ["SET other x EX 60", "CONFIG SET maxmemory 1"] {
        server.run(command).await;
    }
    wait_until("a key is evicted", async || {
        server.figure("evicted_keys").await > 0
    })
    .await;
    server.run("CONFIG SET maxmemory 0").await;
    let store = server.store();
    wait_until_up(&store).await;
    Some((network, server, store))
}

#[tokio::test]
async fn a_key_lasts_as_long_as_its_record_or_its_head() {
    let Some((_network, server, store)) = start().await else {
        return;
    };
    let stream = stream("s");
    for evicted in [
        &[KEY][..],
        &[LIST],
        &[HEAD],
        &[KEY, LIST],
        &[HEAD, LIST],
        &[KEY, MARK, STATE],
    ] {
        server.run("FLUSHALL").await;
        let first = try_append(&store, keyed(&stream, "a", "k", 1))
            .await
            .unwrap();
        server.run(&format!("DEL {}", evicted.join(" "))).await;
        assert_eq!(
            try_append(&store, keyed(&stream, "a", "k", 1)).await,
            Ok(first),
            "{evicted:?}"
        );
        assert_eq!(
            try_append(&store, keyed(&stream, "b", "k", 2)).await,
            Err(StoreError::KeyReused),
            "{evicted:?}"
        );
    }
    let before = read_all(&store, &stream).await.head;
    server.run(&format!("DEL {HEAD}")).await;
    let again = try_append(&store, keyed(&stream, "a", "k", 1))
        .await
        .unwrap();
    assert!(
        again.previous().offset > before.offset,
        "a gap precedes the repetition"
    );
}

#[tokio::test]
async fn the_keys_of_a_busy_stream_outlast_their_records_and_their_messages() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    // The first eviction may come at any time, so the policy alone must be enough.
    let server = network.server("maxmemory-policy volatile-ttl").await;
    let store = server.store();
    let stream = Stream {
        retention: Retention { count: 3, ..WIDE },
        ..stream("s")
    };
    wait_until_up(&store).await;
    let links = append_keyed(&store, &stream, 0..500).await;
    let records: Vec<String> = server.ask("KEYS *:key:*").await;
    server.run(&format!("DEL {}", records.join(" "))).await;
    assert_eq!(append_keyed(&store, &stream, 0..500).await, links);
    let next = append_keyed(&store, &stream, 500..501).await[0];
    assert_eq!(next.previous(), links[499].position);

    server.run(&format!("DEL {PAGES}")).await;
    let again = append_keyed(&store, &stream, 0..2).await;
    assert!(
        again[0].previous().offset > next.position.offset,
        "a gap precedes the repetition"
    );
    assert_eq!(again[1].previous(), again[0].position);
}

#[tokio::test]
async fn the_index_is_limited_and_forgets_expired_keys() {
    let Some((_network, server, store)) = start().await else {
        return;
    };
    let (stream, figure) = (stream("s"), async |command: &str, key| {
        server.ask::<u64>(&format!("{command} {key}")).await
    });
    let brief = |number: u32| {
        let mut append = keyed(&stream, "a", &format!("brief-{number}"), 1);
        append.key.as_mut().unwrap().memory_s = 1;
        append
    };
    store.append((0..70).map(brief).collect()).await;
    assert_eq!(figure("LLEN", PAGES).await, 2);
    wait_until("the head has no index", async || {
        append(&store, &stream, "plain").await;
        figure("STRLEN", HEAD).await == 45
    })
    .await;
    append_keyed(&store, &stream, 0..32).await;
    assert_eq!(figure("LLEN", PAGES).await, 1);
    assert!((3600..=4200).contains(&figure("TTL", PAGES).await));
    for thousand in 1..10 {
        append_keyed(&store, &stream, thousand * 1000..(thousand + 1) * 1000).await;
    }
    assert_eq!(figure("LLEN", PAGES).await, 256);
}

#[tokio::test]
async fn an_evicted_list_is_a_gap_and_frees_its_bytes() {
    let Some((_network, server, store)) = start().await else {
        return;
    };
    let stream = Stream {
        retention: Retention { bytes: 8, ..WIDE },
        ..stream("s")
    };
    let lost = append(&store, &stream, "lost").await[0];
    server.run(&format!("DEL {LIST}")).await;
    let page = read_all(&store, &stream).await;
    assert_eq!(
        (page.oldest, page.head, page.entries.len()),
        (lost.position, lost.position, 0)
    );
    assert_eq!(
        append(&store, &stream, "next last").await[0].previous(),
        lost.position
    );
    assert_eq!(bodies(&read_all(&store, &stream).await), ["next", "last"]);
}

#[tokio::test]
async fn an_evicted_head_is_a_gap_after_the_retained_messages() {
    let Some((_network, server, store)) = start().await else {
        return;
    };
    let stream = Stream {
        retention: Retention { bytes: 2, ..WIDE },
        ..stream("s")
    };
    let first = append(&store, &stream, "a").await[0];
    server.run(&format!("DEL {HEAD}")).await;
    let next = append(&store, &stream, "b").await[0];
    assert!(next.previous().offset > first.position.offset);
    assert_eq!(bodies(&read_all(&store, &stream).await), ["a", "b"]);
    append(&store, &stream, "c").await;
    assert_eq!(bodies(&read_all(&store, &stream).await), ["b", "c"]);
}

#[tokio::test]
async fn an_evicted_mark_brings_no_former_era_back_and_an_evicted_state_is_no_loss() {
    let Some((_network, server, store)) = start_evicting().await else {
        return;
    };
    let idle = stream("idle");
    let busy = stream("busy");
    let head = read_all(&store, &idle).await.head;
    server.run(&format!("DEL {STATE}")).await;
    assert_eq!(read_all(&store, &idle).await.head, head);

    server.run(&format!("SET {MARK} 0000abcd")).await;
    read_all(&store, &busy).await;
    server.run(&format!("DEL {MARK}")).await;
    assert_ne!(read_all(&store, &idle).await.head, head);
}
