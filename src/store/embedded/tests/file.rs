//! The file without its thread, at times that the tests choose.

use std::fs;
use std::path::{Path, PathBuf};

use redb::ReadableTableMetadata;
use switchboard_directory::{Retention, Stream};
use switchboard_test_support::golden;
use switchboard_wire::store_link::Checkpoint;
use switchboard_wire::stored::{Page, ReadFrom};

use crate::embedded::error::FileError;
use crate::embedded::file::StoreFile;
use crate::embedded::folder::{DAMAGED, NAME};
use crate::embedded::receipt;
use crate::embedded::records::{FORMAT, FORMAT_KEY, encode};
use crate::embedded::room::{DiskSpace, Room};
use crate::embedded::streams::{StreamWriter, read_only};
use crate::suite::{WIDE, bodies, keyed, message, request, stream};

const START_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3600 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// Runs one transaction, some time after the start.
fn after<T>(file: &mut StoreFile, ms: u64, work: impl FnOnce(&mut StreamWriter<'_>) -> T) -> T {
    let room = Room {
        size_max: u64::MAX,
        disk: DiskSpace {
            free: u64::MAX,
            reserve: 0,
        },
        bytes_before: 0,
    };
    let mut result = None;
    let written = file.write(|records| {
        result = Some(work(&mut StreamWriter {
            records,
            room,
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
fn only_a_mark_that_the_file_lacks_begins_an_era_and_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let open = || StoreFile::open(dir.path()).unwrap();
    let first = open().checkpoint();
    let later = Checkpoint {
        commit: first.commit + 1,
        ..first
    };
    let stranger = Checkpoint {
        incarnation: !first.incarnation,
        commit: 1,
    };
    let era_after = |checkpoints: &[Checkpoint]| {
        let mut file = open();
        for checkpoint in checkpoints {
            file.compare(*checkpoint);
        }
        after(&mut file, 0, |_| ());
        file.state.era
    };
    assert_eq!(era_after(&[first]), 0);
    assert_eq!(era_after(&[later, stranger]), 1);
    assert_eq!(
        era_after(&[first, later, stranger]),
        1,
        "late witnesses of the same loss"
    );
    assert_eq!(
        era_after(&[Checkpoint {
            incarnation: first.incarnation ^ 1,
            commit: 1
        }]),
        2
    );
}

#[test]
fn a_copy_of_the_file_begins_an_era_without_a_witness() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let mut file = StoreFile::open(dir.path()).unwrap();
    // Clocks of file systems are coarse.
    let Some(created_ns) = &mut file.state.created_ns else {
        return;
    };
    *created_ns -= 1;
    after(&mut file, 0, |_| ());
    drop(file);
    fs::copy(dir.path().join(NAME), other.path().join(NAME)).unwrap();
    for _ in 0..2 {
        assert_eq!(StoreFile::open(other.path()).unwrap().state.era, 1);
    }
}

pub(super) fn receipts(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .filter(|path| {
            path.file_name()
                .unwrap()
                .to_string_lossy()
                .starts_with(receipt::PREFIX)
        })
        .collect()
}

#[test]
fn a_file_that_is_overwritten_in_place_begins_an_era_without_a_witness() {
    let dir = tempfile::tempdir().unwrap();
    let open = || StoreFile::open(dir.path()).unwrap();
    let path = dir.path().join(NAME);
    let mut file = open();
    let copy = fs::read(&path).unwrap();
    after(&mut file, 0, |_| ());
    drop(file);
    assert_eq!(open().state.era, 0, "a restart");
    fs::write(&path, copy).unwrap();
    for _ in 0..2 {
        assert_eq!((open().state.era, receipts(dir.path()).len()), (1, 1));
    }
}

/// Receipts of other releases must stay readable. A change needs a new number in the name.
#[test]
fn golden_receipts_of_format_1_are_read_and_written() {
    let dir = tempfile::tempdir().unwrap();
    let open = || StoreFile::open(dir.path()).unwrap();
    let has_creation_times = open().state.created_ns.is_some();
    // A receipt may lag. The last number is its creation time, or 0 if that is unknown.
    for (end, eras) in [("0-0", 0), ("1-0", 0), ("a-0", 1), ("1-1f", 1)] {
        let file = open();
        let era = file.state.era;
        let incarnation = file.checkpoint().incarnation;
        drop(file);
        let start = format!("receipt-1-{incarnation:x}");
        let written = receipts(dir.path()).remove(0);
        let created = written
            .to_str()
            .unwrap()
            .split_once(&format!("/{start}-1-"))
            .unwrap()
            .1;
        assert_eq!(created != "0", has_creation_times);
        fs::rename(&written, dir.path().join(format!("{start}-{end}"))).unwrap();
        assert_eq!(open().state.era, era + eras, "{end}");
    }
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
            Err(FileError::LaterFormat(2))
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

fn unpacked(bytes: &[u8]) -> Vec<u8> {
    let runs: Vec<(usize, u8)> = postcard::from_bytes(bytes).unwrap();
    runs.into_iter()
        .flat_map(|(length, byte)| vec![byte; length])
        .collect()
}

/// The fixture is a whole file, so it also covers the format of redb. Its tags are random, so it is
/// written only once.
#[test]
fn the_golden_file_of_format_1_opens() {
    let fixture =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/message-store-1.hex");
    let dir = tempfile::tempdir().unwrap();
    let room = stream("room");
    if !fixture.exists() {
        let mut file = StoreFile::open(dir.path()).unwrap();
        file.state.created_ns = None;
        for append in [keyed(&room, "a", "k", 9), message(&room, "b")] {
            after(&mut file, 0, |writer| {
                writer.append(&append).unwrap().unwrap()
            });
        }
        drop(file);
        golden::check(&fixture, &packed(&fs::read(dir.path().join(NAME)).unwrap()));
    }
    fs::write(dir.path().join(NAME), unpacked(&golden::read(&fixture))).unwrap();
    let mut file = StoreFile::open(dir.path()).unwrap();
    let page = read(&mut file, 1, &room);
    assert_eq!(
        (page.oldest.offset, bodies(&page), page.entries[1].at_ms),
        (START_MS * 1000, vec!["a", "b"], START_MS)
    );
    assert_eq!(
        (page.head, file.state.checkpoints.len()),
        (page.entries[1].link.position, 2)
    );
    let repeated = after(&mut file, 1, |writer| {
        writer.append(&keyed(&room, "a", "k", 9)).unwrap()
    });
    assert_eq!(repeated, Ok(page.entries[0].link));
    assert_eq!((sweep(&mut file, 9 * DAY_MS), file.state.bytes), (2, 0));
}
