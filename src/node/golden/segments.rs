//! Frames with which nodes exchange their retained changes, and the file with their limits.

use switchboard_wire::segments::{SegmentAnswer, SegmentRequest};

use super::*;

#[test]
fn the_frames_of_a_backfill_keep_their_form() {
    let request = SegmentRequest {
        cluster_id: 7,
        until: 900,
    };
    check_frame("segment-request-16.hex", &request);

    let answers = [
        SegmentAnswer::Part("part".into()),
        SegmentAnswer::End,
        SegmentAnswer::Compacted,
        SegmentAnswer::Behind,
    ];
    fixture::check_messages(&at("segment-answers-16.hex"), &answers);
}

#[test]
fn the_limits_of_retention_keep_their_form() {
    let limits = crate::RetentionSettings {
        retain_events: Some(2_000_000),
        retain_bytes: Some(1 << 30),
        retain_age: Some(std::time::Duration::from_secs(90 * 24 * 3600)),
        audit_keep: None,
        backup_keep: Some(100),
    };
    let golden = at("retention-1.hex");

    fixture::check(&golden, &limits.to_file());
    let read = crate::RetentionSettings::from_file(&fixture::read(&golden));
    assert_eq!(read, Ok(limits));
}
