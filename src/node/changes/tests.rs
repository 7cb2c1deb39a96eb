//! Segments and their files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use switchboard_directory::{
    ConnectionId, Event, GatewayAddresses, MemberEvent, Reason, Revision, Session,
};
use switchboard_test_support::golden;
use switchboard_wire::http::ServerEndCause;

use super::closed_connections::RetainedSessionEnd;
use super::files::{FOLDER, SegmentFiles};
use super::hub::{Retention, WatchHub};
use super::owners::Owners;
use super::segment::{Segment, seal, unseal};

const CLUSTER: u64 = 7;

fn hub(events: usize) -> Arc<WatchHub> {
    Arc::new(WatchHub::new(Retention {
        events,
        bytes: usize::MAX,
    }))
}

fn closed(serial: u64, user: &str) -> Event {
    Event::Closed {
        id: ConnectionId { epoch: 1, serial },
        user: user.into(),
        gateway: "gw-1".into(),
        granted: 2,
        reason: Reason::Died,
        last: true,
    }
}

/// Publishes the ends of some connections, whose users have names that don't compress.
fn publish_closes(hub: &WatchHub, revision: Revision, count: u64) {
    let mut rng = fastrand::Rng::with_seed(revision);
    let events = (0..count).map(|serial| closed(serial, &format!("{:x}", rng.u128(..))));
    hub.publish(
        revision,
        revision,
        events.collect(),
        Vec::new(),
        Vec::new(),
        Owners::default(),
    );
}

/// Segment up to the revision 5, with each kind of content.
fn sample() -> Segment {
    let hub = hub(100);
    let session = Arc::new(Session {
        gateway: "gw-1".into(),
        nonce: "n".into(),
        attempt: 1,
        lease_ms: 3000,
        addresses: GatewayAddresses {
            deliver_url: Some("http://user:password@gw-1/".into()),
            ..GatewayAddresses::default()
        },
        attachment: None,
    });
    let opened = Event::SessionOpened { epoch: 1, session };
    hub.publish(
        1,
        10,
        vec![opened],
        Vec::new(),
        Vec::new(),
        Owners::default(),
    );

    hub.start_app(&"shop".into(), 2);
    hub.publish(
        3,
        30,
        vec![closed(1, "bob"); 40],
        Vec::new(),
        Vec::new(),
        Owners::default(),
    );
    hub.change(3).unwrap().compress();

    let ended = Event::SessionEnded {
        epoch: 1,
        gateway: "gw-1".into(),
        reason: Reason::Died,
    };
    let left = Event::TopicLeft {
        topic: "room".into(),
        epoch: 1,
        gateway: "gw-1".into(),
    };
    let cause = Some(ServerEndCause::Crashed);
    let end = RetainedSessionEnd::of_events(0, cause, 1, [closed(2, "ann"), left]);
    let member = MemberEvent {
        topic: "room".into(),
        user: "ann".into(),
        is_join: false,
        is_alone: true,
    };
    hub.publish(
        4,
        40,
        vec![ended],
        vec![end],
        vec![member],
        Owners::default(),
    );

    hub.segment(0, 5).unwrap()
}

/// Hub of a node that has loaded a snapshot, and then the segments that `read` finds.
fn backfilled(
    events: usize,
    snapshot: Revision,
    read: impl Fn(Revision) -> Option<Segment>,
) -> Arc<WatchHub> {
    backfill(hub(events), snapshot, read)
}

fn backfill(
    hub: Arc<WatchHub>,
    snapshot: Revision,
    read: impl Fn(Revision) -> Option<Segment>,
) -> Arc<WatchHub> {
    hub.restart(snapshot);

    let mut gap = hub.gap();
    while let Some(segment) = gap.wanted().and_then(&read) {
        gap.add(segment);
    }
    hub.fill(gap);
    hub.end_backfill(snapshot);
    hub
}

fn from_files(dir: &Path, events: usize, snapshot: Revision) -> Arc<WatchHub> {
    let hub = hub(events);
    let files = SegmentFiles::new(dir, Arc::clone(&hub));
    backfill(hub, snapshot, |until| files.read(CLUSTER, until))
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir.join(FOLDER)).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn a_golden_segment_has_everything_but_the_urls() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/events-1.hex");
    golden::check(&fixture, &sample().encode());

    let bytes = golden::read(&fixture);
    assert!(!String::from_utf8_lossy(&unseal(&bytes).unwrap().1).contains("password"));

    let hub = backfilled(100, 5, |until| Segment::decode(&bytes, until).ok());
    assert_eq!(hub.segment(0, 5).unwrap().encode(), bytes);
    assert_eq!(
        hub.last_seen(&["ann", "bob", "cat"]),
        [Some(40), Some(30), None]
    );
    assert_eq!(hub.start_of(Some("shop")), 2);
    assert_eq!(hub.for_replicas_after(0, 1).unwrap_err().floor, 5);
}

#[test]
fn a_golden_segment_of_format_2_has_the_events_about_inboxes() {
    let events = vec![switchboard_directory::InboxEvent {
        user: "ann".into(),
        position: "a-00000001".into(),
        count: 2,
    }];
    let mut segment = sample();
    segment.until = 6;
    segment
        .changes
        .push(super::change::Change::without_frame(6, 60, events.clone()));
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/events-2.hex");
    golden::check(&fixture, &segment.encode());

    let bytes = golden::read(&fixture);
    let hub = backfilled(100, 6, |until| Segment::decode(&bytes, until).ok());
    assert_eq!(hub.change(6).unwrap().inboxes(), events);
}

#[test]
fn every_damaged_or_missing_byte_is_noticed() {
    let bytes = sample().encode();
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << (at % 8);
        assert!(Segment::decode(&damaged, 5).is_err(), "byte {at}");
        assert!(Segment::decode(&bytes[..at], 5).is_err(), "{at} bytes");
    }
}

#[test]
fn a_random_record_with_a_right_checksum_is_refused_or_usable() {
    let (format, record) = unseal(&sample().encode()).unwrap();
    let mut rng = fastrand::Rng::with_seed(1);
    let mut accepted = 0;

    for _ in 0..3000 {
        let mut changed = record.clone();
        for _ in 0..rng.usize(1..4) {
            changed[rng.usize(..record.len())] = rng.u8(..) >> rng.u8(..8);
        }

        let bytes = seal(format, &changed);
        let hub = backfilled(100, 5, |until| Segment::decode(&bytes, until).ok());
        if let Some(segment) = hub.segment(0, 5) {
            Segment::decode(&segment.encode(), 5).unwrap();
            accepted += 1;
        }
    }
    assert!((100..2900).contains(&accepted), "{accepted}");
}

#[test]
fn after_300_snapshots_and_many_restarts_a_few_files_have_the_whole_retention() {
    const RETAINED: usize = 2000;
    let dir = tempfile::tempdir().unwrap();
    let running = hub(RETAINED);
    let mut restarted = hub(RETAINED);

    for revision in 1..=300 {
        publish_closes(&running, revision, revision % 50);
        publish_closes(&restarted, revision, revision % 50);
        SegmentFiles::new(dir.path(), Arc::clone(&restarted)).save(CLUSTER, revision, u64::MAX);
        assert!(
            files_in(dir.path()).len() <= 4,
            "{:?}",
            files_in(dir.path())
        );

        if revision % 10 == 0 {
            restarted = from_files(dir.path(), RETAINED, revision);
            assert_eq!(restarted.floor(), running.floor());
            assert_eq!(restarted.retained().events, running.retained().events);

            let mut rng = fastrand::Rng::with_seed(revision - 1);
            let user = format!("{:x}", rng.u128(..));
            assert_eq!(restarted.last_seen(&[&user]), [Some(revision - 1)]);
        }
    }
    assert!(running.floor() > 200);
}

#[test]
fn a_small_retention_takes_one_file_while_its_floor_moves() {
    const RETAINED: usize = 20;
    let dir = tempfile::tempdir().unwrap();
    let hub = hub(RETAINED);
    let files = SegmentFiles::new(dir.path(), Arc::clone(&hub));

    for revision in 1..=60 {
        publish_closes(&hub, revision, 1);
        files.save(CLUSTER, revision, u64::MAX);
        assert_eq!(files_in(dir.path()).len(), 1);
    }
    assert_eq!(from_files(dir.path(), RETAINED, 60).floor(), hub.floor());
}

#[test]
fn many_changes_take_several_files_and_a_damaged_one_is_written_again() {
    let dir = tempfile::tempdir().unwrap();
    let hub = hub(usize::MAX);
    for revision in 1..=30_000 {
        publish_closes(&hub, revision, 1);
    }
    let files = SegmentFiles::new(dir.path(), hub);
    files.save(CLUSTER, 30_000, u64::MAX);

    let oldest = files_in(dir.path()).into_iter().min().unwrap();
    std::fs::write(oldest, "damaged").unwrap();
    let floor = from_files(dir.path(), 100_000, 30_000).floor();
    assert!((1..30_000).contains(&floor), "{floor}");

    files.save(CLUSTER, 30_000, u64::MAX);
    // A kill between the files and the snapshot leaves an older snapshot.
    let restarted = from_files(dir.path(), 100_000, 29_000);
    assert_eq!(restarted.retained().events, 29_000);
}

#[test]
fn changes_without_room_are_stored_later_and_no_other_cluster_reads_them() {
    let dir = tempfile::tempdir().unwrap();
    let hub = hub(100);
    let files = SegmentFiles::new(dir.path(), Arc::clone(&hub));

    publish_closes(&hub, 1, 10);
    files.save(CLUSTER, 1, 100);
    assert!(files.read(CLUSTER, 1).is_none());

    publish_closes(&hub, 2, 10);
    files.save(CLUSTER, 2, u64::MAX);
    assert_eq!(from_files(dir.path(), 100, 2).retained().events, 20);

    assert!(
        SegmentFiles::new(dir.path(), hub)
            .read(CLUSTER + 1, 2)
            .is_none()
    );
    assert!(files_in(dir.path()).is_empty());
}
