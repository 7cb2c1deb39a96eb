//! The file without its thread, at times that the tests choose.

use super::{fixture, golden_file};
use std::fs;

use redb::ReadableTableMetadata;
use switchboard_directory::{Retention, Stream};
use switchboard_test_support::golden;
use switchboard_wire::inbox::Confirmation;
use switchboard_wire::store_link::DiskSpace;
use switchboard_wire::stored::{Page, ReadFrom};

use crate::embedded::copy::StoreCopy;
use crate::embedded::error::FileError;
use crate::embedded::file::{DAMAGED, NAME, StoreFile};
use crate::embedded::inboxes::overdue;
use crate::embedded::ledger::Ledger;
use crate::embedded::records::{FORMAT, FORMAT_KEY, encode};
use crate::embedded::room::Room;
use crate::embedded::single_copy::SingleCopy;
use crate::embedded::streams::{StreamWriter, read_only};
use crate::embedded::writes::Write;
use crate::suite::inboxes::{inbox, timed};
use crate::suite::{WIDE, bodies, keyed, message, request, stream};

const START_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3600 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;

const ROOM: Room = Room {
    size_max: u64::MAX,
    disk: DiskSpace {
        free: u64::MAX,
        reserve: 0,
    },
    bytes_before: 0,
};

/// Runs one transaction, some time after the start.
fn after<T>(file: &mut StoreFile, ms: u64, work: impl FnOnce(&mut StreamWriter<'_>) -> T) -> T {
    let mut result = None;
    let written = file.write(0, |records| {
        result = Some(work(&mut StreamWriter {
            records,
            room: ROOM,
            now_ms: START_MS + ms,
        }));
        Ok(())
    });
    written.unwrap();
    result.unwrap()
}

fn read(file: &mut StoreFile, ms: u64, stream: &Stream) -> Page {
    after(file, ms, |writer| {
        writer
            .read(&request(stream, ReadFrom::After(0)))
            .unwrap()
            .unwrap()
    })
}

fn sweep(file: &mut StoreFile, ms: u64) -> u64 {
    after(file, ms, |writer| while writer.sweep(1000).unwrap() {});
    file.snapshot().unwrap().len().unwrap()
}

#[test]
fn sweeps_remove_all_that_nobody_touches_again_in_steps() {
    let dir = tempfile::tempdir().unwrap();
    let mut file = StoreFile::open(dir.path()).unwrap();
    after(&mut file, 0, |writer| {
        for number in 0..30 {
            let append = keyed(
                &stream(&format!("room-{}", number % 3)),
                "a",
                &number.to_string(),
                1,
            );
            writer.append(&append).unwrap().unwrap();
        }
    });
    let own = 2;
    let heads = 3 * 2;
    assert_eq!(sweep(&mut file, 599_999), own + heads + 30 + 30 * 2);
    assert_eq!(sweep(&mut file, HOUR_MS - 1), own + heads + 30);
    assert!(after(&mut file, HOUR_MS, |writer| writer.sweep(4).unwrap()));
    assert_eq!(file.snapshot().unwrap().len().unwrap(), own + heads + 26);
    assert_eq!(sweep(&mut file, 7 * DAY_MS), own + heads);
    assert_eq!((sweep(&mut file, 9 * DAY_MS), file.state.bytes), (own, 0));
}

#[test]
fn reads_keep_a_head_alive_with_at_most_one_write_a_day() {
    let dir = tempfile::tempdir().unwrap();
    let room = stream("room");
    let mut file = StoreFile::open(dir.path()).unwrap();
    let head = read(&mut file, 0, &room).head;
    let mut writes = 0;
    for hours in (0..20 * 24).step_by(6) {
        let bounds = request(&room, ReadFrom::Last(0));
        let ms = hours * HOUR_MS;
        if read_only(
            &file.snapshot().unwrap(),
            &bounds,
            file.state.era,
            START_MS + ms,
        )
        .unwrap()
        .is_none()
        {
            sweep(&mut file, ms);
            assert_eq!(read(&mut file, ms, &room).head, head);
            writes += 1;
        }
    }
    assert!((8..=20).contains(&writes), "{writes}");
    let long = Stream {
        retention: Retention {
            age_s: 100 * 24 * 3600,
            ..WIDE
        },
        ..room
    };
    read(&mut file, 20 * DAY_MS, &long);
    sweep(&mut file, 120 * DAY_MS);
    assert_eq!(read(&mut file, 120 * DAY_MS, &long).head, head);
}

#[test]
fn a_stream_at_its_limits_reuses_the_space_of_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let room = Stream {
        retention: Retention { count: 20, ..WIDE },
        ..stream("room")
    };
    let mut file = StoreFile::open(dir.path()).unwrap();
    for _ in 0..100 {
        let append = message(&room, [7; 10_000]);
        after(&mut file, 0, |writer| {
            for _ in 0..4 {
                assert!(writer.append(&append).unwrap().is_ok());
            }
        });
        file.sync().unwrap();
    }
    assert!(
        (200_000..210_000).contains(&file.state.bytes),
        "{}",
        file.state.bytes
    );
    let length = fs::metadata(dir.path().join(NAME)).unwrap().len();
    assert!(length < 2_000_000, "{length}");
}

#[test]
fn a_file_of_a_later_format_is_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let mut file = StoreFile::open(dir.path()).unwrap();
    after(&mut file, 0, |writer| {
        writer
            .records
            .put(FORMAT_KEY, &encode(&(FORMAT + 1)))
            .unwrap()
    });
    drop(file);
    for _ in 0..2 {
        assert!(matches!(
            StoreFile::open(dir.path()),
            Err(FileError::Format(4))
        ));
    }
    assert!(!dir.path().join(DAMAGED).exists());
}

/// Bytes of a file, with each run of equal bytes as its length and its byte.
fn packed(bytes: &[u8]) -> Vec<u8> {
    encode(
        &bytes
            .chunk_by(u8::eq)
            .map(|run| (run.len(), run[0]))
            .collect::<Vec<_>>(),
    )
}

/// Its three messages are confirmed, deleted and unconfirmed.
fn check_golden_inbox(file: &mut StoreFile) {
    let page = read(file, 1, &inbox("ann"));
    assert_eq!((bodies(&page), page.deletions), (vec!["a", "", "c"], 1));
    assert_eq!(page.confirmed().position, page.entries[0].link.position);

    let found = overdue(&file.snapshot().unwrap(), 9, START_MS + 30_000).unwrap();
    let messages = found.inboxes[0].messages.unwrap();
    assert_eq!((messages.position, messages.count), (page.head, 1));
    after(file, 30_000, |writer| {
        writer.mark_reported(&found.inboxes[0]).unwrap()
    });
}

/// The fixtures are whole files, so they also cover the format of redb. Their tags are random, so
/// each is written only once.
#[test]
fn the_golden_files_of_all_formats_open() {
    let room = stream("room");
    let newest = fixture(&format!("message-store-{FORMAT}.hex"));
    if !newest.exists() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = StoreFile::open(dir.path()).unwrap();
        for append in [keyed(&room, "a", "k", 9), message(&room, "b")] {
            after(&mut file, 0, |writer| {
                writer.append(&append).unwrap().unwrap()
            });
        }
        after(&mut file, 0, |writer| {
            let [first, second, _] = ["a", "b", "c"].map(|body| {
                writer
                    .append(&timed(&inbox("ann"), body, 30))
                    .unwrap()
                    .unwrap()
                    .link
                    .position
            });
            let confirmation = Confirmation {
                stream: inbox("ann"),
                position: first,
            };
            writer.confirm(&confirmation).unwrap();
            writer.delete(&inbox("ann"), Some(second)).unwrap();
        });
        file.state.revision = 300;
        file.state.cluster_id = 7;
        file.sync().unwrap();
        drop(file);
        golden::check(&newest, &packed(&fs::read(dir.path().join(NAME)).unwrap()));
    }

    for format in 1..=FORMAT {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(NAME);
        fs::write(&path, golden_file(format)).unwrap();
        let mut file = match format {
            1 => SingleCopy::open(&path).unwrap().convert().unwrap(),
            _ => StoreFile::open(dir.path()).unwrap(),
        };
        if format == 2 {
            let copy = StoreCopy::of(&file).unwrap().next_part().unwrap().unwrap();
            golden::check(&fixture("message-store-copy-1.hex"), &copy);
        }

        let page = read(&mut file, 1, &room);
        assert_eq!(
            (page.oldest.offset, bodies(&page), page.entries[1].at_ms),
            (START_MS * 1000, vec!["a", "b"], START_MS)
        );
        assert_eq!(page.head, page.entries[1].link.position);
        let repeated = after(&mut file, 1, |writer| {
            writer.append(&keyed(&room, "a", "k", 9)).unwrap()
        });
        assert_eq!(repeated.unwrap().link, page.entries[0].link);
        if format >= 3 {
            check_golden_inbox(&mut file);
        }
        assert_eq!((sweep(&mut file, 9 * DAY_MS), file.state.bytes), (2, 0));
    }
}

#[test]
fn golden_writes_in_the_log() {
    let all = [
        Write::Put {
            key: b"a",
            value: b"bc",
        },
        Write::Remove { key: b"d" },
        Write::RemoveMessages { key: b"e" },
        Write::Counters {
            era: 2,
            streams: 300,
        },
        Write::Padding { bytes: 3 },
    ];
    let mut writes = Vec::new();
    for write in all {
        write.append_to(&mut writes);
    }

    golden::check(&fixture("message-store-writes-14.hex"), &writes);
    assert_eq!(Write::all_in(&writes).unwrap(), all);
    assert!(Write::all_in(&writes[..writes.len() - 1]).is_err());
}

#[test]
fn an_abort_leaves_the_ledger_and_the_state_as_they_were() {
    let dir = tempfile::tempdir().unwrap();
    let mut file = StoreFile::open(dir.path()).unwrap();
    after(&mut file, 0, |writer| {
        writer
            .append(&message(&stream("a:old"), "a"))
            .unwrap()
            .unwrap()
    });
    let state = file.state.clone();

    let prepared = file.prepare(|records| {
        let mut writer = StreamWriter {
            records,
            room: ROOM,
            now_ms: START_MS,
        };
        for name in ["a:old", "a:new", "b:new", "a:old"] {
            writer.append(&message(&stream(name), "b"))?.unwrap();
        }
        Ok(())
    });
    file.abort(prepared.unwrap()).unwrap();

    let sizes =
        |ledger: &Ledger| Vec::from_iter(ledger.apps().map(|it| (it.app.to_string(), it.bytes)));
    assert_eq!(
        sizes(&file.ledger),
        sizes(&Ledger::of(&file.snapshot().unwrap()).unwrap())
    );
    assert_eq!(file.state, state);
}
