//! Fuzz targets: everything that this crate reads from other members or from its disk, as functions
//! of bytes.
//!
//! A target panics if a claim does not hold: that any bytes are read or refused, that whatever was
//! read can be written again, and that damage is never taken for what was written. `jepsen/fuzz`
//! searches for bytes that cause a panic, and the tests below run a small part of that search every
//! time. This module is public for these two only, and no part of the interface.

use std::path::Path;

use tokio_util::bytes::BytesMut;
use tokio_util::codec::{Decoder, LengthDelimitedCodec};

use crate::data_dir::identity::Identity;
use crate::membership_version::MembershipVersion;
use crate::net::discovery::Announcement;
use crate::net::frame::{
    self, Answer, AppendAnswer, AppendMessage, FoundingMessage, Greeting, Hello, JoinMessage,
    Message, ReadMessage, Request, SnapshotAnswer, SnapshotHead, VoteMessage,
};
use crate::settings::Limits;
use crate::{log, snapshot};

#[cfg(test)]
mod tests;

/// Function of bytes that panics if a claim does not hold.
pub type Target = fn(&[u8]);

/// All targets with their names.
pub const TARGETS: [(&str, Target); 6] = [
    ("raft_frames", raft_frames),
    ("log_records", log_records),
    ("log_recovery", log_recovery),
    ("log_files", log_files),
    ("snapshot_files", snapshot_files),
    ("member_files", member_files),
];

/// Frames between members. The first byte selects the kind of message, and the rest is a stream of
/// frames.
pub fn raft_frames(data: &[u8]) {
    let Some((kind, stream)) = data.split_first() else {
        return;
    };

    let mut stream = BytesMut::from(stream);
    let mut codec = codec(kind % 16 < 2);
    while let Ok(Some(frame)) = codec.decode(&mut stream) {
        is_message(kind % 16, &frame);
    }
}

/// Whether a frame holds a message of this kind, which then must read back as itself.
fn is_message(kind: u8, frame: &[u8]) -> bool {
    match kind {
        0 => {
            let Ok((hello, version)) = Hello::decode(frame) else {
                return false;
            };
            assert_eq!(
                Hello::decode(&hello.encode()),
                Ok((hello, version)),
                "a hello reads back as itself"
            );
            true
        }
        1 => reads_back::<Greeting>(frame),
        2 => reads_back::<AppendMessage>(frame),
        3 => reads_back::<AppendAnswer>(frame),
        4 => reads_back::<Request<VoteMessage>>(frame),
        5 => reads_back::<Answer<VoteMessage>>(frame),
        6 => reads_back::<Answer<ReadMessage>>(frame) || reads_back::<Request<ReadMessage>>(frame),
        7 => reads_back::<SnapshotHead>(frame),
        8 => reads_back::<SnapshotAnswer>(frame),
        9 => reads_back::<Request<FoundingMessage>>(frame),
        10 => reads_back::<Answer<FoundingMessage>>(frame),
        11 => reads_back::<Answer<JoinMessage>>(frame),
        12 => reads_back::<Request<Announcement>>(frame),
        15 => reads_back::<MembershipVersion>(frame),
        _ => reads_back::<Answer<Announcement>>(frame),
    }
}

/// Codec of a stream's frames, before or after the greeting.
fn codec(before_greeting: bool) -> LengthDelimitedCodec {
    let most = if before_greeting {
        Limits::HELLO_BYTES_MAX
    } else {
        Limits::default().frame_bytes_max
    };
    LengthDelimitedCodec::builder()
        .little_endian()
        .max_frame_length(most)
        .new_codec()
}

/// Checks that a message that can be read is written as bytes that read as the same message.
/// Returns whether the frame can be read.
fn reads_back<T: Message>(frame: &[u8]) -> bool {
    let Ok(message) = frame::decode::<T>(frame) else {
        return false;
    };

    let written = frame::encode(&message).expect("what was read can be written");
    let again: T = frame::decode(&written).expect("what was written can be read");
    assert_eq!(
        frame::encode(&again).expect("it was written before"),
        written,
        "a message reads back as itself"
    );
    true
}

/// Arbitrary bytes in place of a log file. If the first byte is odd, the others are the bodies of
/// records, which get valid checksums so that their contents are read, too.
pub fn log_records(data: &[u8]) {
    log::fuzz::records(data);
}

/// A log file that was written and then damaged.
pub fn log_recovery(data: &[u8]) {
    log::fuzz::recovery(data);
}

/// Files of a log that an engine wrote. One of them is damaged, and the log is opened again.
pub fn log_files(data: &[u8]) {
    log::fuzz::files::files(data);
}

/// A snapshot file that was written and then damaged, and arbitrary bytes in place of one.
pub fn snapshot_files(data: &[u8]) {
    snapshot::fuzz::files(data);
}

/// Identity of a data directory, and end mark of its log: arbitrary bytes, as they are and with a
/// valid checksum.
pub fn member_files(data: &[u8]) {
    let file = Path::new("identity");
    let mut summed = data.to_vec();
    summed.extend_from_slice(&crc32fast::hash(data).to_le_bytes());

    for bytes in [data, &summed] {
        if let Ok(identity) = Identity::decode(file, bytes) {
            let again =
                Identity::decode(file, &identity.encode()).expect("what was read can be written");
            assert_eq!(again, identity, "an identity reads back as itself");
        }
    }

    log::fuzz::end_mark(data);
}
