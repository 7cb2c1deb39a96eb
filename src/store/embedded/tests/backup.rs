//! Backups of messages: their file, and their import.

use std::sync::Arc;

use switchboard_directory::{Retention, Stream};
use switchboard_push::storage::backup::{BackupEncoder, BackupError, BackupReader, SavedStream};
use switchboard_push::storage::store::MessageStore;
use switchboard_test_support::golden;
use switchboard_wire::store_backup::{Import, ImportCounts, StreamPart};
use switchboard_wire::store_link::{StoreOperation, StoreOutcome};
use switchboard_wire::stored::{Entry, Link, Page, Position, ReadFrom};

use super::{StoreNode, fixture};
use crate::suite::{Fixture, WIDE, append, bodies, read, read_all, stream, wait_until_up};

type Parts = Vec<(Arc<str>, StreamPart)>;

/// Frames of a backup of these streams.
async fn export(store: &dyn MessageStore, streams: &[&Stream]) -> Vec<Parts> {
    let mut frames = Vec::new();
    for stream in streams {
        let Page {
            head, mut entries, ..
        } = read_all(store, stream).await;
        while let Some(last) = entries.last().filter(|last| last.link.position != head) {
            let rest = ReadFrom::After(last.link.position.offset);
            entries.extend(read(store, stream, rest).await.entries);
        }
        entries.reverse();
        for entries in entries.chunks(3).map(<[Entry]>::to_vec) {
            frames.push(vec![(
                Arc::clone(&stream.key),
                StreamPart { head, entries },
            )]);
        }
    }
    frames
}

/// Imports pages. Returns the numbers of restored, present and expired messages, and of those
/// without room.
async fn import(store: &dyn MessageStore, pages: &[Parts], retention: Retention) -> [u64; 4] {
    let mut sums = [0; 4];
    for page in pages {
        let import = |(key, part)| Import {
            stream: Stream { key, retention },
            part,
        };
        let counts = store
            .import(page.iter().cloned().map(import).collect())
            .await
            .unwrap();
        assert_eq!(
            (counts.conflicting, counts.room_error.is_some()),
            (0, counts.without_room > 0)
        );
        let counts = [
            counts.restored,
            counts.present,
            counts.expired,
            counts.without_room,
        ];
        sums = std::array::from_fn(|at| sums[at] + counts[at]);
    }
    sums
}

/// Messages after a position, with `gap` wherever a reader has to report one.
fn seen_from(mut position: Position, page: &Page) -> String {
    let mut seen = Vec::new();
    let start = position.offset;
    for (entry, body) in page
        .entries
        .iter()
        .zip(bodies(page))
        .filter(|(it, _)| it.link.position.offset > start)
    {
        seen.extend((entry.link.previous() != position).then_some("gap"));
        seen.push(body);
        position = entry.link.position;
    }
    seen.extend((position != page.head).then_some("gap"));
    seen.join(" ")
}

#[tokio::test]
async fn a_restore_shows_a_gap_exactly_where_messages_may_be_missing() {
    let mut node = StoreNode::running().await;
    let room = stream("a:room");
    let idle = stream("a:idle");
    let start = append(node.store(), &room, "0 1 2").await[0].position;
    let of_idle = append(node.store(), &idle, "0 1").await[0].position;
    let pages = export(node.store(), &[&room, &idle]).await;
    append(node.store(), &room, "3").await;
    assert_eq!(import(node.store(), &pages, WIDE).await, [0, 5, 0, 0]);
    node.store().delete(idle.clone(), None).await.unwrap();
    assert_eq!(import(node.store(), &pages, WIDE).await, [2, 3, 0, 0]);
    assert_eq!(
        seen_from(start, &read_all(node.store(), &room).await),
        "1 2 3"
    );
    assert_eq!(
        seen_from(of_idle, &read_all(node.store(), &idle).await),
        "1"
    );

    node.flush().await;
    wait_until_up(node.store()).await;
    let newer = append(node.store(), &room, "4").await[0].position;
    for wanted in [[5, 0, 0, 0], [0, 5, 0, 0]] {
        assert_eq!(import(node.store(), &pages, WIDE).await, wanted);
    }
    append(node.store(), &room, "5").await;
    let page = read_all(node.store(), &room).await;
    assert_eq!(
        [seen_from(start, &page), seen_from(newer, &page)],
        ["1 2 gap 4 5", "5"]
    );
    assert_eq!(page.oldest, page.entries[0].link.previous());
    assert_eq!(
        seen_from(of_idle, &read_all(node.store(), &idle).await),
        "1 gap"
    );
}

#[tokio::test]
async fn new_messages_follow_those_of_a_store_whose_clock_was_ahead() {
    let node = StoreNode::running().await;
    let room = stream("a:room");
    let own = append(node.store(), &room, "own").await[0];
    let at_ms = read_all(node.store(), &room).await.entries[0].at_ms;
    let at = |offset| Entry {
        link: Link {
            position: Position { offset, tag: 1 },
            previous_tag: 2,
        },
        at_ms,
        body: "saved".into(),
    };
    let part = StreamPart {
        head: Position {
            offset: 1 << 52,
            tag: 1,
        },
        entries: vec![at(1 << 52), at(own.position.offset)],
    };
    let counts = node
        .store()
        .import(vec![Import {
            stream: room.clone(),
            part,
        }])
        .await
        .unwrap();
    assert_eq!(
        counts,
        ImportCounts {
            restored: 1,
            conflicting: 1,
            ..ImportCounts::default()
        }
    );
    append(node.store(), &room, "next").await;
    assert_eq!(
        seen_from(own.previous(), &read_all(node.store(), &room).await),
        "own gap saved gap next"
    );
}

#[tokio::test]
async fn a_restore_keeps_the_newest_messages_that_limits_and_room_allow() {
    let mut node = StoreNode::running().await;
    let room = stream("a:room");
    let words: Vec<String> = (0..10)
        .map(|number| number.to_string().repeat(300_000))
        .collect();
    append(node.store(), &room, &words.join(" ")).await;
    let mut pages = export(node.store(), &[&room]).await;
    let oldest_digit =
        async |node: &StoreNode| read_all(node.store(), &room).await.entries[0].body[0] - b'0';
    for (limits, kept) in [
        (Retention { count: 4, ..WIDE }, 4),
        (
            Retention {
                bytes: 700_000,
                ..WIDE
            },
            2,
        ),
    ] {
        node.store().delete(room.clone(), None).await.unwrap();
        assert_eq!(
            import(node.store(), &pages, limits).await,
            [kept, 0, 10 - kept, 0]
        );
        assert_eq!(
            import(node.store(), &pages, limits).await,
            [0, kept, 10 - kept, 0]
        );
        assert_eq!(u64::from(oldest_digit(&node).await), 10 - kept);
    }

    node.store().delete(room.clone(), None).await.unwrap();
    node.limit_size().await;
    wait_until_up(node.store()).await;
    let [restored, 0, 0, without_room] = import(node.store(), &pages, WIDE).await else {
        panic!("other results")
    };
    assert!(
        (1..=3).contains(&restored) && restored + without_room == 10,
        "{restored} {without_room}"
    );
    assert_eq!(u64::from(oldest_digit(&node).await), without_room);

    node.store().delete(room.clone(), None).await.unwrap();
    for (_, part) in pages.iter_mut().flatten() {
        for entry in &mut part.entries {
            entry.at_ms -= 3_600_000;
        }
    }
}

fn sample_part() -> StreamPart {
    let link = Link {
        position: Position {
            offset: 1 << 50,
            tag: 7,
        },
        previous_tag: 8,
    };
    StreamPart {
        head: link.position,
        entries: vec![Entry {
            link,
            at_ms: 1 << 40,
            body: "a".into(),
        }],
    }
}

#[test]
fn golden_backup_of_format_1_is_read_and_every_change_of_it_is_refused() {
    let saved = |app: Option<&str>, is_topic| SavedStream {
        app: app.map(Into::into),
        app_generation: 9,
        is_topic,
        name: "é:1".into(),
        part: sample_part(),
    };
    let frames = [
        vec![saved(Some(""), false), saved(Some("shop"), true)],
        Vec::new(),
        vec![saved(None, true)],
    ];
    let mut encoder = BackupEncoder::default();
    let encoded: Vec<_> = frames.iter().map(|frame| encoder.frame(frame)).collect();
    let bytes = [encoded.concat(), encoder.end()].concat();
    golden::check(&fixture("message-backup-1.hex"), &bytes);
    let mut reader = BackupReader::new(&*bytes).unwrap();
    assert_eq!(
        std::iter::from_fn(|| reader.next_frame().unwrap()).collect::<Vec<_>>(),
        frames
    );

    let refusal = |bytes: &[u8]| {
        BackupReader::new(bytes)
            .and_then(BackupReader::verify)
            .unwrap_err()
    };
    for at in 1..bytes.len() {
        assert!(matches!(refusal(&bytes[..at]), BackupError::Cut(length) if length == at as u64));
        let mut changed = bytes.clone();
        changed[at] ^= 2;
        assert_eq!(matches!(refusal(&changed), BackupError::Format(3)), at == 7);
    }
    let without_a_frame = [&*encoded[0], &bytes[encoded[0].len() + encoded[1].len()..]].concat();
    assert!(matches!(refusal(&without_a_frame), BackupError::Damaged(_)));
    assert!(matches!(
        refusal(&bytes.repeat(2)),
        BackupError::Trailing(_)
    ));
    let of_another_app = SavedStream {
        name: "\u{1f}shop\u{1f}ann".into(),
        ..saved(Some(""), false)
    };
    assert!(matches!(
        refusal(&BackupEncoder::default().frame(&[of_another_app])),
        BackupError::Damaged(8)
    ));
}

#[test]
fn golden_frames_of_backups() {
    let operations = [StoreOperation::Import(vec![Import {
        stream: stream("a:room"),
        part: sample_part(),
    }])];
    golden::check_messages(&fixture("store-backup-request-16.hex"), &operations);
    let room_error = Some("full".into());
    let outcomes = [StoreOutcome::Imported(ImportCounts {
        restored: 1,
        present: 2,
        expired: 3,
        conflicting: 4,
        without_room: 5,
        room_error,
    })];
    golden::check_messages(&fixture("store-backup-response-16.hex"), &outcomes);
}
