//! Golden files of the frames between a process and the embedded store.

use std::path::Path;

use switchboard_test_support::golden::check_messages;
use switchboard_wire::http::MessageStoreCompacted;
use switchboard_wire::inbox::{
    Confirmation, Confirmed, OverdueInbox, OverdueMessages, OverduePage,
};
use switchboard_wire::store_link::{
    DiskSpace, FirstAppend, PlainPage, SingleCopyPage, StoreOperation, StoreOutcome, StoreRequest,
    StoreResponse,
};
use switchboard_wire::stored::{
    Append, AppendedMessage, Entry, Link, Page, Position, ReadFrom, StoreError, Usage,
};
use switchboard_wire::survey::{StreamSize, Survey, SurveyQuery};

use crate::suite::inboxes::{inbox, timed};
use crate::suite::{keyed, message, request, stream};

#[test]
fn golden_frames_of_reads_and_deletions() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let room = stream("room");

    let operations = [
        StoreOperation::Check,
        StoreOperation::PlainRead(request(&room, ReadFrom::After(5))),
        StoreOperation::PlainRead(request(&room, ReadFrom::Last(6))),
        StoreOperation::Delete(room),
    ];
    let requests = operations.map(|operation| StoreRequest::new(1, operation));
    check_messages(&golden.join("store-request-16.hex"), &requests);

    let link = Link {
        position: Position {
            offset: 1 << 50,
            tag: 7,
        },
        previous_tag: 8,
    };
    let entries = vec![Entry {
        link,
        at_ms: 1 << 40,
        body: "a".into(),
    }];
    let results = [
        Ok(StoreOutcome::Checked),
        Ok(StoreOutcome::PlainAppended(vec![
            Ok(link),
            Err(StoreError::KeyReused),
            Err(StoreError::Full("f".into())),
        ])),
        Ok(StoreOutcome::PlainRead(Ok(PlainPage {
            oldest: link.previous(),
            head: link.position,
            entries,
        }))),
        Ok(StoreOutcome::Deleted(3)),
        Err(StoreError::Unavailable("a".into())),
        Err(StoreError::Unknown("b".into())),
    ];
    let responses = results.map(|result| StoreResponse::new(1, result));
    check_messages(&golden.join("store-response-16.hex"), &responses);
}

#[test]
fn golden_frames_of_appends_and_surveys() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let append = StoreOperation::PlainAppend(vec![Append {
        account: 7,
        ..message(&stream("room"), "a")
    }]);
    let query = StoreOperation::Survey(SurveyQuery {
        prefix: "a:".into(),
        count_max: 3,
        cursor: Some("a:b".into()),
    });
    let sent = [append.clone(), query];
    check_messages(&golden.join("store-shares-14.hex"), &sent);
    let arrived: StoreOperation =
        postcard::from_bytes(&postcard::to_allocvec(&sent[0]).unwrap()).unwrap();
    assert_eq!(arrived, append);

    let with_key = StoreOperation::PlainAppend(vec![keyed(&stream("room"), "b", "k", 9)]);
    check_messages(&golden.join("store-keyed-append-14.hex"), &[with_key]);

    let mut survey = Survey {
        next: Some("a:c".into()),
        ..Survey::default()
    };
    survey.add(
        StreamSize {
            key: "a:b".into(),
            messages: 2,
            bytes: 300,
        },
        3,
    );
    check_messages(
        &golden.join("store-survey-14.hex"),
        &[StoreOutcome::Surveyed(survey)],
    );
}

#[test]
fn golden_frames_of_the_usage() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let usage = Usage {
        bytes: 300,
        bytes_max: Some(1 << 30),
        refusal: Some("f".into()),
        full_apps: vec!["a".into()],
    };
    check_messages(
        &golden.join("store-usage-14.hex"),
        &[(StoreOperation::Usage, StoreOutcome::Usage(usage))],
    );
}

#[test]
fn golden_frames_between_nodes() {
    let first = StoreOperation::FirstAppend {
        key: "room".into(),
        after: 9,
    };
    let sizes = MessageStoreCompacted {
        file_bytes_before: 300,
        file_bytes: 4,
    };
    let page = SingleCopyPage {
        writes: "w".into(),
        is_last: true,
    };
    let exchanges = [
        (first, StoreOutcome::FirstAppend(FirstAppend::Unknown)),
        (
            StoreOperation::Disk,
            StoreOutcome::Disk(DiskSpace {
                free: 300,
                reserve: 4,
            }),
        ),
        (
            StoreOperation::ReadSingleCopy { after: "k".into() },
            StoreOutcome::SingleCopy(page),
        ),
        (
            StoreOperation::Pad { age_ms: 300 },
            StoreOutcome::Padded(true),
        ),
        (
            StoreOperation::Erase { id: 7 },
            StoreOutcome::Erased(Some(sizes)),
        ),
    ];
    check_messages(&super::fixture("store-nodes-16.hex"), &exchanges);
}

#[test]
fn golden_frames_of_inboxes() {
    let stream = inbox("ann");
    let position = Position {
        offset: 300,
        tag: 7,
    };
    let link = Link {
        position,
        previous_tag: 8,
    };
    let confirmed = Some(Confirmed {
        position,
        unconfirmed: 2,
    });
    let overdue = vec![OverdueInbox {
        key: stream.key.clone(),
        due_ms: 1 << 40,
        messages: Some(OverdueMessages { position, count: 3 }),
    }];
    let page = Page {
        deletions: 4,
        confirmed,
        ..Page::empty(position, position)
    };

    let operations = [
        StoreOperation::Append(vec![Append {
            account: 7,
            ..timed(&stream, "a", 30)
        }]),
        StoreOperation::Read(request(&stream, ReadFrom::Confirmed)),
        StoreOperation::Read(request(&stream, ReadFrom::Before(5))),
        StoreOperation::DeleteMessage(stream.clone(), position),
        StoreOperation::Confirm(vec![Confirmation { stream, position }]),
        StoreOperation::Overdue { count_max: 500 },
        StoreOperation::MarkReported(overdue.clone()),
    ];
    let outcomes = [
        StoreOutcome::Appended(vec![Ok(AppendedMessage {
            link,
            at_ms: Some(9),
        })]),
        StoreOutcome::Read(Ok(page)),
        StoreOutcome::Confirmed(vec![confirmed, None]),
        StoreOutcome::Overdue(OverduePage {
            inboxes: overdue,
            has_more: true,
        }),
        StoreOutcome::Marked,
    ];
    check_messages(
        &super::fixture("store-inboxes-16.hex"),
        &[(operations, outcomes)],
    );
}
