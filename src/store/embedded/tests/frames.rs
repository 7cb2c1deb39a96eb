//! Golden files of the frames between a process and the embedded store.

use std::path::Path;

use switchboard_test_support::golden::check_messages;
use switchboard_wire::store_stream::{CommitMark, StoreOperation, StoreOutcome, StoreRequest, StoreResponse};
use switchboard_wire::stored::{Entry, Link, Page, Position, ReadFrom, StoreError};

use crate::suite::{keyed, message, request, stream};

#[test]
fn golden_frames_of_version_13() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let (room, mark) = (stream("room"), CommitMark { incarnation: u64::MAX, commit: 300 });
    let operations = [
        StoreOperation::Check,
        StoreOperation::Append(vec![message(&room, "a"), keyed(&room, "b", "k", 9)]),
        StoreOperation::Read(request(&room, ReadFrom::After(5))),
        StoreOperation::Read(request(&room, ReadFrom::Last(6))),
        StoreOperation::Delete(room),
    ];
    let requests = operations.map(|operation| StoreRequest { id: 1, seen: Some(mark), operation });
    check_messages(&golden.join("store-request-13.hex"), &requests);

    let link = Link { position: Position { offset: 1 << 50, tag: 7 }, previous_tag: 8 };
    let entries = vec![Entry { link, at_ms: 1 << 40, body: "a".into() }];
    let results = [
        Ok(StoreOutcome::Checked),
        Ok(StoreOutcome::Appended(vec![Ok(link), Err(StoreError::KeyReused), Err(StoreError::Full("f".into()))])),
        Ok(StoreOutcome::Read(Ok(Page { oldest: link.previous(), head: link.position, entries }))),
        Ok(StoreOutcome::Deleted(3)),
        Err(StoreError::Unavailable("a".into())),
        Err(StoreError::Unknown("b".into())),
    ];
    let responses = results.map(|result| StoreResponse { id: 1, result: result.map(|outcome| (outcome, mark)) });
    check_messages(&golden.join("store-response-13.hex"), &responses);
}
