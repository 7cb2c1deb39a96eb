//! Fuzz target for input from clients of goim.

use bytes::{Bytes, BytesMut};

use super::accepts::read_list;
use super::frame::Frame;
use super::identity::Identity;

/// Reads frames from a message and from a stream. Both agree on the first one, and no frame has
/// more bytes than there were.
pub fn frames(data: &[u8]) {
    let mut stream = BytesMut::from(data);
    let in_message = Frame::in_message(Bytes::copy_from_slice(data));
    let first = Frame::split_from(&mut stream.clone());
    if let (Ok(one), Ok(Some(other))) = (&in_message, &first) {
        assert_eq!(one, other);
    }
    assert!(
        in_message.is_ok() == matches!(first, Ok(Some(_))),
        "{in_message:?} {first:?}"
    );

    let mut bytes = 0;
    while let Ok(Some(frame)) = Frame::split_from(&mut stream) {
        bytes += 16 + frame.body.len();
        assert!(bytes <= data.len());
        // Any body is read or refused.
        let _ = Identity::read(&frame.body);
        read_list(&frame.body);
    }
}
