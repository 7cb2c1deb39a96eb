//! Frames with which nodes exchange their retained changes.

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
